//! Serves the pages of the manual, so that the links of hints work without the internet and without a majority.

use std::path::{Component, Path, PathBuf};

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use include_dir::{Dir, include_dir};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

static MANUAL: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../docs");
const HEAD: &str = include_str!("manual.html");
/// A page runs no script, although it has the origin of the dashboard.
const POLICY: &str =
    "default-src 'none'; img-src 'self'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Returns the response for a path below `docs`.
pub(super) fn respond(path: &str) -> Response {
    let Some(file) = MANUAL.get_file(path) else { return StatusCode::NOT_FOUND.into_response() };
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
    file.is_empty() || file.contains(':') || (is_inside && MANUAL.get_file(path).is_some())
}

#[cfg(test)]
mod tests {
    use scrap_schema::codes::FindingCode;

    use super::*;

    #[test]
    fn only_links_to_served_files_stay() {
        let markdown =
            "[a](../fence.md#x) [b](../../CHANGELOG.md) [c](https://example.org) [d](../examples)";
        let page = render(Path::new("reference/codes.md"), markdown);
        let links = r#"<a href="../fence.md#x">a</a> b <a href="https://example.org">c</a> d</p>"#;
        assert!(page.contains(links), "{page}");
    }

    #[test]
    fn sections_in_hints_have_their_anchors() {
        let words = FindingCode::TABLE.iter().flat_map(|row| row.3.split([' ', ';']));
        let links: Vec<_> =
            words.filter_map(|it| it.strip_prefix("docs/")?.split_once('#')).collect();
        assert!(!links.is_empty());
        for (page, anchor) in links {
            let markdown = MANUAL.get_file(page).unwrap().contents_utf8().unwrap();
            let has_anchor =
                render(Path::new(page), markdown).contains(&format!("id=\"{anchor}\""));
            assert!(has_anchor, "{page}#{anchor}");
        }
    }
}
