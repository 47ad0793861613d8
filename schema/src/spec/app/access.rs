//! Limits an earlier version of an application to the access that its grain has today.
//!
//! **Invariant:** the result has no port, secret, device, capability or shared path that the present spec denies to
//! the same service.
//!
//! **Never:** take an `ingress` rule from the earlier version.

use std::collections::BTreeSet;

use super::version::published;
use super::{App, MountKind, PublishedPort, Service, Version, default_health, named_secrets};
use crate::spec::{GrainSpec, Ingress, Protocol};

/// Descriptions of what an earlier version does not get back, such as `port 8080`.
pub type Withheld = BTreeSet<String>;

impl Version {
    /// Returns this version without the access that `present` does not grant.
    #[must_use]
    pub fn within(&self, present: &GrainSpec) -> (Self, Withheld) {
        let (mut version, mut withheld) = self.without_removed_volumes(present);
        let Some(app) = present.app() else { return (version, withheld) };
        let program = present.program();
        let named = named_secrets(&app.services);
        for (name, service) in &mut version.services {
            // A service that was renamed or removed can have what any other one has.
            let peers = match app.services.get(name) {
                Some(same) => vec![same],
                None => app.services.values().collect(),
            };
            let secrets = service.secrets.extract_if(.., |secret| {
                let is_own = peers.iter().any(|it| it.secrets.contains(secret));
                !program.secrets.contains(secret) || named.contains(secret) && !is_own
            });
            withheld.extend(secrets.map(|it| format!("secret {it}")));
            for port in std::mem::take(&mut service.ports) {
                let granted = granted_port(port, &peers, (&self.ingress, &program.ingress));
                withheld
                    .extend((granted != Some(port.port)).then(|| format!("port {}", port.port)));
                service
                    .ports
                    .extend(granted.map(|granted| PublishedPort { port: granted, ..port }));
            }
            limit_privileges(service, &peers, &mut withheld);
        }
        version.keep_isolation(app, &mut withheld);
        let mut ports = BTreeSet::new();
        for service in version.services.values_mut() {
            service.ports.retain(|it| ports.insert((it.protocol, it.port)));
        }
        let unserved = &published(&app.services) - &ports;
        version.ingress.clone_from(&program.ingress);
        version
            .ingress
            .retain(|it| it.port.is_none_or(|port| !unserved.contains(&(it.protocol, port))));
        if ports != published(&self.services) {
            // Its own check can name a port that stays closed.
            version.health = Some(default_health());
        }
        (version, withheld)
    }

    /// Returns this version without the mounts of volumes and directories that `present` does not list.
    #[must_use]
    pub fn without_removed_volumes(&self, present: &GrainSpec) -> (Self, Withheld) {
        let (mut version, mut withheld) = (self.clone(), Withheld::new());
        let listed = &present.program().volumes;
        for service in version.services.values_mut() {
            let removed = service.mounts.extract_if(.., |mount| {
                mount.kind == MountKind::Shared
                    && !listed.iter().any(|it| is_below(&mount.source, it.source()))
            });
            withheld.extend(removed.map(|it| format!("volume {}", it.source)));
        }
        (version, withheld)
    }

    /// Keeps the present networks if they isolate a service more than those of this version do.
    fn keep_isolation(&mut self, present: &App, withheld: &mut Withheld) {
        let earlier = App { networks: self.networks.clone(), ..App::default() };
        let is_freed = |(name, service): (&String, &Service)| {
            let now = present.services.get(name).and_then(|it| isolation(present, it));
            now.is_some() && now != isolation(&earlier, service)
        };
        if !self.services.iter().any(is_freed) {
            return;
        }
        withheld.insert("its earlier networks".to_owned());
        self.networks.extend(present.networks.clone());
        self.subnet = present.subnet.or(self.subnet);
        let names: Vec<String> = self.services.keys().map(|it| format!("service:{it}")).collect();
        for (name, service) in &mut self.services {
            let Some(same) = present.services.get(name) else { continue };
            (service.network, service.ports) = (same.network.clone(), same.ports.clone());
            let is_missing =
                |mode: &&mut String| mode.starts_with("service:") && !names.contains(mode);
            if let Some(mode) = service.network.mode.as_mut().filter(is_missing) {
                "none".clone_into(mode);
            }
        }
    }
}

/// Returns what keeps a service from connecting to the outside directly: its mode, or `internal` for its networks.
fn isolation<'a>(app: &App, service: &'a Service) -> Option<&'a str> {
    let joined = &service.network.networks;
    let is_internal = |name| app.networks.get(name).is_some_and(|it| it.internal);
    let internal = (!joined.is_empty() && joined.keys().all(is_internal)).then_some("internal");
    service.network.mode.as_deref().filter(|mode| *mode != "grain").or(internal)
}

/// Returns the port of the grain that takes the place of an earlier one: the same port, one with the same target, or
/// the one that has its host name now.
fn granted_port(
    earlier: PublishedPort,
    peers: &[&Service],
    (earlier_rules, rules): (&[Ingress], &[Ingress]),
) -> Option<u16> {
    let has_its_host = |port: u16| {
        let named =
            earlier_rules.iter().filter(|it| it.host.is_some() && it.port == Some(earlier.port));
        let mut now = named.flat_map(|old| rules.iter().filter(|it| it.host == old.host));
        earlier.protocol == Protocol::Tcp && now.any(|it| it.port == Some(port))
    };
    if peers.iter().any(|it| it.network.mode.as_deref() == Some("grain")) {
        // Only `ingress` limits the ports of such a service.
        return Some(earlier.port);
    }
    let all = peers.iter().flat_map(|it| &it.ports).filter(|it| it.protocol == earlier.protocol);
    let same = all.clone().find(|it| it.port == earlier.port);
    let moved = || all.clone().find(|it| it.target == earlier.target || has_its_host(it.port));
    same.or_else(moved).map(|it| it.port)
}

/// Limits the shared paths, the devices and the capabilities of a service to those of `peers`.
fn limit_privileges(service: &mut Service, peers: &[&Service], withheld: &mut Withheld) {
    service.mounts.retain_mut(|mount| {
        if mount.kind != MountKind::Shared {
            return true;
        }
        let shared =
            peers.iter().flat_map(|it| &it.mounts).filter(|it| it.kind == MountKind::Shared);
        let covering = shared.filter(|it| is_below(&mount.source, &it.source));
        let read_only = covering.map(|it| it.read_only).min();
        mount.read_only |= read_only == Some(true);
        withheld.extend(read_only.is_none().then(|| format!("volume {}", mount.source)));
        read_only.is_some()
    });
    let devices =
        service.devices.extract_if(.., |it| !peers.iter().any(|peer| peer.devices.contains(it)));
    withheld.extend(devices.map(|it| format!("device {it}")));
    if let [same] = peers {
        // A device that no service names would go to all of them.
        service.devices.clone_from(&same.devices);
    }
    let granted = peers.iter().flat_map(|it| &it.process.cap_add);
    let capabilities = service
        .process
        .cap_add
        .extract_if(.., |own| !granted.clone().any(|it| it == own || it == "ALL"));
    withheld.extend(capabilities.map(|it| format!("capability {it}")));
}

/// Returns whether a path is `parent` or inside it.
fn is_below(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
