//! The tunnel through which a VPS makes ports of a grain public.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};
use utoipa::openapi::schema::{SchemaType, Type};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema};

use super::firewall::parse_port;
use super::network::bad_address;
use super::{HostName, Ports};
use crate::text::{InvalidText, as_text};
use crate::unit::text_form;

/// The usual UDP port of WireGuard.
const WIREGUARD_PORT: u16 = 51_820;

/// A WireGuard tunnel to a VPS. It moves with the grain. `scrapctl network tunnel GRAIN` prints the file for the VPS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Tunnel {
    /// Name or IP address of the VPS, and the UDP port of WireGuard if it is not 51820.
    pub endpoint: Endpoint,
    /// The ports that the VPS forwards to the same ports of the grain. They are open to the whole internet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<TunnelPort>,
    /// The grain's connections to these TCP ports in the internet come from the address of the VPS, such as `[25]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outbound: Vec<TunnelPort>,
}

impl Tunnel {
    /// Returns a port of the other tunnel that this one needs, too.
    #[must_use]
    pub fn shared_port(&self, other: &Self) -> Option<TunnelPort> {
        let mut taken = other.ports.iter().copied().chain([other.endpoint.as_port()]);
        let own_endpoint = (self.endpoint != other.endpoint).then(|| self.endpoint.as_port());
        let own = || self.ports.iter().copied().chain(own_endpoint);
        let is_same_vps = self.endpoint.host == other.endpoint.host;
        taken.find(|port| is_same_vps && own().any(|it| it.overlaps(*port)))
    }
}

/// Where WireGuard listens on a VPS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    host: String,
    port: u16,
}

impl Endpoint {
    /// Returns the DNS name or the IP address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the UDP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn as_port(&self) -> TunnelPort {
        TunnelPort { range: Ports { first: self.port, last: self.port }, is_udp: true }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.parse::<IpAddr>() {
            Ok(address) => f.pad(&SocketAddr::new(address, self.port).to_string()),
            Err(_) => f.pad(&format!("{}:{}", self.host, self.port)),
        }
    }
}

impl FromStr for Endpoint {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                (host, parse_port(port))
            }
            Some(_) | None => (text, Some(WIREGUARD_PORT)),
        };
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host);
        let host = match bare.parse::<IpAddr>() {
            Ok(address) => Some(address.to_canonical().to_string()),
            Err(_) => {
                host.trim_end_matches('.').parse::<HostName>().ok().map(|name| name.to_string())
            }
        };
        let reason = "write it as `vps.example.org`, `203.0.113.7:51820` or `[2001:db8::7]:51820`";
        let endpoint = host.zip(port).map(|(host, port)| Self { host, port });
        endpoint.ok_or_else(|| bad_address(text, "the address of a VPS", reason))
    }
}
as_text!(
    Endpoint as "TunnelEndpoint",
    "A DNS name or an IP address, with an optional UDP port.",
    "vps.example.org:51820"
);

/// One port or a range, of TCP or UDP: `443`, `53/udp`, `8000-8010`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TunnelPort {
    /// The ports.
    pub range: Ports,
    /// Whether they are UDP ports.
    pub is_udp: bool,
}

impl TunnelPort {
    /// Returns one TCP port.
    #[must_use]
    pub fn tcp(port: u16) -> Self {
        Self { range: Ports { first: port, last: port }, is_udp: false }
    }

    /// Returns whether both have a port in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.is_udp == other.is_udp
            && self.range.first <= other.range.last
            && other.range.first <= self.range.last
    }
}

impl fmt::Display for TunnelPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_udp { "/udp" } else { "" };
        match self.range {
            Ports { first, last } if first == last => write!(f, "{first}{protocol}"),
            range => write!(f, "{range}{protocol}"),
        }
    }
}

impl FromStr for TunnelPort {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let one = parse_port(ports).map(|port| Ports { first: port, last: port });
        let range =
            one.or_else(|| ports.parse().ok()).filter(|_| ["tcp", "udp"].contains(&protocol));
        let reason = "write it as `443`, `53/udp` or `8000-8010`, with ports from 1 to 65535";
        let port = range.map(|range| Self { range, is_udp: protocol == "udp" });
        port.ok_or_else(|| bad_address(text, "a port", reason))
    }
}

text_form!(TunnelPort, "a port such as `443` or `53/udp`");

impl Serialize for TunnelPort {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self == Self::tcp(self.range.first) {
            true => serializer.serialize_u16(self.range.first),
            false => serializer.collect_str(self),
        }
    }
}

impl utoipa::PartialSchema for TunnelPort {
    fn schema() -> RefOr<Schema> {
        let types = SchemaType::from_iter([Type::Integer, Type::String]);
        let meaning = "A TCP port, or a text such as `53/udp` or `8000-8010`.";
        ObjectBuilder::new().schema_type(types).description(Some(meaning)).examples([443]).into()
    }
}

impl utoipa::ToSchema for TunnelPort {}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn endpoint_is_a_name_or_an_address_with_an_optional_port() {
        for (text, expected) in [
            ("VPS.example.org.", Some("vps.example.org:51820")),
            ("vps.example.org:53", Some("vps.example.org:53")),
            ("8.8.8.9", Some("8.8.8.9:51820")),
            ("::ffff:8.8.8.9", Some("8.8.8.9:51820")),
            ("2a02:8::9", Some("[2a02:8::9]:51820")),
            ("[2a02:8:0::9]", Some("[2a02:8::9]:51820")),
            ("[2a02:8::9]:1", Some("[2a02:8::9]:1")),
            ("vps.example.org:0", None),
            ("vps.example.org:", None),
            ("root@vps.example.org", None),
            ("udp://vps.example.org", None),
            ("vps.example.org\nPostUp = id", None),
            ("", None),
        ] {
            let parsed = text.parse::<Endpoint>().ok().map(|it| it.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn port_is_a_number_or_a_text() {
        let ports = json!([443, "80/tcp", "53/udp", "8000-8010", "1-2/udp"]);
        let ports: Vec<TunnelPort> = serde_json::from_value(ports).unwrap();
        assert_eq!(json!(ports), json!([443, 80, "53/udp", "8000-8010", "1-2/udp"]));
        for bad in
            [json!(0), json!(65_536), json!(-1), json!(1.5), json!("80:8080"), json!("7/sctp")]
        {
            assert!(serde_json::from_value::<TunnelPort>(bad.clone()).is_err(), "{bad}");
        }
    }
}
