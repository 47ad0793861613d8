//! The command lines that create and remove a jail. It runs none of them.

use scrap_host_os::processes::SOCKSTAT;

use super::spec::{CommandLine, JailSpec};

/// Number of the devfs ruleset of all grains. The rulesets of FreeBSD for jails show `/dev/zfs`.
pub(super) const RULESET: &str = "7227";
/// The devices that a jail gets.
pub(super) const DEVICES: [&str; 13] = [
    "null", "zero", "random", "urandom", "crypto", "ptmx", "pts", "pts/*", "fd", "fd/*", "stdin",
    "stdout", "stderr",
];
pub(super) const DEV: &str = "/dev";
const DEV_FD: &str = "/dev/fd";

pub(super) fn words(words: &[&str]) -> CommandLine {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// Returns the rules of the ruleset as `devfs rule show` prints them. The first one hides everything.
pub(super) fn device_rules() -> Vec<String> {
    let shown = DEVICES.iter().zip(2..).map(|(name, at)| format!("{at}00 path {name} unhide"));
    ["100 hide".to_owned()].into_iter().chain(shown).collect()
}

pub(super) fn show_device_rules() -> CommandLine {
    words(&["devfs", "rule", "-s", RULESET, "show"])
}

pub(super) fn add_device_rule(rule: &str) -> CommandLine {
    let add = ["devfs", "rule", "-s", RULESET, "add"];
    add.into_iter().chain(rule.split(' ')).map(str::to_owned).collect()
}

pub(super) fn list_mounts() -> CommandLine {
    words(&["mount", "-p"])
}

/// Unmounts by force, because a process of the host can use the file system. `umount` finds the path in the mount
/// table, so it does not matter whether the jail has renamed its folders.
pub(super) fn unmount(path: &str) -> CommandLine {
    words(&["umount", "-f", path])
}

impl JailSpec {
    /// Returns the path on the host of a path in the jail.
    pub(super) fn path(&self, inside: &str) -> String {
        format!("{}{inside}", self.root)
    }

    /// Returns the mountpoints in the jail, each with the command that mounts it.
    pub(super) fn mounts(&self) -> Vec<(&str, CommandLine)> {
        let ruleset = format!("ruleset={RULESET}");
        let mount = |inside, options: &[&str]| {
            (inside, words(&[&["mount", "-t"], options, &[&self.path(inside)]].concat()))
        };
        let devices = [
            mount(DEV, &["devfs", "-o", &ruleset, "devfs"]),
            mount(DEV_FD, &["fdescfs", "fdescfs"]),
        ];
        let folders = self.mounts.iter().map(|it| {
            let options = if it.is_writable { "nosuid" } else { "ro,nosuid" };
            mount(it.target.as_str(), &["nullfs", "-o", options, &it.source])
        });
        devices.into_iter().chain(folders).collect()
    }

    /// Returns the commands that show the additional devices, and the folders above them, in this jail only.
    pub(super) fn unhide_devices(&self) -> Vec<CommandLine> {
        let dev = self.path(DEV);
        let paths = self.devices.iter().flat_map(|name| {
            name.match_indices('/').map(|(end, _)| name.split_at(end).0).chain([name.as_str()])
        });
        paths
            .map(|it| words(&["devfs", "-m", &dev, "rule", "apply", "path", it, "unhide"]))
            .collect()
    }

    /// Returns the commands that set the limits. A rule replaces the earlier one for its resource.
    pub(super) fn set_limits(&self) -> Vec<CommandLine> {
        let limits = [
            ("memoryuse", self.limits.memory_bytes),
            ("pcpu", self.limits.cpu_millis.div_ceil(10)),
            ("maxproc", self.limits.processes.into()),
        ];
        let rule = |(resource, amount)| format!("jail:{}:{resource}:deny={amount}", self.name);
        let limits = limits.into_iter().filter(|(_, amount)| *amount != 0);
        limits.map(|limit| words(&["rctl", "-a", &rule(limit)])).collect()
    }

    pub(super) fn list_limits(&self) -> CommandLine {
        words(&["rctl", &format!("jail:{}", self.name)])
    }

    pub(super) fn remove_limits(&self) -> CommandLine {
        words(&["rctl", "-r", &format!("jail:{}", self.name)])
    }

    /// Returns the commands that create the jail without processes, and configure its network.
    pub(super) fn create(&self) -> Vec<CommandLine> {
        let parameters = [
            ("name", self.name.as_str()),
            ("path", &self.root),
            ("host.hostname", &self.hostname),
            ("vnet", "new"),
            ("devfs_ruleset", RULESET),
            ("enforce_statfs", "2"),
            ("children.max", "0"),
            // Each jail has its own System V objects, which PostgreSQL needs.
            ("sysvmsg", "new"),
            ("sysvsem", "new"),
            ("sysvshm", "new"),
        ];
        let mut jail = words(&["jail", "-q", "-c"]);
        jail.extend(parameters.map(|(key, value)| format!("{key}={value}")));
        jail.push("persist".to_owned());
        let loopback = words(&["ifconfig", "-j", &self.name, "lo0", "inet", "127.0.0.1/8", "up"]);
        [jail, loopback].into_iter().chain(self.connect.iter().cloned()).collect()
    }
}

/// Lists the listening sockets in the network of a jail. `sockstat` enters the jail, which can suspend it.
pub(super) fn list_sockets(jail: &str) -> CommandLine {
    words(&[&["timeout", "-s", "KILL", "10"], &SOCKSTAT[..], &["-j", jail]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jail::spec::{JailLimits, JailMount};

    #[test]
    fn command_lines_match_the_golden_file() {
        let mount = |source: &str, target: &str, is_writable| JailMount {
            source: source.to_owned(),
            target: target.to_owned(),
            is_writable,
        };
        let spec = JailSpec {
            name: "scrap-ab-01".to_owned(),
            root: "/scrap/01/rootfs".to_owned(),
            hostname: "mail".to_owned(),
            limits: JailLimits { memory_bytes: 512 << 20, cpu_millis: 1505, processes: 4096 },
            mounts: vec![
                mount("/var/run/scrap/secrets/01", "/run/secrets", false),
                mount("/tank/photos", "/photos", true),
            ],
            devices: vec!["usb/0.2.0".to_owned()],
            ..JailSpec::default()
        };
        let mut all = vec![show_device_rules()];
        all.extend(device_rules().iter().map(|rule| add_device_rule(rule)));
        all.extend(spec.mounts().into_iter().map(|(_, command)| command));
        all.extend(spec.unhide_devices());
        all.extend(spec.set_limits().into_iter().chain(spec.create()));
        all.extend([list_sockets(&spec.name), list_mounts(), unmount(&spec.path(DEV))]);
        all.extend([spec.list_limits(), spec.remove_limits()]);
        let text: String = all.iter().map(|command| command.join(" ") + "\n").collect();
        expect_test::expect_file!["commands.txt"].assert_eq(&text);
    }
}
