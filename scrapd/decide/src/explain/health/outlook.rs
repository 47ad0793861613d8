//! Describes an outage for the users of a grain: its cause, and what happens next.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::ForecastOutcome;
use scrap_schema::id::Name;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

use super::input::ViewInput;
use crate::explain::forecast::{Failure, ForecastInput, GrainForecast, forecast};
use crate::state::cluster::{Cluster, Grain, Liveness, Node};

/// The forecasts for the grains whose nodes are offline. They take too long to be calculated for each view.
#[derive(Debug, Clone, Default)]
pub struct Outlooks {
    at: BootTime,
    grains: BTreeMap<Name, GrainForecast>,
}

impl Outlooks {
    /// Returns the nodes that are offline and have grains that should run.
    pub fn failed_nodes(cluster: &Cluster) -> impl Iterator<Item = &Node> {
        let offline = cluster.nodes.values().filter(|node| !node.liveness.is_online());
        offline.filter(|node| {
            cluster.grains.values().any(|it| it.owner == Some(node.id) && it.should_run())
        })
    }

    /// Continues the present failures.
    #[must_use]
    pub fn of(input: ForecastInput<'_>) -> Self {
        let of_node = |node: &Node| {
            let (name, all) =
                (node.name.clone(), forecast(input, Failure::Node(node.name.clone())));
            all.grains.into_iter().filter(move |it| it.node == name)
        };
        let grains = Self::failed_nodes(input.cluster).flat_map(of_node);
        Self { at: input.now.boot, grains: grains.map(|it| (it.name.clone(), it)).collect() }
    }
}

/// Returns the forecast for a grain that should run on a node that is offline.
pub(crate) fn forecast_of<'a>(input: &ViewInput<'a>, grain: &Grain) -> Option<&'a GrainForecast> {
    let node = input.cluster.owner_of(grain).filter(|it| !it.liveness.is_online())?;
    input.outlooks.grains.get(&grain.name).filter(|it| it.node == node.name)
}

/// Returns why a grain is down and what happens next, if it should run and its node is offline.
#[must_use]
pub fn outlook(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let mut text = format!("{} {}.", grain.name, cause(input, grain)?);
    if let Some(forecast) = forecast_of(input, grain) {
        let node = &forecast.node;
        let next = next_start(input, grain).unwrap_or_else(|| {
            let what = match forecast.outcome {
                ForecastOutcome::Waits => format!("waits for {node}, or for a failover by hand"),
                ForecastOutcome::Silent => "will not respond after its failover".to_owned(),
                ForecastOutcome::Starts | ForecastOutcome::Down | ForecastOutcome::Stops => {
                    format!("stays down until {node} is back")
                }
            };
            format!("it {what}: {}", forecast.reason().unwrap_or_default())
        });
        for sentence in [&next].into_iter().chain(&forecast.notes) {
            let (first, rest) = sentence.split_at_checked(1).unwrap_or((sentence, ""));
            text.push_str(&format!(" {}{rest}.", first.to_ascii_uppercase()));
        }
    }
    Some(text)
}

/// Returns the cause of an outage as a predicate: `is down because ada is offline`.
pub(crate) fn cause(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let node = input.cluster.owner_of(grain).filter(|_| grain.should_run())?;
    let state = match node.liveness {
        Liveness::Online => return None,
        Liveness::Suspect { .. } => "does not respond",
        Liveness::Joining | Liveness::Fenced { .. } => "is offline",
        Liveness::ShutDown { .. } => "has shut down",
    };
    // It can run until its lease has expired.
    let verb = if grain.is_verified_stopped_on(&node.liveness) { "is" } else { "may be" };
    Some(format!("{verb} down because {} {state}", node.name))
}

/// Describes the automatic failover that follows.
pub(super) fn next_start(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let start = forecast_of(input, grain)?.start.as_ref()?;
    let left = (input.outlooks.at + Span::from_ms(start.answers_after_ms)).since(input.now.boot);
    let when = match left.ms().div_ceil(1000) {
        0..=5 => "a few seconds".to_owned(),
        seconds @ 6..90 => format!("about {} s", seconds.next_multiple_of(5)),
        seconds => format!("about {} minutes", seconds.saturating_add(30) / 60),
    };
    let data = match start.loss_now_ms {
        0 => "all acknowledged writes".to_owned(),
        loss => format!("data from at most {} before", Span::from_ms(loss).rounded_up()),
    };
    // Unless only one copy has all writes, the choice depends on the load of the nodes at the failover.
    let copies = grain.standbys.iter().filter_map(|id| input.cluster.nodes.get(id));
    let others = copies.filter(|it| it.liveness.is_online() && start.loss_now_ms > 0);
    let nodes: BTreeSet<&str> =
        others.map(|it| it.name.as_str()).chain([start.node.as_str()]).collect();
    Some(format!("it starts on {} in {when}, with {data}", Vec::from_iter(nodes).join(" or ")))
}
