//! Assigns the subnets of an application and the addresses of its services. A service keeps its addresses while the
//! container runs, also when an update adds or removes others.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use scrap_schema::spec::Cidr;
use scrap_schema::spec::app::{App, AppNetwork, Service};
use serde::{Deserialize, Serialize};

use crate::linux::Result;

/// Networks without a subnet get 256 addresses from one of these on.
const FIRST_SUBNETS: [Ipv4Addr; 2] =
    [Ipv4Addr::new(172, 29, 213, 0), Ipv4Addr::new(10, 213, 29, 0)];
/// A private network of 96 bits. The other bits of an address are the IPv4 address.
const SUBNET6: Ipv6Addr = Ipv6Addr::new(0xfd5c, 0x7a90, 0xa995, 0, 0, 0, 0, 0);

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::linux) struct Layout {
    pub(super) bridges: Vec<Bridge>,
    pub(in crate::linux) has_ipv6: bool,
    /// The addresses and the DNS servers of the grain.
    used: Vec<IpAddr>,
    /// The interfaces of each service that has its own. Those in internal networks come last.
    pub(super) interfaces: BTreeMap<String, Vec<Interface>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bridge {
    pub(super) name: String,
    pub(super) subnet: Ipv4Addr,
    pub(super) prefix: u8,
    pub(super) gateway: Ipv4Addr,
    pub(super) is_internal: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Interface {
    pub(super) bridge: Bridge,
    /// The name of its other end, which is a port of the bridge.
    pub(super) peer: String,
    pub(super) address: Ipv4Addr,
    /// The names that the service has only in this network.
    pub(super) aliases: Vec<String>,
    /// Whether the service gets no default route for IPv6.
    #[serde(default)]
    pub(super) is_ipv6_local: bool,
}

/// A service in a network, with its fixed address and its aliases.
type Member<'a> = (&'a String, Option<Ipv4Addr>, &'a [String]);

/// Returns whether an address is that of a service or a bridge.
pub(super) fn is_inside(address: Ipv6Addr) -> bool {
    address.to_bits() >> 32 == SUBNET6.to_bits() >> 32
}

pub(in crate::linux) fn ipv6(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(SUBNET6.to_bits() | u128::from(address.to_bits()))
}

/// Returns the service whose namespace a service uses, or `None` for that of the grain.
pub(in crate::linux) fn namespace_owner<'a>(
    name: &'a str,
    service: &'a Service,
) -> Option<&'a str> {
    match service.network.mode.as_deref() {
        Some("grain") => None,
        mode => Some(mode.and_then(|mode| mode.strip_prefix("service:")).unwrap_or(name)),
    }
}

/// Returns the networks that services use, each with its members. Internal ones come last.
fn networks(app: &App) -> Vec<(AppNetwork, Vec<Member<'_>>)> {
    let services = || app.services.iter().filter(|(_, it)| it.network.mode.is_none());
    let unnamed = services().filter(|(_, it)| it.network.networks.is_empty());
    let unnamed = unnamed.map(|(name, it)| (name, it.network.address, &[][..])).collect();
    let mut all = vec![(AppNetwork { internal: false, subnet: app.subnet }, unnamed)];
    for (network, settings) in &app.networks {
        let members = services().filter_map(|(name, service)| {
            let attachment = service.network.networks.get(network)?;
            Some((name, attachment.address, attachment.aliases.as_slice()))
        });
        all.push((*settings, members.collect::<Vec<_>>()));
    }
    all.retain(|(_, members)| !members.is_empty());
    all.sort_by_key(|(settings, _)| settings.internal);
    all
}

impl Layout {
    /// `used` are the addresses and the DNS servers of the grain.
    pub(super) fn new(app: &App, used: &[IpAddr]) -> Result<Self> {
        Self::assign(app, used, &BTreeMap::new())
    }

    /// Returns the layout for another version of the application, which must fit the same bridges.
    pub(in crate::linux) fn changed_for(&self, app: &App) -> Result<Self> {
        let layout = Self::assign(app, &self.used, &self.interfaces)?;
        (layout.bridges == self.bridges)
            .then_some(layout)
            .ok_or_else(|| "the networks change".to_owned())
    }

    /// Returns whether a service has the same interfaces in both layouts.
    pub(in crate::linux) fn agrees_on(&self, other: &Self, service: &str) -> bool {
        self.interfaces.get(service) == other.interfaces.get(service)
    }

    fn assign(
        app: &App,
        used: &[IpAddr],
        previous: &BTreeMap<String, Vec<Interface>>,
    ) -> Result<Self> {
        let networks = networks(app);
        let fixed: Vec<Cidr> = networks.iter().filter_map(|(it, _)| it.subnet).collect();
        let is_free = |subnet: &Ipv4Addr| {
            let is_inside = |it: IpAddr| matches!(it, IpAddr::V4(it) if it.to_bits() >> 8 == subnet.to_bits() >> 8);
            !used.iter().copied().any(is_inside)
                && !fixed.iter().any(|it| it.contains((*subnet).into()) || is_inside(it.address()))
        };
        let nth = |n: u32| FIRST_SUBNETS.map(|it| Ipv4Addr::from_bits(it.to_bits() + (n << 8)));
        let mut free = (0..40).flat_map(nth).filter(is_free);
        let is_routed = |it: &Ipv6Addr| !it.is_loopback() && !it.is_unicast_link_local();
        let has_ipv6 = used.iter().any(|it| matches!(it, IpAddr::V6(it) if is_routed(it)));
        let mut layout = Self {
            bridges: Vec::new(),
            has_ipv6,
            used: used.to_vec(),
            interfaces: BTreeMap::new(),
        };
        for (settings, members) in &networks {
            let subnet = match settings.subnet.map(|it| (it.address(), it.prefix())) {
                Some((IpAddr::V4(subnet), prefix)) => (subnet, prefix),
                Some((IpAddr::V6(_), _)) => return Err("`subnet` must be an IPv4 network".into()),
                None => (free.next().ok_or("set `subnet` to a free network")?, 24),
            };
            let is_kept = |it: &&Interface| {
                (it.bridge.subnet, it.bridge.prefix) == subnet
                    && members.iter().all(|other| other.1 != Some(it.address))
            };
            let members = members.iter().map(|&(name, fixed, aliases)| {
                let kept = || Some(previous.get(name)?.iter().find(is_kept)?.address);
                (name, fixed.or_else(kept), aliases)
            });
            layout.add_network(app, subnet, settings.internal, &members.collect::<Vec<_>>())?;
        }
        Ok(layout)
    }

    fn add_network(
        &mut self,
        app: &App,
        (subnet, prefix): (Ipv4Addr, u8),
        is_internal: bool,
        members: &[Member<'_>],
    ) -> Result<()> {
        let last = subnet.to_bits() | u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
        let all = (subnet.to_bits()..last).skip(1).map(Ipv4Addr::from_bits);
        let mut free = all.filter(|address| members.iter().all(|it| it.1 != Some(*address)));
        let mut next = || free.next().ok_or("`subnet` has too few addresses: use a larger one");
        let number = self.bridges.len();
        let name = format!("services{number}");
        let bridge = Bridge { name, subnet, prefix, gateway: next()?, is_internal };
        for (service, fixed, aliases) in members {
            let address = fixed.map_or_else(&mut next, Ok)?;
            if self.interfaces.values().flatten().any(|other| other.address == address) {
                return Err(format!("two services have the address {address}: change one"));
            }
            let (peer, aliases) = (format!("v{:08x}", address.to_bits()), aliases.to_vec());
            let is_ipv6_local = self.has_ipv6 && !app.routes_ipv6(service);
            let interface =
                Interface { bridge: bridge.clone(), peer, address, aliases, is_ipv6_local };
            self.interfaces.entry((*service).clone()).or_default().push(interface);
        }
        self.bridges.push(bridge);
        Ok(())
    }

    /// Returns the interfaces in the namespace that a service uses.
    pub(super) fn interfaces_of(&self, name: &str, service: &Service) -> &[Interface] {
        let owner = namespace_owner(name, service);
        owner.and_then(|owner| self.interfaces.get(owner)).map_or(&[], Vec::as_slice)
    }

    /// Returns the address of the grain for a service.
    pub(super) fn gateway(&self, name: &str, service: &Service) -> Ipv4Addr {
        let own = self.interfaces_of(name, service).first().map(|it| &it.bridge);
        own.or(self.bridges.first()).map_or(Ipv4Addr::LOCALHOST, |it| it.gateway)
    }

    /// Returns the address at which the grain reaches a service.
    pub(in crate::linux) fn address(&self, name: &str, service: &Service) -> Option<Ipv4Addr> {
        match namespace_owner(name, service) {
            Some(_) => self.interfaces_of(name, service).first().map(|it| it.address),
            None => Some(self.gateway(name, service)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn app(subnet: Option<&str>, fixed: Option<&str>) -> App {
        let services =
            json!({"a": {"image": "a"}, "b": {"image": "b", "network": {"address": fixed}}});
        serde_json::from_value(json!({"services": services, "subnet": subnet})).unwrap()
    }

    fn addresses(layout: &Layout) -> Vec<String> {
        let gateways = layout.bridges.iter().map(|it| it.gateway);
        let services = layout.interfaces.values().flatten().map(|it| it.address);
        gateways.chain(services).map(|it| it.to_string()).collect()
    }

    #[test]
    fn addresses_avoid_fixed_ones_and_those_of_the_grain() {
        for (app, expected) in [
            (app(None, None), ["10.213.29.1", "10.213.29.2", "10.213.29.3"]),
            (app(Some("10.5.0.0/16"), Some("10.5.0.1")), ["10.5.0.2", "10.5.0.3", "10.5.0.1"]),
        ] {
            let layout = Layout::new(&app, &["172.29.213.9".parse().unwrap()]).unwrap();
            assert_eq!(addresses(&layout), expected);
        }
    }

    #[test]
    fn service_has_its_first_address_in_a_network_that_is_not_internal() {
        let app = json!({
            "services": {"a": {"image": "a", "network": {"networks": {"back": {}, "front": {}}}}},
            "networks": {"back": {"internal": true, "subnet": "172.29.0.0/16"}, "front": {}},
        });
        let layout = Layout::new(&serde_json::from_value(app).unwrap(), &[]).unwrap();
        assert_eq!(addresses(&layout), ["10.213.29.1", "172.29.0.1", "10.213.29.2", "172.29.0.2"]);
    }

    #[test]
    fn services_keep_their_addresses_when_another_one_is_added() {
        let mut next = app(None, None);
        next.services.insert("0-first".to_owned(), Service::default());
        let layout = Layout::new(&app(None, None), &[]).unwrap().changed_for(&next).unwrap();
        let hosts = addresses(&layout).join(" ").replace("172.29.213.", "");
        assert_eq!(hosts, "1 4 2 3");
    }

    #[test]
    fn service_that_can_run_a_vpn_gets_no_route_for_ipv6() {
        let admin = json!({"capAdd": ["NET_ADMIN"]});
        let app = json!({"services": {
            "asked": {"image": "a", "process": admin, "network": {"ipv6": true}},
            "off": {"image": "a", "network": {"ipv6": false}},
            "plain": {"image": "a"},
            "shared": {"image": "a"},
            "sidecar": {"image": "a", "process": admin, "network": {"mode": "service:shared"}},
            "vpn": {"image": "a", "process": admin},
        }});
        let app = serde_json::from_value(app).unwrap();
        let layout = Layout::new(&app, &["2001:db8::2".parse().unwrap()]).unwrap();
        let local = layout.interfaces.iter().filter(|(_, all)| all[0].is_ipv6_local);
        assert_eq!(Vec::from_iter(local.map(|it| it.0)), ["off", "shared", "vpn"]);
    }

    #[test]
    fn subnet_without_room_is_rejected() {
        for subnet in ["10.5.0.0/30", "255.255.255.255/32", "fd00::/64"] {
            assert!(Layout::new(&app(Some(subnet), None), &[]).is_err(), "{subnet}");
        }
    }
}
