//! Translates the top level of a project, and the relations between its services.
//!
//! **Invariant:** each fault that the validation finds in the application becomes an error with a line.

use std::collections::BTreeMap;

use scrap_schema::spec::app::{Dependency, RestartPolicy, Service};
use scrap_schema::strict::Validate;
use serde_json::{Map, Value as Json};

use crate::Reader;
use crate::yaml::{Node, Value};

/// Services by name.
pub(crate) type Services<'n> = BTreeMap<&'n str, &'n Node>;

const FILE_KEYS: &str =
    "file environment content external name labels driver driver_opts template_driver";
/// The top-level sections with the keys of their definitions.
const SECTIONS: [(&str, &str); 4] = [
    ("volumes", "driver driver_opts external labels name"),
    (
        "networks",
        "attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name",
    ),
    ("secrets", FILE_KEYS),
    ("configs", FILE_KEYS),
];
/// Parts of pointers into a service, with the keys from which they come.
const ORIGINS: [(&str, &str); 8] = [
    ("dependsOn", "depends_on"),
    ("env", "environment"),
    ("mounts", "volumes"),
    ("network/hosts", "extra_hosts"),
    ("network/mode", "network_mode"),
    ("network/networks", "networks"),
    ("network/sysctls", "sysctls"),
    ("ports", "ports"),
];
/// Limit of the services that are translated. The validation has a lower one.
const SERVICES_MAX: usize = 65;

impl Reader<'_> {
    /// Fills the application and its private values. Returns the rest of the block `x-scrap`.
    pub(crate) fn project(&mut self, root: &Node) -> Map<String, Json> {
        self.check_keys(
            root,
            "name version include services jobs volumes networks secrets configs models",
        );
        self.unused(root, "", "version models");
        for (section, keys) in SECTIONS {
            for (_, definition) in self.entries(root, section) {
                self.check_keys(definition, keys);
            }
        }
        self.read_shared(root);
        self.check_jobs(root);
        self.find_built_images(root);
        let services = self.active_services(root);
        for (name, node) in &services {
            self.state.service = (*name).to_owned();
            let service = self.service(root, node, &services);
            self.state.app.services.insert((*name).to_owned(), service);
        }
        for (name, node) in &services {
            self.state.service = (*name).to_owned();
            self.relations(root, node, &services);
        }
        self.publish_ports();
        self.routes(&services);
        for (name, node) in &services {
            self.state.service = (*name).to_owned();
            self.restart(node);
            self.choose_ipv6(root, node);
        }
        self.state.service.clear();
        self.check_networks(root);
        self.finish_shared(root);
        self.fill_folders(root);
        self.require_variables();
        self.validate(root, &services);
        let with_several = [
            "a change also restarts the services that depend on it, and those with volumes except databases",
            "DNS also resolves stopped services, and a reverse lookup returns the name of the service",
        ];
        for notice in with_several.into_iter().filter(|_| services.len() > 1) {
            self.note(&Node::at(&root.source, 0), notice, "");
        }
        if root.get("x-scrap").and_then(|it| it.get("egress")).is_none() {
            let hint = "to allow it, add `x-scrap: {egress: [{to: any}]}`";
            let message = "by default, services reach the internet but not the local network";
            self.note(&Node::at(&root.source, 0), message, hint);
        }
        self.check_discovery(root);
        let extension = self
            .entries(root, "x-scrap")
            .into_iter()
            .filter(|it| !["volumes", "devices"].contains(&it.0));
        extension.map(|(key, node)| (key.to_owned(), json(node))).collect()
    }

    fn check_discovery(&mut self, root: &Node) {
        let mut networks = ["network", "secondNetwork"].into_iter();
        let found = networks.find_map(|key| root.get("x-scrap")?.get(key)?.get("discovery"));
        let mut services = self.state.app.services.values();
        if let Some(at) =
            found.filter(|_| !services.any(|it| it.network.mode.as_deref() == Some("grain")))
        {
            let hint = "add `network_mode: host` to the service that needs it";
            self.note(at, "`discovery` reaches no service", hint);
        }
    }

    /// Returns whether a service or a job has no profile, or a selected one.
    fn is_selected(&mut self, node: &Node) -> bool {
        let selected = self.variable("COMPOSE_PROFILES").unwrap_or_default();
        let is_selected =
            |name: &str| selected.split(',').any(|it| [name, "*"].contains(&it.trim()));
        let profiles = self.strings(node, "profiles");
        profiles.is_empty() || profiles.iter().any(|(name, _)| is_selected(name))
    }

    /// Leaves the jobs out, as `docker compose up` does. It also refuses those with a schedule.
    fn check_jobs(&mut self, root: &Node) {
        for (name, job) in self.entries(root, "jobs") {
            let schedule = job.get("triggers").and_then(|it| it.get("schedule"));
            if let Some(at) = schedule.filter(|_| self.is_selected(job)) {
                let message = format!("SCRAP cannot run the job `{name}` on a schedule");
                self.refuse(at, &message, "make it a service that waits between its runs");
            } else {
                let hint =
                    "run a command with `scrapctl compose run GRAIN --service SERVICE -- COMMAND`";
                self.note_item(job, "these jobs are left out", name, hint);
            }
        }
    }

    fn active_services<'n>(&mut self, root: &'n Node) -> Services<'n> {
        let mut active = Services::new();
        for (name, node) in self.entries(root, "services") {
            self.state.service = name.to_owned();
            let replicas = node.get("scale").or_else(|| node.get("deploy")?.get("replicas"));
            if !self.is_selected(node) {
                let hint = "select profiles with `COMPOSE_PROFILES` in `.env`";
                self.note(node, "left out, because no profile of it is selected", hint);
                continue;
            }
            match (self.integer(replicas), replicas) {
                (Some(0), Some(at)) => {
                    self.note(at, "left out, because it has 0 replicas", "");
                    self.state.idle.insert(name.to_owned());
                    continue;
                }
                (Some(count), Some(at)) if count != 1 => {
                    let hint = "remove the number, or write a service for each replica";
                    self.refuse(at, "a service runs only once in a grain", hint);
                }
                _ => (),
            }
            active.extend((active.len() < SERVICES_MAX).then_some((name, node)));
        }
        active
    }

    /// Returns the translation of the present service.
    pub(crate) fn own(&mut self) -> &mut Service {
        self.state.app.services.entry(self.state.service.clone()).or_default()
    }

    /// Adds a dependency of the present service. Returns whether the other service runs.
    fn depend(&mut self, root: &Node, at: &Node, other: &str, state: Dependency) -> bool {
        let runs = self.state.app.services.contains_key(other);
        if runs {
            self.own().depends_on.entry(other.to_owned()).or_insert(state);
        } else if !self.state.idle.contains(other)
            && self.declared(root, "services", other, at).is_some()
        {
            let hint = "select its profile with `COMPOSE_PROFILES`, or add `required: false`";
            self.refuse(at, &format!("needs the service `{other}`, which is left out"), hint);
        }
        runs
    }

    fn relations(&mut self, root: &Node, node: &Node, services: &Services) {
        for (other, entry) in self.entries(node, "depends_on") {
            self.check_keys(entry, "condition required restart");
            let state =
                self.parsed(entry.get("condition"), ("a condition", "service_healthy"), |it| {
                    match it {
                        "service_started" => Some(Dependency::Started),
                        "service_healthy" => Some(Dependency::Healthy),
                        "service_completed_successfully" => Some(Dependency::Completed),
                        _ => None,
                    }
                });
            if self.is_on(entry, "restart") {
                self.unused(entry, "depends_on.", "restart");
            }
            if self.flag(entry, "required") == Some(false) {
                if !services.contains_key(other) {
                    continue;
                }
                self.note(entry, "waits for optional dependencies as for required ones", "");
            }
            self.depend(root, entry, other, state.unwrap_or(Dependency::Started));
        }
        for (link, at) in self.strings(node, "links") {
            let (other, alias) = link.split_once(':').unwrap_or((&link, &link));
            self.depend(root, at, other, Dependency::Started);
            if let Some(service) = self.state.app.services.get_mut(other)
                && alias != other
                && !service.network.aliases.iter().any(|it| it == alias)
            {
                service.network.aliases.push(alias.to_owned());
            }
        }
        let mode = self.own().network.mode.clone().unwrap_or_default();
        if let Some((other, at)) = mode.strip_prefix("service:").zip(node.get("network_mode"))
            && !self.depend(root, at, other, Dependency::Started)
        {
            self.own().network.mode = None;
        }
        for (text, at) in self.strings(node, "volumes_from") {
            let (other, access) = text.split_once(':').unwrap_or((&text, "rw"));
            self.depend(root, at, other, Dependency::Started);
            let message = "`volumes_from` shares no volumes that only an image declares";
            let hint = format!("name them in `volumes` of the service `{other}`");
            // Such a service often makes backups, which would be empty.
            match services
                .get(other)
                .is_some_and(|it| it.get("volumes").or(it.get("volumes_from")).is_none())
            {
                true => self.refuse(at, message, &hint),
                false => self.note(at, message, &hint),
            }
            self.share_volumes(other, access == "ro");
        }
    }

    fn restart(&mut self, node: &Node) {
        let name = &self.state.service;
        let awaits = |it: &Service| it.depends_on.get(name) == Some(&Dependency::Completed);
        let is_awaited = self.state.app.services.values().any(awaits);
        let policy =
            self.block(node, "deploy.restart_policy", "condition", "delay max_attempts window");
        let at = policy.and_then(|it| it.get("condition")).or(node.get("restart"));
        let written = self.parsed(at, ("a restart policy", "unless-stopped"), |it| match it {
            "no" | "none" | "false" => Some(RestartPolicy::Never),
            "always" | "unless-stopped" | "any" => Some(RestartPolicy::Always),
            _ => (it.split(':').next() == Some("on-failure")).then_some(RestartPolicy::OnFailure),
        });
        let at = at.unwrap_or(node);
        if self.string(node, "restart").is_some_and(|text| text.contains(':')) {
            self.note(at, "the number of restarts has no limit", "");
        }
        self.own().restart = match (written, is_awaited) {
            (Some(RestartPolicy::Always), true) => {
                self.note(at, "restarts only after a failure, because others wait for its end", "");
                RestartPolicy::OnFailure
            }
            (Some(policy), _) => policy,
            (None, true) => RestartPolicy::Never,
            (None, false) => {
                self.note(at, "restarts after a failure", "`restart: \"no\"` prevents this");
                RestartPolicy::OnFailure
            }
        };
        let own = self.own();
        let has_check = own.health.iter().flat_map(|it| &it.command).any(|it| !it.is_empty());
        if has_check && own.restart != RestartPolicy::Never {
            let at = node.get("healthcheck").unwrap_or(node);
            let message = "restarts if it has been healthy and becomes unhealthy";
            self.note(at, message, "raise `retries` to delay this");
        }
    }

    fn validate(&mut self, root: &Node, services: &Services) {
        for fault in self.state.app.validate() {
            let inner = fault.pointer.strip_prefix("/services/").and_then(|it| it.split_once('/'));
            let (name, field) = inner.unwrap_or_default();
            let key = ORIGINS.iter().find(|(start, _)| field.starts_with(start));
            let service = services.get(name).copied().or(root.get("services")).unwrap_or(root);
            let at = key.and_then(|(_, key)| service.get(key)).unwrap_or(service);
            let general = if name.is_empty() {
                "check the key `services`"
            } else {
                "correct it, or remove it"
            };
            let hint = fault.hint.as_deref().unwrap_or(general);
            self.state.errors.add(at, name, &fault.detail, hint);
        }
    }
}

/// Converts a node. A scalar without quotes gets its type after its variables were replaced.
pub(crate) fn json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Scalar(text) => match serde_json::from_str(&text.plain()) {
            Ok(typed @ (Json::Bool(_) | Json::Number(_))) if !node.quoted => typed,
            _ => text.plain().into(),
        },
        Value::List(items) => items.iter().map(json).collect(),
        Value::Map(_) => node.entries().map(|(key, node)| (key, json(node))).collect(),
    }
}
