//! `/v1/forecast` and `/v1/rebalance`: the effects of the loss of a node or a zone, and the moves that would balance the
//! cluster. The calculations run on a copy of the state and on a thread of their own, so they delay no lease.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use scrap_decide::explain::forecast::{self, Failure, Forecast, ForecastInput, GrainForecast};
use scrap_decide::explain::health::ViewInput;
use scrap_host::os::{allocator, clock};
use scrap_schema::api::{FailureView, ForecastView, GrainForecastView, RebalanceView};
use scrap_schema::node::ZONE_LABEL;
use scrap_schema::unit::Span;

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::forecast_cache::Calculated;
use crate::api::request::input::Head;
use crate::api::request::state::{Api, find_node, json_response};

/// `status` and the metrics reuse forecasts for this multiple of the time that their calculation took. So frequent
/// requests take at most a twentieth of one core, and a small cluster always gets new results.
const REUSE_FACTOR: u64 = 19;
/// How long they wait for new forecasts before they use the previous ones.
const WAIT_LIMIT: Duration = Duration::from_secs(1);
/// For how long after their expiry the previous ones are better than none.
const OUTDATED_AFTER: Span = Span::from_secs(300);

/// Forecasts the loss of a node or a zone: where each grain would start, or why it would wait.
#[utoipa::path(get, path = "/v1/forecast", tag = "cluster",
    params(
        ("node" = Option<String>, Query, description = "Only the loss of this node"),
        ("zone" = Option<String>, Query, description = "Only the loss of the nodes with this value of the label `zone`"),
    ),
    responses((status = 200, description = "The failures, the worst one first", body = ForecastView)))]
pub(crate) async fn forecast(api: Api, head: Head) -> ApiResult {
    let query = head.query(&["node", "zone", "stale"])?;
    let failure = match (query.text("node"), query.text("zone")) {
        (None, None) => None,
        (Some(node), None) => {
            Some(Failure::Node(api.read(|it| find_node(it, node).map(|node| node.name.clone()))?))
        }
        (None, Some(zone)) => Some(find_zone(&api, zone)?),
        (Some(_), Some(_)) => {
            let detail = "`node` and `zone` exclude each other";
            let error = ApiError::invalid("/query/zone", detail);
            return Err(error.hint("send one request for each of them"));
        }
    };
    let turn = api.forecasts.turn.clone().lock_owned().await;
    let calculation = calculate(&api, move |input| {
        let _turn = turn;
        let forecasts = match failure {
            Some(failure) => vec![forecast::forecast(input, failure)],
            None => forecast::forecast_all(input),
        };
        let failures = forecasts.iter().map(failure_view).collect();
        json_response(input.cluster.index, ForecastView { failures })
    });
    calculation.await
}

/// Suggests migrations that return grains to their preferred nodes and even out the measured usage.
///
/// This changes nothing. To make the moves, request the migrations one after another.
#[utoipa::path(get, path = "/v1/rebalance", tag = "cluster",
    responses((status = 200, description = "The migrations, in their order", body = RebalanceView)))]
pub(crate) async fn rebalance(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    let calculation = calculate(&api, |ForecastInput { cluster, observed, now, .. }| {
        json_response(
            cluster.index,
            scrap_decide::explain::rebalance::rebalance(cluster, observed, now),
        )
    });
    calculation.await
}

/// Returns recent forecasts of all failures, the worst one first. Empty unless this node leads and has calculated some.
pub(crate) async fn recent(api: &Api) -> Arc<[Forecast]> {
    let Some(leads_since) = api.with_view_input(|it| it.raft.leads.then_some(it.observed.since))
    else {
        return Arc::default();
    };
    let last = || {
        let last = api.forecasts.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.clone().filter(|last| {
            last.leads_since == leads_since && clock::boot_time() < last.expires + OUTDATED_AFTER
        })
    };
    let update = async {
        let turn = api.forecasts.turn.clone().lock_owned().await;
        if last().is_some_and(|last| clock::boot_time() < last.expires) {
            return Ok(());
        }
        let cache = api.forecasts.clone();
        // The thread stores the result, because the request may not wait for it.
        let calculation = calculate(api, move |input| {
            let (_turn, forecasts) = (turn, forecast::forecast_all(input).into());
            let now = clock::boot_time();
            let expires = now + Span::from_ms(now.since(input.now.boot).ms() * REUSE_FACTOR);
            *cache.last.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Calculated { forecasts, leads_since, expires });
        });
        calculation.await
    };
    // Ignored: without new forecasts, the previous ones are the best answer.
    drop(tokio::time::timeout(WAIT_LIMIT, update).await);
    last().map(|last| last.forecasts).unwrap_or_default()
}

/// Calls `work` with a copy of the state and of the reports.
async fn calculate<T: Send + 'static>(
    api: &Api,
    work: impl FnOnce(ForecastInput<'_>) -> T + Send + 'static,
) -> ApiResult<T> {
    let (cluster, observed, voters, now) = api.with_view_input(|input| {
        require_reports(input).map(|()| {
            (input.cluster.clone(), input.observed.clone(), input.raft.voters.clone(), input.now)
        })
    })?;
    let result = tokio::task::spawn_blocking(move || {
        let result =
            work(ForecastInput { cluster: &cluster, observed: &observed, voters: &voters, now });
        // The copies of a large state are the peak of the daemon's memory.
        drop((cluster, observed));
        allocator::release_free_memory();
        result
    });
    Ok(result.await?)
}

/// Fails unless this node has the reports of all online nodes. Otherwise their copies would seem to be missing.
fn require_reports(input: &ViewInput<'_>) -> ApiResult<()> {
    if !input.raft.leads {
        let error = ApiError::unavailable("only the leader has the reports of the nodes");
        return Err(error.hint("repeat the request without `stale`"));
    }
    match input.unreported_node() {
        Some(node) => {
            Err(ApiError::unavailable(format!("node {node} has not reported to the leader yet")))
        }
        None => Ok(()),
    }
}

fn find_zone(api: &Api, zone: &str) -> ApiResult<Failure> {
    let zones: Vec<String> = api.read(|it| forecast::zones(it).into_iter().cloned().collect());
    if zones.iter().any(|known| known == zone) {
        return Ok(Failure::Zone(zone.to_owned()));
    }
    let hint = match zones.is_empty() {
        true => {
            format!("no node has the label `{ZONE_LABEL}`: set it with `scrapctl edit node NAME`")
        }
        false => format!("the zones are {}", zones.join(", ")),
    };
    Err(ApiError::not_found("zone", format!("{zone:.80}")).hint(hint))
}

fn failure_view(forecast: &Forecast) -> FailureView {
    let grain = |grain: &GrainForecast| GrainForecastView {
        name: grain.name.clone(),
        node: grain.node.clone(),
        outcome: grain.outcome,
        breaks_policy: grain.breaks_policy,
        start: grain.start.clone(),
        reason: grain.reason(),
        hint: grain.hint.clone(),
        notes: grain.notes.clone(),
    };
    FailureView {
        zone: match &forecast.failure {
            Failure::Node(_) => None,
            Failure::Zone(zone) => Some(zone.clone()),
        },
        nodes: forecast.nodes.clone(),
        keeps_quorum: forecast.keeps_quorum,
        summary: forecast.summary(),
        grains: forecast.grains.iter().map(grain).collect(),
    }
}
