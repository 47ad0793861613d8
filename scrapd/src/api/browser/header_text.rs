//! Reads headers as text.

use axum::http::{HeaderMap, HeaderName};

/// Returns the value of a header, if it is text.
pub(super) fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}
