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
mod arm;
mod audit;
mod backups;
mod battery;
mod change;
mod child_datasets;
mod facts;
mod grains;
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
mod owners;
mod policies;
mod power;
mod recover;
mod secrets;
mod snapshots;
mod templates;
mod tokens;
mod versions;

use std::collections::BTreeSet;

use scrap_schema::command::{Command, IdempotencyKey, Proposal};
use scrap_schema::event::Event;

use self::change::StateChange;
use crate::cluster::{Cluster, IdempotentResponse, Key, Outcome};
use crate::refusal::Refusal;

pub use crate::rules::{
    cancellable, data_left_behind, orphan_gone_with, orphan_is_elsewhere, orphan_of, uncopied_data,
    uncopied_data_hint,
};
pub use change::EVENTS_MAX;
pub use nodes::removal_refusals;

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
    let may_end_mixed_operation = versions::may_end_mixed_operation(cluster, &proposal.command);
    let mut change = StateChange {
        cluster,
        index,
        at: proposal.at,
        by: proposal.by.as_deref(),
        changed_rows: BTreeSet::new(),
        events: Vec::new(),
    };
    let outcome = dispatch(&mut change, &proposal.command);
    if may_end_mixed_operation && outcome.is_ok() {
        versions::end_mixed_operation(&mut change);
    }
    grains::restart_outdated(&mut change);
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
        Command::FormCluster { .. }
        | Command::AddNode { .. }
        | Command::RegisterNode { .. }
        | Command::SuspectNode { .. }
        | Command::AdvanceFenceCountdown { .. }
        | Command::FenceNode { .. }
        | Command::ConfirmNodeStopped { .. }
        | Command::LeaveNode { .. }
        | Command::ReportHostAlert { .. }
        | Command::SetCordon { .. }
        | Command::UpdateNode { .. }
        | Command::UndrainNode { .. }
        | Command::RemoveNode { .. } => nodes::apply(change, command),
        Command::ConfirmNodeOff { .. }
        | Command::GrantColdStartGrace { .. }
        | Command::Disarm { .. }
        | Command::Arm { .. } => power::apply(change, command),
        Command::ReportPower { node, supply, runtime, drain } => {
            battery::report(change, *node, *supply, *runtime, *drain)
        }
        Command::SuspendGrain { grain } => battery::suspend(change, *grain),
        Command::ResumeGrain { grain } => battery::resume(change, *grain),
        Command::RecoverCluster { generation, node } => recover::apply(change, *generation, *node),
        Command::PutSecret { .. } | Command::DeleteSecret { .. } => secrets::apply(change, command),
        Command::AppendAuditEntries { node, notes } => Ok(audit::note(change, *node, notes)),
        Command::CreateToken { .. }
        | Command::RevokeToken { .. }
        | Command::RecordFailedInvitation { .. }
        | Command::PutPolicy { .. }
        | Command::DeletePolicy { .. }
        | Command::PutNetwork { .. }
        | Command::DeleteNetwork { .. }
        | Command::PutObject { .. }
        | Command::DeleteObject { .. } => apply_to_object(change, command),
        Command::CreateGrain { .. }
        | Command::UpdateGrain { .. }
        | Command::TrashGrain { .. }
        | Command::UndeleteGrain { .. }
        | Command::PurgeGrain { .. } => grains::apply(change, command),
        Command::RenameNode { .. } | Command::RenameGrain { .. } => names::apply(change, command),
        Command::RemoveSnapshot { grain, snapshot } => snapshots::remove(change, *grain, *snapshot),
        Command::SetMaintenance { .. } => maintenance::apply(change, command),
        Command::Backup(command) => backups::apply(change, command),
        Command::Apply { .. } => items::apply(change, command),
        Command::StartOperation { .. }
        | Command::CancelOperation { .. }
        | Command::EnterPhase { .. }
        | Command::FinishOperation { .. }
        | Command::OperationStalled { .. }
        | Command::OperationStuck { .. } => operations::apply(change, command),
        Command::AssignGrain { .. }
        | Command::DisableGrainLease { .. }
        | Command::SetStandbys { .. }
        | Command::PinCopyBase { .. }
        | Command::BeginMigration { .. }
        | Command::QuiesceGrain { .. }
        | Command::AbortMigration { .. }
        | Command::RollBackMigration { .. }
        | Command::EndMigration { .. } => owners::apply(change, command),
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

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the dispatcher sends only policies, networks, tokens and other objects here"
)]
fn apply_to_object(change: &mut StateChange<'_>, command: &Command) -> Result<Outcome, Refusal> {
    match command {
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
        _ => tokens::apply(change, command),
    }
}

#[cfg(test)]
mod tests;
