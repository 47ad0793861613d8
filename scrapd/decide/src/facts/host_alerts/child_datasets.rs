//! Decides when a node reports the datasets that administrators have created below those of grains.

use std::collections::BTreeMap;

use scrap_schema::command::Command;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::ChildDatasets;
use scrap_schema::unit::Bytes;

use crate::state::cluster::{Cluster, Grain};

/// Returns the reports that the replicated state lacks. `found` contains what is on this node now.
#[must_use]
pub fn child_dataset_reports(
    me: NodeId,
    cluster: &Cluster,
    found: &BTreeMap<GrainId, ChildDatasets>,
) -> Vec<Command> {
    if !cluster.nodes.contains_key(&me) {
        return Vec::new();
    }
    let report = |grain: &Grain| {
        let (known, now) = (grain.child_datasets.get(&me), found.get(&grain.id));
        let is_known = match (known, now) {
            (None, None) => true,
            (Some(known), Some(now)) => known.names == now.names && is_about(known.used, now.used),
            (Some(_), None) | (None, Some(_)) => false,
        };
        if now.is_some_and(|it| it.names.iter().any(|name| is_being_adopted(cluster, grain, name)))
        {
            return None;
        }
        let (grain, datasets) = (grain.id, now.cloned());
        (!is_known).then_some(Command::ChildDatasetsFound { grain, node: me, datasets })
    };
    cluster.grains.values().filter_map(report).collect()
}

/// Returns whether a dataset below that of a volume is about to become a volume itself.
fn is_being_adopted(cluster: &Cluster, above: &Grain, dataset: &str) -> bool {
    let mut new = cluster.grains.values().filter(|it| {
        it.operation.is_some() && cluster.adopted_above(it).is_some_and(|it| it.id == above.id)
    });
    new.any(|it| {
        it.spec
            .adoption()
            .is_some_and(|it| it.dataset.rsplit('/').next() == dataset.rsplit('/').next())
    })
}

/// Returns whether two sizes differ by a quarter at most. Otherwise every write would add an entry to the log.
fn is_about(known: Bytes, now: Bytes) -> bool {
    known.0.abs_diff(now.0) <= known.0 / 4
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{TestCluster, WEB};

    fn database(used: u64) -> ChildDatasets {
        ChildDatasets { names: vec!["tank/scrap/grains/web/db".to_owned()], used: Bytes(used) }
    }

    #[test]
    fn child_datasets_are_reported_when_they_change() {
        let mut world = TestCluster::web(&[2]);
        let media = ChildDatasets { names: vec!["tank/media".to_owned()], used: Bytes(100) };
        for (case, known, now, is_reported) in [
            ("none", None, None, false),
            ("new", None, Some(database(100)), true),
            ("same", Some(database(100)), Some(database(100)), false),
            ("a little larger", Some(database(100)), Some(database(125)), false),
            ("larger", Some(database(100)), Some(database(126)), true),
            ("smaller", Some(database(100)), Some(database(74)), true),
            ("another one", Some(database(100)), Some(media), true),
            ("gone", Some(database(100)), None, true),
        ] {
            let grain = world.cluster.grains.get_mut(&WEB).unwrap();
            grain.child_datasets = known.into_iter().map(|known| (NodeId(1), known)).collect();
            let found = now.clone().into_iter().map(|now| (WEB, now)).collect();
            let reports = child_dataset_reports(NodeId(1), &world.cluster, &found);
            let report = Command::ChildDatasetsFound { grain: WEB, node: NodeId(1), datasets: now };
            let expected = if is_reported { vec![report] } else { Vec::new() };
            assert_eq!(reports, expected, "{case}");
        }
    }
}
