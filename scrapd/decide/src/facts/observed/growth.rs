//! Estimates from the reports of a node when its storage is full.

use std::collections::VecDeque;

use scrap_schema::node::{POOL_FULL_PERCENT, PoolFacts};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

const SAMPLE_EVERY: Span = Span::from_secs(3600);
/// An estimate needs the samples of half a day.
const SAMPLES_MIN: usize = 13;
/// The samples cover two days at most, so that each half contains the jobs of one night.
const SAMPLES_MAX: usize = 49;

/// The bytes that a pool could still take before it is full, hour by hour.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Growth(VecDeque<(BootTime, u64)>);

impl Growth {
    /// Time after which a leader has an estimate for each node that is online.
    pub(crate) const KNOWN_AFTER: Span = Span::from_ms(SAMPLE_EVERY.ms() * SAMPLES_MIN as u64);

    pub(crate) fn record(&mut self, pool: &PoolFacts, now: BootTime) {
        let is_due = self.0.back().is_none_or(|(at, _)| now.since(*at) >= SAMPLE_EVERY);
        if !is_due || pool.percent().is_none() {
            return;
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        let limit = pool.used.0.saturating_add(pool.free.0) / 100 * POOL_FULL_PERCENT;
        self.0.push_back((now, limit.saturating_sub(pool.used.0)));
    }

    /// Returns the time until the pool is full. The slower half of the samples sets the rate, so that a single import
    /// does not count as growth.
    pub(crate) fn full_in(&self) -> Option<Span> {
        let middle = self.0.get(self.0.len() / 2).filter(|_| self.0.len() >= SAMPLES_MIN)?;
        let (first, last) = (self.0.front()?, self.0.back()?);
        let at_rate_between = |from: &(BootTime, u64), to: &(BootTime, u64)| {
            let (grown, took) = (from.1.checked_sub(to.1)?, to.0.since(from.0).ms());
            let ms = (u128::from(last.1) * u128::from(took)).checked_div(grown.into())?;
            ms.try_into().ok().map(Span::from_ms)
        };
        Some(at_rate_between(first, middle)?.max(at_rate_between(middle, last)?))
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::unit::Bytes;

    use super::*;

    fn hours_left(hours: u64, used_at: fn(u64) -> u64) -> Option<u64> {
        let mut growth = Growth::default();
        for minute in 0..=hours * 60 {
            let used = used_at(minute / 60);
            let (used, free) = (Bytes(used), Bytes(1000 - used));
            let pool = PoolFacts { used, free, ..PoolFacts::default() };
            growth.record(&pool, BootTime(minute * 60_000));
        }
        growth.full_in().map(|left| left.ms() / 3_600_000)
    }

    #[test]
    fn only_lasting_growth_fills_a_pool() {
        assert_eq!(hours_left(11, |hour| 700 + 2 * hour), None, "too early");
        assert_eq!(hours_left(20, |hour| 700 + 2 * hour), Some(80), "steady");
        assert_eq!(hours_left(100, |hour| 700 + hour / 24 * 20), Some(144), "nightly");
        assert_eq!(hours_left(20, |hour| if hour < 15 { 100 } else { 800 }), None, "an import");
        assert_eq!(hours_left(100, |hour| 700 + 2 * hour.min(70)), None, "ended");
        assert_eq!(hours_left(20, |hour| 800 - hour), None, "shrinking");
    }
}
