//! Translates the limits and permissions of a service.
//!
//! **Invariant:** names of capabilities, resource limits and signals come from the tables of this module.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::spec::app::ServiceProcess;
use scrap_schema::unit::MilliCpu;

use crate::Reader;
use crate::service::{NO_DRIVERS, WITHOUT_DRIVER};
use crate::values::{is_among, scale, suggest};
use crate::yaml::Node;

const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK \
    IPC_OWNER KILL LEASE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW SETFCAP SETGID \
    SETPCAP SETUID SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_NICE SYS_PTRACE SYS_RESOURCE SYS_TTY_CONFIG";
/// Capabilities that no grain has.
const OF_THE_NODE: &str = "AUDIT_CONTROL AUDIT_READ BLOCK_SUSPEND BPF CHECKPOINT_RESTORE \
    LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE PERFMON SYSLOG SYS_MODULE SYS_PACCT SYS_RAWIO SYS_TIME \
    WAKE_ALARM";
const ULIMITS: &str = "as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio \
    rttime sigpending stack";
/// The signals of Linux in the order of their numbers, from 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT \
    CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
/// The profiles of `security_opt` that restrict a service no more than those of a grain.
const USUAL_PROFILES: &str = "unconfined builtin docker-default";
/// The number of `SIGRTMIN`.
const FIRST_REAL_TIME: usize = 34;

impl Reader<'_> {
    pub(crate) fn process(&mut self, node: &Node) -> ServiceProcess {
        self.check_isolation(node);
        let unused = "endpoint_mode labels mode placement rollback_config update_config";
        self.block(node, "deploy", "replicas resources restart_policy", unused);
        self.block(node, "deploy.resources", "limits reservations", "");
        let unused = "cpus memory generic_resources";
        if let Some(reserved) = self.block(node, "deploy.resources.reservations", "devices", unused)
        {
            self.refuse_keys(reserved, "devices", NO_DRIVERS, WITHOUT_DRIVER);
        }
        let limits = self.block(node, "deploy.resources.limits", "cpus memory pids", "");
        let limit = |key, own| limits.and_then(|limits| limits.get(key)).or(node.get(own));
        let cpu =
            self.parsed(limit("cpus", "cpus"), ("a number of CPUs", "0.5"), |it| scale(it, 1e3));
        let pids = self.integer(limit("pids", "pids_limit")).and_then(|it| u32::try_from(it).ok());
        let memory = limits.and_then(|limits| self.size(limits, "memory"));
        let (cap_add, cap_drop) = self.capabilities(node);
        ServiceProcess {
            memory: memory.or(self.size(node, "mem_limit")),
            cpu: cpu.filter(|cpu| *cpu > 0).map(MilliCpu),
            pids: pids.filter(|pids| *pids > 0),
            shm_size: self.size(node, "shm_size"),
            ulimits: self.ulimits(node),
            cap_add,
            cap_drop,
            no_new_privileges: self.no_new_privileges(node),
            read_only: self.is_on(node, "read_only"),
            init: self.is_on(node, "init"),
            tty: self.is_on(node, "tty"),
            stdin_open: self.is_on(node, "stdin_open"),
            stop_signal: self.parsed(node.get("stop_signal"), ("a signal", "SIGINT"), signal),
            stop_timeout: self.duration(node, "stop_grace_period"),
            umask: self.mode(node, "umask"),
        }
    }

    fn check_isolation(&mut self, node: &Node) {
        let own = "each service has its own processes and shared memory";
        let monitor = "remove the key, or install the program on the node if it monitors the node";
        for (key, harmless, reason, hint) in [
            ("pid", "private", own, monitor),
            ("ipc", "private shareable none", own, "remove the key, and set `shm_size` if needed"),
            ("runtime", "runc crun", "services run with crun", WITHOUT_DRIVER),
        ] {
            match self.string(node, key) {
                Some(value) if is_among(&value, harmless) => self.unused(node, "", key),
                Some(_) => self.refuse_keys(node, key, reason, hint),
                None => (),
            }
        }
    }

    fn capability_names(&mut self, node: &Node, key: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (written, at) in self.strings(node, key) {
            let name = written.to_uppercase();
            let name = name.strip_prefix("CAP_").unwrap_or(&name);
            if name == "ALL" || is_among(name, CAPABILITIES) {
                names.insert(name.to_owned());
                if name == "SYS_NICE" && key == "cap_add" {
                    self.note(at, "cannot raise its priority, although it has `SYS_NICE`", "");
                }
            } else if !is_among(name, OF_THE_NODE) {
                let hint = suggest(name, CAPABILITIES.split(' '), "remove it");
                self.invalid(at, &format!("`{written}` is not a capability"), &hint);
            } else if key == "cap_add" {
                let message = "these capabilities belong to the node, and are dropped";
                self.note_item(at, message, name, "");
            }
        }
        names
    }

    /// Returns the capabilities to add, and those to drop before.
    fn capabilities(&mut self, node: &Node) -> (Vec<String>, Vec<String>) {
        let mut added = self.capability_names(node, "cap_add");
        let dropped = self.capability_names(node, "cap_drop");
        if let Some(at) = node.get("privileged").filter(|_| self.is_on(node, "privileged")) {
            self.note(at, "`privileged` grants the capabilities of the grain, but no devices", "");
            return (vec!["ALL".to_owned()], Vec::new());
        }
        // Docker takes single capabilities away from `ALL`, but the spec adds after it has dropped.
        if !dropped.is_empty() && added.remove("ALL") {
            let kept = CAPABILITIES.split(' ').filter(|name| !dropped.contains(*name));
            added.extend(kept.map(str::to_owned));
        }
        (added.into_iter().collect(), dropped.into_iter().collect())
    }

    fn ulimits(&mut self, node: &Node) -> BTreeMap<String, [i64; 2]> {
        let mut limits = BTreeMap::new();
        for (name, entry) in self.entries(node, "ulimits") {
            if entry.is_map() {
                self.check_keys(entry, "soft hard");
            }
            let both = ["soft", "hard"].map(|key| self.integer(entry.get(key).or(Some(entry))));
            if !is_among(name, ULIMITS) {
                let hint = suggest(name, ULIMITS.split(' '), "remove it");
                self.refuse(entry, &format!("`{name}` is not a resource limit"), &hint);
            } else if let [Some(soft), Some(hard)] = both {
                if soft < 0 || hard < 0 {
                    let message = "an unlimited entry of `ulimits` ends at the limit of the grain";
                    self.note(entry, message, "");
                }
                limits.insert(name.to_owned(), [soft.max(-1), hard.max(-1)]);
            }
        }
        limits
    }

    fn no_new_privileges(&mut self, node: &Node) -> bool {
        let mut is_on = false;
        for (option, at) in self.strings(node, "security_opt") {
            match option.split_once([':', '=']).unwrap_or((&option, "true")) {
                ("no-new-privileges", value) => is_on = !value.eq_ignore_ascii_case("false"),
                ("seccomp" | "apparmor", profile) if !is_among(profile, USUAL_PROFILES) => {
                    let hint =
                        "remove it if Docker's default restrictions are enough for this service";
                    self.refuse(at, &format!("SCRAP cannot enforce the profile `{option}`"), hint);
                }
                _ => self.note_item(at, "the profiles of the grain apply instead of", &option, ""),
            }
        }
        is_on
    }
}

/// Returns the full name of a signal that is given by name or number.
fn signal(text: &str) -> Option<String> {
    let name = text.to_uppercase();
    let name = match name.parse::<usize>() {
        Ok(number @ FIRST_REAL_TIME..) => &format!("RTMIN+{}", number - FIRST_REAL_TIME),
        Ok(number) => SIGNALS.split(' ').nth(number.checked_sub(1)?)?,
        Err(_) => name.strip_prefix("SIG").unwrap_or(&name),
    };
    let is_real_time =
        name.strip_prefix("RTMIN+").is_some_and(|it| it.parse::<u8>().is_ok_and(|it| it <= 30));
    (is_real_time || is_among(name, SIGNALS)).then(|| format!("SIG{name}"))
}
