//! The history of the resource usage of this node and of the grains that have run here.

use std::collections::{BTreeMap, VecDeque};

use scrap_schema::api::UsageView;
use scrap_schema::id::GrainId;
use scrap_schema::node::NodeUsage;
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A period until now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Range {
    #[serde(rename = "2h")]
    Hours,
    #[serde(rename = "2d")]
    Days,
    #[serde(rename = "90d")]
    Months,
}

impl Range {
    /// Returns the length of a step in milliseconds, and the number of steps.
    fn steps(self) -> (i64, i64) {
        const MINUTE: i64 = 60_000;
        match self {
            Self::Hours => (MINUTE, 120),
            Self::Days => (15 * MINUTE, 192),
            Self::Months => (12 * 60 * MINUTE, 180),
        }
    }
}

/// The number of a step since 1970, the number of its samples, and the averages of processor, memory and storage.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Step(i64, u16, [f32; 3]);

/// The steps with samples of each range, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Series(BTreeMap<Range, VecDeque<Step>>);

/// All series of a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct UsageHistory {
    pub(crate) node: Series,
    pub(crate) grains: BTreeMap<GrainId, Series>,
}

impl Series {
    /// Adds a sample. While the clock is behind the newest step, samples are left out.
    pub(crate) fn record(&mut self, now: Timestamp, usage: NodeUsage) {
        let sample = [usage.cpu.0 as f32, usage.memory.0 as f32, usage.disk.0 as f32];
        for range in [Range::Hours, Range::Days, Range::Months] {
            let ((length, count), steps) = (range.steps(), self.0.entry(range).or_default());
            let present = now.0.div_euclid(length);
            match steps.back_mut() {
                Some(Step(number, ..)) if *number > present => (),
                Some(Step(number, samples, averages)) if *number == present => {
                    *samples = samples.saturating_add(1);
                    for (average, value) in averages.iter_mut().zip(sample) {
                        *average += (value - *average) / f32::from(*samples);
                    }
                }
                Some(_) | None => {
                    steps.retain(|step| step.0 > present - count);
                    steps.push_back(Step(present, 1, sample));
                }
            }
        }
    }

    /// Returns the averages of a range.
    pub(crate) fn view(&self, range: Range, now: Timestamp) -> UsageView {
        let (length, count) = range.steps();
        let first = now.0.div_euclid(length) - count + 1;
        let steps = self.0.get(&range).into_iter().flatten();
        let steps: BTreeMap<i64, [f32; 3]> = steps.map(|step| (step.0, step.2)).collect();
        let [cpu_millis, memory_bytes, storage_bytes] = [0, 1, 2].map(|kind| {
            let value = |number| Some(steps.get(&number)?.get(kind)?.round() as u64);
            (first..first + count).map(value).collect()
        });
        let (start, step_ms) = (Timestamp(first * length), length.unsigned_abs());
        UsageView { start, step_ms, cpu_millis, memory_bytes, storage_bytes }
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::unit::MilliCpu;

    use super::*;

    fn record(series: &mut Series, second: i64, cpu: u32) {
        let usage = NodeUsage { cpu: MilliCpu(cpu.into()), ..NodeUsage::default() };
        series.record(Timestamp(second * 1000), usage);
    }

    #[test]
    fn steps_have_the_average_of_their_samples_and_gaps_stay_empty() {
        let mut series = Series::default();
        for (second, cpu) in [(0, 100), (30, 300), (120, 500), (61, 9_000)] {
            record(&mut series, second, cpu);
        }
        let view = series.view(Range::Hours, Timestamp(130_000));
        assert_eq!(view.cpu_millis[116..], [None, Some(200), None, Some(500)]);
        assert_eq!(view.start, Timestamp(-117 * 60_000));
    }

    #[test]
    fn series_keeps_only_the_steps_of_its_ranges() {
        let mut series = Series::default();
        (0..100 * 24 * 60).for_each(|minute| record(&mut series, minute * 60, 1));
        let lengths: Vec<usize> = series.0.values().map(VecDeque::len).collect();
        assert_eq!(lengths, [120, 192, 180]);
    }
}
