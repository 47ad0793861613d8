//! A replacement for the crate `base2histogram` with the functions that `openraft` calls. Counts values by powers of
//! two. The original has a higher resolution, but its first use fills tables of 25 MB (`docs/decisions/0009`).

use std::fmt;
use std::marker::PhantomData;

/// The number of values for each power of two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    /// Indexed by the number of significant bits: 0, 1, 2–3, 4–7, …
    counts: [u64; 65],
    slots: PhantomData<T>,
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub fn new() -> Self {
        Self { counts: [0; 65], slots: PhantomData }
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let bits = u64::BITS.saturating_sub(value.leading_zeros());
        if let Some(counted) = self.counts.get_mut(usize::try_from(bits).unwrap_or(usize::MAX)) {
            *counted = counted.saturating_add(count);
        }
    }

    /// Returns the percentiles. Each one is the largest value of its power of two, or zero if there are no values.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.samples(),
            p0_1: self.at(1),
            p1: self.at(10),
            p5: self.at(50),
            p10: self.at(100),
            p50: self.at(500),
            p90: self.at(900),
            p99: self.at(990),
            p99_9: self.at(999),
        }
    }

    fn samples(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Returns the value that `permille` per thousand of all values do not exceed.
    fn at(&self, permille: u64) -> u64 {
        let rank = self.samples().saturating_mul(permille).div_ceil(1000);
        let mut seen = 0_u64;
        for (bits, count) in (0_u32..).zip(self.counts) {
            seen = seen.saturating_add(count);
            if rank > 0 && seen >= rank {
                return 1_u64.checked_shl(bits).map_or(u64::MAX, |next| next.saturating_sub(1));
            }
        }
        0
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// The percentiles of a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are sufficient")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, .. } = self;
        write!(f, "{samples} samples, median {p50}, 90 % {p90}, 99 % {p99}")
    }
}

/// Several histograms with names. Each is printed as one line.
#[derive(Debug, Clone)]
pub struct AsciiChart<T = ()> {
    series: Vec<(String, Histogram<T>)>,
}

impl<T> AsciiChart<T> {
    /// Creates an empty chart.
    #[must_use]
    pub fn new() -> Self {
        Self { series: Vec::new() }
    }

    /// Adds a histogram.
    #[must_use]
    pub fn add(mut self, name: &str, histogram: Histogram<T>) -> Self {
        self.series.push((name.to_owned(), histogram));
        self
    }
}

impl<T> Default for AsciiChart<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Display for AsciiChart<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, histogram) in &self.series {
            writeln!(f, "{name}: {}", histogram.percentile_stats())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{AsciiChart, Histogram};

    #[test]
    fn percentiles_are_upper_bounds_of_their_buckets() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record_n(0, 10);
        histogram.record_n(5, 80);
        histogram.record_n(u64::MAX, 10);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p10, stats.p50, stats.p90), (100, 0, 7, 7));
        assert_eq!(stats.p99, u64::MAX);
        let chart = AsciiChart::new().add("sent", histogram);
        let text = "sent: 100 samples, median 7, 90 % 7, 99 % 18446744073709551615\n";
        assert_eq!(chart.to_string(), text);
    }
}
