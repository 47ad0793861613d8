//! Serves the files of the dashboard. They are public, and count against no limit for requests.

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use include_dir::{Dir, include_dir};
use scrap_wire::dashboard::{ROOT, file_for, manual_page};

use super::header_text::text;
use crate::trust::Caller;

/// The result of `make ui`.
static BUNDLE: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/ui/dist");

/// Returns the response to a request for the dashboard, or `None` for any other request.
pub(super) fn respond(request: &Request) -> Option<Response> {
    let path = request.uri().path();
    let wants_page =
        text(request.headers(), header::ACCEPT).is_some_and(|it| it.contains("text/html"));
    let is_entrance = (path == "/" && wants_page) || path == "/ui";
    if !matches!(*request.method(), Method::GET | Method::HEAD)
        || !(is_entrance || path.starts_with(ROOT))
    {
        return None;
    }
    if request.extensions().get() == Some(&Caller::Plaintext) {
        let host =
            text(request.headers(), header::HOST)?.parse::<axum::http::uri::Authority>().ok()?;
        return Some(Redirect::temporary(&format!("https://{host}{ROOT}")).into_response());
    }
    if is_entrance {
        return Some(Redirect::temporary(ROOT).into_response());
    }
    if let Some(page) = manual_page(path) {
        return Some(super::manual::respond(page));
    }
    let found = file_for(path)
        .and_then(|file| Some((file.headers, BUNDLE.get_file(&file.path)?.contents())));
    Some(found.map_or_else(|| StatusCode::NOT_FOUND.into_response(), |file| file.into_response()))
}
