//! Runs further programs in a running container, and opens its console. They inherit nothing of the daemon's
//! environment, and end with the process on the host that represents them.

use std::fs::File;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open};
use scrap_host_os::processes::{self, Process, TAG};
use scrap_schema::id::GrainId;
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout};

use super::{Containers, rootfs};
use crate::keeper::protocol::InstanceRecord;
use crate::keepers::exec::program_failed;
use crate::keepers::{blocking, exec, io_cause};
use crate::{CauseResult, Exec, ExecChild, RuntimeCause, Window};

/// Time limit for the start of a program in a container.
const BEGIN: Duration = Duration::from_secs(5);

impl Containers {
    /// Returns the record and the init of a running grain. Waits a limited time if the grain is starting.
    pub(super) async fn running_init(
        &self,
        grain: GrainId,
    ) -> CauseResult<(InstanceRecord, Process)> {
        let limit = Instant::now() + BEGIN;
        loop {
            let record = self.keepers.running_record(grain).await?;
            if let Some(init) = self.init(&record).await? {
                return Ok((record, init));
            }
            if Instant::now() >= limit {
                return Err(RuntimeCause::NotRunning);
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Does the same, but fails if the grain stays frozen for longer than a snapshot takes. No program starts in it
    /// then, so the caller would wait until it is thawed.
    pub(super) async fn unfrozen_init(
        &self,
        grain: GrainId,
    ) -> CauseResult<(InstanceRecord, Process)> {
        let (record, init) = self.running_init(grain).await?;
        let limit = Instant::now() + BEGIN;
        while record.scope.as_ref().is_some_and(|it| it.group().is_frozen().unwrap_or(false)) {
            if Instant::now() >= limit {
                return Err(RuntimeCause::NotReady {
                    what: "the grain is frozen".to_owned(),
                    hint: "try again when its update or its snapshot has ended".to_owned(),
                });
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok((record, init))
    }

    /// Runs a program in the container.
    pub(super) async fn run_program(&self, exec: &Exec) -> CauseResult<ExecChild> {
        let (_, init) = self.unfrozen_init(exec.grain).await?;
        let name = exec::program_of(&exec.command)?.to_owned();
        let found = blocking(move || rootfs::find_program(init, &name)).await;
        found.map_err(|source| program_failed(&exec.command, source))?;
        let (exec, user) = self.with_user(exec, init).await?;
        self.attach(&exec, user).await
    }

    /// Runs a program in the container. Returns whether it succeeded, and its output.
    pub(super) async fn run_within(
        &self,
        limit: Duration,
        grain: GrainId,
        command: &[&str],
    ) -> CauseResult<(bool, String)> {
        let exec = exec::query(grain, command);
        exec::read_output(self.attach(&exec, None).await?, &exec.command, limit).await
    }

    async fn attach(&self, exec: &Exec, user: Option<(u32, u32)>) -> CauseResult<ExecChild> {
        let record = self.keepers.running_record(exec.grain).await?;
        let mut command =
            self.tool_command(&self.tools.attach, exec.grain, &["-q", "--clear-env"])?;
        exec::check_env(&exec.env)?;
        for (name, value) in &exec.env {
            // Not through the environment of `lxc-attach`, because that runs as root on the host and must not be
            // influenced.
            command.extend(["-v".to_owned(), format!("{name}={value}")]);
        }
        if let Some((user, group)) = user {
            command.extend(["-u".to_owned(), user.to_string()]);
            command.extend(["-g".to_owned(), group.to_string()]);
        }
        command.push("--".to_owned());
        command.extend_from_slice(&exec.command);
        let child = self.spawn(&record, &command, exec.tty).await?;
        kill_with_parent(&child.child)
            .await
            .map_err(|error| io_cause("cannot supervise the program", error))?;
        // The keeper may have killed the grain before the child existed. In this case the child is dropped, which kills
        // it.
        self.keepers.running_record(exec.grain).await?;
        Ok(child)
    }

    /// Opens the console of the container.
    pub(super) async fn open_console(
        &self,
        grain: GrainId,
        window: Window,
    ) -> CauseResult<ExecChild> {
        let (record, _) = self.unfrozen_init(grain).await?;
        let command = self.tool_command(&self.tools.console, grain, &["-q", "-t", "0"])?;
        self.spawn(&record, &command, Some(window)).await
    }

    async fn spawn(
        &self,
        record: &InstanceRecord,
        command: &[String],
        tty: Option<Window>,
    ) -> CauseResult<ExecChild> {
        let spawned = exec::spawn(&self.keepers, command, tty, |command| {
            command.env_clear().env(TAG, &record.tag).current_dir("/");
        });
        spawned.await.map_err(|source| program_failed(command, source))
    }
}

/// Makes sure that the program in the container ends with the process on the host that represents it. Killing that
/// process does not kill the program.
async fn kill_with_parent(outer: &Child) -> std::io::Result<()> {
    let Some(pid) = outer.id().and_then(|pid| i32::try_from(pid).ok()) else { return Ok(()) };
    let Some(pidfd) = Pid::from_raw(pid) else { return Ok(()) };
    let Ok(pidfd) = pidfd_open(pidfd, PidfdFlags::NONBLOCK) else { return Ok(()) };
    // A pidfd is not a pipe, but it becomes readable when the process has ended, and only then.
    let ended = pipe::Receiver::from_file_unchecked(File::from(pidfd))?;
    let search = tokio::spawn(async move {
        if let Some(inner) = wait_for_program(pid).await? {
            tokio::spawn(async move {
                let _ = ended.ready(Interest::READABLE).await;
                inner.signal(Signal::KILL);
            });
        }
        Ok(())
    });
    // On a busy machine the program can start later. The search then continues without the caller.
    timeout(BEGIN, search).await.map_or(Ok(()), |result| result?)
}

/// Returns the program that a process starts in a container; `None`: the process has ended first.
async fn wait_for_program(pid: i32) -> std::io::Result<Option<Process>> {
    let began = Instant::now();
    loop {
        let inner = blocking(move || processes::linux::find_namespaced_child(pid)).await?;
        if inner.is_some() || processes::stat(pid)?.is_none_or(|stat| stat.ended) {
            return Ok(inner);
        }
        sleep(Duration::from_millis(if began.elapsed() < BEGIN { 2 } else { 50 })).await;
    }
}
