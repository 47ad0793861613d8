//! Finds labels that a grain requires and no node has.

use crate::cluster::{Cluster, Grain};

/// Returns how to add the first label that a grain requires and no node has.
pub(crate) fn missing_label_hint(cluster: &Cluster, grain: &Grain) -> Option<String> {
    let exists = |key: &String, value: &String| {
        cluster.nodes.values().any(|node| node.labels.get(key) == Some(value))
    };
    let mut required = grain.spec.placement.require.iter();
    let (key, value) = required.find(|(key, value)| !exists(key, value))?;
    Some(format!(
        "no node has the label {key}={value}: add it to `labels` of a node with `scrapctl edit node NODE`"
    ))
}
