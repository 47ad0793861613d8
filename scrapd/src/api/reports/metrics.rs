//! `/metrics`: the state of this node in the text format of Prometheus. The leader adds the state of the cluster.
//! Except for a few counters, everything is calculated for each request.

mod availability;
mod backups;
mod cluster;
mod exposition;
mod forecast;
mod node;
mod notifiers;
mod routes;
mod shared;
mod streams;
mod sync;

use axum::http::header;
use axum::response::IntoResponse as _;

use crate::api::request::error::ApiResult;
use crate::api::request::input::Head;
use crate::api::request::state::Api;
use exposition::Exposition;

/// The content type of the format.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the metrics of this node. The leader adds those of the whole cluster.
#[utoipa::path(get, path = "/metrics", tag = "health",
    responses((status = 200, description = "Metrics in the text format of Prometheus", body = String, content_type = "text/plain")))]
pub(crate) async fn metrics(api: Api, head: Head) -> ApiResult {
    head.query(&[])?;
    let mut metrics = Exposition::default();
    node::add(&mut metrics, &api.daemon, api.node_name().as_str());
    let forecasts = super::forecast::recent(&api).await;
    streams::add(&mut metrics, &api.daemon);
    api.with_view_input(|input| {
        // A leader without a majority does not receive the reports of the other nodes.
        if input.raft.leader == Some(api.daemon.me) {
            cluster::add(&mut metrics, input);
            forecast::add(&mut metrics, &forecasts);
            notifiers::add(&mut metrics, input.cluster);
            routes::add(&mut metrics, input);
        }
    });
    Ok(([(header::CONTENT_TYPE, TEXT)], metrics.into_text()).into_response())
}
