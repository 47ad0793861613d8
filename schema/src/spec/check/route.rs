//! Validates the names of a grain and the settings of the proxy. Only texts that pass here reach the proxy.

use crate::spec::{
    Acme, DASHBOARD_PORT, GrainDocument, Ingress, PROXY_SERVICE, Protocol, ProxySpec, RETRY_AFTER,
    Scheme,
};
use crate::strict::{Faults, Validate};
use crate::unit::Span;

const TEXT_MAX: usize = 256;
const ENTRIES_MAX: usize = 64;
const RETRY_MIN: Span = Span::from_secs(2);
const RETRY_MAX: Span = Span::from_secs(24 * 3600);

/// Returns whether a text is short, and has only ASCII letters, digits and these signs.
fn is_plain(text: &str, signs: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

impl GrainDocument {
    /// Adds the errors in the names and in `proxy`.
    pub(super) fn routes(&self, faults: &mut Faults) {
        for (index, rule) in self.ingress.iter().enumerate().filter(|it| it.1.host.is_some()) {
            faults.part_with(&format!("/ingress/{index}"), |own| self.conflicts(index, rule, own));
        }
        if let Some(proxy) = &self.proxy {
            faults.part_with("/proxy", |own| self.proxy_faults(proxy, own));
        }
    }

    /// Adds the ways in which a rule with a name contradicts the rest of the spec.
    fn conflicts(&self, index: usize, rule: &Ingress, faults: &mut Faults) {
        let is_twice = self.ingress.iter().take(index).any(|other| {
            let schemes = [other.scheme, rule.scheme];
            let is_pair = schemes.contains(&Scheme::Passthrough) && schemes.contains(&Scheme::Acme);
            other.host == rule.host && !is_pair
        });
        let services = || self.app.iter().flat_map(|app| app.services.values());
        let mut published = services().flat_map(|service| &service.ports);
        let is_served = self.app.is_none()
            || services().any(|it| it.network.mode.as_deref() == Some("grain"))
            || published.any(|it| Some(it.port) == rule.port && it.protocol == Protocol::Tcp);
        if !self.template.is_isolated() {
            let detail = "the proxy cannot reach a grain of the template `process`";
            let hint = "run the service in a container, or use a proxy outside of the cluster: docs/networking.md#programs-without-a-container";
            faults.add_with_hint("/host", detail, hint);
        }
        if is_twice {
            let hint = "give each port its own name";
            faults.add_with_hint("/host", "this name is listed twice", hint);
        }
        let is_dashboard =
            rule.port == Some(DASHBOARD_PORT) && rule.scheme == Scheme::Https && rule.tls;
        if self.proxy.is_some() && !is_dashboard {
            let detail = "the proxy can have names only for the dashboard";
            let hint = format!(
                "move the service to another grain; for the dashboard, write `port: {DASHBOARD_PORT}` and `scheme: https`"
            );
            faults.add_with_hint("/host", detail, hint);
        }
        if !is_served && rule.port.is_some() {
            let hint = "name the left side of an entry in `ports` of a service, or add one";
            faults.add_with_hint("/port", "no service publishes this port", hint);
        }
    }

    fn proxy_faults(&self, proxy: &ProxySpec, faults: &mut Faults) {
        let service = self.app.as_ref().and_then(|app| app.services.get(PROXY_SERVICE));
        let lists = [proxy.domains.len(), proxy.local.len(), proxy.not_local.len()];
        if service.is_none() || self.network.is_none() {
            let detail =
                "the proxy must be an application with a network and the service `traefik`";
            let hint = "remove `proxy`, and run `scrapctl proxy create --domain DOMAIN`";
            faults.add_with_hint("", detail, hint);
        }
        if lists.iter().any(|count| *count > ENTRIES_MAX) {
            let detail = format!("a list has more than {ENTRIES_MAX} entries");
            faults.add_with_hint("", detail, "combine them into larger domains or networks");
        }
        if let Some(name) = proxy.secrets().find(|name| !self.secrets.contains(name)) {
            let detail = format!("the grain does not get the secret `{name}`");
            faults.add_with_hint("", detail, "add it to `spec.secrets`");
        }
        faults.part("/acme", &proxy.acme);
    }
}

impl Ingress {
    /// Adds the errors in the name of a rule and in its options.
    pub(super) fn route_faults(&self, faults: &mut Faults) {
        if self.host.is_none() {
            let Self { port, ports, protocol, from, .. } = *self;
            return faults.require(
                *self == Self { port, ports, protocol, from, ..Self::tcp_port(0) },
                "",
                "`public`, `scheme`, `tls`, `auth`, `authPath` and `proxyProtocol` need a `host`",
                "add for example `host: photos.example.org`, or remove them",
            );
        }
        let is_http = self.scheme.is_http();
        let is_path = |path: &String| path.starts_with('/') && is_plain(path, "/._~-?=&%:");
        if self.ports.is_some() || self.protocol != Protocol::Tcp {
            let hint = "write `port`, and remove `ports` and `protocol`";
            faults.add_with_hint("/host", "a name leads to one TCP port", hint);
        }
        if !is_http && (self.auth.is_some() || self.auth_path.is_some() || !self.tls) {
            let detail = "`auth`, `authPath` and `tls` apply only to HTTP";
            let hint = "remove them, or use the scheme `http`, `https` or `h2c`";
            faults.add_with_hint("/scheme", detail, hint);
        }
        if self.proxy_protocol && !matches!(self.scheme, Scheme::Tcp | Scheme::Passthrough) {
            let detail = "the PROXY protocol needs the scheme `tcp` or `passthrough`";
            let hint =
                "remove it: with HTTP, the header X-Forwarded-For has the address of the client";
            faults.add_with_hint("/proxyProtocol", detail, hint);
        }
        if self.scheme == Scheme::Acme && !self.public {
            let detail = "the challenges of ACME come from the internet";
            faults.add_with_hint("/scheme", detail, "add `public: true`");
        }
        if self.auth.is_some() && self.auth == self.host {
            let detail = "a login service cannot be behind its own login";
            faults.add_with_hint("/auth", detail, "remove `auth`");
        }
        if !self.auth_path.iter().all(is_path) {
            let hint =
                "write for example `/api/authz/forward-auth`, and encode other signs with `%`";
            faults.add_with_hint("/authPath", "this is not a path", hint);
        }
    }
}

impl Validate for Acme {
    fn find_faults(&self, faults: &mut Faults) {
        let is_email = |text: &String| text.contains('@') && is_plain(text, "@._+-");
        let is_url = |text: &String| {
            text.strip_prefix("https://").is_some_and(|rest| is_plain(rest, "./:_-[]~%"))
        };
        let is_own_server = self.server.as_ref().is_some_and(|it| !it.contains("letsencrypt.org"));
        let shortest = if is_own_server { RETRY_MIN } else { RETRY_AFTER };
        let mut variables = self.dns.iter().flat_map(|dns| dns.secrets.keys());
        if !self.email.iter().all(is_email) {
            let hint = "write for example `you@example.org`";
            faults.add_with_hint("/email", "this is not an email address", hint);
        }
        if !self.server.iter().all(is_url) {
            let hint = "write for example `https://ca.example.org/acme/directory`";
            faults.add_with_hint("/server", "this is not a URL with HTTPS", hint);
        }
        if self.retry_after.is_some_and(|it| it < shortest || it > RETRY_MAX) {
            let detail = "the server would reject more orders, or certificates would come too late";
            let hint = format!("use a time from {shortest} to {RETRY_MAX}");
            faults.add_with_hint("/retryAfter", detail, hint);
        }
        if self.dns.as_ref().is_some_and(|dns| !is_plain(&dns.provider, "-")) {
            let detail = "this is not the code of a provider";
            faults.add_with_hint("/dns/provider", detail, "write for example `cloudflare`");
        }
        if !variables.all(|name| is_plain(name, "_")) {
            let hint = "write for example `CF_DNS_API_TOKEN: my-secret`";
            faults.add_with_hint("/dns/secrets", "a key is not the name of a variable", hint);
        }
    }
}
