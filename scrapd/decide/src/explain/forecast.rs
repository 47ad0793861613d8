//! Forecasts the loss of a node or a zone: where each grain would start, what it would lose and when it would answer, or
//! why it would wait.
//!
//! **Invariant:** nodes, losses and reasons come from `plan_cluster` and `apply`, which run on a copy of the state. So
//! the grains compete for room as they do in a real failure.
//!
//! **Never:** contain a rule of placement or failover, or take part in a plan.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use scrap_schema::api::{ForecastOutcome, ForecastStart};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::{NodeRole, ZONE_LABEL};
use scrap_schema::spec::FailoverMode;
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use crate::explain::quorum_report::Quorum;
use crate::facts::freshness::{behind_after, lacks_at_most};
use crate::facts::observed::Observed;
use crate::leader::plan::{Blocked, BlockedReason, Subject};
use crate::placement::{Anchors, can_run, platform_hint};
use crate::state::cluster::{Cluster, Grain, Node};
use crate::state::rules::{data_left_behind, failover_delay_note, offer_hint};

mod reach;
mod replay;
mod text;

use replay::{Assignment, Replayed};
pub use text::finding;

/// What fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// One node.
    Node(Name),
    /// All nodes with this value of [`ZONE_LABEL`].
    Zone(String),
}

impl Failure {
    /// Returns the nodes that fail.
    pub fn nodes<'a>(&self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Node> {
        cluster.nodes.values().filter(move |node| match self {
            Self::Node(name) => node.name == *name,
            Self::Zone(zone) => node.labels.get(ZONE_LABEL) == Some(zone),
        })
    }

    /// Returns `node` or `zone`, and the name.
    #[must_use]
    pub fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Self::Node(name) => ("node", name.as_str()),
            Self::Zone(zone) => ("zone", zone),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.kind_and_name();
        write!(f, "{kind} {name}")
    }
}

/// The effects of a failure. It contains names instead of ids, so that it can be shown without the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    /// What fails.
    pub failure: Failure,
    /// The nodes that fail.
    pub nodes: Vec<Name>,
    /// Whether the other nodes can still commit changes.
    pub keeps_quorum: bool,
    /// The grains that should run and are interrupted, by name.
    pub grains: Vec<GrainForecast>,
}

/// What a failure does to one grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrainForecast {
    /// Name of the grain.
    pub name: Name,
    /// Its present node.
    pub node: Name,
    /// What happens to it.
    pub outcome: ForecastOutcome,
    /// Whether its policy requires an automatic failover, which does not happen or is not certain.
    pub breaks_policy: bool,
    /// Its start on another node.
    pub start: Option<ForecastStart>,
    /// Why the leader does not start it. `None`: it starts, or there is no leader.
    pub blocked: Option<BlockedReason>,
    /// What an operator can do after the failure.
    pub hint: Option<String>,
    /// Conditions and limits of this forecast.
    pub notes: Vec<String>,
}

/// The input of a forecast: what the leader has now.
#[derive(Debug, Clone, Copy)]
pub struct ForecastInput<'a> {
    /// The replicated state.
    pub cluster: &'a Cluster,
    /// The reports of the nodes.
    pub observed: &'a Observed,
    /// The voters.
    pub voters: &'a BTreeSet<NodeId>,
    /// The clocks of the leader.
    pub now: Now,
}

/// Returns the zones of all nodes.
#[must_use]
pub fn zones(cluster: &Cluster) -> BTreeSet<&String> {
    cluster.present_nodes().filter_map(|node| node.labels.get(ZONE_LABEL)).collect()
}

/// Forecasts the loss of each online node and of each zone, and returns the worst one first. Leaves out zones that are
/// the same as one node or as the whole cluster.
#[must_use]
pub fn forecast_all(input: ForecastInput<'_>) -> Vec<Forecast> {
    let cluster = input.cluster;
    let is_online = |node: &&Node| node.liveness.is_online();
    let nodes = cluster.online_nodes().map(|it| Failure::Node(it.name.clone()));
    let zones = zones(cluster).into_iter().cloned().map(Failure::Zone).filter(|zone| {
        zone.nodes(cluster).filter(is_online).count() > 1
            && zone.nodes(cluster).count() < cluster.present_nodes().count()
    });
    let mut all: Vec<Forecast> = nodes.chain(zones).map(|it| forecast(input, it)).collect();
    all.sort_by_cached_key(|forecast| {
        let starts = forecast.grains.iter().filter_map(|grain| grain.start.as_ref());
        Reverse((
            forecast.grains_down(),
            !forecast.keeps_quorum,
            forecast.broken_policies(),
            starts.clone().map(|start| start.loss_ms).max(),
            // Smaller differences would change the order from one request to the next.
            starts.map(|start| start.answers_after_ms / 60_000).max(),
            forecast.grains.len(),
        ))
    });
    all
}

/// Forecasts a failure that happens now. For nodes that are offline already, it continues from their present state.
#[must_use]
pub fn forecast(input: ForecastInput<'_>, failure: Failure) -> Forecast {
    let cluster = input.cluster;
    let lost: BTreeSet<NodeId> = failure.nodes(cluster).map(|node| node.id).collect();
    let left = Quorum::of(cluster, &(input.voters - &lost)).answering;
    let keeps_quorum = Quorum { voters: input.voters.len(), answering: left }.holds();
    let wanted = cluster.grains.values().filter(|it| it.should_run() && !it.backups.is_test);
    let (hit, others): (Vec<_>, Vec<_>) = wanted
        .filter_map(|grain| Some((grain, cluster.owner_of(grain)?)))
        .partition(|(_, owner)| lost.contains(&owner.id));
    let down =
        |(grain, owner): &(&Grain, &Node)| GrainForecast::down(cluster, &failure, grain, owner);
    let mut grains: Vec<GrainForecast> = hit.iter().map(down).collect();
    if keeps_quorum && !hit.is_empty() {
        let volumes = hit
            .iter()
            .flat_map(|(it, _)| cluster.volumes_of(&it.spec).filter(|of| of.owner == it.owner));
        let replayed = replay::replay(
            input,
            &lost,
            hit.iter().map(|(it, _)| *it).chain(volumes).map(|it| it.id).collect(),
        );
        let anchors = Anchors::of(&replayed.cluster);
        for (forecast, (grain, owner)) in grains.iter_mut().zip(&hit) {
            match replayed.assigned.get(&grain.id) {
                Some(to) if is_left_silent(input, grain, &lost, to.id) => {
                    (forecast.outcome, forecast.breaks_policy) = (ForecastOutcome::Silent, false);
                    forecast.notes.push(format!("it starts on {}", to.node));
                }
                Some(assignment) => {
                    forecast.add_start(cluster, grain, owner, assignment);
                    forecast.add_volumes(cluster, grain, owner, &replayed);
                    forecast.add_reach(input, &replayed.cluster, &anchors, grain);
                }
                None => forecast.add_wait(&replayed, grain),
            }
        }
    }
    for other @ (grain, owner) in others.iter().filter(|(_, owner)| owner.liveness.is_online()) {
        let mut copies = cluster.awaited_by(grain).flat_map(|it| it.sync.required());
        let loses_copy = copies.any(|node| lost.contains(&node));
        if !keeps_quorum && cluster.is_under_lease(grain) {
            grains.push(GrainForecast { outcome: ForecastOutcome::Stops, ..down(other) });
        } else if loses_copy && (!keeps_quorum || is_left_silent(input, grain, &lost, owner.id)) {
            let outcome = ForecastOutcome::Silent;
            grains.push(GrainForecast { outcome, breaks_policy: false, ..down(other) });
        }
    }
    let spare =
        cluster.online_nodes().filter(|it| it.role == NodeRole::Data && !lost.contains(&it.id));
    if keeps_quorum && spare.count() > 1 {
        let note = "a new copy begins a minute after the failure, if a node has room for it";
        let silent = grains.iter_mut().filter(|grain| grain.outcome == ForecastOutcome::Silent);
        silent.for_each(|grain| grain.notes.push(note.to_owned()));
    }
    grains.sort_by(|one, other| one.name.cmp(&other.name));
    let mut nodes: Vec<Name> = failure.nodes(cluster).map(|node| node.name.clone()).collect();
    nodes.sort();
    Forecast { failure, nodes, keeps_quorum, grains }
}

impl Forecast {
    /// Returns the number of grains that do not run again automatically.
    #[must_use]
    pub fn grains_down(&self) -> usize {
        self.grains.iter().filter(|grain| grain.start.is_none()).count()
    }

    /// Returns the number of grains whose policy is broken.
    #[must_use]
    pub fn broken_policies(&self) -> usize {
        self.grains.iter().filter(|grain| grain.breaks_policy).count()
    }
}

impl GrainForecast {
    fn down(cluster: &Cluster, failure: &Failure, grain: &Grain, owner: &Node) -> Self {
        let policy = cluster.policy_of(grain);
        let is_covered = match failure {
            Failure::Node(_) => true,
            Failure::Zone(_) => policy.replicate.spread.as_deref() == Some(ZONE_LABEL),
        };
        let is_automatic = policy.failover.mode == FailoverMode::Auto;
        Self {
            name: grain.name.clone(),
            node: owner.name.clone(),
            outcome: ForecastOutcome::Down,
            breaks_policy: is_covered && is_automatic && policy.replicate.copies > 0,
            start: None,
            blocked: None,
            hint: None,
            notes: Vec::new(),
        }
    }

    fn add_start(&mut self, cluster: &Cluster, grain: &Grain, owner: &Node, to: &Assignment) {
        let loss = loss_at_any_time(cluster, grain, owner, to.loss);
        let limit = cluster.policy_of(grain).failover.max_data_loss;
        let may_wait = loss > limit && to.loss <= limit;
        if may_wait {
            self.notes.push(format!(
                "it can wait for an operator instead, because `maxDataLoss` is {limit} and up to {} can be lost",
                loss.rounded_up()
            ));
        }
        if to.needs_power_cut {
            let owner = &owner.name;
            self.notes.push(format!("it starts only if the power of node {owner} can be cut"));
        }
        let left_behind = data_left_behind(cluster, grain);
        self.notes.extend(left_behind.map(|data| format!("it starts without {data}")));
        self.outcome = ForecastOutcome::Starts;
        self.breaks_policy &= may_wait;
        self.start = Some(ForecastStart {
            node: to.node.clone(),
            loss_ms: loss.ms(),
            loss_now_ms: to.loss.ms(),
            answers_after_ms: to.answers_after.ms(),
            is_measured: to.is_measured,
        });
    }

    /// Extends the loss of a grain that starts elsewhere to that of its volumes.
    fn add_volumes(&mut self, cluster: &Cluster, grain: &Grain, owner: &Node, replayed: &Replayed) {
        for volume in cluster.volumes_of(&grain.spec) {
            let (Some(to), Some(start)) = (replayed.assigned.get(&volume.id), &mut self.start)
            else {
                continue;
            };
            let loss = loss_at_any_time(cluster, volume, owner, to.loss);
            start.loss_ms = start.loss_ms.max(loss.ms());
            start.loss_now_ms = start.loss_now_ms.max(to.loss.ms());
            let (title, limit) = (volume.title(), cluster.policy_of(volume).failover.max_data_loss);
            self.notes.push(match loss {
                Span::ZERO => {
                    format!("{title} fails over with it, and loses no acknowledged write")
                }
                _ => format!("{title} fails over with it, and loses up to {}", loss.rounded_up()),
            });
            self.notes.extend(failover_delay_note(
                &cluster.policy_of(grain),
                &volume.name,
                &cluster.policy_of(volume),
            ));
            if loss > limit {
                self.breaks_policy = true;
                self.notes.push(format!("it can wait for an operator instead, because `maxDataLoss` of {title} is {limit}"));
            }
            let left_behind = data_left_behind(cluster, volume);
            self.notes.extend(left_behind.map(|data| format!("it starts without {data}")));
        }
    }

    fn add_wait(&mut self, replayed: &Replayed, grain: &Grain) {
        let after = &replayed.cluster;
        let reason = replayed.blocked.get(&grain.id).cloned();
        let reason = reason.unwrap_or(BlockedReason::OwnerSilent { owner: self.node.to_string() });
        let is_usable = |node: &NodeId| after.is_online(*node) && can_run(after, grain, *node);
        let has_copy = grain.standbys.iter().any(is_usable);
        if needs_operator(&reason) && !has_copy {
            // The planner checks the copies only after the confirmation, which would not help.
            self.notes.push("no remaining node that can run it has a copy".to_owned());
            self.blocked = Some(reason);
            return;
        }
        if needs_operator(&reason) {
            self.outcome = ForecastOutcome::Waits;
        }
        let blocked = Blocked { subject: Subject::Grain(grain.id), reason };
        self.hint = match matches!(blocked.reason, BlockedReason::NoPlace { .. }) {
            // The usual hint is `scrapctl place`, which does not show the room that other grains take first.
            true => platform_hint(after, grain).or_else(|| offer_hint(after, grain)),
            false => blocked.hint(after),
        };
        self.blocked = Some(blocked.reason);
    }
}

/// Returns whether the answers of a grain on the node `owner` would wait for a copy, because none with room is left.
fn is_left_silent(
    ForecastInput { cluster, observed, .. }: ForecastInput<'_>,
    grain: &Grain,
    lost: &BTreeSet<NodeId>,
    owner: NodeId,
) -> bool {
    let is_left =
        |node: &NodeId| *node != owner && !lost.contains(node) && cluster.is_online(*node);
    cluster.awaited_by(grain).any(|it| {
        let has_room = |node: &NodeId| is_left(node) && !observed.lacks_room_for_rounds(*node, it);
        !cluster.policy_of(it).replicate.continues_without_copy()
            && !it.standbys.iter().any(has_room)
    })
}

/// Extends the loss of a failure at this moment to the worst moment between two updates of the copies.
fn loss_at_any_time(cluster: &Cluster, grain: &Grain, owner: &Node, loss: Span) -> Span {
    let policy = cluster.policy_of(grain);
    // A failover without a loss does not depend on the age of a snapshot, and a past failure has no other moment.
    if loss == Span::ZERO || !owner.liveness.is_online() {
        loss
    } else if grain.armed {
        loss.max(lacks_at_most(cluster, &policy))
    } else {
        loss + behind_after(&policy, cluster.timing())
    }
}

fn needs_operator(reason: &BlockedReason) -> bool {
    matches!(
        reason.cause(),
        BlockedReason::NeedsOperatorConfirmation { .. }
            | BlockedReason::ManualPolicy { .. }
            | BlockedReason::Disarmed { .. }
            | BlockedReason::LossTooLarge { .. }
            | BlockedReason::TooManyNodesSilent { .. }
    )
}

#[cfg(test)]
mod tests;
