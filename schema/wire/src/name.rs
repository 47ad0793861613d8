//! Names of nodes in certificates and URLs.
//!
//! A certificate identifies a node and not an address, because addresses change. So the address is part of a host name
//! that only SCRAP resolves. The rest of this name identifies the node that must answer.

use std::net::{IpAddr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use scrap_schema::id::NodeId;

/// Domain of these names. `internal` is reserved for private use, so no public DNS server resolves them.
const ZONE: &str = "scrap.internal";
/// Stands for every node of the cluster.
const ANY: &str = "any";

/// Returns the names for which the certificate of a node is valid: as this node, and as a node of its cluster.
#[must_use]
pub fn certificate_names(node: NodeId) -> [String; 2] {
    [format!("*.n{node}.{ZONE}"), format!("*.{ANY}.{ZONE}")]
}

/// Returns the beginning of the URLs for an `address:port` at which this node must answer. If `node` is `None`, every
/// node of the cluster can answer. Returns `None` if the text is not an IP address with a port.
#[must_use]
pub fn node_url(node: Option<NodeId>, address: &str) -> Option<String> {
    let address: SocketAddr = address.parse().ok()?;
    let who = node.map_or_else(|| ANY.to_owned(), |node| format!("n{node}"));
    let place = match address.ip() {
        IpAddr::V4(v4) => format!("v4-{:x}", v4.to_bits()),
        IpAddr::V6(v6) => format!("v6-{:x}", v6.to_bits()),
    };
    Some(format!("https://{place}.{who}.{ZONE}:{}", address.port()))
}

/// Returns the address that a name contains.
fn address_in_name(name: &str) -> Option<IpAddr> {
    let (place, zone) = name.split_once('.')?;
    if !zone.ends_with(ZONE) {
        return None;
    }
    match place.split_once('-')? {
        ("v4", bits) => u32::from_str_radix(bits, 16).ok().map(|bits| IpAddr::V4(bits.into())),
        ("v6", bits) => u128::from_str_radix(bits, 16).ok().map(|bits| IpAddr::V6(bits.into())),
        _ => None,
    }
}

/// Returns the beginning of the URLs for a server with an ordinary host name, which [`FixedHostResolver`] resolves.
pub(crate) fn base_url(port: u16) -> String {
    format!("https://called.{ANY}.{ZONE}:{port}")
}

/// Resolver that returns the addresses of the configured host for every name.
pub(crate) struct FixedHostResolver(pub(crate) String);

impl Resolve for FixedHostResolver {
    fn resolve(&self, _: Name) -> Resolving {
        let host = self.0.clone();
        Box::pin(async move {
            let found = tokio::net::lookup_host((host, 0)).await?.collect::<Vec<_>>();
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Resolver for names that contain an address. It rejects all other names.
pub(crate) struct EncodedAddressResolver;

impl Resolve for EncodedAddressResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let found = address_in_name(name.as_str());
        let unknown = format!("`{}` is not the name of a node", name.as_str());
        Box::pin(std::future::ready(match found {
            Some(address) => Ok(Box::new(std::iter::once(SocketAddr::new(address, 0))) as Addrs),
            None => Err(unknown.into()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_round_trips_through_host_name() {
        for address in ["10.99.0.1:7273", "[fd00::1]:7273", "0.0.0.1:1"] {
            let url = node_url(Some(NodeId(3)), address).unwrap();
            let name = url.strip_prefix("https://").unwrap().rsplit_once(':').unwrap().0;
            assert!(name.ends_with(".n3.scrap.internal"), "{name}");
            let expected: SocketAddr = address.parse().unwrap();
            assert_eq!(address_in_name(name), Some(expected.ip()));
        }
        assert_eq!(
            node_url(None, "10.0.0.1:1").unwrap(),
            "https://v4-a000001.any.scrap.internal:1"
        );
    }

    #[test]
    fn resolver_rejects_other_host_names() {
        assert_eq!(node_url(None, "ada:7273"), None);
        for name in
            ["example.org", "v4-a000001.example.org", "v4-x.n1.scrap.internal", "scrap.internal"]
        {
            assert_eq!(address_in_name(name), None, "{name}");
        }
    }
}
