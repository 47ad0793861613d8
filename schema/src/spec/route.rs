//! The names under which the proxy serves a grain, and the settings of the proxy.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::network::bad_address;
use super::{Cidr, GrainSpec, Ingress, Protocol};
use crate::id::Name;
use crate::text::{InvalidText, as_text, display_as_serialized};
use crate::unit::Span;

/// The service of the proxy's application that gets the routes.
pub const PROXY_SERVICE: &str = "traefik";
/// The port of a name of the proxy itself. It stands for the API port of the proxy's node, which serves the dashboard.
pub const DASHBOARD_PORT: u16 = 7272;
/// The domain under which grains find each other.
pub const GRAIN_DOMAIN: &str = "grain.internal";
/// Let's Encrypt allows five failed orders for each name and hour.
pub const RETRY_AFTER: Span = Span::from_secs(15 * 60);

/// A DNS name with at least two labels, in small letters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(String);

impl HostName {
    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether this is the domain or a name below it.
    #[must_use]
    pub fn is_in(&self, domain: &str) -> bool {
        self.0.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for HostName {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && label.trim_matches('-') == label
        };
        let name = Self(text.to_ascii_lowercase());
        let last = text.rsplit('.').next().unwrap_or_default();
        let reason = if !text.is_ascii() {
            "write its ASCII form, whose labels begin with `xn--`"
        } else if text.contains(['/', ':']) {
            "write only the name, without `https://`, a port or a path"
        } else if text.contains('*') {
            "write one name without `*`"
        } else if text.len() > 253 || !text.split('.').all(is_label) {
            "use letters, digits and `-` between the dots, as in `photos.example.org`"
        } else if last == text || last.bytes().all(|byte| byte.is_ascii_digit()) {
            "write a name with a domain, such as `photos.example.org`"
        } else if [GRAIN_DOMAIN, "scrap.internal", "localhost"].iter().any(|it| name.is_in(it)) {
            "this domain is reserved, so use another one"
        } else {
            return Ok(name);
        };
        Err(bad_address(text, "a host name", reason))
    }
}
as_text!(HostName, "A DNS name.", "photos.example.org");

/// How the proxy connects to a grain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Scheme {
    /// HTTP, including WebSockets.
    #[default]
    Http,
    /// HTTP with TLS. The proxy does not verify the certificate of the grain.
    Https,
    /// HTTP/2 without TLS, as gRPC needs it.
    H2c,
    /// Any protocol. Clients use TLS on port 443, which the proxy ends.
    Tcp,
    /// The TLS connections of clients to port 443, unchanged. The grain has the certificate.
    Passthrough,
    /// Only the HTTP-01 challenges, for a grain that orders its own certificate.
    Acme,
}
display_as_serialized!(Scheme);

impl Scheme {
    /// Returns whether the proxy forwards the HTTP requests of users.
    #[must_use]
    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https | Self::H2c)
    }
}

/// Settings of the proxy. `scrapctl proxy create` writes this block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct ProxySpec {
    /// Your domains. Grains resolve the names in them to the proxy. With `acme.dns`, each gets a wildcard certificate.
    pub domains: Vec<HostName>,
    /// How the proxy orders certificates. Without this block, it orders none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<Acme>,
    /// Secrets with certificates of your own: each has the chain and the private key as PEM.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Name>,
    /// Networks that count as local in addition to that of the node, such as a VPN.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local: Vec<Cidr>,
    /// Addresses that do not count as local, such as a tunnel from the internet. The router never does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_local: Vec<Cidr>,
}

/// How certificates are ordered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct Acme {
    /// Contact address for the certificate authority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// URL of the directory of an ACME server. The default is Let's Encrypt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// A secret with the root certificate that `server` uses for HTTPS, as PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_root: Option<Name>,
    /// Time after which a failed order is repeated. It grows, up to a day. The default is 15m.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<Span>,
    /// Proves the names in `domains` by DNS-01. All other names use HTTP-01.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsChallenge>,
}

/// Access to the DNS provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct DnsChallenge {
    /// The code of the provider in Traefik, such as `cloudflare`.
    pub provider: String,
    /// For each variable of the provider, such as `CF_DNS_API_TOKEN`, the secret with its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, Name>,
    /// Public name servers with their port, such as `9.9.9.9:53`. A local one can hide the records of the challenge.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub resolvers: Vec<SocketAddr>,
}

impl ProxySpec {
    /// Returns the secrets that these settings name.
    pub fn secrets(&self) -> impl Iterator<Item = &Name> {
        let of_acme = self.acme.iter().flat_map(|acme| {
            acme.server_root.iter().chain(acme.dns.iter().flat_map(|dns| dns.secrets.values()))
        });
        self.certificates.iter().chain(of_acme)
    }

    /// Returns whether a name is in one of the domains.
    #[must_use]
    pub fn has_domain_of(&self, host: &HostName) -> bool {
        self.domains.iter().any(|domain| host.is_in(domain.as_str()))
    }

    /// Returns the domain whose wildcard certificate covers a name.
    #[must_use]
    pub fn wildcard_of(&self, host: &HostName) -> Option<&HostName> {
        self.acme.as_ref()?.dns.as_ref()?;
        let parent = host.0.split_once('.')?.1;
        self.domains.iter().find(|domain| *domain == host || domain.0 == parent)
    }

    /// Returns the first pause after a failed order.
    #[must_use]
    pub fn retry_after(&self) -> Span {
        self.acme.as_ref().and_then(|acme| acme.retry_after).unwrap_or(RETRY_AFTER)
    }
}

impl Ingress {
    /// Returns a rule that lets the proxy serve a port under a name, to the local network.
    #[must_use]
    pub fn route(port: u16, host: HostName) -> Self {
        Self { from: None, host: Some(host), ..Self::tcp_port(port) }
    }

    /// Returns this rule without its name. `None`: it allows nothing else.
    fn without_host(&self) -> Option<Self> {
        let (port, ports, protocol, from) = (self.port, self.ports, self.protocol, self.from?);
        Some(Self { port, ports, protocol, from: Some(from), ..Self::tcp_port(0) })
    }

    /// Returns a rule that opens a TCP port to all machines.
    #[must_use]
    pub fn tcp_port(port: u16) -> Self {
        Self {
            port: Some(port),
            ports: None,
            protocol: Protocol::Tcp,
            from: Some(super::Peers::Any),
            host: None,
            public: false,
            scheme: Scheme::Http,
            tls: true,
            auth: None,
            auth_path: None,
            proxy_protocol: false,
        }
    }
}

impl GrainSpec {
    /// Returns the names of the grain.
    pub fn hosts(&self) -> impl Iterator<Item = &HostName> {
        self.program().ingress.iter().filter_map(|rule| rule.host.as_ref())
    }

    /// Returns the rule with the name of the dashboard, if this is the proxy.
    #[must_use]
    pub fn dashboard(&self) -> Option<&Ingress> {
        let program = self.program();
        program.proxy.as_ref().and_then(|_| program.ingress.iter().find(|it| it.host.is_some()))
    }

    /// Removes the names that match. A port stays open only if its rule has `from`.
    pub fn remove_hosts(&mut self, matches: impl Fn(&HostName) -> bool) {
        let kept = |rule: &Ingress| match rule.host.as_ref().is_some_and(&matches) {
            true => rule.without_host(),
            false => Some(rule.clone()),
        };
        let Some(program) = self.program_mut() else { return };
        program.ingress = program.ingress.iter().filter_map(kept).collect();
    }
}

#[cfg(test)]
mod tests;
