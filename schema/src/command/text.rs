//! Describes each command in one line, for the logs that operators read.

use std::fmt;

use super::Command;
use crate::kind::words_of;

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FormCluster { name, node, .. } => {
                write!(f, "form cluster {name} on node {}", node.name)
            }
            Self::AddNode { node, .. } => write!(f, "add node {}", node.name),
            Self::RegisterNode { node, .. } => write!(f, "register node {node}"),
            Self::SuspectNode { node, .. } => write!(f, "suspect node {node}"),
            Self::AdvanceFenceCountdown { node, tick, .. } => {
                write!(f, "advance the fence countdown of node {node} to tick {tick}")
            }
            Self::FenceNode { node, .. } => write!(f, "fence node {node}"),
            Self::LeaveNode { node, .. } => write!(f, "node {node} has shut down cleanly"),
            Self::ReportHostAlert { node, what, .. } => write!(f, "node {node} reports: {what}"),
            Self::SetCordon { node, cordoned: true } => write!(f, "cordon node {node}"),
            Self::SetCordon { node, cordoned: false } => write!(f, "uncordon node {node}"),
            Self::UpdateNode { node, .. } => write!(f, "update node {node}"),
            Self::RenameNode { from, to, .. } => write!(f, "rename node {from} to {to}"),
            Self::UndrainNode { node } => write!(f, "undrain node {node}"),
            Self::RemoveNode { node, .. } => write!(f, "remove node {node}"),
            Self::ConfirmNodeOff { node, by, .. } => {
                write!(f, "node {node} is off, confirmed by {by}")
            }
            Self::WithdrawNodeOff { node } => write!(f, "node {node} may be on again"),
            Self::ChangeTiming { .. } => f.write_str("change the lease timeouts"),
            Self::FinishTimingChange { .. } => f.write_str("use the new fencing countdown"),
            Self::Disarm { node: Some(node), .. } => write!(f, "disarm node {node}"),
            Self::Disarm { node: None, .. } => f.write_str("disarm the cluster"),
            Self::Arm { node: Some(node), .. } => write!(f, "arm node {node}"),
            Self::Arm { node: None, .. } => f.write_str("arm the cluster"),
            Self::GrantColdStartGrace { node, .. } => {
                write!(f, "wait for node {node} to return after a cold start")
            }
            Self::ReportPower { node, supply, .. } => write!(f, "node {node} is on {supply}"),
            Self::SuspendGrain { grain } => write!(f, "suspend grain {grain}"),
            Self::ResumeGrain { grain } => write!(f, "resume grain {grain}"),
            Self::RecoverCluster { generation, node } => {
                write!(f, "recover the cluster from node {node} as generation {generation}")
            }
            Self::CreateToken { name, grant, .. } | Self::AddDevice { name, grant, .. } => {
                write!(f, "create token {name} with role {}", grant.role)
            }
            Self::RecordTokenUse { name, .. } => write!(f, "token {name} was used"),
            Self::RevokeToken { name } | Self::SignOut { name } => write!(f, "revoke token {name}"),
            Self::RecordFailedInvitation { name } => {
                write!(f, "token {name} was used with a wrong secret")
            }
            Self::PutSecret { name, .. } => write!(f, "put secret {name}"),
            Self::DeleteSecret { name } => write!(f, "delete secret {name}"),
            Self::AppendAuditEntries { node, notes } => {
                write!(f, "add audit entries of node {node}: {}", notes.len())
            }
            Self::PutPolicy { name, .. } => write!(f, "put policy {name}"),
            Self::DeletePolicy { name, .. } => write!(f, "delete policy {name}"),
            Self::CreateGrain { definition, .. } => write!(f, "create grain {}", definition.name),
            Self::UpdateGrain { grain, .. } => write!(f, "update grain {grain}"),
            Self::RenameGrain { from, to, .. } => write!(f, "rename grain {from} to {to}"),
            Self::TrashGrain { grain, .. } => write!(f, "put grain {grain} into the trash"),
            Self::UndeleteGrain { grain } => write!(f, "take grain {grain} out of the trash"),
            Self::PurgeGrain { grain, .. } => write!(f, "purge grain {grain}"),
            Self::RemoveSnapshot { grain, snapshot } => {
                write!(f, "remove snapshot {snapshot} of grain {grain}")
            }
            Self::SetMaintenance { grain, until: Some(until), .. } => {
                write!(f, "begin maintenance of grain {grain} until {until}")
            }
            Self::SetMaintenance { grain, until: None, .. } => {
                write!(f, "end the maintenance of grain {grain}")
            }
            Self::Apply { items, .. } => write!(f, "apply {} objects", items.len()),
            Self::StartOperation { operation, work, .. } => {
                write!(f, "begin {} as operation {operation}", work.word())
            }
            Self::CancelOperation { operation } => write!(f, "cancel operation {operation}"),
            Self::EnterPhase { operation, phase } => {
                write!(f, "operation {operation} enters phase {phase}")
            }
            Self::FinishOperation { operation, failed, cancelled, summary } => {
                let how = match (failed, cancelled) {
                    (true, _) => "failed",
                    (false, true) => "is cancelled",
                    (false, false) => "succeeded",
                };
                write!(f, "operation {operation} {how}: {}", summary.message)
            }
            Self::OperationStalled { operation, need, .. } => {
                write!(f, "operation {operation} needs an operator: {}", need.what)
            }
            Self::AssignGrain { grain, epoch, to, .. } => {
                write!(f, "assign grain {grain} to node {to}, epoch {}", epoch.next())
            }
            Self::DisableGrainLease { grain, .. } => {
                write!(f, "disable the lease of grain {grain}")
            }
            Self::SetStandbys { grain, standbys, .. } => {
                let nodes: Vec<_> = standbys.iter().map(ToString::to_string).collect();
                write!(f, "copies of grain {grain} on nodes [{}]", nodes.join(", "))
            }
            Self::PinCopyBase { grain, node, snapshot: Some(snapshot), .. } => {
                write!(f, "keep snapshot {snapshot} for the copy of grain {grain} on node {node}")
            }
            Self::PinCopyBase { grain, node, snapshot: None, silent: false, .. } => {
                write!(f, "no longer keep a snapshot for the copy of grain {grain} on node {node}")
            }
            Self::PinCopyBase { grain, node, snapshot: None, silent: true, .. } => {
                write!(
                    f,
                    "the last snapshot of the copy of grain {grain} on node {node} is unknown"
                )
            }
            Self::BeginMigration { grain, to, .. } => {
                write!(f, "begin moving grain {grain} to node {to}")
            }
            Self::QuiesceGrain { grain, .. } => write!(f, "stop grain {grain} for its move"),
            Self::AbortMigration { grain, why, .. } => {
                write!(f, "cancel the move of grain {grain}: {why}")
            }
            Self::RollBackMigration { grain, .. } => {
                write!(f, "roll back the move of grain {grain}: the grain does not answer")
            }
            Self::EndMigration { grain, .. } => write!(f, "finish the move of grain {grain}"),
            Self::DatasetCreated { grain, .. } => {
                write!(f, "the dataset of grain {grain} is created")
            }
            Self::GrainLeaseEnabled { grain, .. } => {
                write!(f, "grain {grain} runs under the lease")
            }
            Self::GrainStarted { grain, epoch, .. } => {
                write!(f, "grain {grain} answers, epoch {epoch}")
            }
            Self::GrainStopped { grain, epoch, .. } => {
                write!(f, "grain {grain} is stopped, epoch {epoch}")
            }
            Self::GrainReleased { grain, epoch, .. } => {
                write!(f, "grain {grain} is released, epoch {epoch}")
            }
            Self::SnapshotTaken { grain, snapshot, .. } => {
                write!(f, "snapshot {} of grain {grain}", snapshot.name)
            }
            Self::AdvanceUpdate { grain, step, .. } => {
                write!(f, "update of grain {grain}: {}", step.word())
            }
            Self::AdvanceSync { grain, step, .. } => {
                write!(f, "synchronous copy of grain {grain}: {}", step.word())
            }
            Self::VolumesChecked { grain, .. } => {
                write!(f, "the volumes of grain {grain} are checked")
            }
            Self::ResizeGrain { grain, .. } => write!(f, "resize grain {grain}"),
            Self::RecordOutages { node, .. } => write!(f, "record outages on node {node}"),
            Self::GrainRestored { grain, .. } => write!(f, "grain {grain} is restored"),
            Self::OrphanCreated { grain, orphan_epoch, node, .. } => {
                write!(
                    f,
                    "diverged data of grain {grain}, epoch {orphan_epoch}, preserved as an orphan on node {node}"
                )
            }
            Self::OperationStuck { operation, node, why, .. } => {
                write!(f, "operation {operation} is stuck on node {node}: {why}")
            }
            Self::GrainHealth { grain, health_error: Some(why), .. } => {
                write!(f, "grain {grain} is unhealthy: {why}")
            }
            Self::GrainHealth { grain, health_error: None, .. } => {
                write!(f, "grain {grain} is healthy again")
            }
            Self::EpochRejected { grain, epoch, verified: false } => {
                write!(f, "the owner of grain {grain} cannot begin epoch {epoch}")
            }
            Self::EpochRejected { grain, epoch, verified: true } => {
                write!(f, "the owner of grain {grain} will never begin epoch {epoch}")
            }
            Self::OrphanRemoved { grain, orphan_epoch, node, head_again, .. } => {
                let how = if *head_again { "is the present state again" } else { "is removed" };
                write!(f, "the orphan of grain {grain}, epoch {orphan_epoch}, on node {node} {how}")
            }
            Self::ChildDatasetsFound { grain, node, datasets: Some(datasets) } => {
                write!(f, "node {node} has data of grain {grain} that is not copied: {datasets}")
            }
            Self::ChildDatasetsFound { grain, node, datasets: None } => {
                write!(f, "node {node} has no other datasets of grain {grain} any more")
            }
            Self::AdoptChildren { grain, .. } => write!(f, "adopt the children of volume {grain}"),
            Self::OfferChanged { node, offer } => {
                write!(f, "node {node} has {} devices", offer.devices.len())
            }
            Self::PutNetwork { name, .. } => write!(f, "put network {name}"),
            Self::DeleteNetwork { name, .. } => write!(f, "delete network {name}"),
            Self::PutObject { name, object, .. } => {
                write!(f, "put {} {name}", words_of(&object.kind).0)
            }
            Self::DeleteObject { kind, name, .. } => {
                write!(f, "delete {} {name}", words_of(kind).0)
            }
            Self::SetObjectStatus { kind, name, .. } => {
                write!(f, "set the status of {} {name}", words_of(kind).0)
            }
            Self::AddTemplate { name, node, .. } => {
                write!(f, "add template {name}, imported on node {node}")
            }
            Self::TemplateReplicaAdded { template, node } => {
                write!(f, "node {node} has template {template}")
            }
            Self::TemplateReplicaRemoved { template, node } => {
                write!(f, "node {node} no longer has template {template}")
            }
            Self::RemoveTemplate { template, .. } => write!(f, "remove template {template}"),
            Self::Backup(command) => command.fmt(f),
            Self::ConfirmNodeStopped { node, .. } => {
                write!(f, "scrap-guard confirms that no grain with a lease runs on node {node}")
            }
        }
    }
}
