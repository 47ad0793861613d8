//! Decides which messages a notifier gets: one for all problems that have begun or ended, and all events that have
//! happened, within half a minute.
//!
//! **Invariant:** a message enters the outbox in the same record that marks its content as reported. So a new leader
//! loses nothing. A problem that is only hidden by a worse one is not reported as ended.

mod message;

use std::collections::BTreeMap;

use scrap_schema::codes::{EventCode, Finding, FindingCode};
use scrap_schema::event::{Event, Severity};
use scrap_schema::id::Name;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use self::message::Line;
pub use self::message::{majority_is_back, test_message, without_majority};
use crate::explain::health::{ViewInput, cluster_status, notices};
use crate::facts::observed::Growth;
use crate::state::cluster::NotifierRecord;

/// How long a change waits for others, which then share its message.
const GROUP: Span = Span::from_secs(30);
/// How long a change has to last to be part of a message.
const SETTLED: Span = Span::from_secs(10);
/// Interval of the reminders of a critical problem.
const REMIND: Span = Span::from_secs(24 * 3_600);
/// Maximum number of messages that wait for a service.
const OUTBOX_MAX: usize = 30;
/// The events that are reported. They leave no reason in the status.
const EVENTS: [EventCode; 8] = [
    EventCode::GrainFailedOver,
    EventCode::OrphanCreated,
    EventCode::UpdateUndone,
    EventCode::MigrationRolledBack,
    EventCode::BackupsMissing,
    EventCode::DiskReleased,
    EventCode::InvitationRevoked,
    EventCode::RecoveryKeyReplaced,
];

/// Returns the problems that notifiers report, or `None` while a new leader lacks the reports of nodes.
#[must_use]
pub fn problems(input: &ViewInput<'_>) -> Option<Vec<Finding>> {
    let mut all = cluster_status(input).reasons;
    // The event of the undo is reported.
    all.retain(|it| it.code != FindingCode::GitUndone);
    let urgent = [FindingCode::NotifierFailing, FindingCode::StorageFilling];
    all.extend(notices(input).into_iter().filter(|it| urgent.contains(&it.code)));
    let is_partial =
        |it: &Finding| [FindingCode::AwaitingReports, FindingCode::NoLeader].contains(&it.code);
    (!all.iter().any(is_partial)).then_some(all)
}

/// A difference between the cluster and what a notifier has reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// A problem has begun, has become worse, or needs a reminder. Contains its code and a subject that is new.
    Problem(FindingCode, String),
    Ended(FindingCode, Vec<String>),
    Events,
}

/// Since when the leader has seen each change that one notifier has not reported yet.
#[derive(Debug, Default)]
pub struct Watch(BTreeMap<Change, BootTime>);

impl Watch {
    /// Returns the next record of a notifier, if a message is due. `problems` is the result of [`problems`].
    pub fn next_record(
        &mut self,
        input: &ViewInput<'_>,
        problems: &[Finding],
        name: &Name,
        record: &NotifierRecord,
    ) -> Option<NotifierRecord> {
        let (now, own) = (input.now, [format!("notifiers/{name}")]);
        let problems = || problems.iter().filter(|it| it.subjects != own);
        let begun: Vec<(Change, &Finding)> =
            problems().filter_map(|it| Some((unreported(it, record, now.wall)?, it))).collect();
        let assessed = record.open.iter().filter(|(open, at)| can_assess(input, open, *at));
        let ended =
            assessed.map(|(it, _)| it).filter(|open| !problems().any(|it| keeps_open(it, open)));
        let ended: Vec<(Change, &Finding)> =
            ended.map(|it| (Change::Ended(it.code.clone(), it.subjects.clone()), it)).collect();
        let events = input.cluster.events.range((record.cursor.saturating_add(1), 0)..);
        let is_reported = |it: &&Event| it.code.as_ref().is_some_and(|code| EVENTS.contains(code));
        let events: Vec<&Event> = events.map(|(_, event)| &**event).filter(is_reported).collect();

        let changes = begun.iter().chain(&ended).map(|(change, _)| change.clone());
        let changes = changes.chain(events.first().map(|_| Change::Events));
        let first_seen = |change: &Change| self.0.get(change).copied().unwrap_or(now.boot);
        self.0 = changes.map(|it| (it.clone(), first_seen(&it))).collect();
        if !self.0.values().any(|since| now.boot.since(*since) >= GROUP) {
            return None;
        }
        let [begun, ended] = [begun, ended].map(|all| {
            let is_settled = |change: &Change| {
                self.0.get(change).is_some_and(|since| now.boot.since(*since) >= SETTLED)
            };
            all.into_iter()
                .filter(|(change, _)| is_settled(change))
                .map(|(_, it)| it)
                .collect::<Vec<_>>()
        });
        self.0
            .retain(|change, since| *change != Change::Events && now.boot.since(*since) < SETTLED);

        let mut next = NotifierRecord { cursor: input.cluster.index, ..record.clone() };
        next.open.retain(|(open, _)| {
            !ended.contains(&open) && !begun.iter().any(|it| is_same(it, open))
        });
        next.open.extend(begun.iter().map(|it| (message::shortened(it), now.wall)));
        let lines = begun.into_iter().map(Line::begun).chain(events.into_iter().map(Line::event));
        let outbox = &mut next.status.outbox;
        let ended = ended.into_iter().map(|it| Line::ended(input, it));
        outbox.push(message::of(input, lines.chain(ended).collect()));
        if outbox.len() > OUTBOX_MAX {
            let oldest = outbox.remove(0);
            outbox.first_mut().into_iter().for_each(|next| message::mention_dropped(next, &oldest));
        }
        Some(next)
    }
}

/// Returns whether this leader would find a reported problem if it persisted. A new one has to measure the growth of
/// pools again.
fn can_assess(input: &ViewInput<'_>, open: &Finding, reported: Timestamp) -> bool {
    open.code != FindingCode::StorageFilling
        || reported >= input.observed.since_wall
        || input.now.boot.since(input.observed.since) >= Growth::KNOWN_AFTER
}

/// Returns what a notifier has to report about a problem.
fn unreported(problem: &Finding, record: &NotifierRecord, now: Timestamp) -> Option<Change> {
    let is_current =
        |at: Timestamp| problem.severity != Severity::Critical || now.since(at) < REMIND;
    let same = record.open.iter().filter(|(open, at)| {
        is_same(problem, open) && open.severity >= problem.severity && is_current(*at)
    });
    let reported: Vec<&Finding> = same.map(|(open, _)| open).collect();
    let is_new = |it: &&String| !reported.iter().any(|open| open.subjects.contains(it));
    let subject = match reported.is_empty() {
        true => problem.subjects.first().cloned().unwrap_or_default(),
        false => problem.subjects.iter().find(is_new)?.clone(),
    };
    Some(Change::Problem(family(&problem.code), subject))
}

/// Returns one code for those that are states of the same problem.
fn family(code: &FindingCode) -> FindingCode {
    let families = [
        [FindingCode::NodeDown, FindingCode::OwnerDown, FindingCode::NodeUnreachable],
        [FindingCode::GrainStarting, FindingCode::GrainBlocked, FindingCode::GrainUnhealthy],
    ];
    families
        .into_iter()
        .find(|all| all.contains(code))
        .map_or_else(|| code.clone(), |[first, ..]| first)
}

fn share_subject(one: &Finding, other: &Finding) -> bool {
    one.subjects == other.subjects || one.subjects.iter().any(|it| other.subjects.contains(it))
}

fn is_same(one: &Finding, other: &Finding) -> bool {
    family(&one.code) == family(&other.code) && share_subject(one, other)
}

/// Returns whether a present problem continues or hides one that was reported.
fn keeps_open(problem: &Finding, open: &Finding) -> bool {
    let worsened = [
        (&FindingCode::DowntimeBudgetLow, &FindingCode::DowntimeBudgetExceeded),
        (&FindingCode::StorageFilling, &FindingCode::StorageFull),
    ];
    let hides = family(&problem.code) == FindingCode::NodeDown
        || worsened.contains(&(&open.code, &problem.code));
    is_same(problem, open) || (hides && share_subject(problem, open))
}

#[cfg(test)]
mod tests;
