//! Changes the replicated state: applies one log entry.
//!
//! The function refuses a command that does not match the state.
//!
//! **Invariant:** total and deterministic. The same entries in the same order produce the same state on every node,
//! byte for byte. A rejected command changes no object. Only its audit entry and the stored response for its
//! idempotency key remain.
//!
//! **Never:** panic, read a clock or create a random id. The time and the ids are part of the entry.

mod allocations;
mod app_data;
mod arming;
mod audit;
mod backups;
mod battery;
mod change;
mod child_datasets;
mod child_volumes;
mod facts;
mod grain_spec;
mod grains;
mod hosts;
mod items;
mod maintenance;
mod moves;
mod names;
mod networks;
mod nodes;
mod objects;
mod operation_record;
mod operations;
mod orphans;
mod outages;
mod owners;
mod policies;
mod power;
pub mod proposal_policy;
mod recover;
mod secrets;
mod shared;
mod sizes;
mod snapshots;
mod sync;
mod templates;
mod timing;
mod tokens;
mod undo_update;
mod updates;
mod versions;

use std::collections::BTreeSet;

use scrap_schema::command::{Command, IdempotencyKey, Proposal};
use scrap_schema::event::Event;

use self::change::StateChange;
use self::child_volumes::with_children;
use crate::state::cluster::{Cluster, IdempotentResponse, Key, Outcome};
use crate::state::refusal::Refusal;

pub use app_data::withheld_text;
pub use change::EVENTS_MAX;
pub use child_volumes::require_children;
pub use nodes::removal_refusals;
pub use shared::{require_no_parent, require_program, require_unused};

/// The result of an applied entry.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// The response for the client that proposed the entry.
    pub outcome: Result<Outcome, Refusal>,
    /// Rows that were added, changed or removed.
    pub changed_rows: BTreeSet<Key>,
    /// Events that the entry caused.
    pub events: Vec<Event>,
    /// Whether the response was stored by an earlier entry with the same key.
    pub repeated: bool,
}

/// Applies one entry of the log.
pub fn apply(cluster: &mut Cluster, index: u64, proposal: &Proposal) -> Applied {
    cluster.index = index;
    if let Some(key) = &proposal.key
        && let Some(answer) = cluster.idempotency_cache.get(&key.key)
    {
        return repeat(answer, key);
    }
    let before = proposal.by.as_ref().and_then(|_| audit::wanted(cluster, &proposal.command));
    let can_complete = versions::can_complete(cluster, &proposal.command);
    let mut change = StateChange {
        cluster,
        index,
        at: proposal.at,
        by: proposal.by.as_deref(),
        changed_rows: BTreeSet::new(),
        events: Vec::new(),
    };
    let outcome = dispatch(&mut change, &proposal.command);
    if can_complete && versions::has_current_members(change.cluster) {
        versions::complete(&mut change);
    }
    for grain in change.changed_grains() {
        // This fails only for a grain that was removed.
        let _ = updates::repeat_restore(&mut change, grain);
    }
    grains::restart_outdated(&mut change);
    outages::follow(&mut change, &proposal.command);
    debug_assert!(
        outcome.is_ok() || (change.changed_rows.is_empty() && change.events.is_empty()),
        "a refused command changed the state: {:?}",
        proposal.command
    );
    if let Some(by) = &proposal.by {
        change.audit_request(by, &proposal.command, before, &outcome);
    }
    if let Some(key) = &proposal.key {
        change.cache_response(key, &outcome);
    }
    let StateChange { changed_rows, events, .. } = change;
    Applied { outcome, changed_rows, events, repeated: false }
}

fn repeat(answer: &IdempotentResponse, key: &IdempotencyKey) -> Applied {
    let outcome = if answer.fingerprint == key.fingerprint {
        answer.outcome.clone()
    } else {
        Err(Refusal::KeyReused)
    };
    Applied { outcome, changed_rows: BTreeSet::new(), events: Vec::new(), repeated: true }
}

fn dispatch(change: &mut StateChange<'_>, command: &Command) -> Result<Outcome, Refusal> {
    match command {
        Command::FormCluster { cluster, name, timing, node, first_id } => {
            nodes::form(change, *cluster, name, *timing, node, *first_id)
        }
        Command::AddNode { node, token } => nodes::join(change, node, token.as_ref()),
        Command::RegisterNode { node, boot, addresses, facts, seal, again, seen } => {
            let start = nodes::DaemonRegistration {
                boot: *boot,
                seal: seal.as_ref(),
                again: *again,
                seen: *seen,
            };
            nodes::register(change, *node, &start, addresses, facts)
        }
        Command::SuspectNode { node, boot, last_contact } => {
            nodes::suspect(change, *node, *boot, *last_contact)
        }
        Command::AdvanceFenceCountdown { node, boot, tick } => {
            nodes::advance_countdown(change, *node, *boot, *tick)
        }
        Command::FenceNode { node, boot } => nodes::fence(change, *node, *boot),
        Command::ConfirmNodeStopped { node, boot } => nodes::confirm_stopped(change, *node, *boot),
        Command::LeaveNode { node, boot } => nodes::leave(change, *node, *boot),
        Command::ReportHostAlert { node, boot, what, harmless, crash } => {
            nodes::report_host_alert(change, *node, *boot, what, *harmless, crash.as_ref())
        }
        Command::AdoptChildren { grain, children } => {
            child_volumes::create(change, *grain, children)
        }
        Command::OfferChanged { node, offer } => shared::record_offer(change, *node, offer),
        Command::SetCordon { node, cordoned } => nodes::cordon(change, *node, *cordoned),
        Command::UpdateNode { node, if_index, labels, spec } => {
            nodes::update(change, *node, *if_index, labels, spec)
        }
        Command::UndrainNode { node } => nodes::undrain(change, *node),
        Command::RemoveNode { node, if_index, leave_orphans } => {
            nodes::remove(change, *node, *if_index, *leave_orphans)
        }
        Command::ConfirmNodeOff { node, boot, until, by } => {
            power::confirm_off(change, *node, *boot, *until, by)
        }
        Command::WithdrawNodeOff { node } => power::withdraw_off(change, *node),
        Command::GrantColdStartGrace { node, boot, renewed_until } => {
            power::grant_cold_start_grace(change, *node, *boot, *renewed_until)
        }
        Command::Disarm { node, until, by } => arming::disarm(change, *node, *until, by),
        Command::Arm { node, by } => arming::arm(change, *node, by.as_deref()),
        Command::ChangeTiming { timing } => timing::begin(change, *timing),
        Command::FinishTimingChange { began } => timing::finish(change, *began),
        Command::ReportPower { node, supply, runtime, drain } => {
            battery::report(change, *node, *supply, *runtime, *drain)
        }
        Command::SuspendGrain { grain } => battery::suspend(change, *grain),
        Command::ResumeGrain { grain } => battery::resume(change, *grain),
        Command::RecoverCluster { generation, node } => recover::apply(change, *generation, *node),
        Command::PutSecret { name, sealed, key } => secrets::put(change, name, sealed, key),
        Command::DeleteSecret { name } => secrets::delete(change, name),
        Command::AppendAuditEntries { node, notes } => Ok(audit::note(change, *node, notes)),
        Command::CreateToken { name, digest, grant } => {
            tokens::create(change, name, digest, grant, None)
        }
        Command::AddDevice { name, digest, grant, device } => {
            tokens::create(change, name, digest, grant, Some(device))
        }
        Command::RecordTokenUse { name, credential } => {
            tokens::record_use(change, name, credential.as_deref())
        }
        Command::RevokeToken { name } => tokens::revoke_with_descendants(change, name),
        Command::SignOut { name } => tokens::revoke(change, name),
        Command::RecordFailedInvitation { name } => tokens::record_failed_attempt(change, name),
        Command::PutPolicy { name, if_index, policy } => {
            policies::put(change, name, *if_index, policy)
        }
        Command::DeletePolicy { name, if_index } => policies::delete(change, name, *if_index),
        Command::PutNetwork { name, if_index, network } => {
            networks::put(change, name, *if_index, network)
        }
        Command::DeleteNetwork { name, if_index } => networks::delete(change, name, *if_index),
        Command::PutObject { name, if_index, object } => {
            objects::put(change, name, *if_index, object)
        }
        Command::DeleteObject { kind, name, if_index } => {
            objects::delete(change, kind, name, *if_index)
        }
        Command::SetObjectStatus { kind, name, after, status } => {
            objects::set_status(change, kind, name, *after, status)
        }
        Command::CreateGrain { grain, operation, definition } => {
            grains::create(change, *grain, *operation, definition)
        }
        Command::UpdateGrain { grain, if_index, labels, annotations, spec } => {
            let operation = change.operation_id(*grain);
            grain_spec::update(change, (*grain, operation), *if_index, labels, annotations, spec)
        }
        Command::TrashGrain { grain, if_index, keep_until } => {
            with_children(change, (*grain, *if_index), |change, id, if_index| {
                grains::trash(change, id, if_index, *keep_until)
            })
        }
        Command::UndeleteGrain { grain } => {
            with_children(change, (*grain, None), |change, id, _| grains::undelete(change, id))
        }
        Command::PurgeGrain { grain, if_index } => {
            with_children(change, (*grain, *if_index), grains::purge)
        }
        Command::RenameGrain { grain, from, to } => names::rename_grain(change, *grain, from, to),
        Command::RenameNode { node, from, to } => names::rename_node(change, *node, from, to),
        Command::RemoveSnapshot { grain, snapshot } => snapshots::remove(change, *grain, *snapshot),
        Command::SetMaintenance { grain, until, by } => match until {
            Some(until) => maintenance::begin(change, *grain, *until, by.as_deref()),
            None => maintenance::end(change, *grain, by.as_deref()),
        },
        Command::Backup(command) => backups::apply(change, command),
        Command::Apply { items, prune, keep_until, unchanged_after } => {
            if let Some(index) = *unchanged_after {
                items::require_unchanged(change.cluster, items, prune.as_ref(), index)?;
            }
            change.atomically(|change| items::apply(change, items, prune.as_ref(), *keep_until))
        }
        Command::StartOperation { operation, work, definition } => {
            operations::start(change, *operation, work, definition.as_ref())
        }
        Command::CancelOperation { operation } => operations::cancel(change, *operation),
        Command::EnterPhase { operation, phase } => {
            operation_record::enter(change, *operation, *phase)
        }
        Command::FinishOperation { operation, failed, cancelled, summary } => {
            operations::end(change, *operation, *failed, *cancelled, summary)
        }
        Command::OperationStalled { operation, phase, need } => {
            operations::record_stalled(change, *operation, *phase, need)
        }
        Command::OperationStuck { operation, node, why, .. } => {
            operations::fail_stuck_operation(change, *operation, *node, why)
        }
        Command::AssignGrain { grain, epoch, to, base, cause } => {
            owners::assign(change, *grain, *epoch, *to, base.as_ref(), cause)
        }
        Command::DisableGrainLease { grain, epoch } => {
            owners::disable_grain_lease(change, *grain, *epoch)
        }
        Command::SetStandbys { grain, epoch, standbys } => {
            owners::set_standbys(change, *grain, *epoch, standbys)
        }
        Command::PinCopyBase { grain, epoch, node, snapshot, silent } => {
            owners::pin_copy_base(change, *grain, *epoch, *node, *snapshot, *silent)
        }
        Command::BeginMigration { grain, epoch, operation, to } => {
            moves::begin_migration(change, *grain, *epoch, *operation, *to)
        }
        Command::QuiesceGrain { grain, epoch, operation } => {
            moves::quiesce(change, *grain, *epoch, *operation)
        }
        Command::AbortMigration { grain, epoch, operation, why } => {
            moves::abort(change, *grain, *epoch, *operation, why)
        }
        Command::RollBackMigration { grain, epoch, operation, why } => {
            moves::roll_back(change, *grain, *epoch, *operation, why.as_deref())
        }
        Command::EndMigration { grain, epoch, operation } => {
            moves::end(change, *grain, *epoch, *operation)
        }
        Command::AdvanceUpdate { grain, epoch, step } => {
            updates::advance(change, *grain, *epoch, step)
        }
        Command::AdvanceSync { grain, epoch, after, step } => {
            sync::advance(change, *grain, (*epoch, *after), step)
        }
        Command::VolumesChecked { grain, epoch, has_postgres, seen } => {
            updates::record_volumes(change, *grain, *epoch, *has_postgres, *seen)
        }
        Command::ResizeGrain { grain, epoch, reserved, disk_limit } => {
            sizes::resize(change, (*grain, *epoch), *reserved, *disk_limit)
        }
        Command::RecordOutages { node, outages } => Ok(outages::record(change, *node, outages)),
        Command::DatasetCreated { .. }
        | Command::GrainLeaseEnabled { .. }
        | Command::GrainStarted { .. }
        | Command::GrainStopped { .. }
        | Command::GrainReleased { .. }
        | Command::SnapshotTaken { .. }
        | Command::GrainRestored { .. }
        | Command::GrainHealth { .. }
        | Command::EpochRejected { .. }
        | Command::OrphanCreated { .. }
        | Command::OrphanRemoved { .. }
        | Command::ChildDatasetsFound { .. } => facts::apply(change, command),
        Command::AddTemplate { .. }
        | Command::TemplateReplicaAdded { .. }
        | Command::TemplateReplicaRemoved { .. }
        | Command::RemoveTemplate { .. } => templates::apply(change, command),
    }
}

#[cfg(test)]
mod tests;
