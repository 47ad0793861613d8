//! Parses the secret of a notifier: a URL, then headers.

use http::{HeaderMap, HeaderName, HeaderValue};
use reqwest::Url;
use scrap_schema::kind::{NotifierService, NotifierSpec};

/// Where messages are sent. It has no `Debug`, because it contains tokens.
pub(super) struct Address {
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
}

impl Address {
    pub(super) fn parse(spec: &NotifierSpec, secret: &[u8]) -> Result<Self, String> {
        let name = &spec.secret;
        let text = String::from_utf8_lossy(secret);
        let mut lines = text
            .trim_start_matches('\u{feff}')
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty());
        let schemes = if spec.service == NotifierService::Mail {
            ["smtp", "smtps"]
        } else {
            ["http", "https"]
        };
        let url = lines.next().and_then(|line| Url::parse(line).ok());
        let url = url.filter(|url| url.has_host() && schemes.contains(&url.scheme()));
        let url = url.ok_or_else(|| {
            format!("secret {name} must begin with a URL such as {}", spec.service.example())
        })?;
        let header = |line: &str| {
            let (name, value) = line.split_once(':')?;
            Some((name.parse::<HeaderName>().ok()?, value.trim().parse::<HeaderValue>().ok()?))
        };
        let headers = lines.map(header).collect::<Option<HeaderMap>>();
        let headers = headers.ok_or_else(|| format!("the further lines of secret {name} must be headers such as `Authorization: Bearer TOKEN`"))?;
        Ok(Self { url, headers })
    }

    /// Returns a parameter of the URL.
    pub(super) fn parameter(&self, key: &str) -> Option<String> {
        self.url.query_pairs().find(|(name, _)| name == key).map(|(_, value)| value.into_owned())
    }
}
