//! The rules for the connections of a grain.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::network::bad_address;
use super::{Cidr, HostName, Scheme, is_default};
use crate::text::{InvalidText, as_text};

/// Protocol of a firewall rule.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// ICMP and ICMPv6, such as ping.
    Icmp,
    /// All protocols. With ports: TCP and UDP.
    Any,
}

impl Protocol {
    /// Returns the protocols to which a rule applies. With ports, these are only protocols that have ports.
    #[must_use]
    pub fn each(self, with_ports: bool) -> &'static [Self] {
        match (self, with_ports) {
            (Self::Tcp, _) => &[Self::Tcp],
            (Self::Udp, _) => &[Self::Udp],
            (Self::Icmp, _) => &[Self::Icmp],
            (Self::Any, true) => &[Self::Tcp, Self::Udp],
            (Self::Any, false) => &[Self::Any],
        }
    }
}

/// Ports from one to another, both included: `8000-8010`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ports {
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}-{}", self.first, self.last))
    }
}

impl FromStr for Ports {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let what = "a range of ports";
        let ends = text.split_once('-').map(|(first, last)| (parse_port(first), parse_port(last)));
        match ends {
            Some((Some(first), Some(last))) if first <= last => Ok(Self { first, last }),
            Some((Some(_), Some(_))) => Err(bad_address(text, what, "it ends before it begins")),
            Some(_) | None => {
                Err(bad_address(text, what, "write it as `8000-8010`, with ports from 1 to 65535"))
            }
        }
    }
}
as_text!(Ports, "Ports from one to another, both included.", "8000-8010");

pub(super) fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0 && text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The remote side of a connection: `any`, `internet`, an address or a block of addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peers {
    /// All addresses.
    #[default]
    Any,
    /// All addresses except private ones, those of nodes and those of other grains.
    Internet,
    /// The addresses of this block.
    Block(Cidr),
}

impl fmt::Display for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.pad("any"),
            Self::Internet => f.pad("internet"),
            Self::Block(block) => fmt::Display::fmt(block, f),
        }
    }
}

impl FromStr for Peers {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        match text {
            "any" => Ok(Self::Any),
            "internet" => Ok(Self::Internet),
            block => block.parse().map(Self::Block).map_err(|refused: InvalidText| {
                let what = "`any`, `internet` or a block of addresses";
                InvalidText { what, ..refused }
            }),
        }
    }
}
as_text!(Peers, "`any`, `internet`, an address or a block of addresses.", "internet");

/// Connections that other machines and grains can open to a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
pub struct Ingress {
    /// Port of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// Range of ports of the grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<Ports>,
    /// Protocol of the connections.
    #[serde(default = "Ingress::tcp")]
    pub protocol: Protocol,
    /// Addresses that can open these connections. The default is `any`, but with `host` only the proxy can.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schema(value_type = Peers)]
    pub from: Option<Peers>,
    /// The name under which the proxy serves this port. It belongs to one grain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
    /// Whether the name is also reachable from the internet. By default only the local network can reach it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub public: bool,
    /// How the proxy connects to the grain. The default is `http`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scheme: Scheme,
    /// With `false`, clients use HTTP without encryption, and the name needs no certificate.
    #[serde(default = "Ingress::has_tls", skip_serializing_if = "Clone::clone")]
    pub tls: bool,
    /// The name of a login service that must accept each request (forward-auth). Its own rule has `authPath`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<HostName>,
    /// Makes this name a login service: the path at which it checks the requests for other names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_path: Option<String>,
    /// For the schemes `tcp` and `passthrough`: whether the proxy sends the client's address by the PROXY protocol.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxy_protocol: bool,
}

/// Rejects `null`, which would open a port to all machines.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Peers>, D::Error> {
    Peers::deserialize(deserializer).map(Some)
}

impl Serialize for Ingress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Ingress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let rule = Self::deserialize(deserializer)?;
        Ok(Self { from: rule.from.or(rule.host.is_none().then_some(Peers::Any)), ..rule })
    }
}

impl Ingress {
    fn has_tls() -> bool {
        true
    }

    fn tcp() -> Protocol {
        Protocol::Tcp
    }

    /// Returns the ports of the grain, both ends included. `None` means all ports, or a protocol without ports.
    #[must_use]
    pub fn range(&self) -> Option<(u16, u16)> {
        range(self.port, self.ports)
    }
}

/// Connections that a grain can open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Egress {
    /// Port of the remote side. The default is all ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// Range of ports of the remote side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<Ports>,
    /// Protocol of the connections.
    #[serde(default = "Egress::everything")]
    pub protocol: Protocol,
    /// Addresses that the grain can connect to.
    #[serde(default)]
    pub to: Peers,
}

impl Egress {
    fn everything() -> Protocol {
        Protocol::Any
    }

    /// Returns the default rules: a grain can reach the internet and the name servers of its node. It can reach neither
    /// nodes nor other machines in their network nor other grains.
    #[must_use]
    pub fn default_rules() -> Vec<Self> {
        let (protocol, to) = (Self::everything(), Peers::Internet);
        vec![Self { port: None, ports: None, protocol, to }]
    }

    /// Returns the ports of the remote side, both ends included. `None` means all ports, or a protocol without ports.
    #[must_use]
    pub fn range(&self) -> Option<(u16, u16)> {
        range(self.port, self.ports)
    }
}

fn range(port: Option<u16>, ports: Option<Ports>) -> Option<(u16, u16)> {
    port.map(|port| (port, port)).or(ports.map(|ports| (ports.first, ports.last)))
}
