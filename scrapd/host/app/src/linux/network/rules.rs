//! Writes the rules of nftables that publish ports, separate the networks, and masquerade connections to the outside.

use std::fmt::Write as _;

use scrap_schema::spec::Protocol;
use scrap_schema::spec::app::App;

use super::dns;
use super::layout::{Layout, ipv6, namespace_owner};

/// Returns the rules for the namespace of the grain.
pub(super) fn of_grain(app: &App, layout: &Layout) -> String {
    let [mut early, mut within, mut leaving, mut entering, mut outgoing] =
        [const { String::new() }; 5];
    for bridge in &layout.bridges {
        let (name, v4) = (&bridge.name, format!("{}/{}", bridge.subnet, bridge.prefix));
        let v6 = format!("{}/{}", ipv6(bridge.subnet), 96 + bridge.prefix);
        // `route_localnet` must not let services reach what only listens on the loopback interface of the grain.
        let _ = writeln!(early, r#"iifname "{name}" ip daddr 127.0.0.0/8 drop"#);
        // With `br_netfilter`, the frames of a bridge pass this chain.
        let _ = writeln!(within, r#"iifname "{name}" oifname "{name}" accept"#);
        let _ = writeln!(entering, r#"oifname "{name}" drop"#);
        if bridge.is_internal {
            let _ = writeln!(leaving, r#"iifname "{name}" drop"#);
            // Its services have no route to a client.
            let _ = writeln!(outgoing, r#"oifname "{name}" ct status dnat masquerade"#);
        }
        // Responses to the loopback interface or to a neighbour must pass the grain, which translates them back.
        let _ = writeln!(
            outgoing,
            r#"ip saddr {v4} ip daddr != {{ {v4}, 224.0.0.0/3 }} masquerade
ip6 saddr {v6} ip6 daddr != {{ {v6}, fe80::/10, ff00::/8 }} masquerade
ip saddr 127.0.0.0/8 oifname "{name}" masquerade
ip saddr {v4} ct status dnat masquerade
ip6 saddr {v6} ct status dnat masquerade"#
        );
    }
    // These services have no route to an IPv6 client.
    for it in layout.interfaces.values().flatten().filter(|it| it.is_ipv6_local) {
        let _ = writeln!(outgoing, "ip6 daddr {} ct status dnat masquerade", ipv6(it.address));
    }
    let ports = published_ports(app, layout);
    format!(
        "table inet services
delete table inet services
table inet services {{
chain ports {{
{ports}}}
chain early {{ type filter hook prerouting priority -300;
{early}}}
chain incoming {{ type nat hook prerouting priority -100; fib daddr type local jump ports; }}
chain own {{ type nat hook output priority -100; fib daddr type local jump ports; }}
chain through {{ type filter hook forward priority 0;
{within}ct state established,related accept
{leaving}ct status dnat accept
{entering}}}
chain outgoing {{ type nat hook postrouting priority 100;
{outgoing}}}
}}
"
    )
}

fn published_ports(app: &App, layout: &Layout) -> String {
    let mut rules = String::new();
    for (name, service) in &app.services {
        let Some(address) = layout.address(name, service) else { continue };
        for it in &service.ports {
            let protocol = if it.protocol == Protocol::Udp { "udp" } else { "tcp" };
            let (test, target) = (format!("{protocol} dport {}", it.port), it.target);
            if namespace_owner(name, service).is_some() {
                let _ = writeln!(rules, "{test} dnat ip to {address}:{target}");
                if layout.has_ipv6 {
                    let to = format!("[{}]:{target}", ipv6(address));
                    let _ = writeln!(rules, "ip6 daddr != ::1 {test} dnat ip6 to {to}");
                }
            } else if it.port != target {
                let _ = writeln!(rules, "{test} redirect to :{target}");
            }
        }
    }
    rules
}

/// Returns the rules that let only those connections to published ports pass that began after this pause. A request
/// from before the snapshot could otherwise be answered during the trial, and then be undone.
pub(super) fn of_pause(number: u32, is_over: bool) -> String {
    // The tunnel of the grain uses a higher bit of the mark.
    let number = number & 0xff_ffff;
    let rule = if is_over {
        format!("ct state new ct mark set ct mark & 0xff000000 | {number}")
    } else {
        "meta l4proto udp drop".to_owned()
    };
    let hook = |name| {
        format!(
            "chain on_{name} {{ type filter hook {name} priority 10; ct status dnat jump cut; }}\n"
        )
    };
    let hooks = ["input", "forward", "output"].map(hook).concat();
    format!(
        "table inet pause
delete table inet pause
table inet pause {{
chain cut {{
{rule}
tcp flags & rst == 0 ct mark & 0xffffff != {number} reject with tcp reset
}}
{hooks}}}
"
    )
}

/// Returns the rules that lead the IPv6 clients of a published port to the port of its relay, or remove this rule.
pub(super) fn of_relay(port: u16, relay: Option<u16>) -> String {
    let table = format!("table ip6 relay{port}");
    let rule = relay.map(|relay| {
        format!(
            "{table} {{
chain incoming {{ type nat hook prerouting priority -110;
iifname != \"services*\" fib daddr type local tcp dport {port} redirect to :{relay}
}}
}}
"
        )
    });
    format!("{table}\ndelete {table}\n{}", rule.unwrap_or_default())
}

/// Returns the rules for the namespace of a service. The DNS server has another port than 53, so that the service can
/// listen on port 53 of all addresses.
pub(super) fn of_service() -> String {
    let (address, port) = (dns::ADDRESS, dns::PORT);
    format!(
        "table ip scrap {{
chain dns {{ type nat hook output priority -110;
ip daddr {address} udp dport 53 dnat to {address}:{port}
ip daddr {address} tcp dport 53 dnat to {address}:{port}
}}
}}
"
    )
}
