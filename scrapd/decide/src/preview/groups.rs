//! Previews the migration of a group.

use scrap_schema::id::NodeId;

use super::{Preview, copy_step, forecast_downtime};
use crate::cluster::Grain;
use crate::leader_plan::PlannerInput;

/// Lists grains and volumes: `volume photos, grain gallery`.
pub(super) fn titles(members: &[&Grain]) -> String {
    members.iter().map(|it| it.title()).collect::<Vec<_>>().join(", ")
}

/// Previews the migration of these grains and volumes. They stop and start at the same time, so the slowest one
/// determines the downtime.
pub(super) fn migrate(view: PlannerInput<'_>, members: &[&Grain], to: NodeId) -> Preview {
    let target = view.cluster.node_name(to);
    let running: Vec<&Grain> = members.iter().copied().filter(|it| it.should_run()).collect();
    let of_running = |step: String| Some(step).filter(|_| !running.is_empty());
    let mut steps: Vec<String> = members.iter().map(|it| copy_step(view, it, to)).collect();
    steps.extend(of_running(format!("stop {}", titles(&running))));
    steps.push(format!("take a final snapshot of each, and copy it to node {target}"));
    steps.extend(of_running(format!("start {} on node {target}", titles(&running))));
    steps.push("keep the previous data as copies".to_owned());
    let downtime =
        |it: &&Grain| forecast_downtime(view.cluster, view.observed, it, Some(to)).total.ms();
    let expected_downtime_ms = members.iter().map(downtime).max().filter(|_| !running.is_empty());
    Preview { steps, expected_downtime_ms, ..Preview::default() }
}
