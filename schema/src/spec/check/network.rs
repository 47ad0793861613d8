//! Validates networks, and the network settings of a grain.

use std::net::IpAddr;

use super::health::port;
use crate::spec::{Egress, GrainDocument, Ingress, NetworkSpec, Ports, Protocol, Range, number};
use crate::strict::{Faults, Validate};

const OPENINGS_MAX: usize = 256;
const EXCLUDED_MAX: usize = 1024;
/// An IPv6 pool is at most as large as a usual network.
const V6_PREFIX_MIN: u8 = 64;

impl GrainDocument {
    /// Adds the errors in the network and the firewall rules.
    pub(super) fn addresses(&self, faults: &mut Faults) {
        let networks = || self.network.iter().chain(&self.second_network);
        if networks().next().is_some() && !self.template.is_isolated() {
            let at = if self.network.is_some() { "/network" } else { "/secondNetwork" };
            let detail = "a grain of the template `process` has no network of its own";
            faults.add_with_hint(at, detail, "remove it: the program uses the machine's addresses");
        }
        self.check_second_network(faults);
        if networks().filter(|network| !network.discovery.is_empty()).count() > 1 {
            let detail = "a grain can discover devices in only one network";
            let hint = "remove it here or in `network`";
            faults.add_with_hint("/secondNetwork/discovery", detail, hint);
        }
        let rules = !self.ingress.is_empty() || self.egress != Egress::default_rules();
        // For a program with a name, `routes` has the better hint.
        let is_named_program =
            !self.template.is_isolated() && self.ingress.iter().any(|it| it.host.is_some());
        if self.network.is_none() && rules && !is_named_program {
            let at = if self.ingress.is_empty() { "/egress" } else { "/ingress" };
            let hint = "add for example: network: {name: grains}";
            faults.add_with_hint(at, "firewall rules need a `network`", hint);
        }
        for (at, count) in [("/ingress", self.ingress.len()), ("/egress", self.egress.len())] {
            if count > OPENINGS_MAX {
                let detail = format!("{count} rules exceed the limit of {OPENINGS_MAX}");
                faults.add_with_hint(at, detail, "combine ports into ranges");
            }
        }
        faults.part("/ingress", &self.ingress);
        faults.part("/egress", &self.egress);
    }

    fn check_second_network(&self, faults: &mut Faults) {
        let Some(second) = &self.second_network else { return };
        let (detail, hint) = match &self.network {
            None if self.template.is_isolated() => {
                ("a second network needs a first one", "write it as `network`")
            }
            Some(first) if first.name == second.name => {
                ("`network` names the same network", "name another network, or remove it")
            }
            Some(_) | None => return,
        };
        faults.add_with_hint("/secondNetwork", detail, hint);
    }
}

impl Validate for Ingress {
    fn find_faults(&self, faults: &mut Faults) {
        ports(self.port, self.ports, self.protocol, faults);
        self.route_faults(faults);
        let needs_ports = matches!(self.protocol, Protocol::Tcp | Protocol::Udp);
        if needs_ports && self.range().is_none() {
            let hint = "add `port: 443`, or `ports: 1-65535` for all ports";
            faults.add_with_hint("", "the rule has no port", hint);
        }
    }
}

impl Validate for Egress {
    fn find_faults(&self, faults: &mut Faults) {
        ports(self.port, self.ports, self.protocol, faults);
    }
}

fn ports(one: Option<u16>, several: Option<Ports>, protocol: Protocol, faults: &mut Faults) {
    one.into_iter().for_each(|one| port(one, faults));
    if one.is_some() && several.is_some() {
        let detail = "`port` and `ports` exclude each other";
        faults.add_with_hint("", detail, "keep one of them, or write two rules");
    }
    if protocol == Protocol::Icmp && (one.is_some() || several.is_some()) {
        let hint = "remove the port, or write tcp or udp";
        faults.add_with_hint("/protocol", "icmp has no ports", hint);
    }
}

impl Validate for NetworkSpec {
    fn find_faults(&self, faults: &mut Faults) {
        if self.v4.is_none() && self.v6.is_none() {
            let detail = "a network needs addresses: `v4`, `v6` or both";
            faults.add_with_hint("", detail, "for example: {v4: 192.168.60.0/24}");
        }
        if let Some(pool) = self.v4 {
            faults.part_with("/v4", |faults| family(pool, true, faults));
        }
        if let Some(pool) = self.v6 {
            faults.part_with("/v6", |faults| family(pool, false, faults));
            let size = number(pool.last()) - number(pool.first());
            if size >= 1 << (128 - u32::from(V6_PREFIX_MIN)) {
                let detail = format!("{pool} is larger than a network of /{V6_PREFIX_MIN}");
                let hint = format!("choose one /{V6_PREFIX_MIN} of it");
                faults.add_with_hint("/v6", detail, hint);
            }
        }
        if self.exclude.len() > EXCLUDED_MAX {
            let detail =
                format!("{} exclusions exceed the limit of {EXCLUDED_MAX}", self.exclude.len());
            faults.add_with_hint("/exclude", detail, "combine them into ranges");
        }
    }
}

/// Adds an error if the addresses of a pool belong to the other family, or if machines cannot have them.
fn family(pool: Range, v4: bool, faults: &mut Faults) {
    if pool.first().is_ipv4() != v4 {
        let key = if v4 { "v6" } else { "v4" };
        let detail = format!("{pool} belongs to the other address family");
        return faults.add_with_hint("", detail, format!("move it to `{key}`"));
    }
    let special = |address: IpAddr| {
        let of_all = match address {
            IpAddr::V4(address) => address.octets()[0] == 0 || address.octets()[0] >= 224,
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        of_all || address.is_unspecified() || address.is_loopback() || address.is_multicast()
    };
    let loopback = pool.contains(IpAddr::from([127, 0, 0, 0]));
    if loopback || special(pool.first()) || special(pool.last()) {
        let detail = format!("{pool} contains addresses that cannot be assigned to a machine");
        let hint = "use a part of the network of the nodes, such as 192.168.60.0/24";
        faults.add_with_hint("", detail, hint);
    }
}
