//! Completes a state that a release before 0.1.6 has stored.
//!
//! **Invariant:** the state is complete before the leader decides about a grain, because a decision needs the report of
//! a node that has registered with its present version.

use scrap_schema::command::Command;
use scrap_schema::id::GrainId;

use super::change::StateChange;
use crate::state::cluster::{Cluster, DaemonVersion, Node};

/// Returns whether the state is incomplete, and this command can change that.
pub(super) fn can_complete(cluster: &Cluster, command: &Command) -> bool {
    let changes_members = matches!(
        command,
        Command::RegisterNode { .. } | Command::RemoveNode { .. } | Command::RecoverCluster { .. }
    );
    changes_members && !has_current_members(cluster)
}

/// Returns whether no daemon of such a release takes part in the cluster. None runs beside version 0.1.8, although the
/// state names its old version for as long as its node is offline.
pub(super) fn has_current_members(cluster: &Cluster) -> bool {
    let excludes_old_peers =
        |node: &Node| DaemonVersion::parse(&node.facts.version) >= Some(DaemonVersion::V0_1_8);
    cluster.all_run(DaemonVersion::V0_1_6) || cluster.members().any(excludes_old_peers)
}

/// Adds the `lossless` policy, and marks all copies as behind. Leaders of these releases record late or never that a
/// copy is behind, but the loss limit of a failover relies on it. The leader removes the mark from copies that are in
/// step.
pub(super) fn complete(change: &mut StateChange<'_>) {
    super::sync::add_lossless_policy(change);
    let grains: Vec<GrainId> = change.cluster.grains.keys().copied().collect();
    for id in grains {
        if let Ok(grain) = change.grain_mut(id) {
            grain.mark_as_behind(&grain.receivers());
        }
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::{BootId, NodeId};
    use scrap_schema::spec::Policy;

    use crate::fixture::{TestCluster, WEB, registration};

    #[test]
    fn first_registration_completes_an_old_state_once() {
        for (stored, is_incomplete) in [("0.1.0", true), ("0.1.5", true), ("0.1.7", false)] {
            let mut world = TestCluster::web(&[2]);
            world.cluster.nodes.values_mut().for_each(|it| it.facts.version = stored.to_owned());
            let (lossless, _) = Policy::lossless();
            for (node, completes) in [(3, is_incomplete), (2, false), (1, false)] {
                world.cluster.policies.remove(&lossless);
                world.cluster.grains.get_mut(&WEB).unwrap().pinned_copy_bases.clear();
                let upgraded = world.cluster.nodes[&NodeId(node)].clone();
                let mut facts = upgraded.facts;
                facts.version = env!("CARGO_PKG_VERSION").to_owned();
                world.apply_ok(registration(upgraded.id, BootId(2), upgraded.addresses, facts));
                let is_marked = !world.grain_state(WEB).pinned_copy_bases.is_empty();
                let has_policy = world.cluster.policies.contains_key(&lossless);
                assert_eq!((is_marked, has_policy), (completes, completes), "{stored} n{node}");
            }
        }
    }
}
