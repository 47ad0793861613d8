//! Writes metrics in the text format of Prometheus.

use std::fmt::Display;

use scrap_schema::api::{GrainStatus, GrainView};
use scrap_schema::time::Timestamp;

use crate::consensus::statistics::Histogram;

/// The value of a metric for one set of labels.
#[derive(Debug)]
pub(super) struct Sample {
    labels: String,
    value: String,
}

/// Creates a sample. The labels are names of objects or fixed words, which need no escapes.
pub(super) fn sample<'a>(
    labels: impl IntoIterator<Item = (&'a str, &'a str)>,
    value: impl Display,
) -> Sample {
    let labels = labels.into_iter().map(|(key, value)| format!("{key}=\"{value}\""));
    let labels = Vec::from_iter(labels).join(",");
    let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
    Sample { labels, value: value.to_string() }
}

/// Creates a sample for each grain that has a value.
pub(super) fn per_grain<'a, V: Display>(
    grains: impl IntoIterator<Item = &'a GrainView>,
    value: impl Fn(&GrainStatus) -> Option<V>,
) -> Vec<Sample> {
    let of =
        |it: &GrainView| Some(sample([("grain", it.metadata.name.as_str())], value(&it.status)?));
    grains.into_iter().filter_map(of).collect()
}

/// Returns a time span in seconds.
pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

/// Returns a time as the number of seconds since 1970.
pub(super) fn unix_time(at: Timestamp) -> String {
    seconds(at.0.max(0).unsigned_abs())
}

/// The text of all metrics.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

impl Exposition {
    /// Adds a metric with all its samples. Without samples it is left out.
    fn add(&mut self, name: &str, of: &str, help: &str, samples: impl IntoIterator<Item = Sample>) {
        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_none() {
            return;
        }
        self.text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {of}\n"));
        for Sample { labels, value } in samples {
            self.text.push_str(&format!("{name}{labels} {value}\n"));
        }
    }

    /// Adds a gauge with all its samples.
    pub(super) fn gauge(&mut self, name: &str, help: &str, all: impl IntoIterator<Item = Sample>) {
        self.add(name, "gauge", help, all);
    }

    /// Adds a counter with all its samples. It only increases, or begins again at 0.
    pub(super) fn counter(
        &mut self,
        name: &str,
        help: &str,
        all: impl IntoIterator<Item = Sample>,
    ) {
        self.add(name, "counter", help, all);
    }

    /// Adds a distribution of durations.
    pub(super) fn add_histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        let Histogram { buckets, count, sum_ms } = histogram;
        self.text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} histogram\n"));
        let buckets = buckets.iter().map(|(limit, within)| (seconds(*limit), within));
        for (limit, within) in buckets.chain([("+Inf".to_owned(), count)]) {
            self.text.push_str(&format!("{name}_bucket{{le=\"{limit}\"}} {within}\n"));
        }
        self.text.push_str(&format!("{name}_sum {}\n{name}_count {count}\n", seconds(*sum_ms)));
    }

    /// Returns the text.
    pub(super) fn into_text(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_a_header_and_samples() {
        let mut metrics = Exposition::default();
        metrics.counter("a_total", "Number of a", [sample([], 7)]);
        metrics.gauge("b", "Left out", []);
        let samples = [("x", 1_500), ("y", 20)]
            .map(|(node, ms)| sample([("grain", "web"), ("node", node)], seconds(ms)));
        metrics.gauge("c_seconds", "Time of c", samples);
        assert_eq!(
            metrics.into_text(),
            "# HELP a_total Number of a\n# TYPE a_total counter\na_total 7\n\
             # HELP c_seconds Time of c\n# TYPE c_seconds gauge\n\
             c_seconds{grain=\"web\",node=\"x\"} 1.500\nc_seconds{grain=\"web\",node=\"y\"} 0.020\n"
        );
        assert_eq!(unix_time(Timestamp(1_795_219_200_250)), "1795219200.250");
    }

    #[test]
    fn buckets_of_a_histogram_contain_all_shorter_durations() {
        let mut histogram = Histogram::new(&[10, 1_000]);
        [10, 11, 2_000].into_iter().for_each(|ms| histogram.record(ms));
        let mut metrics = Exposition::default();
        metrics.add_histogram("a", "Time", &histogram);
        assert_eq!(
            metrics.into_text(),
            "# HELP a Time\n# TYPE a histogram\na_bucket{le=\"0.010\"} 1\na_bucket{le=\"1.000\"} 2\n\
             a_bucket{le=\"+Inf\"} 3\na_sum 2.021\na_count 3\n"
        );
    }
}
