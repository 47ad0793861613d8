//! Explains why no node can take a grain, especially if it requires a label that no node has.

use super::devices::{lacks_offer, offer_hint};
use crate::state::cluster::{Cluster, Grain};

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
    let hint = |it| format!("{it}: add it to `labels` of a node with `scrapctl edit node NODE`");
    missing_label(cluster, grain).map(hint)
}

/// Returns how to find a node for a grain that no node can take.
pub(crate) fn no_place_hint(cluster: &Cluster, grain: &Grain) -> String {
    missing_label_hint(cluster, grain).or_else(|| shared_hint(cluster, grain)).unwrap_or_else(|| {
        format!(
            "`scrapctl place {} --explain` shows why each node is unsuitable; start, undrain or add a node, give it a missing label, free resources on it, or lower `spec.{}`",
            grain.name, if grain.is_volume() { "size" } else { "resources" }
        )
    })
}

/// Returns how to find a node for a grain that needs a device or a directory, or is new and bound to its volumes.
pub(crate) fn shared_hint(cluster: &Cluster, grain: &Grain) -> Option<String> {
    offer_hint(cluster, grain).or_else(|| {
        let mut volumes = cluster.volumes_of(&grain.spec).filter(|_| grain.owner.is_none());
        let volume = volumes.find(|it| it.owner.is_some())?;
        let others = cluster
            .present_nodes()
            .filter(|it| Some(it.id) != volume.owner && !it.facts.runtimes.is_empty());
        let to = others.into_iter().find(|it| lacks_offer(cluster, grain, it.id).is_none());
        let cannot_write =
            cluster.owner_of(volume).is_some_and(|it| it.offer.lacks_idmap.is_some())
                && grain.program().volumes.iter().any(|it| it.needs_idmap());
        let read_only =
            if cannot_write { ", for example with a read-only mount without `user`" } else { "" };
        let name = &volume.name;
        let or =
            to.map(|to| format!(", or move the volume: scrapctl migrate {name} --to {}", to.name));
        Some(format!(
            "it runs beside volume {name}: change the node or what the grain needs{read_only}{}",
            or.unwrap_or_default()
        ))
    })
}
