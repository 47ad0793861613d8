//! Keeps grains that connect to each other in one house. Two houses with the same subnet let a grain keep its address,
//! but nothing in one of them can reach an address in the other (`docs/decisions/0061`).
//!
//! Of the grains that connect to each other, one is the *anchor*: the proxy, or else the oldest one. The others follow
//! it. The anchor is free, so no two grains wait for each other.
//!
//! **Never:** let a failover lose more data for this. The grain starts with its freshest copy, and migrates afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use scrap_schema::id::{GrainId, NodeId};

use super::network::other_subnet;
use super::unfit::Unfit;
use crate::state::cluster::{Cluster, Grain, Node};
use crate::state::routes::{is_client_of, proxy};

/// Returns whether two nodes have the same subnet behind different routers. Nodes of one zone never do, and neither do
/// nodes that communicate through this subnet.
pub(crate) fn are_apart(one: &Node, other: &Node) -> bool {
    let (own, others) = (&one.offer.lan, &other.offer.lan);
    let differ = |one: Option<&str>, other| {
        one.zip(other).is_some_and(|(one, other): (_, &str)| one != other)
    };
    let uses_uplink = |node: &Node| {
        let address = node.addresses.peer.parse::<SocketAddr>().map(|it| it.ip());
        address.is_ok_and(|address| own.shared_with(others).any(|it| it.contains(address)))
    };
    differ(own.router.as_deref(), others.router.as_deref())
        && differ(one.zone(), other.zone())
        && own.shared_with(others).next().is_some()
        && !(uses_uplink(one) && uses_uplink(other))
}

/// The anchor of each grain that follows one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Anchors {
    /// Whether the cluster has several houses. Otherwise no grain has an anchor.
    pub(super) has_houses: bool,
    of: BTreeMap<GrainId, GrainId>,
}

impl Anchors {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let routers: BTreeSet<_> =
            cluster.present_nodes().filter_map(|it| it.offer.lan.router.as_ref()).collect();
        let is_apart = |one| cluster.present_nodes().any(|other| are_apart(one, other));
        if routers.len() < 2 || !cluster.present_nodes().any(is_apart) {
            return Self::default();
        }
        let mut rest: Vec<&Grain> = cluster
            .live_grains()
            .filter(|it| it.is_wanted() && it.spec.program().network.is_some())
            .collect();
        rest.sort_by_key(|it| (it.spec.program().proxy.is_some(), std::cmp::Reverse(it.id)));
        let mut of = BTreeMap::new();
        while let Some(anchor) = rest.pop() {
            let mut found = vec![anchor];
            while let Some(member) = found.pop() {
                for other in rest.extract_if(.., |it| are_connected(member, it)) {
                    of.insert(other.id, anchor.id);
                    found.push(other);
                }
            }
        }
        Self { has_houses: true, of }
    }

    /// Returns the anchor of a grain.
    pub(crate) fn anchor<'a>(&self, cluster: &'a Cluster, grain: &Grain) -> Option<&'a Grain> {
        cluster.grains.get(self.of.get(&grain.id)?)
    }

    /// Returns the grains that follow this one.
    pub(crate) fn followers<'a>(
        &self,
        cluster: &'a Cluster,
        anchor: &Grain,
    ) -> impl Iterator<Item = &'a Grain> {
        self.of
            .iter()
            .filter(|(_, it)| **it == anchor.id)
            .filter_map(|(id, _)| cluster.grains.get(id))
    }

    /// Checks that a node is in the house of a grain's anchor. An anchor whose node is offline requires nothing.
    pub(super) fn other_house(
        &self,
        cluster: &Cluster,
        grain: &Grain,
        node: &Node,
        node_of: impl Fn(&Grain) -> Option<NodeId>,
    ) -> Option<Unfit> {
        let anchor = self.anchor(cluster, grain)?;
        let home = cluster.nodes.get(&node_of(anchor)?).filter(|it| it.liveness.is_online())?;
        let zone = home.zone().filter(|_| are_apart(home, node))?;
        Some(Unfit::OtherHouse { anchor: anchor.name.clone(), zone: zone.to_owned() })
    }

    /// Returns why a grain cannot be reached on its owner, which is online.
    pub(crate) fn misplaced(&self, cluster: &Cluster, grain: &Grain) -> Option<Unfit> {
        let owner = cluster.owner_of(grain).filter(|it| it.liveness.is_online())?;
        let at_rest = |anchor: &Grain| anchor.owner.filter(|_| !anchor.stage.is_migrating());
        other_subnet(cluster, &grain.spec, owner)
            .or_else(|| self.other_house(cluster, grain, owner, at_rest))
    }

    /// Returns a node in the house that a grain prefers: its own, else that of its followers, else that of the proxy.
    pub(super) fn home<'a>(
        &self,
        cluster: &'a Cluster,
        grain: Option<&'a Grain>,
    ) -> Option<&'a Node> {
        let followers = grain.into_iter().flat_map(|it| self.followers(cluster, it));
        let mut all = grain.into_iter().chain(followers).chain(proxy(cluster).map(|it| it.0));
        all.find_map(|it| cluster.owner_of(it))
    }
}

/// Returns whether two grains have to be in one house.
fn are_connected(one: &Grain, other: &Grain) -> bool {
    is_client_of(one, other)
        || is_client_of(other, one)
        || one.spec.volume_names().any(|it| other.mounts(it))
}

#[cfg(test)]
mod tests;
