//! The output of the programs of the model that show its state.

use std::fmt::Write as _;
use std::net::IpAddr;

use serde_json::json;

use super::filter::Pf;
use super::model::{HOST, Kernel, Link, Output};
use crate::Prefix;
use crate::lxc::mac_text;

impl Kernel {
    pub(super) fn list_neighbours(&self, v4: bool) -> String {
        let mut text = String::from(match v4 {
            true => {
                "? (192.168.60.1) at 00:0d:b9:00:00:01 on em0 expires in 1190 seconds [ethernet]\n"
            }
            false => {
                "Neighbor                             Linklayer Address  Netif Expire    S Flags\n"
            }
        });
        for ((interface, address), (mac, published)) in &self.neighbours {
            let (mac, flag) = (mac_text(*mac), |flag| if *published { flag } else { "" });
            match (v4, address.is_ipv4()) {
                (true, true) => writeln!(
                    text,
                    "? ({address}) at {mac} on {interface} permanent{} [ethernet]",
                    flag(" published")
                ),
                (false, false) => {
                    writeln!(text, "{address:<36} {mac} {interface:>6} permanent R {}", flag("p"))
                }
                _ => Ok(()),
            }
            .unwrap();
        }
        text
    }

    pub(super) fn netstat(&self, fib: u32) -> String {
        let routes = self.routes.iter().filter(|(key, _)| key.0 == HOST && key.1 == fib);
        let entries = routes.map(|((.., network), route)| {
            let destination = match network.length() {
                0 => "default".to_owned(),
                _ if *network == Prefix::of(network.first()) => network.first().to_string(),
                _ => network.to_string(),
            };
            let flags = if route.drops { "UHSB" } else { "US" };
            json!({"destination": destination, "flags": flags, "interface-name": route.interface})
        });
        let entries: Vec<_> = entries.collect();
        let families = if entries.is_empty() { json!([]) } else { json!([{"rt-entry": entries}]) };
        json!({"route-information": {"route-table": {"rt-family": families}}}).to_string()
    }
}

pub(super) fn show(pf: &Pf, options: &[&str], kind: &str) -> Output {
    let rules = match (options, kind) {
        ([], "info") if pf.is_enabled => {
            return Ok("Status: Enabled for 0 days 00:01:00\n".to_owned());
        }
        ([], "info") => return Ok("Status: Disabled\n".to_owned()),
        (["-v"], "Interfaces") => {
            return Ok(pf.skipped.iter().map(|name| format!("{name} (skip)\n")).collect());
        }
        ([], "ether" | "rules") => pf.main.as_slice(),
        (["-a", "scrap"], "ether" | "rules") => pf.anchor.as_deref().unwrap_or_default(),
        _ => panic!("unknown arguments of pfctl: {options:?} -s {kind}"),
    };
    let rules = rules.iter().filter(|rule| rule.is_ether == (kind == "ether"));
    Ok(rules.map(|rule| format!("{}\n", rule.text)).collect())
}

pub(super) fn list_link(link: &Link) -> String {
    let flags = if link.up { "8843<UP,BROADCAST" } else { "8842<BROADCAST" };
    let mut lines =
        vec![format!("{}: flags={flags},RUNNING,SIMPLEX,MULTICAST> metric 0 mtu 1500", link.name)];
    lines.extend(link.description.as_ref().map(|text| format!("description: {text}")));
    lines.push(format!("ether {}", mac_text(link.mac)));
    lines.extend(link.addresses.iter().map(|(address, network)| match address {
        IpAddr::V4(_) => {
            format!("inet {address} netmask {:#x}", u32::MAX << (32 - network.length()))
        }
        IpAddr::V6(_) if network.is_link_local() => {
            format!("inet6 {address}%{} prefixlen 64 scopeid 0x1", link.name)
        }
        IpAddr::V6(_) => format!("inet6 {address} prefixlen {}", network.length()),
    }));
    lines.push(format!("groups: {}", Vec::from_iter(link.groups.clone()).join(" ")));
    lines.extend((link.fib != 0).then(|| format!("fib: {}", link.fib)));
    lines.push(format!(
        "nd6 options={}>",
        if link.v6_disabled { "9<PERFORMNUD,IFDISABLED" } else { "1<PERFORMNUD" }
    ));
    lines.join("\n\t") + "\n"
}
