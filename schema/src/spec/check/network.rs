//! Validates networks, and the network settings of a grain.

use std::net::IpAddr;

use super::health::port;
use crate::problem::FieldError;
use crate::spec::{Egress, GrainSpec, Ingress, NetworkSpec, Ports, Protocol, Range};
use crate::strict::{Validate, prefix_pointers};

const OPENINGS_MAX: usize = 256;
const EXCLUDED_MAX: usize = 1024;
/// An IPv6 pool is at most as large as a usual network.
const V6_PREFIX_MIN: u8 = 64;

impl GrainSpec {
    /// Returns the errors in the network and the firewall rules.
    pub(super) fn addresses(&self) -> Vec<FieldError> {
        let mut faults = Vec::new();
        if self.network.is_some() && !self.template.is_isolated() {
            let fault = FieldError::new(
                "/network",
                "a grain of the template `process` has no network of its own",
            );
            faults.push(fault.with_hint("remove it: the program uses the machine's addresses"));
        }
        faults.extend(self.check_second_network());
        if self.networks().filter(|network| !network.discovery.is_empty()).count() > 1 {
            let detail = "a grain can discover devices in only one network";
            let fault = FieldError::new("/secondNetwork/discovery", detail);
            faults.push(fault.with_hint("remove it here or in `network`"));
        }
        let rules = !self.ingress.is_empty() || self.egress != Egress::default_rules();
        // For a program with a name, `routes` has the better hint.
        let is_named_program = !self.template.is_isolated() && self.hosts().next().is_some();
        if self.network.is_none() && rules && !is_named_program {
            let at = if self.ingress.is_empty() { "/egress" } else { "/ingress" };
            let fault = FieldError::new(at, "firewall rules need a `network`");
            faults.push(fault.with_hint("add for example: network: {name: grains}"));
        }
        for (at, count) in [("/ingress", self.ingress.len()), ("/egress", self.egress.len())] {
            if count > OPENINGS_MAX {
                let detail = format!("{count} rules exceed the limit of {OPENINGS_MAX}");
                faults.push(FieldError::new(at, detail).with_hint("combine ports into ranges"));
            }
        }
        for (index, rule) in self.ingress.iter().enumerate() {
            faults.extend(prefix_pointers(&format!("/ingress/{index}"), rule.validate()));
        }
        for (index, rule) in self.egress.iter().enumerate() {
            faults.extend(prefix_pointers(&format!("/egress/{index}"), rule.validate()));
        }
        faults
    }

    fn check_second_network(&self) -> Option<FieldError> {
        let second = self.second_network.as_ref()?;
        let (detail, hint) = match &self.network {
            None if !self.template.is_isolated() => (
                "a grain of the template `process` has no network of its own",
                "remove it: the program uses the machine's addresses",
            ),
            None => ("a second network needs a first one", "write it as `network`"),
            Some(first) if first.name == second.name => {
                ("`network` names the same network", "name another network, or remove it")
            }
            Some(_) => return None,
        };
        Some(FieldError::new("/secondNetwork", detail).with_hint(hint))
    }
}

impl Validate for Ingress {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults = ports(self.port, self.ports, self.protocol);
        faults.extend(self.route_faults());
        let needs_ports = matches!(self.protocol, Protocol::Tcp | Protocol::Udp);
        if needs_ports && self.range().is_none() {
            let fault = FieldError::new("", "the rule has no port");
            faults.push(fault.with_hint("add `port: 443`, or `ports: 1-65535` for all ports"));
        }
        faults
    }
}

impl Validate for Egress {
    fn validate(&self) -> Vec<FieldError> {
        ports(self.port, self.ports, self.protocol)
    }
}

fn ports(one: Option<u16>, several: Option<Ports>, protocol: Protocol) -> Vec<FieldError> {
    let mut faults: Vec<FieldError> = one.and_then(|one| port("/port", one)).into_iter().collect();
    if one.is_some() && several.is_some() {
        let fault = FieldError::new("", "`port` and `ports` exclude each other");
        faults.push(fault.with_hint("keep one of them, or write two rules"));
    }
    if protocol == Protocol::Icmp && (one.is_some() || several.is_some()) {
        let fault = FieldError::new("/protocol", "icmp has no ports");
        faults.push(fault.with_hint("remove the port, or write tcp or udp"));
    }
    faults
}

impl Validate for NetworkSpec {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults = Vec::new();
        if self.v4.is_none() && self.v6.is_none() {
            let fault = FieldError::new("", "a network needs addresses: `v4`, `v6` or both");
            faults.push(fault.with_hint("for example: {v4: 192.168.60.0/24}"));
        }
        if let Some(pool) = self.v4 {
            faults.extend(prefix_pointers("/v4", family(pool, true)));
        }
        if let Some(pool) = self.v6 {
            faults.extend(prefix_pointers("/v6", family(pool, false)));
            let wide = pool.as_block().is_none_or(|block| block.prefix() < V6_PREFIX_MIN);
            if !pool.first().is_ipv4() && wide && too_wide(pool) {
                let detail = format!("{pool} is larger than a network of /{V6_PREFIX_MIN}");
                let hint = format!("choose one /{V6_PREFIX_MIN} of it");
                faults.push(FieldError::new("/v6", detail).with_hint(hint));
            }
        }
        if self.exclude.len() > EXCLUDED_MAX {
            let detail =
                format!("{} exclusions exceed the limit of {EXCLUDED_MAX}", self.exclude.len());
            faults.push(FieldError::new("/exclude", detail).with_hint("combine them into ranges"));
        }
        faults
    }
}

fn too_wide(pool: Range) -> bool {
    let size = crate::spec::number(pool.last()) - crate::spec::number(pool.first());
    size >= 1 << (128 - u32::from(V6_PREFIX_MIN))
}

/// Returns an error if the addresses of a pool belong to the other family, or if machines cannot have them.
fn family(pool: Range, v4: bool) -> Vec<FieldError> {
    if pool.first().is_ipv4() != v4 {
        let key = if v4 { "v6" } else { "v4" };
        let detail = format!("{pool} belongs to the other address family");
        return vec![FieldError::new("", detail).with_hint(format!("move it to `{key}`"))];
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
        return vec![FieldError::new("", detail).with_hint(hint)];
    }
    Vec::new()
}
