//! Serves the pages of the manual, so that the links of hints work without the internet and without a majority.

use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use include_dir::{Dir, File};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

/// The directory `docs`. The program sets it, so that an edit of a page does not rebuild this library.
pub static MANUAL: OnceLock<Dir<'static>> = OnceLock::new();
const HEAD: &str = include_str!("manual.html");
/// A page runs no script, although it has the origin of the dashboard.
const POLICY: &str =
    "default-src 'none'; img-src 'self'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Returns the response for a path below `docs`.
pub(super) fn respond(path: &str) -> Response {
    let Some(file) = find(path.as_ref()) else { return StatusCode::NOT_FOUND.into_response() };
    let content = || file.contents().to_vec();
    let (kind, body) = match (path.rsplit('.').next(), file.contents_utf8()) {
        (Some("md"), Some(text)) => ("text/html; charset=utf-8", render(file.path(), text).into()),
        (Some("png"), _) => ("image/png", content()),
        (Some("svg"), _) => ("image/svg+xml", content()),
        _ => ("text/plain; charset=utf-8", content()),
    };
    let headers = [
        ("content-type", kind),
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
    ];
    (headers, body).into_response()
}

fn find(path: &Path) -> Option<&'static File<'static>> {
    MANUAL.get()?.get_file(path)
}

fn render(page: &Path, markdown: &str) -> String {
    let mut events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let mut rest = events.as_mut_slice();
    while let [event, later @ ..] = rest {
        if let Event::Start(Tag::Heading { id, .. }) = event {
            *id = Some(anchor(later).into());
        }
        rest = later;
    }
    // The daemon does not contain the other files of the repository.
    let mut is_dead = false;
    events.retain(|event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => {
            is_dead = !is_served(page, dest_url);
            !is_dead
        }
        Event::End(TagEnd::Link) => !is_dead,
        _ => true,
    });
    let mut text = HEAD.to_owned();
    html::push_html(&mut text, events.into_iter());
    text
}

/// Returns the anchor of the heading that these events continue, as GitHub and mdBook name it.
fn anchor(events: &[Event<'_>]) -> String {
    let heading = events.iter().take_while(|it| !matches!(it, Event::End(TagEnd::Heading(_))));
    let texts = heading.filter_map(|event| match event {
        Event::Text(text) | Event::Code(text) => Some(text.to_lowercase().replace(' ', "-")),
        _ => None,
    });
    texts.collect::<String>().replace(|it: char| !it.is_alphanumeric() && !"-_".contains(it), "")
}

fn is_served(page: &Path, link: &str) -> bool {
    let file = link.split('#').next().unwrap_or_default();
    let mut path = PathBuf::new();
    let is_inside = page.with_file_name(file).components().all(|part| match part {
        Component::ParentDir => path.pop(),
        _ => {
            path.push(part);
            true
        }
    });
    file.is_empty() || file.contains(':') || (is_inside && find(&path).is_some())
}
