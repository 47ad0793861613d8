//! Finds resources of a lab that still exist on the host after the end of the lab. Reads everything from the host
//! itself and uses no part of the lab.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::cluster::processes::ProcessIdentity;

/// Properties by which the remains of a lab are recognized: its name, the network namespaces of its machines, and the
/// links and tables that the host had before.
#[derive(Debug, Clone)]
pub struct LabTrace {
    name: String,
    folder: PathBuf,
    /// Networks of its machines, by their names in the kernel: `net:[4026532281]`.
    networks: Arc<Mutex<BTreeMap<String, MachineNetwork>>>,
    /// Links and tables of the host before the lab started.
    before: BTreeSet<String>,
}

/// The network of a machine.
#[derive(Debug, Clone)]
struct MachineNetwork {
    machine: String,
    /// When the machine ended, in ticks since the boot. The kernel gives the name to the next network, which can belong
    /// to another lab. Processes that started later use that one.
    until: Option<u64>,
}

impl LabTrace {
    /// Records the state of the host before the lab starts. The calling thread must be in the network of the host.
    #[must_use]
    pub fn begin(name: &str) -> Self {
        let folder = PathBuf::from("/var/lib/scrap-lab").join(name);
        let before = links_and_tables();
        Self { name: name.to_owned(), folder, networks: Arc::default(), before }
    }

    /// Records the networks of the machines that run. Call it whenever machines were started.
    pub fn record_networks(&self) {
        let mut networks = self.networks();
        for record in paths_in(&self.folder.join("machines")) {
            if record.extension().is_none_or(|extension| extension != "inner") {
                continue;
            }
            let text = fs::read_to_string(&record).unwrap_or_default();
            let pid = text.split(' ').next().unwrap_or_default();
            if let Ok(network) = fs::read_link(format!("/proc/{pid}/ns/net")) {
                let machine = record.file_stem().unwrap_or_default().to_string_lossy();
                let network = network.display().to_string();
                let machine = machine.into_owned();
                networks.insert(network, MachineNetwork { machine, until: None });
            }
        }
    }

    /// Records that a machine, or every machine, is about to end.
    pub fn record_end(&self, machine: Option<&str>) {
        let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
        // `12.34 …` in seconds. The kernel reports all times to programs in hundredths of a second.
        let ticks = uptime.split(' ').next().map(|seconds| seconds.replace('.', ""));
        let end = ticks.and_then(|ticks| ticks.parse().ok());
        for network in self.networks().values_mut() {
            if machine.is_none_or(|machine| network.machine == machine) {
                network.until = network.until.or(end);
            }
        }
    }

    fn networks(&self) -> MutexGuard<'_, BTreeMap<String, MachineNetwork>> {
        self.networks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of machines whose network is known.
    #[must_use]
    pub fn machines(&self) -> usize {
        self.networks().len()
    }

    /// Returns everything that still belongs to the lab: its folder, processes, mounts, cgroups, loop devices, pools,
    /// networks, and links and tables that the host did not have before. The calling thread must be in the network of
    /// the host.
    #[must_use]
    pub fn remaining(&self) -> Vec<String> {
        let mut remaining = Vec::new();
        if self.folder.exists() {
            remaining.push(format!("folder {}", self.folder.display()));
        }
        remaining.extend(self.processes());
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let folder = self.folder.display().to_string();
        let is_of_lab = |line: &&str| line.contains(&folder) || self.network_in(line, 0).is_some();
        remaining.extend(mounts.lines().filter(is_of_lab).map(|line| format!("mount {line}")));
        find_control_groups(
            Path::new("/sys/fs/cgroup"),
            &format!("scrap-lab.{}", self.name),
            2,
            &mut remaining,
        );
        remaining.extend(loop_devices(&folder));
        remaining.extend(self.pools());
        let present = links_and_tables();
        remaining
            .extend(present.difference(&self.before).map(|item| format!("on the host, {item}")));
        remaining
    }

    /// Returns the processes of the lab. Their command line names its folder, they work or have a file open there (as
    /// zfs-fuse has its pool), they are in a cgroup of the lab, or they use the network of a machine or hold it open.
    fn processes(&self) -> Vec<String> {
        let mut found = Vec::new();
        for process in paths_in(Path::new("/proc")) {
            let number = process.file_name().and_then(|name| name.to_str()?.parse().ok());
            // A process that has ended does not count, even if its parent has not waited for it yet.
            let Some(started) = number.and_then(ProcessIdentity::of).map(|process| process.started)
            else {
                continue;
            };
            let line = fs::read(process.join("cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line).replace('\0', " ");
            let reasons = self.reasons_for(&process, started, &line);
            if !reasons.is_empty() {
                found.push(format!(
                    "process {} ({}): {line}",
                    process.display(),
                    reasons.join(", ")
                ));
            }
        }
        found
    }

    /// Returns all reasons why a process belongs to the lab.
    fn reasons_for(&self, process: &Path, started: u64, line: &str) -> Vec<String> {
        let mut reasons = Vec::new();
        if line.contains(&self.folder.display().to_string()) {
            reasons.push("its command line".to_owned());
        }
        if fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(&self.folder)) {
            reasons.push("its working directory".to_owned());
        }
        let groups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        let group = format!("/scrap-lab.{}", self.name);
        let inside = |line: &str| line.ends_with(&group) || line.contains(&format!("{group}/"));
        if groups.lines().any(inside) {
            reasons.push("its control group".to_owned());
        } else if groups.contains("/scrap-lab.") {
            // An older process of another lab can create a network that gets the name of one of ours.
            return reasons;
        }
        let mut seen = BTreeSet::new();
        let threads = paths_in(&process.join("task"));
        let spaces = threads.iter().map(|thread| thread.join("ns/net"));
        for link in spaces.chain(paths_in(&process.join("fd"))) {
            let Ok(target) = fs::read_link(&link) else { continue };
            if target.starts_with(&self.folder) {
                seen.insert(format!("has {} open", target.display()));
            }
            if let Some(machine) = self.network_in(&target.to_string_lossy(), started) {
                seen.insert(format!("the network of {machine}"));
            }
        }
        reasons.extend(seen);
        reasons
    }

    /// Returns the machine whose network is named in a text of the kernel, for a process with this start time.
    fn network_in(&self, text: &str, started: u64) -> Option<String> {
        let networks = self.networks();
        let found = networks.iter().find(|(name, network)| {
            text.contains(name.as_str()) && network.until.is_none_or(|until| started <= until)
        });
        found.map(|(_, network)| network.machine.clone())
    }

    /// Returns the pools of the lab in the kernel. Pools of zfs-fuse end with its process.
    fn pools(&self) -> Vec<String> {
        if !Path::new("/dev/zfs").exists() {
            return Vec::new();
        }
        let prefix = format!("{}-", self.name);
        let pools = output_of("zpool", &["list", "-H", "-o", "name"]);
        pools
            .lines()
            .filter(|pool| pool.starts_with(&prefix))
            .map(|it| format!("pool {it}"))
            .collect()
    }
}

/// Returns the links and tables in the network of the calling thread.
fn links_and_tables() -> BTreeSet<String> {
    let links = output_of("ip", &["-o", "link"]);
    // `7: eth0@if6: <BROADCAST,…`
    let names = links.lines().filter_map(|line| line.split([':', '@']).nth(1));
    let names = names.map(|name| format!("link {}", name.trim()));
    let tables = output_of("nft", &["list", "tables"]);
    names.chain(tables.lines().map(ToOwned::to_owned)).collect()
}

/// Returns the output of a program, or its error if it fails.
fn output_of(program: &str, arguments: &[&str]) -> String {
    match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        Ok(output) => format!("{program}: {}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => format!("{program}: {error}"),
    }
}

/// Returns the paths of all entries of a folder, or nothing if it cannot be read.
fn paths_in(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Adds every cgroup with this name that is at most `depth` levels below a folder.
fn find_control_groups(folder: &Path, name: &str, depth: u32, found: &mut Vec<String>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name() == name {
            found.push(format!("control group {}", path.display()));
        } else if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            find_control_groups(&path, name, depth - 1, found);
        }
    }
}

/// Returns the loop devices whose files are in this folder.
fn loop_devices(folder: &str) -> Vec<String> {
    let devices = paths_in(Path::new("/sys/block"));
    let file = |device: PathBuf| fs::read_to_string(device.join("loop/backing_file")).ok();
    let files = devices.into_iter().filter_map(file);
    files
        .filter(|file| file.starts_with(folder))
        .map(|file| format!("loop device of {file}"))
        .collect()
}
