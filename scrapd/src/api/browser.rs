//! What a browser needs in front of the API: the files of the dashboard, a cookie instead of the header
//! `Authorization`, WebSockets, and compression (`docs/decisions/0049-dashboard.md`).
//!
//! **Invariant:** each request of a browser passes the same authentication and authorization as any other.

mod cookie;
mod files;
mod header_text;
pub(super) mod manual;
pub(super) mod passkeys;
pub(super) mod session;
mod socket;
pub(super) mod visit;

use std::io::Write as _;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;

use self::header_text::text;
use super::request::error::{ApiError, ApiResult};

/// Sizes of the JSON responses that are compressed, in bytes.
const COMPRESSED: std::ops::Range<u64> = 1_400..16 << 20;

/// Middleware in front of the routing, because a WebSocket changes the method of its request.
pub(super) async fn translate(mut request: Request, next: Next) -> ApiResult {
    if let Some(response) = files::respond(&request) {
        return Ok(response);
    }
    cookie::move_to_authorization(&mut request)?;
    if socket::is_wanted(&request) {
        return socket::bridge(request, next).await;
    }
    let is_download = request.uri().path().ends_with("/download");
    let accepted = text(request.headers(), header::ACCEPT_ENCODING).unwrap_or_default();
    let accepts_gzip = accepted.split(',').any(|coding| coding.trim() == "gzip");
    let mut response = next.run(request).await;
    // Files and logs of grains must never run as a page of this origin.
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'"));
    if is_download {
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    if accepts_gzip && is_compressible(&response) { compress(response).await } else { Ok(response) }
}

/// Returns whether a response is JSON of a suitable size. Those with secrets forbid caching, and their size must not
/// depend on their content.
fn is_compressible(response: &Response) -> bool {
    let headers = response.headers();
    let stated = text(headers, header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
    text(headers, header::CONTENT_TYPE) == Some("application/json")
        && text(headers, header::CACHE_CONTROL) != Some("no-store")
        && response.body().size_hint().exact().or(stated).is_some_and(|it| COMPRESSED.contains(&it))
}

async fn compress(response: Response) -> ApiResult {
    let (mut parts, body) = response.into_parts();
    let plain = axum::body::to_bytes(body, usize::MAX).await;
    let plain = plain
        .map_err(|_| ApiError::unknown_outcome("the response of another node is incomplete"))?;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(4));
    let packed = encoder.write_all(&plain).and_then(|()| encoder.finish());
    let packed = packed.map_err(|error| ApiError::internal(error.to_string()))?;
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    Ok(Response::from_parts(parts, Body::from(packed)))
}
