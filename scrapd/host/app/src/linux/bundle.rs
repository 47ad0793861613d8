//! Writes the configuration of a service for crun.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capability_is_in_bounding_set};
use scrap_schema::spec::app::{PrivateValues, Service, ServiceProcess};
use serde_json::{Value, json};

use super::image::{Account, Image};
use super::init::Init;
use super::network::{hostname, namespace_file, namespace_owner};
use super::{Context as _, Result, SECRETS, folder_of, write};
use crate::{PROGRAM, Plan};

mod mounts;
mod seccomp;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The capabilities that Docker grants.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW \
    SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// A service has its own `/proc`, which lacks the mounts with which the container hides the node.
const MASKED: &str = "/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats \
    /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats /sys/devices/virtual/powercap /sys/firmware";
const CPUS: &str = "/sys/devices/system/cpu";
const READ_ONLY: [&str; 4] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sysrq-trigger"];
const SYSCTLS: &str = "/proc/sys";
const RESOURCES: [(&str, Resource); 16] = [
    ("as", Resource::As),
    ("core", Resource::Core),
    ("cpu", Resource::Cpu),
    ("data", Resource::Data),
    ("fsize", Resource::Fsize),
    ("locks", Resource::Locks),
    ("memlock", Resource::Memlock),
    ("msgqueue", Resource::Msgqueue),
    ("nice", Resource::Nice),
    ("nofile", Resource::Nofile),
    ("nproc", Resource::Nproc),
    ("rss", Resource::Rss),
    ("rtprio", Resource::Rtprio),
    ("rttime", Resource::Rttime),
    ("sigpending", Resource::Sigpending),
    ("stack", Resource::Stack),
];
/// Upper end of the default limit of open files. Some programs allocate memory for each possible one.
const FILES_MAX: u64 = 1 << 20;
/// The memory that a service without `IPC_LOCK` can lock by default.
const LOCKED_MAX: u64 = 8 << 20;

/// A service with all that its programs are made of.
pub(super) struct Bundle<'a> {
    name: &'a str,
    service: &'a Service,
    image: Image,
    values: PrivateValues,
    plan: &'a Plan,
}

impl<'a> Bundle<'a> {
    pub(super) fn new(plan: &'a Plan, name: &'a str) -> Result<Self> {
        let (service, image) = plan.service(name)?;
        Ok(Self { name, service, image, values: plan.private_values()?, plan })
    }

    /// Writes `config.json`, and the files of the project that the service mounts. `process` replaces its own one.
    pub(super) fn write(&self, process: Option<&Value>) -> Result<()> {
        let service = self.service;
        let mut namespaces =
            ["mount", "ipc", "uts", "cgroup", "pid"].map(|it| json!({"type": it})).to_vec();
        let network = namespace_owner(self.name, service).map(namespace_file);
        namespaces.extend(network.map(|path| json!({"type": "network", "path": path})));
        let (mut command, mut mounts) = (self.command()?, self.mounts()?);
        if service.process.init {
            let Init { files, words } = Init::find()?;
            mounts.extend(files.iter().map(|(source, target)| mounts::bind(source, target, true)));
            command = [words, command].concat();
        }
        let (devices, dev) = (self.devices().1, self.image.root.join("dev"));
        let dev = dev.to_string_lossy();
        let link = [&[PROGRAM, "service", "link", &dev], &devices[..]].concat();
        let hook = devices.first().map(|_| json!({"path": PROGRAM, "args": link}));
        let mut linux = json!({
            "namespaces": namespaces,
            "maskedPaths": masked_paths(),
            "readonlyPaths": read_only_paths(&service.process)?,
            // A device can be mounted while the service runs.
            "rootfsPropagation": if devices.is_empty() { "rprivate" } else { "rslave" },
        });
        if !is_privileged(&service.process)
            && let Some(linux) = linux.as_object_mut()
        {
            linux.insert("seccomp".to_owned(), seccomp::filter(&capabilities(&service.process).0));
        }
        let own = || self.process(&command, None, &[], service.process.tty);
        let config = json!({
            "hooks": {"createContainer": Vec::from_iter(hook)},
            "ociVersion": "1.0.2",
            "root": {"path": self.image.root, "readonly": service.process.read_only},
            "hostname": hostname(&self.plan.app, self.name),
            "process": process.cloned().map_or_else(own, Ok)?,
            "mounts": mounts,
            "linux": linux,
        });
        write(&folder_of(self.name).join("config.json"), config.to_string())
    }

    fn expand(&self, text: &str) -> Result<String> {
        let missing = |name| format!("the secret has no variable `{name}`: apply the file again");
        self.values.expand(text).map_err(missing)
    }

    fn expand_all(&self, words: Option<&Vec<String>>) -> Result<Option<Vec<String>>> {
        words.map(|words| words.iter().map(|word| self.expand(word)).collect()).transpose()
    }

    fn command(&self) -> Result<Vec<String>> {
        let (service, config) = (self.service, &self.image.config);
        let default = config.cmd.clone().filter(|_| service.entrypoint.is_none());
        let command = self.expand_all(service.command.as_ref())?.or(default);
        let entrypoint =
            self.expand_all(service.entrypoint.as_ref())?.or(config.entrypoint.clone());
        let entrypoint = entrypoint.filter(|words| *words != [""]);
        let words: Vec<String> = entrypoint.into_iter().chain(command).flatten().collect();
        if words.is_empty() {
            return Err("the image has no command: set `command`".to_owned());
        }
        Ok(words)
    }

    pub(super) fn check_command(&self) -> Result<Vec<String>> {
        let own = self.service.health.as_ref().and_then(|health| health.command.as_ref());
        Ok(self.expand_all(own)?.unwrap_or_else(|| self.image.check_command()))
    }

    /// Returns the description of a process in the service. `more` are variables in the form `NAME=VALUE`.
    pub(super) fn process(
        &self,
        args: &[String],
        user: Option<&str>,
        more: &[&str],
        terminal: bool,
    ) -> Result<Value> {
        let (service, config) = (self.service, &self.image.config);
        let Account { user, group, groups, home } = self.image.account(service, user)?;
        let host = hostname(&self.plan.app, self.name).to_owned();
        let mut env =
            BTreeMap::from([("PATH", DEFAULT_PATH.to_owned()), ("HOME", home), ("HOSTNAME", host)]);
        env.extend(terminal.then(|| ("TERM", "xterm".to_owned())));
        let pairs = config.env.iter().flatten().filter_map(|it| it.split_once('='));
        env.extend(pairs.map(|(name, value)| (name, value.to_owned())));
        for (name, value) in &service.env {
            env.insert(name, self.expand(value)?);
        }
        for (name, secret) in &self.plan.secret_variables {
            let value = std::fs::read_to_string(Path::new(SECRETS).join(secret.as_str()));
            env.insert(name, value.cannot(format_args!("read secret {secret}"))?.trim().to_owned());
        }
        let pairs = more.iter().filter_map(|it| it.split_once('='));
        env.extend(pairs.map(|(name, value)| (name, value.to_owned())));
        let folder = service.working_dir.as_deref().or(config.working_dir.as_deref());
        let granted = capabilities(&service.process).0;
        let umask = service.process.umask.unwrap_or(0o22);
        Ok(json!({
            "terminal": terminal,
            "user": {"uid": user, "gid": group, "additionalGids": groups, "umask": umask},
            "args": args,
            "env": env.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
            "cwd": Path::new("/").join(folder.unwrap_or_default()),
            "capabilities": {"bounding": granted, "effective": granted, "permitted": granted},
            "rlimits": resource_limits(&service.process).0,
            "noNewPrivileges": service.process.no_new_privileges,
        }))
    }
}

/// Returns whether a service gets what its grain has: all system calls, the sysctls of its network, and its cgroups.
fn is_privileged(process: &ServiceProcess) -> bool {
    process.cap_add.iter().any(|it| it == "ALL")
}

fn read_only_paths(process: &ServiceProcess) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::from(READ_ONLY.map(PathBuf::from));
    if is_privileged(process) {
        for entry in std::fs::read_dir(SYSCTLS).cannot("list the sysctls")? {
            let path = entry.cannot("list the sysctls")?.path();
            paths.extend(Some(path).filter(|it| !it.ends_with("net")));
        }
    } else {
        paths.push(SYSCTLS.into());
    }
    Ok(paths)
}

fn masked_paths() -> Vec<PathBuf> {
    // The counters of throttling are a side channel.
    let cpus = std::fs::read_dir(CPUS).into_iter().flatten().flatten();
    let counters = cpus.map(|cpu| cpu.path().join("thermal_throttle")).filter(|it| it.exists());
    MASKED.split_whitespace().map(PathBuf::from).chain(counters).collect()
}

/// Returns the settings of a service that exceed what the grain has.
pub(super) fn notices(process: &ServiceProcess) -> Vec<String> {
    [capabilities(process).1, resource_limits(process).1].concat()
}

/// Returns the capabilities of a service, and a notice for each one that the grain lacks.
fn capabilities(process: &ServiceProcess) -> (Vec<String>, Vec<String>) {
    let plain = |text: &String| text.to_uppercase().trim_start_matches("CAP_").to_owned();
    let has = |list: &[String], name| list.iter().map(plain).any(|it| it == name || it == "ALL");
    let is_wanted = |name| {
        let is_default = CAPABILITIES.split_whitespace().any(|it| it == name);
        let is_dropped = process.cap_drop.iter().any(|it| plain(it) == name);
        let is_named = process.cap_add.iter().any(|it| plain(it) == name);
        is_named
            || (has(&process.cap_add, name) && !is_dropped)
            || (is_default && !has(&process.cap_drop, name))
    };
    let granted = CapabilitySet::all().iter_names().filter(|(name, capability)| {
        is_wanted(*name) && capability_is_in_bounding_set(*capability).unwrap_or(false)
    });
    let granted: Vec<String> = granted.map(|(name, _)| format!("CAP_{name}")).collect();
    let lacking = process.cap_add.iter().map(plain);
    let lacking = lacking.filter(|name| name != "ALL" && !granted.contains(&format!("CAP_{name}")));
    let notices =
        lacking.map(|name| format!("runs without {name}, which the grain lacks")).collect();
    (granted, notices)
}

/// Returns the resource limits of a service, and a notice for each one that was reduced.
fn resource_limits(process: &ServiceProcess) -> (Vec<Value>, Vec<String>) {
    let (mut limits, mut notices) = (Vec::new(), Vec::new());
    let may_lock = capabilities(process).0.iter().any(|it| it == "CAP_IPC_LOCK");
    for (name, resource) in RESOURCES {
        let highest = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let [soft, hard] = match process.ulimits.get(name) {
            Some(pair) => pair.map(|value| u64::try_from(value).unwrap_or(u64::MAX)),
            None if name == "nofile" => [highest.min(FILES_MAX); 2],
            // In a user namespace, the capability does not lift the limit.
            None if name == "memlock" && may_lock => [highest; 2],
            None if name == "memlock" => [highest.min(LOCKED_MAX); 2],
            None => continue,
        };
        if hard > highest || name == "memlock" && may_lock && highest < u64::MAX {
            notices
                .push(format!("gets the limit {highest} for `{name}`, which is that of the grain"));
        }
        let (kind, hard) = (format!("RLIMIT_{}", name.to_uppercase()), hard.min(highest));
        limits.push(json!({"type": kind, "soft": soft.min(hard), "hard": hard}));
    }
    let unknown = process.ulimits.keys().filter(|it| !RESOURCES.iter().any(|(name, _)| name == it));
    notices.extend(unknown.map(|name| format!("runs without the unknown limit `{name}`")));
    (limits, notices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_privileged_service_can_write_sysctls_and_only_those_of_its_network() {
        for (capability, expected) in [("ALL", [true, false]), ("NET_ADMIN", [false, false])] {
            let process = ServiceProcess { cap_add: vec![capability.into()], ..Default::default() };
            let paths = read_only_paths(&process).unwrap();
            let is_writable = |file| !paths.iter().any(|it| Path::new(file).starts_with(it));
            let files = ["/proc/sys/net/ipv4/ip_forward", "/proc/sys/kernel/core_pattern"];
            assert_eq!(files.map(is_writable), expected, "{capability}");
        }
    }
}
