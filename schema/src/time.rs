//! Points in time on two clocks.
//!
//! **Invariant:** boot time, for leases, and wall time, for people, are different types and cannot be mixed.

use std::fmt;
use std::ops::{Add, RangeInclusive, Sub};
use std::str::FromStr;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::text::serde_as_text;
use crate::unit::Span;

/// Wall-clock time in milliseconds since 1970 (UTC). Used for display, retention and reported data loss, never for
/// leases and never to order events. Serialized as RFC 3339 text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Returns the time from `earlier` to this moment; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Span {
        Span::from_ms(self.0.saturating_sub(earlier.0).max(0).unsigned_abs())
    }

    /// Returns the number of months from the year 0 until this moment, in UTC.
    #[must_use]
    pub fn months(self) -> i64 {
        let date = |moment| jiff::tz::Offset::UTC.to_datetime(moment).date();
        let date = jiff::Timestamp::from_millisecond(self.0).map(date);
        date.map_or(0, |date| i64::from(date.year()) * 12 + i64::from(date.month()) - 1)
    }

    /// Parses a time that a user has typed, and returns all moments that it names: the day of `2026-11-20`, the minute
    /// of `2026-11-20 14:00`, or the second of `14:00:30`. A time without an offset is in `zone`, and one without a date
    /// is the last of its kind until `now`. A time with seconds and an offset, as programs write it, is one moment.
    #[must_use]
    pub fn parse_period(text: &str, now: Self, zone: &TimeZone) -> Option<RangeInclusive<Self>> {
        let local = |at: DateTime| Some(Self(zone.to_timestamp(at).ok()?.as_millisecond()));
        let exact = text.parse::<Self>().ok();
        let Some((_, after_hour)) = text.split_once(':') else {
            if let Some(exact) = exact {
                return Some(exact..=exact);
            }
            let day: DateTime = format!("{text} 00:00").parse().ok()?;
            return Some(local(day)?..=local(day.tomorrow().ok()?)? - Span::from_ms(1));
        };
        let first = exact.or_else(|| local(text.parse().ok()?)).or_else(|| {
            let today = zone.to_datetime(jiff::Timestamp::from_millisecond(now.0).ok()?).date();
            let at = today.to_datetime(text.parse().ok()?);
            local(at).filter(|at| *at <= now).or_else(|| local(at.yesterday().ok()?))
        })?;
        let rest_ms = match (after_hour.get(2..3), exact) {
            (Some(":"), Some(_)) => 0,
            (Some(":"), None) => 999 - first.0.rem_euclid(1_000).unsigned_abs(),
            _ => 59_999,
        };
        Some(first..=first + Span::from_ms(rest_ms))
    }

    /// Replaces the times in a sentence, which are in UTC.
    #[must_use]
    pub fn replace_in(sentence: &str, format: impl Fn(Self) -> String) -> String {
        let replace = |word: &str| {
            let bare = word.trim_end_matches([',', ';', ':', '.', ')']);
            bare.parse().map_or_else(|_| word.to_owned(), |at| word.replacen(bare, &format(at), 1))
        };
        sentence.split(' ').map(replace).collect::<Vec<_>>().join(" ")
    }

    /// Returns the first moment of which [`Self::months`] returns this number, if it has a date.
    pub(crate) fn from_months(months: i64) -> Option<Self> {
        let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
        let date = jiff::civil::Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
        Some(Self(jiff::tz::Offset::UTC.to_timestamp(date.into()).ok()?.as_millisecond()))
    }
}

impl Add<Span> for Timestamp {
    type Output = Self;
    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add_unsigned(span.ms()))
    }
}

impl Sub<Span> for Timestamp {
    type Output = Self;
    fn sub(self, span: Span) -> Self {
        Self(self.0.saturating_sub_unsigned(span.ms()))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(moment) => write!(f, "{moment:.3}"),
            Err(_) => write!(f, "{} ms", self.0),
        }
    }
}

impl FromStr for Timestamp {
    type Err = jiff::Error;
    fn from_str(text: &str) -> Result<Self, jiff::Error> {
        let moment: jiff::Timestamp = text.parse()?;
        Ok(Self(moment.as_millisecond()))
    }
}

serde_as_text!(Timestamp);

/// A reading of `CLOCK_BOOTTIME` in milliseconds. This clock continues while the machine is suspended, differs between
/// machines, and restarts at every boot. All calculations for leases use it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct BootTime(pub u64);

impl BootTime {
    /// Returns the time from `earlier` to this moment; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Span {
        Span::from_ms(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Span> for BootTime {
    type Output = Self;
    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.ms()))
    }
}

/// Readings of both clocks. Each loop reads them once per round and passes them down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// For leases, timeouts and deadlines.
    pub boot: BootTime,
    /// For display and for reported data loss.
    pub wall: Timestamp,
}
