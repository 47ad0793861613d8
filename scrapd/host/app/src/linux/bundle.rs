//! Writes the configuration of a service for crun.

use std::collections::BTreeMap;
use std::path::Path;

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capability_is_in_bounding_set};
use scrap_schema::spec::app::{MountKind, PrivateValues, Service, ServiceMount, ServiceProcess};
use serde_json::{Value, json};

use super::image::{Account, Image};
use super::network::{hostname, namespace_owner};
use super::{Context as _, Result, SECRETS, folder_of, remove, volumes, write};
use crate::{INSIDE, Plan};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The capabilities that Docker grants.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW \
    SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// A service has its own `/proc`, which lacks the mounts with which the container hides the node.
const MASKED: &str =
    "/proc/acpi /proc/kcore /proc/keys /proc/sched_debug /proc/scsi /proc/timer_list /sys/firmware";
const READ_ONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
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

    /// Writes `config.json`, and the files of the project that the service mounts.
    pub(super) fn write(&self) -> Result<()> {
        let (service, folder) = (self.service, folder_of(self.name));
        let mut namespaces =
            ["mount", "ipc", "uts", "cgroup"].map(|it| json!({"type": it})).to_vec();
        namespaces.push(match service.process.init {
            true => json!({"type": "pid", "path": folder.join("init")}),
            false => json!({"type": "pid"}),
        });
        let network = namespace_owner(self.name, service).map(|it| folder_of(it).join("net"));
        namespaces.extend(network.map(|path| json!({"type": "network", "path": path})));
        let masked: Vec<_> = MASKED.split(' ').collect();
        let link = |it: &String| json!({"path": "/bin/ln", "args": ["ln", "-s", it, self.image.root.join("dev")]});
        let config = json!({
            "hooks": {"createContainer": self.plan.devices.iter().map(link).collect::<Vec<_>>()},
            "ociVersion": "1.0.2",
            "root": {"path": self.image.root, "readonly": service.process.read_only},
            "hostname": hostname(self.name, service),
            "process": self.process(&self.command()?, None, &[], false)?,
            "mounts": self.mounts()?,
            "linux": {
                "namespaces": namespaces,
                "maskedPaths": masked,
                "readonlyPaths": READ_ONLY,
                // A device can be mounted while the service runs.
                "rootfsPropagation": if self.plan.devices.is_empty() { "rprivate" } else { "rslave" },
            },
        });
        write(&folder.join("config.json"), config.to_string())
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
        let host = hostname(self.name, service).to_owned();
        let mut env =
            BTreeMap::from([("PATH", DEFAULT_PATH.to_owned()), ("HOME", home), ("HOSTNAME", host)]);
        env.extend(terminal.then(|| ("TERM", "xterm".to_owned())));
        let pairs = config.env.iter().flatten().filter_map(|it| it.split_once('='));
        env.extend(pairs.map(|(name, value)| (name, value.to_owned())));
        for (name, value) in &service.env {
            env.insert(name, self.expand(value)?);
        }
        let pairs = more.iter().filter_map(|it| it.split_once('='));
        env.extend(pairs.map(|(name, value)| (name, value.to_owned())));
        let folder = service.working_dir.as_deref().or(config.working_dir.as_deref());
        let granted = capabilities(&service.process).0;
        Ok(json!({
            "terminal": terminal,
            "user": {"uid": user, "gid": group, "additionalGids": groups, "umask": 0o22},
            "args": args,
            "env": env.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
            "cwd": Path::new("/").join(folder.unwrap_or_default()),
            "capabilities": {"bounding": granted, "effective": granted, "permitted": granted},
            "rlimits": resource_limits(&service.process).0,
            "noNewPrivileges": service.process.no_new_privileges,
        }))
    }

    fn mounts(&self) -> Result<Vec<Value>> {
        let shared = self.service.process.shm_size.map_or(64 << 20, |size| size.0);
        let mut all = vec![
            mount("proc", "proc", "/proc", "nosuid,nodev,noexec"),
            mount("tmpfs", "tmpfs", "/dev", "nosuid,mode=755,size=65536k"),
            mount(
                "devpts",
                "devpts",
                "/dev/pts",
                "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5",
            ),
            mount("tmpfs", "shm", "/dev/shm", &format!("nosuid,nodev,mode=1777,size={shared}")),
            mount("sysfs", "sysfs", "/sys", "nosuid,nodev,noexec,ro"),
        ];
        if std::fs::read_to_string("/proc/filesystems").is_ok_and(|text| text.contains("mqueue")) {
            all.push(mount("mqueue", "mqueue", "/dev/mqueue", "nosuid,nodev,noexec"));
        }
        // Runtimes such as Java read their limits there.
        all.push(mount("cgroup", "cgroup", "/sys/fs/cgroup", "nosuid,nodev,noexec,ro"));
        let devices = self.plan.devices.first().and_then(|link| link.rsplit_once('/'));
        all.extend(devices.map(|(folder, _)| mount("bind", folder, folder, "rbind,rslave")));
        let (folder, own) = (folder_of(self.name), self.image.mounts(self.name, self.service));
        remove(&folder.join("files"))?;
        let names = ["hosts", "hostname", "resolv.conf"].map(|name| (name, format!("/etc/{name}")));
        let mut binds = BTreeMap::new();
        for (name, target) in &names {
            binds.insert(
                target,
                Some(bind(&folder.join(name), target, self.service.process.read_only)),
            );
        }
        binds.extend(self.plan.shared.iter().map(|it| (it, Some(bind(Path::new(it), it, true)))));
        for (it, target) in self.plan.volumes.iter().filter_map(|it| Some((it, it.path.as_ref()?)))
        {
            binds.insert(target, Some(self.shared_mount(it.source(), target, false)?));
        }
        let secrets = self.plan.secrets.iter().map(|name| (name, format!("{SECRETS}/{name}")));
        let secrets: Vec<_> = secrets.collect();
        for (name, path) in &secrets {
            let Account { user, group, .. } = self.image.account(self.service, None)?;
            let copy = folder.join("files/secrets").join(name);
            volumes::copy_secret(Path::new(path), &copy, (user, group))
                .cannot(format_args!("copy the secret `{name}`"))?;
            binds.insert(path, Some(bind(&copy, path, true)));
        }
        for (number, it) in own.iter().enumerate() {
            binds.insert(&it.target, self.own_mount(it, &folder.join(format!("files/{number}")))?);
        }
        all.extend(binds.into_values().flatten());
        Ok(all)
    }

    fn shared_mount(&self, source: &str, target: &str, read_only: bool) -> Result<Value> {
        let path = volumes::shared_path(source)?;
        self.image.clear_mount_point(target, path.is_dir());
        // The container cannot remove these options from the mount that it has.
        let options = if read_only { "rbind,ro,nosuid,nodev" } else { "rbind" };
        Ok(mount("bind", &path.to_string_lossy(), target, options))
    }

    /// Returns a mount of the spec. `spare` is a path in memory for its files.
    fn own_mount(&self, it: &ServiceMount, spare: &Path) -> Result<Option<Value>> {
        let ServiceMount { kind, source, target, read_only, size, .. } = it;
        Ok(match kind {
            MountKind::Volume | MountKind::Folder => {
                self.image.clear_mount_point(target, true);
                Some(bind(&volumes::path_of(source)?, target, *read_only))
            }
            MountKind::Shared => Some(self.shared_mount(source, target, *read_only)?),
            MountKind::Project => {
                if !volumes::has_files(&self.values, source) {
                    return Err(format!("the secret has no file `{source}`: apply the file again"));
                }
                let Account { user, group, .. } = self.image.account(self.service, None)?;
                let written = volumes::write_files(&self.values, source, spare, (user, group));
                written.cannot(format_args!("write the file `{source}`"))?;
                self.image.clear_mount_point(target, spare.is_dir());
                Some(bind(spare, target, *read_only))
            }
            MountKind::Tmpfs => {
                let size = size.map_or("50%".to_owned(), |size| size.0.to_string());
                let mode = if *read_only { "ro" } else { "rw" };
                Some(mount(
                    "tmpfs",
                    "tmpfs",
                    target,
                    &format!("{mode},nosuid,nodev,mode=1777,size={size}"),
                ))
            }
            MountKind::TimeZone => {
                let name = if target.ends_with("/timezone") { "timezone" } else { "localtime" };
                let path = Path::new(INSIDE).join(name);
                path.exists().then(|| bind(&path, target, true))
            }
        })
    }
}

fn mount(kind: &str, source: &str, target: &str, options: &str) -> Value {
    let options: Vec<_> = options.split(',').collect();
    json!({"type": kind, "source": source, "destination": target, "options": options})
}

fn bind(source: &Path, target: &str, read_only: bool) -> Value {
    mount("bind", &source.to_string_lossy(), target, if read_only { "rbind,ro" } else { "rbind" })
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
    for (name, resource) in RESOURCES {
        let highest = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let [soft, hard] = match process.ulimits.get(name) {
            Some(pair) => pair.map(|value| u64::try_from(value).unwrap_or(u64::MAX)),
            None if name == "nofile" => [highest.min(FILES_MAX); 2],
            None => continue,
        };
        if hard > highest {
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
