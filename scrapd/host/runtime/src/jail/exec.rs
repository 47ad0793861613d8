//! Runs further programs in a running jail.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use scrap_host_os::processes::TAG;
use scrap_host_os::run;
use scrap_schema::id::GrainId;
use tokio::time::timeout;

use super::Jails;
use super::inside::{self, Task};
use crate::keepers::exec::{self, ANSWER, Account, program_failed};
use crate::keepers::io_cause;
use crate::{CauseResult, Exec, ExecChild, RuntimeCause, Window};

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

    pub(super) async fn spawn_helper(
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
}
