//! Messages between daemon and keeper: one order at the start, then one line of JSON for each request and each answer.
//! Also defines the record that the keeper writes to disk.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::time::BootTime;
use serde::{Deserialize, Serialize};

use crate::InstanceState;
use scrap_host_os::processes::{ContainerScope, GrainProcesses, Process};

/// Maximum length of a line.
pub(crate) const LINE_MAX: usize = 4 << 20;

/// Everything that a keeper needs. The daemon writes it to the keeper's standard input.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct KeeperOrder {
    pub(crate) grain: GrainId,
    pub(crate) epoch: Epoch,
    pub(crate) command: Vec<String>,
    pub(crate) env: BTreeMap<String, String>,
    /// Working directory of the program.
    pub(crate) data: PathBuf,
    /// Folder for socket and record, and for the log if its own folder is unusable.
    pub(crate) folder: PathBuf,
    /// Folder for the log.
    #[serde(default)]
    pub(crate) log: PathBuf,
    pub(crate) tag: String,
    pub(crate) deadline: Option<BootTime>,
    pub(crate) grace_ms: u64,
    /// Set if the grain is a container or a jail. Then `command` is the program that creates it.
    pub(crate) system: Option<SystemOrder>,
    /// Cgroups for the limits of a program. It enters those that exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<PathBuf>,
}

/// Settings that a keeper needs for a container. A jail has only a scope.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SystemOrder {
    #[serde(rename = "cage")]
    pub(crate) scope: ContainerScope,
    /// Command that asks systemd to halt. The keeper cannot send the signal for this itself.
    pub(crate) halt: Vec<String>,
    /// Prefix of a command that runs inside the container.
    pub(crate) inside: Vec<String>,
}

/// Answer of the keeper to its order.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StartReply {
    /// The program was started.
    Started,
    /// The program cannot be started.
    Program { program: String, why: ErrorDetail },
    /// The deadline is not in the future.
    TooLate,
    /// Another step has failed.
    Failed { what: String, why: ErrorDetail },
}

/// An error for the daemon: the error number, or a text if there is none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ErrorDetail {
    Errno(i32),
    Words(String),
}

impl From<&std::io::Error> for ErrorDetail {
    fn from(error: &std::io::Error) -> Self {
        match error.raw_os_error() {
            Some(errno) => Self::Errno(errno),
            None => Self::Words(error.to_string()),
        }
    }
}

impl From<ErrorDetail> for std::io::Error {
    fn from(why: ErrorDetail) -> Self {
        match why {
            ErrorDetail::Errno(errno) => Self::from_raw_os_error(errno),
            ErrorDetail::Words(words) => Self::other(words),
        }
    }
}

impl StartReply {
    /// Returns a function that creates a [`Self::Failed`] from an I/O error.
    pub(crate) fn failed(what: &str) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.to_owned();
        move |error| Self::Failed { what, why: (&error).into() }
    }

    pub(crate) fn program(program: String, error: &std::io::Error) -> Self {
        Self::Program { program, why: error.into() }
    }
}

impl std::fmt::Display for StartReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let error = |why: &ErrorDetail| std::io::Error::from(why.clone());
        match self {
            Self::Started => f.write_str("started"),
            Self::Program { program, why } => write!(f, "cannot start `{program}`: {}", error(why)),
            Self::TooLate => f.write_str("its deadline has passed"),
            Self::Failed { what, why } => write!(f, "{what}: {}", error(why)),
        }
    }
}

/// Request to a running keeper.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KeeperRequest {
    /// Return the status.
    Status,
    /// Return the order that the keeper was started with.
    Order,
    /// Write the record again, because the file on disk is damaged.
    Note,
    /// Move the deadline, but not to an earlier time.
    Extend { deadline: BootTime },
    /// Set a deadline. If there is one already, the later of both applies.
    Arm { deadline: BootTime },
    /// Remove the deadline.
    Disarm,
    /// Stop the grain. The keeper ends last.
    Stop { grace_ms: u64 },
}

/// Answer to every request except for [`KeeperRequest::Order`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct KeeperStatus {
    pub(crate) state: InstanceState,
    pub(crate) restarts: u32,
    /// Number of processes that the kernel has killed because of the memory limit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) oom_kills: u64,
    pub(crate) last_exit: Option<String>,
    pub(crate) deadline: Option<BootTime>,
    /// Processes were killed, because they had not ended in time after the request to stop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) killed: bool,
    /// The program has ended several times in a row soon after its start, and has not run for long since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unstable: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl KeeperStatus {
    /// Returns the status at the start.
    pub(crate) fn started(deadline: Option<BootTime>) -> Self {
        Self {
            state: InstanceState::Running,
            restarts: 0,
            oom_kills: 0,
            last_exit: None,
            deadline,
            killed: false,
            unstable: false,
        }
    }
}

/// Contents of `keeper.json`. It is written after every lasting change, so that a daemon can find the keeper again or
/// detect that it has died.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    pub(crate) grain: GrainId,
    pub(crate) epoch: Epoch,
    pub(crate) command: Vec<String>,
    pub(crate) keeper: Process,
    /// Id of the boot in which the processes were started. None of them exists after a reboot.
    pub(crate) boot: String,
    pub(crate) tag: String,
    #[serde(rename = "cage")]
    pub(crate) scope: Option<ContainerScope>,
    /// The same as in the order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<PathBuf>,
    pub(crate) status: KeeperStatus,
}

/// Stands for an unknown keeper. No process and no session has this pid.
const UNKNOWN_KEEPER: Process = Process { pid: -1, started: 0 };

impl InstanceRecord {
    /// Returns a replacement for a record that was lost, when the keeper is dead. It matches all processes with a tag
    /// of the grain.
    pub(crate) fn replacement_for_lost(
        grain: GrainId,
        boot: String,
        scope: Option<ContainerScope>,
    ) -> Self {
        let (epoch, command, tag) = (Epoch(0), Vec::new(), format!("{grain}."));
        let (keeper, groups, status) = (UNKNOWN_KEEPER, Vec::new(), KeeperStatus::started(None));
        Self { grain, epoch, command, keeper, boot, tag, scope, groups, status }
    }

    /// Returns the reason why a grain has ended that its keeper did not stop.
    pub(crate) fn keeper_death_reason(&self) -> &'static str {
        if self.keeper == UNKNOWN_KEEPER {
            "the record of its keeper was lost"
        } else {
            "its keeper was killed"
        }
    }

    /// Returns how to find the processes of the instance.
    pub(crate) fn grain_processes(&self) -> GrainProcesses {
        GrainProcesses { keeper: self.keeper, tag: self.tag.clone(), scope: self.scope.clone() }
    }
}

/// Returns the path of the keeper's socket.
pub(crate) fn socket_path(folder: &Path) -> PathBuf {
    folder.join("sock")
}

/// Returns the path of the record.
pub(crate) fn record_path(folder: &Path) -> PathBuf {
    folder.join("keeper.json")
}

/// Whether a record must be on stable storage before the write counts as complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fsync {
    Yes,
    NotNow,
}

/// Replaces the record. With [`Fsync::Yes`] the file is complete even after a power failure. Its contents are obsolete
/// then, but it must be readable.
pub(crate) fn write_record(
    folder: &Path,
    record: &InstanceRecord,
    stable: Fsync,
) -> std::io::Result<()> {
    let temporary = folder.join("keeper.tmp");
    let mut file = std::fs::File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(record)?)?;
    if stable == Fsync::Yes {
        file.sync_all()?;
    }
    std::fs::rename(&temporary, record_path(folder))?;
    if stable == Fsync::Yes {
        std::fs::File::open(folder)?.sync_all()?;
    }
    Ok(())
}

/// Encodes a message as one line.
pub(crate) fn encode_line(message: &impl Serialize) -> std::io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_the_first_version_is_read_and_written_unchanged() {
        let text = r#"{"grain":"00000000000000000000000001","epoch":4,"command":["/sbin/init"],"keeper":{"pid":7,"started":9},"boot":"b","tag":"t","cage":{"group":"scrap/1","ids":null},"status":{"state":"running","restarts":0,"last_exit":null,"deadline":12}}"#;
        let record: InstanceRecord = serde_json::from_str(text).unwrap();
        assert_eq!(record.scope.as_ref().unwrap().group, "scrap/1");
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }
}
