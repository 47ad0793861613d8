//! Reads the health and the space of the pool. Uses the tools' output for programs. Where there is none, parses the few
//! lines of `zpool status` that are the same in all versions.

use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{Result, ZfsBackend, output};
use crate::datasets::{PoolFacts, PoolState, Space};

impl ZfsBackend {
    /// See `Datasets::health`.
    pub(super) async fn health(&self) -> Result<PoolFacts> {
        let pool = self.names.pool();
        let word = self.tools.zpool(&["list", "-H", "-o", "health", pool]).await?;
        let mut state = parse_pool_state(word.trim());
        let readonly = self.capabilities.pool
            && self.tools.zpool(&["get", "-Hp", "-o", "value", "readonly", pool]).await?.trim()
                == "on";
        if readonly && state != PoolState::Suspended && state != PoolState::Faulted {
            state = PoolState::ReadOnly;
        }
        // A pool in another state may not answer.
        if self.is_encrypted && state.takes_writes() {
            self.check_key(self.names.root()).await?;
        }
        let PoolStatus { errors, scrubbed, busy, resilvered_percent, what: message, .. } =
            parse_status(&self.tools.zpool(&["status", pool]).await?);
        let what = match state {
            PoolState::Online => {
                let message = message.filter(|_| errors > 0);
                let problems = [message, self.warning.clone(), self.kept.problem()];
                problems.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"))
            }
            PoolState::ReadOnly => {
                Some(format!("{pool} is read-only: import it again without `readonly=on`"))
            }
            PoolState::Degraded | PoolState::Suspended | PoolState::Faulted => {
                let message = message.unwrap_or_else(|| word.trim().to_owned());
                Some(format!("{pool}: {message} See `zpool status {pool}`."))
            }
        };
        let unmeasured = PoolFacts::default();
        Ok(PoolFacts { state, errors, scrubbed, busy, resilvered_percent, what, ..unmeasured })
    }

    /// See `Datasets::scrub`.
    pub(super) async fn scrub(&self, before: Timestamp) -> Result<bool> {
        let pool = self.names.pool();
        let status = parse_status(&self.tools.zpool(&["status", pool]).await?);
        if status.busy {
            return Ok(false);
        }
        let last = match status.scanned {
            Some(scanned) => scanned,
            // A pool without a scrub counts from its creation: all its data was written since then.
            None => self.pool_created().await?,
        };
        if last >= before {
            return Ok(false);
        }
        self.tools.zpool(&["scrub", pool]).await.map(|_| true)
    }

    /// Returns the time at which the pool was created.
    async fn pool_created(&self) -> Result<Timestamp> {
        let pool = self.names.pool();
        let out = self.tools.get("creation", pool).await?;
        let seconds: i64 =
            output::parse_value(&format!("zfs get creation {pool}"), &out, "a time")?;
        Ok(Timestamp(seconds.saturating_mul(1000)))
    }

    /// See `Datasets::space`.
    pub(super) async fn space(&self) -> Result<Space> {
        let get = ["get", "-Hp", "-o", "value", "used,available", self.names.root()];
        let out = self.query_root(&get).await?;
        let mut values = out.lines().map(|line| output::parse_number(line.trim()).unwrap_or(0));
        let (used, free) = (values.next().unwrap_or(0), values.next().unwrap_or(0));
        Ok(Space { total: Bytes(used.saturating_add(free)), free: Bytes(free) })
    }
}

/// Converts the state that `zpool` reports. An unknown one counts as faulted.
fn parse_pool_state(word: &str) -> PoolState {
    match word {
        "ONLINE" => PoolState::Online,
        "DEGRADED" => PoolState::Degraded,
        "SUSPENDED" => PoolState::Suspended,
        _ => PoolState::Faulted,
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PoolStatus {
    errors: u64,
    scrubbed: Option<Timestamp>,
    /// End of the last scrub or resilver, even if it was cancelled. A recent one shows that an operator or the pool
    /// itself starts them.
    scanned: Option<Timestamp>,
    busy: bool,
    resilvered_percent: Option<u8>,
    what: Option<String>,
}

/// Parses the output of `zpool status` for one pool, with times in UTC.
pub(super) fn parse_status(text: &str) -> PoolStatus {
    let mut status = PoolStatus::default();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let Some((key, value)) = line.trim().split_once(':') else { continue };
        match key {
            "errors" => {
                let number = value.split_whitespace().next().and_then(|word| word.parse().ok());
                let has_no_errors = value.contains("No known data errors");
                // "List of errors unavailable" counts as one error.
                status.errors = number.unwrap_or(u64::from(!has_no_errors));
            }
            "status" => {
                let mut message = value.trim().to_owned();
                while let Some(more) =
                    lines.next_if(|line| line.starts_with(['\t', ' ']) && !line.contains(": "))
                {
                    message = format!("{message} {}", more.trim());
                }
                status.what = Some(message);
            }
            "scan" | "scrub" => {
                // A paused scrub counts as running: the operator who paused it has to resume it.
                status.busy = value.contains("in progress") || value.contains("paused");
                if status.busy && value.contains("resilver") {
                    status.resilvered_percent = Some(parse_progress(text).unwrap_or(0));
                }
                let ended = value.rsplit_once(" on ").and_then(|(_, date)| parse_date(date.trim()));
                let complete_scrub_words = ["scrub repaired", "scrub completed"];
                let is_complete = complete_scrub_words.iter().any(|words| value.contains(words));
                (status.scrubbed, status.scanned) = (ended.filter(|_| is_complete), ended);
            }
            _ => (),
        }
    }
    status
}

/// Parses the first text such as `57.17% done`.
fn parse_progress(text: &str) -> Option<u8> {
    text.split_once("% done")?.0.rsplit(' ').next()?.split('.').next()?.parse().ok()
}

/// Parses a time such as `Sun Nov 22 10:00:00 2026`.
fn parse_date(text: &str) -> Option<Timestamp> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let parts: Vec<&str> = text.split_whitespace().collect();
    let [_, month, day, time, year] = parts.as_slice() else { return None };
    let month = i64::try_from(MONTHS.iter().position(|name| name == month)?).ok()? + 1;
    let (day, year): (i64, i64) = (day.parse().ok()?, year.parse().ok()?);
    let mut clock = time.split(':').map(|part| part.parse::<i64>().ok());
    let (hour, minute, second) = (clock.next()??, clock.next()??, clock.next()??);
    let small = [day, hour, minute, second].iter().all(|number| (0..=60).contains(number));
    if !small || !(1970..=9999).contains(&year) {
        return None;
    }
    // Counts the days since 1970, with years that begin in March.
    let (y, m) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * y + y / 4 - y / 100 + y / 400 + (153 * m + 2) / 5 + day - 1 - 719_468;
    Some(Timestamp((((days * 24 + hour) * 60 + minute) * 60 + second) * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parser_reads_pool_status() {
        let good = "  pool: tank\n state: ONLINE\n  scan: scrub repaired 0B in 00:00:01 with 0 errors on Sun Nov 22 10:00:00 2026\nconfig:\n\n\tNAME  STATE\n\nerrors: No known data errors\n";
        let scrubbed = Some(Timestamp(1_795_341_600_000));
        let scanned = scrubbed;
        let status = PoolStatus { scrubbed, scanned, ..PoolStatus::default() };
        assert_eq!(parse_status(good), status);
        let old = " pool: tb\n state: ONLINE\n scrub: scrub completed after 0h0m with 0 errors on Sun Nov 22 10:00:00 2026\nerrors: No known data errors\n";
        assert_eq!(parse_status(old).scrubbed, scrubbed);
        let bad = "  pool: tank\n state: DEGRADED\nstatus: One or more devices could not be used because the label is missing or\n\tinvalid.  Sufficient replicas exist.\naction: Replace the device using 'zpool replace'.\n  scan: none requested\nerrors: 3 data errors, use '-v' for a list\n";
        let status = parse_status(bad);
        assert_eq!((status.errors, status.scrubbed), (3, None));
        assert!(status.what.unwrap().ends_with("missing or invalid.  Sufficient replicas exist."));
        let resilver =
            "  scan: resilvered 1.2G in 00:00:01 with 0 errors on Sun Nov 22 10:00:00 2026\n";
        let canceled = "  scan: scrub canceled on Sun Nov 22 10:00:00 2026\n";
        for other in [resilver, canceled] {
            let status = parse_status(other);
            assert_eq!(
                (status.scrubbed, status.scanned),
                (None, scrubbed),
                "that is not a complete scrub"
            );
        }
        for (scan, busy) in [
            ("  scan: scrub in progress since Sun Nov 22 10:00:00 2026\n", true),
            (" scrub: scrub in progress for 0h0m, 3.2% done, 0h1m to go\n", true),
            ("  scan: resilver in progress since Sun Nov 22 10:00:00 2026\n", true),
            ("  scan: scrub paused since Sun Nov 22 10:00:00 2026\n", true),
            (" scrub: none requested\n", false),
            (good, false),
        ] {
            assert_eq!(parse_status(scan).busy, busy, "{scan}");
        }
        assert_eq!(parse_status("errors: List of errors unavailable: permission denied").errors, 1);
    }

    #[test]
    fn only_a_resilver_has_a_progress() {
        for (kind, expected) in [("resilver", Some(57)), ("scrub", None)] {
            let text =
                format!("  scan: {kind} in progress since now\n\t3G, 57.17% done, 00:03:21 to go");
            assert_eq!(parse_status(&text).resilvered_percent, expected);
        }
    }

    #[test]
    fn states_have_names() {
        assert_eq!(parse_pool_state("ONLINE"), PoolState::Online);
        assert_eq!(parse_pool_state("SUSPENDED"), PoolState::Suspended);
        assert_eq!(parse_pool_state("UNAVAIL"), PoolState::Faulted);
    }

    #[test]
    fn dates_are_days_since_1970() {
        assert_eq!(parse_date("Thu Jan  1 00:00:00 1970"), Some(Timestamp(0)));
        assert_eq!(parse_date("Tue Feb 29 12:00:00 2000"), Some(Timestamp(951_825_600_000)));
        assert_eq!(parse_date("nonsense"), None);
    }
}
