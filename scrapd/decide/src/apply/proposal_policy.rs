//! Decides which commands a node that does not vote may propose, and which nodes may read the secrets and logs of a
//! grain. Also rejects commands that the daemon of a member is too old to decode, and requests to run a grain on a node
//! of another platform.
//!
//! **Invariant:** a node that does not vote can report its own work, but cannot propose a decision of a user or of the
//! leader. Only the owner of a grain gets its secrets and logs.
//!
//! **Never:** reject a command because of the voter that proposes it. A compromised voter could become leader anyway.

use std::collections::BTreeSet;

use scrap_schema::command::{BackupCommand, Command, Proposal, SyncStep, UpdateStep};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::needs::Needs as _;
use scrap_schema::time::Timestamp;

use crate::placement::{Unfit, mismatch};
use crate::state::cluster::{Cluster, DaemonVersion};
use crate::state::refusal::{IS_OUTDATED, Refusal};
use crate::state::rules::{find_backup, node_of_target};

/// Returns the proposal of a node that does not vote in the form in which it is accepted; `None`: the node may not
/// propose this command. The time is `now`, by the leader's clock. The name of a user is accepted only where the node
/// alone can know it, and an idempotency key never. Otherwise a compromised node could push the audit entries and
/// stored responses of other clients out of the state.
#[must_use]
pub fn authorize_proposal(
    cluster: &Cluster,
    node: NodeId,
    proposal: Proposal,
    now: Timestamp,
) -> Option<Proposal> {
    let by = proposal.by.filter(|_| is_on_behalf_of_user(&proposal.command));
    let by = by.map(|by| format!("{by}, reported by {}", cluster.node_name(node)));
    let command = may_propose(cluster, node, &proposal.command).then_some(proposal.command)?;
    Some(Proposal { at: now, key: None, by, command })
}

/// Returns whether a user can request this command on the node itself, so that only this node can identify the user.
#[must_use]
pub fn is_on_behalf_of_user(command: &Command) -> bool {
    matches!(command, Command::AddTemplate { .. })
}

/// Checks that every member can decode a command. A daemon that cannot would not receive any later entry of the log.
///
/// # Errors
/// Returns a refusal with the name of a node whose daemon is too old.
pub fn require_versions(cluster: &Cluster, command: &Command) -> Result<(), Refusal> {
    require_peer_version(cluster, command)?;
    match command.needs().and_then(|feature| cluster.outdated_member(feature.since())) {
        None => Ok(()),
        Some(node) => Err(Refusal::node_unfit(&node.name, IS_OUTDATED)),
    }
}

/// Checks that a node that joins or registers derives the same state from the log as this one.
///
/// # Errors
/// Returns a refusal if its daemon is too old. Never send it as the outcome of a registration: the daemon would
/// conclude that its node was removed.
#[expect(clippy::wildcard_enum_match_arm, reason = "other commands state no version")]
pub fn require_peer_version(cluster: &Cluster, command: &Command) -> Result<(), Refusal> {
    let (name, version) = match command {
        Command::AddNode { node, .. } => (node.name.to_string(), &node.facts.version),
        Command::RegisterNode { node, facts, .. } => (cluster.node_name(*node), &facts.version),
        _ => return Ok(()),
    };
    let (stated, oldest) = (DaemonVersion::parse(version), DaemonVersion::OLDEST_PEER);
    // The oldest peer follows the rules of an even older member, which `apply` does not have.
    if stated > Some(oldest) || stated == Some(oldest) && cluster.all_run(oldest) {
        return Ok(());
    }
    let present = env!("CARGO_PKG_VERSION");
    Err(Refusal::Impossible {
        why: format!("node {name} runs scrapd {version}, which is too old for this cluster"),
        hint: format!("install scrapd {present} on node {name}, then try again"),
    })
}

/// Checks that a request for an orphan or a backup does not start a grain on a node that cannot run it. `apply` does not
/// check this, because it must have the same result in all versions.
///
/// # Errors
/// Returns a refusal with what the node of the orphan or of the target lacks.
pub fn require_platform(cluster: &Cluster, command: &Command) -> Result<(), Refusal> {
    if let Command::Backup(backup) = command
        && let BackupCommand::Restore { backup, .. } = &**backup
    {
        return require_platform_at_target(cluster, *backup);
    }
    let Command::StartOperation { work, definition, .. } = command else { return Ok(()) };
    let (grain, spec, node) = match (work, definition) {
        (Work::Promote { grain, node, .. }, _) => {
            let Some(grain) = cluster.grains.get(grain) else { return Ok(()) };
            (Some(grain), &grain.spec, node)
        }
        (Work::Fork { node, .. }, Some(definition)) => (None, &definition.spec, node),
        _ => return Ok(()),
    };
    // `apply` rejects the other roles.
    let node = cluster
        .nodes
        .get(node)
        .filter(|node| node.role == NodeRole::Data && spec.program().running);
    let Some((node, unfit)) =
        node.and_then(|node| Some((node, mismatch(cluster, grain, spec, node)?)))
    else {
        return Ok(());
    };
    let first = match grain {
        Some(grain) => {
            format!("stop the grain with `scrapctl stop {}`, promote the orphan", grain.name)
        }
        None => "fork it without `--start`".to_owned(),
    };
    Err(Refusal::Impossible {
        why: format!("the orphan cannot run on its node: {} {unfit}", node.name),
        hint: format!("{first}, then move the grain with `scrapctl migrate GRAIN` and start it"),
    })
}

/// Only the node that will run a grain restores it, so this node has to read the target.
pub(crate) fn require_platform_at_target(cluster: &Cluster, backup: Guid) -> Result<(), Refusal> {
    let Some(entry) = find_backup(cluster, backup) else { return Ok(()) };
    let (target, spec) = (entry.target, &entry.series.record.definition.spec);
    let node = cluster.targets.get(target).and_then(|it| node_of_target(cluster, it));
    let Some(node) = node.and_then(|node| cluster.nodes.get(&node)) else { return Ok(()) };
    let unfit = mismatch(cluster, None, spec, node);
    let Some(unfit) = unfit.filter(|it| {
        matches!(it, Unfit::System { .. } | Unfit::Arch { .. } | Unfit::AppArch { .. })
    }) else {
        return Ok(());
    };
    Err(Refusal::Impossible {
        why: format!("only node {} can read target {target}, and it {unfit}", node.name),
        hint: format!(
            "connect its disk to a node that can run the grain, name this `node` in `scrapctl edit target {target}`, and check it with `scrapctl backup test {}`. Single files can be restored without this",
            entry.series.record.definition.name
        ),
    })
}

/// Returns whether a node that does not vote may propose this command. Every node receives the reports of guards, so a
/// voter proposes `ConfirmNodeStopped`.
#[must_use]
pub fn may_propose(cluster: &Cluster, node: NodeId, command: &Command) -> bool {
    match command {
        Command::RegisterNode { node: of, .. }
        | Command::LeaveNode { node: of, .. }
        | Command::ReportHostAlert { node: of, .. }
        | Command::AppendAuditEntries { node: of, .. }
        | Command::OrphanCreated { node: of, .. }
        | Command::OrphanRemoved { node: of, .. }
        | Command::ChildDatasetsFound { node: of, .. }
        | Command::OfferChanged { node: of, .. }
        | Command::RecordOutages { node: of, .. }
        | Command::OperationStuck { node: of, .. }
        | Command::AddTemplate { node: of, .. }
        | Command::TemplateReplicaAdded { node: of, .. }
        | Command::TemplateReplicaRemoved { node: of, .. } => *of == node,
        Command::DatasetCreated { grain, .. }
        | Command::AdoptChildren { grain, .. }
        | Command::GrainLeaseEnabled { grain, .. }
        | Command::GrainStarted { grain, .. }
        | Command::GrainStopped { grain, .. }
        | Command::GrainReleased { grain, .. }
        | Command::SnapshotTaken { grain, .. }
        | Command::GrainRestored { grain, .. }
        | Command::GrainHealth { grain, .. }
        | Command::VolumesChecked { grain, .. }
        | Command::EpochRejected { grain, .. } => owns_grain(cluster, node, grain),
        Command::AdvanceSync { grain, step, .. } => {
            *step != SyncStep::Replace && owns_grain(cluster, node, grain)
        }
        Command::AdvanceUpdate { grain, step, .. } => match step {
            UpdateStep::Prepared { node: of, .. } => *of == node,
            UpdateStep::Abort { .. } | UpdateStep::Stopped { .. } | UpdateStep::Undo { .. } => {
                owns_grain(cluster, node, grain)
            }
            UpdateStep::Stop { .. } | UpdateStep::Try { .. } | UpdateStep::Checked { .. } => false,
        },
        Command::Backup(command) => is_backup_report_of(node, command),
        // A client that guesses the secret of an invitation can contact any node.
        Command::RecordFailedInvitation { .. } => true,
        // So can a browser.
        Command::RecordTokenUse { credential, .. } => credential.is_none(),
        Command::FormCluster { .. }
        | Command::AddNode { .. }
        | Command::CreateToken { .. }
        | Command::AddDevice { .. }
        | Command::RevokeToken { .. }
        | Command::SignOut { .. }
        | Command::PutSecret { .. }
        | Command::DeleteSecret { .. }
        | Command::SuspectNode { .. }
        | Command::AdvanceFenceCountdown { .. }
        | Command::FenceNode { .. }
        | Command::SetCordon { .. }
        | Command::UpdateNode { .. }
        | Command::RenameNode { .. }
        | Command::UndrainNode { .. }
        | Command::RemoveNode { .. }
        | Command::ConfirmNodeOff { .. }
        | Command::GrantColdStartGrace { .. }
        | Command::Disarm { .. }
        | Command::Arm { .. }
        | Command::WithdrawNodeOff { .. }
        | Command::ChangeTiming { .. }
        | Command::FinishTimingChange { .. }
        | Command::ReportPower { .. }
        | Command::SuspendGrain { .. }
        | Command::ResumeGrain { .. }
        | Command::RecoverCluster { .. }
        | Command::PutPolicy { .. }
        | Command::DeletePolicy { .. }
        | Command::CreateGrain { .. }
        | Command::UpdateGrain { .. }
        | Command::RenameGrain { .. }
        | Command::TrashGrain { .. }
        | Command::UndeleteGrain { .. }
        | Command::PurgeGrain { .. }
        | Command::RemoveSnapshot { .. }
        | Command::SetMaintenance { .. }
        | Command::Apply { .. }
        | Command::StartOperation { .. }
        | Command::CancelOperation { .. }
        | Command::EnterPhase { .. }
        | Command::FinishOperation { .. }
        | Command::OperationStalled { .. }
        | Command::AssignGrain { .. }
        | Command::DisableGrainLease { .. }
        | Command::SetStandbys { .. }
        | Command::ResizeGrain { .. }
        | Command::PinCopyBase { .. }
        | Command::BeginMigration { .. }
        | Command::QuiesceGrain { .. }
        | Command::AbortMigration { .. }
        | Command::RollBackMigration { .. }
        | Command::EndMigration { .. }
        | Command::PutNetwork { .. }
        | Command::DeleteNetwork { .. }
        | Command::PutObject { .. }
        | Command::DeleteObject { .. }
        | Command::SetObjectStatus { .. }
        | Command::RemoveTemplate { .. }
        | Command::ConfirmNodeStopped { .. } => false,
    }
}

fn is_backup_report_of(node: NodeId, command: &BackupCommand) -> bool {
    matches!(
        command,
        BackupCommand::ReportJob { node: of, .. } | BackupCommand::ReportDisk { node: of, .. } | BackupCommand::ReportDamage { node: of, .. }
            if *of == node
    )
}

/// Returns whether a node may read the secrets of a grain. Only the owner of the grain may.
#[must_use]
pub fn may_read_secrets(cluster: &Cluster, node: NodeId, grain: GrainId) -> bool {
    owns_grain(cluster, node, &grain)
}

/// Returns whether a node may read what other nodes have written to the log of a grain. Only the owner of the grain
/// may, because logs can contain private data.
#[must_use]
pub fn may_read_log(cluster: &Cluster, node: NodeId, grain: GrainId) -> bool {
    owns_grain(cluster, node, &grain)
}

/// Returns the grains whose secrets a node needs, whether they already run or not.
#[must_use]
pub fn needs_secrets(cluster: &Cluster, node: NodeId) -> BTreeSet<GrainId> {
    let here = cluster.grains.values().filter(|grain| grain.owner == Some(node));
    here.filter(|grain| grain.program().running).map(|grain| grain.id).collect()
}

fn owns_grain(cluster: &Cluster, node: NodeId, grain: &GrainId) -> bool {
    cluster.grains.get(grain).is_some_and(|grain| grain.owner == Some(node))
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::IdempotencyKey;
    use scrap_schema::id::{BootId, Epoch, OperationId, TemplateId};
    use scrap_schema::snapshot::Guid;
    use scrap_schema::unit::Bytes;
    use serde_json::json;

    use super::*;
    use crate::fixture::{TestCluster, WEB, new_node, registration};

    #[test]
    fn only_the_owner_of_a_grain_gets_its_secrets_and_logs() {
        let mut world = TestCluster::web(&[2]);
        let may = |world: &TestCluster, node| may_read_secrets(&world.cluster, NodeId(node), WEB);
        assert_eq!([1, 2, 9].map(|node| may(&world, node)), [true, false, false]);
        let may = |world: &TestCluster, node| may_read_log(&world.cluster, NodeId(node), WEB);
        assert_eq!([1, 2, 9].map(|node| may(&world, node)), [true, false, false]);
        let needs = |world: &TestCluster, node| needs_secrets(&world.cluster, NodeId(node)).len();
        assert_eq!([1, 2].map(|node| needs(&world, node)), [1, 0]);
        world.cluster.grains.get_mut(&WEB).unwrap().spec.set_running(false);
        assert_eq!(needs(&world, 1), 0);
    }

    #[test]
    fn user_name_is_accepted_only_for_local_requests() {
        let world = TestCluster::web(&[2]);
        let (node, now) = (NodeId(2), Timestamp(7));
        let verdict_for = |command| {
            let key = IdempotencyKey { key: "k".to_owned(), fingerprint: "f".to_owned() };
            let (key, by) = (Some(key), Some("root on n2".to_owned()));
            let proposal = Proposal { key, by, ..Proposal::own(Timestamp(1), command) };
            let verdict_for = authorize_proposal(&world.cluster, node, proposal, now).unwrap();
            assert_eq!((verdict_for.at, verdict_for.key), (now, None));
            verdict_for.by
        };
        let boot = BootId(1);
        let what = "its disk is full".to_owned();
        assert_eq!(
            verdict_for(Command::ReportHostAlert {
                node,
                boot,
                what,
                harmless: false,
                crash: None
            }),
            None
        );
        let template = Command::AddTemplate {
            template: TemplateId(1),
            name: "debian".parse().unwrap(),
            guid: Guid(1),
            size: Bytes(1),
            arch: "x86_64".to_owned(),
            os: "linux".to_owned(),
            description: None,
            node,
        };
        assert_eq!(verdict_for(template).as_deref(), Some("root on n2, reported by n2"));
    }

    #[test]
    fn new_commands_wait_until_all_members_can_decode_them() {
        let mut world = TestCluster::web(&[2]);
        let restore = |is_undo| Command::StartOperation {
            operation: OperationId(7),
            work: Work::Restore { grain: WEB, snapshot: Guid(7), is_undo },
            definition: None,
        };
        let put_target = |opt_in: bool| -> Command {
            let spec = json!({"restic": {"repository": "sftp:kim@nas:/srv"}, "optIn": opt_in});
            let (name, spec) = ("nas".parse().unwrap(), serde_json::from_value(spec).unwrap());
            BackupCommand::PutTarget { name, if_index: None, spec }.into()
        };
        for (version, is_new, is_refused) in
            [("0.1.8", true, false), ("0.1.7", false, false), ("0.1.7", true, true)]
        {
            world.cluster.nodes.get_mut(&NodeId(3)).unwrap().facts.version = version.to_owned();
            for command in [restore(is_new), put_target(is_new)] {
                let expected = is_refused.then(|| Refusal::node_unfit("n3", IS_OUTDATED));
                let refusal = require_versions(&world.cluster, &command).err();
                assert_eq!(refusal, expected, "{version}: {command}");
            }
        }
    }

    #[test]
    fn node_cannot_join_or_register_when_its_version_is_too_old() {
        let mut world = TestCluster::nodes(3);
        for (of_member, version, is_refused) in [
            ("0.1.8", "0.1.6", true),
            ("0.1.8", "0.1.7", false),
            ("0.1.6", "0.1.7", true),
            ("0.1.6", "0.1.8", false),
        ] {
            world.cluster.nodes.get_mut(&NodeId(3)).unwrap().facts.version = of_member.to_owned();
            let mut node = new_node(2, NodeRole::Data);
            node.facts.version = version.to_owned();
            let (addresses, facts) = (node.addresses.clone(), node.facts.clone());
            let register = registration(NodeId(2), BootId(2), addresses, facts);
            for command in [register, Command::AddNode { node, token: None }] {
                let refusal = require_versions(&world.cluster, &command).err();
                let expected = is_refused.then(|| {
                    format!("node n2 runs scrapd {version}, which is too old for this cluster")
                });
                assert_eq!(refusal.map(|it| it.to_string()), expected, "{of_member}: {command}");
            }
        }
    }

    #[test]
    fn non_voter_may_propose_only_its_own_reports() {
        // The first node owns the grain, the second one has a copy.
        let world = TestCluster::web(&[2]);
        let may = |node, command: &Command| may_propose(&world.cluster, NodeId(node), command);
        let born = Command::DatasetCreated { grain: WEB, epoch: Epoch(1) };
        assert_eq!([may(1, &born), may(2, &born), may(9, &born)], [true, false, false]);
        let leave = Command::LeaveNode { node: NodeId(2), boot: BootId(1) };
        assert_eq!([may(1, &leave), may(2, &leave)], [false, true]);
        let (node, boot) = (NodeId(1), BootId(1));
        for decision in [
            Command::FenceNode { node, boot },
            Command::ConfirmNodeStopped { node, boot },
            Command::PurgeGrain { grain: WEB, if_index: None },
            Command::RecoverCluster { generation: 9, node },
        ] {
            assert!(!may(1, &decision) && !may(2, &decision), "{decision}");
        }
    }
}
