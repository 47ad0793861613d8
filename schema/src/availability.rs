//! Downtime budgets, and the outages of grains as nodes report them and as the API returns them.
//!
//! **Invariant:** a month is a calendar month in UTC.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::{Epoch, GrainId, Name};
use crate::strict::{Faults, Validate};
use crate::text::{InvalidText, as_text, display_as_serialized};
use crate::time::Timestamp;
use crate::unit::Span;

/// How long a grain may be down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Availability {
    /// Downtime that each grain may have in a calendar month, in UTC.
    pub downtime: Span,
    /// Interval in which the health checks of the grain are repeated to measure outages, and in which every node writes
    /// the time to its disk to measure power failures. The default is 2s.
    #[serde(default = "default_resolution")]
    pub resolution: Span,
}

fn default_resolution() -> Span {
    Span::from_secs(2)
}

impl Validate for Availability {
    fn find_faults(&self, faults: &mut Faults) {
        let limits = [
            ("/downtime", self.downtime, Span::from_secs(31 * 24 * 3600)),
            ("/resolution", self.resolution, Span::from_secs(3600)),
        ];
        for (at, value, most) in limits {
            if !(Span::from_secs(1)..=most).contains(&value) {
                let word = if value > most { "long" } else { "short" };
                let hint = format!("use 1s to {most}");
                faults.add_with_hint(at, format!("{value} is too {word}"), hint);
            }
        }
    }
}

/// Why a grain did not answer. Newer versions add causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OutageCause {
    /// Its program ended by itself.
    Crash,
    /// A health check failed.
    HealthCheck,
    /// Its node failed, and it started from a copy.
    Failover,
    /// It moved to another node.
    Move,
    /// It was restarted on request, or for a change of its spec.
    Restart,
    /// It got another version of its application.
    Update,
    /// It got the data of a snapshot.
    Restore,
    /// It was starting after a stop.
    Start,
    /// Its node stopped it for lack of contact with a majority of the voters.
    NoMajority,
    /// Its node did not renew its lease.
    NodeUnresponsive,
    /// Its node was shut down.
    NodeShutdown,
    /// The machine of its node lost power or crashed.
    NodeCrash,
    /// The cluster stopped it, because its node ran on a battery.
    PowerFailure,
    /// Its dataset was missing.
    DataMissing,
    /// Its answers waited for a synchronous copy.
    NoCopy,
    /// A user stopped it. This is no downtime.
    Stop,
    /// No daemon observed it.
    #[serde(other)]
    Unknown,
}

display_as_serialized!(OutageCause);

/// An outage that a node has observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageReport {
    /// The grain.
    pub grain: GrainId,
    /// The epoch in which the node ran it.
    pub epoch: Epoch,
    /// The last time at which it is known to have answered.
    pub begin: Timestamp,
    /// When it answered again. `None`: it is still down.
    pub end: Option<Timestamp>,
    /// The cause.
    pub cause: OutageCause,
}

/// A calendar month in UTC, as the number of months since the year 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(i64);

impl Month {
    /// Returns the month that contains a time.
    #[must_use]
    pub fn of(at: Timestamp) -> Self {
        Self(at.months())
    }

    /// Returns a later month, or an earlier one for a negative number.
    #[must_use]
    pub fn plus(self, months: i64) -> Self {
        Self(self.0.saturating_add(months))
    }

    /// Returns its first moment.
    #[must_use]
    pub fn begin(self) -> Timestamp {
        // Only months after the year 9999 have no date.
        Timestamp::from_months(self.0).unwrap_or(Timestamp(i64::MAX))
    }

    /// Returns the first moment of the next month.
    #[must_use]
    pub fn end(self) -> Timestamp {
        self.plus(1).begin()
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0.div_euclid(12), self.0.rem_euclid(12) + 1)
    }
}

impl FromStr for Month {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let month = format!("{text}-01T00:00:00Z").parse().ok().map(Self::of);
        let month = month.filter(|month| month.to_string() == text);
        let reason = "write the year and the month, such as `2026-11`";
        month.ok_or_else(|| InvalidText::new(text.chars().take(40).collect(), "a month", reason))
    }
}

as_text!(Month, "A calendar month in UTC", "2026-11");

/// The outages of a grain in one month.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AvailabilityView {
    /// The grain.
    pub grain: Name,
    /// The month.
    pub month: Month,
    /// The sums. Absent if no part of the month is recorded.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub total: Option<DowntimeView>,
    /// The outages that reach into the month, oldest first. Old ones may be only in `total`.
    pub outages: Vec<OutageView>,
    /// The same for stops on request.
    pub stops: Vec<OutageView>,
}

/// The downtime of a grain in one month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DowntimeView {
    /// The beginning of the month, or of the records if that is later.
    pub since: Timestamp,
    /// Downtime so far, without stops on request.
    pub used_ms: u64,
    /// Downtime that the current policy permits. Absent if it has no budget.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub budget_ms: Option<u64>,
    /// The rest of the budget, at least 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub remaining_ms: Option<u64>,
    /// Number of outages.
    pub outages: u64,
    /// Time for which the grain was stopped on request.
    pub stopped_ms: u64,
    /// Upper limit for the time of the writes that failovers have lost.
    pub data_loss_ms: u64,
}

impl DowntimeView {
    /// Returns whether at least 80 % of the budget are used.
    #[must_use]
    pub fn is_low(&self) -> bool {
        let used = self.used_ms.saturating_mul(100);
        self.budget_ms.is_some_and(|budget| used >= budget.saturating_mul(80))
    }
}

/// A period of downtime of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutageView {
    /// The last time at which the grain is known to have responded.
    pub begin: Timestamp,
    /// When it responded again. Absent while it is down.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub end: Option<Timestamp>,
    /// The part of it that lies in the month.
    pub duration_ms: u64,
    /// The cause, such as `crash` or `failover`. Newer versions add causes.
    #[schema(value_type = String)]
    pub cause: OutageCause,
    /// Upper limit for the time of the writes that its failovers have lost. It counts in the month in which it ends.
    pub data_loss_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn month_has_the_length_of_the_calendar() {
        for (text, days) in [("2026-12", 31), ("2027-02", 28), ("2028-02", 29)] {
            let month: Month = text.parse().unwrap();
            assert_eq!(month.end().since(month.begin()), Span::from_secs(days * 24 * 3600));
            assert_eq!(Month::of(month.end() - Span::from_ms(1)), month);
        }
    }

    #[test]
    fn other_texts_are_no_months() {
        for text in ["", "2026", "2026-13", "2026-1", "2026-11-01", "+002026-11", "november"] {
            assert!(text.parse::<Month>().is_err(), "{text}");
        }
    }

    #[test]
    fn cause_of_a_newer_version_is_unknown() {
        assert_eq!(serde_json::from_str("\"flood\"").ok(), Some(OutageCause::Unknown));
    }

    #[test]
    fn budget_must_fit_into_a_month() {
        for (text, is_valid) in [("3d", true), ("31d", true), ("32d", false), ("0s", false)] {
            let budget =
                Availability { downtime: text.parse().unwrap(), resolution: default_resolution() };
            assert_eq!(budget.validate().is_empty(), is_valid, "{text}");
        }
    }
}
