//! The cookie of a session. It contains an ordinary token, so every node can check it without a majority.

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use scrap_schema::problem::Code;
use scrap_schema::unit::Span;
use scrap_wire::dashboard::{Provenance, cookie};

use super::header_text::text;
use super::socket;
use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::trust::Caller;

/// With this prefix, browsers do not let other hosts of the domain set the cookie.
const NAME: &str = "__Host-scrap";

/// Moves the token of the cookie to the header `Authorization`, unless the request has one.
///
/// # Errors
/// If another page has sent the request.
pub(super) fn move_to_authorization(request: &mut Request) -> ApiResult<()> {
    let headers = request.headers();
    let is_remote = request.extensions().get() == Some(&Caller::Anonymous);
    let token = text(headers, header::COOKIE).and_then(|cookies| cookie(cookies, NAME));
    let token = token.filter(|_| is_remote && !headers.contains_key(header::AUTHORIZATION));
    let Some(token) = token else { return Ok(()) };
    let provenance = Provenance {
        origin: text(headers, header::ORIGIN),
        site: text(headers, HeaderName::from_static("sec-fetch-site")),
        can_change: !request.method().is_safe() || socket::is_wanted(request),
    };
    if !provenance.is_from(&format!("https://{}", text(headers, header::HOST).unwrap_or_default()))
    {
        let detail = "the cookie of the dashboard is only valid for requests of the dashboard";
        return Err(ApiError::new(Code::Forbidden, detail)
            .hint("send a token as `Authorization: Bearer scrap_…`. A reverse proxy has to pass on the header `Host`"));
    }
    if let Ok(mut value) = HeaderValue::from_str(&format!("Bearer {token}")) {
        value.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, value);
    }
    Ok(())
}

/// Returns a response that stores a token in the browser for this long.
pub(super) fn storing(token: &str, lifetime: Span) -> Response {
    let seconds = lifetime.ms() / 1000;
    let cookie =
        format!("{NAME}={token}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict");
    no_store((StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie)]))
}
