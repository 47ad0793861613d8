//! Applies the [`LinkOptions`] of grains: loads the table of `link_rules`, and makes the network
//! card receive the frames for it.
//!
//! A card receives another MAC address while a macvlan interface has it. This interface gets no frames, because the
//! table has changed their destination before. It has no addresses, so it sends none.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;

use rustix::net::sockopt::set_ip_add_membership_with_ifindex;
use scrap_schema::id::GrainId;

use super::{IP, NFT, run_batch};
use crate::error::NetError;
use crate::interfaces::Interfaces;
use crate::link_rules::{self, Lan, Member, destination};
use crate::lxc::mac_text;
use crate::policy::HostNetwork;
use crate::second_networks::interface_to;
use crate::{Attachment, INTERFACE_PREFIX, LinkOptions, NetSettings, host_name};

/// Beginnings of the names of the macvlan interfaces, for the uplink and for a second network.
const RECEIVERS: [&str; 2] = ["scm", "scn"];

/// The required state.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LinkPlan {
    lans: Vec<Lan>,
    table: String,
    /// The macvlan interfaces, each with the command that creates it.
    receivers: BTreeMap<String, String>,
}

/// What this daemon has applied.
#[derive(Debug, Default)]
pub(super) struct LinkState {
    /// The table as it was loaded, and the listing that the kernel returned afterwards.
    loaded: Option<(String, String)>,
    /// The sockets that keep the node in a multicast group, by the index of the interface.
    groups: BTreeMap<(usize, Ipv4Addr), UdpSocket>,
}

impl LinkPlan {
    pub(super) fn compute(
        settings: &NetSettings,
        interfaces: &Interfaces,
        network: &HostNetwork,
        grains: &BTreeMap<GrainId, Attachment>,
    ) -> Self {
        let (mut lans, mut receivers) = (Vec::new(), BTreeMap::new());
        for name in network.uplinks() {
            let members: Vec<Member> =
                grains.values().filter_map(|it| member(settings, interfaces, it, name)).collect();
            let link = interfaces.all.get(name).filter(|_| !members.is_empty());
            let Some((index, mac)) = link.and_then(|it| Some((it.index, it.mac?))) else {
                continue;
            };
            let [first, second] = RECEIVERS;
            let prefix = if name == settings.uplink { first } else { second };
            for member in members.iter().filter(|member| member.options.keeps_mac) {
                let receiver = member.interface.replacen(INTERFACE_PREFIX, prefix, 1);
                // IPv6 needs a larger MTU, so it is off.
                let command = format!(
                    "link add link {name} name {receiver} address {} mtu 68 arp off up type macvlan mode private bcqueuelen 0",
                    mac_text(member.mac)
                );
                receivers.insert(receiver, command);
            }
            let networks = interfaces.uplink_networks(name).into_iter();
            let networks = networks.filter(|it| it.is_v4() && !it.is_link_local()).collect();
            lans.push(Lan { interface: name.to_owned(), index, mac, networks, members });
        }
        let nodes = network.never.iter().filter(|it| it.is_v4()).map(ToString::to_string);
        let table = link_rules::transaction(&settings.table, &lans, &nodes.collect::<Vec<_>>());
        Self { lans, table, receivers }
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.lans.iter().flat_map(|lan| &lan.members)
    }

    /// Returns the sources and the destinations of the multicasts and broadcasts that a grain may send.
    pub(super) fn multicasts_of(&self, interface: &str) -> Vec<(IpAddr, Ipv4Addr)> {
        let member = self.members().filter(|member| member.interface == interface);
        let pairs = member.flat_map(|member| {
            let protocols = member.options.discovery.iter();
            protocols.filter_map(|it| Some((member.discovery_address()?, destination(*it).0)))
        });
        pairs.collect()
    }
}

/// Returns a grain if it has options in the network of this interface.
fn member(
    settings: &NetSettings,
    interfaces: &Interfaces,
    grain: &Attachment,
    lan: &str,
) -> Option<Member> {
    let [first, second] = &grain.links;
    let mut options = if lan == settings.uplink { first.clone() } else { second.clone() };
    // Access points accept only one MAC address from each station.
    options.keeps_mac =
        options.keeps_mac && !Path::new("/sys/class/net").join(lan).join("phy80211").exists();
    let is_here =
        |address: &IpAddr| interface_to(settings, grain, *address).is_some_and(|it| it == lan);
    let addresses: Vec<IpAddr> = grain.addresses().filter(is_here).collect();
    (options != LinkOptions::default() && !addresses.is_empty()).then(|| {
        let interface = host_name(grain.grain);
        let index = interfaces.all.get(&interface).map(|link| link.index);
        Member { grain: grain.grain, interface, index, mac: grain.mac, addresses, options }
    })
}

impl LinkState {
    /// Changes what differs from the plan. An error affects only the grains with options.
    pub(super) async fn apply(
        &mut self,
        table: &str,
        plan: &LinkPlan,
        interfaces: &Interfaces,
    ) -> Vec<NetError> {
        let results = [
            self.load(table, plan).await,
            run_batch(IP, &[], &receiver_commands(&plan.receivers, interfaces)).await,
            self.join_groups(plan),
        ];
        let Some(error) = results.into_iter().find_map(Result::err) else { return Vec::new() };
        let why = format!(
            "cannot apply `keepMac` and `discovery`, which need Linux 5.16 with macvlan: {error}"
        );
        let failed =
            |member: &Member| NetError::Attachment { grain: member.grain, why: why.clone() };
        plan.members().map(failed).collect()
    }

    /// Removes the table and the interfaces.
    pub(super) async fn remove(&mut self, table: &str, interfaces: &Interfaces) {
        let plan =
            LinkPlan { table: link_rules::transaction(table, &[], &[]), ..LinkPlan::default() };
        self.loaded = None;
        self.apply(table, &plan, interfaces).await;
    }

    async fn load(&mut self, table: &str, plan: &LinkPlan) -> Result<(), NetError> {
        let is_empty = plan.lans.is_empty();
        // Without the elements of its sets, which change all the time.
        let list = async || match is_empty {
            true => Ok(String::new()),
            false => NFT.run(&["-n", "-t", "list", "table", "netdev", table], "").await,
        };
        if let Some((text, listing)) = &self.loaded
            && *text == plan.table
            && list().await.is_ok_and(|present| present == *listing)
        {
            return Ok(());
        }
        self.loaded = None;
        let result = NFT.run(&["-f", "-"], &plan.table).await;
        // A kernel without this family has no table to remove.
        if !is_empty {
            result?;
        }
        self.loaded = Some((plan.table.clone(), list().await?));
        Ok(())
    }

    /// Lets the card and the switches deliver the multicasts.
    fn join_groups(&mut self, plan: &LinkPlan) -> Result<(), NetError> {
        let mut required = BTreeMap::new();
        for lan in &plan.lans {
            let protocols = lan.members.iter().flat_map(|member| &member.options.discovery);
            let groups = protocols.map(|it| destination(*it).0).filter(Ipv4Addr::is_multicast);
            required.extend(groups.map(|group| ((lan.index, group), &lan.interface)));
        }
        self.groups.retain(|key, _| required.contains_key(key));
        required.retain(|key, _| !self.groups.contains_key(key));
        for ((index, group), uplink) in required {
            let (work, uplink) = ("join a multicast group", uplink.clone());
            let socket =
                join(index, group).map_err(|source| NetError::Wire { work, uplink, source })?;
            self.groups.insert((index, group), socket);
        }
        Ok(())
    }
}

fn join(index: usize, group: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let index = u32::try_from(index).map_err(io::Error::other)?;
    set_ip_add_membership_with_ifindex(&socket, &group, &Ipv4Addr::UNSPECIFIED, index)?;
    Ok(socket)
}

/// Returns the `ip` commands that remove and create macvlan interfaces.
fn receiver_commands(required: &BTreeMap<String, String>, interfaces: &Interfaces) -> Vec<String> {
    let is_receiver = |name: &str| {
        let mut ids = RECEIVERS.iter().filter_map(|prefix| name.strip_prefix(prefix));
        ids.any(|id| crate::is_grain_interface(&format!("{INTERFACE_PREFIX}{id}")))
    };
    let present = interfaces.all.iter().filter(|(name, _)| is_receiver(name));
    let (kept, obsolete): (Vec<_>, Vec<_>) =
        present.partition(|(name, link)| link.up && required.contains_key(*name));
    let kept: BTreeSet<&String> = kept.into_iter().map(|(name, _)| name).collect();
    let missing = required.iter().filter(|(name, _)| !kept.contains(name));
    let removals = obsolete.into_iter().map(|(name, _)| format!("link del {name}"));
    removals.chain(missing.map(|(_, command)| command.clone())).collect()
}
