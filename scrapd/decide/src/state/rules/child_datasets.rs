//! Determines which data of a grain is on one node only, because an administrator has created a dataset for it. SCRAP
//! does not copy such datasets.

use scrap_schema::id::NodeId;

use crate::state::cluster::{Cluster, Grain};

/// Describes the data of a grain that only this node has: ``1.2 GiB in dataset `tank/…/db` on node ada``. `None`: the
/// node has not reported any.
#[must_use]
pub fn uncopied_data(cluster: &Cluster, grain: &Grain, node: NodeId) -> Option<String> {
    let datasets = grain.child_datasets.get(&node)?;
    Some(format!("{datasets} on node {}", cluster.node_name(node)))
}

/// Describes the data that stays behind when a grain leaves its owner.
#[must_use]
pub fn data_left_behind(cluster: &Cluster, grain: &Grain) -> Option<String> {
    uncopied_data(cluster, grain, grain.owner?)
}

/// Returns how an operator can deal with data that is not copied. `command` leaves it where it is.
#[must_use]
pub fn uncopied_data_hint(command: &str) -> String {
    format!(
        "move its files into the parent dataset, so that they are copied (docs/storage.md#datasets-of-your-own); or leave them there: {command}"
    )
}
