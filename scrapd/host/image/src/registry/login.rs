//! The logins of a secret, and the address that gets each of them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scrap_schema::image::DEFAULT_REGISTRY;
use serde::Deserialize;

/// The logins for a pull. Each has the form `user:password`.
#[derive(Clone, Default)]
pub enum Logins {
    /// There is no secret.
    #[default]
    None,
    /// A login that names no host. The last address of the registry gets it.
    Plain(String),
    /// A login that names no host, and can be meant for another registry. No address gets it.
    Ambiguous,
    /// Logins by host and port.
    ByHost(BTreeMap<String, String>),
}

/// Docker's `config.json`.
#[derive(Deserialize)]
struct Config {
    auths: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct Entry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
}

impl Entry {
    fn login(self) -> Option<String> {
        let encoded = self.auth.and_then(|it| String::from_utf8(STANDARD.decode(it).ok()?).ok());
        let encoded = encoded.filter(|it| it.contains(':'));
        encoded.or_else(|| Some(format!("{}:{}", self.username?, self.password?)))
    }
}

impl Logins {
    /// Parses `user:password` or Docker's `config.json`. Returns `None` if the text contains no login.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim_start_matches('\u{feff}');
        // A damaged file must not count as a plain login, because it has the passwords of several hosts.
        if !text.trim_start().starts_with('{') && !text.contains("auths\"") {
            let login = text.trim_end_matches(['\r', '\n']);
            return login.contains(':').then(|| Self::Plain(login.to_owned()));
        }
        let mut logins = BTreeMap::new();
        for (address, entry) in serde_json::from_str::<Config>(text).ok()?.auths {
            if let Some(login) = entry.login() {
                logins.entry(host_of(&address)).or_insert(login);
            }
        }
        (!logins.is_empty()).then_some(Self::ByHost(logins))
    }

    /// Returns the login for a base URL, or a hint that explains why there is none.
    pub(super) fn select(&self, base: &str, is_last: bool) -> Result<String, String> {
        let host = host_of(base);
        let example = format!(r#"{{"auths": {{"{host}": {{"username": "…", "password": "…"}}}}}}"#);
        match self {
            Self::Plain(login) if is_last => Ok(login.clone()),
            Self::None | Self::Plain(_) => {
                Err("a private image needs a login: `--pull-secret`, or `app.pullSecret`".into())
            }
            Self::Ambiguous => Err(format!(
                "the login was not sent, because its secret is also used with another registry and names no host: store it as {example}"
            )),
            Self::ByHost(logins) => logins.get(&host).cloned().ok_or_else(|| {
                format!("a private image needs a login for this host in the secret: {example}")
            }),
        }
    }
}

/// Returns the host of a URL or of a key of `auths`, with its port unless that is the one of HTTPS.
fn host_of(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = rest.split('/').next().unwrap_or_default().to_lowercase();
    match host.strip_suffix(":443").unwrap_or(&host) {
        "index.docker.io" | "registry-1.docker.io" => DEFAULT_REGISTRY.to_owned(),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_of_a_docker_config_is_selected_by_host_and_port() {
        let config = r#"{"credsStore": "x", "auths": {
            "https://index.docker.io/v1/": {"auth": "aHViOmE6Yg=="},
            "https://index.docker.io/v1/access-token": {"auth": "eDp5"},
            "GHCR.io": {"username": "ana", "password": "c"},
            "nas.home:5000": {"auth": "", "username": "nas", "password": "d"},
            "quay.io": {}}}"#;
        let logins = Logins::parse(config).unwrap();
        for (base, expected) in [
            ("https://registry-1.docker.io", Some("hub:a:b")),
            ("https://ghcr.io:443/", Some("ana:c")),
            ("http://nas.home:5000", Some("nas:d")),
            ("https://nas.home", None),
            ("https://ghcr.io.example.org", None),
            ("https://mirror.example.org/ghcr.io", None),
            ("https://quay.io", None),
        ] {
            assert_eq!(logins.select(base, true).ok().as_deref(), expected, "{base}");
        }
    }

    #[test]
    fn only_user_and_password_are_a_plain_login() {
        for (text, expected) in [
            ("ana:se:cret\n", Some("ana:se:cret")),
            ("_json_key:{\"a\": 1}", Some("_json_key:{\"a\": 1}")),
            ("token", None),
            (r#" {"auths": {"ghcr.io": {"auth": "eDp5"}"#, None),
            (r#"'{"auths": {"ghcr.io": {"auth": "eDp5"}}}'"#, None),
        ] {
            let login = Logins::parse(text).map(|it| it.select("https://a.test", true).unwrap());
            assert_eq!(login.as_deref(), expected, "{text}");
        }
    }
}
