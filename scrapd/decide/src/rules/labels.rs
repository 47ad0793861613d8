//! Explains why no node can take a grain, especially if it requires a label that no node has.

use crate::cluster::{Cluster, Grain};

/// Describes the first label that a grain requires and no node has, except its owner.
pub(crate) fn missing_label(cluster: &Cluster, grain: &Grain) -> Option<String> {
    let others = || cluster.nodes.values().filter(|node| Some(node.id) != grain.owner);
    let mut required = grain.spec.placement.require.iter();
    let (key, value) =
        required.find(|(key, value)| !others().any(|node| node.labels.get(*key) == Some(value)))?;
    let other = if grain.owner.is_some() { "other " } else { "" };
    Some(format!("no {other}node has the label {key}={value}"))
}

/// Returns how to add the label that [`missing_label`] finds.
pub(crate) fn missing_label_hint(cluster: &Cluster, grain: &Grain) -> Option<String> {
    let missing = missing_label(cluster, grain)?;
    Some(format!("{missing}: add it to `labels` of a node with `scrapctl edit node NODE`"))
}

/// Returns how to find a node for a grain that no node can take.
pub(crate) fn no_place_hint(cluster: &Cluster, grain: &Grain) -> String {
    missing_label_hint(cluster, grain).unwrap_or_else(|| {
        format!(
            "`scrapctl place {} --explain` shows why each node is unsuitable; start, undrain or add a node, give it a missing label, free resources on it, or lower `spec.resources`",
            grain.name
        )
    })
}
