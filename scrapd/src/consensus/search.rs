//! Finds the other nodes when their addresses have changed while there was no leader that could register the new ones,
//! for example because a new router has assigned other addresses to all nodes (`docs/decisions/0035`).
//!
//! A node without a leader calls all addresses that it knows, and announces itself by broadcast. Nodes that receive the
//! announcement call it. In each call, both nodes state their addresses and prove their identity with their
//! certificates.
//!
//! Never trusts an announcement: it only causes a call.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::join_all;
use scrap_host::net::{bind_broadcast, send_broadcast};
use scrap_host::os::clock;
use scrap_schema::id::{ClusterId, NodeId};
use tokio_util::sync::CancellationToken;

use super::handle::Consensus;
use super::wire::KnownAddresses;

/// Interval of the search while there is no leader.
const INTERVAL: Duration = Duration::from_secs(3);
/// Pause after an error of the socket, and after the answer to an announcement. Every machine in the network can send
/// announcements, also with false source addresses, so this limits how many calls they cause.
const PAUSE: Duration = Duration::from_millis(200);
/// Broadcast address of the loopback interface. The kernel sends nothing for it to a network.
const LOOPBACK_BROADCAST: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 255);
/// Maximum number of addresses that are called because other nodes know them.
const LEARNT_MAX: usize = 64;
/// Longest announcement that is read.
const LENGTH: usize = 64;

/// The datagram with which a node announces itself. The source of the datagram is its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Announcement {
    cluster: ClusterId,
    /// The port for other nodes.
    port: u16,
}

impl fmt::Display for Announcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "scrap-node {} {}", self.cluster, self.port)
    }
}

impl FromStr for Announcement {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let parts: Vec<&str> = text.split(' ').collect();
        let ["scrap-node", cluster, port] = parts.as_slice() else { return Err(()) };
        let cluster = cluster.parse().map_err(|_| ())?;
        Ok(Self { cluster, port: port.parse().map_err(|_| ())? })
    }
}

/// Returns the address for announcements. Those of a node that can be reached only from its own machine do not leave
/// this machine.
fn broadcast_address(listen: IpAddr, own: Option<SocketAddr>) -> Ipv4Addr {
    let is_local = listen.is_loopback() || own.is_some_and(|own| own.ip().is_loopback());
    if is_local { LOOPBACK_BROADCAST } else { Ipv4Addr::BROADCAST }
}

impl Consensus {
    /// Returns the address at which this node calls another one.
    pub(crate) fn peer_address(&self, node: NodeId) -> Option<String> {
        self.inner.peers.address(node)
    }

    /// Returns the nodes that do not answer, with their addresses. Empty while there is a leader, and until this node
    /// has called the others.
    #[must_use]
    pub fn unreachable_nodes(&self) -> BTreeMap<NodeId, String> {
        self.inner.peers.addresses.unreachable()
    }

    /// Returns the nodes that have refused the last call of this node because they lack their disk keys.
    #[must_use]
    pub fn locked_nodes(&self) -> BTreeSet<NodeId> {
        let locked = self.inner.peers.addresses.locked();
        let others = (!locked.is_empty()).then(|| self.addresses_of_others()).into_iter().flatten();
        others.filter(|(_, address)| locked.contains(address)).map(|(node, _)| node).collect()
    }

    /// Searches for the other nodes whenever there is no leader, and answers their announcements, until `shutdown` is
    /// cancelled. `listen` is the address of the listener for nodes, whose port also receives the announcements.
    /// `configured` are addresses of nodes in the configuration.
    pub async fn search_for_nodes(
        self,
        listen: SocketAddr,
        configured: BTreeSet<SocketAddr>,
        shutdown: CancellationToken,
    ) {
        let broadcast = broadcast_address(listen.ip(), self.own_address());
        tokio::select! {
            () = self.answer_announcements(broadcast, listen.port()) => (),
            () = self.search_without_leader(broadcast, &configured) => (),
            () = shutdown.cancelled() => (),
        }
    }

    /// Records the address that a node has stated for itself.
    pub(super) fn record_address(&self, node: NodeId, address: &str) {
        let (name, registered) = self.read(|cluster| {
            let registered = cluster.nodes.get(&node).map(|node| node.addresses.peer.clone());
            (cluster.node_name(node), registered)
        });
        let is_valid = node != self.inner.settings.node && address.parse::<SocketAddr>().is_ok();
        let Some(registered) = registered.filter(|_| is_valid) else { return };
        if self.inner.peers.addresses.record(node, address, &registered) {
            tracing::info!(node = name, address, registered, "found a node at another address");
        }
    }

    /// Returns the addresses of this node and of the others, as far as it knows them.
    pub(super) fn known_addresses(&self) -> KnownAddresses {
        let others = self.addresses_of_others().into_values().collect();
        KnownAddresses { own: self.inner.settings.peer_address.clone(), others }
    }

    fn own_address(&self) -> Option<SocketAddr> {
        self.inner.settings.peer_address.as_ref()?.parse().ok()
    }

    fn addresses_of_others(&self) -> BTreeMap<NodeId, String> {
        let peers = &self.inner.peers;
        let nodes = peers.other_nodes().into_iter();
        nodes.filter_map(|node| Some((node, peers.address(node)?))).collect()
    }

    async fn search_without_leader(&self, broadcast: Ipv4Addr, configured: &BTreeSet<SocketAddr>) {
        let configured: BTreeSet<String> = configured.iter().map(SocketAddr::to_string).collect();
        let mut more = configured.clone();
        let mut had_leader = true;
        loop {
            clock::sleep_aligned(INTERVAL).await;
            if self.live_leader().is_some() {
                self.inner.peers.addresses.set_unreachable(BTreeMap::new());
                more.clone_from(&configured);
                had_leader = true;
                continue;
            }
            // Most elections end before the next round.
            if std::mem::take(&mut had_leader) {
                continue;
            }
            if let Err(error) = self.announce(broadcast).await {
                tracing::debug!(%error, "cannot announce this node to its network");
            }
            let (unreachable, learnt) = self.call_others(&more).await;
            more = learnt.into_iter().take(LEARNT_MAX).chain(configured.clone()).collect();
            self.report_unreachable(unreachable);
        }
    }

    /// Sends an announcement to the ports of all other nodes.
    async fn announce(&self, broadcast: Ipv4Addr) -> io::Result<()> {
        // IPv6 has no broadcast.
        let Some(SocketAddr::V4(own)) = self.own_address() else { return Ok(()) };
        let cluster = self.inner.settings.cluster;
        let announcement = Announcement { cluster, port: own.port() }.to_string();
        let others = self.addresses_of_others().into_values();
        let ports = others.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.port()));
        for port in ports.collect::<BTreeSet<u16>>() {
            let to = SocketAddrV4::new(broadcast, port);
            send_broadcast(*own.ip(), to, announcement.as_bytes()).await?;
        }
        Ok(())
    }

    /// Calls the other nodes at their known addresses and at `more`. Returns the nodes that do not answer, and the
    /// addresses that the others know.
    async fn call_others(
        &self,
        more: &BTreeSet<String>,
    ) -> (BTreeMap<NodeId, String>, BTreeSet<String>) {
        let mut known = self.addresses_of_others();
        let addresses: BTreeSet<&String> = known.values().chain(more).collect();
        let calls = addresses.into_iter().map(|address| self.exchange_addresses(address));
        let answers = join_all(calls).await;
        let mut learnt = BTreeSet::new();
        for (node, addresses) in answers.into_iter().flatten() {
            known.remove(&node);
            learnt.extend(addresses);
        }
        (known, learnt)
    }

    /// Calls the node that uses an address. Both nodes record the address that the other one states. Returns the node,
    /// and the addresses of the others that it knows.
    async fn exchange_addresses(&self, address: &str) -> Option<(NodeId, Vec<String>)> {
        let own = self.inner.settings.peer_address.as_ref()?;
        let (node, known) = self.inner.peers.state_address(address, own).await?;
        let KnownAddresses { own, others } = known.unwrap_or_default();
        if let Some(stated) = own {
            self.record_address(node, &stated);
        }
        Some((node, others))
    }

    /// Records the nodes that do not answer, and logs them if they have changed.
    fn report_unreachable(&self, unreachable: BTreeMap<NodeId, String>) {
        let name = |(node, address): (&NodeId, &String)| {
            format!("{} at {address}", self.read(|cluster| cluster.node_name(*node)))
        };
        let nodes: Vec<String> = unreachable.iter().map(name).collect();
        if self.inner.peers.addresses.set_unreachable(unreachable) && !nodes.is_empty() {
            tracing::warn!(
                nodes = nodes.join(", "),
                "there is no leader, and these nodes do not answer: start them; if they run and their addresses have changed, name them under `[peers]` in the configuration of this node"
            );
        }
    }

    /// Calls each node that announces itself. Never returns.
    async fn answer_announcements(&self, broadcast: Ipv4Addr, port: u16) {
        let socket = match bind_broadcast(SocketAddrV4::new(broadcast, port)) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::warn!(
                    port,
                    %error,
                    "cannot receive announcements of other nodes: if the addresses of all nodes change at once, name the nodes under `[peers]` in the configuration"
                );
                return std::future::pending().await;
            }
        };
        let own = self.own_address();
        let mut datagram = [0; LENGTH];
        loop {
            let (length, from) = match socket.recv_from(&mut datagram).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "cannot receive announcements of other nodes");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            let text = datagram.get(..length).and_then(|text| std::str::from_utf8(text).ok());
            let Some(Announcement { cluster, port }) = text.and_then(|text| text.parse().ok())
            else {
                continue;
            };
            let address = SocketAddr::new(from.ip(), port);
            if cluster == self.inner.settings.cluster && Some(address) != own {
                self.exchange_addresses(&address.to_string()).await;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcement_round_trips() {
        let announcement = Announcement { cluster: ClusterId(7), port: 7273 };
        let text = announcement.to_string();
        assert!(text.len() <= LENGTH, "{text}");
        assert_eq!(text.parse(), Ok(announcement));
        let id = ClusterId(7);
        for wrong in ["", "scrap-node", &format!("scrap-node {id} 70000"), &format!("x {id} 1")] {
            assert_eq!(wrong.parse::<Announcement>(), Err(()), "{wrong}");
        }
    }

    #[test]
    fn loopback_addresses_are_not_announced_to_a_network() {
        let (lan, loopback) = ("192.168.1.11:7273", "127.0.0.1:7273");
        for (listen, own, expected) in [
            ("192.168.1.11", lan, Ipv4Addr::BROADCAST),
            ("0.0.0.0", lan, Ipv4Addr::BROADCAST),
            ("0.0.0.0", loopback, LOOPBACK_BROADCAST),
            ("127.0.0.1", lan, LOOPBACK_BROADCAST),
            ("127.0.0.1", loopback, LOOPBACK_BROADCAST),
        ] {
            let found = broadcast_address(listen.parse().unwrap(), own.parse().ok());
            assert_eq!(found, expected, "{listen} {own}");
        }
    }
}
