//! `/livez` and `/readyz`: health checks for load balancers, in plain text. They contain no secrets and are never
//! forwarded.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_schema::unit::Span;

use crate::api::request::error::ApiResult;
use crate::api::request::input::Head;
use crate::api::request::state::Api;

/// Maximum time since this node was last up to date.
const FRESH: Span = Span::from_secs(10);

/// Reports that the process is running.
#[utoipa::path(get, path = "/livez", tag = "health",
    responses((status = 200, description = "The process is running", body = String, content_type = "text/plain")))]
pub(crate) async fn livez(head: Head) -> ApiResult {
    head.query(&[])?;
    Ok("ok\n".into_response())
}

/// Reports whether this node is ready for requests. With `leader`, it also has to lead the cluster.
#[utoipa::path(get, path = "/readyz", tag = "health",
    params(("leader" = Option<bool>, Query, description = "Ready only if this node leads")),
    responses(
        (status = 200, description = "Ready", body = String, content_type = "text/plain"),
        (status = 503, description = "Not ready, with the reason", body = String, content_type = "text/plain"),
    ))]
pub(crate) async fn readyz(api: Api, head: Head) -> ApiResult {
    let must_lead = head.query(&["leader"])?.flag("leader")?;
    Ok(match not_ready(&api, must_lead) {
        None => "ready\n".into_response(),
        Some(why) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")).into_response()
        }
    })
}

fn not_ready(api: &Api, must_lead: bool) -> Option<String> {
    let consensus = &api.daemon.consensus;
    let joined = api
        .read(|cluster| cluster.identity.is_some() && cluster.nodes.contains_key(&api.daemon.me));
    if !joined {
        return Some("this node is not a member of a cluster".to_owned());
    }
    match consensus.staleness() {
        None => return Some("this node has not been up to date since its start".to_owned()),
        Some(age) if age > FRESH => {
            return Some(format!("this node was last up to date {} ago", age.rounded()));
        }
        Some(_) => (),
    }
    let leads = consensus.leadership().borrow().is_leader;
    (must_lead && !leads).then(|| "this node is not the leader".to_owned())
}
