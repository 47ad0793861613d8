//! A model of a FreeBSD machine and its programs. It rejects unknown arguments, and the calls that FreeBSD rejects.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use super::UPLINK_MAC;
use super::filter::{Pf, parse_prefix, parse_rules};
use super::listings::{list_link, show};
use super::probes::Wire;
use crate::pf::machine::parse_mac;
use crate::pf::{Command, System};
use crate::{NetError, Prefix};

/// Name of the network stack of the host. That of a jail has the name of the jail.
pub(super) const HOST: &str = "";
/// The rules of `/etc/pf.conf` as `pfctl` lists them.
pub(super) const PF_CONF: &str = "ether anchor \"scrap\" l3 all\nanchor \"scrap\" all\npass all";

pub(super) type Output = Result<String, String>;

#[derive(Debug, Clone)]
pub(super) struct Model(pub(super) Arc<Mutex<Kernel>>);

impl System for Model {
    type Device = Wire;

    async fn run(&self, command: &Command) -> Result<String, NetError> {
        let arguments = command.arguments.iter().map(String::as_str);
        let words: Vec<&str> = [command.program].into_iter().chain(arguments).collect();
        let output = self.0.lock().unwrap().run(&words, &command.input);
        output.map_err(|message| NetError::Refused { program: command.program, message })
    }

    fn open_device(&self, interface: &str) -> io::Result<Wire> {
        self.0.lock().unwrap().link(HOST, interface).map_err(io::Error::other)?;
        Ok(Wire { model: self.clone(), interface: interface.to_owned() })
    }

    fn resolver_lists(&self) -> Vec<String> {
        vec!["nameserver 192.168.60.1\n".to_owned()]
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Link {
    pub(super) name: String,
    pub(super) vnet: String,
    /// Number of the epair.
    pub(super) pair: Option<usize>,
    pub(super) mac: [u8; 6],
    pub(super) up: bool,
    pub(super) fib: u32,
    pub(super) groups: BTreeSet<String>,
    pub(super) addresses: BTreeMap<IpAddr, Prefix>,
    pub(super) v6_disabled: bool,
    pub(super) description: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) interface: String,
    pub(super) gateway: Option<IpAddr>,
    pub(super) drops: bool,
    /// Source address of connections that use the route.
    pub(super) source: Option<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Kernel {
    pub(super) sysctls: BTreeMap<String, u32>,
    pub(super) links: Vec<Link>,
    /// By network stack, table and destination.
    pub(super) routes: BTreeMap<(String, u32, Prefix), Route>,
    /// Permanent entries by interface and address: the MAC address, and whether it is published.
    pub(super) neighbours: BTreeMap<(String, IpAddr), ([u8; 6], bool)>,
    /// The jails that are not dying.
    pub(super) jails: BTreeSet<String>,
    /// `None` if the module is not loaded.
    pub(super) pf: Option<Pf>,
    pub(super) lacks_epair_module: bool,
    /// Whether an address of the node counts as local only in the table of its interface, as in FreeBSD's main branch.
    pub(super) has_addresses_per_fib: bool,
    /// Commands that have changed the machine.
    pub(super) log: Vec<String>,
    /// Number of changes that succeed. All later ones fail.
    pub(super) changes_left: Option<usize>,
    /// The last input of `pfctl -f`.
    pub(super) loaded: String,
    /// Frames that were sent, with their interface, and frames that arrive next.
    pub(super) sent: Vec<(String, Vec<u8>)>,
    pub(super) arriving: Vec<Vec<u8>>,
    epairs: usize,
}

impl Kernel {
    /// Returns a machine that is set up as the manual describes. It also has a second network and a VPN.
    pub(super) fn new() -> Self {
        let link = |name: &str| Link { name: name.to_owned(), mac: UPLINK_MAC, ..Link::default() };
        let links = ["lo0", "em0", "em0.20", "wg0"].map(link).into();
        let mut kernel = Self { links, ..Self::default() };
        for line in [
            "sysctl net.fibs=8",
            "sysctl net.add_addr_allfibs=0",
            "sysctl net.inet.ip.forwarding=1",
            "sysctl net.inet6.ip6.forwarding=1",
            "ifconfig lo0 inet 127.0.0.1/8 alias",
            "ifconfig em0 inet 192.168.60.11/24 alias",
            "ifconfig em0 inet6 fe80::11/64 alias",
            "ifconfig em0 inet6 fd00:60::11/64 alias",
            "ifconfig em0.20 inet 10.0.20.11/24 alias",
            "ifconfig wg0 inet 172.17.0.1/16 alias",
            "route -n add -inet default 192.168.60.1",
            "route -n add -inet6 default fe80::1%em0",
            "route -n add -fib 7 -inet -host 127.0.0.1 -iface lo0",
            "service pf start",
        ] {
            kernel.run(&line.split(' ').collect::<Vec<_>>(), "").unwrap();
        }
        kernel.log.clear();
        kernel
    }

    /// Removes a jail. As a dying jail, it keeps its interfaces.
    pub(super) fn kill_jail(&mut self, jail: &str) {
        self.jails.remove(jail);
        self.routes.retain(|(vnet, ..), _| vnet != jail);
        for link in self.links.iter_mut().filter(|link| link.vnet == jail) {
            link.vnet = "dying".to_owned();
        }
    }

    pub(super) fn link(&self, vnet: &str, name: &str) -> Result<&Link, String> {
        self.position(vnet, name).map(|at| &self.links[at])
    }

    fn position(&self, vnet: &str, name: &str) -> Result<usize, String> {
        let found = self.links.iter().position(|link| link.vnet == vnet && link.name == name);
        found.ok_or_else(|| format!("interface {name} does not exist"))
    }

    /// Returns the other end of an epair.
    pub(super) fn peer(&self, end: &Link) -> Option<&Link> {
        let is_peer = |it: &&Link| it.pair.is_some() && it.pair == end.pair && it.name != end.name;
        self.links.iter().find(is_peer)
    }

    pub(super) fn lookup(&self, vnet: &str, fib: u32, to: IpAddr) -> Option<&Route> {
        let routes = self
            .routes
            .iter()
            .filter(|(key, _)| key.0 == vnet && key.1 == fib && key.2.contains(to));
        routes.max_by_key(|(key, _)| key.2.length()).map(|(_, route)| route)
    }

    fn fib(&self, text: &str) -> Result<u32, String> {
        text.parse()
            .ok()
            .filter(|fib| *fib < self.sysctls["net.fibs"])
            .ok_or("invalid fib".to_owned())
    }

    fn jail<'a>(&self, name: &'a str) -> Result<&'a str, String> {
        self.jails
            .contains(name)
            .then_some(name)
            .ok_or_else(|| format!("jail \"{name}\" not found"))
    }

    fn pf(&mut self) -> Result<&mut Pf, String> {
        self.pf.as_mut().ok_or("pfctl: /dev/pf: No such file or directory".to_owned())
    }

    pub(super) fn run(&mut self, words: &[&str], input: &str) -> Output {
        match words {
            ["sysctl", "-i", "-e", names @ ..] => {
                let line = |name: &&str| Some(format!("{name}={}\n", self.sysctls.get(*name)?));
                Ok(names.iter().filter_map(line).collect())
            }
            ["jls", "jid", "name"] => {
                Ok(self.jails.iter().map(|name| format!("7 {name}\n")).collect())
            }
            ["ifconfig", "-a"] => {
                Ok(self.links.iter().filter(|it| it.vnet == HOST).map(list_link).collect())
            }
            ["netstat", "--libxo", "json", "-r", "-n", "-W", "-F", fib] => {
                Ok(self.netstat(self.fib(fib)?))
            }
            [program @ ("arp" | "ndp"), "-a", "-n"] => Ok(self.list_neighbours(*program == "arp")),
            ["pfctl", options @ .., "-s", kind] => show(self.pf()?, options, kind),
            _ => {
                if let Some(left) = &mut self.changes_left {
                    *left = left.checked_sub(1).ok_or("Cannot allocate memory")?;
                }
                self.log.push(words.join(" "));
                self.change(words, input)
            }
        }
    }

    fn change(&mut self, words: &[&str], input: &str) -> Output {
        match words {
            ["sysctl", setting] => {
                let (name, value) = setting.split_once('=').unwrap();
                self.sysctls.insert(name.to_owned(), value.parse().unwrap());
            }
            ["kldload", "if_epair"] => self.lacks_epair_module = false,
            ["service", "pf", "start"] => {
                self.pf.get_or_insert_default().is_enabled = true;
                self.pfctl(&["-F", "all"], "")?;
                self.pfctl(&["-f", "-"], PF_CONF)?;
            }
            ["service", "pf", "reload"] => self.pfctl(&["-f", "-"], PF_CONF)?,
            ["pfctl", rest @ ..] => self.pfctl(rest, input)?,
            ["ifconfig", "epair", "create", "group", group, "fib", fib] => {
                return self.create_epair(group, fib);
            }
            ["ifconfig", name, "-vnet", jail] => self.move_link(self.jail(jail)?, name, HOST)?,
            ["ifconfig", name, "vnet", jail] => self.move_link(HOST, name, self.jail(jail)?)?,
            ["ifconfig", "-j", jail, name, rest @ ..] => {
                self.ifconfig(self.jail(jail)?, name, rest)?
            }
            ["ifconfig", name, rest @ ..] => self.ifconfig(HOST, name, rest)?,
            ["route", "-j", jail, "-n", verb, rest @ ..] => {
                self.route(self.jail(jail)?, 0, verb, rest)?
            }
            ["route", "-n", verb, "-fib", fib, rest @ ..] => {
                self.route(HOST, self.fib(fib)?, verb, rest)?
            }
            ["route", "-n", verb, rest @ ..] => self.route(HOST, 0, verb, rest)?,
            ["setfib", fib, rest @ ..] => self.neighbour(self.fib(fib)?, rest),
            ["arp" | "ndp", ..] => self.neighbour(0, words),
            _ => panic!("unknown command: {words:?}"),
        }
        Ok(String::new())
    }

    fn pfctl(&mut self, words: &[&str], input: &str) -> Result<(), String> {
        let rules = parse_rules(input, self.sysctls["net.fibs"])?;
        let pf = self.pf()?;
        match words {
            ["-a", "scrap", "-o", "none", "-f", "-"] => {
                pf.anchor = Some(rules);
                input.clone_into(&mut self.loaded);
            }
            ["-f", "-"] => (pf.main, pf.skipped) = (rules, BTreeSet::new()),
            ["-a", "scrap", "-F", "all"] => pf.anchor = Some(Vec::new()),
            ["-a", "scrap", "-F", kind] => {
                pf.anchor.as_mut().unwrap().retain(|rule| rule.is_ether != (*kind == "ether"));
            }
            ["-F", "all"] => (pf.main, pf.states) = (Vec::new(), Vec::new()),
            ["-d"] => pf.is_enabled = false,
            ["-k", "label", "-k", label] => {
                pf.states.retain(|it| it.label.as_deref() != Some(label))
            }
            ["-k", from] => pf.kill(parse_prefix(from).unwrap(), None),
            ["-k", from, "-k", to] => pf.kill(parse_prefix(from).unwrap(), parse_prefix(to)),
            _ => panic!("unknown arguments of pfctl: {words:?}"),
        }
        Ok(())
    }

    fn create_epair(&mut self, group: &str, fib: &str) -> Output {
        if self.lacks_epair_module {
            return Err("ifconfig: SIOCIFCREATE2 (epair): Invalid argument".to_owned());
        }
        self.epairs += 1;
        let number = self.epairs;
        let end = |letter: char| Link {
            name: format!("epair{number}{letter}"),
            pair: Some(number),
            groups: ["epair".to_owned()].into(),
            v6_disabled: true,
            mac: [2, 0xee, 0, 0, 0, letter as u8],
            ..Link::default()
        };
        self.links.extend([end('a'), end('b')]);
        let name = end('a').name;
        self.ifconfig(HOST, &name, &["group", group])?;
        self.ifconfig(HOST, &name, &["fib", fib])?;
        Ok(name + "\n")
    }

    /// Removes the routes and neighbours of an interface.
    fn purge(&mut self, vnet: &str, name: &str) {
        self.routes.retain(|key, route| key.0 != vnet || route.interface != name);
        self.neighbours.retain(|(interface, _), _| interface != name);
    }

    fn move_link(&mut self, from: &str, name: &str, to: &str) -> Result<(), String> {
        let at = self.position(from, name)?;
        self.purge(from, name);
        let link = &mut self.links[at];
        (link.vnet, link.up, link.addresses) = (to.to_owned(), false, BTreeMap::new());
        link.v6_disabled = true;
        Ok(())
    }

    fn ifconfig(&mut self, vnet: &str, name: &str, words: &[&str]) -> Result<(), String> {
        let at = self.position(vnet, name)?;
        match words {
            ["destroy"] => {
                let pair = self.links[at].pair.ok_or("SIOCIFDESTROY: Invalid argument")?;
                let ends: Vec<Link> =
                    self.links.extract_if(.., |it| it.pair == Some(pair)).collect();
                ends.iter().for_each(|end| self.purge(&end.vnet, &end.name));
            }
            ["name", new] if new.len() > 15 || self.position(vnet, new).is_ok() => {
                return Err("SIOCSIFNAME: File exists".to_owned());
            }
            ["name", new] => self.links[at].name = (*new).to_owned(),
            ["group", group] => {
                let is_new = self.links[at].groups.insert((*group).to_owned());
                assert!(is_new && !group.ends_with(|last: char| last.is_ascii_digit()));
            }
            ["-group", group] => assert!(self.links[at].groups.remove(*group)),
            ["fib", fib] => self.links[at].fib = self.fib(fib)?,
            ["description", text] => self.links[at].description = Some((*text).to_owned()),
            ["ether", mac] => self.links[at].mac = parse_mac(mac).unwrap(),
            [state @ ("up" | "down")] => self.links[at].up = *state == "up",
            ["inet6", "ifdisabled"] => self.links[at].v6_disabled = true,
            ["inet6", "-auto_linklocal", "-accept_rtadv", "no_dad", "-ifdisabled"] => {
                self.links[at].v6_disabled = false;
            }
            ["inet", address, "-alias"] => {
                let address = address.parse().unwrap();
                self.links[at]
                    .addresses
                    .remove(&address)
                    .ok_or("Can't assign requested address")?;
            }
            [family @ ("inet" | "inet6"), text, "alias"] => {
                let address: IpAddr = text.split_once('/').unwrap().0.parse().unwrap();
                assert_eq!(address.is_ipv4(), *family == "inet");
                let (link, network) = (&mut self.links[at], parse_prefix(text).unwrap());
                link.addresses.insert(address, network);
                link.up = true;
                let route = Route {
                    interface: name.to_owned(),
                    gateway: None,
                    drops: false,
                    source: Some(address),
                };
                self.routes.entry((vnet.to_owned(), link.fib, network)).or_insert(route);
            }
            _ => panic!("unknown arguments of ifconfig: {words:?}"),
        }
        Ok(())
    }

    fn route(&mut self, vnet: &str, fib: u32, verb: &str, words: &[&str]) -> Result<(), String> {
        let (destination, target) = match words {
            ["-inet", "default", rest @ ..] => ("0.0.0.0/0", rest),
            ["-inet6", "default", rest @ ..] => ("::/0", rest),
            [_, "-host" | "-net", destination, rest @ ..] => (*destination, rest),
            _ => panic!("unknown arguments of route: {words:?}"),
        };
        let network = parse_prefix(destination).unwrap();
        assert_eq!(words[0], if network.is_v4() { "-inet" } else { "-inet6" });
        let key = (vnet.to_owned(), fib, network);
        let (interface, gateway) = match (verb, target) {
            ("delete", []) => {
                return self.routes.remove(&key).map(drop).ok_or("not in table".to_owned());
            }
            ("add", ["-iface", name] | ["-iface", name, "-blackhole"]) => {
                ((*name).to_owned(), None)
            }
            ("add", [gateway]) => {
                let address = gateway.split('%').next().unwrap().parse().unwrap();
                let route = self.lookup(vnet, fib, address).filter(|route| route.gateway.is_none());
                (route.ok_or("Invalid argument")?.interface.clone(), Some(address))
            }
            _ => panic!("unknown arguments of route: {words:?}"),
        };
        // The source is the address whose network contains the next hop, or else the first one.
        let addresses = &self.link(vnet, &interface)?.addresses;
        let next = gateway.unwrap_or(network.first());
        let mut family =
            addresses.iter().filter(|(address, _)| address.is_ipv4() == next.is_ipv4());
        let source =
            family.clone().find(|(_, lan)| lan.contains(next)).or(family.next()).map(|it| *it.0);
        if self.routes.contains_key(&key) {
            return Err("route already in table".to_owned());
        }
        let drops = target.contains(&"-blackhole");
        self.routes.insert(key, Route { interface, gateway, drops, source });
        Ok(())
    }

    /// Runs `arp` or `ndp`. Without a direct route they print a warning, and end with success.
    fn neighbour(&mut self, fib: u32, words: &[&str]) {
        let address: IpAddr = words[2].parse().unwrap();
        assert_eq!(words[0], if address.is_ipv4() { "arp" } else { "ndp" });
        let route = self.lookup(HOST, fib, address).filter(|it| it.gateway.is_none() && !it.drops);
        let Some(key) = route.map(|route| (route.interface.clone(), address)) else { return };
        match words {
            [_, "-d", _] => assert!(self.neighbours.remove(&key).is_some(), "{words:?}"),
            [_, "-s", _, mac] | ["arp", "-s", _, mac, "pub"] | ["ndp", "-s", _, mac, "proxy"] => {
                self.neighbours.insert(key, (parse_mac(mac).unwrap(), words.len() == 5));
            }
            _ => panic!("unknown arguments: {words:?}"),
        }
    }
}
