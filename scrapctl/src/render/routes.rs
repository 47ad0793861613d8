//! Formats the host names of grains, and the instructions for the network around the proxy.

use std::net::IpAddr;

use scrap_schema::api::GrainView;
use scrap_schema::id::Name;
use scrap_schema::route::RouteView;
use scrap_schema::spec::{HostName, Tunnel, TunnelPort};
use scrap_schema::tunnel::TunnelView;

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, clean, join_names};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("LINK", "link"),
    Column::new("GRAIN", "grain"),
    Column::new("PORT", "port").align_right(),
    Column::new("SCHEME", "scheme").wide(),
    Column::new("ACCESS", "access"),
    Column::new("CERTIFICATE ENDS", "expires"),
    Column::new("ISSUER", "issuer").wide(),
    Column::new("ANSWER", "answer"),
    Column::new("PROBLEM", "problem"),
];

fn access(route: &RouteView) -> String {
    let clients = if route.public { "public" } else { "local" };
    if route.auth.is_some() { format!("{clients}, login") } else { clients.to_owned() }
}

/// Returns the day on which the certificate ends, or why there is none.
fn certificate(route: &RouteView, clock: &LocalClock) -> Option<String> {
    let check = route.check.as_ref()?;
    match (&check.certificate, check.next_order) {
        (Some(it), _) => clock.format_time(it.expires).split(' ').next().map(str::to_owned),
        (None, _) if check.ordered => Some("ordered".to_owned()),
        (None, Some(next)) => {
            Some(format!("missing, next order in {}", next.since(clock.now).rounded()))
        }
        (None, None) => check.no_certificate_since.map(|_| "missing".to_owned()),
    }
}

fn answer(route: &RouteView, clock: &LocalClock) -> Option<String> {
    let check = route.check.as_ref()?;
    let word = if check.error.is_some() { "none" } else { "TLS" };
    Some(format!(
        "{}, {}",
        check.status.map_or(word.to_owned(), |it| it.to_string()),
        clock.ago(check.at)
    ))
}

/// Returns the table of `routes`.
pub(crate) fn grid(routes: &[RouteView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |route: &RouteView| {
        let found = route.check.as_ref().and_then(|check| check.certificate.as_ref());
        vec![
            Cell::new(route.host.as_str()).tone(Tone::Strong),
            Cell::optional(route.url.as_ref(), theme),
            Cell::new(route.grain.as_str()),
            Cell::new(route.port.to_string()),
            Cell::new(route.scheme.to_string()),
            Cell::new(access(route)),
            match (certificate(route, clock), found) {
                (Some(day), Some(found)) => Cell::raw(day, found.expires),
                (text, _) => Cell::optional(text, theme),
            },
            Cell::optional(found.map(|it| &it.issuer), theme),
            Cell::optional(answer(route, clock), theme),
            route.problem.as_ref().map_or(Cell::empty(theme), |it| Cell::new(it).tone(Tone::Bad)),
        ]
    };
    Grid::new(COLUMNS, routes.iter().map(row).collect())
}

/// Describes a name in one line.
pub(crate) fn summary(route: &RouteView, clock: &LocalClock) -> String {
    let name = route.url.clone().unwrap_or_else(|| format!("{} ({})", route.host, route.scheme));
    let has_certificate = route.check.as_ref().is_some_and(|it| it.certificate.is_some());
    let until = if has_certificate { "until " } else { "" };
    let parts = [
        Some(format!("{name} to port {}, {}", route.port, access(route))),
        certificate(route, clock).map(|text| format!("certificate {until}{text}")),
        answer(route, clock).map(|text| format!("answer {text}")),
        route.problem.clone(),
    ];
    clean(&parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}

/// Returns the lines for each kind of name server, with the place where they belong.
fn resolver_lines(domains: &[HostName], addresses: &[IpAddr]) -> [(&'static str, Vec<String>); 4] {
    let lines = |first: fn(&HostName) -> Option<String>, each: fn(&HostName, IpAddr) -> String| {
        let of = |domain| {
            first(domain).into_iter().chain(addresses.iter().map(move |it| each(domain, *it)))
        };
        domains.iter().flat_map(of).collect::<Vec<_>>()
    };
    // Without `local`, dnsmasq passes on the public addresses of the other family.
    let dnsmasq = lines(
        |domain| Some(format!("local=/{domain}/")),
        |domain, it| format!("address=/{domain}/{it}"),
    );
    let unbound = lines(
        |domain| Some(format!("local-zone: \"{domain}.\" redirect")),
        |domain, it| {
            format!("local-data: \"{domain}. {} {it}\"", if it.is_ipv4() { "A" } else { "AAAA" })
        },
    );
    [
        ("dnsmasq: in /etc/dnsmasq.conf", dnsmasq.clone()),
        ("Pi-hole: in Settings, All settings, misc.dnsmasq_lines", dnsmasq),
        (
            "AdGuard Home: in Filters, Custom filtering rules",
            lines(|_| None, |domain, it| format!("||{domain}^$dnsrewrite={it}")),
        ),
        ("Unbound: under `server:` in unbound.conf", unbound),
    ]
}

fn router_steps(GrainView { spec, status, .. }: &GrainView) -> Vec<String> {
    let keeps_mac = spec.program().network.as_ref().is_some_and(|it| it.keep_mac == Some(true));
    let mac = status.mac.as_ref().filter(|_| keeps_mac);
    let steps = [
        status.address.map(|it| format!("  forward the TCP ports 80 and 443 to {it}")),
        status.address6.map(|it| format!("  for IPv6, allow them to {it}")),
        mac.map(|it| format!("  the device has the MAC address {} on every node", clean(it))),
    ];
    steps.into_iter().flatten().collect()
}

fn vps_steps(grain: &Name, tunnel: &Tunnel) -> Vec<String> {
    let (ssh, port) = (format!("ssh root@{}", tunnel.endpoint.host()), tunnel.endpoint.port());
    vec![
        format!(
            "  allow UDP port {port} and the ports {} in the firewall of its provider, and run:",
            join_names(&tunnel.ports)
        ),
        format!(
            "    {ssh} apt-get install -y --no-install-recommends wireguard-tools nftables conntrack"
        ),
        format!(
            "    scrapctl network tunnel {grain} | {ssh} 'umask 077; cat >/etc/wireguard/scrap.conf'"
        ),
        format!(
            "    {ssh} '[ ! -e /etc/apparmor.d/wg-quick ] || sed -n s/^#net/net/p /etc/wireguard/scrap.conf | tee /etc/sysctl.d/scrap.conf | sysctl -qp -'"
        ),
        format!("    {ssh} 'systemctl enable wg-quick@scrap && systemctl restart wg-quick@scrap'"),
    ]
}

/// Describes a tunnel in one line.
pub(crate) fn tunnel_summary(tunnel: &Tunnel, view: &TunnelView) -> String {
    let list = |word, ports: &[TunnelPort]| {
        (!ports.is_empty()).then(|| format!("{word} {}", join_names(ports)))
    };
    let parts = [
        Some(format!("{}, {}", tunnel.endpoint, view.state)),
        list("ports", &tunnel.ports),
        list("outbound", &tunnel.outbound),
        view.problem.clone(),
    ];
    clean(&parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}

/// Returns what the user has to set up outside of the cluster.
pub(crate) fn instructions(proxy: &GrainView, theme: Theme) -> String {
    let (status, title) = (&proxy.status, |text: &str| theme.paint(Tone::Strong, text));
    let addresses: Vec<IpAddr> =
        status.address.map(IpAddr::V4).into_iter().chain(status.address6.map(IpAddr::V6)).collect();
    let domains = proxy.spec.program().proxy.as_ref().map_or(&[][..], |it| &it.domains);
    let (heading, mut lines, public) = match &proxy.spec.program().tunnel {
        Some(tunnel) => ("VPS", vps_steps(&proxy.metadata.name, tunnel), "the VPS"),
        None => ("Router", router_steps(proxy), "the public address of the router"),
    };
    lines.insert(
        0,
        format!("{} (for public names, and for certificates by HTTP-01)", title(heading)),
    );
    lines.push(format!("{} (for the same)", title("Public DNS")));
    lines.extend(domains.iter().map(|it| format!("  point *.{it} to {public}")));
    lines.push(format!("{} (one of these)", title("Local name server")));
    for (place, own) in resolver_lines(domains, &addresses) {
        lines.push(format!("  {place}"));
        lines.extend(own.iter().map(|line| format!("    {line}")));
    }
    lines.push(format!(
        "{} scrapctl launch --host, or `host` in `ingress`; see docs/ingress.md",
        title("Names:")
    ));
    lines.join("\n") + "\n"
}
