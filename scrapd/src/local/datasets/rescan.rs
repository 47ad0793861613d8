//! Reads the dataset of a grain again after an action or a stream has failed, because an operator or
//! another program can have changed it. Reports lost data as an alert.

use std::collections::BTreeSet;

use scrap_decide::node::ActionLock;
use scrap_schema::id::GrainId;
use scrap_schema::snapshot::{Guid, Snapshot};
use tracing::{debug, warn};

use super::read_dataset;
use crate::local::LocalNode;
use crate::local::agent_state::AgentState;
use crate::local::host_alerts::report_problem;
use crate::logging::chain;

/// The possible cause of missing data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangedBy {
    /// An action of this daemon that failed after a part of its work.
    FailedAction,
    /// An operator or another program. This is reported as an alert.
    Operator,
}

/// Reads the dataset of a grain again. The caller holds a lock of the grain.
pub(crate) async fn rescan_dataset(local: &LocalNode, grain: GrainId, changed_by: ChangedBy) {
    let (before, alone) = local
        .agent
        .with(|state| (known_snapshots(state, grain), has_exclusive_access(state, grain)));
    match read_dataset(&local.host, grain).await {
        Ok(updates) => local.agent.update(updates),
        Err(error) => {
            let error = chain(error.as_ref());
            debug!(%grain, error, "cannot read the dataset of the grain");
            return;
        }
    }
    let (after, still) = local
        .agent
        .with(|state| (known_snapshots(state, grain), has_exclusive_access(state, grain)));
    // Another action of this daemon can have removed the data. It updates the facts when it ends, and the next scan
    // compares with them.
    if changed_by == ChangedBy::FailedAction || !(alone && still) {
        return;
    }
    let name = local.grain_name(grain);
    if let Some(lost) = describe_missing(before.as_ref(), after.as_ref()) {
        let message = format!("an operator or another program has {lost} of grain {name}");
        warn!(grain = name, what = message, "the dataset of the grain was changed");
        report_problem(local, &format!("data of {grain}"), message).await;
    } else if before != after {
        // The listing can be older than an action that has ended meanwhile.
        warn!(
            grain = name,
            "the dataset of the grain was changed by an operator or another program"
        );
    }
}

/// Returns the known snapshots of a grain. `None`: it has no dataset here.
fn known_snapshots(state: &AgentState, grain: GrainId) -> Option<BTreeSet<Guid>> {
    let data = state.facts.data.get(&grain)?;
    Some(guids(&data.snapshots))
}

/// Returns whether no other action than the caller's uses the data of a grain.
fn has_exclusive_access(state: &AgentState, grain: GrainId) -> bool {
    state.facts.busy.iter().filter(|lock| may_change_dataset(lock, grain)).count() <= 1
}

/// Returns whether an action with this lock can change the dataset of the grain.
pub(crate) fn may_change_dataset(lock: &ActionLock, grain: GrainId) -> bool {
    match lock {
        ActionLock::Dataset(of)
        | ActionLock::Snapshots(of)
        | ActionLock::Run(of)
        | ActionLock::Copy(of, _) => *of == grain,
        ActionLock::Limits(_)
        | ActionLock::Pruning(_)
        | ActionLock::Metadata(_)
        | ActionLock::Report(_)
        | ActionLock::Lease
        | ActionLock::Service(_)
        | ActionLock::Images(_)
        | ActionLock::Template(_) => false,
    }
}

pub(crate) fn guids(snapshots: &[Snapshot]) -> BTreeSet<Guid> {
    snapshots.iter().map(|snapshot| snapshot.guid).collect()
}

/// Describes which of the earlier snapshots are missing.
fn describe_missing(
    before: Option<&BTreeSet<Guid>>,
    after: Option<&BTreeSet<Guid>>,
) -> Option<String> {
    let Some(after) = after else {
        return before.map(|_| "destroyed or renamed the data".to_owned());
    };
    match before?.difference(after).count() {
        0 => None,
        1 => Some("destroyed a snapshot".to_owned()),
        lost => Some(format!("destroyed {lost} snapshots")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_snapshots_are_described() {
        let snapshots =
            |guids: &[u64]| Some(guids.iter().copied().map(Guid).collect::<BTreeSet<_>>());
        for (before, after, lost) in [
            (None, None, None),
            (None, snapshots(&[1]), None),
            (snapshots(&[1]), snapshots(&[1, 2]), None),
            (snapshots(&[1, 2]), snapshots(&[2, 3]), Some("destroyed a snapshot")),
            (snapshots(&[1, 2]), snapshots(&[]), Some("destroyed 2 snapshots")),
            (snapshots(&[]), None, Some("destroyed or renamed the data")),
        ] {
            let found = describe_missing(before.as_ref(), after.as_ref());
            assert_eq!(found.as_deref(), lost, "{before:?} {after:?}");
        }
    }
}
