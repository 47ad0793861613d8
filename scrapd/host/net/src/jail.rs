//! Translates the network interface of a grain to the commands that connect a VNET jail. The runtime runs them on the
//! host, and the backend for pf creates and destroys the pair of interfaces (epair).

use std::net::IpAddr;

use super::lxc::mac_text;
use super::{GATEWAY4, INTERFACE_PREFIX, Interface, Prefix, link_local_address};

/// Prefix of the name of an inner end.
const INNER_PREFIX: &str = "scj";
/// Start of the description of a host end. The name of its jail follows.
pub(super) const JAIL_DESCRIPTION: &str = "jail:";

/// Returns the name of the inner end of an epair. It has this name in the jail, too: the kernel returns the interfaces
/// of a removed jail to the host, where equal names would collide.
pub(super) fn inner_name(host: &str) -> String {
    format!("{INNER_PREFIX}{}", host.strip_prefix(INTERFACE_PREFIX).unwrap_or(host))
}

/// Returns the gateway of a jail for its second IPv4 network, which is the address of the network itself. The kernel
/// selects the source address of a route by its gateway, so the gateway has to be in that network. Returns `None` for
/// IPv6, and for a network without a spare address.
pub(super) fn second_gateway(address: IpAddr, length: u8) -> Option<IpAddr> {
    let network = Prefix::new(address, length).filter(|_| address.is_ipv4() && length <= 30)?;
    Some(network.first()).filter(|gateway| *gateway != address)
}

/// Returns the commands that move the inner end of a grain's epair into its jail, and give it addresses and routes. The
/// jail must exist, and `/etc/rc` must not have run yet. The first word of each command is the program.
#[must_use]
pub fn jail_connect_commands(interface: &Interface, jail: &str) -> Vec<Vec<String>> {
    let inner = inner_name(&interface.host);
    let description = format!("{JAIL_DESCRIPTION}{jail}");
    let mut commands = JailCommands { jail, inner: &inner, all: Vec::new() };
    // This comes first: the backend replaces an epair whose inner end is in no running jail.
    commands.push(&["ifconfig", &interface.host, "description", &description], &[]);
    commands.push(&["ifconfig", &inner, "vnet", jail], &[]);
    commands.ifconfig(&["ether", &mac_text(interface.mac)]);
    if interface.gateway6.is_some() {
        commands.ifconfig(&["inet6", "-auto_linklocal", "-accept_rtadv", "no_dad", "-ifdisabled"]);
    }
    commands.ifconfig(&["up"]);
    commands.add_v4(interface);
    commands.add_v6(interface);
    commands.all
}

/// Returns the commands that move the inner end back to the host before the jail is removed. The same epair can then be
/// connected again.
#[must_use]
pub fn jail_disconnect_commands(interface: &Interface, jail: &str) -> Vec<Vec<String>> {
    let inner = inner_name(&interface.host);
    vec![["ifconfig", &inner, "-vnet", jail].map(str::to_owned).into()]
}

struct JailCommands<'a> {
    jail: &'a str,
    inner: &'a str,
    all: Vec<Vec<String>>,
}

impl JailCommands<'_> {
    fn push(&mut self, start: &[&str], rest: &[&str]) {
        self.all.push(start.iter().chain(rest).map(|word| (*word).to_owned()).collect());
    }

    fn ifconfig(&mut self, arguments: &[&str]) {
        self.push(&["ifconfig", "-j", self.jail, self.inner], arguments);
    }

    fn route(&mut self, arguments: &[&str]) {
        self.push(&["route", "-j", self.jail, "-n", "add"], arguments);
    }

    fn add_v4(&mut self, interface: &Interface) {
        // The default route uses the first address of the interface as its source.
        if let Some((address, length)) = interface.v4 {
            self.ifconfig(&["inet", &format!("{address}/{length}"), "alias"]);
            let gateway = interface.gateway4.unwrap_or(GATEWAY4).to_string();
            self.route(&["-inet", "-host", &gateway, "-iface", self.inner]);
            self.route(&["-inet", "default", &gateway]);
        }
        for (address, length) in interface.second.iter().filter(|(address, _)| address.is_ipv4()) {
            let Some((gateway, network)) =
                second_gateway(*address, *length).zip(Prefix::new(*address, *length))
            else {
                self.ifconfig(&["inet", &format!("{address}/32"), "alias"]);
                continue;
            };
            self.ifconfig(&["inet", &format!("{address}/{length}"), "alias"]);
            let gateway = gateway.to_string();
            self.route(&["-inet", "-host", &gateway, "-iface", self.inner]);
            // The node does not answer ARP requests for the machines of this network. The routes for its two halves
            // take precedence over the route of the interface.
            let halves = [network.first(), network.last()].map(|it| Prefix::new(it, length + 1));
            for half in halves.into_iter().flatten() {
                self.route(&["-inet", "-net", &half.to_string(), &gateway]);
            }
        }
    }

    fn add_v6(&mut self, interface: &Interface) {
        let Some(gateway) = interface.gateway6 else { return };
        let link_local = (link_local_address(interface.mac).into(), 64);
        let first = interface.v6.map(|(address, length)| (IpAddr::V6(address), length));
        let second = interface.second.iter().copied().filter(|(address, _)| address.is_ipv6());
        for (address, length) in [link_local].into_iter().chain(first).chain(second) {
            self.ifconfig(&["inet6", &format!("{address}/{length}"), "alias"]);
        }
        self.route(&["-inet6", "default", &format!("{gateway}%{}", self.inner)]);
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    use super::*;
    use crate::GATEWAY6;

    #[test]
    fn jail_commands_match_expected_text() {
        let v4 = Interface {
            host: "scr000000000005".to_owned(),
            guest: "eth0".to_owned(),
            mac: [2, 0, 0xab, 0, 0, 5],
            v4: Some(([192, 168, 60, 40].into(), 32)),
            v6: None,
            second: Vec::new(),
            gateway4: Some(GATEWAY4),
            gateway6: None,
            name_servers: Vec::new(),
        };
        let all = Interface {
            v6: Some(("fd00:60::40".parse().unwrap(), 128)),
            second: vec![([10, 0, 20, 140].into(), 24), ("fd20::40".parse().unwrap(), 128)],
            gateway6: Some(GATEWAY6),
            ..v4.clone()
        };
        let mut text = String::new();
        for (title, commands) in [
            ("IPv4", jail_connect_commands(&v4, "web")),
            ("both families, two networks", jail_connect_commands(&all, "web")),
            ("disconnect", jail_disconnect_commands(&all, "web")),
        ] {
            text += &format!("# {title}\n");
            text.extend(commands.iter().map(|command| command.join(" ") + "\n"));
        }
        expect_file!["jail.golden"].assert_eq(&text);
    }
}
