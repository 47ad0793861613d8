//! Translates the routes and the settings of the proxy for Traefik 3. Pure.
//!
//! **Invariant:** the routes contain only validated names, paths, numbers and addresses, because Traefik runs the file
//! as a template. A route that lacks its address or its login service gets no server, so it fails alone and closed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::routes::{self, Route};
use scrap_host::runtime::secrets::INSIDE as SECRETS;
use scrap_schema::id::Name;
use scrap_schema::spec::app::Service;
use scrap_schema::spec::{Acme, Cidr, HostName, ProxySpec, Scheme};
use serde_json::{Map, Value, json};

use super::stores::CertificateStore;

/// The entry points for HTTP and HTTPS, with the names that the examples of Traefik use.
const WEB: &str = "web";
const SECURE: &str = "websecure";
/// The resolvers. Each has a file of its own, because they would overwrite a shared one.
const RESOLVERS: [&str; 2] = ["http", "dns"];
/// For certificates that last at most so many hours, the `certificatesDuration` with which Traefik renews them before
/// the last ninth of their validity. By default, it looks only once a day.
const DURATIONS: [(i64, u32); 4] = [(2, 1), (48, 24), (14 * 24, 7 * 24), (35 * 24, 30 * 24)];
/// The variables that the library of AWS reads itself, which does not know the suffix `_FILE`.
const WITHOUT_FILE: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"];
/// Traefik rejects an empty list of clients, and no client has this address.
const NO_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const CHALLENGE: &str = "PathPrefix(`/.well-known/acme-challenge/`)";
/// The headers in which login services name the user. Only a login service may set them.
const IDENTITY: [&str; 19] = [
    "Remote-User",
    "Remote-Groups",
    "Remote-Name",
    "Remote-Email",
    "X-Remote-User",
    "X-Forwarded-User",
    "X-Forwarded-Email",
    "X-Forwarded-Groups",
    "X-Webauth-User",
    "X-Auth-Request-User",
    "X-Auth-Request-Email",
    "X-Auth-Request-Groups",
    "X-Auth-Request-Preferred-Username",
    "X-Authentik-Username",
    "X-Authentik-Groups",
    "X-Authentik-Email",
    "X-Authentik-Name",
    "X-Authentik-Uid",
    "X-Authentik-Jwt",
];
/// The signs in the name of a header that CGI programs can take for `-`. PHP does so with the first three.
const SIGNS: &str = "-_.!#$%&'*+^`|~";
/// The first version of Traefik that can remove all headers with such signs. Older ones reject the option.
const REMOVES_ALIASES: [u32; 3] = [3, 7, 12];
const OPTIONS: [&str; 13] = [
    "--global.checkNewVersion=false",
    "--global.sendAnonymousUsage=false",
    "--log.level=INFO",
    "--log.noColor=true",
    "--providers.providersThrottleDuration=200ms",
    "--entryPoints.web.address=:80",
    "--entryPoints.web.allowACMEByPass=true",
    "--entryPoints.websecure.address=:443",
    // By default, an upload ends after a minute.
    "--entryPoints.web.transport.respondingTimeouts.readTimeout=12h",
    "--entryPoints.websecure.transport.respondingTimeouts.readTimeout=12h",
    // Each open connection would otherwise delay a move by ten seconds.
    "--entryPoints.web.transport.lifeCycle.graceTimeOut=1s",
    "--entryPoints.websecure.transport.lifeCycle.graceTimeOut=1s",
    "--serversTransport.forwardingTimeouts.dialTimeout=5s",
];

/// Where the routes get their certificates.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Certificates<'a> {
    /// From the settings of the cluster's proxy, which orders none for these names now.
    Own(&'a ProxySpec, &'a BTreeSet<HostName>),
    /// From this resolver of another proxy, or from its own files.
    Other(Option<&'a Name>),
}

/// Adds the static configuration to the service. `image` is the configuration of its image, and `folder` has the routes.
/// Returns the files with the certificates, as paths below the volumes. `read` takes such a path.
pub(super) fn configure(
    service: &mut Service,
    image: &Value,
    spec: &ProxySpec,
    folder: &str,
    read: impl Fn(&str) -> Option<Value>,
) -> Vec<String> {
    let data = service.mounts.iter().find(|it| it.target == "/data").map(|it| it.source.clone());
    let path = |file: &str| Some(format!("{}/{file}", data.as_ref()?));
    let server = spec.acme.as_ref().and_then(|it| it.server.as_deref());
    let stores =
        RESOLVERS.map(|it| CertificateStore::choose(it, server, |file| read(&path(file)?)));
    let mut options: Vec<String> = OPTIONS.map(str::to_owned).into();
    options.push(format!("--providers.file.directory={folder}"));
    if version_of(image).as_slice() >= REMOVES_ALIASES.as_slice() {
        let option = |name| format!("--entryPoints.{name}.http.aliasHeadersStrategy=delete");
        options.extend([WEB, SECURE].map(option));
    }
    if let Some(acme) = &spec.acme {
        options.extend(resolver_options(acme, &stores));
        for (variable, secret) in acme.dns.iter().flat_map(|dns| &dns.secrets) {
            service.env.insert(format!("{variable}_FILE"), format!("{SECRETS}/{secret}"));
        }
    }
    // The options of the user come last, so they replace these.
    options.extend(service.command.take().unwrap_or_default());
    service.command = Some(options);
    stores.iter().filter_map(|it| path(&it.file)).collect()
}

/// Returns the numbers of the version that an image states.
fn version_of(image: &Value) -> Vec<u32> {
    let label = image.pointer("/config/Labels/org.opencontainers.image.version");
    let version = label.and_then(Value::as_str).unwrap_or_default().trim_start_matches('v');
    version.split(['.', '-']).map_while(|it| it.parse().ok()).collect()
}

/// Returns the variables that need the content of their secret, instead of its path.
pub(super) fn secret_variables(spec: &ProxySpec) -> BTreeMap<String, Name> {
    let all = spec.acme.iter().flat_map(|it| &it.dns).flat_map(|dns| dns.secrets.clone());
    all.filter(|(variable, _)| WITHOUT_FILE.contains(&variable.as_str())).collect()
}

fn resolver_options(acme: &Acme, stores: &[CertificateStore]) -> Vec<String> {
    let mut shared = vec!["keyType=EC256".to_owned()];
    shared.extend(acme.email.iter().map(|email| format!("email={email}")));
    shared.extend(acme.server.iter().map(|url| format!("caServer={url}")));
    shared.extend(acme.server_root.iter().map(|name| format!("caCertificates={SECRETS}/{name}")));
    let by_dns = acme.dns.as_ref().map(|dns| {
        let servers: Vec<String> = dns.resolvers.iter().map(SocketAddr::to_string).collect();
        let servers =
            (!servers.is_empty()).then(|| format!("dnsChallenge.resolvers={}", servers.join(",")));
        [format!("dnsChallenge.provider={}", dns.provider)].into_iter().chain(servers).collect()
    });
    let challenges = [Some(vec![format!("httpChallenge.entryPoint={WEB}")]), by_dns];
    let mut options = Vec::new();
    for ((name, own), store) in RESOLVERS.into_iter().zip(challenges).zip(stores) {
        let Some(mut own) = own else { continue };
        let duration = DURATIONS.iter().find(|it| store.hours.is_some_and(|hours| hours <= it.0));
        own.extend(duration.map(|it| format!("certificatesDuration={}", it.1)));
        let all =
            own.into_iter().chain(shared.clone()).chain([format!("storage=/data/{}", store.file)]);
        options.extend(all.map(|it| format!("--certificatesResolvers.{name}.acme.{it}")));
    }
    options
}

/// Returns the dynamic configuration. `clients` are the addresses that count as local. Without `api`, the dashboard
/// has no route.
pub(crate) fn document(
    cluster: &Cluster,
    clients: &[Cidr],
    api: Option<SocketAddr>,
    certificates: Certificates<'_>,
) -> Value {
    let is_own = matches!(certificates, Certificates::Own(..));
    let proxy = routes::proxy(cluster).filter(|_| is_own).map(|(proxy, _)| proxy);
    let mut builder = Builder { cluster, proxy, api, certificates, document: Map::new() };
    builder.add_shared(clients);
    for route in routes::routes(cluster).filter(|it| api.is_some() || !it.is_dashboard()) {
        match route.rule.scheme {
            Scheme::Http | Scheme::Https | Scheme::H2c => builder.add_http(route),
            Scheme::Tcp | Scheme::Passthrough => builder.add_tcp(route),
            Scheme::Acme => builder.add_challenge(route),
        }
    }
    if let Certificates::Own(spec, _) = certificates
        && !spec.certificates.is_empty()
    {
        let files = spec.certificates.iter().map(|name| format!("{SECRETS}/{name}"));
        let files: Vec<Value> = files.map(|it| json!({"certFile": it, "keyFile": it})).collect();
        builder.document.insert("tls".to_owned(), json!({"certificates": files}));
    }
    builder.document.into()
}

struct Builder<'a> {
    cluster: &'a Cluster,
    proxy: Option<&'a Grain>,
    api: Option<SocketAddr>,
    certificates: Certificates<'a>,
    document: Map<String, Value>,
}

/// Returns the name for a part of a route. No host name has `_`, so the names of two routes differ.
fn name_of(kind: &str, host: &HostName) -> String {
    format!("scrap-{kind}-{}", host.as_str().replace('.', "_"))
}

/// Returns the spellings of a header that CGI programs do not distinguish, for a Traefik that passes them. With several
/// dashes, all [`SIGNS`] would give thousands.
fn spellings(header: &str) -> Vec<String> {
    let signs = SIGNS.chars().take(if header.matches('-').count() > 1 { 3 } else { SIGNS.len() });
    let mut parts = header.split('-');
    let first = Vec::from_iter(parts.next().map(str::to_owned));
    parts.fold(first, |starts, part| {
        let join = |start: String| signs.clone().map(move |sign| format!("{start}{sign}{part}"));
        starts.into_iter().flat_map(join).collect()
    })
}

/// Returns a regular expression for each spelling of each header of [`IDENTITY`].
fn identity_pattern() -> String {
    format!("(?i)^({})$", IDENTITY.join("|").replace('-', "[^a-z0-9]"))
}

impl Builder<'_> {
    /// Adds an object. So the document has no empty section, for which Traefik would keep its old routes.
    fn add(&mut self, [protocol, section]: [&str; 2], name: &str, object: Value) {
        self.document.entry(protocol).or_insert(Value::Null)[section][name] = object;
    }

    fn add_shared(&mut self, clients: &[Cidr]) {
        let no_client = [Cidr::from(NO_CLIENT)];
        let local = json!({"ipAllowList": {"sourceRange": if clients.is_empty() { &no_client } else { clients }}});
        self.add(["tcp", "middlewares"], "scrap-local", local.clone());
        // Traefik sets the address of the client only in these spellings.
        let of_client = ["X-Forwarded-For", "X-Real-Ip"];
        let all = IDENTITY.into_iter().chain(of_client).chain(["Forwarded"]).flat_map(spellings);
        let removed: Map<_, _> =
            all.filter(|it| !of_client.contains(&it.as_str())).map(|it| (it, json!(""))).collect();
        for (name, middleware) in [
            ("scrap-local", local),
            ("scrap-anonymous", json!({"headers": {"customRequestHeaders": removed}})),
            ("scrap-https", json!({"redirectScheme": {"scheme": "https"}})),
        ] {
            self.add(["http", "middlewares"], name, middleware);
        }
        // Traefik connects to an address, which the certificates of grains do not contain.
        self.add(
            ["http", "serversTransports"],
            "scrap-unverified",
            json!({"insecureSkipVerify": true}),
        );
        self.add(
            ["tcp", "serversTransports"],
            "scrap-proxy-protocol",
            json!({"proxyProtocol": {"version": 2}}),
        );
    }

    fn address(&self, route: Route<'_>) -> Option<SocketAddr> {
        match route.is_dashboard() {
            true => self.api,
            false => Some(SocketAddr::new(route.address(self.proxy)?, route.port)),
        }
    }

    fn url(&self, route: Route<'_>) -> Option<String> {
        let scheme = if route.rule.scheme.is_http() { route.rule.scheme } else { Scheme::Http };
        Some(format!("{scheme}://{}", self.address(route)?))
    }

    fn tls(&self, host: &HostName) -> Value {
        let [http, dns] = RESOLVERS;
        match self.certificates {
            Certificates::Other(Some(resolver)) => json!({"certResolver": resolver}),
            Certificates::Own(spec @ ProxySpec { acme: Some(acme), .. }, paused)
                if !paused.contains(host) =>
            {
                match spec.wildcard_of(host) {
                    Some(domain) => {
                        json!({"certResolver": dns, "domains": [{"main": format!("*.{domain}"), "sans": [domain]}]})
                    }
                    None if acme.dns.is_some() && spec.has_domain_of(host) => {
                        json!({"certResolver": dns})
                    }
                    None => json!({"certResolver": http}),
                }
            }
            Certificates::Other(None) | Certificates::Own(..) => json!({}),
        }
    }

    /// Adds the service of a route. Without a URL, it answers 503.
    fn add_service(&mut self, name: &str, route: Route<'_>, url: Option<String>) {
        let mut balancer = json!({"passHostHeader": true});
        if let Some(url) = url {
            balancer["servers"] = json!([{"url": url}]);
        }
        if route.rule.scheme == Scheme::Https {
            balancer["serversTransport"] = json!("scrap-unverified");
        }
        self.add(["http", "services"], name, json!({"loadBalancer": balancer}));
    }

    /// Adds the middleware for a login service, and returns its name. `None`: there is no such service.
    fn add_login(&mut self, host: &HostName) -> Option<String> {
        let ((login, path), name) = (routes::login(self.cluster, host)?, name_of("auth", host));
        let scheme = if login.rule.scheme == Scheme::Https { "https" } else { "http" };
        let settings = json!({
            "address": format!("{scheme}://{}{path}", self.address(login)?),
            // Traefik removes the headers of the client that match, and copies those of the login service.
            "authResponseHeadersRegex": identity_pattern(),
            "trustForwardHeader": false,
            "maxResponseBodySize": 1 << 20,
            "tls": {"insecureSkipVerify": true},
        });
        self.add(["http", "middlewares"], &name, json!({"forwardAuth": settings}));
        Some(name)
    }

    fn add_http(&mut self, route: Route<'_>) {
        let (Route { host, rule, .. }, name) = (route, name_of("web", route.host));
        let local = (!rule.public).then_some("scrap-local");
        let login = rule.auth.as_ref().map(|auth| self.add_login(auth));
        let url = self.url(route).filter(|_| login != Some(None));
        self.add_service(&name, route, url);
        let login = login.flatten();
        let middlewares = Vec::from_iter(
            [local, Some("scrap-anonymous"), login.as_deref()].into_iter().flatten(),
        );
        let mut router = json!({"rule": format!("Host(`{host}`)"), "entryPoints": [WEB], "middlewares": middlewares, "service": name});
        if rule.tls {
            (router["entryPoints"], router["tls"]) = (json!([SECURE]), self.tls(host));
            let middlewares = Vec::from_iter(local.into_iter().chain(["scrap-https"]));
            // Traefik answers the challenges only if no route matches them.
            let rule = format!("Host(`{host}`) && !{CHALLENGE}");
            let redirect = json!({"rule": rule, "entryPoints": [WEB], "middlewares": middlewares, "service": "noop@internal"});
            self.add(["http", "routers"], &name_of("redirect", host), redirect);
        }
        self.add(["http", "routers"], &name, router);
    }

    fn add_challenge(&mut self, route: Route<'_>) {
        let name = name_of("acme", route.host);
        self.add_service(&name, route, self.url(route));
        let rule = format!("Host(`{}`) && {CHALLENGE}", route.host);
        let router = json!({"rule": rule, "entryPoints": [WEB], "middlewares": ["scrap-anonymous"], "service": name});
        self.add(["http", "routers"], &name, router);
    }

    fn add_tcp(&mut self, route: Route<'_>) {
        let (Route { host, rule, .. }, name) = (route, name_of("tcp", route.host));
        let Some(address) = self.address(route) else { return };
        let mut balancer = json!({"servers": [{"address": address}]});
        if rule.proxy_protocol {
            balancer["serversTransport"] = json!("scrap-proxy-protocol");
        }
        self.add(["tcp", "services"], &name, json!({"loadBalancer": balancer}));
        let is_passed = rule.scheme == Scheme::Passthrough;
        let tls = if is_passed { json!({"passthrough": true}) } else { self.tls(host) };
        let mut router = json!({"rule": format!("HostSNI(`{host}`)"), "entryPoints": [SECURE], "service": name, "tls": tls});
        if !rule.public {
            router["middlewares"] = json!(["scrap-local"]);
        }
        self.add(["tcp", "routers"], &name, router);
        // In another proxy, such a router would take the connections of a TCP router for all names.
        if self.proxy.is_some() {
            self.add_misdirected(host);
        }
    }

    /// A browser reuses an HTTP/2 connection for all names of its certificate. After a 421, it connects again.
    fn add_misdirected(&mut self, host: &HostName) {
        let refusal = json!({"ipAllowList": {"sourceRange": [NO_CLIENT], "rejectStatusCode": 421}});
        self.add(["http", "middlewares"], "scrap-misdirected", refusal);
        // With `Host`, Traefik would also give this router the new connection.
        let rule = format!("HostRegexp(`^{}$`)", host.as_str().replace('.', "[.]"));
        let router = json!({"rule": rule, "entryPoints": [SECURE], "middlewares": ["scrap-misdirected"], "service": "noop@internal", "tls": {}});
        self.add(["http", "routers"], &name_of("misdirected", host), router);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traefik_removes_all_aliases_if_its_version_can() {
        for (version, options) in
            [("v3.7.11", 0), ("v3.7.12", 2), ("v3.10.0-rc.1", 2), ("v3.6.26", 0), ("", 0)]
        {
            let image =
                json!({"config": {"Labels": {"org.opencontainers.image.version": version}}});
            let mut service = serde_json::from_value(json!({"image": "traefik"})).unwrap();
            let spec = serde_json::from_value(json!({})).unwrap();
            configure(&mut service, &image, &spec, "/routes", |_| None);
            let all = service.command.unwrap().join(" ");
            assert_eq!(all.matches(".aliasHeadersStrategy=delete").count(), options, "{version}");
        }
    }

    #[test]
    fn routes_remove_the_aliases_of_identity_headers() {
        let all: Vec<_> = IDENTITY.into_iter().flat_map(spellings).collect();
        for alias in ["Remote-User", "Remote.User", "Remote~Email", "X.Auth_Request-User"] {
            assert!(all.iter().any(|it| it == alias), "{alias}");
        }
        assert!(all.len() < 400, "each request pays for {} names", all.len());
    }
}
