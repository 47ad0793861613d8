//! Completes the state when the last member has been upgraded.

use scrap_schema::command::Command;
use scrap_schema::id::GrainId;

use super::change::StateChange;
use crate::state::cluster::{Cluster, DaemonVersion};

/// Returns the versions that complete the state, that not all members run, and that this command can let all run.
pub(super) fn awaited(cluster: &Cluster, command: &Command) -> Vec<DaemonVersion> {
    let changes_members = matches!(
        command,
        Command::RegisterNode { .. } | Command::RemoveNode { .. } | Command::RecoverCluster { .. }
    );
    let versions = [DaemonVersion::V0_1_1, DaemonVersion::V0_1_6].into_iter();
    versions.filter(|version| changes_members && !cluster.all_run(*version)).collect()
}

/// Completes the state for those of the `awaited` versions that all members run now.
pub(super) fn complete(change: &mut StateChange<'_>, awaited: &[DaemonVersion]) {
    let cluster = &*change.cluster;
    let [marks_copies, has_sync] = [DaemonVersion::V0_1_1, DaemonVersion::V0_1_6]
        .map(|version| awaited.contains(&version) && cluster.all_run(version));
    if marks_copies {
        mark_all_copies(change);
    }
    if has_sync {
        super::sync::add_lossless_policy(change);
    }
}

/// Marks all copies as behind. Leaders of version 0.1.0 do not record every copy that is behind, but later versions
/// rely on that. The leader removes the mark from copies that are in step.
fn mark_all_copies(change: &mut StateChange<'_>) {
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

    use crate::fixture::{TestCluster, WEB, registration};

    #[test]
    fn copies_count_as_behind_after_the_last_upgrade() {
        let mut world = TestCluster::web(&[2]);
        for node in [NodeId(2), NodeId(3)] {
            world.cluster.nodes.get_mut(&node).unwrap().facts.version = "0.1.0".to_owned();
        }
        for (node, copies_behind) in [(NodeId(2), 0), (NodeId(3), 1)] {
            let upgraded = world.cluster.nodes[&node].clone();
            let mut facts = upgraded.facts;
            facts.version = env!("CARGO_PKG_VERSION").to_owned();
            world.apply_ok(registration(node, BootId(2), upgraded.addresses, facts));
            assert_eq!(world.grain_state(WEB).pinned_copy_bases.len(), copies_behind);
        }
    }
}
