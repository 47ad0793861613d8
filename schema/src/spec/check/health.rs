//! Validates health checks.

use super::{arguments, interval, truncate};
use crate::spec::{Check, ExecCheck, GrainDocument, Health, HttpCheck, Probe};
use crate::strict::{Faults, Validate};
use crate::unit::Span;

const NO_CHECK: &str = "a health check needs `tcp`, `http`, `exec`, `listen` or `service`";
const PATH_LENGTH_MAX: usize = 1024;
const CHECKS_MAX: usize = 16;
const EVERY_MIN: Span = Span::from_ms(100);
const TIMEOUT_MIN: Span = Span::from_ms(100);
const TIMEOUT_MAX: Span = Span::from_secs(300);
/// Maximum length of the name of a service.
const SERVICE_LENGTH_MAX: usize = 255;

impl GrainDocument {
    /// Adds an error if a check names a service, but the grain is no container.
    pub(super) fn services(&self, faults: &mut Faults) {
        let mut probes = self.health.iter().flat_map(Health::each);
        if !self.template.is_isolated() && probes.any(|probe| probe.restarts().is_some()) {
            let detail = "a grain of the template `process` has no services of its own";
            let hint =
                "remove `service` and `restart` from `health`, and use for example `tcp` or `exec`";
            faults.add_with_hint("/health", detail, hint);
        }
    }
}

impl Validate for Health {
    fn find_faults(&self, faults: &mut Faults) {
        if self.each().next().is_none() && self.checks.is_empty() {
            faults.add_with_hint("", NO_CHECK, "write for example: {http: {port: 8080, path: /}}");
        }
        self.direct().for_each(|it| probe(it, faults));
        faults.limit_count("/checks", self.checks.len(), "checks", CHECKS_MAX);
        faults.part("/checks", &self.checks);
        interval(self.every, EVERY_MIN, faults);
        if self.timeout < TIMEOUT_MIN || self.timeout > TIMEOUT_MAX {
            let detail = format!("{} is not between {TIMEOUT_MIN} and {TIMEOUT_MAX}", self.timeout);
            faults.add("/timeout", detail);
        }
    }
}

impl Validate for Check {
    fn find_faults(&self, faults: &mut Faults) {
        match self.each().count() {
            1 => (),
            0 => {
                let detail = "a check needs one of `tcp`, `http`, `exec`, `listen`, `service`";
                faults.add_with_hint("", detail, "write for example: {tcp: {port: 993}}");
            }
            _ => {
                let detail = "a list item can contain only one check";
                faults.add_with_hint("", detail, "write each check as its own list item");
            }
        }
        self.each().for_each(|it| probe(it, faults));
    }
}

/// Adds the errors in one check, below its key.
fn probe(probe: Probe<'_>, faults: &mut Faults) {
    let (key, own) = match probe {
        Probe::Tcp(tcp) => ("/tcp", Faults::collect(|own| port(tcp.port, own))),
        Probe::Http(http) => ("/http", http.validate()),
        Probe::Exec(exec) => ("/exec", exec.validate()),
        Probe::Listen(listen) => ("/listen", Faults::collect(|own| port(listen.port, own))),
        Probe::Service(service) => return name("/service/name", &service.name, faults),
    };
    faults.add_below(key, own);
    if let Some(service) = probe.restarts() {
        name(&format!("{key}/restart"), service, faults);
    }
}

/// Adds an error if the text cannot be the name of a service. Patterns such as `*` are no names.
fn name(pointer: &str, name: &str, faults: &mut Faults) {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte);
    let sound = (1..=SERVICE_LENGTH_MAX).contains(&name.len())
        && !name.starts_with(['-', '.'])
        && name.bytes().all(allowed);
    let detail = format!("`{}` is not the name of a service", truncate(name));
    let hint = "write it as `scrapctl services GRAIN` shows it, such as `postfix.service`";
    faults.require(sound, pointer, &detail, hint);
}

impl Validate for ExecCheck {
    fn find_faults(&self, faults: &mut Faults) {
        arguments(&self.command, faults);
        if self.command.is_empty() {
            let hint = "write it as a list: [/usr/bin/doveadm, service, status]";
            faults.add_with_hint("/command", "a check needs a program", hint);
        }
    }
}

impl Validate for HttpCheck {
    fn find_faults(&self, faults: &mut Faults) {
        port(self.port, faults);
        if !self.path.starts_with('/') {
            let detail = format!("the path `{}` does not begin with `/`", truncate(&self.path));
            faults.add_with_hint("/path", detail, format!("write `/{}`", truncate(&self.path)));
        }
        if self.path.len() > PATH_LENGTH_MAX
            || !self.path.bytes().all(|byte| byte.is_ascii_graphic())
        {
            let detail = format!(
                "the path must be at most {PATH_LENGTH_MAX} printable ASCII characters without spaces"
            );
            faults.add_with_hint("/path", detail, "write other characters as %XX");
        }
    }
}

pub(super) fn port(port: u16, faults: &mut Faults) {
    faults.require(port != 0, "/port", "port 0 does not exist", "use 1 to 65535");
}
