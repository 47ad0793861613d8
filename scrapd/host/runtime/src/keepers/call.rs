//! Sends requests to keepers, and stops the grain of a keeper that is dead or does not answer.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use scrap_host_os::cgroups::programs;
use scrap_host_os::processes::Process;
use scrap_schema::unit::Span;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::blocking_step;
use crate::keeper::protocol::{self, Fsync, InstanceRecord, KeeperRequest, LINE_MAX};
use crate::{InstanceState, RuntimeCause, StopOutcome};

/// Timeout for the answer of a keeper. A working keeper answers immediately.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for processes to disappear after a kill. Longer delays are a problem of the machine.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a request to the keeper of the grain in this folder and returns its answer.
pub(crate) async fn send_request<T: DeserializeOwned>(
    folder: &Path,
    request: &KeeperRequest,
) -> std::io::Result<T> {
    let connect = UnixStream::connect(protocol::socket_path(folder));
    timeout(ANSWER_TIMEOUT, async { exchange(connect.await?, request).await }).await?
}

/// Sends one line to a keeper, and parses the line of its answer.
pub(super) async fn exchange<T: DeserializeOwned>(
    mut stream: UnixStream,
    message: &impl Serialize,
) -> std::io::Result<T> {
    stream.write_all(&protocol::encode_line(message)?).await?;
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_MAX as u64)).read_until(b'\n', &mut line).await?;
    Ok(serde_json::from_slice(&line)?)
}

/// Returns the remaining processes of an instance. Reads all processes, so it runs on a thread that may block.
pub(crate) async fn members(record: &InstanceRecord) -> Result<Vec<Process>, RuntimeCause> {
    let grain_processes = record.grain_processes();
    blocking_step("cannot list the processes of this machine", move || grain_processes.members())
        .await
}

/// Kills everything that a dead keeper has left running, and verifies that nothing remains.
pub(crate) async fn kill_remaining(record: &InstanceRecord) -> Result<(), RuntimeCause> {
    if let Some(scope) = record.scope.clone() {
        blocking_step("cannot remove its jail", move || scope.close()).await?;
    }
    let limit = Instant::now() + KILL_TIMEOUT;
    loop {
        let left = members(record).await?;
        if left.is_empty() {
            remove_cgroup(record).await;
            return Ok(());
        }
        if Instant::now() >= limit {
            return Err(RuntimeCause::StillAlive { left: left.len() });
        }
        let scope = record.scope.clone();
        let kill = move || {
            if let Some(scope) = scope {
                scope.kill();
            }
            for process in left {
                process.signal(Signal::KILL);
            }
        };
        let _ = tokio::task::spawn_blocking(kill).await;
        sleep(Duration::from_millis(5)).await;
    }
}

/// Removes the empty cgroups of a grain. If this fails, they are removed when the grain is forgotten, or used again.
async fn remove_cgroup(record: &InstanceRecord) {
    programs::remove(&record.groups);
    let Some(scope) = record.scope.clone() else { return };
    let removed = tokio::task::spawn_blocking(move || scope.remove_cgroup()).await;
    if let Ok(Err(error)) = removed {
        tracing::warn!(grain = %record.grain, %error, "cannot remove its empty cgroup");
    }
}

/// Kills what a dead keeper has left running and marks its record as stopped.
pub(crate) async fn clean_up_dead_keeper(
    folder: &Path,
    record: InstanceRecord,
) -> Result<InstanceRecord, RuntimeCause> {
    kill_remaining(&record).await?;
    let mut record = record;
    record.status.state = InstanceState::Stopped;
    record.status.last_exit = Some(record.keeper_death_reason().to_owned());
    let (to, written) = (folder.to_owned(), record.clone());
    let what = format!("cannot write keeper.json in {}", folder.display());
    blocking_step(&what, move || protocol::write_record(&to, &written, Fsync::Yes)).await?;
    Ok(record)
}

/// Stops an instance through its live keeper, and verifies that no process remains.
pub(crate) async fn stop_instance(
    folder: &Path,
    record: InstanceRecord,
    grace: Span,
) -> Result<StopOutcome, RuntimeCause> {
    // No request is sent on this connection, so the keeper closes it only when it exits.
    let exit = UnixStream::connect(protocol::socket_path(folder)).await;
    let stop = KeeperRequest::Stop { grace_ms: grace.ms() };
    let response: std::io::Result<protocol::KeeperStatus> = send_request(folder, &stop).await;
    let wait = match response {
        Ok(_) => Duration::from_millis(grace.ms()).saturating_add(KILL_TIMEOUT),
        // The keeper may be ending already. Otherwise it hangs.
        Err(_) => ANSWER_TIMEOUT,
    };
    let limit = Instant::now() + wait;
    if let Ok(mut exit) = exit {
        let _ = timeout_at(limit, exit.read(&mut [0])).await;
    }
    let mut pause = Duration::from_millis(2);
    while record.keeper.is_alive() && Instant::now() < limit {
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(50));
    }
    let hangs = record.keeper.is_alive();
    if hangs {
        tracing::warn!(grain = %record.grain, "the keeper did not exit in time and is killed");
        // Kill the keeper last, because it adopts the orphaned processes of the grain. Suspend it first, so that it
        // cannot start the program again.
        record.keeper.signal(Signal::STOP);
        kill_remaining(&record).await?;
        record.keeper.signal(Signal::KILL);
    }
    let limit = Instant::now() + KILL_TIMEOUT;
    while record.keeper.is_alive() {
        if Instant::now() >= limit {
            return Err(RuntimeCause::StillAlive { left: members(&record).await?.len() + 1 });
        }
        sleep(Duration::from_millis(5)).await;
    }
    // Do not rely on the record: search for processes.
    let noted = tokio::fs::read(protocol::record_path(folder)).await.ok();
    let noted: Option<InstanceRecord> = noted.and_then(|text| serde_json::from_slice(&text).ok());
    let killed = match noted {
        Some(noted) if noted.status.state == InstanceState::Stopped => {
            kill_remaining(&noted).await?;
            hangs || noted.status.killed
        }
        Some(_) | None => {
            clean_up_dead_keeper(folder, record).await?;
            hangs
        }
    };
    Ok(if killed { StopOutcome::Killed } else { StopOutcome::Ended })
}
