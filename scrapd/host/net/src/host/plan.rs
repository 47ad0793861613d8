//! Computes the state that the kernel should have for the grains of this node. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use scrap_schema::id::GrainId;

use super::kernel::{self, Kernel, Setting};
use super::link_layer::LinkPlan;
use super::xfrm::{self, Block};
use crate::error::NetError;
use crate::interfaces::Interfaces;
use crate::policy::{NodeNetwork, Policy};
use crate::routing::RoutingRequirements;
use crate::second_networks::interface_to;
use crate::{
    Attachment, ClusterAddresses, NetSettings, filter, hold, interface, is_grain_interface,
    name_servers, rules, source_addresses,
};

/// The required state, and the interfaces that it was computed from.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NetworkPlan {
    pub(super) interfaces: Interfaces,
    /// Text of the nftables tables.
    pub(super) table: String,
    pub(super) links: LinkPlan,
    /// The interfaces whose packets the table holds.
    pub(super) held: BTreeSet<String>,
    /// The policies that block packets without the mark of the table.
    pub(super) blocks: BTreeSet<Block>,
    /// Source addresses of each grain with a valid configuration, by its interface.
    pub(super) sources: BTreeMap<String, Vec<IpAddr>>,
    /// For IPv4, and for IPv6 if the machine supports it.
    pub(super) routing: Vec<RoutingRequirements>,
    /// Kernel settings for the uplink and the interfaces to second networks.
    pub(super) uplink_settings: Vec<Setting>,
    /// Kernel settings for each interface of a grain.
    grain_settings: BTreeMap<String, Vec<Setting>>,
    /// Existing interfaces of grains.
    pub(super) grain_interfaces: BTreeSet<String>,
}

impl NetworkPlan {
    /// Computes the required state. Also returns an error for each grain with an invalid configuration.
    pub(super) fn compute(
        settings: &NetSettings,
        kernel: &Kernel,
        attachments: &BTreeMap<GrainId, Attachment>,
        cluster_addresses: &ClusterAddresses,
        held: BTreeSet<String>,
    ) -> Result<(Self, Vec<NetError>), NetError> {
        let has_v6 = kernel.has_v6();
        let interfaces = Interfaces::read()?;
        let resolver_lists = &name_servers::read_lists();
        let node = NodeNetwork {
            settings,
            interfaces: &interfaces,
            cluster_addresses,
            resolver_lists,
            has_v6,
        };
        let (Policy { grains: valid, network }, errors) = Policy::compute(node, attachments);
        let grain_interfaces = grain_interfaces(&interfaces);
        let sources_of = |grain: &Attachment| {
            (interface(grain).host, source_addresses(grain.addresses(), grain.mac))
        };
        let sources: BTreeMap<_, _> = valid.values().map(sources_of).collect();
        let mut blocks: BTreeSet<Block> =
            sources.values().flatten().copied().flat_map(xfrm::grain_blocks).collect();
        let requirements = |v4: bool| RoutingRequirements {
            existing_interfaces: grain_interfaces.clone(),
            addresses: addresses_of_family(settings, &interfaces, &valid, v4),
            v4,
        };
        let mut routing = vec![requirements(true)];
        blocks.extend((!kernel.is_router4(&interfaces)?).then(|| xfrm::forwarding_block(true)));
        if has_v6 {
            routing.push(requirements(false));
            blocks.extend((!kernel.is_router6()?).then(|| xfrm::forwarding_block(false)));
        }
        let asks_lan = |name: &str| network.direct().any(|lan| lan.grains.contains(name));
        let settings_of = |name: &String| kernel::grain_settings(name, has_v6, asks_lan(name));
        let grain_settings =
            grain_interfaces.iter().map(|name| (name.clone(), settings_of(name))).collect();
        let uplinks: Vec<&str> = network.uplinks().collect();
        let plan = Self {
            table: rules::transaction(&settings.table, &network, &valid)
                + &hold::chains(&settings.table, &held),
            links: LinkPlan::compute(settings, &interfaces, &network, &valid),
            held,
            blocks,
            sources,
            routing,
            uplink_settings: kernel::uplink_settings(&uplinks, has_v6),
            grain_settings,
            grain_interfaces,
            interfaces,
        };
        Ok((plan, errors))
    }

    /// Returns whether the interfaces have changed since the plan was computed.
    pub(super) fn is_outdated(&self) -> bool {
        Interfaces::read().is_ok_and(|interfaces| interfaces != self.interfaces)
    }

    /// Returns the kernel settings for some of the grains' interfaces.
    pub(super) fn settings_of(&self, names: &BTreeSet<String>) -> Vec<Setting> {
        names.iter().filter_map(|name| self.grain_settings.get(name)).flatten().cloned().collect()
    }

    /// Returns the commands that install the filter of an interface. That of an unknown grain lets no IP packet pass.
    pub(super) fn filter_of(&self, interface: &str) -> [String; 2] {
        let sources = self.sources.get(interface).into_iter().flatten().copied();
        filter::commands(interface, sources, &self.links.multicasts_of(interface))
    }

    /// Returns the index that the kernel has given an interface. It changes when the interface is created again.
    pub(super) fn index_of(&self, interface: &str) -> Option<usize> {
        self.interfaces.all.get(interface).map(|link| link.index)
    }
}

/// Returns the names of the grains' interfaces.
pub(super) fn grain_interfaces(interfaces: &Interfaces) -> BTreeSet<String> {
    let names = interfaces.all.keys();
    names.filter(|name| is_grain_interface(name)).cloned().collect()
}

/// Returns the IPv4 or the IPv6 addresses of grains, each with the interface on which this node answers for it. This is
/// `None` if the interface does not exist.
fn addresses_of_family(
    settings: &NetSettings,
    interfaces: &Interfaces,
    attachments: &BTreeMap<GrainId, Attachment>,
    v4: bool,
) -> BTreeMap<IpAddr, Option<String>> {
    let mut addresses = BTreeMap::new();
    for grain in attachments.values() {
        for address in grain.addresses().filter(|address| address.is_ipv4() == v4) {
            let name = interface_to(settings, grain, address);
            let existing = name.filter(|name| interfaces.all.contains_key(*name));
            addresses.insert(address, existing.cloned());
        }
    }
    addresses
}
