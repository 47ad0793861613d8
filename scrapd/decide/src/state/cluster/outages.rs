//! Part of the replicated state: the outages of one grain.
//!
//! Outages have two sources: the replicated state itself, such as a move or an unresponsive owner, and the reports of
//! the owner, such as a crash. The history is their union without the stops on request.
//!
//! **Invariant:** the finished outages are sorted and do not overlap. A report that is recorded twice has no further
//! effect. The row has at most [`OUTAGES_MAX`] outages, and the sums of [`MONTHS_KEPT`] earlier months.

use std::collections::BTreeMap;

use scrap_schema::availability::{Month, OutageCause, OutageReport};
use scrap_schema::id::Epoch;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};

/// Maximum number of finished outages and stops of a grain. Older ones remain only in the sums of their months.
pub(crate) const OUTAGES_MAX: usize = 100;
/// Number of months before the present one whose sums are kept.
pub(crate) const MONTHS_KEPT: i64 = 12;

/// The outages of a grain, and its stops on request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageHistory {
    /// When the records begin.
    pub since: Timestamp,
    /// Everything before this time is only in `sums`.
    pub listed_since: Timestamp,
    /// The finished outages and stops, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finished: Vec<Outage>,
    /// The outage or stop that the replicated state shows now. Its `end` is not set yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open: Option<Outage>,
    /// The outage whose beginning the owner has reported. Its `end` is not set yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported: Option<Outage>,
    /// The sums of the outages that are not listed any more.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sums: BTreeMap<Month, MonthSum>,
}

/// An outage, or a stop on request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The last time at which the grain is known to have responded.
    pub begin: Timestamp,
    /// When it answered again.
    pub end: Timestamp,
    /// The cause.
    pub cause: OutageCause,
    /// The epoch of the grain at its end.
    pub epoch: Epoch,
    /// Upper limit for the time of the writes that failovers have lost.
    pub loss: Span,
}

/// The sums of some outages within one month.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MonthSum {
    /// Number of outages.
    pub outages: u64,
    /// Their duration.
    pub down: Span,
    /// Duration of the stops on request.
    pub stopped: Span,
    /// Loss of the outages that have ended in the month.
    pub loss: Span,
}

impl Outage {
    /// Creates an outage that has just begun.
    pub(crate) fn new(begin: Timestamp, cause: OutageCause, epoch: Epoch) -> Self {
        Self { begin, end: begin, cause, epoch, loss: Span::ZERO }
    }

    pub(crate) fn is_stop(&self) -> bool {
        self.cause == OutageCause::Stop
    }

    /// Returns the length of its part between two times.
    pub(crate) fn within(&self, (from, until): (Timestamp, Timestamp)) -> Span {
        self.end.min(until).since(self.begin.max(from))
    }

    /// Returns the union with an outage that overlaps this one.
    fn joined(self, other: Self) -> Self {
        let (first, second) = if other.begin < self.begin { (other, self) } else { (self, other) };
        let cause = if rank(second.cause) > rank(first.cause) { second.cause } else { first.cause };
        let (end, epoch) = (self.end.max(other.end), self.epoch.max(other.epoch));
        Self { begin: first.begin, end, cause, epoch, loss: self.loss + other.loss }
    }
}

/// Returns how well a cause explains an outage with several causes. Of equal ones, the first counts.
fn rank(cause: OutageCause) -> u8 {
    match cause {
        OutageCause::Unknown => 0,
        OutageCause::Start => 1,
        OutageCause::NodeUnresponsive => 2,
        OutageCause::HealthCheck
        | OutageCause::Move
        | OutageCause::Restart
        | OutageCause::Update
        | OutageCause::Restore
        | OutageCause::NoMajority
        | OutageCause::NodeShutdown
        | OutageCause::NodeCrash
        | OutageCause::PowerFailure
        | OutageCause::NoCopy
        | OutageCause::DataMissing
        | OutageCause::Stop => 3,
        // It makes health checks fail, too.
        OutageCause::Crash => 4,
        OutageCause::Failover => 5,
    }
}

impl MonthSum {
    /// Adds the part of an outage that lies in the month between these times.
    pub(crate) fn add(&mut self, outage: &Outage, month: (Timestamp, Timestamp)) {
        let part = outage.within(month);
        if outage.is_stop() {
            self.stopped = self.stopped + part;
        } else if part > Span::ZERO {
            (self.down, self.outages) = (self.down + part, self.outages.saturating_add(1));
        }
        if month.0 < outage.end && outage.end <= month.1 {
            self.loss = self.loss + outage.loss;
        }
    }
}

impl OutageHistory {
    /// Creates a history without outages.
    pub(crate) fn new(since: Timestamp) -> Self {
        let (finished, sums) = (Vec::new(), BTreeMap::new());
        Self { since, listed_since: since, finished, open: None, reported: None, sums }
    }

    /// Records a report of a node. `epoch` is the present epoch of the grain.
    pub(crate) fn record(&mut self, report: &OutageReport, epoch: Epoch, now: Timestamp) {
        let outage = Outage::new(report.begin, report.cause, report.epoch);
        if report.epoch < epoch {
            // A former owner cannot know when the grain answered elsewhere. It can only add what happened before.
            let next = self.finished.iter().find(|it| it.epoch > report.epoch);
            if let Some(next) = next.or(self.open.as_ref()) {
                let end = report.end.map_or(next.begin, |end| end.min(next.begin));
                self.insert(Outage { end, ..outage });
            }
        } else if let Some(end) = report.end {
            if self.reported.is_some_and(|it| it.begin < end) {
                self.close_reported(end.min(now));
            }
            self.insert(Outage { end: end.min(now), ..outage });
        } else {
            self.close_reported(report.begin.min(now));
            self.reported = Some(outage);
        }
    }

    /// Returns whether a report would change the history.
    pub(crate) fn lacks(&self, report: &OutageReport, epoch: Epoch) -> bool {
        let mut changed = self.clone();
        changed.record(report, epoch, Timestamp(i64::MAX));
        changed != *self
    }

    /// Ends the outage that the owner has reported.
    pub(crate) fn close_reported(&mut self, end: Timestamp) {
        if let Some(reported) = self.reported.take() {
            self.insert(Outage { end, ..reported });
        }
    }

    /// Ends the outage or stop that the replicated state has shown. It gets a length even if the clocks of the nodes
    /// differ, because its loss and its epoch must remain.
    pub(crate) fn close(&mut self, end: Timestamp) {
        let Some(open) = self.open.take() else { return };
        let last_stop = self.finished.iter().rfind(|it| it.is_stop() || open.is_stop());
        let begin = open.begin.max(last_stop.map_or(self.listed_since, |it| it.end));
        self.merge(Outage { begin, end: end.max(begin + Span::from_ms(1)), ..open });
    }

    /// Returns all outages and stops, as if those in progress ended now.
    pub(crate) fn until(&self, now: Timestamp) -> Vec<Outage> {
        let mut ended = self.clone();
        ended.close_reported(now);
        ended.close(now);
        ended.finished
    }

    /// Adds the parts of an outage in which the grain was not stopped on request.
    fn insert(&mut self, outage: Outage) {
        let open = self.open.map(|open| Outage { end: Timestamp(i64::MAX), ..open });
        let stops = self.finished.iter().copied().chain(open).filter(Outage::is_stop);
        let mut begin = outage.begin.max(self.listed_since);
        let mut parts = Vec::new();
        for stop in stops {
            parts.push(Outage { begin, end: outage.end.min(stop.begin), ..outage });
            begin = begin.max(stop.end);
        }
        parts.push(Outage { begin, ..outage });
        parts.into_iter().filter(|part| part.begin < part.end).for_each(|part| self.merge(part));
    }

    /// Adds an outage or a stop, and joins it with those of its kind that it touches.
    fn merge(&mut self, mut new: Outage) {
        self.finished.retain(|old| {
            let touches =
                old.is_stop() == new.is_stop() && old.begin <= new.end && new.begin <= old.end;
            if touches {
                new = old.joined(new);
            }
            !touches
        });
        let place = self.finished.partition_point(|old| old.begin <= new.begin);
        self.finished.insert(place, new);
    }

    /// Replaces the oldest outages by sums, and removes old months.
    pub(crate) fn trim(&mut self, now: Timestamp) {
        let oldest = Month::of(now).plus(-MONTHS_KEPT);
        let surplus = self.finished.len().saturating_sub(OUTAGES_MAX);
        for outage in self.finished.drain(..surplus) {
            let last = Month::of(outage.end - Span::from_ms(1));
            let months = (0..=MONTHS_KEPT).map(|later| oldest.plus(later));
            for month in months.filter(|it| (Month::of(outage.begin)..=last).contains(it)) {
                self.sums.entry(month).or_default().add(&outage, (month.begin(), month.end()));
            }
            self.listed_since = self.listed_since.max(outage.end);
            self.since = self.since.max(oldest.begin());
        }
        if self.sums.keys().any(|month| *month < oldest) {
            self.sums.retain(|month, _| *month >= oldest);
            self.since = self.since.max(oldest.begin());
        }
    }
}
