//! The names that a service can resolve, and its files `hosts`, `hostname` and `resolv.conf`.
//!
//! **Invariant:** a service finds only the services that share a network with it.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use scrap_schema::spec::app::{App, Service};

use super::dns;
use super::layout::{Layout, namespace_owner};

/// A host name in lower case, and one of its addresses.
pub(super) type Record = (String, IpAddr);

/// Returns the host name of a service. It is that of the service whose network it shares.
pub(in crate::linux) fn hostname<'a>(app: &'a App, name: &'a str) -> &'a str {
    let owner = app.services.get(name).and_then(|it| namespace_owner(name, it)).unwrap_or(name);
    app.services.get(owner).and_then(|it| it.network.hostname.as_deref()).unwrap_or(owner)
}

/// Returns the names of the services that a service can reach, each in the first network that they share.
pub(super) fn records(app: &App, layout: &Layout, name: &str, service: &Service) -> Vec<Record> {
    let own = layout.interfaces_of(name, service);
    let is_on_grain = namespace_owner(name, service).is_none();
    let mut records: Vec<Record> = Vec::new();
    for (other, it) in &app.services {
        let shared = layout.interfaces_of(other, it).iter();
        let shared =
            shared.filter(|it| is_on_grain || own.iter().any(|own| own.bridge == it.bridge));
        let mut places: Vec<_> = shared.map(|it| (it.address, it.aliases.as_slice())).collect();
        if namespace_owner(other, it).is_none() && (is_on_grain || !own.is_empty()) {
            places.push((layout.gateway(name, service), &[]));
        }
        let mut seen = Vec::new();
        for (address, aliases) in places {
            let names = [other].into_iter().chain(&it.network.hostname);
            for host in names.chain(&it.network.aliases).chain(aliases) {
                if !seen.contains(&host) {
                    seen.push(host);
                    records.push((host.to_lowercase(), address.into()));
                }
            }
        }
    }
    records
}

/// Returns the names of Docker Compose that contain the name of the project: those of the containers, and all names
/// with the network as their domain.
pub(super) fn qualified(
    app: &App,
    grain: &str,
    service: &Service,
    records: &[Record],
) -> Vec<Record> {
    let of_services = records.iter().filter(|(host, _)| app.services.contains_key(host));
    let mut all: Vec<_> =
        of_services.map(|(host, at)| (format!("{grain}-{host}-1"), *at)).collect();
    let plain = [records, &all].concat();
    let networks = service.network.networks.keys().map(String::as_str);
    for network in networks.chain(service.network.networks.is_empty().then_some("default")) {
        for (host, at) in &plain {
            all.push((format!("{host}.{grain}_{network}").to_lowercase(), *at));
        }
    }
    all
}

/// Returns the text of `/etc/hosts`. It has the other services, too, because a VPN replaces the DNS server.
pub(super) fn hosts(app: &App, layout: &Layout, name: &str, service: &Service) -> String {
    let mut text = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned();
    let gateway = IpAddr::V4(layout.gateway(name, service));
    for (host, address) in &service.network.hosts {
        let _ = writeln!(text, "{}\t{host}", address.parse().unwrap_or(gateway));
    }
    let own = layout.address(name, service).unwrap_or(Ipv4Addr::LOCALHOST);
    let own_name = hostname(app, name);
    let _ = writeln!(text, "{own}\t{own_name}");
    for (host, address) in records(app, layout, name, service) {
        let mut taken = service.network.hosts.keys().map(String::as_str).chain([own_name]);
        if !taken.any(|it| it.eq_ignore_ascii_case(&host)) {
            let _ = writeln!(text, "{address}\t{host}");
        }
    }
    text
}

/// Parses the lines of a `hosts` file.
pub(super) fn parse_hosts(text: &str) -> impl Iterator<Item = Record> {
    text.lines().flat_map(|line| {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let address = words.next().and_then(|word| word.parse().ok());
        words.filter_map(move |host| Some((host.to_lowercase(), address?)))
    })
}

/// Returns the DNS servers for the names of other machines. `of_grain` is the `resolv.conf` of the grain.
pub(super) fn upstream(service: &Service, of_grain: &str) -> Vec<IpAddr> {
    let mut servers = service.network.dns.clone();
    servers.retain(|it| *it != dns::ADDRESS);
    if servers.is_empty() { servers_in(of_grain).collect() } else { servers }
}

pub(super) fn servers_in(resolv_conf: &str) -> impl Iterator<Item = IpAddr> {
    resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok())
}

/// Returns the text of `/etc/resolv.conf`.
pub(super) fn resolv_conf(service: &Service, of_grain: &str) -> String {
    let (servers, options) = match service.network.mode {
        // With `ndots:0`, the name of a service is tried before the search domains.
        None => (vec![dns::ADDRESS.into()], "options ndots:0\n"),
        Some(_) => (upstream(service, of_grain), ""),
    };
    let mut text: String = servers.iter().map(|it| format!("nameserver {it}\n")).collect();
    let is_setting =
        |line: &&str| ["search", "domain", "options"].iter().any(|it| line.starts_with(it));
    text.extend(of_grain.lines().filter(is_setting).flat_map(|line| [line, "\n"]));
    text + options
}
