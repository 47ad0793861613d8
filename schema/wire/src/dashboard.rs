//! How the files of the dashboard are served, by nodes and by `scrapctl ui --files`.

/// The path of the dashboard.
pub const ROOT: &str = "/ui/";

/// Lets the page load nothing from elsewhere. The terminal needs inline styles.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'; \
                      base-uri 'none'; form-action 'none'";
/// The folder of the files whose names contain the hash of their content.
const ASSETS: &str = "assets/";

/// A file of the dashboard. It is compressed with gzip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DashboardFile {
    /// Its path in the folder `dist`.
    pub path: String,
    /// The headers of its response.
    pub headers: [(&'static str, &'static str); 6],
}

/// Returns the file for the path of a request, or `None` if the path is not one of the dashboard. Every screen has the
/// same file.
#[must_use]
pub fn file_for(path: &str) -> Option<DashboardFile> {
    let name = path.strip_prefix(ROOT)?;
    let is_asset = name.starts_with(ASSETS);
    let base = name.strip_prefix(ASSETS).unwrap_or(name);
    let is_plain = base.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    let (name, kind) = match base.rsplit_once('.').filter(|_| is_plain).map(|(_, end)| end) {
        Some("js") => (name, "text/javascript; charset=utf-8"),
        Some("css") => (name, "text/css; charset=utf-8"),
        Some("svg") => (name, "image/svg+xml"),
        Some("png") => (name, "image/png"),
        Some("webmanifest") => (name, "application/manifest+json"),
        Some("woff2") => (name, "font/woff2"),
        Some("txt") => (name, "text/plain; charset=utf-8"),
        _ if is_asset => return None,
        _ => ("index.html", "text/html; charset=utf-8"),
    };
    let headers = [
        ("content-type", kind),
        ("content-encoding", "gzip"),
        ("cache-control", if is_asset { "max-age=31536000, immutable" } else { "no-cache" }),
        ("content-security-policy", POLICY),
        ("referrer-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
    ];
    Some(DashboardFile { path: format!("{name}.gz"), headers })
}

/// Returns the path below `docs` for the path of a request, if it is one of the manual. It has no `..` and no escapes.
#[must_use]
pub fn manual_page(path: &str) -> Option<&str> {
    let page = path.strip_prefix(ROOT)?.strip_prefix("docs/")?;
    let is_plain = page.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_./".contains(&it));
    (is_plain && !page.contains("..")).then_some(page)
}

/// Returns the value of a cookie in a header `Cookie`.
#[must_use]
pub fn cookie<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    header.split(';').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// The headers with which a browser states where a request comes from.
#[derive(Debug, Clone, Copy, Default)]
pub struct Provenance<'a> {
    /// `Origin`.
    pub origin: Option<&'a str>,
    /// `Sec-Fetch-Site`.
    pub site: Option<&'a str>,
    /// Whether the request can change anything: it is no `GET`, or it opens a WebSocket.
    pub can_change: bool,
}

impl Provenance<'_> {
    /// Returns whether the request comes from the page with this origin, or from the user. `SameSite` does not ensure
    /// this, because grains can have names in the same domain, and ports of the same address.
    #[must_use]
    pub fn is_from(&self, own: &str) -> bool {
        let is_own = self.origin.map_or(!self.can_change, |it| it.eq_ignore_ascii_case(own));
        is_own && matches!(self.site, None | Some("same-origin" | "none"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_select_only_files_of_the_bundle() {
        for (path, file) in [
            ("/ui/", Some("index.html.gz")),
            ("/ui/grains/web/files/app.js", Some("index.html.gz")),
            ("/ui/../secret.txt", Some("index.html.gz")),
            ("/ui/licenses.txt", Some("licenses.txt.gz")),
            ("/ui/manifest.webmanifest", Some("manifest.webmanifest.gz")),
            ("/ui/assets/index-B_1.js", Some("assets/index-B_1.js.gz")),
            ("/ui/assets/../../a.js", None),
            ("/v1/grains", None),
        ] {
            assert_eq!(file_for(path).map(|it| it.path).as_deref(), file, "{path}");
        }
    }

    #[test]
    fn paths_of_the_manual_cannot_leave_it() {
        assert_eq!(manual_page("/ui/docs/reference/codes.md"), Some("reference/codes.md"));
        for path in
            ["/ui/docs/../../v1/grains", "/ui/docs/%2e%2e/a", "/ui/grains", "/docs/fence.md"]
        {
            assert_eq!(manual_page(path), None, "{path}");
        }
    }

    #[test]
    fn only_requests_of_the_own_page_are_accepted() {
        const OWN: &str = "https://ada.example.org:7272";
        for (origin, site, can_change, is_accepted) in [
            (Some(OWN), Some("same-origin"), true, true),
            (None, Some("none"), false, true),
            (None, None, false, true),
            (None, None, true, false),
            (None, Some("same-site"), false, false),
            (Some("https://ada.example.org"), None, true, false),
            (Some("null"), None, false, false),
        ] {
            let request = Provenance { origin, site, can_change };
            assert_eq!(request.is_from(OWN), is_accepted, "{request:?}");
        }
    }
}
