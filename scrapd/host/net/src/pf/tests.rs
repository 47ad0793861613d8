//! Tests the backend against a model of FreeBSD's programs, routing and pf. The model follows the sources of FreeBSD
//! 14 and of its main branch. It shows that the logic is right, not that a real kernel behaves like it.

use std::sync::{Arc, MutexGuard};

use self::model::{Kernel, Model};
use self::packets::{End, Packet};
use super::*;
use crate::{
    AllowRule, FirewallPeers, FirewallProtocol, Prefix, SecondAddresses, jail_disconnect_commands,
};

mod faults;
mod filter;
mod isolation;
mod lifecycle;
mod listings;
mod model;
mod packets;
mod probes;
mod runtime;

const UPLINK_MAC: [u8; 6] = [0x58, 0x9c, 0xfc, 0, 0, 0x11];
/// Last bytes of the addresses of this node, another node, a machine in the LAN, and a grain on the other node.
const NODE: u8 = 11;
const OTHER_NODE: u8 = 12;
const CLIENT: u8 = 99;
const REMOTE_GRAIN: u8 = 51;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn lan(last: u8, v4: bool) -> IpAddr {
    ip(&if v4 { format!("192.168.60.{last}") } else { format!("fd00:60::{last}") })
}

fn internet(v4: bool) -> IpAddr {
    ip(if v4 { "9.9.9.9" } else { "2620:fe::9" })
}

fn allow(protocol: FirewallProtocol, port: Option<u16>, peers: FirewallPeers) -> AllowRule {
    AllowRule { protocol, ports: port.map(|port| (port, port)), peers }
}

fn everything() -> Vec<AllowRule> {
    vec![allow(FirewallProtocol::Any, None, FirewallPeers::Anywhere)]
}

/// Returns a grain whose addresses end with `last`.
fn grain(last: u8, ingress: Vec<AllowRule>, egress: Vec<AllowRule>) -> Attachment {
    Attachment {
        grain: GrainId(last.into()),
        mac: [2, 0, 0, 0, 0xab, last],
        v4: Some([192, 168, 60, last].into()),
        v6: format!("fd00:60::{last}").parse().ok(),
        second: None,
        ingress,
        egress,
        links: Default::default(),
        exceptions: Default::default(),
    }
}

fn with_second_network(grain: Attachment) -> Attachment {
    let (network, v4) = ("devices".parse().unwrap(), Some([10, 0, 20, grain.mac[5]].into()));
    Attachment { second: Some(SecondAddresses { network, v4, v6: None }), ..grain }
}

fn host_end(last: u8) -> String {
    interface(&grain(last, vec![], vec![])).host
}

/// A node with its daemon. It plays the runtime, too: the jail of the grain 41 is `jail41`.
struct Node {
    model: Model,
    net: PfNet<Model>,
    grains: BTreeMap<GrainId, Attachment>,
    folder: tempfile::TempDir,
}

impl Node {
    async fn new() -> Self {
        let model = Model(Arc::new(Kernel::new().into()));
        let folder = tempfile::tempdir().unwrap();
        Self { net: daemon(&model, &folder).await, model, grains: BTreeMap::new(), folder }
    }

    async fn with(grains: impl IntoIterator<Item = Attachment>) -> Self {
        let mut node = Self::new().await;
        for grain in grains {
            node.start(grain).await;
        }
        node
    }

    async fn restart_daemon(&mut self) {
        self.net = daemon(&self.model, &self.folder).await;
    }

    fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.model.0.lock().unwrap()
    }

    /// Runs a command as the operator.
    fn run(&self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        self.kernel().run(&words, "").unwrap_or_else(|error| panic!("{line}: {error}"));
    }

    fn interface(&self, last: u8) -> Interface {
        self.net.interface(&self.grains[&GrainId(last.into())], &cluster_addresses())
    }

    async fn start(&mut self, grain: Attachment) {
        let (id, last) = (grain.grain, grain.mac[5]);
        self.grains.insert(id, grain);
        if !self.net.was_just_applied(&self.grains).await {
            self.net.apply_for(id, &self.grains).await.unwrap();
        }
        self.create_jail(last);
        self.net.apply_for(id, &self.grains).await.unwrap();
    }

    fn create_jail(&self, last: u8) {
        let jail = format!("jail{last}");
        self.kernel().jails.insert(jail.clone());
        let commands = jail_connect_commands(&self.interface(last), &jail);
        commands.iter().for_each(|command| self.run(&command.join(" ")));
    }

    fn remove_jail(&self, last: u8) {
        let jail = format!("jail{last}");
        let commands = jail_disconnect_commands(&self.interface(last), &jail);
        commands.iter().for_each(|command| self.run(&command.join(" ")));
        self.kernel().kill_jail(&jail);
    }

    async fn apply(&self) {
        self.net.apply(&self.grains).await.unwrap();
    }

    async fn problems(&self) -> Vec<String> {
        self.net.find_problems(&self.grains).await.iter().map(ToString::to_string).collect()
    }

    /// Returns the commands that have changed the machine since the last call.
    fn changes(&self) -> Vec<String> {
        std::mem::take(&mut self.kernel().log)
    }

    /// Sends a packet from the machine that has its source address, and returns where it arrives.
    fn send(&self, packet: Packet) -> Option<End> {
        let mut kernel = self.kernel();
        let sender = kernel.owner(packet.from);
        kernel.send(&sender, packet)
    }

    /// Returns whether a packet reaches its destination.
    fn delivers(&self, packet: Packet) -> bool {
        let receiver = self.kernel().owner(packet.to);
        self.send(packet) == Some(receiver)
    }

    /// Returns whether the first packet of a connection, its answer and a further packet arrive.
    fn connects(&self, packet: Packet) -> bool {
        [packet, packet.reply(), packet.continued()].into_iter().all(|it| self.delivers(it))
    }

    /// Returns whether a client connects to port 80 of a grain with both families.
    fn serves(&self, last: u8) -> bool {
        let connects = |v4| self.connects(Packet::tcp(lan(CLIENT, v4), lan(last, v4), 80));
        connects(true) && connects(false)
    }
}

fn cluster_addresses() -> ClusterAddresses {
    let nodes = [NODE, OTHER_NODE].into_iter().flat_map(|it| [lan(it, true), lan(it, false)]);
    let pools = [Prefix::new(ip("2a01:61::"), 64).unwrap()].into();
    ClusterAddresses { nodes: nodes.collect(), pools }
}

async fn daemon(model: &Model, folder: &tempfile::TempDir) -> PfNet<Model> {
    let settings = NetSettings {
        uplink: "em0".to_owned(),
        others: [("devices".parse().unwrap(), "em0.20".to_owned())].into(),
        table: "scrap".to_owned(),
        memory: folder.path().join("network.json"),
    };
    let net = PfNet::with_system(model.clone(), settings).unwrap();
    net.set_cluster_addresses(cluster_addresses()).await;
    net
}
