//! The daily window in which a policy updates applications.

use serde::{Deserialize, Serialize};

use super::TimeOfDay;
use super::backup::DAY;
use crate::time::Timestamp;
use crate::unit::Span;

/// When applications get the current images of their tags. The tags stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct UpdateWindow {
    /// Time of day at which the window opens: `04:00` in `timeZone`, or with an offset such as `04:00+01:00`.
    pub at: TimeOfDay,
    /// How long updates can begin. The default is 2h.
    #[serde(default = "default_within")]
    pub within: Span,
    /// Time zone of `at`, such as `Europe/Berlin`. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

fn default_within() -> Span {
    Span::from_secs(2 * 3600)
}

impl UpdateWindow {
    /// Returns when the window has opened, if it is open.
    #[must_use]
    pub fn open_since(&self, now: Timestamp) -> Option<Timestamp> {
        let local = self.at.local_time(self.time_zone.as_deref(), now);
        let after = local.0.saturating_sub(i64::from(self.at.minutes) * 60_000);
        let open = Span::from_ms(after.rem_euclid(DAY.ms().cast_signed()).unsigned_abs());
        (open < self.within).then(|| now - open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_follows_its_zone_and_spans_midnight() {
        let (at, time_zone) = ("23:30".parse().unwrap(), Some("Europe/Berlin".to_owned()));
        let window = UpdateWindow { at, within: default_within(), time_zone };
        for (now, since) in [
            ("2026-01-10T22:29:59Z", None),
            ("2026-01-10T22:30:00Z", Some("2026-01-10T22:30:00Z")),
            ("2026-01-11T00:29:00Z", Some("2026-01-10T22:30:00Z")),
            ("2026-01-11T00:30:00Z", None),
            ("2026-07-10T21:45:00Z", Some("2026-07-10T21:30:00Z")),
        ] {
            let since = since.map(|it| it.parse().unwrap());
            assert_eq!(window.open_since(now.parse().unwrap()), since, "{now}");
        }
    }
}
