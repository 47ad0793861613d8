//! Provides a test environment for jails: real ones with the programs of `/rescue` on FreeBSD, emulated ones with
//! busybox on Linux. Both need root.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use scrap_host::os::ids::IdRange;
use scrap_host::runtime::jail::{IS_EMULATED, JailRuntime};
use scrap_host::runtime::{Exec, Listener, Runtime, Start, System};
use scrap_schema::unit::Span;

use crate::bench::{
    Bench, SYSTEM_PROGRAM, WEB, is_alive, keeper_pid, kill, kill_keeper, live_pids, output_of,
    record, start, wait_until,
};

/// Creates tests that need jails.
macro_rules! jailed {
    ($($name:ident)*) => {
        mod run {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                #[ignore = "needs mounts"]
                async fn $name() {
                    super::$name().await;
                }
            )*
        }
    };
}

mod faults;
mod system;

const GRACE: Span = Span::from_secs(60);
/// A static program that contains the usual tools.
const TOOLS: &str = if IS_EMULATED { "/bin/busybox" } else { "/rescue/rescue" };
/// The state of the emulated kernel.
const EMULATION: &str = "/run/scrap-jail-emulation";

pub(crate) struct JailBench {
    runtime: JailRuntime,
    root: tempfile::TempDir,
}

async fn open(root: &Path) -> JailRuntime {
    JailRuntime::open(&root.join("run"), root.join("logs"), crate::program("scrap-keeper"))
        .await
        .unwrap()
}

impl Bench for JailBench {
    type R = JailRuntime;
    const EXIT_AFTER_STOP: &str = "exit status 0";
    const NEEDS_COMMAND: bool = false;
    const FOREIGN_LISTENER: Listener = Listener::NoProgram;

    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let bench = Self { runtime: open(root.path()).await, root };
        let bin = bench.rootfs().join("bin");
        fs::create_dir_all(&bin).unwrap();
        fs::create_dir(bench.rootfs().join("etc")).unwrap();
        fs::copy(TOOLS, bin.join("tools")).expect("run `.ci/tools tests`");
        for tool in
            ["sh", "[", "sleep", "cat", "ls", "echo", "id", "rm", "stty", "kill", "hostname", "nc"]
        {
            symlink("tools", bin.join(tool)).unwrap();
        }
        bench.runtime.prepare(WEB, &bench.data(), IdRange::UNMAPPED).await.unwrap();
        bench
    }

    fn runtime(&self) -> &JailRuntime {
        &self.runtime
    }

    fn order(&self, epoch: u64) -> Start {
        Start { epoch: scrap_schema::id::Epoch(epoch), ..self.shell_order(SYSTEM_PROGRAM) }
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

impl JailBench {
    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn rootfs(&self) -> PathBuf {
        self.data().join("rootfs")
    }

    fn system(&self) -> System {
        let (hostname, ids) = ("web".to_owned(), IdRange::UNMAPPED);
        System {
            hostname,
            ids,
            pids: 200,
            interface: None,
            mounts: Vec::new(),
            devices: Vec::new(),
        }
    }

    fn shell_order(&self, script: &str) -> Start {
        Start { system: Some(self.system()), ..start(&["/bin/sh", "-c", script], &self.data(), 1) }
    }

    /// Writes an executable file into the jail.
    fn write_file(&self, name: &str, text: &str) {
        let (new, path) = (self.rootfs().join("new"), self.rootfs().join(name));
        fs::write(&new, text).unwrap();
        fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::rename(new, path).unwrap();
    }

    /// Waits until a file of the jail contains a pid.
    async fn pid_in(&self, name: &str) -> i32 {
        let read = || fs::read_to_string(self.rootfs().join(name)).ok()?.trim().parse::<i32>().ok();
        wait_until(async || read().is_some()).await;
        read().unwrap()
    }

    /// Runs a script in the jail. Returns its output.
    async fn run_inside(&self, user: Option<&str>, script: &str) -> String {
        let command = ["sh", "-c", script].map(str::to_owned).into();
        let exec =
            Exec { grain: WEB, command, env: [].into(), tty: None, user: user.map(Into::into) };
        let output = self.runtime.exec(exec).await.unwrap().child.wait_with_output().await.unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    async fn log(&self) -> String {
        String::from_utf8(self.runtime.logs(WEB, 0, None, 9999).await.unwrap().text).unwrap()
    }

    fn name(&self) -> String {
        record(self.root.path()).unwrap()["cage"]["group"].as_str().unwrap().to_owned()
    }

    fn keeper_pid(&self) -> i32 {
        keeper_pid(&record(self.root.path()).unwrap())
    }

    /// Returns the running processes in the jail.
    fn pids(&self) -> Vec<i32> {
        if IS_EMULATED {
            return live_pids(|it| {
                fs::read_link(it.join("root")).is_ok_and(|it| it == self.rootfs())
            });
        }
        let jails = output_of("jls", &["-d", "jid", "path"]);
        let own = jails.lines().filter_map(|line| line.strip_suffix(self.rootfs().to_str()?));
        let pids: String = own.map(|id| output_of("pgrep", &["-j", id.trim()])).collect();
        pids.lines().map(|pid| pid.parse().unwrap()).filter(|pid| is_alive(*pid)).collect()
    }

    /// Returns the mountpoints below the root of the jail.
    fn mounts(&self) -> Vec<String> {
        let (all, root) = (output_of("mount", &[]), self.rootfs());
        let paths = all.lines().filter_map(|line| line.split(' ').nth(2));
        paths.filter_map(|path| path.strip_prefix(root.to_str()?)).map(str::to_owned).collect()
    }

    /// Returns the rules of rctl for the jail, without its name.
    fn limits(&self) -> Vec<String> {
        let name = self.name();
        let rules: String = if IS_EMULATED {
            let files = fs::read_dir(format!("{EMULATION}/limits/{name}")).into_iter().flatten();
            files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
        } else {
            output_of("rctl", &[&format!("jail:{name}")])
        };
        let mut rules: Vec<_> =
            rules.lines().map(|it| it.replace(&format!("jail:{name}:"), "")).collect();
        rules.sort();
        rules
    }

    /// Returns whether the jail exists and is not dying.
    fn exists(&self) -> bool {
        let folder = Path::new(EMULATION).join("jails").join(self.name());
        match IS_EMULATED {
            true => folder.exists() && !folder.join("dying").exists(),
            false => output_of("jls", &["name"]).lines().any(|name| name == self.name()),
        }
    }

    #[track_caller]
    fn assert_gone(&self) {
        assert_eq!((self.pids(), self.mounts(), self.limits()), (vec![], vec![], vec![]));
        assert!(!self.exists());
    }
}

impl Drop for JailBench {
    /// Cleans up after a failed test. Mounts would keep its folder from being removed.
    fn drop(&mut self) {
        if kill_keeper(self.root.path()).is_none() {
            return;
        }
        self.pids().into_iter().for_each(kill);
        let _ = fs::remove_file(self.rootfs().join("dev/.busy"));
        let stop = async { open(self.root.path()).await.stop(WEB, Span::ZERO).await };
        let _ = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(stop));
    }
}
