//! Limits how often the work that follows a change is done, so that under load one round covers many changes.

use std::time::Duration;

use tokio::time::Instant;

/// Time between two rounds under load.
const INTERVAL: Duration = Duration::from_millis(20);
/// Number of rounds without any delay after a quiet time. A migration needs fewer.
const BURST: u32 = 25;

/// A token bucket for rounds of one kind.
#[derive(Debug)]
pub(super) struct Pace {
    /// When the bucket is full again.
    full_at: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { full_at: Instant::now() }
    }

    /// Returns whether a round may begin now, and counts it if so.
    pub(super) fn try_round(&mut self) -> bool {
        self.take(Instant::now()).is_ok()
    }

    /// Waits until a round may begin, and counts it.
    pub(super) async fn next_round(&mut self) {
        while let Err(pause) = self.take(Instant::now()) {
            tokio::time::sleep(pause).await;
        }
    }

    /// Takes a token, or returns the time until there is one.
    fn take(&mut self, now: Instant) -> Result<(), Duration> {
        let full_at = self.full_at.max(now) + INTERVAL;
        let pause = full_at.saturating_duration_since(now + INTERVAL * BURST);
        if !pause.is_zero() {
            return Err(pause);
        }
        self.full_at = full_at;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_delayed_only_after_a_burst() {
        let start = Instant::now();
        let mut pace = Pace { full_at: start };
        let mut rounds = |now| (0..1_000).filter(|_| pace.take(now).is_ok()).count();
        assert_eq!(rounds(start), BURST as usize);
        assert_eq!(rounds(start + INTERVAL), 1);
        let later = start + Duration::from_secs(60);
        assert_eq!(rounds(later), BURST as usize);
        assert_eq!(pace.take(later + INTERVAL / 4), Err(INTERVAL * 3 / 4));
    }
}
