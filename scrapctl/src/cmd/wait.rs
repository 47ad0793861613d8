//! Implements `wait`. Whether a condition is met is decided by pure functions; only `wait` and `look` send requests.

use std::str::FromStr;
use std::time::Duration;

use scrap_schema::api::{
    ClusterHealth, ClusterView, Condition, GrainState, GrainView, NodeState, NodeView,
};
use scrap_schema::codes::{ConditionReason, ConditionType};
use scrap_schema::id::{InvalidId, Name, OperationId};
use scrap_schema::problem::Code;
use scrap_schema::unit::Span;

use super::names::{GRAIN, NODE};
use super::{Ctx, operation};
use crate::cli::WaitForArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result, did_you_mean};
use crate::render;

/// Pause between two requests.
const POLL: Duration = Duration::from_millis(500);
/// How long all nodes may be unreachable before the command fails.
const RETRY_FOR: Duration = Duration::from_secs(120);

/// The target and its condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WaitTarget {
    Grain(Name, GrainCondition),
    Node(Name, NodeCondition),
    Cluster(ClusterCondition),
    Operation(OperationId),
}

/// Conditions of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum GrainCondition {
    Running,
    Stopped,
    Replicated,
    Healthy,
    Gone,
    MovedTo(Name),
}

/// Conditions of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeCondition {
    Online,
    Fenced,
    Drained,
}

/// Conditions of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterCondition {
    Quorum,
    Healthy,
}

/// The conditions of a grain by name, except `moved-to=NODE`.
const GRAIN_CONDITIONS: [(&str, GrainCondition); 5] = [
    ("running", GrainCondition::Running),
    ("stopped", GrainCondition::Stopped),
    ("replicated", GrainCondition::Replicated),
    ("healthy", GrainCondition::Healthy),
    ("gone", GrainCondition::Gone),
];
/// The conditions of a node by name.
const NODE_CONDITIONS: [(&str, NodeCondition); 3] = [
    ("online", NodeCondition::Online),
    ("fenced", NodeCondition::Fenced),
    ("drained", NodeCondition::Drained),
];
/// The conditions of the cluster by name.
const CLUSTER_CONDITIONS: [(&str, ClusterCondition); 2] =
    [("quorum", ClusterCondition::Quorum), ("healthy", ClusterCondition::Healthy)];

/// Returns the names of the conditions for a target such as `grain/web`, except `moved-to=NODE`.
pub(crate) fn condition_names(target: &str) -> Vec<&'static str> {
    fn names<T>(known: &[(&'static str, T)]) -> Vec<&'static str> {
        known.iter().map(|(name, _)| *name).collect()
    }
    match target.split('/').next() {
        Some("grain") => names(&GRAIN_CONDITIONS),
        Some("node") => names(&NODE_CONDITIONS),
        Some("cluster") => names(&CLUSTER_CONDITIONS),
        Some(_) | None => Vec::new(),
    }
}

impl WaitTarget {
    /// Returns the text that the condition is not met, to follow the name of the target.
    fn unmet_text(&self) -> String {
        let words = match self {
            Self::Grain(_, GrainCondition::Running) => "is not running",
            Self::Grain(_, GrainCondition::Stopped) => "is not stopped",
            Self::Grain(_, GrainCondition::Replicated) => "is not replicated",
            Self::Grain(_, GrainCondition::Healthy) | Self::Cluster(ClusterCondition::Healthy) => {
                "is not healthy"
            }
            Self::Grain(_, GrainCondition::Gone) => "is not gone",
            Self::Grain(_, GrainCondition::MovedTo(node)) => {
                return format!("has not moved to {node}");
            }
            Self::Node(_, NodeCondition::Online) => "is not online",
            Self::Node(_, NodeCondition::Fenced) => "is not fenced",
            Self::Node(_, NodeCondition::Drained) => "is not drained",
            Self::Cluster(ClusterCondition::Quorum) => "has no quorum",
            Self::Operation(_) => "has not ended",
        };
        words.to_owned()
    }
}

/// Waits until the condition is met.
pub(crate) async fn wait(ctx: &Ctx, args: &WaitForArgs) -> Result<()> {
    let mut wanted = parse(&args.target, args.condition.as_deref())?;
    if let WaitTarget::Operation(id) = wanted {
        return operation::attach(ctx, id).await;
    }
    operation::update_node_addresses(ctx).await;
    if let WaitTarget::Grain(_, GrainCondition::MovedTo(node)) = &mut wanted {
        // A renamed node can also be called by the name with which it has joined.
        let call = ApiCall::get(&["nodes", node.as_str()]).query("stale", true);
        let call = call.with_total_limit(Duration::from_secs(5));
        if let Ok(view) = ctx.client.send_for_json::<NodeView>(&call).await {
            *node = view.metadata.name;
        }
    }
    let mut last = "there is no response yet".to_owned();
    let until = async {
        loop {
            match check_condition(ctx, &wanted).await? {
                None => return Ok(()),
                Some(state) => last = state,
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let result = tokio::select! {
        result = until => result,
        () = operation::wait_for_interrupt() => {
            Err(CommandFailure::Interrupted { operations: Vec::new() })
        }
        () = operation::wait_for_deadline(ctx.client.deadline()) => {
            Err(CommandFailure::expired(Vec::new()))
        }
    };
    let over = operation::has_passed(ctx.client.deadline());
    let too_late = || {
        let ms = ctx.settings.timeout.unwrap_or_default().as_millis();
        let limit = Span::from_ms(u64::try_from(ms).unwrap_or(u64::MAX));
        let what = format!("{} {} after {limit}: {last}", args.target, wanted.unmet_text());
        Err(CommandFailure::timeout(what))
    };
    match result {
        Err(CommandFailure::Timeout { .. }) => too_late(),
        // The last request was aborted at the deadline.
        Err(CommandFailure::Unreachable { .. }) if over => too_late(),
        other => other,
    }
}

/// Sends one request. Returns `None` if the condition is met, otherwise the current state.
async fn check_condition(ctx: &Ctx, wanted: &WaitTarget) -> Result<Option<String>> {
    match wanted {
        WaitTarget::Grain(name, condition) => {
            let call = ApiCall::get(&["grains", name.as_str()]).with_total_limit(RETRY_FOR);
            match ctx.client.send_for_json::<GrainView>(&call).await {
                Ok(grain) => Ok(grain_lacks(&grain, condition)),
                Err(failure)
                    if failure.has_code(Code::NotFound) && *condition == GrainCondition::Gone =>
                {
                    Ok(None)
                }
                Err(failure) => ctx.with_name_hint(Err(failure), &[(GRAIN, name)]).await,
            }
        }
        WaitTarget::Node(name, condition) => {
            let call = ApiCall::get(&["nodes", name.as_str()]).with_total_limit(RETRY_FOR);
            let node: NodeView = ctx.json_about(NODE, name, &call).await?;
            Ok(node_lacks(&node, *condition))
        }
        WaitTarget::Cluster(condition) => {
            let call = ApiCall::get(&["cluster"]).with_total_limit(Duration::from_secs(2));
            match ctx.client.send_for_json::<ClusterView>(&call).await {
                Ok(cluster) => Ok(cluster_lacks(&cluster, *condition)),
                // Keep waiting if the cluster does not respond: the condition is not met yet.
                Err(CommandFailure::Unreachable { tried, .. }) => {
                    let message = tried.into_iter().next();
                    let message =
                        message.map(|attempt| format!("{}: {}", attempt.server, attempt.outcome));
                    Ok(Some(message.unwrap_or_else(|| "no node answers".to_owned())))
                }
                Err(failure) => Err(failure),
            }
        }
        WaitTarget::Operation(_) => Ok(None),
    }
}

fn grain_lacks(grain: &GrainView, wanted: &GrainCondition) -> Option<String> {
    let status = &grain.status;
    // A new leader keeps the last known state until the node of the grain has reported.
    let is_reported =
        !status.conditions.iter().any(|condition| condition.reason == ConditionReason::NotHeardYet);
    let is_running = status.state == GrainState::Running && is_reported;
    let condition = |name: ConditionType| -> Option<&Condition> {
        status.conditions.iter().find(|condition| condition.r#type == name)
    };
    let holds = |name| condition(name).and_then(|condition| condition.status);
    let done = match wanted {
        GrainCondition::Running => is_running,
        GrainCondition::Stopped => status.state == GrainState::Stopped,
        GrainCondition::Replicated => holds(ConditionType::Replicated) == Some(true),
        // A grain without a health check counts as healthy if it runs.
        GrainCondition::Healthy => is_running && holds(ConditionType::Healthy) != Some(false),
        GrainCondition::Gone => status.state == GrainState::Trashed,
        GrainCondition::MovedTo(node) => {
            let settled = match status.state {
                GrainState::Running | GrainState::Stopped => true,
                GrainState::Pending
                | GrainState::Starting
                | GrainState::Unhealthy
                | GrainState::Stopping
                | GrainState::Moving
                | GrainState::Lost
                | GrainState::Trashed => false,
            };
            settled && status.node.as_ref() == Some(node)
        }
    };
    if done {
        return None;
    }
    let (word, _) = render::grains::state(status.state);
    let place = status.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
    let why = match wanted {
        GrainCondition::Replicated => {
            condition(ConditionType::Replicated).map(|it| it.message.clone())
        }
        GrainCondition::Healthy => condition(ConditionType::Healthy).map(|it| it.message.clone()),
        GrainCondition::Running
        | GrainCondition::Stopped
        | GrainCondition::Gone
        | GrainCondition::MovedTo(_) => {
            status.waiting.as_ref().map(|waiting| waiting.reason.clone())
        }
    };
    let why = why.filter(|why| !why.is_empty()).map(|why| format!(": {why}")).unwrap_or_default();
    Some(format!("it is {word}{place}{why}"))
}

fn node_lacks(node: &NodeView, wanted: NodeCondition) -> Option<String> {
    let status = &node.status;
    let done = match wanted {
        NodeCondition::Online => status.state == NodeState::Online,
        NodeCondition::Fenced => status.state == NodeState::Fenced,
        NodeCondition::Drained => status.draining && status.grains.is_empty(),
    };
    let (word, _) = render::nodes::state(status.state);
    let grains = render::text::count(status.grains.len(), "grain");
    let draining = if status.draining { "" } else { "not " };
    (!done).then(|| format!("it is {word}, {draining}draining, with {grains}"))
}

fn cluster_lacks(cluster: &ClusterView, wanted: ClusterCondition) -> Option<String> {
    let done = match wanted {
        ClusterCondition::Quorum => cluster.leader.is_some(),
        ClusterCondition::Healthy => cluster.health == ClusterHealth::Healthy,
    };
    let (word, _) = render::status::health(cluster.health);
    let reasons = cluster.reasons.join("; ");
    (!done).then(|| format!("it is {}: {reasons}", word.to_lowercase()))
}

/// Parses a target such as `grain/web` and a condition such as `running`.
pub(super) fn parse(target: &str, condition: Option<&str>) -> Result<WaitTarget> {
    let (kind, name) = target.split_once('/').unwrap_or((target, ""));
    match (kind, condition) {
        ("op", None) => Ok(WaitTarget::Operation(parse_id(name)?)),
        ("op", Some(_)) => {
            Err(CommandFailure::usage("an operation has no conditions: remove --for"))
        }
        ("grain", Some(condition)) => Ok(WaitTarget::Grain(parse_id(name)?, of_grain(condition)?)),
        ("node", Some(condition)) => {
            let condition = find_condition("node", condition, &NODE_CONDITIONS)?;
            Ok(WaitTarget::Node(parse_id(name)?, condition))
        }
        ("cluster", Some(condition)) if name.is_empty() => {
            let condition = find_condition("cluster", condition, &CLUSTER_CONDITIONS)?;
            Ok(WaitTarget::Cluster(condition))
        }
        ("grain" | "node" | "cluster", None) => {
            Err(CommandFailure::usage(format!("no condition for `{target}`: use --for=CONDITION")))
        }
        _ => Err(CommandFailure::usage_with_hint(
            format!("invalid target `{target}`"),
            "write `grain/NAME`, `node/NAME`, `cluster` or `op/ID`",
        )),
    }
}

fn parse_id<T: FromStr<Err = InvalidId>>(text: &str) -> Result<T> {
    text.parse::<T>().map_err(|error| CommandFailure::usage(error.to_string()))
}

fn of_grain(condition: &str) -> Result<GrainCondition> {
    if let Some(node) = condition.strip_prefix("moved-to=") {
        return parse_id(node).map(GrainCondition::MovedTo);
    }
    find_condition("grain", condition, &GRAIN_CONDITIONS)
}

fn find_condition<T: Clone>(kind: &str, condition: &str, known: &[(&str, T)]) -> Result<T> {
    if let Some((_, value)) = known.iter().find(|(name, _)| *name == condition) {
        return Ok(value.clone());
    }
    let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
    let hint = did_you_mean(condition, names.iter().copied())
        .unwrap_or_else(|| format!("the conditions are {}", names.join(", ")));
    let message = format!("unknown condition `{condition}` for a {kind}");
    Err(CommandFailure::Usage { message, hint: Some(hint) })
}

#[cfg(test)]
mod tests;
