//! Rules for the encryption of a node, and for the replacement of the keys of the cluster.

use std::collections::BTreeSet;

use scrap_schema::id::{Name, NodeId};

use crate::state::cluster::{Cluster, Grain, SecretState};

/// The author of the changes that replace the keys. A secret keeps this author until a user sets it again.
pub const KEY_REPLACEMENT: &str = "scrapd recover --new-keys";

/// Describes the data that the cluster would lack without the datasets of a node. `answering` are the other nodes that
/// can send their data to it again.
#[must_use]
pub fn data_only_on(cluster: &Cluster, node: NodeId, answering: &[NodeId]) -> Vec<String> {
    let grains = cluster.grains.values().filter_map(|grain| {
        let (owner, name) = (grain.owner?, grain.title());
        if owner == node {
            return Some(format!("it owns {}", grain.display_name()));
        }
        let is_needed = grain.receives(node) && !answering.contains(&owner);
        is_needed.then(|| {
            format!(
                "it has a copy of {name}, whose owner {} does not answer",
                cluster.node_name(owner)
            )
        })
    });
    let orphans = cluster.orphans.keys().filter(|key| key.node == node);
    let orphans =
        orphans.map(|key| format!("it has an orphan of {}", cluster.grain_name(key.grain)));
    let templates = cluster.templates.values().filter(|it| {
        it.holders.contains(&node) && !it.holders.iter().any(|holder| answering.contains(holder))
    });
    let templates = templates.map(|it| format!("no node that answers has template {}", it.name));
    grains.chain(orphans).chain(templates).collect()
}

/// Describes the secrets that a user has not set again since the keys were replaced.
pub(crate) fn exposed_secrets(cluster: &Cluster) -> BTreeSet<String> {
    describe_secrets(cluster, |secret| secret.by == KEY_REPLACEMENT)
}

/// Describes some secrets. Leaves out those that a user cannot change: the variables of earlier versions of
/// applications, their stored projects, and the passwords of earlier backups.
#[must_use]
pub fn describe_secrets(
    cluster: &Cluster,
    is_wanted: fn(&SecretState) -> bool,
) -> BTreeSet<String> {
    let is_history = |name: &Name| {
        let mut earlier = cluster.grains.values().flat_map(|grain| &grain.app.earlier);
        earlier.any(|it| it.version.secret.as_ref() == Some(name))
            || cluster.grains.values().flat_map(Grain::source_secrets).any(|it| it == *name)
            || cluster.targets.values().any(|it| it.spec.password.as_ref() == Some(name))
    };
    let describe = |name: &Name| {
        let has_variables =
            |it: &&Grain| it.spec.app().is_some_and(|app| app.secret.as_ref() == Some(name));
        match cluster.grains.values().find(has_variables) {
            Some(grain) => Some(format!("the variables of {}", grain.name)),
            None => (!is_history(name)).then(|| format!("secret {name}")),
        }
    };
    let wanted = cluster.secrets.iter().filter(|(_, secret)| is_wanted(secret));
    wanted.filter_map(|(name, _)| describe(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestCluster;

    #[test]
    fn data_of_a_node_is_needed_if_it_owns_a_grain_or_the_owner_is_gone() {
        let world = TestCluster::web(&[2]);
        for (node, answering, expected) in [
            (1, &[2, 3][..], Some("it owns grain web")),
            (2, &[1], None),
            (2, &[3], Some("it has a copy of grain web, whose owner n1 does not answer")),
            (3, &[], None),
        ] {
            let answering = Vec::from_iter(answering.iter().map(|number| NodeId(*number)));
            let needed = data_only_on(&world.cluster, NodeId(node), &answering);
            assert_eq!(needed, Vec::from_iter(expected), "node {node}");
        }
    }
}
