//! A node under test: its folder, its configuration and its daemon.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use scrap_schema::timing::Timing;

use super::processes::{self, ProcessIdentity};
use super::{LocalClusterSpec, program, wait_for};

/// Number of lines of a log that are printed when a test fails.
const TAIL: usize = 60;
/// Programs of a node that an upgrade replaces.
const PROGRAMS: [&str; 3] = ["scrapd", "scrap-keeper", "scrap-guard"];

/// A node under test.
pub struct NodeUnderTest {
    /// Name of the node.
    pub name: String,
    /// Folder that contains everything of the node.
    pub dir: PathBuf,
    /// Port of its API.
    pub api: u16,
    /// Port for other nodes.
    pub peer: u16,
    /// Role of the node.
    pub role: &'static str,
    daemon: Option<Child>,
}

impl NodeUnderTest {
    /// Creates the folder and the configuration of a node.
    pub(super) fn new(
        dir: PathBuf,
        name: &str,
        ports: (u16, u16),
        spec: &LocalClusterSpec,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(&dir)?;
        let role = if spec.witness == Some(name) { "witness" } else { "data" };
        let (api, peer) = ports;
        let node = Self { name: name.to_owned(), dir, api, peer, role, daemon: None };
        if let Some(folder) = &spec.programs {
            node.install(folder)?;
        }
        fs::write(node.config(), node.configuration(spec)?)?;
        Ok(node)
    }

    /// Replaces the programs of the node by those in a folder. Programs that run continue.
    ///
    /// # Errors
    /// A program is missing, or cannot be replaced.
    pub fn install(&self, folder: &Path) -> anyhow::Result<()> {
        let installed = self.dir.join("bin");
        fs::create_dir_all(&installed)?;
        for name in PROGRAMS {
            let program = folder.join(name).canonicalize();
            let program =
                program.with_context(|| format!("no program {name} in {}", folder.display()))?;
            let link = installed.join("new");
            std::os::unix::fs::symlink(program, &link)?;
            fs::rename(link, installed.join(name))?;
        }
        Ok(())
    }

    /// Returns the path of an installed program, or of the one of this workspace if none was installed.
    fn program(&self, name: &str) -> anyhow::Result<PathBuf> {
        let installed = self.dir.join("bin").join(name);
        if installed.exists() { Ok(installed) } else { program(name) }
    }

    /// Returns the content of `scrapd.toml`.
    fn configuration(&self, spec: &LocalClusterSpec) -> anyhow::Result<String> {
        let Timing { renew, suspect, stop, lease, kill, tick, ticks } = spec.timing;
        let (heartbeat, election) = spec.raft_timeouts;
        let keeper = self.program("scrap-keeper")?;
        Ok(format!(
            "data_dir = \"{data}\"\nrun_dir = \"{run}\"\nname = \"{name}\"\nrole = \"{role}\"\non_shutdown = \"{on_shutdown}\"\n\
             [labels]\nzone = \"{name}\"\n\
             [listen]\napi = \"127.0.0.1:{api}\"\npeer = \"127.0.0.1:{peer}\"\n\
             [host]\ndatasets = \"dir\"\nruntime = \"process\"\nkeeper = \"{keeper}\"\n\
             [fence]\nsettings = \"{root}/fence\"\nagents = \"{root}/agents\"\nhooks = \"{root}/hooks\"\n\
             [reserve]\ncpu = 64\nmemory = \"64GiB\"\ndisk = \"1024GiB\"\n\
             [log]\nfilter = \"{filter}\"\n\
             [timing]\nrenew = \"{renew}\"\nsuspect = \"{suspect}\"\nstop = \"{stop}\"\nlease = \"{lease}\"\n\
             kill = \"{kill}\"\ntick = \"{tick}\"\nticks = {ticks}\n\
             [raft]\nheartbeat = \"{heartbeat}\"\nelection = \"{election}\"\n{more}",
            data = self.data().display(),
            run = self.dir.join("run").display(),
            root = self.dir.parent().context("the directory of the node has no parent")?.display(),
            name = self.name,
            role = self.role,
            on_shutdown = spec.on_shutdown,
            api = self.api,
            peer = self.peer,
            keeper = keeper.display(),
            filter = spec.log_filter,
            more = spec.extra_config,
        ))
    }

    /// Returns the socket of its API.
    #[must_use]
    pub fn server(&self) -> String {
        self.dir.join("run/scrapd.sock").display().to_string()
    }

    /// Returns its data folder.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn config(&self) -> PathBuf {
        self.dir.join("scrapd.toml")
    }

    /// Replaces the IP address in its configuration. The ports stay the same.
    ///
    /// # Errors
    /// The configuration cannot be changed.
    pub fn change_address(&self, ip: Ipv4Addr) -> anyhow::Result<()> {
        let config = fs::read_to_string(self.config())?;
        let config = config.replace(&format!("\"{}:", Ipv4Addr::LOCALHOST), &format!("\"{ip}:"));
        Ok(fs::write(self.config(), config)?)
    }

    /// Returns the path of its log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.dir.join("scrapd.log")
    }

    /// Returns a `scrapd` command for this node. Its output goes to the log.
    pub(super) fn scrapd(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut command = Command::new(self.program("scrapd")?);
        command.args(arguments).env("SCRAPD_CONFIG", self.config()).current_dir(&self.dir);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }

    /// Runs `scrapd` with these arguments to its end. Returns whether it succeeded, and its output.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn run_to_end(&self, arguments: &[&str]) -> anyhow::Result<(bool, String)> {
        self.run_with_input(arguments, "").await
    }

    /// Like [`Self::run_to_end`], with a short text on stdin.
    ///
    /// # Errors
    /// The program cannot be started.
    pub async fn run_with_input(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> anyhow::Result<(bool, String)> {
        let (mut command, (reader, mut writer)) = (self.scrapd(arguments)?, std::io::pipe()?);
        writer.write_all(input.as_bytes())?;
        drop(writer);
        command.stdin(reader).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let output_bytes = [output.stdout, output.stderr].concat();
        Ok((output.status.success(), String::from_utf8_lossy(&output_bytes).into_owned()))
    }

    /// Starts `scrapd` with these arguments. Its output goes to the log.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn spawn(&self, arguments: &[&str]) -> anyhow::Result<Child> {
        Ok(self.scrapd(arguments)?.spawn()?)
    }

    /// Returns the log of its daemon.
    #[must_use]
    pub fn read_log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log()).unwrap_or_default()).into_owned()
    }

    /// Runs `scrapd init` or `scrapd join` to its end.
    ///
    /// # Errors
    /// The command fails.
    pub async fn prepare(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = self.scrapd(arguments)?;
        let ended = tokio::task::spawn_blocking(move || command.status()).await??;
        if !ended.success() {
            bail!(
                "`scrapd {}` failed on node {}: {ended}\n{}",
                arguments.join(" "),
                self.name,
                self.log_tail()
            );
        }
        Ok(())
    }

    /// Starts the daemon and returns at once.
    ///
    /// # Errors
    /// The daemon is running already, or cannot be started.
    pub fn start(&mut self) -> anyhow::Result<()> {
        self.start_with_env(&[])
    }

    /// Starts the daemon with additional environment variables.
    ///
    /// # Errors
    /// The daemon is running already, or cannot be started.
    pub fn start_with_env(&mut self, variables: &[(&str, &str)]) -> anyhow::Result<()> {
        if self.is_running() {
            bail!("node {} is already running", self.name);
        }
        let mut command = self.scrapd(&["run"])?;
        command.envs(variables.iter().copied());
        self.daemon = Some(command.spawn().context("cannot start scrapd")?);
        Ok(())
    }

    /// Returns the process of the daemon, if it runs.
    #[must_use]
    pub fn process(&self) -> Option<ProcessIdentity> {
        let child = self.daemon.as_ref()?;
        ProcessIdentity::of(i32::try_from(child.id()).ok()?)
    }

    /// Returns whether the daemon runs.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process().is_some()
    }

    /// Sends a signal to the daemon.
    pub fn signal(&self, signal: Signal) {
        if let Some(daemon) = self.process() {
            daemon.signal(signal);
        }
    }

    /// Kills the daemon with `kill -9`, and nothing else.
    ///
    /// # Errors
    /// The daemon cannot be killed.
    pub fn kill9(&mut self) -> anyhow::Result<()> {
        if let Some(mut daemon) = self.daemon.take() {
            daemon.kill()?;
            daemon.wait()?;
        }
        Ok(())
    }

    /// Kills the daemon, the keepers and the grains, as in a power cut. Unsynced writes are not lost, because the
    /// machine of the test keeps its power.
    ///
    /// # Errors
    /// A process cannot be killed.
    pub fn kill9_with_grains(&mut self) -> anyhow::Result<()> {
        // Suspends all processes first, so that none notices the end of another one.
        for process in processes::of_folder(&self.dir) {
            process.signal(Signal::STOP);
        }
        processes::kill_all(&self.dir)?;
        self.kill9()
    }

    /// Asks the daemon to end and waits until it has ended.
    ///
    /// # Errors
    /// The daemon does not end in time, or ends with an error.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM);
        let ended = self.wait_for_exit(Duration::from_secs(30)).await?;
        if !ended.success() {
            bail!("node {} has exited with {ended}\n{}", self.name, self.log_tail());
        }
        Ok(())
    }

    /// Waits until the daemon has ended by itself.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn wait_for_exit(
        &mut self,
        limit: Duration,
    ) -> anyhow::Result<std::process::ExitStatus> {
        let Some(mut daemon) = self.daemon.take() else {
            bail!("node {} is not running", self.name)
        };
        let condition = format!("the daemon of node {} has exited", self.name);
        let ended = wait_for(limit, &condition, async || Ok(daemon.try_wait()?)).await;
        if ended.is_err() {
            self.daemon = Some(daemon);
        }
        ended
    }

    /// Returns the running processes of grains on this node, without the daemon and the keepers.
    #[must_use]
    pub fn grain_processes(&self) -> Vec<ProcessIdentity> {
        let all = processes::of_folder(&self.dir).into_iter();
        all.filter(|process| process.env_variable("SCRAP_INSTANCE").is_some()).collect()
    }

    /// Returns the running keepers on this node.
    #[must_use]
    pub fn keepers(&self) -> Vec<ProcessIdentity> {
        let all = processes::of_folder(&self.dir).into_iter();
        all.filter(|process| process.program().as_deref() == Some("scrap-keeper")).collect()
    }

    /// Returns the end of its log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        log_tail(&self.log())
    }
}

fn log_tail(path: &Path) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines.get(lines.len().saturating_sub(TAIL)..).unwrap_or_default().join("\n")
}
