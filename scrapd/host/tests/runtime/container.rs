//! Provides a test environment for containers with a busybox system. Each test uses its own range of uids.
//!
//! Needs root, LXC, and `SCRAP_TEST_LXC`: a directory for the root file systems that other users can traverse. The uids
//! come from the first line for root in `/etc/subuid`.

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use scrap_host::os::ids::IdRange;
use scrap_host::runtime::lxc::LxcRuntime;
use scrap_host::runtime::{Exec, Listener, Runtime, Start, System};

use crate::bench::{Bench, SYSTEM_PROGRAM, WEB, keeper_pid, kill, kill_keeper, record, start};

/// Number of uids for one grain.
const COUNT: u32 = 65_536;

pub(crate) struct LxcBench {
    pub(crate) runtime: LxcRuntime,
    pub(crate) root: tempfile::TempDir,
    pub(crate) ids: IdRange,
    _claim: File,
}

fn scratch() -> PathBuf {
    let folder = std::env::var_os("SCRAP_TEST_LXC");
    folder
        .unwrap_or_else(|| panic!("no folder for containers: start the test with tests/run"))
        .into()
}

/// Returns the first uid that `/etc/subuid` assigns to root, and their number.
fn ids_of_root() -> (u32, u32) {
    let text = fs::read_to_string("/etc/subuid").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("root:")).unwrap();
    let (first, count) = line.split_once(':').unwrap();
    (first.parse().unwrap(), count.parse().unwrap())
}

/// Returns the last uids of root, for the tests that need many. The other tests use the first ones.
pub(crate) fn last_ids(count: u32) -> IdRange {
    let (first, available) = ids_of_root();
    assert!(available / 2 > count, "/etc/subuid assigns only {available} ids to root");
    IdRange { base: first + (available - count), count }
}

/// Reserves a range of uids that no other running test uses.
pub(crate) fn claim_ids() -> (IdRange, File) {
    let (first, count) = ids_of_root();
    let folder = scratch().join("ids");
    fs::create_dir_all(&folder).unwrap();
    for number in 0..count / COUNT {
        let file = File::create(folder.join(number.to_string())).unwrap();
        let ids = IdRange { base: first + number * COUNT, count: COUNT };
        match file.try_lock() {
            // Skip a range if a killed test has left processes in it.
            Ok(()) if running_pids(ids).is_empty() => return (ids, file),
            Ok(()) | Err(TryLockError::WouldBlock) => (),
            Err(TryLockError::Error(error)) => panic!("{error}"),
        }
    }
    panic!("/etc/subuid has no free range of {COUNT} ids for root");
}

/// Creates a busybox system below `data`, owned by root as in a template.
pub(crate) fn make_system(data: &Path) {
    let rootfs = data.join("rootfs");
    for folder in ["bin", "sbin", "dev", "proc", "sys", "etc", "tmp", "root", "run"] {
        fs::create_dir_all(rootfs.join(folder)).unwrap();
    }
    fs::copy("/bin/busybox", rootfs.join("bin/busybox")).unwrap();
    for tool in [
        "sh", "[", "sleep", "cat", "ls", "echo", "true", "id", "env", "mount", "mkdir", "mknod",
        "rm", "touch", "chmod", "stty", "tty", "dd", "ps", "kill", "printf", "head", "grep",
        "readlink", "setsid", "unshare", "wc", "nproc",
    ] {
        symlink("busybox", rootfs.join("bin").join(tool)).unwrap();
    }
    symlink("../bin/busybox", rootfs.join("sbin/init")).unwrap();
    fs::write(rootfs.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nwww:x:33:34::/:/bin/sh\n")
        .unwrap();
    fs::write(rootfs.join("etc/group"), "root:x:0:\nwww:x:34:\n").unwrap();
    fs::write(rootfs.join("etc/inittab"), "::sysinit:/bin/echo booted\n::askfirst:/bin/sh\n")
        .unwrap();
}

pub(crate) async fn open(root: &Path) -> LxcRuntime {
    let keeper = crate::program("scrap-keeper");
    LxcRuntime::open(&root.join("run"), root.join("logs"), keeper).await.unwrap()
}

impl Bench for LxcBench {
    type R = LxcRuntime;
    const EXIT_AFTER_STOP: &str = "exit status 0";
    const NEEDS_COMMAND: bool = false;
    const FOREIGN_LISTENER: Listener = Listener::NoProgram;

    async fn new() -> Self {
        let root = tempfile::Builder::new().prefix("t").tempdir_in(scratch()).unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let data = root.path().join("data");
        fs::create_dir(&data).unwrap();
        make_system(&data);
        let (ids, claim) = claim_ids();
        let runtime = open(root.path()).await;
        runtime.prepare(WEB, &data, ids).await.unwrap();
        Self { runtime, root, ids, _claim: claim }
    }

    fn runtime(&self) -> &LxcRuntime {
        &self.runtime
    }

    fn order(&self, epoch: u64) -> Start {
        self.shell_order(SYSTEM_PROGRAM, epoch)
    }

    async fn reopen(&mut self) {
        self.runtime = open(self.root.path()).await;
    }

    fn crash(&self) {
        self.write_file("crash", "");
    }

    fn end_restart_delay(&self) {}

    fn print_from_grain(&self, text: &str) {
        self.write_file("say", text);
    }
}

/// Creates tests that need containers.
macro_rules! contained {
    ($($name:ident)*) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs lxc"]
            async fn $name() {
                super::$name().await;
            }
        )*
    };
}
pub(crate) use contained;

impl LxcBench {
    pub(crate) fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub(crate) fn rootfs(&self) -> PathBuf {
        self.data().join("rootfs")
    }

    pub(crate) fn system(&self) -> System {
        System {
            hostname: "web".to_owned(),
            ids: self.ids,
            pids: 0,
            interface: None,
            mounts: Vec::new(),
            devices: Vec::new(),
        }
    }

    /// Returns an order for a script that runs as the first process of the container.
    pub(crate) fn shell_order(&self, script: &str, epoch: u64) -> Start {
        let order = start(&["/bin/sh", "-c", script], &self.data(), epoch);
        Start { system: Some(self.system()), ..order }
    }

    /// Returns an order for the init of the container.
    pub(crate) fn boot_order(&self, epoch: u64) -> Start {
        Start { command: Vec::new(), ..self.shell_order("", epoch) }
    }

    pub(crate) fn write_file(&self, name: &str, text: &str) {
        fs::write(self.rootfs().join("new"), text).unwrap();
        fs::rename(self.rootfs().join("new"), self.rootfs().join(name)).unwrap();
    }

    pub(crate) fn record(&self) -> serde_json::Value {
        record(self.root.path()).unwrap()
    }

    pub(crate) fn keeper_pid(&self) -> i32 {
        keeper_pid(&self.record())
    }

    /// Returns the cgroup directories of the grain.
    pub(crate) fn cgroup_dirs(&self) -> Vec<PathBuf> {
        let record = self.record();
        cgroup_dirs(record["cage"]["group"].as_str().unwrap())
    }

    /// Returns all running processes with a uid of the grain.
    pub(crate) fn running_pids(&self) -> Vec<i32> {
        running_pids(self.ids)
    }
}

impl LxcBench {
    /// Runs a command inside the container. Returns its output and its exit status.
    pub(crate) async fn run_inside(&self, command: &[&str]) -> (String, Option<i32>) {
        let exec = exec(command);
        let child = self.runtime.exec(exec).await.unwrap().child;
        let output = child.wait_with_output().await.unwrap();
        let text = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&text).into_owned(), output.status.code())
    }

    /// Waits until a file of the container contains a complete line.
    pub(crate) async fn wait_for_line(&self, name: &str) -> String {
        let path = self.rootfs().join(name);
        let read = || fs::read_to_string(&path).ok().filter(|text| text.ends_with('\n'));
        // Keep the text of the first complete read: the file may be written again.
        let mut seen = None;
        crate::bench::wait_until(async || {
            seen = read();
            seen.is_some()
        })
        .await;
        seen.unwrap()
    }

    /// Returns the pid of the program that creates the container.
    pub(crate) fn launcher_pid(&self) -> i32 {
        let keeper = self.keeper_pid();
        let children = format!("/proc/{keeper}/task/{keeper}/children");
        fs::read_to_string(children).unwrap().split_whitespace().next().unwrap().parse().unwrap()
    }

    /// Checks that no process and no cgroup of the grain is left.
    #[track_caller]
    pub(crate) fn assert_gone(&self) {
        let read = |pid: i32, name: &str| fs::read_to_string(format!("/proc/{pid}/{name}"));
        let show = |pid| ["cmdline", "cgroup", "stat"].map(|name| read(pid, name));
        let left: Vec<_> = self.running_pids().into_iter().map(show).collect();
        assert!(left.is_empty(), "{left:#?}");
        assert_eq!(self.cgroup_dirs(), Vec::<PathBuf>::new());
    }
}

pub(crate) fn exec(command: &[&str]) -> Exec {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    Exec { grain: WEB, command, env: [].into(), tty: None, user: None }
}

/// Returns the directories of a cgroup in all hierarchies.
pub(crate) fn cgroup_dirs(group: &str) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    let lines = mounts.lines().filter(|line| line.contains(" cgroup"));
    let folders = lines.map(|line| Path::new(line.split(' ').nth(1).unwrap()).join(group));
    folders.filter(|folder| folder.exists()).collect()
}

/// Returns all running processes with a uid in this range.
pub(crate) fn running_pids(ids: IdRange) -> Vec<i32> {
    let pids = fs::read_dir("/proc").unwrap().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let has = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("Uid:")).unwrap_or_default();
        line.split_whitespace().any(|user| user.parse().is_ok_and(|user| ids.contains(user)))
    };
    pids.filter(has).filter(|pid| crate::bench::is_alive(*pid)).collect()
}

impl Drop for LxcBench {
    /// Cleans up after a failed test: kills all processes and removes the cgroups.
    fn drop(&mut self) {
        let Some(record) = kill_keeper(self.root.path()) else { return };
        let group = record["cage"]["group"].as_str().unwrap();
        let limit = std::time::Instant::now() + std::time::Duration::from_secs(10);
        // The program that creates the container ends shortly after it. Only then can the cgroup be removed.
        while std::time::Instant::now() < limit {
            self.running_pids().into_iter().for_each(kill);
            for folder in cgroup_dirs(group) {
                for below in ["system/.lxc", "system", "monitor", "."] {
                    let _ = fs::remove_dir(folder.join(below));
                }
            }
            if self.running_pids().is_empty() && cgroup_dirs(group).is_empty() {
                break;
            }
        }
    }
}
