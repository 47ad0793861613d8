//! The downtime of a migration, forecast from the last measurements of its parts.

use scrap_schema::id::NodeId;
use scrap_schema::node::MigrationFacts;
use scrap_schema::operation::{Operation, OperationState, Work};
use scrap_schema::unit::Span;

use super::SWITCH_MS;
use crate::facts::observed::Observed;
use crate::leader::migration::{SWITCH_WITHIN, predict};
use crate::state::cluster::{Cluster, Grain};

/// The expected downtime of a grain that moves to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DowntimeForecast {
    /// All parts together.
    pub total: Span,
    /// Duration of the last stop; `None`: not measured.
    pub stop: Option<Span>,
    /// Duration of the last start, until the grain answered; `None`: not measured.
    pub start: Option<Span>,
}

impl DowntimeForecast {
    /// Describes what is known about the stop and the start of a grain, as ends of sentences. They are empty if the
    /// grain does not run.
    pub(super) fn describe_measurements(&self, grain: &Grain) -> [String; 2] {
        if grain.started.is_none() {
            return Default::default();
        }
        let stop = match self.stop {
            Some(last) => format!(" (the last stop took {})", last.rounded()),
            None => {
                let limit = grain.spec.stop_timeout().rounded();
                format!(" (no stop was measured yet: at most {limit})")
            }
        };
        let start = match self.start {
            Some(last) => format!(" (the last start took {})", last.rounded()),
            None => " (no start was measured yet)".to_owned(),
        };
        [stop, start]
    }
}

/// Forecasts the downtime of a running grain that moves to `to`. `None`: its data there needs no increment.
#[must_use]
pub fn forecast_downtime(
    cluster: &Cluster,
    observed: &Observed,
    grain: &Grain,
    to: Option<NodeId>,
) -> DowntimeForecast {
    let facts = |node: Option<NodeId>| -> MigrationFacts {
        let report = node.and_then(|node| observed.report(node, grain.id));
        report.map(|report| report.migration).unwrap_or_default()
    };
    let (source, target) = (facts(grain.owner), facts(to));
    let stop = source.stop.or(target.stop);
    // The two nodes can have different speeds.
    let start = source.start.max(target.start);
    let copy = to.and_then(|to| observed.copy(grain, to));
    // If more than this is missing, it is transferred while the grain runs.
    let transfer = copy.map_or(Span::ZERO, predict).min(SWITCH_WITHIN);
    let increment = source.increment.filter(|_| copy.is_some());
    let measured = [stop, source.snapshot, increment, start].into_iter().flatten();
    let total = measured.fold(Span::from_ms(SWITCH_MS) + transfer, |total, part| total + part);
    let total = match (stop, start) {
        (Some(_), Some(_)) => total,
        // The last migration contained the parts that this leader does not know.
        (None, _) | (_, None) => total.max(last_downtime(cluster, grain)),
    };
    DowntimeForecast { total, stop, start }
}

/// Returns the downtime of the last migration of a grain, or zero if none is known. A grain that had to move back was
/// unavailable for much longer.
fn last_downtime(cluster: &Cluster, grain: &Grain) -> Span {
    let is_migration = |operation: &&Operation| {
        operation.state != OperationState::Failed
            && matches!(operation.work, Work::Migrate { grain: of, .. } if of == grain.id)
    };
    let migrations = cluster.operations.values().filter(is_migration);
    let mut downtimes = migrations.filter_map(|operation| operation.summary.downtime_ms);
    downtimes.next_back().map_or(Span::ZERO, Span::from_ms)
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::Epoch;
    use scrap_schema::node::GrainReport;

    use super::*;
    use crate::explain::preview::migrate;
    use crate::fixture::{TestCluster, WEB, copy, copy_seen, data};

    const TO: NodeId = NodeId(2);

    fn expected(world: &TestCluster) -> u64 {
        forecast_downtime(&world.cluster, &world.observed, world.grain_state(WEB), Some(TO))
            .total
            .ms()
    }

    /// Records reports of the owner and of the target with these measurements. The copy lacks `pending` bytes.
    fn report(world: &mut TestCluster, [owner, target]: [MigrationFacts; 2], pending: u64) {
        let epoch = world.grain_state(WEB).epoch;
        let mut owned = GrainReport { migration: owner, ..data("1.5", true, epoch) };
        owned.copies.insert(TO, copy_seen("1.5", world.now.wall, pending));
        world.report(1, [(WEB, owned)].into());
        world.report(2, [(WEB, GrainReport { migration: target, ..copy("1.5") })].into());
    }

    #[test]
    fn forecast_adds_the_measured_parts() {
        let none = MigrationFacts::default();
        let ms = |ms| Some(Span::from_ms(ms));
        let owner = MigrationFacts {
            stop: ms(1_000),
            snapshot: ms(200),
            increment: ms(30),
            start: ms(4_000),
            ..none
        };
        let slow_target = MigrationFacts { stop: ms(9_000), start: ms(7_000), ..none };
        let mut world = TestCluster::web(&[2]);
        assert_eq!(expected(&world), 300, "nothing was measured");
        for (owner, target, pending, total) in [
            (none, none, 0, 300),
            (owner, none, 0, 5_530),
            // 50 MiB at the assumed rate.
            (owner, none, 50 << 20, 6_530),
            // A running grain receives the rest before it is stopped.
            (owner, none, 50 << 30, 7_530),
            (owner, slow_target, 0, 8_530),
            // The grain was never stopped on its owner, and came from the target.
            (MigrationFacts { stop: None, ..owner }, slow_target, 0, 16_530),
        ] {
            report(&mut world, [owner, target], pending);
            assert_eq!(expected(&world), total, "{owner:?} {target:?} {pending}");
        }
    }

    #[test]
    fn last_migration_counts_until_its_parts_are_measured() {
        let mut world = TestCluster::web(&[2]);
        let operation = world.begin(Work::Migrate { grain: WEB, to: Some(TO) });
        let set = |world: &mut TestCluster, state| {
            let record = world.cluster.operations.get_mut(&operation).unwrap();
            (record.state, record.summary.downtime_ms) = (state, Some(6_700));
        };
        set(&mut world, OperationState::Failed);
        assert_eq!(expected(&world), 300, "the grain did not start on the other node");
        set(&mut world, OperationState::Succeeded);
        assert_eq!(expected(&world), 6_700);
        let second = Some(Span::from_secs(1));
        let started = MigrationFacts { start: second, ..MigrationFacts::default() };
        report(&mut world, [started, MigrationFacts::default()], 0);
        assert_eq!(expected(&world), 6_700, "the stop is not measured");
        report(&mut world, [MigrationFacts { stop: second, ..started }, started], 0);
        assert_eq!(expected(&world), 2_300);
    }

    #[test]
    fn plan_names_the_measurements_behind_the_forecast() {
        let mut world = TestCluster::web(&[2]);
        let plan = |world: &TestCluster| {
            let grain = world.grain_state(WEB);
            let plan = migrate(world.planner_input(), grain, Some(TO), None);
            (plan.steps[1].clone(), plan.steps[3].clone(), plan.expected_downtime_ms)
        };
        let expected = |stop: &str, start: &str, downtime_ms| {
            let stop = format!("stop it on node n1 and take a final snapshot{stop}");
            (stop, format!("start it on node n2, epoch 2{start}"), downtime_ms)
        };
        let (stop, start) =
            (" (no stop was measured yet: at most 10 s)", " (no start was measured yet)");
        assert_eq!(plan(&world), expected(stop, start, Some(300)));
        let (stop, start) = (Some(Span::from_ms(400)), Some(Span::from_ms(2_500)));
        let migration = MigrationFacts { stop, start, ..MigrationFacts::default() };
        let report = GrainReport { migration, ..data("1.5", true, Epoch(1)) };
        world.report(1, [(WEB, report)].into());
        let (stop, start) = (" (the last stop took 400 ms)", " (the last start took 2.5 s)");
        assert_eq!(plan(&world), expected(stop, start, Some(3_200)));
        world.cluster.grains.get_mut(&WEB).unwrap().started = None;
        assert_eq!(plan(&world), expected("", "", None), "the grain does not run");
    }
}
