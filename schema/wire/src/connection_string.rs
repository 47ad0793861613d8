//! Connection strings and tokens, with which other machines connect to a cluster. Texts and clients, no I/O.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use reqwest::ClientBuilder;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use ring::digest::{SHA256, digest};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use scrap_schema::access::Role;
use scrap_schema::id::Name;
use secrecy::{ExposeSecret as _, SecretString};
use thiserror::Error;

use crate::{client, name, node_url, tls_config};

/// Prefix of every token, so that programs that search texts for secrets can find it.
const TOKEN: &str = "scrap";
/// Prefix of every connection string. No character of a connection string is special in a shell.
const PREFIX: &str = "scrap1/";
/// Replaces the token in the connection string of a user who still has to log in.
const LOGIN: &str = "login";
/// Maximum length of a connection string.
const LENGTH_MAX: usize = 16 << 10;
/// Length of a secret in bytes.
const SECRET: usize = 32;

/// Error for a text that is not a token or not a connection string. It never contains the text, which can be a secret.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct InvalidConnectionString(pub &'static str);

/// A token, with which a client authenticates: `scrap_ROLE_NAME_SECRET`.
#[derive(Clone)]
pub struct Token {
    /// Role of the client. The cluster stores the role, too. Here it informs people who find a token.
    pub role: Role,
    /// Name of the token.
    pub name: Name,
    secret: SecretString,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOKEN}_{}_{}_…", self.role, self.name)
    }
}

impl Token {
    /// Creates a token with a random secret.
    ///
    /// # Errors
    /// Returns an error if the system provides no random numbers.
    pub fn generate(role: Role, name: Name) -> Result<Self, getrandom::Error> {
        let mut bytes = [0; SECRET];
        getrandom::fill(&mut bytes)?;
        let secret: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { role, name, secret: secret.into() })
    }

    /// Returns the secret, for hashing and comparing. It must never be stored.
    #[must_use]
    pub fn secret(&self) -> &str {
        self.secret.expose_secret()
    }

    /// Returns the whole token. This text is sufficient to authenticate.
    #[must_use]
    pub fn expose_secret(&self) -> String {
        format!("{TOKEN}_{}_{}_{}", self.role, self.name, self.secret())
    }
}

impl FromStr for Token {
    type Err = InvalidConnectionString;

    fn from_str(text: &str) -> Result<Self, InvalidConnectionString> {
        let invalid_token =
            InvalidConnectionString("the token is invalid: tokens look like scrap_viewer_NAME_…");
        let mut parts = text.splitn(4, '_');
        let [Some(TOKEN), Some(role), Some(name), Some(secret)] =
            [parts.next(), parts.next(), parts.next(), parts.next()]
        else {
            return Err(invalid_token);
        };
        let hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if secret.len() != 2 * SECRET || !secret.bytes().all(hex) {
            return Err(InvalidConnectionString("a part of the token is missing: copy all of it"));
        }
        let role = role.parse().map_err(|_| invalid_token.clone())?;
        let name = name.parse().map_err(|_| invalid_token)?;
        Ok(Self { role, name, secret: secret.to_owned().into() })
    }
}

/// A connection string: everything that another machine needs to connect to a cluster, in one line.
/// The format is `scrap1/CLUSTER/SERVERS/AUTHORITIES/TOKEN`, or with `login` in place of the token.
#[derive(Debug, Clone)]
pub struct ConnectionString {
    /// Name of the cluster.
    pub cluster: Name,
    /// Addresses of nodes, `address:port`.
    pub servers: Vec<String>,
    /// The token. `None` if the user has to log in first.
    pub token: Option<Token>,
    /// Certificates of the cluster's CA.
    authorities: Vec<CertificateDer<'static>>,
}

impl ConnectionString {
    /// Creates the connection string of a cluster with these CA certificates (PEM).
    ///
    /// # Errors
    /// Returns an error if there is no certificate, or if one cannot be read.
    pub fn new(
        cluster: Name,
        servers: Vec<String>,
        authorities: &str,
        token: Option<Token>,
    ) -> Result<Self, InvalidConnectionString> {
        let authorities = CertificateDer::pem_slice_iter(authorities.as_bytes());
        let authorities: Vec<_> = authorities.collect::<Result<_, _>>().map_err(|_| {
            InvalidConnectionString("the CA certificate of the cluster cannot be read")
        })?;
        if authorities.is_empty() {
            return Err(InvalidConnectionString("the cluster has no CA certificate"));
        }
        Ok(Self { cluster, servers, token, authorities })
    }

    /// Returns the whole line. If it contains a token, this text is sufficient to authenticate.
    #[must_use]
    pub fn expose_secret(&self) -> String {
        let servers: Vec<String> =
            self.servers.iter().map(|server| server.replace(['[', ']'], "")).collect();
        let authorities: Vec<String> =
            self.authorities.iter().map(|it| BASE64.encode(it)).collect();
        let token = self.token.as_ref().map_or_else(|| LOGIN.to_owned(), Token::expose_secret);
        let cluster = &self.cluster;
        format!("{PREFIX}{cluster}/{}/{}/{token}", servers.join(","), authorities.join(","))
    }

    /// Returns whether a text begins like a connection string.
    #[must_use]
    pub fn has_prefix(text: &str) -> bool {
        text.starts_with(PREFIX)
    }

    /// Returns the SHA-256 fingerprint of the cluster's first CA certificate, so that people can compare it. The format
    /// is that of `openssl x509 -fingerprint -sha256`.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let first = self.authorities.first().map_or(&[][..], |first| first.as_ref());
        let bytes = digest(&SHA256, first);
        bytes.as_ref().iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
    }

    /// Creates an HTTP client that connects only to nodes of this cluster and authenticates with the token. [`client_for_server`]
    /// adapts it to a server.
    ///
    /// # Errors
    /// Returns an error if TLS cannot be set up with the certificates of the connection string.
    pub fn client(&self) -> Result<ClientBuilder, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for authority in &self.authorities {
            roots.add(authority.clone())?;
        }
        let mut headers = HeaderMap::new();
        let shown = self.token.as_ref().map(|token| format!("Bearer {}", token.expose_secret()));
        if let Some(Ok(mut shown)) = shown.map(|shown| HeaderValue::from_str(&shown)) {
            shown.set_sensitive(true);
            headers.insert(AUTHORIZATION, shown);
        }
        Ok(client(tls_config(roots)?).default_headers(headers))
    }
}

impl FromStr for ConnectionString {
    type Err = InvalidConnectionString;

    fn from_str(text: &str) -> Result<Self, InvalidConnectionString> {
        let Some(body) = text.trim().strip_prefix(PREFIX) else {
            return Err(InvalidConnectionString("it does not begin with `scrap1/`"));
        };
        let damaged =
            InvalidConnectionString("a part of it is missing or changed: copy the whole line");
        if body.len() > LENGTH_MAX {
            return Err(damaged);
        }
        let parts: Vec<&str> = body.split('/').collect();
        let [cluster, servers, authorities, token] = parts.as_slice() else {
            return Err(damaged);
        };
        let servers: Option<Vec<String>> = servers.split(',').map(server).collect();
        let authority = |text| BASE64.decode(text).ok().filter(|it| !it.is_empty());
        let authorities: Option<Vec<Vec<u8>>> = authorities.split(',').map(authority).collect();
        let (Ok(cluster), Some(servers), Some(authorities)) =
            (cluster.parse(), servers, authorities)
        else {
            return Err(damaged);
        };
        let authorities = authorities.into_iter().map(CertificateDer::from).collect();
        let token = if *token == LOGIN { None } else { Some(token.parse()?) };
        Ok(Self { cluster, servers, token, authorities })
    }
}

/// Parses `address:port`, and adds the brackets that an IPv6 address needs in a URL.
fn server(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    let inside = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = inside.unwrap_or(host);
    // A host name, or an IPv6 address with its interface.
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
    match host.parse::<std::net::Ipv6Addr>() {
        Ok(_) => Some(format!("[{host}]:{port}")),
        Err(_) => (!host.is_empty() && host.bytes().all(plain)).then(|| format!("{host}:{port}")),
    }
}

/// Returns the client for a server that the user has named, and the beginning of its URLs. The server must be a node of
/// the cluster; it does not matter which one.
pub fn client_for_server(client: ClientBuilder, host: &str, port: u16) -> (ClientBuilder, String) {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let address = bare.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port).to_string());
    match address.and_then(|address| node_url(None, &address)) {
        Some(url) => (client, url),
        None => {
            (client.dns_resolver(name::FixedHostResolver(host.to_owned())), name::base_url(port))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n";

    fn pass() -> ConnectionString {
        let token = Token::generate(Role::Viewer, "my-laptop".parse().unwrap()).unwrap();
        let servers = vec!["10.0.0.1:7272".to_owned(), "[fd00::1]:7272".to_owned()];
        ConnectionString::new("home".parse().unwrap(), servers, PEM, Some(token)).unwrap()
    }

    #[test]
    fn token_round_trips_and_hides_its_secret() {
        let token = pass().token.unwrap();
        let text = token.expose_secret();
        assert!(text.starts_with("scrap_viewer_my-laptop_"), "{text}");
        let back: Token = text.parse().unwrap();
        assert_eq!(
            (back.role, &back.name, back.secret()),
            (token.role, &token.name, token.secret())
        );
        for shown in [format!("{token:?}"), format!("{:?}", pass())] {
            assert!(!shown.contains(token.secret()), "{shown}");
        }
        let (cut, loud) = (&text[..text.len() - 1], text.to_uppercase());
        for bad in ["", "scrap", "scrap_viewer_x", cut, &loud, "scrap_root_x_00", "Bearer x"] {
            let error = bad.parse::<Token>().unwrap_err().to_string();
            assert!(bad.len() < 8 || !error.contains(bad), "{error}");
        }
    }

    #[test]
    fn connection_string_round_trips_and_rejects_truncation() {
        for pass in [pass(), ConnectionString { token: None, ..pass() }] {
            let text = pass.expose_secret();
            assert!(ConnectionString::has_prefix(&text) && !text.contains(char::is_whitespace));
            let back: ConnectionString = format!(" {text}\n").parse().unwrap();
            assert_eq!((back.expose_secret(), &back.servers), (text.clone(), &pass.servers));
            assert_eq!(back.fingerprint().len(), 95);
            for length in 0..text.len() {
                assert!(text[..length].parse::<ConnectionString>().is_err(), "{length}");
            }
        }
    }

    #[test]
    fn servers_are_reached_by_address_and_by_name() {
        let url = |host| client_for_server(crate::plain_client(), host, 7272).1;
        assert_eq!(url("10.0.0.1"), "https://v4-a000001.any.scrap.internal:7272");
        assert!(url("[fd00::1]").starts_with("https://v6-fd00"));
        assert_eq!(url("ada.lan"), "https://called.any.scrap.internal:7272");
    }
}
