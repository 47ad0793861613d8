//! Validates health checks.

use super::{arguments, truncate};
use crate::problem::FieldError;
use crate::spec::{Check, ExecCheck, GrainSpec, Health, HttpCheck, Probe};
use crate::strict::{Validate, prefix_pointers};
use crate::unit::Span;

const NO_CHECK: &str = "a health check needs `tcp`, `http`, `exec`, `listen` or `service`";
const PATH_LENGTH_MAX: usize = 1024;
const CHECKS_MAX: usize = 16;
const EVERY_MIN: Span = Span::from_ms(100);
const TIMEOUT_MIN: Span = Span::from_ms(100);
const TIMEOUT_MAX: Span = Span::from_secs(300);
/// Maximum length of the name of a service.
const SERVICE_LENGTH_MAX: usize = 255;

impl GrainSpec {
    /// Returns an error if a check names a service, but the grain is no container.
    pub(super) fn services(&self) -> Option<FieldError> {
        let mut probes = self.health.iter().flat_map(Health::each);
        if self.template.is_isolated() || !probes.any(|probe| probe.restarts().is_some()) {
            return None;
        }
        let detail = "a grain of the template `process` has no services of its own";
        let hint = "remove `service` and `restart`, and use for example `tcp` or `exec`";
        Some(FieldError::new("/health", detail).with_hint(hint))
    }
}

impl Validate for Health {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults = Vec::new();
        if self.each().next().is_none() && self.checks.is_empty() {
            let fault = FieldError::new("", NO_CHECK);
            faults.push(fault.with_hint("write for example: {http: {port: 8080, path: /}}"));
        }
        faults.extend(self.direct().flat_map(probe));
        if self.checks.len() > CHECKS_MAX {
            let detail = format!("{} checks exceed the limit of {CHECKS_MAX}", self.checks.len());
            faults.push(FieldError::new("/checks", detail));
        }
        for (index, check) in self.checks.iter().enumerate() {
            faults.extend(prefix_pointers(&format!("/checks/{index}"), check.validate()));
        }
        if self.every < EVERY_MIN {
            let detail =
                format!("an interval of {} is shorter than the minimum of {EVERY_MIN}", self.every);
            faults.push(FieldError::new("/every", detail));
        }
        if self.timeout < TIMEOUT_MIN || self.timeout > TIMEOUT_MAX {
            let detail = format!("{} is not between {TIMEOUT_MIN} and {TIMEOUT_MAX}", self.timeout);
            faults.push(FieldError::new("/timeout", detail));
        }
        faults
    }
}

impl Validate for Check {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults = Vec::new();
        match self.each().count() {
            1 => (),
            0 => {
                let detail = "a check needs one of `tcp`, `http`, `exec`, `listen`, `service`";
                let fault = FieldError::new("", detail);
                faults.push(fault.with_hint("write for example: {tcp: {port: 993}}"));
            }
            _ => {
                let fault = FieldError::new("", "a list item can contain only one check");
                faults.push(fault.with_hint("write each check as its own list item"));
            }
        }
        faults.extend(self.each().flat_map(probe));
        faults
    }
}

/// Returns the errors in one check, below its key.
fn probe(probe: Probe<'_>) -> Vec<FieldError> {
    let (key, mut faults) = match probe {
        Probe::Tcp(tcp) => ("/tcp", Vec::from_iter(port("/port", tcp.port))),
        Probe::Http(http) => ("/http", http.validate()),
        Probe::Exec(exec) => ("/exec", exec.validate()),
        Probe::Listen(listen) => ("/listen", Vec::from_iter(port("/port", listen.port))),
        Probe::Service(service) => return Vec::from_iter(name("/service/name", &service.name)),
    };
    faults.extend(probe.restarts().and_then(|service| name("/restart", service)));
    prefix_pointers(key, faults)
}

/// Returns an error if the text cannot be the name of a service. Patterns such as `*` are no names.
fn name(pointer: &str, name: &str) -> Option<FieldError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte);
    let sound = (1..=SERVICE_LENGTH_MAX).contains(&name.len())
        && !name.starts_with(['-', '.'])
        && name.bytes().all(allowed);
    let detail = format!("`{}` is not the name of a service", truncate(name));
    let hint = "write it as `scrapctl services GRAIN` shows it, such as `postfix.service`";
    (!sound).then(|| FieldError::new(pointer, detail).with_hint(hint))
}

impl Validate for ExecCheck {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults = arguments("/command", &self.command);
        if self.command.is_empty() {
            let fault = FieldError::new("/command", "a check needs a program");
            faults.push(fault.with_hint("write it as a list: [/usr/bin/doveadm, service, status]"));
        }
        faults
    }
}

impl Validate for HttpCheck {
    fn validate(&self) -> Vec<FieldError> {
        let mut faults: Vec<FieldError> = port("/port", self.port).into_iter().collect();
        if !self.path.starts_with('/') {
            let fault = FieldError::new(
                "/path",
                format!("the path `{}` does not begin with `/`", truncate(&self.path)),
            );
            faults.push(fault.with_hint(format!("write `/{}`", truncate(&self.path))));
        }
        if self.path.len() > PATH_LENGTH_MAX
            || !self.path.bytes().all(|byte| byte.is_ascii_graphic())
        {
            let detail = format!(
                "the path must be at most {PATH_LENGTH_MAX} printable ASCII characters without spaces"
            );
            faults
                .push(FieldError::new("/path", detail).with_hint("write other characters as %XX"));
        }
        faults
    }
}

pub(super) fn port(pointer: &str, port: u16) -> Option<FieldError> {
    (port == 0)
        .then(|| FieldError::new(pointer, "port 0 does not exist").with_hint("use 1 to 65535"))
}
