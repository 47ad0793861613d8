//! The state of host names and their certificates.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::route::{RouteCheck, RouteView};
use scrap_schema::spec::{ProxySpec, Scheme};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::{about_grain, names, subjects};
use crate::state::cluster::Grain;
use crate::state::routes::{Route, login, proxy, routes, routes_of};

/// Time for an order or the start of a service, in which a failure is not reported.
const GRACE: Span = Span::from_secs(60);

type Proxy<'a> = Option<(&'a Grain, &'a ProxySpec)>;

/// Returns the names of a grain.
#[must_use]
pub fn route_views(input: &ViewInput<'_>, grain: &Grain) -> Vec<RouteView> {
    let view = |route: Route<'_>| {
        let (Route { host, rule, port, .. }, proxy) = (route, proxy(input.cluster));
        let protocol = if rule.tls { "https" } else { "http" };
        let problem = match proxy {
            None => Some("the cluster has no proxy".to_owned()),
            Some((it, _)) if !is_up(input, it) => Some("the proxy does not run".to_owned()),
            Some(_) if !is_up(input, grain) => Some("the grain does not run".to_owned()),
            Some(_) => problems(input, proxy, route, Span::ZERO).map(|(_, text)| text).next(),
        };
        RouteView {
            host: host.clone(),
            url: rule.scheme.is_http().then(|| format!("{protocol}://{host}/")),
            grain: grain.name.clone(),
            port,
            scheme: rule.scheme,
            public: rule.public,
            auth: rule.auth.clone(),
            check: check(input, proxy, route).cloned(),
            problem,
        }
    };
    routes_of(grain).map(view).collect()
}

fn is_up(input: &ViewInput<'_>, grain: &Grain) -> bool {
    grain.started.is_some() && grain.owner.is_some_and(|owner| input.is_online(owner))
}

fn check<'a>(input: &ViewInput<'a>, proxy: Proxy<'_>, route: Route<'_>) -> Option<&'a RouteCheck> {
    let (proxy, _) = proxy.filter(|it| is_up(input, it.0) && route.rule.scheme != Scheme::Acme)?;
    input.owner_report(proxy)?.routes.get(route.host)
}

/// Returns what is wrong with a name. Its answers must have failed for the time `patience`.
fn problems(
    input: &ViewInput<'_>,
    proxy: Proxy<'_>,
    route: Route<'_>,
    patience: Span,
) -> impl Iterator<Item = (FindingCode, String)> + use<> {
    let check = check(input, proxy, route);
    let grace = proxy.map_or(GRACE, |(_, spec)| spec.retry_after().min(GRACE));
    let lasts = |since: Option<Timestamp>, time: Span| {
        check.zip(since).is_some_and(|(check, since)| check.at.since(since) >= time)
    };
    let no_login = route.rule.auth.as_ref().filter(|name| login(input.cluster, name).is_none());
    let no_login = no_login
        .map(|name| format!("closed, because no grain has the name {name} with an `authPath`"));
    let no_address = route.address(proxy.map(|it| it.0)).is_none().then(|| {
        "the grain and the proxy have no address of the same family (IPv4 or IPv6)".to_owned()
    });
    let failing = check.filter(|it| is_up(input, route.grain) && lasts(it.failing_since, patience));
    let failing = failing.map(|check| match (&check.error, check.status) {
        (Some(error), _) => format!("no answer through the proxy: {error}"),
        (None, status) => {
            format!("the proxy answers {} for port {}", status.unwrap_or_default(), route.port)
        }
    });
    let missing = check.filter(|it| lasts(it.no_certificate_since, grace));
    let certificate = check.and_then(|it| it.certificate.as_ref());
    let expiring = certificate.and_then(|it| {
        Some(it.expires.since(input.now.wall)).filter(|left| *left <= it.warning_period())
    });
    let expiring = expiring.map(|left| match left == Span::ZERO {
        true => "the certificate has ended".to_owned(),
        false => format!("the certificate ends in {}", left.rounded()),
    });
    let all = [
        (FindingCode::RouteFailing, no_login.or(no_address).or(failing)),
        (
            FindingCode::CertificateMissing,
            missing.map(|_| "the proxy has no certificate".to_owned()),
        ),
        (FindingCode::CertificateExpiring, expiring),
    ];
    all.into_iter().filter_map(|(code, text)| Some((code, text?)))
}

/// Returns one reason for each problem, with all names that have it.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let Some(proxy) = proxy(input.cluster) else { return Vec::new() };
    if !proxy.0.spec.program().running && routes(input.cluster).next().is_some() {
        let text =
            format!("no host name answers, because the proxy is stopped (grain {})", proxy.0.name);
        return vec![about_grain(FindingCode::ProxyStopped, proxy.0, text)];
    }
    let mut affected: BTreeMap<String, (FindingCode, Vec<Route<'_>>)> = BTreeMap::new();
    for route in routes(input.cluster) {
        for (code, text) in problems(input, Some(proxy), route, GRACE) {
            affected.entry(text).or_insert((code, Vec::new())).1.push(route);
        }
    }
    let finding = |(text, (code, routes)): (String, (FindingCode, Vec<Route<'_>>))| {
        let hosts: Vec<String> = routes.iter().map(|it| it.host.to_string()).collect();
        let grains: BTreeSet<_> = routes.iter().map(|it| &it.grain.name).collect();
        Finding::new(code, subjects("grains", grains), format!("{}: {text}", names(&hosts)))
    };
    affected.into_iter().map(finding).collect()
}

/// Describes names that nothing in the cluster serves.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let hosts: Vec<String> = routes(input.cluster).map(|it| it.host.to_string()).collect();
    if hosts.is_empty() || proxy(input.cluster).is_some() {
        return Vec::new();
    }
    let text = format!(
        "only a proxy outside of the cluster can serve {}, because the cluster has none (`scrapctl proxy create --domain DOMAIN`)",
        names(&hosts)
    );
    let grains = input.cluster.grains.values().filter(|it| routes_of(it).next().is_some());
    vec![Finding::new(FindingCode::NoProxy, subjects("grains", grains.map(|it| &it.name)), text)]
}
