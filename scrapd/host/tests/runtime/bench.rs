//! Provides one test environment per runtime backend. A test can make the running program write to its log and crash.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use scrap_host::os::clock;
use scrap_host::runtime::mem::MemRuntime;
use scrap_host::runtime::process::ProcessRuntime;
use scrap_host::runtime::{Instance, InstanceState, Listener, Runtime, Start};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::{Bytes, MilliCpu, Span};

pub(crate) const WEB: GrainId = GrainId(1);

pub(crate) trait Bench: Sized {
    type R: Runtime;
    /// The last exit of a program that ended after a request to stop.
    const EXIT_AFTER_STOP: &str = "signal 15";
    /// Whether an order needs a command.
    const NEEDS_COMMAND: bool = true;
    /// What the backend finds at a port on which a program outside of the grain listens.
    const FOREIGN_LISTENER: Listener;
    async fn new() -> Self;
    fn runtime(&self) -> &Self::R;
    /// Returns an order for a program that runs until a test ends it.
    fn order(&self, epoch: u64) -> Start;
    /// Restarts the daemon.
    async fn reopen(&mut self);
    /// Makes the program exit with status 3.
    fn crash(&self);
    /// Allows the restart after a crash.
    fn end_restart_delay(&self);
    /// Makes the program write to its log.
    fn print_from_grain(&self, text: &str);
}

pub(crate) fn start(command: &[&str], data: &Path, epoch: u64) -> Start {
    Start {
        grain: WEB,
        epoch: Epoch(epoch),
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        env: BTreeMap::from([("GREETING".to_owned(), "hello".to_owned())]),
        data: data.to_owned(),
        memory: Bytes(0),
        cpu: MilliCpu(0),
        pids: 0,
        deadline: None,
        grace: Span::from_secs(5),
        system: None,
    }
}

pub(crate) async fn instance<R: Runtime>(runtime: &R) -> Option<Instance> {
    let list = runtime.list().await.unwrap();
    list.instances.into_iter().find(|instance| instance.grain == WEB)
}

pub(crate) async fn wait_for_state<R: Runtime>(runtime: &R, state: InstanceState) -> Instance {
    let mut last = None;
    let wait = async {
        loop {
            last = instance(runtime).await;
            if let Some(found) = last.clone().filter(|instance| instance.state == state) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(30), wait).await;
    found.unwrap_or_else(|_| panic!("expected {state:?}, found {last:?}"))
}

pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.unwrap();
}

pub(crate) fn soon(ms: u64) -> BootTime {
    clock::boot_time() + Span::from_ms(ms)
}

pub(crate) struct MemBench {
    runtime: MemRuntime,
}

impl Bench for MemBench {
    type R = MemRuntime;
    const FOREIGN_LISTENER: Listener = Listener::Grain;
    async fn new() -> Self {
        Self { runtime: MemRuntime::new() }
    }
    fn runtime(&self) -> &MemRuntime {
        &self.runtime
    }
    fn order(&self, epoch: u64) -> Start {
        start(&["anything"], Path::new("/"), epoch)
    }
    async fn reopen(&mut self) {
        self.runtime = self.runtime.clone();
    }
    fn crash(&self) {
        self.runtime.crash(WEB, "exit status 3");
    }
    fn end_restart_delay(&self) {
        self.runtime.end_restart_delay(WEB);
    }
    fn print_from_grain(&self, text: &str) {
        self.runtime.write_log(WEB, text);
    }
}

pub(crate) struct ProcessBench {
    pub(crate) runtime: ProcessRuntime,
    pub(crate) root: tempfile::TempDir,
}

const PROGRAM: &str = "while :; do
    if [ -e crash ]; then rm crash; exit 3; fi
    if [ -e say ]; then { rm say; cat; } <say; fi
    sleep 0.01
done";

/// The same for a container or a jail.
pub(crate) const SYSTEM_PROGRAM: &str = "trap 'exit 0' TERM
while :; do
    if [ -e /crash ]; then rm -f /crash; exit 3; fi
    if [ -e /say ]; then { rm -f /say; cat; } </say; fi
    sleep 0.01
done";

async fn open(root: &Path) -> ProcessRuntime {
    let keeper = crate::program("scrap-keeper");
    ProcessRuntime::open(&root.join("run"), root.join("logs"), keeper).await.unwrap()
}

impl Bench for ProcessBench {
    type R = ProcessRuntime;
    const FOREIGN_LISTENER: Listener = Listener::OtherProgram;
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("data")).unwrap();
        Self { runtime: open(root.path()).await, root }
    }
    fn runtime(&self) -> &ProcessRuntime {
        &self.runtime
    }
    fn order(&self, epoch: u64) -> Start {
        self.shell_order(PROGRAM, epoch)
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

impl ProcessBench {
    /// Returns an order for a shell script. Only tests use a shell, never the product.
    pub(crate) fn shell_order(&self, script: &str, epoch: u64) -> Start {
        start(&["sh", "-c", script], &self.root.path().join("data"), epoch)
    }

    fn write_file(&self, name: &str, text: &str) {
        let data = self.root.path().join("data");
        fs::write(data.join("new"), text).unwrap();
        fs::rename(data.join("new"), data.join(name)).unwrap();
    }

    /// Returns the record that the keeper has written.
    pub(crate) fn record(&self) -> serde_json::Value {
        record(self.root.path()).unwrap()
    }

    pub(crate) fn keeper_pid(&self) -> i32 {
        keeper_pid(&self.record())
    }

    /// Waits for a file in the data directory and returns the pid in it.
    pub(crate) async fn pid_in(&self, name: &str) -> i32 {
        let path = self.root.path().join("data").join(name);
        let read = || fs::read_to_string(&path).ok()?.trim().parse::<i32>().ok();
        wait_until(async || read().is_some()).await;
        read().unwrap()
    }
}

impl Drop for ProcessBench {
    /// Cleans up after a failed test: kills the keeper, which takes its program with it, and all processes with its
    /// tag.
    fn drop(&mut self) {
        let Some(record) = kill_keeper(self.root.path()) else { return };
        for pid in pids_with_tag(record["tag"].as_str().unwrap()) {
            kill(pid);
        }
    }
}

/// Returns the record of the keeper whose run directory is in `root`, if it is readable.
pub(crate) fn record(root: &Path) -> Option<serde_json::Value> {
    let text = fs::read(root.join(format!("run/{WEB}/keeper.json"))).ok()?;
    serde_json::from_slice(&text).ok()
}

pub(crate) fn keeper_pid(record: &serde_json::Value) -> i32 {
    i32::try_from(record["keeper"]["pid"].as_i64().unwrap()).unwrap()
}

/// Kills a keeper unless its grain was stopped, and returns its record.
pub(crate) fn kill_keeper(root: &Path) -> Option<serde_json::Value> {
    let record = record(root)?;
    if record["status"]["state"] != "stopped" {
        kill(keeper_pid(&record));
    }
    Some(record)
}

pub(crate) fn kill(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
}

/// Returns the output of a program of this machine.
#[expect(clippy::disallowed_methods, reason = "checks the machine without the code under test")]
pub(crate) fn output_of(program: &str, arguments: &[&str]) -> String {
    let output = std::process::Command::new(program).args(arguments).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns whether a process runs. A zombie does not count.
pub(crate) fn is_alive(pid: i32) -> bool {
    let state = if cfg!(target_os = "linux") {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.rsplit(')').next().unwrap().to_owned()
    } else {
        output_of("ps", &["-o", "state=", "-p", &pid.to_string()])
    };
    state.trim_start().starts_with(|state| state != 'Z')
}

/// Returns the running processes with this tag in their environment.
pub(crate) fn pids_with_tag(tag: &str) -> Vec<i32> {
    let tag = format!("SCRAP_INSTANCE={tag}");
    if cfg!(target_os = "freebsd") {
        let all = output_of("ps", &["-axeww", "-o", "pid=", "-o", "command="]);
        let tagged = all.lines().filter(|line| line.contains(&tag));
        return tagged.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
    }
    live_pids(|folder| {
        let environment = fs::read(folder.join("environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == tag.as_bytes())
    })
}

/// Returns the running processes whose folder in `/proc` meets a condition.
pub(crate) fn live_pids(condition: impl Fn(&Path) -> bool) -> Vec<i32> {
    let folders = fs::read_dir("/proc").unwrap().flatten().filter(|it| condition(&it.path()));
    let pids = folders.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| is_alive(*pid)).collect()
}

/// Copies a folder out of the running grain, and unpacks it into another folder there.
pub(crate) async fn copy_folder(runtime: &impl Runtime, from: &str, to: &str) {
    use scrap_host::runtime::file_copy::{CopyTarget, FileCopy};
    use tokio::io::AsyncWriteExt as _;
    let read = FileCopy::Read { path: from.to_owned(), packed: false };
    let output = runtime.copy(WEB, &read).await.unwrap().child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let unpack = FileCopy::Unpack(CopyTarget { path: to.to_owned(), name: None }, None);
    let mut child = runtime.copy(WEB, &unpack).await.unwrap().child;
    let archive = output.stdout.strip_prefix(b"folder\n").unwrap();
    // This fails if the program has ended at the end of the archive, or with an error.
    let _ = child.stdin.take().unwrap().write_all(archive).await;
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
