//! Translates the host names of a service: simple labels for Traefik, and its block `x-scrap`.
//!
//! **Invariant:** a label never makes a name public. A name gets no route if a label for it is not understood, because
//! this label may protect the service.

use std::collections::BTreeMap;

use scrap_schema::spec::app::PublishedPort;
use scrap_schema::spec::{HostName, Ingress, Protocol};
use scrap_schema::strict::Validate as _;
use serde_json::{Map, Value as Json, json};

use crate::Reader;
use crate::values::is_among;
use crate::yaml::{Node, Value};

const KEYS: &str = "host port public scheme tls auth authPath proxyProtocol";
/// Middlewares that keep no client out, so a service is safe without them.
const HARMLESS: &str = "redirectscheme compress headers buffering";
/// The usual names of the entry points for all clients. Another one can listen only in a VPN, or require a login.
const ENTRY_POINTS: &str = "web websecure web-secure http https";
const BY_HAND: &str = "use `scrapctl forward GRAIN PORT`. If only a login service protected the name, add \
    `x-scrap: {host: NAME, port: PORT, auth: LOGIN}` to the service: docs/ingress.md#a-login-in-front-of-a-service";

/// The labels for Traefik, by their key in small letters.
type Labels<'n> = BTreeMap<String, (String, &'n Node)>;

/// Returns the names in a rule such as ``Host(`a.example`) || Host(`b.example`)``, unless it has other conditions.
fn simple_hosts(rule: &str) -> Option<Vec<HostName>> {
    let mut hosts = Vec::new();
    for part in rule.split("||") {
        for quoted in part.trim().strip_prefix("Host(")?.strip_suffix(")")?.split(',') {
            hosts.push(
                quoted.trim().strip_prefix(['`', '"'])?.strip_suffix(['`', '"'])?.parse().ok()?,
            );
        }
    }
    Some(hosts)
}

/// Returns the routers of HTTP, each with its rule.
fn routers<'a, 'n>(
    labels: &'a Labels<'n>,
) -> impl Iterator<Item = (&'a str, &'a (String, &'n Node))> {
    labels.iter().filter_map(|(key, rule)| {
        Some((key.strip_prefix("traefik.http.routers.")?.strip_suffix(".rule")?, rule))
    })
}

fn value<'a>(labels: &'a Labels, key: &str) -> Option<&'a str> {
    labels.get(&format!("traefik.{key}")).map(|(value, _)| value.trim())
}

/// Returns the labels below a key, each with the rest of its key.
fn below<'a>(labels: &'a Labels, key: &str) -> Vec<(&'a str, &'a str)> {
    let start = format!("traefik.{key}.");
    let all = labels.iter();
    all.filter_map(|(key, (value, _))| Some((key.strip_prefix(&start)?, value.trim()))).collect()
}

/// Returns whether a router has only settings that are known to keep no client out.
fn is_open(labels: &Labels, router: &str) -> bool {
    below(labels, &format!("http.routers.{router}")).into_iter().all(|(key, value)| {
        let value = value.to_lowercase();
        let mut names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
        match key {
            "rule" | "rulesyntax" | "priority" | "tls" | "tls.certresolver" => true,
            "entrypoints" => names.all(|name| is_among(name, ENTRY_POINTS)),
            "middlewares" => names.all(|name| is_harmless(labels, name)),
            "service" => !value.trim_end_matches("@docker").contains('@'),
            _ => key.starts_with("tls.domains") || key.starts_with("observability."),
        }
    })
}

/// Returns whether these labels define a middleware that keeps no client out.
fn is_harmless(labels: &Labels, name: &str) -> bool {
    let settings = below(labels, &format!("http.middlewares.{}", name.trim_end_matches("@docker")));
    let is_harmless = |(key, _): &(&str, _)| match key.strip_prefix("headers.customrequestheaders.")
    {
        // It can replace a header by which the service identifies its user.
        Some(header) => is_among(header, "x-forwarded-proto x-forwarded-ssl x-forwarded-port"),
        None => key.split('.').next().is_some_and(|kind| is_among(kind, HARMLESS)),
    };
    !settings.is_empty() && settings.iter().all(is_harmless)
}

/// A router that is not understood, and so can protect the names that it matches.
struct Guard {
    /// Its rule in small letters.
    rule: String,
    /// Whether it can also protect names that its rule does not contain.
    is_for_all: bool,
}

impl Guard {
    /// Returns those among the labels of a service. With `has_more`, the service has labels that are not read.
    fn all(labels: &Labels, has_more: bool) -> Vec<Self> {
        let mut guards = Vec::new();
        for (router, (rule, _)) in routers(labels) {
            let (is_open, rule) = (!has_more && is_open(labels, router), rule.as_str());
            if !is_open || simple_hosts(rule).is_none() {
                guards.push(Self::new(rule, "host(", is_open));
            }
        }
        // A router for TCP takes precedence. With `*`, it gets only the connections of its own entry point.
        let of_tcp = below(labels, "tcp.routers").into_iter().filter(|it| it.0.ends_with(".rule"));
        guards.extend(of_tcp.map(|(_, rule)| Self::new(rule, "hostsni(", false)));
        guards
    }

    fn new(rule: &str, matcher: &str, is_open: bool) -> Self {
        let rule = rule.to_lowercase();
        let is_bound = |part: &str| {
            part.trim_start_matches([' ', '(']).starts_with(matcher) && !part.contains("*.")
        };
        Self { is_for_all: !is_open && !rule.split("||").all(is_bound), rule }
    }

    fn matches(&self, host: &HostName) -> bool {
        self.is_for_all || self.rule.split(['`', '"']).any(|it| it == host.as_str())
    }
}

/// Returns a setting of the server behind a router.
fn server<'a>(labels: &'a Labels, router: &str, key: &str) -> Option<&'a str> {
    let ending = format!(".loadbalancer.server.{key}");
    match value(labels, &format!("http.routers.{router}.service")) {
        Some(name) => value(
            labels,
            &format!("http.services.{}{ending}", name.trim_end_matches("@docker").to_lowercase()),
        ),
        None => {
            let is_it =
                |key: &str| key.starts_with("traefik.http.services.") && key.ends_with(&ending);
            labels.iter().find(|(key, _)| is_it(key)).map(|(_, (value, _))| value.trim())
        }
    }
}

impl Reader<'_> {
    fn traefik_labels<'n>(&mut self, service: &'n Node) -> Labels<'n> {
        let entries = self.entries(service, "labels").into_iter();
        let labels = entries.filter_map(|(key, node)| {
            let Value::Scalar(text) = &node.value else { return None };
            // A variable that is not set here can have named a protection in Docker.
            let value = text.plain() + if node.gap.is_some() { "?" } else { "" };
            Some((key.to_lowercase(), (value, node))).filter(|it| it.0.starts_with("traefik."))
        });
        let labels: Labels = labels.collect();
        let is_enabled = |it: &str| is_among(&it.to_lowercase(), "true t 1");
        if value(&labels, "enable").is_none_or(is_enabled) { labels } else { Labels::new() }
    }

    /// Adds the routes of all services. Their ports must be published already.
    pub(crate) fn routes(&mut self, services: &crate::project::Services) {
        let labels: Vec<Labels> = services.values().map(|it| self.traefik_labels(it)).collect();
        let each = services.values().zip(&labels);
        let guards: Vec<Guard> = each
            .flat_map(|(node, own)| Guard::all(own, node.get("label_file").is_some()))
            .collect();
        for ((name, node), labels) in services.iter().zip(&labels) {
            self.state.service = (*name).to_owned();
            let blocks = match node.get("x-scrap") {
                Some(Node { value: Value::List(items), .. }) => items.iter().collect(),
                block => Vec::from_iter(block),
            };
            let (named, options): (Vec<&Node>, Vec<_>) =
                blocks.into_iter().partition(|it| it.get("host").is_some());
            let mut rules = match named.is_empty() {
                true => self.labelled_rules(labels, &guards),
                false => named.into_iter().map(|it| (self.rule(it), it)).collect(),
            };
            for block in options {
                let options = self.rule(block);
                rules.iter_mut().for_each(|(rule, _)| rule.extend(options.clone()));
                if rules.is_empty() {
                    let hint = "add for example `host: photos.example.org`";
                    self.invalid(block, "`x-scrap` has no `host`", hint);
                }
            }
            rules.into_iter().for_each(|(rule, at)| self.add_route(node, rule, at));
        }
    }

    fn rule(&mut self, block: &Node) -> Map<String, Json> {
        self.check_keys(block, KEYS);
        let known = block.entries().filter(|(key, _)| KEYS.split(' ').any(|it| it == *key));
        known.map(|(key, node)| (key.to_owned(), crate::project::json(node))).collect()
    }

    /// Returns the rules for the labels of a service. `guards` are those of all services.
    fn labelled_rules<'n>(
        &mut self,
        labels: &Labels<'n>,
        guards: &[Guard],
    ) -> Vec<(Map<String, Json>, &'n Node)> {
        let mut rules: BTreeMap<HostName, (Map<String, Json>, &Node)> = BTreeMap::new();
        for (router, (rule, at)) in routers(labels) {
            let is_affected = |host: &HostName| guards.iter().any(|it| it.matches(host));
            let Some(hosts) = simple_hosts(rule).filter(|all| !all.iter().any(is_affected)) else {
                let message = "a name gets no route if a middleware, `tls.options`, an entry point, or more than `Host(…)` with a valid name may protect it. These are left out";
                self.note_item(at, message, &rule.replace('`', ""), BY_HAND);
                continue;
            };
            for host in hosts {
                let new = Map::from_iter([("host".to_owned(), json!(host))]);
                let (rule, _) = rules.entry(host).or_insert((new, at));
                let port = server(labels, router, "port").and_then(|it| it.parse::<u16>().ok());
                let scheme =
                    server(labels, router, "scheme").filter(|it| ["https", "h2c"].contains(it));
                rule.extend(port.map(|port| ("port".to_owned(), json!(port))));
                rule.extend(scheme.map(|scheme| ("scheme".to_owned(), json!(scheme))));
            }
        }
        let mut of_tcp = labels
            .iter()
            .filter(|(key, _)| key.starts_with("traefik.tcp.") || key.starts_with("traefik.udp."));
        if let Some((_, (_, at))) = of_tcp.next() {
            self.note(
                at,
                "labels for TCP and UDP have no effect",
                "use `scrapctl forward GRAIN PORT`",
            );
        }
        rules.into_values().collect()
    }

    /// Adds a route of the present service. The `port` of the rule is that of the service.
    fn add_route(&mut self, service: &Node, mut rule: Map<String, Json>, at: &Node) {
        let is_label = !at.is_map();
        let fail = |reader: &mut Self, message: &str, hint: &str| match is_label {
            true => reader.note(at, &format!("a name gets no route: {message}"), hint),
            false => reader.invalid(at, message, hint),
        };
        if let Some(port) = self.only_port(service) {
            rule.entry("port").or_insert(json!(port));
        }
        let rule: Ingress = match serde_json::from_value(rule.into()) {
            Ok(rule) => rule,
            Err(error) => {
                return self.invalid(at, &format!("`x-scrap`: {error}"), "correct this value");
            }
        };
        let (Some(host), Some(target)) = (rule.host.clone(), rule.port) else {
            let hint = "add `x-scrap: {port: PORT}` to the service";
            return fail(self, "the port of the service is unknown", hint);
        };
        if let Some(fault) = rule.validate().first() {
            return self.invalid(
                at,
                &fault.detail,
                fault.hint.as_deref().unwrap_or("correct `x-scrap`"),
            );
        }
        if self.state.routes.iter().any(|it| it.host == rule.host && it.scheme == rule.scheme) {
            let message = format!("another service has the name {host}");
            return fail(self, &message, "give each service its own name");
        }
        let Some(port) = self.grain_port(target) else {
            return fail(self, "the service has no network", "remove `network_mode`");
        };
        if is_label && !rule.public {
            let hint = "only if the internet reaches them in Docker, too, add `x-scrap: {public: true}` to the service";
            self.note_item(at, "these names answer only in the local network", host.as_str(), hint);
        }
        self.state.routes.push(Ingress { port: Some(port), ..rule });
    }

    /// Returns the TCP port of the present service, if `ports` and `expose` name only one.
    fn only_port(&self, service: &Node) -> Option<u16> {
        let published = self.state.app.services.get(&self.state.service)?.ports.iter();
        let mut ports: Vec<u16> =
            published.filter(|it| it.protocol == Protocol::Tcp).map(|it| it.target).collect();
        if let Some(Node { value: Value::List(items), .. }) = service.get("expose") {
            ports.extend(items.iter().filter_map(|item| {
                let Value::Scalar(text) = &item.value else { return None };
                text.plain().trim_end_matches("/tcp").parse::<u16>().ok()
            }));
        }
        ports.first().copied().filter(|first| ports.iter().all(|it| it == first))
    }

    /// Returns the port of the grain that leads to a port of the present service. A new one is open only to the proxy.
    fn grain_port(&mut self, target: u16) -> Option<u16> {
        let services = &mut self.state.app.services;
        let owner = match services.get(&self.state.service)?.network.mode.as_deref() {
            Some("grain") => return Some(target),
            Some(mode) => mode.strip_prefix("service:")?.to_owned(),
            None => self.state.service.clone(),
        };
        let is_tcp = |it: &&PublishedPort| it.protocol == Protocol::Tcp;
        if let Some(published) =
            services.get(&owner)?.ports.iter().filter(is_tcp).find(|it| it.target == target)
        {
            return Some(published.port);
        }
        let taken: Vec<u16> =
            services.values().flat_map(|it| &it.ports).filter(is_tcp).map(|it| it.port).collect();
        let port = (target..=u16::MAX).chain(1024..target).find(|port| !taken.contains(port))?;
        services.get_mut(&owner)?.ports.push(PublishedPort {
            port,
            target,
            protocol: Protocol::Tcp,
        });
        self.state.local_ports.insert((port, Protocol::Tcp));
        Some(port)
    }
}
