//! Assigns an id to every request and logs the result.
//!
//! A panic ends the daemon (see `logging`), because its state in memory may be inconsistent afterwards.

use axum::Json;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use scrap_schema::problem::{Code, Problem};
use tracing::Instrument;

use crate::api::access::authorization;
use crate::api::access::forwarded_identity::HEADER_HOP;
use crate::api::request::error::{ApiError, ApiResult, PROBLEM_JSON};
use crate::trust::Caller;

/// Header with the id of a request. Log lines contain the same id.
pub(crate) const HEADER_REQUEST_ID: &str = "x-request-id";

/// Maximum number of characters of a problem's detail in the log.
const DETAIL_MAX: usize = 500;

/// Assigns the request id, handles the request and logs the result.
pub(crate) async fn trace_request(mut request: Request, next: Next) -> Response {
    let id = request_id(&request);
    if let Ok(value) = HeaderValue::from_str(&id) {
        request.headers_mut().insert(HEADER_REQUEST_ID, value);
    }
    let span = tracing::info_span!(
        "request",
        id,
        method = %request.method(),
        path = truncated_path(request.uri()),
    );
    let (method, is_health_check) =
        (request.method().clone(), authorization::is_health_check(&request));
    let response = async {
        let response = next.run(request).await;
        log(&method, is_health_check, &response);
        response
    };
    add_request_id(response.instrument(span).await, &id)
}

/// Returns the beginning of a path for the log, because clients choose its length.
fn truncated_path(uri: &Uri) -> String {
    uri.path().chars().take(120).collect()
}

/// Returns the id that another node assigned before it forwarded the request, or a new one.
fn request_id(request: &Request) -> String {
    let headers = request.headers();
    let from_node = request.extensions().get::<Caller>().is_some_and(|it| it.node().is_some());
    let hops = from_node && headers.contains_key(HEADER_HOP);
    let given = headers.get(HEADER_REQUEST_ID).filter(|_| hops);
    let given = given.and_then(|id| id.to_str().ok()).filter(|id| id.len() <= 64);
    given.map_or_else(|| uuid::Uuid::now_v7().to_string(), str::to_owned)
}

/// Logs the result of a request. Rejected health checks, unauthenticated requests and requests above a rate limit are
/// logged only at level `debug`, so that clients cannot fill the log. The audit log counts rejected unauthenticated
/// requests.
fn log(method: &Method, is_health_check: bool, response: &Response) {
    let status = response.status().as_u16();
    let problem = response.extensions().get::<Problem>();
    // The detail may contain text from the client.
    let detail: String =
        problem.map(|it| it.detail.chars().take(DETAIL_MAX).collect()).unwrap_or_default();
    match problem {
        Some(problem) if problem.code == Code::Internal => {
            tracing::error!(status, detail = problem.detail, "request failed");
        }
        Some(problem)
            if is_health_check
                || matches!(problem.code, Code::Unauthenticated | Code::TooManyRequests) =>
        {
            tracing::debug!(status, code = %problem.code, detail, "request refused");
        }
        Some(problem) => {
            tracing::info!(status, code = %problem.code, detail, "request refused");
        }
        None if *method == Method::GET => tracing::debug!(status, "request answered"),
        None => tracing::info!(status, "request answered"),
    }
}

/// Adds the request id to the response headers and, if the response is a problem, to its body.
fn add_request_id(mut response: Response, id: &str) -> Response {
    if let Some(mut problem) = response.extensions_mut().remove::<Problem>() {
        problem.request_id = Some(id.to_owned());
        let body = Json(&problem).into_response().into_body();
        *response.body_mut() = body;
        let headers = response.headers_mut();
        headers.remove(header::CONTENT_LENGTH);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    }
    if let Ok(value) = HeaderValue::from_str(id) {
        response.headers_mut().insert(HEADER_REQUEST_ID, value);
    }
    response
}

/// Rejects requests for unknown paths. Clients without a role get another error, so they cannot find out which paths
/// exist.
pub(crate) async fn not_found(uri: Uri, request: Request) -> ApiResult {
    authorization::check_may_list_endpoints(&request)?;
    let detail = format!("the API has no endpoint `{}`", truncated_path(&uri));
    Err(ApiError::new(Code::NotFound, detail).hint("GET /v1/openapi.json lists all endpoints"))
}

/// Rejects requests with a method that the endpoint does not support.
pub(crate) async fn method_not_allowed(method: Method, uri: Uri, request: Request) -> ApiResult {
    authorization::check_may_list_endpoints(&request)?;
    let detail = format!("`{}` does not support the method {method}", truncated_path(&uri));
    Err(ApiError::new(Code::MethodNotAllowed, detail)
        .hint("the header Allow lists the supported methods"))
}
