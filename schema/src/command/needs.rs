//! States which [`Feature`] a node must have to decode each command.
//!
//! **Invariant:** every pattern here names all fields, so that a new command or field does not compile until its version
//! is stated. A node that cannot decode an entry stops following the log.
//!
//! A field that older nodes ignore needs no feature, if `apply` uses it only when all nodes have its version.

#![expect(unused_variables, reason = "the patterns must name all fields")]

use super::{ApplyItem, BackupCommand, Command, GrainDefinition, JobResult};
use crate::feature::Feature;
use crate::operation::Work;
use crate::spec::needs::Needs;

impl Needs for Command {
    fn needs(&self) -> Option<Feature> {
        match self {
            Self::Backup(command) => command.needs(),
            Self::UpdateNode { node, if_index, labels, spec } => spec.needs(),
            Self::UpdateGrain { grain, if_index, labels, annotations, spec } => spec.needs(),
            Self::RenameNode { node, from, to } => Some(Feature::Rename),
            Self::RenameGrain { grain, from, to } => Some(Feature::Rename),
            Self::ReportPower { node, supply, runtime, drain } => Some(Feature::NodePower),
            Self::SuspendGrain { grain } => Some(Feature::NodePower),
            Self::ResumeGrain { grain } => Some(Feature::NodePower),
            Self::CreateToken { name, digest, grant } => grant.needs(),
            Self::AddDevice { name, digest, grant, device } => Some(Feature::Passkeys),
            Self::RecordTokenUse { name, credential } => Some(Feature::Passkeys),
            Self::SignOut { name } => Some(Feature::Passkeys),
            Self::PutPolicy { name, if_index, policy } => policy.needs(),
            Self::CreateGrain { grain, operation, definition } => definition.needs(),
            Self::RemoveSnapshot { grain, snapshot } => Some(Feature::RemoveSnapshot),
            Self::SetMaintenance { grain, until, by } => Some(Feature::Maintenance),
            Self::Apply { items, prune, keep_until, unchanged_after } => items.needs(),
            Self::StartOperation { operation, work, definition } => {
                work.needs().max(definition.needs())
            }
            Self::PutNetwork { name, if_index, network } => network.needs(),
            Self::PutObject { name, if_index, object } => object.needs(),
            Self::DeleteObject { kind, name, if_index } => Some(Feature::Objects),
            Self::SetObjectStatus { kind, name, after, status } => Some(Feature::Notifiers),
            Self::AdvanceUpdate { step: super::UpdateStep::Checked { .. }, .. } => {
                Some(Feature::UpdateErrors)
            }
            Self::AdvanceUpdate { grain, epoch, step } => Some(Feature::Apps),
            Self::AdvanceSync { grain, epoch, after, step } => Some(Feature::Synchronous),
            Self::VolumesChecked { grain, epoch, has_postgres, seen } => Some(Feature::Apps),
            Self::ResizeGrain { grain, epoch, reserved, disk_limit } => Some(Feature::AutoSizes),
            Self::OfferChanged { node, offer } if *offer == offer.clone().without_network() => {
                Some(Feature::Devices)
            }
            Self::OfferChanged { node, offer } => Some(Feature::Tunnels),
            Self::RecordOutages { node, outages } => Some(Feature::Availability),
            Self::AdoptChildren { grain, children } => Some(Feature::ChildVolumes),
            Self::ChangeTiming { timing } => Some(Feature::TimingChange),
            Self::WithdrawNodeOff { node } => Some(Feature::AbsentVoter),
            Self::FinishTimingChange { began } => Some(Feature::TimingChange),
            Self::FormCluster { cluster, name, timing, node, first_id } => None,
            Self::AddNode { node, token } => None,
            Self::RegisterNode { node, boot, addresses, facts, seal, again, seen } => None,
            Self::SuspectNode { node, boot, last_contact } => None,
            Self::AdvanceFenceCountdown { node, boot, tick } => None,
            Self::FenceNode { node, boot } => None,
            Self::LeaveNode { node, boot } => None,
            Self::ReportHostAlert { node, boot, what, harmless, crash } => None,
            Self::SetCordon { node, cordoned } => None,
            Self::UndrainNode { node } => None,
            Self::RemoveNode { node, if_index, leave_orphans } => None,
            Self::ConfirmNodeOff { node, boot, until, by } => None,
            Self::GrantColdStartGrace { node, boot, renewed_until } => None,
            Self::Disarm { node, until, by } => None,
            Self::Arm { node, by } => None,
            Self::RecoverCluster { generation, node } => None,
            Self::RevokeToken { name } => None,
            Self::RecordFailedInvitation { name } => None,
            Self::PutSecret { name, sealed, key } => None,
            Self::DeleteSecret { name } => None,
            Self::AppendAuditEntries { node, notes } => None,
            Self::DeletePolicy { name, if_index } => None,
            Self::TrashGrain { grain, if_index, keep_until } => None,
            Self::UndeleteGrain { grain } => None,
            Self::PurgeGrain { grain, if_index } => None,
            Self::CancelOperation { operation } => None,
            Self::EnterPhase { operation, phase } => None,
            Self::FinishOperation { operation, failed, cancelled, summary } => None,
            Self::OperationStalled { operation, phase, need } => None,
            Self::AssignGrain { grain, epoch, to, base, cause } => None,
            Self::DisableGrainLease { grain, epoch } => None,
            Self::SetStandbys { grain, epoch, standbys } => None,
            Self::PinCopyBase { grain, epoch, node, snapshot, silent } => None,
            Self::BeginMigration { grain, epoch, operation, to } => None,
            Self::QuiesceGrain { grain, epoch, operation } => None,
            Self::AbortMigration { grain, epoch, operation, why } => None,
            Self::RollBackMigration { grain, epoch, operation, why } => None,
            Self::EndMigration { grain, epoch, operation } => None,
            Self::DatasetCreated { grain, epoch } => None,
            Self::GrainLeaseEnabled { grain, epoch, seen } => None,
            Self::GrainStarted { grain, epoch, at, seen } => None,
            Self::GrainStopped { grain, epoch, at, seen } => None,
            Self::GrainReleased { grain, epoch, operation, last, stopping, quiesced } => None,
            Self::SnapshotTaken { grain, epoch, operation, snapshot } => None,
            Self::GrainRestored { grain, epoch, operation, before, restored } => None,
            Self::OrphanCreated {
                grain,
                orphan_epoch,
                node,
                base,
                head,
                newer,
                used,
                shared_until,
                seen,
            } => None,
            Self::OperationStuck { grain, operation, node, why } => None,
            Self::GrainHealth { grain, epoch, health_error, restart, seen } => None,
            Self::EpochRejected { grain, epoch, verified } => None,
            Self::OrphanRemoved { grain, orphan_epoch, node, head_again, seen } => None,
            Self::ChildDatasetsFound { grain, node, datasets } => None,
            Self::DeleteNetwork { name, if_index } => None,
            Self::AddTemplate { template, name, guid, size, arch, os, description, node } => None,
            Self::TemplateReplicaAdded { template, node } => None,
            Self::TemplateReplicaRemoved { template, node } => None,
            Self::RemoveTemplate { template, if_index } => None,
            Self::ConfirmNodeStopped { node, boot } => None,
        }
    }
}

impl Needs for BackupCommand {
    /// The leader begins a verification, and a node reports new fields, only if all members support this.
    fn needs(&self) -> Option<Feature> {
        let children =
            |it: &super::SeriesRecord| (!it.children.is_empty()).then_some(Feature::ChildVolumes);
        let later = match self {
            Self::PutTarget { name, if_index, spec } => spec.needs(),
            Self::ImportTarget { name, spec, series } => {
                spec.needs().max(series.iter().find_map(children))
            }
            Self::Request { grains, target, test, keep } => keep.and(Some(Feature::KeptBackups)),
            Self::Keep { backups, keep } => Some(Feature::KeptBackups),
            Self::Verify { target } => Some(Feature::Verification),
            Self::Initialize { target } => Some(Feature::Verification),
            Self::SetOrigin { origin } => Some(Feature::Verification),
            Self::ReportDamage { target, node, disk, error } => Some(Feature::Verification),
            Self::Restore { operation, backup, grain, definition } => definition.needs(),
            Self::DeleteTarget { name, if_index } => None,
            Self::SetRecoveryKey { sealed } => None,
            Self::Unlock { target } => None,
            Self::Discard { backups } => None,
            Self::Adopt { operation, grain, record, node, epoch, base } => children(record),
            Self::BeginJob { target, job } => None,
            Self::AssignJob { target, job, node } => None,
            Self::EndJob { target, job, error } => None,
            Self::ReportJob { target, job, node, result } => {
                let own_disk = matches!(result, JobResult::Maintained { on_own_disk: true, .. });
                let erasable = matches!(result, JobResult::Verified { erasable: true, .. });
                own_disk
                    .then_some(Feature::OwnDisks)
                    .or(erasable.then_some(Feature::ProtectedTargets))
            }
            Self::ReportDisk { target, node, disk } => None,
        };
        later.max(Some(Feature::Backups))
    }
}

impl Needs for ApplyItem {
    fn needs(&self) -> Option<Feature> {
        match self {
            Self::Grain { new_id, operation, definition } => definition.needs(),
            Self::Policy { name, policy } => policy.needs(),
            Self::Node { name, labels, spec } => spec.needs(),
            Self::Target { name, spec } => spec.needs(),
            Self::Object { name, object } => object.needs(),
            Self::Network { name, network } => network.needs(),
        }
    }
}

impl Needs for Work {
    fn needs(&self) -> Option<Feature> {
        match self {
            Self::Create { grain } => None,
            Self::Start { grain } => None,
            Self::Stop { grain } => None,
            Self::Restart { grain } => None,
            Self::Migrate { grain, to } => None,
            Self::Failover { grain, to, accept_loss, owner_is_off } => None,
            Self::Drain { node } => None,
            Self::Snapshot { grain, name } => None,
            Self::Restore { grain, snapshot, is_undo } => {
                is_undo.then_some(Feature::NarrowRestores)
            }
            Self::Clone { from, snapshot, grain, is_test } => is_test.then_some(Feature::Apps),
            Self::Update { grain } => Some(Feature::Apps),
            Self::Fork { grain, of, epoch, node } => None,
            Self::Promote { grain, epoch, node } => None,
            Self::Discard { of, epoch, node, by } => None,
        }
    }
}

impl Needs for GrainDefinition {
    fn needs(&self) -> Option<Feature> {
        let Self { name, labels, annotations, spec } = self;
        spec.needs()
    }
}
