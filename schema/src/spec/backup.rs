//! The backup settings of policies and grains.

use std::fmt;
use std::str::FromStr;

use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use super::TargetSpec;
use crate::id::{InvalidId, Name};
use crate::text::{as_text, display_as_serialized};
use crate::time::Timestamp;
use crate::unit::Span;

pub(super) const DAY: Span = Span::from_secs(24 * 3600);

/// Where and when the grains of a policy are backed up, and which backups are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupPolicy {
    /// Names of the backup targets. Each of them gets every backup. An empty list disables backups.
    /// The default is all targets without `readOnly` or `optIn`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub targets: Option<Vec<Name>>,
    /// Interval of the backups, at least 1m. The default is 1d.
    #[serde(default = "default_every")]
    pub every: Span,
    /// Time of day from which the interval is counted: `03:00` in `timeZone`, or with an offset such as `03:00+01:00`.
    /// The offset also defines where the days of the `keep` settings begin. The default is 03:00.
    #[serde(default)]
    pub at: TimeOfDay,
    /// Time zone of `at` and of the `keep` settings, such as `Europe/Berlin`. The schedule follows its daylight saving
    /// time. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Number of newest backups that are kept.
    /// If no `keep` setting is written, the last 3, 7 daily, 4 weekly and 12 monthly backups are kept.
    #[serde(rename = "keep-last", default, skip_serializing_if = "Option::is_none")]
    pub keep_last: Option<u32>,
    /// Number of further hours whose last backup is kept. Hours without a backup do not count.
    #[serde(rename = "keep-hourly", default, skip_serializing_if = "Option::is_none")]
    pub keep_hourly: Option<u32>,
    /// Number of further days whose last backup is kept.
    #[serde(rename = "keep-daily", default, skip_serializing_if = "Option::is_none")]
    pub keep_daily: Option<u32>,
    /// Number of further weeks whose last backup is kept. A week begins on Monday.
    #[serde(rename = "keep-weekly", default, skip_serializing_if = "Option::is_none")]
    pub keep_weekly: Option<u32>,
    /// Number of further months whose last backup is kept.
    #[serde(rename = "keep-monthly", default, skip_serializing_if = "Option::is_none")]
    pub keep_monthly: Option<u32>,
    /// Number of further years whose last backup is kept.
    #[serde(rename = "keep-yearly", default, skip_serializing_if = "Option::is_none")]
    pub keep_yearly: Option<u32>,
    /// Interval of the restore tests. `0s` disables them. The default is 30d.
    #[serde(default = "default_test_every")]
    pub test_every: Span,
    /// Age from which on the last backup is reported as too old.
    /// The default is twice `every`, but at least 1h. For removable disks, it is at least 14d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert_after: Option<Span>,
}

fn default_every() -> Span {
    BackupPolicy::DEFAULT.every
}

fn default_test_every() -> Span {
    BackupPolicy::DEFAULT.test_every
}

impl BackupPolicy {
    /// The default settings.
    pub const DEFAULT: Self = Self {
        targets: None,
        every: DAY,
        at: TimeOfDay { minutes: 3 * 60, offset: 0 },
        time_zone: None,
        keep_last: None,
        keep_hourly: None,
        keep_daily: None,
        keep_weekly: None,
        keep_monthly: None,
        keep_yearly: None,
        test_every: Span::from_secs(30 * 24 * 3600),
        alert_after: None,
    };

    /// Returns whether a user has disabled the backups.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        self.targets.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns the targets that get the backups, in a cluster with the targets `all`.
    pub fn targets_among<'a>(
        &'a self,
        all: impl Iterator<Item = (&'a Name, &'a TargetSpec)>,
    ) -> Vec<&'a Name> {
        match &self.targets {
            Some(named) => named.iter().collect(),
            None => {
                all.filter(|(_, it)| !it.read_only && !it.opt_in).map(|(name, _)| name).collect()
            }
        }
    }

    /// Returns what the local clock shows at a moment, as if it was UTC.
    #[must_use]
    pub fn local_time(&self, moment: Timestamp) -> Timestamp {
        self.at.local_time(self.time_zone.as_deref(), moment)
    }

    /// Returns the moment at which the local clock shows this time. Of a time that it shows twice, the first one counts.
    /// A time that it skips is as much later as the clock was advanced.
    #[must_use]
    pub fn moment_of(&self, local: Timestamp) -> Timestamp {
        let in_zone = self.time_zone.as_deref().and_then(zone).and_then(|zone| {
            let shown = Offset::UTC.to_datetime(jiff::Timestamp::from_millisecond(local.0).ok()?);
            zone.to_timestamp(shown).ok()
        });
        let fixed = local.0.saturating_sub(i64::from(self.at.offset) * 60_000);
        Timestamp(in_zone.map_or(fixed, |moment| moment.as_millisecond()))
    }

    /// Returns the `keep` settings as they are written, in the order in which they apply.
    pub(crate) fn written_rules(&self) -> [(KeepRule, Option<u32>); 6] {
        [
            (KeepRule::Last, self.keep_last),
            (KeepRule::Hourly, self.keep_hourly),
            (KeepRule::Daily, self.keep_daily),
            (KeepRule::Weekly, self.keep_weekly),
            (KeepRule::Monthly, self.keep_monthly),
            (KeepRule::Yearly, self.keep_yearly),
        ]
    }

    /// Returns how many backups each rule keeps, in the order in which the rules apply.
    #[must_use]
    pub fn keep_rules(&self) -> Vec<(KeepRule, u32)> {
        let written = self.written_rules().into_iter();
        let written: Vec<_> = written.filter_map(|(rule, count)| Some((rule, count?))).collect();
        match written.is_empty() {
            // Without the first rule, a backup of damaged data would replace the good one of the same day.
            true => vec![
                (KeepRule::Last, 3),
                (KeepRule::Daily, 7),
                (KeepRule::Weekly, 4),
                (KeepRule::Monthly, 12),
            ],
            false => written,
        }
    }
}

/// A rule by which backups are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeepRule {
    /// The newest backups.
    Last,
    /// The last backup of an hour.
    Hourly,
    /// The last backup of a day.
    Daily,
    /// The last backup of a week.
    Weekly,
    /// The last backup of a month.
    Monthly,
    /// The last backup of a year.
    Yearly,
}

display_as_serialized!(KeepRule);

/// A time of day, with a fixed offset from UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeOfDay {
    /// Minutes since the local midnight.
    pub minutes: i16,
    /// Minutes by which the local time is ahead of UTC.
    pub offset: i16,
}

/// Returns the zone with this name. The database is part of the program, so no file is read.
pub(super) fn zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok()
}

impl TimeOfDay {
    /// Returns what the clock of a zone, or else a clock with this offset, shows at a moment, as if it was UTC.
    pub(super) fn local_time(self, time_zone: Option<&str>, moment: Timestamp) -> Timestamp {
        let in_zone =
            time_zone.and_then(zone).zip(jiff::Timestamp::from_millisecond(moment.0).ok());
        let offset = in_zone.map(|(zone, moment)| zone.to_offset(moment).seconds());
        let offset = offset.unwrap_or(i32::from(self.offset) * 60);
        Timestamp(moment.0.saturating_add(i64::from(offset) * 1000))
    }
}

impl Default for TimeOfDay {
    fn default() -> Self {
        BackupPolicy::DEFAULT.at
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clock = |minutes: i16| format!("{:02}:{:02}", minutes / 60, minutes % 60);
        match self.offset {
            0 => f.write_str(&clock(self.minutes)),
            1.. => write!(f, "{}+{}", clock(self.minutes), clock(self.offset)),
            ..0 => write!(f, "{}-{}", clock(self.minutes), clock(self.offset.saturating_abs())),
        }
    }
}

impl FromStr for TimeOfDay {
    type Err = InvalidId;
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let clock = |text: &str| {
            let (hours, minutes) = text.split_once(':').filter(|(_, it)| it.len() == 2)?;
            let number = |digits: &str, limit: u8| {
                let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
                digits.parse::<u8>().ok().filter(|it| is_plain && *it < limit).map(i16::from)
            };
            Some(number(hours, 24)? * 60 + number(minutes, 60)?)
        };
        let parsed = match (text.split_once('+'), text.split_once('-')) {
            (Some((time, ahead)), _) => clock(time).zip(clock(ahead)),
            (None, Some((time, behind))) => clock(time).zip(clock(behind).map(|it| -it)),
            (None, None) => clock(text).zip(Some(0)),
        };
        let reason = "write `03:00` for UTC, or add an offset as in `03:00+01:00`";
        let time = parsed.map(|(minutes, offset)| Self { minutes, offset });
        time.ok_or_else(|| InvalidId::new(text, "a time of day", reason))
    }
}

as_text!(TimeOfDay, "A time of day in UTC, or with an offset from UTC.", "03:00+01:00");

/// The backup settings of one grain. Its policy defines where and when it is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct GrainBackup {
    /// A program that runs in the grain before the snapshot of each backup, such as a dump of a database.
    pub pre_snapshot: PreSnapshot,
}

/// A program that prepares the data of a running grain for a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PreSnapshot {
    /// Program and arguments, run inside the grain and never by a shell.
    /// If it fails, the backup is made anyway, and is reported with a warning.
    pub command: Vec<String>,
    /// Time after which the program is killed, at most 1h. The default is 5m.
    #[serde(default = "default_timeout")]
    pub timeout: Span,
}

fn default_timeout() -> Span {
    Span::from_secs(300)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_day_is_parsed_with_its_offset() {
        for (text, expected) in [
            ("03:00", Some((180, 0))),
            ("23:59+01:00", Some((1439, 60))),
            ("00:30-09:30", Some((30, -570))),
            ("24:00", None),
            ("03:60", None),
            ("03:0", None),
            ("3", None),
            ("03:00+1", None),
            ("03:00+-01:00", None),
            ("", None),
        ] {
            let parsed = text.parse::<TimeOfDay>().ok();
            assert_eq!(parsed.map(|time| (time.minutes, time.offset)), expected, "{text}");
            assert!(parsed.is_none_or(|time| time.to_string() == text), "{text}");
        }
    }
}
