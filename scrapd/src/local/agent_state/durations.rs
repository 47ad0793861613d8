//! Measures how long the parts of a migration take for each grain. The leader forecasts the downtime
//! of the next one from that.

use std::collections::BTreeMap;

use scrap_schema::id::GrainId;
use scrap_schema::node::MigrationFacts;
use scrap_schema::time::BootTime;

/// Streams below this size show the time that every stream takes. Longer ones show the transfer rate.
pub(crate) const SMALL_STREAM: u64 = 1 << 20;

/// The last durations of each grain on this node.
#[derive(Debug, Default)]
pub(crate) struct Durations {
    measured: BTreeMap<GrainId, MigrationFacts>,
    /// When the starts began after which the grain has not answered yet.
    starting: BTreeMap<GrainId, BootTime>,
}

impl Durations {
    /// Returns what was measured for a grain.
    pub(crate) fn of(&self, grain: GrainId) -> MigrationFacts {
        self.measured.get(&grain).copied().unwrap_or_default()
    }

    /// Returns the durations of a grain, to record a measurement.
    pub(crate) fn of_mut(&mut self, grain: GrainId) -> &mut MigrationFacts {
        self.measured.entry(grain).or_default()
    }

    /// Records that a start begins.
    pub(crate) fn begin_start(&mut self, grain: GrainId, now: BootTime) {
        self.starting.insert(grain, now);
    }

    /// Records that a grain answers for the first time since its start. Ignores grains that an earlier daemon started.
    pub(crate) fn end_start(&mut self, grain: GrainId, now: BootTime) {
        if let Some(began) = self.starting.remove(&grain) {
            self.of_mut(grain).start = Some(now.since(began));
        }
    }

    /// Forgets the grains for which `is_known` returns false.
    pub(crate) fn retain(&mut self, is_known: impl Fn(GrainId) -> bool) {
        self.measured.retain(|grain, _| is_known(*grain));
        self.starting.retain(|grain, _| is_known(*grain));
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::unit::Span;

    use super::*;

    #[test]
    fn start_ends_with_the_first_answer() {
        let (web, other) = (GrainId(1), GrainId(2));
        let mut durations = Durations::default();
        durations.begin_start(web, BootTime(1_000));
        // The first attempt failed.
        durations.begin_start(web, BootTime(3_000));
        durations.end_start(web, BootTime(3_400));
        durations.end_start(web, BootTime(9_000));
        assert_eq!(durations.of(web).start, Some(Span::from_ms(400)));
        durations.end_start(other, BootTime(9_000));
        assert_eq!(durations.of(other), MigrationFacts::default(), "the daemon did not start it");
        durations.retain(|grain| grain == other);
        assert_eq!(durations.of(web), MigrationFacts::default());
    }
}
