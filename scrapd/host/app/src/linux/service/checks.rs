//! The schedule and the result of the health checks in one run of a service. It has no clock and starts no program.
//!
//! Regular checks follow Docker's schedule. Until a check passes, early checks run between them, so that a start is not
//! delayed by a long interval. The failure of an early check does not count.

use std::time::{Duration, Instant};

use crate::linux::image::Timing;

/// The status that Docker shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Starting,
    Healthy,
    Unhealthy,
}

/// A check that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) why: String,
    /// Whether the image lacks the program of the check.
    pub(super) cannot_run: bool,
}

#[derive(Debug)]
pub(super) struct Checks {
    timing: Timing,
    since: Instant,
    /// The time of the next regular check.
    regular: Instant,
    /// The time of the next early check.
    early: Option<Instant>,
    failures: u32,
    pub(super) status: Status,
    pub(super) has_passed: bool,
    /// The last check, if it has failed.
    pub(super) failure: Option<Failure>,
}

/// Returns the pause between two attempts while a service starts. It grows with the age of the service.
pub(super) fn startup_pause(age: Duration) -> Duration {
    (age / 8).clamp(Duration::from_millis(100), Duration::from_secs(2))
}

impl Checks {
    pub(super) fn new(timing: Timing, now: Instant) -> Self {
        let (status, early) = (Status::Starting, Some(now));
        let mut checks = Self {
            timing,
            since: now,
            regular: now,
            early,
            failures: 0,
            status,
            has_passed: false,
            failure: None,
        };
        checks.regular = now + checks.interval(now);
        checks
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timing.timeout
    }

    fn is_in_start_period(&self, now: Instant) -> bool {
        self.status == Status::Starting && now < self.since + self.timing.grace
    }

    fn interval(&self, now: Instant) -> Duration {
        if self.is_in_start_period(now) { self.timing.start_every } else { self.timing.every }
    }

    pub(super) fn due(&self) -> Instant {
        self.early.map_or(self.regular, |early| early.min(self.regular))
    }

    pub(super) fn is_regular_due(&self, now: Instant) -> bool {
        self.regular <= now
    }

    /// Returns whether the check cannot pass as it is written. An entrypoint can still install a program during the
    /// start period.
    pub(super) fn is_broken(&self, now: Instant) -> bool {
        let cannot_run = self.failure.as_ref().is_some_and(|it| it.cannot_run);
        cannot_run && !self.has_passed && !self.is_in_start_period(now)
    }

    /// Schedules the next check after one that was left out, or whose result does not count.
    pub(super) fn skip(&mut self, was_regular: bool, now: Instant) {
        if was_regular {
            self.regular = now + self.interval(now);
        }
        self.early =
            (self.status == Status::Starting).then(|| now + startup_pause(now - self.since));
    }

    /// Counts a check that has ended.
    pub(super) fn count(&mut self, failure: Option<Failure>, was_regular: bool, now: Instant) {
        if failure.is_none() {
            (self.status, self.has_passed, self.failures) = (Status::Healthy, true, 0);
        } else if was_regular && !self.is_in_start_period(now) {
            self.failures = self.failures.saturating_add(1);
            if self.failures >= self.timing.retries {
                self.status = Status::Unhealthy;
            }
        }
        self.skip(was_regular || failure.is_none(), now);
        self.failure = failure;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs all checks, which pass while `passes` holds. Returns the seconds of the regular ones with the status.
    fn play(grace: u64, passes: impl Fn(u64) -> bool) -> Vec<(u64, Status)> {
        let [every, start_every, grace, timeout] = [30, 5, grace, 30].map(Duration::from_secs);
        let start = Instant::now();
        let mut checks =
            Checks::new(Timing { every, start_every, timeout, grace, retries: 2 }, start);
        let mut regular = Vec::new();
        while regular.len() < 4 {
            let now = checks.due();
            let (is_regular, age) = (checks.is_regular_due(now), (now - start).as_secs());
            let failure = Failure { why: String::new(), cannot_run: false };
            checks.count((!passes(age)).then_some(failure), is_regular, now);
            regular.extend(is_regular.then_some((age, checks.status)));
        }
        regular
    }

    #[test]
    fn only_regular_checks_after_the_start_period_count_as_failures() {
        use Status::{Healthy, Starting, Unhealthy};
        assert_eq!(
            play(0, |_| false),
            [(30, Starting), (60, Unhealthy), (90, Unhealthy), (120, Unhealthy)]
        );
        assert_eq!(
            play(12, |_| false),
            [(5, Starting), (10, Starting), (15, Starting), (45, Unhealthy)]
        );
        // The first success ends the start period.
        assert_eq!(
            play(500, |age| age < 40),
            [(30, Healthy), (60, Healthy), (90, Unhealthy), (120, Unhealthy)]
        );
    }
}
