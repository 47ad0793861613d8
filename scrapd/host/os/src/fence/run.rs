//! Runs a fence agent or hook, and collects its exit status and its last output.

use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use scrap_schema::fence::{FenceProtocol, Power};
use scrap_schema::id::Name;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;

use super::{Action, FenceError, STATUS_OFF};
use crate::run::command;

/// Number of bytes at the end of the output that are kept.
const OUTPUT_MAX: usize = 4 << 10;
/// Number of bytes that a pipe can contain when the program ends.
const PIPE_SIZE: usize = 64 << 10;
/// Number of characters of the last line that are shown.
const SHOWN_MAX: usize = 200;
/// Time to wait for output that the program wrote just before its end.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);
/// `PATH` of the program, which inherits nothing from the environment of the daemon.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program with its settings.
pub(super) struct FenceProgram {
    pub(super) path: PathBuf,
    pub(super) protocol: FenceProtocol,
    pub(super) node: Name,
    pub(super) lines: Vec<String>,
}

/// Result of a run.
pub(super) struct FenceOutput {
    program: String,
    action: Action,
    status: ExitStatus,
    /// End of its standard error, or of its standard output for [`Action::Metadata`].
    message: String,
}

/// A program with all processes that it has started. They are killed when this is dropped.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let pid = self.0.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        // There is no id any more after the child was reaped, so this never signals another process.
        if let Some(pid) = pid {
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

impl FenceProgram {
    fn program_name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Runs the program until it ends.
    pub(super) async fn run(&self, action: Action) -> Result<FenceOutput, FenceError> {
        let step = format!("run `{}`", self.path.display());
        let failed = |source| FenceError::Io { what: step.clone(), source };
        let arguments = match self.protocol {
            FenceProtocol::Agent => Vec::new(),
            FenceProtocol::Hook => vec![action.name().to_owned(), self.node.to_string()],
        };
        let mut command = command(self.path.as_os_str(), &arguments);
        command.env("PATH", PATH).env("LC_ALL", "C").current_dir("/").process_group(0);
        command.stdin(Stdio::piped());
        match action {
            Action::Off | Action::Status => command.stderr(Stdio::piped()),
            Action::Metadata => command.stdout(Stdio::piped()).stderr(Stdio::null()),
        };
        let mut group = ProcessGroup(command.spawn().map_err(failed)?);
        if let Some(mut input) = group.0.stdin.take() {
            // Ignore errors: a program that does not read its input reports a failure with its exit status.
            let _ = input.write_all(self.input(action).as_bytes()).await;
        }
        let child = &mut group.0;
        let ended = match (child.stdout.take(), child.stderr.take()) {
            (Some(output), _) => wait_with_output(child, output).await,
            (None, Some(output)) => wait_with_output(child, output).await,
            (None, None) => child.wait().await.map(|status| (status, String::new())),
        };
        let (status, message) = ended.map_err(failed)?;
        Ok(FenceOutput { program: self.program_name(), action, status, message })
    }

    /// Checks that a fence agent switches machines off. Some only block the access to storage or network (fabric
    /// fencing), and report the same exit statuses. A hook needs no check, because the operator wrote it for the device.
    /// Call this only before [`Action::Off`]: a simple agent can switch the machine off if it does not know an action.
    pub(super) async fn check_cuts_power(&self) -> Result<(), FenceError> {
        let cuts_power = match self.protocol {
            FenceProtocol::Hook => true,
            FenceProtocol::Agent => self.run(Action::Metadata).await?.lists_reboot(),
        };
        match cuts_power {
            true => Ok(()),
            false => Err(FenceError::NoPowerSwitch { program: self.program_name() }),
        }
    }

    /// Returns the standard input of the program. If a key occurs twice, the last line counts, so the lines of SCRAP
    /// come last.
    fn input(&self, action: Action) -> String {
        let settings: String = self.lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        format!("{settings}nodename={}\naction={}\n", self.node, action.name())
    }
}

/// Waits until the program ends. Returns its exit status and the end of its output.
async fn wait_with_output(
    child: &mut Child,
    mut output: impl AsyncRead + Unpin,
) -> std::io::Result<(ExitStatus, String)> {
    let (mut message, mut buffer, mut open) = (Vec::new(), [0; 1024], true);
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            read = output.read(&mut buffer), if open => {
                open = append_tail(&mut message, &buffer, read.unwrap_or(0));
            }
        }
    };
    // Processes that the program has left running can keep the pipe open, or write to it without end.
    for _ in 0..PIPE_SIZE / buffer.len() {
        if !open {
            break;
        }
        let read = tokio::time::timeout(OUTPUT_TIMEOUT, output.read(&mut buffer)).await;
        open = append_tail(&mut message, &buffer, read.unwrap_or(Ok(0)).unwrap_or(0));
    }
    Ok((status, String::from_utf8_lossy(&message).into_owned()))
}

/// Appends the data that was read and drops the oldest bytes. Returns whether there may be more.
fn append_tail(message: &mut Vec<u8>, buffer: &[u8], read: usize) -> bool {
    message.extend_from_slice(buffer.get(..read).unwrap_or_default());
    let old = message.len().saturating_sub(OUTPUT_MAX);
    message.drain(..old);
    read > 0
}

impl FenceOutput {
    /// Returns an error if the program has failed.
    pub(super) fn check_success(self) -> Result<(), FenceError> {
        if self.status.success() { Ok(()) } else { Err(self.into_error()) }
    }

    /// Returns whether the metadata of a fence agent lists the action `reboot`. Agents that do not switch machines off
    /// have no such action. An agent without a list is accepted, because it can be a simple program of the operator.
    fn lists_reboot(&self) -> bool {
        let list = self.message.rsplit_once("<actions>");
        list.is_none_or(|(_, actions)| actions.contains("reboot"))
    }

    /// Interprets the exit status of `status`.
    pub(super) fn power(self) -> Result<Power, FenceError> {
        match self.status.code() {
            Some(0) => Ok(Power::On),
            Some(STATUS_OFF) => Ok(Power::Off),
            Some(_) | None => Err(self.into_error()),
        }
    }

    fn into_error(self) -> FenceError {
        let line = self.message.lines().rev().map(str::trim).find(|line| !line.is_empty());
        let clean = |line: &str| {
            let characters = line.chars().filter(|character| !character.is_control());
            characters.take(SHOWN_MAX).collect::<String>()
        };
        let message = line.map_or_else(String::new, |line| format!(": {}", clean(line)));
        let how = match self.status.code() {
            Some(code) => format!("status {code}"),
            None => "a signal".to_owned(),
        };
        FenceError::Failed { program: self.program, action: self.action.name(), how, message }
    }
}
