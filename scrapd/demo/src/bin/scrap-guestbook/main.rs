//! A small service to run as a grain: a web site with a guestbook. An entry is on disk before the client receives the
//! status 201. The service knows the cluster only from its environment variables.
#![forbid(unsafe_code)]

mod book;
mod site;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use book::{Book, GuestbookEntry};
use site::Site;

/// Maximum length of an entry, in bytes.
const ENTRY_MAX: usize = 4096;
/// Maximum size of a file of the site, in bytes.
const FILE_MAX: usize = 8 << 20;

/// The node and the epoch of this instance. Every response contains them, so that clients can distinguish two nodes.
#[derive(Clone)]
struct GuestbookInstance {
    node: String,
    epoch: String,
}

struct Service {
    book: Book,
    site: Site,
    place: GuestbookInstance,
}

/// A list of entries.
#[derive(Serialize)]
struct EntryList {
    /// Number of the newest entry, or 0 if there is none.
    newest: u64,
    entries: Vec<GuestbookEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// The first number in the list.
    #[serde(default)]
    from: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match serve().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Writes a line to the log of the grain.
fn log(line: &str) {
    use std::io::Write as _;
    // A closed log must not stop the service.
    let _ = writeln!(std::io::stderr(), "{line}");
}

async fn serve() -> anyhow::Result<()> {
    let setting = |name: &str| std::env::var(name).ok();
    let port: u16 = setting("PORT")
        .context("the environment variable PORT is missing")?
        .parse()
        .context("the environment variable PORT is not a port")?;
    let data = setting("SCRAP_DATA").map_or_else(|| PathBuf::from("."), PathBuf::from);
    let word = |name| setting(name).unwrap_or_default();
    let place = GuestbookInstance { node: word("SCRAP_NODE"), epoch: word("SCRAP_EPOCH") };
    let book = Book::open(&data.join("entries.jsonl"))?;
    let site = Site::open(data.join("site"))?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    let mut terminate = signal(SignalKind::terminate())?;
    log(&format!("guestbook on http://{address}, {} entries", book.newest()));
    let service = Arc::new(Service { book, site, place });
    axum::serve(listener, routes(service))
        .with_graceful_shutdown(async move {
            terminate.recv().await;
        })
        .await
        .context("the HTTP server failed")?;
    log("stopped cleanly");
    Ok(())
}

fn routes(service: Arc<Service>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/entries", get(list).post(add_entry))
        .route("/", get(show_front))
        .route("/{*path}", get(show).put(upload))
        .layer(DefaultBodyLimit::max(FILE_MAX))
        .layer(from_fn_with_state(service.place.clone(), add_instance_headers))
        .with_state(service)
}

async fn add_instance_headers(
    State(place): State<GuestbookInstance>,
    method: Method,
    uri: Uri,
    request: axum::extract::Request,
    next: Next,
) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [("x-scrap-node", &place.node), ("x-scrap-epoch", &place.epoch)] {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if response.status().is_server_error() {
        log(&format!("{method} {uri}: {}", response.status()));
    }
    response
}

/// Returns a response that consists of one sentence.
fn text_response(status: StatusCode, text: impl Into<String>) -> Response {
    (status, format!("{}\n", text.into())).into_response()
}

fn internal_error(error: &anyhow::Error) -> Response {
    log(&format!("error: {error:#}"));
    text_response(StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}"))
}

async fn list(State(service): State<Arc<Service>>, Query(query): Query<ListQuery>) -> Response {
    let entries = service.book.list(query.from);
    Json(EntryList { newest: service.book.newest(), entries }).into_response()
}

async fn add_entry(State(service): State<Arc<Service>>, body: Bytes) -> Response {
    let text = match std::str::from_utf8(&body) {
        Ok(text) if text.trim().is_empty() => {
            return text_response(StatusCode::BAD_REQUEST, "an entry must not be empty");
        }
        Ok(text) if text.len() > ENTRY_MAX => {
            let message = format!("an entry has at most {ENTRY_MAX} bytes");
            return text_response(StatusCode::PAYLOAD_TOO_LARGE, message);
        }
        Ok(text) => text.trim().to_owned(),
        Err(_) => return text_response(StatusCode::BAD_REQUEST, "an entry must be UTF-8"),
    };
    let (node, epoch) = (service.place.node.clone(), service.place.epoch.clone());
    let written = tokio::task::spawn_blocking(move || service.book.add(text, node, epoch)).await;
    match written.map_err(anyhow::Error::from).flatten() {
        Ok(entry) => (StatusCode::CREATED, Json(entry)).into_response(),
        Err(error) => internal_error(&error),
    }
}

async fn show_front(State(service): State<Arc<Service>>) -> Response {
    file(&service.site, "index.html")
}

async fn show(State(service): State<Arc<Service>>, Path(path): Path<String>) -> Response {
    file(&service.site, &path)
}

fn file(site: &Site, path: &str) -> Response {
    let Some(path) = site.path(path) else {
        return text_response(StatusCode::NOT_FOUND, "there is no such page");
    };
    match std::fs::read(&path) {
        Ok(bytes) => ([(CONTENT_TYPE, site::media_type(&path))], bytes).into_response(),
        Err(_) => text_response(
            StatusCode::NOT_FOUND,
            "there is no such page; upload it with `curl -T FILE http://ADDRESS/FILE`",
        ),
    }
}

async fn upload(
    State(service): State<Arc<Service>>,
    Path(path): Path<String>,
    body: Bytes,
) -> Response {
    let Some(path) = service.site.path(&path) else {
        let message = "a path consists of names with letters, digits, `.`, `-` and `_`, and no name begins with `.`";
        return text_response(StatusCode::BAD_REQUEST, message);
    };
    let written = tokio::task::spawn_blocking(move || site::write(&path, &body)).await;
    match written.map_err(anyhow::Error::from).flatten() {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => internal_error(&error),
    }
}

#[cfg(test)]
mod tests;
