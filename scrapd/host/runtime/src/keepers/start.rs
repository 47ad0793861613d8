//! Starts a keeper with its order and returns the result.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use scrap_host_os::{run, sys};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::call::exchange;
use super::exec::program_failed;
use super::{Keepers, io_cause};
use crate::keeper::protocol::{KeeperOrder, StartReply, SystemOrder};
use crate::{RuntimeCause, Start};

/// Timeout for the keeper's report that the program was started.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a tag that no other instance has.
fn new_tag(start: &Start) -> Result<String, RuntimeCause> {
    let mut bytes = [0; 8];
    sys::fill_random(&mut bytes)
        .map_err(|error| io_cause("cannot generate a random number", error))?;
    Ok(format!("{}.{}.{:016x}", start.grain, start.epoch, u64::from_ne_bytes(bytes)))
}

impl Keepers {
    /// Starts the grain's keeper, and returns when its program was started. [`Self::prepare_start`] must have returned
    /// `true`, and the caller must hold the slot of the grain. `groups` are the cgroups for the limits of a program.
    pub(crate) async fn start_keeper(
        &self,
        start: Start,
        system: Option<SystemOrder>,
        groups: Vec<PathBuf>,
    ) -> Result<(), RuntimeCause> {
        let folder = self.folder(start.grain);
        run::split(&start.command).map_err(|source| program_failed(&[], source))?;
        make_folder(&folder).await?;
        let log = self.log_folder(start.grain).await?;
        // The keeper starts the program also if the disk has no room for the log.
        let _ = make_folder(&log).await;
        let order = KeeperOrder {
            grain: start.grain,
            epoch: start.epoch,
            tag: new_tag(&start)?,
            command: start.command,
            env: start.env,
            data: start.data,
            folder: folder.clone(),
            log,
            deadline: start.deadline,
            grace_ms: start.grace.ms(),
            system,
            groups,
        };
        let what = || format!("cannot start the keeper {}", self.keeper.display());
        let failed = |error: std::io::Error| io_cause(what(), error);
        let (daemon_socket, keeper_socket) =
            std::os::unix::net::UnixStream::pair().map_err(failed)?;
        daemon_socket.set_nonblocking(true).map_err(failed)?;
        let mut command = run::command(self.keeper.as_os_str(), &[]);
        command.stdin(Stdio::from(OwnedFd::from(keeper_socket))).stderr(Stdio::null());
        // The keeper outlives the daemon. Only a keeper that does not answer is killed, below.
        command.kill_on_drop(false);
        let mut child = command.spawn().map_err(failed)?;
        // Closes the daemon's copy of the keeper's end of the socket pair.
        drop(command);
        let send = async { exchange(UnixStream::from_std(daemon_socket)?, &order).await };
        match timeout(START_TIMEOUT, send).await.map_err(std::io::Error::from).flatten() {
            Ok(reply) => start_result(reply),
            Err(error) => {
                // Its program dies with it. The next check of its record cleans up the rest.
                let _ = child.start_kill();
                Err(failed(error))
            }
        }
    }
}

/// Converts the answer to an order.
pub(crate) fn start_result(reply: StartReply) -> Result<(), RuntimeCause> {
    match reply {
        StartReply::Started => Ok(()),
        StartReply::TooLate => Err(crate::deadline_passed()),
        StartReply::Program { program, why } => Err(program_failed(&[program], why.into())),
        StartReply::Failed { what, why } => Err(io_cause(what, why.into())),
    }
}

pub(super) async fn make_folder(folder: &Path) -> Result<(), RuntimeCause> {
    let mut builder = tokio::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    let created = builder.create(folder).await;
    created.map_err(|error| io_cause(format!("cannot create {}", folder.display()), error))
}
