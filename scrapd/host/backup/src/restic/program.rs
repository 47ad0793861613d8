//! Runs restic with the lowest priority, and ends it if it stalls or if its caller stops waiting.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, setpriority_pgrp};
use scrap_host_os::{cgroups, run, sys};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout};

use super::messages::Messages;
use super::output::RepositoryLock;
use crate::error::{Result, TargetError, TargetErrorKind};
use crate::{BackupDirs, Progress};

const NAME: &str = "restic";
/// Exit status of a backup that lacks some files. From restic 0.19, also of a `forget` that has left snapshots.
const INCOMPLETE: i32 = 3;
/// restic has stalled if it reads and writes less than this many bytes in this time. It renews its lock meanwhile.
const STALLED: (u64, Duration) = (256 << 10, Duration::from_secs(20 * 60));
/// Interval in which its progress is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// How long it may take to remove its lock after an interruption.
const CLEANUP_LIMIT: Duration = Duration::from_secs(5);
/// The commands that no operator waits for, and that need much processor time.
const BACKGROUND: [&str; 3] = ["backup", "prune", "check"];

/// The options and the environment of all commands for one repository.
pub(super) struct Program {
    name: &'static str,
    pub(super) options: Vec<String>,
    pub(super) env: Vec<(&'static str, String)>,
    /// A secret that must not appear in errors.
    pub(super) hidden: Option<String>,
    has_containers: bool,
}

/// One command.
pub(super) struct Call<'a> {
    pub(super) arguments: &'a [&'a str],
    pub(super) folder: Option<&'a Path>,
    pub(super) stdin: Option<File>,
    /// Receives the number of bytes that restic has written.
    pub(super) written: Option<&'a Progress>,
    /// The value of `RESTIC_FEATURES`.
    pub(super) features: Option<&'a str>,
}

impl<'a> Call<'a> {
    pub(super) fn of(arguments: &'a [&'a str]) -> Self {
        Self { arguments, folder: None, stdin: None, written: None, features: None }
    }
}

impl Program {
    pub(super) fn new(BackupDirs { cache, has_containers, .. }: &BackupDirs) -> Result<Self> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(cache);
        created.map_err(TargetError::local("cannot create the cache of restic"))?;
        let cache = cache.display().to_string();
        let env = vec![
            ("RESTIC_CACHE_DIR", cache.clone()),
            ("TMPDIR", cache),
            ("TZ", "UTC".to_owned()),
            // One line of progress per minute.
            ("RESTIC_PROGRESS_FPS", "0.016".to_owned()),
        ];
        Ok(Self {
            name: NAME,
            options: Vec::new(),
            env,
            hidden: None,
            has_containers: *has_containers,
        })
    }

    /// Runs a command, and returns its output.
    pub(super) async fn output(&self, arguments: &[&str]) -> Result<String> {
        let mut output = String::new();
        match self.run(Call::of(arguments), |line| output.extend([line, "\n"])).await? {
            // For example, the server has refused to delete a snapshot.
            Some(incomplete) => Err(TargetErrorKind::of(&incomplete).error(incomplete)),
            None => Ok(output),
        }
    }

    /// Runs a command, and passes on each line of its output. Returns the messages of restic if it has done only a part
    /// of the work.
    pub(super) async fn run(
        &self,
        call: Call<'_>,
        mut on_line: impl FnMut(&str),
    ) -> Result<Option<String>> {
        let written = call.written;
        let mut running = self.start(call)?;
        let Some(child) = running.child.as_mut() else { return Ok(None) };
        let (stdout, stderr, pid) = (running.stdout.as_mut(), running.stderr.as_mut(), child.id());
        let mut messages = Messages::new(self.hidden.as_deref());
        let read_output = read_lines(stdout, |line| {
            on_line(line);
            Ok(())
        });
        let ended = async {
            let exit =
                async { child.wait().await.map_err(TargetError::local("cannot wait for restic")) };
            tokio::try_join!(exit, read_output, read_lines(stderr, |line| messages.add(line)))
        };
        let (status, (), ()) = tokio::select! {
            ended = ended => ended?,
            stalled = measure(pid, written) => return Err(stalled),
        };
        match status.code() {
            Some(0) => Ok(None),
            Some(INCOMPLETE) => Ok(Some(messages.text())),
            _ if messages.is_empty() => {
                Err(TargetErrorKind::Other.error(format!("restic ended with {status}")))
            }
            _ => Err(messages.error()),
        }
    }

    fn start(&self, call: Call<'_>) -> Result<Running> {
        let arguments = call.arguments.iter().map(|argument| (*argument).to_owned());
        let arguments: Vec<String> = self.options.iter().cloned().chain(arguments).collect();
        let mut command = run::command(OsStr::new(self.name), &arguments);
        command.envs(self.env.iter().cloned()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.current_dir(call.folder.unwrap_or(Path::new("/"))).process_group(0);
        command.envs(call.features.map(|features| ("RESTIC_FEATURES", features)));
        if let Some(stdin) = call.stdin {
            command.stdin(stdin);
        }
        let mut child = command.spawn().map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => {
                TargetErrorKind::ProgramMissing.error("restic is not installed")
            }
            _ => TargetError::local("cannot start restic")(error),
        })?;
        if let Some(pid) = pid_of(&child) {
            // This includes the threads that restic has started already, and fails only if it has ended.
            let _ = setpriority_pgrp(Some(pid), 19);
            // A nice value counts only within a cgroup, and containers have their own.
            if self.has_containers
                && call.arguments.first().is_some_and(|name| BACKGROUND.contains(name))
                && let Err(error) = cgroups::move_to_background(pid.as_raw_pid())
            {
                tracing::debug!(%error, "cannot reduce the share of restic");
            }
        }
        Ok(Running { stdout: child.stdout.take(), stderr: child.stderr.take(), child: Some(child) })
    }
}

fn pid_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(i32::try_from(child.id()?).ok()?)
}

/// A process of restic. When this is dropped, the process gets time to remove its lock, and is then killed.
struct Running {
    child: Option<Child>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
}

impl Drop for Running {
    fn drop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        let (Some(pid), Ok(runtime)) = (pid_of(&child), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        // restic prints a line before it removes its lock, and a closed pipe would kill it.
        (child.stdout, child.stderr) = (self.stdout.take(), self.stderr.take());
        // These calls fail only if the processes have ended.
        let _ = kill_process(pid, Signal::INT);
        runtime.spawn(async move {
            if tokio::time::timeout(CLEANUP_LIMIT, child.wait_with_output()).await.is_err() {
                let _ = kill_process_group(pid, Signal::KILL);
            }
        });
    }
}

async fn read_lines(
    pipe: Option<impl AsyncRead + Unpin>,
    mut on_line: impl FnMut(&str) -> Result<()>,
) -> Result<()> {
    let Some(pipe) = pipe else { return Ok(()) };
    let mut lines = BufReader::new(pipe).split(b'\n');
    while let Some(line) =
        lines.next_segment().await.map_err(TargetError::local("cannot read from restic"))?
    {
        on_line(&String::from_utf8_lossy(&line))?;
    }
    Ok(())
}

/// Measures what a process reads and writes, and returns when it has stalled. Never returns if the system does not
/// count this.
async fn measure(pid: Option<u32>, written: Option<&Progress>) -> TargetError {
    let (mut mark, mut since) = (0, Instant::now());
    loop {
        tokio::time::sleep(MEASURE_EVERY).await;
        let Some((read, wrote)) = pid.and_then(|pid| sys::process::transferred_bytes(pid).ok())
        else {
            continue;
        };
        written.iter().for_each(|written| written.store(wrote, Ordering::Relaxed));
        if read + wrote >= mark + STALLED.0 {
            (mark, since) = (read + wrote, Instant::now());
        } else if since.elapsed() >= STALLED.1 {
            let minutes = STALLED.1.as_secs() / 60;
            return TargetErrorKind::Unreachable
                .error(format!("restic has made no progress for {minutes} min"));
        }
    }
}

/// Returns whether the process that has created a lock has ended. Returns `None` if it belongs to another machine.
#[must_use]
pub fn is_lock_owner_gone(lock: &RepositoryLock) -> Option<bool> {
    if rustix::system::uname().nodename().to_bytes() != lock.hostname.as_bytes() {
        return None;
    }
    let pid = Pid::from_raw(lock.pid.max(0))?;
    let has_ended = rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH);
    // After a reboot, another program can have the same pid.
    let uptime = scrap_schema::unit::Span::from_ms(scrap_host_os::clock::boot_time().0);
    let program = sys::process::status(lock.pid.unsigned_abs());
    let is_other_program = program.is_ok_and(|program| !program.name.starts_with(NAME));
    Some(has_ended || is_other_program && lock.time < scrap_host_os::clock::wall() - uptime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn forget_that_the_server_refuses_is_recognized_at_exit_status_3() {
        let (options, env) = Default::default();
        let program = Program { name: "sh", options, env, hidden: None, has_containers: false };
        let script = "echo 'Remove(<snapshot/4f2a>) failed: 403 Forbidden' >&2; exit 3";
        let error = program.output(&["-c", script]).await.unwrap_err();
        assert_eq!(error.kind, TargetErrorKind::ReadOnly, "{}", error.what);
    }
}
