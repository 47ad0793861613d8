//! The view of the cluster. Pure.

use scrap_decide::explain::forecast::{self, Forecast};
use scrap_decide::explain::health::{self, ViewInput};
use scrap_schema::api::{ClusterView, LeaseView, WaitingView};
use scrap_schema::codes::Finding;
use scrap_schema::unit::Span;

use super::blocked::blocked;

/// Returns the view of the cluster, or `None` before it is formed.
pub(crate) fn cluster(input: &ViewInput<'_>, forecasts: &[Forecast]) -> Option<ClusterView> {
    let identity = input.cluster.identity.as_ref()?;
    let status = health::cluster_status(input);
    let (worst_lag, worst_lag_grain) = status.worst_lag.unzip();
    let mut notices = health::notices(input);
    notices.extend(forecast::finding(forecasts, status.reasons.iter().chain(&notices)));
    let sentences = |all: &[Finding]| all.iter().map(|it| it.message.clone()).collect();
    Some(ClusterView {
        name: identity.name.clone(),
        health: status.health,
        reasons: sentences(&status.reasons),
        notices: sentences(&notices),
        findings: [status.reasons, notices].concat(),
        leader: input.raft.leader.and_then(|leader| input.node_name(leader)),
        index: input.cluster.index,
        voters: input.raft.voters.iter().filter_map(|voter| input.node_name(*voter)).collect(),
        nodes_online: status.nodes_online.map(to_u32),
        nodes: to_u32(input.cluster.nodes.len()),
        grains_running: status.grains_running.map(to_u32),
        grains_wanted: to_u32(status.grains_wanted),
        grains: to_u32(status.grains),
        worst_lag_ms: worst_lag.map(Span::ms),
        worst_lag_grain,
        waiting: waiting(input),
        orphans: to_u32(input.cluster.orphans.len()),
        lease: Some(LeaseView {
            changing_to: identity.timing_change.and_then(|it| it.to.preset()),
            ..identity.timing.into()
        }),
        disarmed: health::disarmed(input),
        disarming: health::disarming(input),
        arming: health::arming(input),
        backups: Some(health::backup_summary(input)),
    })
}

/// Returns the postponed actions, except for copies that notices describe.
fn waiting(input: &ViewInput<'_>) -> Vec<WaitingView> {
    let waiting = input.held.iter().filter(|held| !health::lacks_only_nodes(input, held));
    waiting.map(|held| blocked(input, held)).collect()
}

pub(super) fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
