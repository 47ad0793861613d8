//! Changes the environment of a grain that is created from another one.

use std::collections::BTreeMap;

use super::{GrainSpec, Health};
use crate::problem::FieldError;

impl GrainSpec {
    /// Sets environment variables. If a health check uses the port that one of them contained, it uses the new port.
    /// Otherwise it would check the grain from which this one was created.
    ///
    /// # Errors
    /// If a volume is to get variables.
    pub fn change_env(&mut self, changes: BTreeMap<String, String>) -> Result<(), FieldError> {
        let Some(program) = self.program_mut() else {
            let error = FieldError::new("/env", "a volume has no program that reads variables");
            return if changes.is_empty() { Ok(()) } else { Err(error.with_hint("remove them")) };
        };
        let mut new_ports = BTreeMap::new();
        for (key, value) in changes {
            let new = port(&value);
            let old = program.env.insert(key, value);
            if let (Some(old), Some(new)) = (old.as_deref().and_then(port), new) {
                new_ports.entry(old).or_insert(new);
            }
        }
        for port in program.health.iter_mut().flat_map(ports) {
            let old = *port;
            *port = new_ports.get(&old).copied().unwrap_or(old);
        }
        Ok(())
    }
}

/// Returns the port in a value such as `8080` or `0.0.0.0:8080`.
fn port(value: &str) -> Option<u16> {
    value.rsplit(':').next()?.parse().ok().filter(|port| *port > 0)
}

/// Returns the ports of all checks.
fn ports(health: &mut Health) -> impl Iterator<Item = &mut u16> {
    let Health { tcp, http, listen, checks, .. } = health;
    let direct = [
        tcp.as_mut().map(|tcp| &mut tcp.port),
        http.as_mut().map(|http| &mut http.port),
        listen.as_mut().map(|listen| &mut listen.port),
    ];
    let listed = checks.iter_mut().flat_map(|check| {
        [
            check.tcp.as_mut().map(|tcp| &mut tcp.port),
            check.http.as_mut().map(|http| &mut http.port),
            check.listen.as_mut().map(|listen| &mut listen.port),
        ]
    });
    direct.into_iter().chain(listed).flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn health_checks_use_the_changed_ports() {
        let spec = json!({
            "command": ["serve"],
            "env": {"PORT": "8080", "ADMIN": "127.0.0.1:8081", "WORKERS": "4"},
            "health": {
                "http": {"port": 8080},
                "checks": [{"listen": {"port": 8081}}, {"tcp": {"port": 9000}}],
            },
        });
        for (changes, expected) in [
            (json!({"PORT": "8090"}), [8090_u16, 8081, 9000]),
            (json!({"PORT": "8081", "ADMIN": "127.0.0.1:8080"}), [8081, 8080, 9000]),
            (json!({"PORT": "none", "NEW": "8080", "WORKERS": "8"}), [8080, 8081, 9000]),
        ] {
            let mut spec: GrainSpec = serde_json::from_value(spec.clone()).unwrap();
            spec.change_env(serde_json::from_value(changes.clone()).unwrap()).unwrap();
            let found: Vec<u16> = spec
                .program_mut()
                .unwrap()
                .health
                .iter_mut()
                .flat_map(ports)
                .map(|port| *port)
                .collect();
            assert_eq!(found, expected, "{changes}");
        }
    }

    #[test]
    fn volume_gets_no_variables() {
        let mut spec: GrainSpec = serde_json::from_value(json!({"template": "VOLUME"})).unwrap();
        spec.change_env(BTreeMap::new()).unwrap();
        let error = spec.change_env([("PORT".to_owned(), "80".to_owned())].into()).unwrap_err();
        assert_eq!(error.pointer, "/env");
    }
}
