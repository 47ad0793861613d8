//! Decides which messages a notifier gets: one for all problems that have begun or ended, and all events that have
//! happened, within half a minute.
//!
//! **Invariant:** a message enters the outbox in the same record that marks its content as reported. So a new leader
//! loses nothing. A problem that is only hidden by a worse one is not reported as ended.

mod line;
mod message;
mod titles;

use std::collections::BTreeMap;

use scrap_schema::codes::{EventCode, Finding, FindingCode};
use scrap_schema::event::{Event, Severity};
use scrap_schema::id::Name;
use scrap_schema::kind::NotifierSpec;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::Span;

use self::line::Line;
pub use self::message::{Origin, majority_is_back, test_message, without_majority};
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
/// The notices that are reported like problems.
const SENT_NOTICES: [FindingCode; 4] = [
    FindingCode::NotifierFailing,
    FindingCode::StorageFilling,
    FindingCode::NoBackups,
    FindingCode::UpdatesFailing,
];
/// The problems that an offline node causes.
const CONSEQUENCES: [FindingCode; 2] = [FindingCode::QuorumAtRisk, FindingCode::PolicyNotMet];

/// Returns the problems that notifiers report, or `None` while a new leader lacks the reports of nodes.
#[must_use]
pub fn problems(input: &ViewInput<'_>) -> Option<Vec<Finding>> {
    let mut all = cluster_status(input).reasons;
    // The event of the undo is reported.
    all.retain(|it| it.code != FindingCode::GitUndone);
    all.extend(notices(input).into_iter().filter(|it| SENT_NOTICES.contains(&it.code)));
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

/// A notifier with its state.
#[derive(Debug, Clone, Copy)]
pub struct Recipient<'a> {
    /// Its name.
    pub name: &'a Name,
    /// Which messages it gets.
    pub spec: &'a NotifierSpec,
    /// What it has reported.
    pub record: &'a NotifierRecord,
}

impl Recipient<'_> {
    /// Returns the subjects without the grains of others, if this notifier gets the problem or the event. One that is
    /// limited to some grains also gets what is critical for the whole cluster.
    fn select(&self, severity: Severity, subjects: &[String]) -> Option<Vec<String>> {
        let NotifierSpec { severity: least, grains, .. } = self.spec;
        let is_chosen = |it: &String| {
            it.strip_prefix("grains/").map(|name| grains.iter().any(|it| it.as_str() == name))
        };
        let is_concerned = grains.is_empty()
            || subjects.iter().any(|it| is_chosen(it) == Some(true))
            || (subjects.is_empty() && severity == Severity::Critical);
        let is_own = subjects == [format!("notifiers/{}", self.name)];
        let kept = subjects.iter().filter(|it| grains.is_empty() || is_chosen(it) != Some(false));
        (Some(severity) >= *least && is_concerned && !is_own).then(|| kept.cloned().collect())
    }

    /// Returns the events that it has to report, with their titles.
    fn events<'a>(&self, input: &ViewInput<'a>) -> Vec<(&'a Event, &'static str)> {
        let new = input.cluster.events.range((self.record.cursor.saturating_add(1), 0)..);
        let with_title = |event: &'a Event| {
            let (_, title) = titles::EVENTS.iter().find(|it| event.code.as_ref() == Some(&it.0))?;
            self.select(event.severity, event.subject.as_slice()).map(|_| (event, *title))
        };
        new.filter_map(|(_, event)| with_title(event)).collect()
    }
}

impl Watch {
    /// Returns the next record of a notifier, if a message is due. `problems` is the result of [`problems`].
    pub fn next_record(
        &mut self,
        input: &ViewInput<'_>,
        origin: &Origin<'_>,
        problems: &[Finding],
        to: Recipient<'_>,
    ) -> Option<NotifierRecord> {
        let (now, record) = (input.now, to.record);
        let chosen = problems.iter().filter_map(|it| {
            let subjects = to.select(it.severity.max(Severity::Warning), &it.subjects)?;
            Some(Finding { subjects, ..it.clone() })
        });
        let chosen: Vec<Finding> = chosen.collect();
        let begun: Vec<(Change, &Finding)> =
            chosen.iter().filter_map(|it| Some((unreported(it, record, now.wall)?, it))).collect();
        let assessed = record.open.iter().filter(|(open, at)| can_assess(input, open, *at));
        let ended = assessed.map(|(it, _)| it);
        let ended = ended.filter(|open| !problems.iter().any(|it| keeps_open(it, open)));
        let ended: Vec<(Change, &Finding)> =
            ended.map(|it| (Change::Ended(it.code.clone(), it.subjects.clone()), it)).collect();
        let events = to.events(input);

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
        let failovers = events.iter().filter(|it| it.0.code == Some(EventCode::GrainFailedOver));
        next.open.extend(failovers.clone().filter_map(|it| late_start(input, it.0, &begun)));
        let mut known = problems.iter().chain(record.open.iter().map(|it| &it.0));
        let has_offline_node = known.any(|it| family(&it.code) == FindingCode::NodeDown);
        let explained: Vec<String> = failovers.flat_map(|it| subjects_of_failover(it.0)).collect();
        let line_of = |line: fn(&ViewInput<'_>, &Finding) -> Line, problem: &Finding| {
            let is_explained = [FindingCode::NodeDown, FindingCode::GrainStarting]
                .contains(&problem.code)
                && problem.subjects.iter().all(|it| explained.contains(it));
            let is_caused = has_offline_node && CONSEQUENCES.contains(&problem.code);
            Line { is_consequence: is_explained || is_caused, ..line(input, problem) }
        };
        let lines = (begun.into_iter().map(|it| line_of(Line::begun, it)))
            .chain(events.iter().map(|(event, title)| Line::event(input, event, title)))
            .chain(ended.into_iter().map(|it| line_of(Line::ended, it)));
        let outbox = &mut next.status.outbox;
        outbox.push(message::of(input, origin, lines.collect()));
        if outbox.len() > OUTBOX_MAX {
            let oldest = outbox.remove(0);
            outbox.first_mut().into_iter().for_each(|next| message::mention_dropped(next, &oldest));
        }
        Some(next)
    }
}

/// Returns the grain of a failover, and the node that it has left.
fn subjects_of_failover(event: &Event) -> impl Iterator<Item = String> {
    let node = event.values.from.iter().map(|it| format!("nodes/{it}"));
    event.subject.iter().cloned().chain(node)
}

/// Returns the problem whose end reports that a grain is back, if it does not run yet after its failover.
fn late_start(
    input: &ViewInput<'_>,
    failover: &Event,
    begun: &[&Finding],
) -> Option<(Finding, Timestamp)> {
    let grain = input.cluster.grains.get(&failover.grain?)?;
    let subjects = vec![format!("grains/{}", grain.name)];
    let problem = Finding::new(FindingCode::GrainStarting, subjects, String::new());
    let is_late = line::awaits_start(grain) && !begun.iter().any(|it| is_same(it, &problem));
    is_late.then_some((problem, input.now.wall))
}

/// Returns whether this leader would find a reported problem if it persisted. A new one has to measure the growth of
/// pools again, and a start is no problem while an operation works on it.
fn can_assess(input: &ViewInput<'_>, open: &Finding, reported: Timestamp) -> bool {
    if family(&open.code) == FindingCode::GrainStarting {
        return !line::grains(input, &open.subjects).iter().any(|it| line::awaits_start(it));
    }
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
