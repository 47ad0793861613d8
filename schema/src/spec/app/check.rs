//! Validates applications. Names and paths of a valid one can be used in file names and configurations as they are.

use std::collections::BTreeSet;

use super::{App, Dependency, MountKind, RestartPolicy, Service, ServiceMount};
use crate::image::{Digest, ImageReference};
use crate::spec::{Cidr, Protocol};
use crate::strict::{Faults, Validate, truncate};

const SERVICES_MAX: usize = 64;
const NETWORKS_MAX: usize = 32;
/// Limit of the serialized form, because every node keeps it in memory.
const BYTES_MAX: usize = 256 << 10;
const NAME_RULE: &str =
    "use 1 to 63 letters, digits, `_`, `.` and `-`, and begin with a letter or a digit";

/// Returns whether a text can be the name of a service or of a host.
#[must_use]
pub fn is_service_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    name.len() <= 63
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(is_plain)
}

/// Returns whether a path is relative and stays below its start.
#[must_use]
pub fn is_volume_path(path: &str) -> bool {
    let is_part = |part: &str| !["", ".", ".."].contains(&part) && part.len() <= 255;
    path.len() <= 1024 && !path.chars().any(char::is_control) && path.split('/').all(is_part)
}

/// Returns whether a text can be an entry of the `options` of a mount.
#[must_use]
pub fn is_tmpfs_option(option: &str) -> bool {
    let is_number = |text: &str, radix| {
        text.bytes().all(|it| it.is_ascii_digit()) && u32::from_str_radix(text, radix).is_ok()
    };
    match option.split_once('=') {
        Some(("mode", mode)) => is_number(mode, 8),
        Some(("uid" | "gid", id)) => is_number(id, 10),
        Some(_) => false,
        None => option == "noexec",
    }
}

impl Validate for App {
    fn find_faults(&self, faults: &mut Faults) {
        if !(1..=SERVICES_MAX).contains(&self.services.len()) {
            let detail = format!("an application has 1 to {SERVICES_MAX} services");
            return faults.add("/services", detail);
        }
        let json = serde_json::to_string(self).unwrap_or_default();
        if json.len() > BYTES_MAX || json.contains("\\u0000") {
            let detail = "the application is larger than 256 KiB, or contains a NUL character";
            faults.add("", detail);
        }
        let mut published = BTreeSet::new();
        for (name, service) in &self.services {
            if !is_service_name(name) || name == super::ALL_SERVICES {
                let detail = format!("`{}` is not a name for a service", truncate(name));
                faults.add_with_hint("/services", detail, NAME_RULE);
                continue;
            }
            faults.part_with(&format!("/services/{name}"), |own| {
                service.find_faults(own);
                self.relations(name, service, own);
                for it in &service.ports {
                    let detail = format!("port {} is published twice", it.port);
                    let hint = "give each service another port of the grain";
                    let is_first = published.insert((it.port, it.protocol));
                    own.require(is_first, "/ports", &detail, hint);
                }
            });
        }
        self.network_faults(faults);
        if !self.incoming.iter().flat_map(|it| &it.paths).all(|it| is_volume_path(it)) {
            let detail = "a path is not below `/volumes`";
            faults.add_with_hint("/incoming/paths", detail, "only `scrapctl` writes this block");
        }
        if let Some(after) = &self.other_architectures.after
            && (after.command.is_empty() || !self.services.contains_key(&after.service))
        {
            let detail = "the command is empty, or its service does not exist";
            let hint = "write it as {service: db, command: [reindexdb, --all, -U, postgres]}";
            faults.add_with_hint("/otherArchitectures/after", detail, hint);
        }
    }
}

impl App {
    /// Returns the names of the services in an order in which they can start. Leaves out those that wait in a circle, or
    /// for a service that does not exist.
    #[must_use]
    pub fn start_order(&self) -> Vec<&str> {
        let mut order: Vec<&str> = Vec::new();
        while let Some((name, _)) = self.services.iter().find(|(name, service)| {
            !order.contains(&name.as_str())
                && service.depends_on.keys().all(|other| order.contains(&other.as_str()))
        }) {
            order.push(name);
        }
        order
    }

    fn relations(&self, name: &str, service: &Service, faults: &mut Faults) {
        let mut can_all_be_met = true;
        for (other, state) in &service.depends_on {
            let (detail, hint) = match (self.services.get(other).map(|it| it.restart), state) {
                (None, _) => (
                    format!("there is no service `{}`", truncate(other)),
                    "add it, or remove the dependency",
                ),
                (Some(RestartPolicy::Always), Dependency::Completed) => (
                    format!("service `{other}` never completes, because it always restarts"),
                    "give it `restart: on-failure`",
                ),
                (Some(_), _) => continue,
            };
            faults.add_with_hint("/dependsOn", detail, hint);
            can_all_be_met = false;
        }
        if can_all_be_met && !self.start_order().contains(&name) {
            let detail = format!("service `{name}` waits for services that never start");
            faults.add_with_hint("/dependsOn", detail, "remove a dependency of the circle");
        }
        let has_own_network =
            |other: &str| self.services.get(other).is_some_and(|it| it.network.mode.is_none());
        if let Some(mode) = service.network.mode.as_deref()
            && !["grain", "none"].contains(&mode)
            && !mode.strip_prefix("service:").is_some_and(has_own_network)
        {
            let detail = format!("`{}` is not a mode of the network", truncate(mode));
            let hint = "write `grain`, `none`, or `service:` and a service that has no mode";
            faults.add_with_hint("/network/mode", detail, hint);
        }
        if let Some(address) = service.network.address
            && !self.subnet.is_some_and(|subnet| subnet.contains(address.into()))
        {
            let detail = format!("{address} is not in the `subnet` of the application");
            faults.add_with_hint("/network/address", detail, "set `subnet`, or remove the address");
        }
        for (name, attachment) in &service.network.networks {
            let Some(network) = self.networks.get(name) else {
                let detail = format!("there is no network `{}`", truncate(name));
                faults.add_with_hint("/network/networks", detail, "add it to `networks` of `app`");
                continue;
            };
            if let Some(address) = attachment.address
                && !network.subnet.is_some_and(|subnet| subnet.contains(address.into()))
            {
                let detail = format!("{address} is not in the `subnet` of network `{name}`");
                let hint = "set its `subnet`, or remove the address";
                faults.add_with_hint("/network/networks", detail, hint);
            }
        }
    }

    fn network_faults(&self, faults: &mut Faults) {
        if self.networks.len() > NETWORKS_MAX {
            let detail = format!("an application has at most {NETWORKS_MAX} networks");
            faults.add_with_hint("/networks", detail, "let services share a network");
        }
        let mut subnets = Vec::from_iter(self.subnet);
        for (name, network) in &self.networks {
            if !is_service_name(name) {
                let detail = format!("`{}` is not a name for a network", truncate(name));
                faults.add_with_hint("/networks", detail, NAME_RULE);
            }
            let Some(subnet) = network.subnet else { continue };
            let overlaps =
                |other: &Cidr| other.contains(subnet.address()) || subnet.contains(other.address());
            if !subnet.address().is_ipv4() || subnets.iter().any(overlaps) {
                let detail = format!("{subnet} is not an IPv4 subnet, or overlaps another one");
                faults.add_with_hint("/networks", detail, "choose another `subnet`, or remove it");
            }
            subnets.push(subnet);
        }
    }
}

impl Validate for Service {
    fn find_faults(&self, faults: &mut Faults) {
        if let Err(error) = self.image.parse::<ImageReference>() {
            let hint = "write for example `docker.io/library/redis:7`";
            faults.add_with_hint("/image", error.to_string(), hint);
        }
        if let Some(Err(error)) = self.digest.as_deref().map(str::parse::<Digest>) {
            faults.add_with_hint("/digest", error.to_string(), "remove it, and scrapctl adds it");
        }
        for name in self.env.keys().filter(|name| name.is_empty() || name.contains('=')) {
            let detail = format!("`{}` is not a name for a variable", truncate(name));
            faults.add("/env", detail);
        }
        if self.process.umask.is_some_and(|it| it > 0o777) {
            let hint = "write for example `0027` in a compose file, which is 23";
            faults.add_with_hint("/process/umask", "`umask` is at most 0777 in octal", hint);
        }
        faults.part("/mounts", &self.mounts);
        let is_transport = |protocol| matches!(protocol, Protocol::Tcp | Protocol::Udp);
        if self.ports.iter().any(|it| it.port == 0 || it.target == 0 || !is_transport(it.protocol))
        {
            faults.add("/ports", "a port is 1 to 65535, with `tcp` or `udp`");
        }
        let network = &self.network;
        let names = network.hostname.iter().chain(&network.aliases).chain(network.hosts.keys());
        let names = names.chain(network.networks.values().flat_map(|it| &it.aliases));
        for name in names.filter(|name| !is_service_name(name)) {
            let detail = format!("`{}` is not a host name", truncate(name));
            faults.add_with_hint("/network", detail, NAME_RULE);
        }
        let is_address =
            |text: &&String| *text == "host-gateway" || text.parse::<std::net::IpAddr>().is_ok();
        for text in network.hosts.values().filter(|text| !is_address(text)) {
            faults.add("/network/hosts", format!("`{}` is not an address", truncate(text)));
        }
        let is_of_network =
            |name: &&String| name.starts_with("net.") && is_volume_path(&name.replace('.', "/"));
        for name in network.sysctls.keys().filter(|name| !is_of_network(name)) {
            let detail = format!("a service cannot set `{}`", truncate(name));
            faults.add_with_hint("/network/sysctls", detail, "set it on the nodes");
        }
    }
}

impl Validate for ServiceMount {
    fn find_faults(&self, faults: &mut Faults) {
        if !self.target.strip_prefix('/').is_some_and(is_volume_path) {
            let detail = format!("`{}` is not a place for a mount", truncate(&self.target));
            let hint = "write an absolute path without `..`, such as `/data`";
            faults.add_with_hint("/target", detail, hint);
        }
        let has_source = !matches!(self.kind, MountKind::Tmpfs | MountKind::TimeZone);
        if has_source && !is_volume_path(&self.source) {
            let detail = format!("`{}` is not the source of a mount", truncate(&self.source));
            let hint = "write a relative path without `..`, such as `data`";
            faults.add_with_hint("/source", detail, hint);
        }
        for option in self.options.iter().filter(|it| !is_tmpfs_option(it)) {
            let detail = format!("`{}` is not an option of a `tmpfs`", truncate(option));
            let hint = "write `noexec`, `mode=OCTAL`, `uid=NUMBER` or `gid=NUMBER`";
            faults.add_with_hint("/options", detail, hint);
        }
    }
}
