//! The routes and neighbour entries for the addresses of grains: reads the present ones, and returns the commands for
//! the difference to the required ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;

use super::machine::{Machine, parse_mac};
use super::rules::node_sources;
use super::system::{Command, System, run};
use super::{CLOSED_FIB, GRAIN_FIB};
use crate::error::NetError;
use crate::lxc::mac_text;
use crate::policy::Policy;
use crate::second_networks::interface_to;
use crate::{INTERFACE_PREFIX, NetSettings, Prefix, interface};

const LOOPBACK: &str = "lo0";

/// An entry of the kernel for one address. Entries are added in the order of the variants, and removed in reverse.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    /// Route in [`CLOSED_FIB`] that drops packets. It marks the address as one of SCRAP. The kernel also needs it to
    /// accept an ARP entry on the host end.
    Closed,
    /// Route in FIB 0. `arp` and `ndp` take the interface from it, and it keeps packets from the default router.
    ToLan { interface: String },
    /// Route in [`GRAIN_FIB`].
    ToGrain { interface: String },
    /// Route in [`GRAIN_FIB`] to an address of the node. A kernel that counts an address as local only in the table of
    /// its interface needs it for the answers of grains.
    ToNode,
    /// IPv6 neighbour on a host end. Without it, the kernel ignores the neighbour solicitations of the grain.
    Neighbour { interface: String, mac: [u8; 6] },
    /// The node answers for the address on its LAN.
    Published { interface: String, mac: [u8; 6] },
}

impl Entry {
    fn command(&self, address: IpAddr, add: bool) -> Command {
        let (family, program, publish) =
            if address.is_ipv4() { ("-inet", "arp", "pub") } else { ("-inet6", "ndp", "proxy") };
        let address = address.to_string();
        let route = |fib: u32, target: &[&str]| {
            let verb = if add { "add" } else { "delete" };
            Command::new(
                "route",
                &["-n", verb, "-fib", &fib.to_string(), family, "-host", &address],
            )
            .with(if add { target } else { &[] })
        };
        let neighbour = |command: Command, rest: &[&str]| match add {
            true => command.with(&["-s", &address]).with(rest),
            false => command.with(&["-d", &address]),
        };
        match self {
            Self::Closed => route(CLOSED_FIB, &["-iface", LOOPBACK, "-blackhole"]),
            Self::ToLan { interface } => route(0, &["-iface", interface]),
            Self::ToGrain { interface } => route(GRAIN_FIB, &["-iface", interface]),
            Self::ToNode => route(GRAIN_FIB, &["-iface", LOOPBACK]),
            Self::Neighbour { mac, .. } => {
                let command = Command::new("setfib", &[&GRAIN_FIB.to_string(), program]);
                neighbour(command, &[&mac_text(*mac)])
            }
            Self::Published { mac, .. } => {
                neighbour(Command::new(program, &[]), &[&mac_text(*mac), publish])
            }
        }
    }
}

/// The commands for one address. They depend on each other.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) address: IpAddr,
    /// Whether the address comes to this node or leaves it.
    pub(super) moves: bool,
    pub(super) commands: Vec<Command>,
}

/// The present entries, including those of other programs.
#[derive(Debug, Default)]
pub(super) struct Routes {
    entries: BTreeMap<IpAddr, BTreeSet<Entry>>,
    /// The addresses with an [`Entry::ToNode`]. All other entries for them can belong to other programs.
    to_node: BTreeSet<IpAddr>,
    /// A routing table of SCRAP that has a route of another program, and the interface of that route.
    foreign: Option<(u32, String)>,
}

impl Routes {
    pub(super) async fn read(system: &impl System, has_v6: bool) -> Result<Self, NetError> {
        let mut routes = Self::default();
        for fib in [0, GRAIN_FIB, CLOSED_FIB] {
            let arguments = ["--libxo", "json", "-r", "-n", "-W", "-F", &fib.to_string()];
            let answer: Answer =
                serde_json::from_str(&run(system, "netstat", &arguments).await?)
                    .map_err(|source| NetError::Answer { program: "netstat", source })?;
            let families = answer.route_information.route_table.rt_family.into_iter();
            families.flat_map(|family| family.rt_entry).for_each(|it| routes.add_route(fib, it));
        }
        let mut neighbours = run(system, "arp", &["-a", "-n"]).await?;
        if has_v6 {
            neighbours += &run(system, "ndp", &["-a", "-n"]).await?;
        }
        for (address, entry) in neighbours.lines().filter_map(parse_neighbour) {
            routes.entries.entry(address).or_default().insert(entry);
        }
        Ok(routes)
    }

    fn add_route(&mut self, fib: u32, route: RouteAnswer) {
        let RouteAnswer { destination, flags, interface_name: interface } = route;
        let is_host_end = interface.starts_with(INTERFACE_PREFIX);
        // The startup scripts add routes on the loopback interface to every table.
        if fib != 0 && !is_host_end && interface != LOOPBACK {
            self.foreign = Some((fib, interface));
            return;
        }
        let Ok(address) = destination.parse() else { return };
        let entry = match fib {
            CLOSED_FIB if flags.contains('B') => Entry::Closed,
            GRAIN_FIB if is_host_end => Entry::ToGrain { interface },
            GRAIN_FIB if !Prefix::of(address).is_link_local() => {
                self.to_node.insert(address);
                return;
            }
            0 if interface != LOOPBACK => Entry::ToLan { interface },
            _ => return,
        };
        self.entries.entry(address).or_default().insert(entry);
    }

    /// Returns an error if the routing tables of SCRAP have other routes, or can get some.
    pub(super) fn check(&self, machine: &Machine) -> Result<(), NetError> {
        machine.check_fibs()?;
        let Some((fib, interface)) = &self.foreign else { return Ok(()) };
        Err(NetError::Host {
            problem: format!(
                "grains have no network: their routing table {fib} has a route through `{interface}`"
            ),
            hint: format!(
                "list the routes with `netstat -rn -F {fib}`, and move them to a table other than \
                 {GRAIN_FIB} and {CLOSED_FIB}"
            ),
        })
    }

    /// Returns the changes after which exactly the grains of the policy have entries.
    pub(super) fn changes(
        &self,
        settings: &NetSettings,
        machine: &Machine,
        policy: &Policy,
    ) -> Vec<Change> {
        let mut required = required_entries(settings, machine, policy);
        // If another program uses the tables, the routes that drop packets can be its own.
        let is_own = |entry: &Entry| {
            matches!(entry, Entry::ToGrain { .. })
                || *entry == Entry::Closed && self.foreign.is_none()
        };
        for (address, _) in self.entries.iter().filter(|(_, all)| all.iter().any(is_own)) {
            required.entry(*address).or_default();
        }
        let changes = required.into_iter().map(|(address, required)| {
            change(address, &required, self.entries.get(&address).cloned().unwrap_or_default())
        });
        let changes = changes.filter(|change| !change.commands.is_empty());
        // A former address of the node can belong to a grain, so its route is removed first.
        self.node_changes(machine, policy).into_iter().chain(changes).collect()
    }

    /// Returns the changes after which exactly the addresses from which the node connects to grains have a route.
    fn node_changes(&self, machine: &Machine, policy: &Policy) -> Vec<Change> {
        if self.foreign.is_some() {
            return Vec::new();
        }
        let own = machine.interfaces.own_addresses();
        let required: BTreeSet<IpAddr> =
            [true, false].into_iter().flat_map(|v4| node_sources(policy, &own, v4)).collect();
        let changes = required.symmetric_difference(&self.to_node).map(|&address| {
            let commands = vec![Entry::ToNode.command(address, required.contains(&address))];
            Change { address, moves: false, commands }
        });
        changes.collect()
    }
}

fn change(address: IpAddr, required: &BTreeSet<Entry>, mut present: BTreeSet<Entry>) -> Change {
    let moves = required.contains(&Entry::Closed) != present.contains(&Entry::Closed);
    let mut commands = Vec::new();
    // Without its route, `arp` and `ndp` do not find the entry that has to be removed.
    let has_route = present.iter().any(|entry| matches!(entry, Entry::ToLan { .. }));
    if let Some(Entry::Published { interface, .. }) = present.difference(required).last()
        && !has_route
    {
        let route = Entry::ToLan { interface: interface.clone() };
        commands.push(route.command(address, true));
        present.insert(route);
    }
    let obsolete = present.iter().rev().filter(|entry| !required.contains(entry));
    commands.extend(obsolete.map(|entry| entry.command(address, false)));
    commands.extend(required.difference(&present).map(|entry| entry.command(address, true)));
    Change { address, moves, commands }
}

/// Returns the required entries, except for those whose interface does not exist.
fn required_entries(
    settings: &NetSettings,
    machine: &Machine,
    policy: &Policy,
) -> BTreeMap<IpAddr, BTreeSet<Entry>> {
    let mut all = BTreeMap::new();
    for grain in policy.grains.values() {
        let host = Some(interface(grain).host).filter(|host| machine.details.contains_key(host));
        for address in grain.addresses() {
            let mut entries = BTreeSet::from([Entry::Closed]);
            if let Some(host) = &host {
                entries.insert(Entry::ToGrain { interface: host.clone() });
                let neighbour = Entry::Neighbour { interface: host.clone(), mac: grain.mac };
                entries.extend(address.is_ipv6().then_some(neighbour));
            }
            if let Some(lan) = interface_to(settings, grain, address)
                && let Some(mac) = machine.interfaces.all.get(lan).and_then(|link| link.mac)
            {
                entries.insert(Entry::ToLan { interface: lan.clone() });
                entries.insert(Entry::Published { interface: lan.clone(), mac });
            }
            all.insert(address, entries);
        }
    }
    all
}

/// Parses a line of `arp -a -n` or `ndp -a -n`. Returns `None` for entries that the kernel has learned.
fn parse_neighbour(line: &str) -> Option<(IpAddr, Entry)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let (address, mac, interface, is_published) = match words.as_slice() {
        [_, address, "at", mac, "on", interface, "permanent", rest @ ..] => {
            (address.trim_matches(['(', ')']), mac, interface, rest.contains(&"published"))
        }
        // The state follows, and then the flags.
        [address, mac, interface, "permanent", _, rest @ ..] => {
            (*address, mac, interface, rest.first().is_some_and(|flags| flags.contains('p')))
        }
        _ => return None,
    };
    let (address, mac): (IpAddr, _) = (address.parse().ok()?, parse_mac(mac)?);
    let interface = (*interface).to_owned();
    if is_published {
        return Some((address, Entry::Published { interface, mac }));
    }
    let is_grain = address.is_ipv6() && interface.starts_with(INTERFACE_PREFIX);
    is_grain.then_some((address, Entry::Neighbour { interface, mac }))
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Answer {
    route_information: InformationAnswer,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct InformationAnswer {
    #[serde(default)]
    route_table: TableAnswer,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TableAnswer {
    #[serde(default)]
    rt_family: Vec<FamilyAnswer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct FamilyAnswer {
    #[serde(default)]
    rt_entry: Vec<RouteAnswer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct RouteAnswer {
    destination: String,
    flags: String,
    interface_name: String,
}
