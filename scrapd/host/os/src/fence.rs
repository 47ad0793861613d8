//! Cuts the power of another node, with a fence agent of ClusterLabs or with a hook of the operator.
//!
//! No shell is used. The configuration of this node names the directories of the programs and of their settings.
//!
//! **Invariant:** only a clear confirmation that the node is off is a success. A missing answer is a failure. Fence
//! agents that only block the access to storage or network are refused. The replicated state provides the names of the
//! program and of the node, the protocol and the timeout, but no path, no argument and no setting.
//!
//! **Never:** start a program, or use settings, that other users than root and that of the daemon could have written.

mod run;
mod trust;

use std::path::{Path, PathBuf};
use std::time::Duration;

use scrap_schema::fence::{FenceProtocol, FenceSpec, Power};
use scrap_schema::id::Name;
use thiserror::Error;

use crate::sys::paths;

/// Directories that this node uses for fencing.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FenceDirs {
    /// Settings, with one file `NODE.conf` for each node that can be fenced.
    pub settings: PathBuf,
    /// Fence agents.
    pub agents: PathBuf,
    /// Hooks.
    pub hooks: PathBuf,
}

impl Default for FenceDirs {
    fn default() -> Self {
        Self {
            settings: paths::FENCE_SETTINGS.into(),
            agents: paths::FENCE_AGENTS.into(),
            hooks: PathBuf::from(paths::FENCE_SETTINGS).join("hooks"),
        }
    }
}

/// Reason why it is not confirmed that a node is off, or why its power state is unknown.
#[derive(Debug, Error)]
pub enum FenceError {
    /// The file does not exist on this node.
    #[error("there is no `{}` on this node", path.display())]
    Missing {
        /// Path of the file.
        path: PathBuf,
    },
    /// Another user could have written the file.
    #[error("cannot use `{}`: {why}", path.display())]
    Untrusted {
        /// Path of the file or directory.
        path: PathBuf,
        /// Reason why it is unsafe.
        why: String,
    },
    /// A line of the settings is invalid.
    #[error("line {line} of `{}` is invalid: {why}", path.display())]
    Setting {
        /// Path of the settings.
        path: PathBuf,
        /// Number of the line.
        line: usize,
        /// The problem.
        why: &'static str,
    },
    /// The operating system returned an error.
    #[error("cannot {what}")]
    Io {
        /// The failed operation.
        what: String,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The program exceeded its timeout and was killed.
    #[error("`{program} {action}` did not end within {seconds} s")]
    Slow {
        /// The program.
        program: String,
        /// The requested action.
        action: &'static str,
        /// The timeout in seconds.
        seconds: u64,
    },
    /// The program reported a failure.
    #[error("`{program} {action}` ended with {how}{message}")]
    Failed {
        /// The program.
        program: String,
        /// The requested action.
        action: &'static str,
        /// Its exit status, or that a signal has ended it.
        how: String,
        /// The last line of its standard error.
        message: String,
    },
    /// The fence agent does not switch machines off. It only blocks their access to storage or network.
    #[error(
        "`{program}` cannot switch a machine off: its metadata does not list the action `reboot`"
    )]
    NoPowerSwitch {
        /// The program.
        program: String,
    },
    /// The program reported that it has cut the power, but its status is still "on".
    #[error("`{program} off` succeeded, but `{program} status` reports that the node is on")]
    StillOn {
        /// The program.
        program: String,
    },
}

impl FenceError {
    /// Returns what the operator can do.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Missing { .. } => {
                "install the program and its settings on every voter; `[fence]` in scrapd.toml sets the folders"
            }
            Self::Untrusted { .. } => {
                "file and folders must belong to root, without write access for other users; settings need `chmod 600`"
            }
            Self::Setting { .. } => {
                "write one `key=value` per line; the manual page of the agent lists the keys"
            }
            Self::Io { .. } => "check that scrapd can read the settings and run the program",
            Self::Slow { .. } => {
                "increase `spec.fence.timeout` of the node, or check why the device is slow"
            }
            Self::Failed { .. } => "run the program manually with the same settings",
            Self::NoPowerSwitch { .. } => {
                "use an agent that cuts the power of the whole machine: without its disk or its network, the node continues to run its grains"
            }
            Self::StillOn { .. } => "check that `plug` in the settings is the outlet of this node",
        }
    }
}

/// Action that is requested from a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Off,
    Status,
    /// Only for fence agents that are about to cut the power: prints a description of the program.
    Metadata,
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Status => "status",
            Self::Metadata => "metadata",
        }
    }
}

/// Exit status of `status` if the device works and the node has no power.
const STATUS_OFF: i32 = 2;

/// Cuts the power of a node. Returns `Ok` only if it is confirmed that the node is off.
///
/// # Errors
/// If there is no such confirmation within the timeout.
pub async fn power_off(
    fence_dirs: &FenceDirs,
    node: &Name,
    spec: &FenceSpec,
) -> Result<(), FenceError> {
    with_timeout(spec, Action::Off, async {
        let program = prepare(fence_dirs, node, spec).await?;
        program.check_cuts_power().await?;
        program.run(Action::Off).await?.check_success()?;
        match spec.protocol {
            // The exit status of a hook is the confirmation, because the operator wrote it for the device.
            FenceProtocol::Hook => Ok(()),
            FenceProtocol::Agent => match program.run(Action::Status).await?.power()? {
                Power::Off => Ok(()),
                Power::On => Err(FenceError::StillOn { program: spec.program.to_string() }),
            },
        }
    })
    .await
}

/// Returns whether a node has power. This also shows whether its device works. Changes nothing.
///
/// # Errors
/// If the program does not report the state within the timeout.
pub async fn power_status(
    fence_dirs: &FenceDirs,
    node: &Name,
    spec: &FenceSpec,
) -> Result<Power, FenceError> {
    with_timeout(spec, Action::Status, async {
        prepare(fence_dirs, node, spec).await?.run(Action::Status).await?.power()
    })
    .await
}

/// Applies the timeout of the node. The running program is killed because it is dropped.
async fn with_timeout<T>(
    spec: &FenceSpec,
    action: Action,
    work: impl Future<Output = Result<T, FenceError>>,
) -> Result<T, FenceError> {
    let limit = Duration::from_millis(spec.timeout.ms());
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
        let (program, seconds) = (spec.program.to_string(), limit.as_secs());
        Err(FenceError::Slow { program, action: action.name(), seconds })
    })
}

/// Checks the program and reads its settings.
async fn prepare(
    fence_dirs: &FenceDirs,
    node: &Name,
    spec: &FenceSpec,
) -> Result<run::FenceProgram, FenceError> {
    let (folder, needed) = match spec.protocol {
        FenceProtocol::Agent => (&fence_dirs.agents, true),
        FenceProtocol::Hook => (&fence_dirs.hooks, false),
    };
    let path = folder.join(spec.program.as_str());
    let settings = fence_dirs.settings.join(format!("{node}.conf"));
    let (node, protocol) = (node.clone(), spec.protocol);
    // Read the files on a separate thread, so that a disk that stalls does not block other tasks.
    let prepared = tokio::task::spawn_blocking(move || {
        let path = trust::check_program(&path)?;
        let lines = match trust::read_settings(&settings) {
            Err(FenceError::Missing { .. }) if !needed => Vec::new(),
            text => parse_settings(&settings, &text?)?,
        };
        Ok(run::FenceProgram { path, protocol, node, lines })
    });
    let failed = |source| FenceError::Io { what: "read the settings".to_owned(), source };
    prepared.await.map_err(|error| failed(std::io::Error::other(error)))?
}

/// Parses the settings. Rejects the keys that SCRAP adds itself.
fn parse_settings(path: &Path, text: &str) -> Result<Vec<String>, FenceError> {
    let mut lines = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let wrong = |why| FenceError::Setting { path: path.to_owned(), line: at + 1, why };
        let (key, _) = line.split_once('=').ok_or_else(|| wrong("expected `key=value`"))?;
        let character = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if key.is_empty() || !key.bytes().all(character) {
            return Err(wrong("a key consists of letters, digits, `-` and `_`"));
        }
        if ["action", "option", "nodename"].contains(&key) {
            return Err(wrong("SCRAP itself sets `action`, `option` and `nodename`"));
        }
        lines.push(line.to_owned());
    }
    Ok(lines)
}

#[cfg(test)]
mod tests;
