//! Validates the names of a grain and the settings of the proxy. Only texts that pass here reach the proxy.

use crate::problem::FieldError;
use crate::spec::{
    Acme, GrainSpec, Ingress, PROXY_SERVICE, Protocol, ProxySpec, RETRY_AFTER, Scheme,
};
use crate::strict::prefix_pointers;
use crate::unit::Span;

const TEXT_MAX: usize = 256;
const ENTRIES_MAX: usize = 64;
const RETRY_MIN: Span = Span::from_secs(2);
const RETRY_MAX: Span = Span::from_secs(24 * 3600);

/// Returns the error for a pointer if its condition holds.
fn fault(is_wrong: bool, at: &str, detail: &str, hint: &str) -> Option<FieldError> {
    is_wrong.then(|| FieldError::new(at, detail).with_hint(hint))
}

/// Returns whether a text is short, and has only ASCII letters, digits and these signs.
fn is_plain(text: &str, signs: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

impl GrainSpec {
    /// Returns the errors in the names and in `proxy`.
    pub(super) fn routes(&self) -> Vec<FieldError> {
        let mut faults = Vec::new();
        for (index, rule) in self.ingress.iter().enumerate().filter(|it| it.1.host.is_some()) {
            faults
                .extend(prefix_pointers(&format!("/ingress/{index}"), self.conflicts(index, rule)));
        }
        if let Some(proxy) = &self.proxy {
            faults.extend(prefix_pointers("/proxy", self.proxy_faults(proxy)));
        }
        faults
    }

    /// Returns how a rule with a name contradicts the rest of the spec.
    fn conflicts(&self, index: usize, rule: &Ingress) -> Vec<FieldError> {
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
        let faults = [
            fault(
                !self.template.is_isolated(),
                "/host",
                "the proxy cannot reach a grain of the template `process`",
                "run the service in a container, or use a proxy outside of the cluster: docs/networking.md#programs-without-a-container",
            ),
            fault(is_twice, "/host", "this name is listed twice", "give each port its own name"),
            fault(
                self.proxy.is_some(),
                "/host",
                "the proxy cannot have names of its own",
                "move the service to another grain",
            ),
            fault(
                !is_served && rule.port.is_some(),
                "/port",
                "no service publishes this port",
                "name the left side of an entry in `ports` of a service, or add one",
            ),
        ];
        faults.into_iter().flatten().collect()
    }

    fn proxy_faults(&self, proxy: &ProxySpec) -> Vec<FieldError> {
        let service = self.app.as_ref().and_then(|app| app.services.get(PROXY_SERVICE));
        let lists = [proxy.domains.len(), proxy.local.len(), proxy.not_local.len()];
        let unlisted = proxy.secrets().find(|name| !self.secrets.contains(name));
        let faults = [
            fault(
                service.is_none() || self.network.is_none(),
                "",
                "the proxy must be an application with a network and the service `traefik`",
                "remove `proxy`, and run `scrapctl proxy create --domain DOMAIN`",
            ),
            fault(
                lists.iter().any(|count| *count > ENTRIES_MAX),
                "",
                &format!("a list has more than {ENTRIES_MAX} entries"),
                "combine them into larger domains or networks",
            ),
            unlisted.map(|name| {
                FieldError::new("", format!("the grain does not get the secret `{name}`"))
                    .with_hint("add it to `spec.secrets`")
            }),
        ];
        let of_acme = proxy.acme.iter().flat_map(|acme| prefix_pointers("/acme", acme.faults()));
        faults.into_iter().flatten().chain(of_acme).collect()
    }
}

impl Ingress {
    fn lacks_host(&self) -> Option<FieldError> {
        let (port, ports, protocol, from) = (self.port, self.ports, self.protocol, self.from);
        fault(
            *self != Self { port, ports, protocol, from, ..Self::tcp_port(0) },
            "",
            "`public`, `scheme`, `tls`, `auth`, `authPath` and `proxyProtocol` need a `host`",
            "add for example `host: photos.example.org`, or remove them",
        )
    }

    /// Returns the errors in the name of a rule and in its options.
    pub(super) fn route_faults(&self) -> Vec<FieldError> {
        if self.host.is_none() {
            return self.lacks_host().into_iter().collect();
        }
        let is_http = self.scheme.is_http();
        let is_path = |path: &String| path.starts_with('/') && is_plain(path, "/._~-?=&%:");
        let faults = [
            fault(
                self.ports.is_some() || self.protocol != Protocol::Tcp,
                "/host",
                "a name leads to one TCP port",
                "write `port`, and remove `ports` and `protocol`",
            ),
            fault(
                !is_http && (self.auth.is_some() || self.auth_path.is_some() || !self.tls),
                "/scheme",
                "`auth`, `authPath` and `tls` apply only to HTTP",
                "remove them, or use the scheme `http`, `https` or `h2c`",
            ),
            fault(
                self.proxy_protocol && !matches!(self.scheme, Scheme::Tcp | Scheme::Passthrough),
                "/proxyProtocol",
                "the PROXY protocol needs the scheme `tcp` or `passthrough`",
                "remove it: with HTTP, the header X-Forwarded-For has the address of the client",
            ),
            fault(
                self.scheme == Scheme::Acme && !self.public,
                "/scheme",
                "the challenges of ACME come from the internet",
                "add `public: true`",
            ),
            fault(
                self.auth.is_some() && self.auth == self.host,
                "/auth",
                "a login service cannot be behind its own login",
                "remove `auth`",
            ),
            fault(
                !self.auth_path.iter().all(is_path),
                "/authPath",
                "this is not a path",
                "write for example `/api/authz/forward-auth`, and encode other signs with `%`",
            ),
        ];
        faults.into_iter().flatten().collect()
    }
}

impl Acme {
    fn faults(&self) -> Vec<FieldError> {
        let is_email = |text: &String| text.contains('@') && is_plain(text, "@._+-");
        let is_url = |text: &String| {
            text.strip_prefix("https://").is_some_and(|rest| is_plain(rest, "./:_-[]~%"))
        };
        let is_own_server = self.server.as_ref().is_some_and(|it| !it.contains("letsencrypt.org"));
        let shortest = if is_own_server { RETRY_MIN } else { RETRY_AFTER };
        let mut variables = self.dns.iter().flat_map(|dns| dns.secrets.keys());
        let faults = [
            fault(
                !self.email.iter().all(is_email),
                "/email",
                "this is not an email address",
                "write for example `you@example.org`",
            ),
            fault(
                !self.server.iter().all(is_url),
                "/server",
                "this is not a URL with HTTPS",
                "write for example `https://ca.example.org/acme/directory`",
            ),
            fault(
                self.retry_after.is_some_and(|it| it < shortest || it > RETRY_MAX),
                "/retryAfter",
                "the server would reject more orders, or certificates would come too late",
                &format!("use a time from {shortest} to {RETRY_MAX}"),
            ),
            fault(
                self.dns.as_ref().is_some_and(|dns| !is_plain(&dns.provider, "-")),
                "/dns/provider",
                "this is not the code of a provider",
                "write for example `cloudflare`",
            ),
            fault(
                !variables.all(|name| is_plain(name, "_")),
                "/dns/secrets",
                "a key is not the name of a variable",
                "write for example `CF_DNS_API_TOKEN: my-secret`",
            ),
        ];
        faults.into_iter().flatten().collect()
    }
}
