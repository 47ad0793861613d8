//! Translates a service: its image, command, environment and health check.
//!
//! **Invariant:** each key of the compose specification is in exactly one of the tables of this module.

use std::collections::BTreeMap;

use scrap_schema::api::FileRole;
use scrap_schema::spec::app::{Service, ServiceHealth};
use scrap_schema::unit::Span;

use crate::Reader;
use crate::project::Services;
use crate::text::Text;
use crate::yaml::{Node, Value};

const TRANSLATED: &str = "build cap_add cap_drop command configs container_name cpus depends_on \
    deploy devices dns entrypoint env_file environment extends extra_hosts group_add healthcheck hostname \
    image init ipc labels links mem_limit network_mode networks pid pids_limit platform ports \
    privileged profiles pull_policy read_only restart runtime scale secrets security_opt shm_size stdin_open \
    stop_grace_period stop_signal sysctls tmpfs tty ulimits umask use_api_socket user volumes \
    volumes_from working_dir";
const UNUSED: &str = "annotations attach blkio_config cgroup cgroup_parent cpu_count cpu_percent \
    cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset develop device_cgroup_rules \
    dns_opt dns_search domainname expose external_links isolation label_file logging mac_address \
    mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj \
    pull_refresh_after storage_opt userns_mode uts";
/// Keys with the reason and the way out.
const REFUSED: [(&str, &str, &str); 4] = [
    ("gpus", NO_DRIVERS, WITHOUT_DRIVER),
    (
        "pre_start post_start pre_stop",
        "hooks are not supported",
        "move the command to `entrypoint`, or to a service that others wait for",
    ),
    ("models provider", "plugins of Docker are not supported", "run it as a service with `image`"),
    ("credential_spec", "accounts of Windows are not supported", "remove the key"),
];
pub(crate) const NO_DRIVERS: &str =
    "Docker's drivers for devices, such as that of NVIDIA, are not supported";
pub(crate) const WITHOUT_DRIVER: &str =
    "remove this; for a GPU of Intel or AMD, write `devices: [/dev/dri]`";
pub(crate) const NO_DOCKER: &str = "there is no Docker socket in an application";
pub(crate) const RUN_DOCKER: &str = "remove this if the application also works without it, or run Docker in an ordinary grain: docs/containers.md#docker-in-a-grain";
const TUNNEL: &str = "/dev/net/tun";
/// Stands for an image that is wrong or lacks a variable, so that the rest of the service can be validated.
const UNKNOWN_IMAGE: &str = "image.invalid/unknown";

impl Reader<'_> {
    pub(crate) fn service(&mut self, root: &Node, node: &Node, services: &Services) -> Service {
        self.check_keys(
            node,
            &format!("{TRANSLATED} {UNUSED} {}", REFUSED.map(|it| it.0).join(" ")),
        );
        if self.reveals_password(node) {
            return Service { image: UNKNOWN_IMAGE.to_owned(), ..Service::default() };
        }
        self.unused(node, "", UNUSED);
        for (keys, reason, hint) in REFUSED {
            self.refuse_keys(node, keys, reason, hint);
        }
        if self.is_on(node, "use_api_socket") {
            self.refuse_keys(node, "use_api_socket", NO_DOCKER, RUN_DOCKER);
        }
        if self.entries(node, "labels").iter().any(|it| !it.0.starts_with("traefik.")) {
            self.unused(node, "", "labels");
        }
        self.devices(node);
        self.platform(node);
        let network = self.network(root, node, services);
        self.request_ports(root, node, &network);
        let service = Service {
            image: self.image(node).unwrap_or_else(|| UNKNOWN_IMAGE.to_owned()),
            env: self.environment(node),
            entrypoint: self.command(node, "entrypoint"),
            command: self.command(node, "command"),
            user: self.string(node, "user").and_then(|user| self.user(node, &user)),
            groups: self.strings(node, "group_add").into_iter().map(|it| it.0).collect(),
            working_dir: self.string(node, "working_dir"),
            mounts: self.mounts(root, node),
            health: self.health(node).filter(|health| *health != ServiceHealth::default()),
            network,
            process: self.process(node),
            ..Service::default()
        };
        let (devices, secrets) = std::mem::take(&mut self.state.named);
        let has_tunnel = devices.iter().chain(&self.own_device_paths()).any(|it| it == TUNNEL);
        if let Some(at) = node
            .get("cap_add")
            .filter(|_| !has_tunnel && service.process.cap_add.iter().any(|it| it == "NET_ADMIN"))
        {
            let hint = "if it runs a VPN, add `devices: [/dev/net/tun]`";
            self.note(at, "cannot create `/dev/net/tun` itself", hint);
        }
        // The only service gets all devices anyway.
        Service {
            devices: if services.len() > 1 { devices } else { Vec::new() },
            secrets,
            ..service
        }
    }

    /// Refuses those of the keys that have a value other than an empty list.
    pub(crate) fn refuse_keys(&mut self, block: &Node, keys: &str, reason: &str, hint: &str) {
        for (key, node) in keys.split(' ').filter_map(|key| Some((key, block.get(key)?))) {
            if !matches!(&node.value, Value::List(items) if items.is_empty()) {
                self.refuse(node, &format!("`{key}`: {reason}"), hint);
            }
        }
    }

    /// Returns a user without empty parts. They are left over from `${UID}:${GID}` if the variables are not set.
    fn user(&mut self, node: &Node, written: &str) -> Option<String> {
        let user = written.trim_end_matches(':');
        if user.is_empty() || user.starts_with(':') {
            self.note(node.get("user")?, "runs as root, because `user` has no name", "");
            return Some(format!("0{user}"));
        }
        Some(user.to_owned())
    }

    fn platform(&mut self, node: &Node) -> Option<()> {
        let at = node.get("platform")?;
        let architecture =
            self.parsed(Some(at), ("a platform of Linux", "linux/amd64"), |it| {
                let name = it.strip_prefix("linux/").unwrap_or(it);
                Some(match name.split('/').next()? {
                    "linux" => None,
                    "amd64" | "x86_64" => Some("x86_64"),
                    "arm64" | "aarch64" => Some("aarch64"),
                    "arm" if name == "arm/v6" => Some("armv6l"),
                    "arm" => Some("armv7l"),
                    "386" => Some("i686"),
                    other => {
                        Some(*["riscv64", "ppc64le", "s390x"].iter().find(|it| **it == other)?)
                    }
                })
            })??;
        let chosen = self.state.app.architecture.get_or_insert_with(|| architecture.to_owned());
        if chosen == architecture {
            self.note(at, &format!("the grain runs only on nodes with {architecture}"), "");
        } else {
            let message = format!("needs {architecture}, but another service needs {chosen}");
            self.refuse(at, &message, "give all services the same `platform`, or none");
        }
        Some(())
    }

    fn command(&mut self, block: &Node, key: &str) -> Option<Vec<String>> {
        let node = block.get(key)?;
        let Value::Scalar(line) = &node.value else { return Some(self.arguments(block, key)) };
        let Some((words, operator)) = line.words() else {
            let message = format!("a quotation in `{key}` does not end");
            self.refuse(node, &message, "close it, or write the words as a list");
            return None;
        };
        if let Some(operator) = operator {
            let message = format!("`{key}` ends before `{operator}`, as in Docker");
            self.note(node, &message, "write `sh -c \"…\"` to use a shell");
        }
        Some(self.hide_words(key, &words))
    }

    fn arguments(&mut self, block: &Node, key: &str) -> Vec<String> {
        let items = self.items(block, key).iter();
        let words: Vec<Text> = items.filter_map(|item| self.text(item).cloned()).collect();
        self.hide_words(key, &words)
    }

    fn environment(&mut self, node: &Node) -> BTreeMap<String, String> {
        let mut from_files = BTreeMap::new();
        for item in self.items(node, "env_file") {
            self.env_file(item, &mut from_files);
        }
        let mut env = BTreeMap::new();
        for (name, entry) in self.entries(node, "environment") {
            from_files.remove(name);
            let value = match self.text(entry) {
                Some(text) => Some(self.hide_value(name, text)),
                None => self.variable(name).map(|value| self.placeholder(name, &value)),
            };
            if name.ends_with([' ', '\t']) {
                let message = format!("the name `{name}` ends with a space");
                self.refuse(entry, &message, "write `NAME=value`");
            }
            env.extend(value.map(|value| (name.to_owned(), value)));
        }
        for (name, value) in from_files {
            let value = self.placeholder(&name, &value);
            env.insert(name, value);
        }
        env
    }

    fn env_file(&mut self, item: &Node, values: &mut BTreeMap<String, String>) -> Option<()> {
        if item.is_map() {
            self.check_keys(item, "path required format");
        }
        let is_raw =
            self.parsed(item.get("format"), ("a format", "raw"), |it| (it == "raw").then_some(()));
        let path = self.path(item.get("path").unwrap_or(item))?;
        let is_optional = self.flag(item, "required") == Some(false);
        let exists = if is_optional { self.exists(&path) } else { self.require(item, &path) };
        if !exists && is_optional && path == ".env" {
            self.miss_environment();
        }
        let text = exists.then(|| self.read_text(item, &path, FileRole::Variables))??;
        self.dotenv((&path, &text), is_raw.is_some(), values);
        Some(())
    }

    fn health(&mut self, node: &Node) -> Option<ServiceHealth> {
        let used = "test disable interval timeout start_period start_interval retries";
        let block = self.block(node, "healthcheck", used, "")?;
        if self.is_on(block, "disable") {
            return Some(ServiceHealth { command: Some(Vec::new()), ..ServiceHealth::default() });
        }
        let retries = self.integer(block.get("retries")).and_then(|it| u32::try_from(it).ok());
        let mut span = |key| self.duration(block, key).filter(|span| *span != Span::ZERO);
        Some(ServiceHealth {
            every: span("interval"),
            timeout: span("timeout"),
            grace: span("start_period"),
            start_every: span("start_interval"),
            retries: retries.filter(|count| *count > 0),
            command: self.health_command(block),
        })
    }

    fn health_command(&mut self, block: &Node) -> Option<Vec<String>> {
        let test = block.get("test")?;
        let (kind, words) = match &test.value {
            Value::Scalar(line) => {
                ("CMD-SHELL".to_owned(), self.hide_words("test", std::slice::from_ref(line)))
            }
            _ => {
                let first = self.items(block, "test").first()?;
                let kind = self.text(first).map(Text::plain).unwrap_or_default();
                (kind, self.arguments(block, "test").into_iter().skip(1).collect())
            }
        };
        match kind.as_str() {
            "NONE" => Some(Vec::new()),
            "CMD" if !words.is_empty() => Some(words),
            "CMD-SHELL" if !words.is_empty() => {
                Some(["/bin/sh", "-c"].map(str::to_owned).into_iter().chain(words).collect())
            }
            _ => {
                let message = "`test` must be `NONE`, or `CMD` or `CMD-SHELL` with a command";
                self.refuse(test, message, "write for example `[CMD, pg_isready]`");
                None
            }
        }
    }
}
