//! States which [`Feature`] a node must have to decode each command.
//!
//! **Invariant:** every pattern here names all fields, so that a new command or field does not compile until its version
//! is stated. A node that cannot decode an entry stops following the log.
//!
//! A field that older nodes ignore needs no feature, if `apply` uses it only when all nodes have its version.

#![expect(unused_variables, reason = "the patterns must name all fields")]

use super::{ApplyItem, BackupCommand, Command, GrainDefinition};
use crate::feature::Feature;
use crate::operation::Work;
use crate::spec::needs::Needs;

impl Needs for Command {
    fn needs(&self) -> Option<Feature> {
        match self {
            Self::Backup(command) => command.needs(),
            Self::UpdateNode { node, if_index, labels, spec } => spec.needs(),
            Self::UpdateGrain { grain, if_index, labels, annotations, spec } => spec.needs(),
            Self::RenameNode { node, from, to } => None,
            Self::RenameGrain { grain, from, to } => None,
            Self::ReportPower { node, supply, runtime, drain } => None,
            Self::SuspendGrain { grain } => None,
            Self::ResumeGrain { grain } => None,
            Self::CreateToken { name, digest, grant } => grant.needs(),
            Self::AddDevice { name, digest, grant, device } => None,
            Self::RecordTokenUse { name, credential } => None,
            Self::SignOut { name } => None,
            Self::PutPolicy { name, if_index, policy } => policy.needs(),
            Self::CreateGrain { grain, operation, definition } => definition.needs(),
            Self::RemoveSnapshot { grain, snapshot } => None,
            Self::SetMaintenance { grain, until, by } => None,
            Self::Apply { items, prune, keep_until, unchanged_after } => items.needs(),
            Self::StartOperation { operation, work, definition } => {
                work.needs().max(definition.needs())
            }
            Self::PutNetwork { name, if_index, network } => network.needs(),
            Self::PutObject { name, if_index, object } => object.needs(),
            Self::DeleteObject { kind, name, if_index } => None,
            Self::SetObjectStatus { kind, name, after, status } => None,
            Self::AdvanceUpdate { step: super::UpdateStep::Checked { .. }, .. } => {
                Some(Feature::UpdateErrors)
            }
            Self::AdvanceUpdate { grain, epoch, step } => None,
            Self::AdvanceSync { grain, epoch, after, step } => None,
            Self::VolumesChecked { grain, epoch, has_postgres, seen } => None,
            Self::ResizeGrain { grain, epoch, reserved, disk_limit } => None,
            Self::OfferChanged { node, offer } => None,
            Self::RecordOutages { node, outages } => None,
            Self::AdoptChildren { grain, children } => None,
            Self::ChangeTiming { timing } => None,
            Self::WithdrawNodeOff { node } => None,
            Self::FinishTimingChange { began } => None,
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
    fn needs(&self) -> Option<Feature> {
        match self {
            Self::PutTarget { name, if_index, spec } => spec.needs(),
            Self::ImportTarget { name, spec, series } => spec.needs(),
            Self::Request { grains, target, test, keep } => None,
            Self::Keep { backups, keep } => None,
            Self::Verify { target } => None,
            Self::Initialize { target } => None,
            Self::SetOrigin { origin } => None,
            Self::ReportDamage { target, node, disk, error } => None,
            Self::Restore { operation, backup, grain, definition } => definition.needs(),
            Self::DeleteTarget { name, if_index } => None,
            Self::SetRecoveryKey { sealed } => None,
            Self::Unlock { target } => None,
            Self::Discard { backups } => None,
            Self::Adopt { operation, grain, record, node, epoch, base } => None,
            Self::BeginJob { target, job } => None,
            Self::AssignJob { target, job, node } => None,
            Self::EndJob { target, job, error } => None,
            Self::ReportJob { target, job, node, result } => None,
            Self::ReportDisk { target, node, disk } => None,
        }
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
            Self::Clone { from, snapshot, grain, is_test } => None,
            Self::Update { grain } => None,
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
