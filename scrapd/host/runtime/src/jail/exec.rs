//! Runs further programs in a running jail, and reaches its network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use scrap_host_os::processes::{TAG, parse_sockstat};
use scrap_host_os::{jail_kernel, run};
use scrap_schema::id::GrainId;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::inside::{self, Task};
use super::{Jails, commands};
use crate::file_copy::FileCopy;
use crate::keepers::exec::{self, ANSWER, Account, program_failed};
use crate::keepers::{blocking, io_cause};
use crate::{CauseResult, Exec, ExecChild, Listener, RuntimeCause, Window};

/// Time limit for a helper. The jail can suspend it.
const HELPER: Duration = Duration::from_secs(30);

impl Jails {
    /// Runs a program in the jail.
    pub(super) async fn run_program(&self, exec: &Exec) -> CauseResult<ExecChild> {
        self.keepers.running_record(exec.grain).await?;
        let find = Task::Find(exec::program_of(&exec.command)?.to_owned());
        exec::check_env(&exec.env)?;
        let found = self.run_helper(exec.grain, &find, Stdio::null()).await?;
        found.map_err(|source| program_failed(&exec.command, source))?;
        let run_id = async |user: String| self.run_within(ANSWER, exec.grain, &["id", &user]).await;
        let user = exec::resolve_user(exec.user.as_deref(), run_id).await?;
        self.attach(exec, user).await
    }

    /// Runs a program in the jail. Returns whether it succeeded, and its output.
    pub(super) async fn run_within(
        &self,
        limit: Duration,
        grain: GrainId,
        command: &[&str],
    ) -> CauseResult<(bool, String)> {
        let exec = exec::query(grain, command);
        exec::read_output(self.attach(&exec, None).await?, &exec.command, limit).await
    }

    /// Starts the helper, which becomes the program. It cannot enter a jail whose end is being verified.
    async fn attach(&self, exec: &Exec, user: Option<Account>) -> CauseResult<ExecChild> {
        let task = Task::Run { command: exec.command.clone(), env: exec.env.clone(), user };
        let spawned = self.spawn_helper(exec.grain, &task, exec.tty).await?;
        spawned.map_err(|source| program_failed(&exec.command, source))
    }

    /// Starts the helper, which copies files in the jail.
    pub(super) async fn run_copy(&self, grain: GrainId, copy: &FileCopy) -> CauseResult<ExecChild> {
        let spawned = self.spawn_helper(grain, &Task::Copy(copy.clone()), None).await?;
        spawned.map_err(|source| io_cause("cannot start scrap-keeper", source))
    }

    async fn spawn_helper(
        &self,
        grain: GrainId,
        task: &Task,
        tty: Option<Window>,
    ) -> CauseResult<io::Result<ExecChild>> {
        let record = self.keepers.running_record(grain).await?;
        let spawn = async {
            let mut command = task.arguments(&self.keepers.folder(grain))?;
            command.insert(0, self.keepers.keeper.to_string_lossy().into_owned());
            let spawned = exec::spawn(&self.keepers, &command, tty, |command| {
                command.env(TAG, &record.tag).current_dir("/");
            });
            spawned.await
        };
        Ok(spawn.await)
    }

    /// Returns the result of a task in the jail, or an error if the jail does not run.
    pub(super) async fn run_helper(
        &self,
        grain: GrainId,
        task: &Task,
        input: Stdio,
    ) -> CauseResult<io::Result<()>> {
        let ended = async {
            let arguments = task.arguments(&self.keepers.folder(grain))?;
            let mut helper = run::command(self.keepers.keeper.as_os_str(), &arguments);
            timeout(HELPER, helper.stdin(input).stderr(Stdio::null()).status()).await?
        };
        match inside::result(ended.await.map_err(|it| io_cause("cannot enter its jail", it))?) {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                Err(RuntimeCause::NotRunning)
            }
            result => Ok(result),
        }
    }

    /// Connects to a TCP port in the jail, at the first of these addresses that accepts the connection.
    pub(super) async fn connect_inside(
        &self,
        grain: GrainId,
        port: u16,
        addresses: Vec<IpAddr>,
    ) -> CauseResult<TcpStream> {
        self.keepers.running_record(grain).await?;
        let failed = |error| io_cause(format!("cannot connect to port {port}"), error);
        let task =
            Task::Connect(addresses.into_iter().map(|it| SocketAddr::new(it, port)).collect());
        let (mine, helpers) = UnixStream::pair().map_err(failed)?;
        let sent = self.run_helper(grain, &task, OwnedFd::from(helpers).into()).await?;
        let stream = sent.and_then(|()| {
            let stream = std::net::TcpStream::from(inside::receive_socket(&mine)?);
            stream.set_nonblocking(true)?;
            TcpStream::from_std(stream)
        });
        stream.map_err(failed)
    }

    /// See [`crate::Runtime::listener`]. The jail has a network of its own.
    pub(super) async fn find_listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        let command = commands::list_sockets(&self.keepers.running_scope(grain).await?.group);
        let found =
            blocking(move || parse_sockstat(&jail_kernel::run(&command)?, port, destination));
        let found = found.await;
        if found.is_err() {
            // Returns the simpler reason if the jail has ended and is about to start again.
            self.run_helper(grain, &Task::Find(String::new()), Stdio::null()).await.map(drop)?;
        }
        let sockets = found.map_err(|error| io_cause("cannot read its sockets", error))?;
        Ok(if sockets.is_empty() { Listener::NoProgram } else { Listener::Grain })
    }
}
