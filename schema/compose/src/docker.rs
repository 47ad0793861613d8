//! Reads the output of `docker inspect`, and finds the place in a grain for the data of each container.
//!
//! **Invariant:** each mount with data is copied exactly once, has a notice, or is refused.

use std::collections::BTreeMap;
use std::path::Path;

use scrap_schema::spec::app::{
    App, MountKind, Service, ServiceMount, image_volume, is_hashed_copy,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::bound::EXCHANGE;
use crate::mounts::{IMPORT, is_of_system};
use crate::network::is_container_name;
use crate::{Project, Remark};

mod describe;

pub use describe::describe;

const UP_TO_DATE: &str =
    "correct the compose file or `.env`, or run `docker compose up -d --remove-orphans` first";

/// A container. Its settings are untyped, because Docker writes `null` or omits them depending on its version.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    /// Its id.
    pub id: String,
    name: String,
    /// The id of its image.
    pub image: String,
    /// Its volumes and binds.
    pub mounts: Vec<Mount>,
    state: Value,
    config: Value,
    host_config: Value,
    network_settings: Value,
    /// The object `Config` of its image. The caller adds it.
    #[serde(skip)]
    pub defaults: Value,
}

/// A volume or a bind of a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    #[serde(rename = "Type")]
    kind: String,
    /// The name of a volume.
    pub name: Option<String>,
    /// The path on the host. The caller empties it for a volume that is only mounted while a container runs.
    pub source: String,
    /// The path in the container.
    pub destination: String,
    /// Whether the container can write to it.
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

impl Mount {
    /// Returns whether it has files of the application.
    #[must_use]
    pub fn has_data(&self) -> bool {
        let is_socket = self.source.ends_with(".sock");
        self.kind == "volume" || self.kind == "bind" && !is_of_system(&self.source) && !is_socket
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

impl Container {
    /// Returns its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Returns a label of Docker Compose, such as `project`.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        let labels = &self.config["Labels"];
        // A container of `docker run` inherits some labels from an image that Compose has built.
        labels.get("com.docker.compose.config-hash")?;
        labels[format!("com.docker.compose.{key}")].as_str().filter(|it| !it.is_empty())
    }

    /// Returns the name of its project, or its own name if it has none.
    #[must_use]
    pub fn project(&self) -> &str {
        self.label("project").unwrap_or(self.name())
    }

    /// Returns the name of its service, or its own name if it has none.
    #[must_use]
    pub fn service(&self) -> &str {
        self.label("service").filter(|_| !self.is_one_off()).unwrap_or(self.name())
    }

    /// Returns whether `docker compose run` has created it.
    #[must_use]
    pub fn is_one_off(&self) -> bool {
        self.label("oneoff") == Some("True")
    }

    /// Returns whether it runs, is paused, or is about to restart.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state["Running"] == true
    }

    /// Returns its first process, if it has one.
    #[must_use]
    pub fn pid(&self) -> Option<u64> {
        self.state["Pid"].as_u64().filter(|it| *it > 0)
    }

    /// Returns a text that changes with each start.
    #[must_use]
    pub fn last_start(&self) -> String {
        format!("{} {}", self.id, self.state["StartedAt"])
    }

    /// Returns whether it was killed.
    #[must_use]
    pub fn was_killed(&self) -> bool {
        self.state["ExitCode"] == 137
    }

    /// Returns its restart policy, as `docker update --restart` takes it.
    #[must_use]
    pub fn restart(&self) -> String {
        let policy = &self.host_config["RestartPolicy"];
        let name = policy["Name"].as_str().filter(|it| !it.is_empty()).unwrap_or("no");
        let count = policy["MaximumRetryCount"].as_u64().filter(|it| *it > 0);
        count.map_or_else(|| name.to_owned(), |count| format!("{name}:{count}"))
    }

    /// Returns the networks in which other containers find it by name.
    pub fn networks(&self) -> impl Iterator<Item = &str> {
        let all = entries(&self.network_settings["Networks"]).map(|it| it.0.as_str());
        all.filter(|it| !["bridge", "host", "none"].contains(it))
    }

    /// Returns the paths on the host that have its data.
    pub fn data_paths(&self) -> impl Iterator<Item = &Path> {
        let mounts = self.mounts.iter().filter(|it| it.has_data() && !it.source.is_empty());
        mounts.map(|it| Path::new(&it.source))
    }

    /// Returns the name of its image, as it was started.
    #[must_use]
    pub fn image_name(&self) -> &str {
        self.config["Image"].as_str().unwrap_or_default()
    }

    /// Returns a name for an image that no registry has.
    fn local_image(&self) -> String {
        format!("localhost/{}:latest", self.name().to_lowercase().replace(['_', '.'], "-"))
    }

    fn remark(&self, message: impl Into<String>, hint: &str) -> Remark {
        Remark::about(format!("container {}", self.name()), message, hint)
    }
}

/// Returns the application that a project replaces in an import. It gives an image to each service with only `build`.
#[must_use]
pub fn built_images(containers: &[Container]) -> App {
    let service = |it: &Container| Service { image: it.local_image(), ..Service::default() };
    let services = containers.iter().map(|it| (it.service().to_owned(), service(it))).collect();
    App { services, ..App::default() }
}

impl Project {
    /// Compares the project with its containers. Returns the path on the host for each place below `/volumes`. Adds the
    /// differences to `notices`, and those that would lose data to `missing`.
    pub fn take_over(&mut self, containers: &[Container]) -> BTreeMap<String, String> {
        let is_about_data = |hint: &String| hint.starts_with(IMPORT) || hint == EXCHANGE;
        self.notices.retain(|it| !it.hint.as_ref().is_some_and(is_about_data));
        self.notices.retain(|it| it.message != crate::load::NO_COMPOSE_FILE);
        let mut paths = BTreeMap::new();
        for container in containers {
            let name = container.service();
            let Some(service) = self.app.services.get(name).cloned() else {
                let list =
                    if container.is_running() { &mut self.missing } else { &mut self.notices };
                let hint = "to import it, select its profile with `COMPOSE_PROFILES` in `.env`; otherwise stop it";
                let message = "it is not an active service of the compose file";
                list.push(container.remark(message, hint));
                continue;
            };
            if containers.iter().any(|it| it.service() == name && it.id < container.id) {
                let message = format!("service `{name}` has several containers");
                self.missing.push(container.remark(message, "scale it to 1"));
            }
            self.compare(container, &service);
            self.compare_ports(container, &service);
            self.keep_name(container);
            for mount in container.mounts.iter().filter(|it| it.has_data()) {
                let Some(place) = self.place_of(container, &service, mount) else { continue };
                let Mount { source, destination, .. } = mount;
                let is_ambiguous = |it: (&String, &String)| (*it.0 == place) != (it.1 == source);
                if source.is_empty() {
                    let message = format!("the volume at `{destination}` is on other storage");
                    self.missing.push(container.remark(message, crate::shared::SHARE));
                } else if !is_hashed_copy(&place) && paths.iter().any(is_ambiguous) {
                    let message =
                        format!("`{destination}` would not be shared with the same services");
                    let hint = "write its volume or its path in the same way in all services";
                    self.missing.push(container.remark(message, hint));
                }
                paths.insert(place, source.clone());
            }
        }
        for bound in self.bound.drain(..) {
            paths.entry(bound.source).or_insert(bound.path);
        }
        for name in self.app.services.keys() {
            if !containers.iter().any(|it| it.service() == name) {
                let message = "it has no container, so its data is unknown";
                let hint = "run `docker compose create`, or remove the service";
                self.missing.push(Remark::about(format!("service {name}"), message, hint));
            }
        }
        paths
    }

    fn compare(&mut self, container: &Container, service: &Service) {
        if container.host_config["AutoRemove"] == true {
            let message = "it was started with `--rm`, so Docker would delete it when it stops";
            let hint = "start it without `--rm`, with its data in named volumes";
            self.missing.push(container.remark(message, hint));
        }
        if !container.is_running() && container.restart() != "no" {
            self.notices.push(container.remark("it is stopped, and its service will run", ""));
        }
        let defaults: Vec<&str> = strings(&container.defaults["Env"]).collect();
        let own = strings(&container.config["Env"]).filter(|it| !defaults.contains(it));
        for (name, old) in own.filter_map(|it| it.split_once('=')) {
            let new = service.env.get(name).and_then(|it| self.private.expand(it).ok());
            let (list, what) = match new.as_deref() {
                Some(new) if new == old => continue,
                // It can be the key of the data.
                Some(_) => (&mut self.missing, "would get another value"),
                None => (&mut self.notices, "is removed"),
            };
            list.push(container.remark(format!("the variable `{name}` {what}"), UP_TO_DATE));
        }
    }

    /// Refuses to open a port that Docker has published on one address, by a variable or by its own settings.
    fn compare_ports(&mut self, container: &Container, service: &Service) {
        for it in &service.ports {
            let key = format!("{}/{}", it.target, json!(it.protocol).as_str().unwrap_or("tcp"));
            let bindings =
                container.network_settings["Ports"][&key].as_array().into_iter().flatten();
            let addresses: Vec<_> = bindings.filter_map(|it| it["HostIp"].as_str()).collect();
            if let Some(address) = addresses.first()
                && !addresses.iter().any(|it| ["", "0.0.0.0", "::"].contains(it))
                && !self.local_ports.contains(&(it.port, it.protocol))
            {
                let message = format!("port {key} is only on {address}, and would be open to all");
                let hint = "write this address before the port in `ports`";
                self.missing.push(container.remark(message, hint));
            }
        }
    }

    /// Keeps the name of a container if the grain has another name than its project. Applications store such names.
    fn keep_name(&mut self, container: &Container) {
        let (name, own) = (container.name(), container.service());
        let is_usual = name.replace('_', "-") == format!("{}-{own}-1", self.name).replace('_', "-");
        if let Some(service) = self.app.services.get_mut(own)
            && is_container_name(name, own)
            && !is_usual
        {
            let aliases = &mut service.network.aliases;
            aliases.push(name.to_owned());
            aliases.sort();
            aliases.dedup();
        }
    }

    /// Returns the place below `/volumes` that gets the files of a mount, if they are copied.
    fn place_of(
        &mut self,
        container: &Container,
        service: &Service,
        mount: &Mount,
    ) -> Option<String> {
        let target = crate::load::join("/", &mount.destination);
        let Some(own) = service.mounts.iter().find(|it| it.target == target) else {
            let mut declared = entries(&container.defaults["Volumes"]);
            if declared.any(|(path, _)| crate::load::join("/", path) == target) {
                return Some(image_volume(container.service(), &target)?.source);
            }
            let list = if mount.is_writable { &mut self.missing } else { &mut self.notices };
            let message = format!("the compose file mounts nothing at `{target}`");
            list.push(container.remark(message, UP_TO_DATE));
            return None;
        };
        let ServiceMount { kind, source, read_only, .. } = own;
        match kind {
            // Docker reports the whole volume for a mount with `subpath`.
            MountKind::Volume if !source.starts_with('_') => {
                source.split('/').next().map(Into::into)
            }
            MountKind::Volume | MountKind::Folder => Some(source.clone()),
            MountKind::Project => (!read_only).then(|| source.clone()),
            MountKind::Shared => {
                let message =
                    format!("`{}` is not copied, because `{source}` replaces it", mount.source);
                self.notices.push(container.remark(message, "check that it has these files"));
                None
            }
            MountKind::Tmpfs | MountKind::TimeZone => None,
        }
    }
}
