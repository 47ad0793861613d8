//! Decides which grains have an interface on a node, and to which traffic rules they are subject.
//!
//! **Invariant:** a grain has its address only where it runs or is being started, on the node with its writable dataset
//! of the present epoch. There is one exception: while a migrating grain is verified to be stopped, its target has the
//! address. So the interface is set up while the last state is still being transferred. If the grain needs the lease,
//! the target must hold it.
//!
//! **Never:** keep the interface on a node that has lost the grain, even if a process of the grain still runs there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::spec::{Discovery, Egress, GrainNetwork, Ingress, Ports};
use scrap_schema::time::BootTime;

use crate::facts::host::{ActionLock, HostFacts};
use crate::state::cluster::{AddressPair, Cluster, Grain, Stage};
use crate::state::routes::{derived_egress, derived_ingress, proxy};
use crate::state::rules::{has_closed_ports, keeps_mac};

/// The network interface of a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrainInterface {
    /// The MAC address.
    pub mac: [u8; 6],
    /// The IPv4 address.
    pub v4: Option<Ipv4Addr>,
    /// The IPv6 address.
    pub v6: Option<Ipv6Addr>,
    /// The second network and the addresses there.
    pub second: Option<(Name, AddressPair)>,
    /// Rules for incoming connections.
    pub ingress: Vec<Ingress>,
    /// Rules for outgoing connections.
    pub egress: Vec<Egress>,
    /// For the first and the second network: whether it sees the MAC address of the grain, and the protocols for
    /// discovery.
    pub links: [(bool, BTreeSet<Discovery>); 2],
    /// The TCP ports in the internet to which it may connect only through its tunnel.
    pub tunnelled: Vec<Ports>,
    /// Whether it may connect to the API of its node, to serve the dashboard.
    pub serves_dashboard: bool,
}

/// Returns the grains that have an interface on this node now.
#[must_use]
pub fn grain_interfaces(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    now: BootTime,
) -> BTreeMap<GrainId, GrainInterface> {
    let here = cluster.grains.values().filter(|grain| {
        // A target that is cut off is not informed that the grain was assigned elsewhere. But its lease ends then, and
        // with it the interface.
        let is_leased =
            || !cluster.is_under_lease(grain) || host.lease.is_held(cluster.timing(), now);
        is_here(me, grain, host) || is_migration_target(me, grain) && is_leased()
    });
    here.filter_map(|grain| Some((grain.id, grain_interface(cluster, grain)?))).collect()
}

/// Returns whether a migrating grain is stopped and this node is its target.
fn is_migration_target(me: NodeId, grain: &Grain) -> bool {
    let is_stopped = matches!(grain.stage, Stage::Released { .. } | Stage::Starting { .. });
    is_stopped && grain.should_run() && grain.moving_to() == Some(me)
}

fn is_here(me: NodeId, grain: &Grain, host: &HostFacts) -> bool {
    let alive = host.runs.get(&grain.id).is_some_and(|run| run.alive);
    // As long as nothing was started with the address here, something else may use it.
    host.head(me, grain).is_some() && (alive || host.busy.contains(&ActionLock::Run(grain.id)))
}

/// Returns the interface of a grain, if it has a network and an address.
#[must_use]
pub fn grain_interface(cluster: &Cluster, grain: &Grain) -> Option<GrainInterface> {
    let attachment = grain.attachment()?;
    let second_network = grain.program().second_network.as_ref();
    let (mut ingress, mut egress) =
        (grain.program().ingress.clone(), grain.program().egress.clone());
    if let Some((proxy, _)) = proxy(cluster) {
        ingress.extend(derived_ingress(grain, proxy));
        egress.extend(derived_egress(cluster, grain, proxy));
    }
    let link = |it: &GrainNetwork| (keeps_mac(cluster, it), it.discovery.clone());
    let links = [grain.program().network.as_ref(), second_network].map(|it| it.map(link));
    (attachment.v4.is_some() || attachment.v6.is_some()).then(|| GrainInterface {
        mac: attachment.mac,
        v4: attachment.v4,
        v6: attachment.v6,
        second: second_network.map(|network| (network.name.clone(), attachment.second)),
        ingress: if has_closed_ports(grain) { Vec::new() } else { ingress },
        egress,
        links: links.map(Option::unwrap_or_default),
        tunnelled: grain
            .spec
            .program()
            .tunnel
            .iter()
            .flat_map(|it| &it.outbound)
            .map(|it| it.range)
            .collect(),
        serves_dashboard: grain.spec.dashboard().is_some(),
    })
}
