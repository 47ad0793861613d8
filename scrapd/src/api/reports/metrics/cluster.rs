//! The metrics of the whole cluster, which only the leader has: nodes, grains and their copies. Pure.

use std::collections::BTreeSet;

use scrap_decide::explain::health::{ClusterStatus, ViewInput, blocked_failover, cluster_status};
use scrap_schema::api::{ClusterHealth, CopyView, FailoverView, GrainState, GrainView};
use scrap_schema::codes::ConditionType;
use scrap_schema::operation::Loss;
use scrap_schema::spec::Policy;
use scrap_schema::unit::Span;

use super::exposition::{Exposition, Sample, per_grain, sample, seconds, unix_time};
use crate::api::view;

/// Adds the metrics of the cluster.
pub(super) fn add(metrics: &mut Exposition, input: &ViewInput<'_>) {
    let ClusterStatus { health, reasons, .. } = cluster_status(input);
    let states = [ClusterHealth::Healthy, ClusterHealth::Degraded, ClusterHealth::Critical];
    let states =
        states.map(|state| sample([("state", &*state.to_string())], u8::from(state == health)));
    let help = "1 for the health of the cluster, as scrapctl status shows it";
    metrics.gauge("scrap_cluster_health", help, states);
    let count = |code| reasons.iter().filter(|reason| &reason.code == code).count();
    let codes: BTreeSet<_> = reasons.iter().map(|reason| &reason.code).collect();
    let codes = codes.into_iter().map(|code| sample([("code", &*code.to_string())], count(code)));
    let help = "Number of reasons of scrapctl status, by code";
    metrics.gauge("scrap_cluster_findings", help, codes);
    let nodes = input.cluster.nodes.values();
    let nodes = nodes
        .map(|node| sample([("node", node.name.as_str())], u8::from(input.is_online(node.id))));
    metrics.gauge("scrap_node_up", "Whether the node renews its lease", nodes);
    let nodes = input.cluster.nodes.values();
    let nodes =
        nodes.map(|node| sample([("node", node.name.as_str())], u8::from(node.battery.is_some())));
    metrics.gauge("scrap_node_on_battery", "Whether the node runs on its battery", nodes);
    let voters = input.raft.voters.iter().filter(|voter| input.is_online(**voter)).count();
    metrics.gauge("scrap_raft_voters_up", "Number of online voters", [sample([], voters)]);
    // The copy of a restore test must not cause alerts.
    let grains = input.cluster.live_grains().filter(|it| !it.backups.is_test);
    let grains: Vec<GrainView> = grains.map(|grain| view::grain(input, grain)).collect();
    let (volumes, programs): (Vec<_>, Vec<_>) = grains.iter().partition(|it| it.spec.is_volume());
    add_states(metrics, &programs);
    super::shared::add(metrics, input, &volumes, &programs);
    add_copies(metrics, input, &grains);
    add_failovers(metrics, &grains);
    super::sync::add(metrics, &grains);
    add_blocked_failovers(metrics, input);
    super::availability::add(metrics, &grains);
    super::backups::add(metrics, input, &grains);
}

/// The states of grains outside the trash.
const STATES: [GrainState; 8] = [
    GrainState::Pending,
    GrainState::Starting,
    GrainState::Running,
    GrainState::Unhealthy,
    GrainState::Stopping,
    GrainState::Stopped,
    GrainState::Moving,
    GrainState::Lost,
];

fn add_states(metrics: &mut Exposition, grains: &[&GrainView]) {
    let states = grains.iter().flat_map(|grain| {
        let node = grain.status.node.as_ref().map(ToString::to_string).unwrap_or_default();
        STATES.map(|state| {
            let name = grain.metadata.name.as_str();
            let word = state.to_string();
            let labels = [("grain", name), ("node", node.as_str()), ("state", &word)];
            sample(labels, u8::from(state == grain.status.state))
        })
    });
    metrics.gauge("scrap_grain_state", "1 for the state of the grain", states);
    let healthy = per_grain(grains.iter().copied(), |status| {
        let healthy = status.conditions.iter().find(|it| it.r#type == ConditionType::Healthy)?;
        healthy.status.map(u8::from)
    });
    metrics.gauge("scrap_grain_healthy", "Whether the health checks succeed", healthy);
    let undone = per_grain(grains.iter().copied(), |it| {
        Some(u8::from(it.updates.as_ref()?.undone.is_some()))
    });
    let help = "Whether the last update has failed and was undone";
    metrics.gauge("scrap_grain_update_undone", help, undone);
}

fn add_copies(metrics: &mut Exposition, input: &ViewInput<'_>, grains: &[GrainView]) {
    let copies = |value: &dyn Fn(&CopyView) -> Option<String>| -> Vec<Sample> {
        let mut samples = Vec::new();
        for grain in grains {
            let to_sample = |copy: &CopyView| {
                let name = grain.metadata.name.as_str();
                Some(sample([("grain", name), ("node", copy.node.as_str())], value(copy)?))
            };
            samples.extend(grain.status.copies.iter().filter_map(to_sample));
        }
        samples
    };
    let complete_until =
        |copy: &CopyView| copy.lag_ms.map(|lag| unix_time(input.now.wall - Span::from_ms(lag)));
    let help = "The copy contains everything that was written before this time";
    metrics.gauge("scrap_replica_last_snapshot_timestamp_seconds", help, copies(&complete_until));
    let pending = |copy: &CopyView| copy.pending.map(|pending| pending.0.to_string());
    let help = "Data that the copy lacks";
    metrics.gauge("scrap_replica_pending_bytes", help, copies(&pending));
    let limits = |value: fn(&Policy) -> Span| -> Vec<Sample> {
        let limit = input.cluster.live_grains().map(|grain| {
            let limit = value(&input.cluster.policy_of(grain));
            sample([("grain", grain.name.as_str())], seconds(limit.ms()))
        });
        limit.collect()
    };
    let help = "Age from which on a copy is too old";
    let alert_after = limits(|policy| policy.replicate.alert_after);
    metrics.gauge("scrap_policy_alert_after_seconds", help, alert_after);
    let help = "Maximum loss of an automatic failover";
    let max_loss = limits(|policy| policy.failover.max_data_loss);
    metrics.gauge("scrap_policy_max_data_loss_seconds", help, max_loss);
}

fn add_blocked_failovers(metrics: &mut Exposition, input: &ViewInput<'_>) {
    let blocked = input.cluster.grains.values().filter_map(|grain| {
        let reason = blocked_failover(input, grain)?;
        Some(sample([("grain", grain.name.as_str()), ("reason", reason)], 1))
    });
    let help = "1 if the grain is down and its failover needs an operator";
    metrics.gauge("scrap_failovers_blocked", help, blocked);
}

fn add_failovers(metrics: &mut Exposition, grains: &[GrainView]) {
    let last = |value: fn(&FailoverView) -> String| {
        per_grain(grains, |it| it.last_failover.as_ref().map(value))
    };
    let at = last(|failover| unix_time(failover.at));
    let help = "When the last failover of the grain happened";
    metrics.gauge("scrap_failover_last_timestamp_seconds", help, at);
    let loss = last(|failover| seconds(failover.loss.as_ref().map_or(0, Loss::acknowledged_ms)));
    let help = "Upper limit of what the last failover of the grain has lost";
    metrics.gauge("scrap_failover_data_loss_seconds", help, loss);
}
