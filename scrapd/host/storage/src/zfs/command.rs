//! Runs `zfs` and `zpool`. Kills a command that exceeds its time limit. For a stream, the limit is the longest time
//! without progress (see `flow`). Repeats a `zfs` command for a while if the pool or a dataset is busy.

use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use scrap_host_os::run;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex, MutexGuard};

use super::flow::ZfsStream;
use super::{Result, if_exists, output};
use crate::datasets::Cause;

/// Delay between two attempts while the pool or a dataset is busy.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The paths of the programs, and their time limits.
#[derive(Debug, Clone)]
pub(super) struct ZfsCommand {
    pub(super) zfs: OsString,
    pub(super) zpool: OsString,
    /// The command line of ssh if the programs run on another machine. Otherwise empty.
    pub(super) ssh: Vec<String>,
    /// Time limit of a command. For a stream, the longest time without progress.
    pub(super) limit: Duration,
    /// How long a command is repeated while the pool or a dataset is busy.
    pub(super) time_limit: Duration,
    /// The root dataset. Errors name it if the pool is missing.
    pub(super) root: String,
    /// Increases at the beginning and at the end of each topology change. The topology consists of the existing
    /// datasets and of the relations between clones and their origins.
    pub(super) topology_changes: Arc<AtomicU64>,
}

/// Returns whether a command changes the topology. Streams are not included, because their callers count them with
/// [`ZfsCommand::begin_topology_change`].
fn changes_topology(arguments: &[String]) -> bool {
    match arguments.first().map(String::as_str) {
        Some("create" | "clone" | "rename" | "promote" | "rollback") => true,
        Some("receive") => arguments.iter().any(|argument| argument == "-A"),
        Some("destroy") => arguments.last().is_some_and(|name| !name.contains(['@', '#'])),
        _ => false,
    }
}

/// Formats a command for errors and logs. Long arguments and long lists of arguments are cut.
fn command_text(program: &OsStr, arguments: &[String]) -> String {
    let shorten = |text: &String| {
        if text.chars().count() > 80 {
            format!("{}…", text.chars().take(80).collect::<String>())
        } else {
            text.clone()
        }
    };
    let arguments: Vec<String> = arguments.iter().take(12).map(shorten).collect();
    format!("{} {}", program.to_string_lossy(), arguments.join(" "))
}

pub(super) fn owned(arguments: &[impl AsRef<str>]) -> Vec<String> {
    arguments.iter().map(|text| text.as_ref().to_owned()).collect()
}

/// Returns the arguments that create a dataset.
pub(super) fn creation<'a>(properties: &[&'a str], name: &'a str) -> Vec<&'a str> {
    let options = properties.iter().flat_map(|property| ["-o", *property]);
    ["create"].into_iter().chain(options).chain([name]).collect()
}

/// Quotes an argument for the shell that sshd starts. ssh has no other way to pass arguments.
fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Returns the reading and the writing end of a pipe for a stream. By default, a pipe is smaller than one block of a
/// pool, so its two ends would take turns. It is enlarged before the program starts, because some versions of Linux
/// do not wake a writer that already waits.
fn stream_pipe() -> Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = std::io::pipe().map_err(pipe_error)?;
    #[cfg(target_os = "linux")]
    rustix::pipe::fcntl_setpipe_size(&writer, 1 << 20).ok();
    Ok((reader.into(), writer.into()))
}

fn pipe_error(source: std::io::Error) -> Cause {
    Cause::Io { what: "cannot create a pipe for a stream".to_owned(), source }
}

impl ZfsCommand {
    fn command(&self, program: &OsStr, arguments: &[String]) -> Command {
        let mut command = match self.ssh.split_first() {
            None => run::command(program, arguments),
            Some((ssh, options)) => {
                let program = program.to_string_lossy().into_owned();
                let remote = [&program].into_iter().chain(arguments).map(|word| quote(word));
                let arguments: Vec<String> = options.iter().cloned().chain(remote).collect();
                run::command(OsStr::new(ssh), &arguments)
            }
        };
        command.env("LC_ALL", "C").env("TZ", "UTC").stderr(Stdio::piped());
        command
    }

    fn spawn(&self, program: &OsStr, command: &mut Command) -> Result<Child> {
        command.spawn().map_err(|source| {
            let program = self.ssh.first().cloned().unwrap_or(program.to_string_lossy().into());
            if source.kind() == std::io::ErrorKind::NotFound {
                Cause::ProgramMissing { program }
            } else {
                Cause::Io { what: format!("cannot start `{program}`"), source }
            }
        })
    }

    /// Returns the version of the topology. Data that was read under another version can be outdated.
    pub(super) fn topology_version(&self) -> u64 {
        self.topology_changes.load(Ordering::SeqCst)
    }

    /// Begins a topology change, which ends when the returned value is dropped.
    pub(super) fn begin_topology_change(&self) -> InvalidateOnDrop {
        self.topology_changes.fetch_add(1, Ordering::SeqCst);
        self.invalidate_on_drop()
    }

    /// Returns a guard for work that leaves its dataset in an unknown state if it is interrupted. The guard invalidates
    /// all cached data unless [`InvalidateOnDrop::disarm`] is called.
    pub(super) fn invalidate_on_drop(&self) -> InvalidateOnDrop {
        InvalidateOnDrop(Some(Arc::clone(&self.topology_changes)))
    }

    /// Lets only one command mount a dataset of zfs-fuse. Two mounts at once can make all of its file systems hang.
    async fn lock_mounts(&self, arguments: &[String]) -> Option<MutexGuard<'static, ()>> {
        static MOUNTS: Mutex<()> = Mutex::const_new(());
        let mounts = matches!(arguments.first()?.as_str(), "mount" | "create" | "clone" | "rename");
        let is_fuse = || self.ssh.is_empty() && !Path::new("/dev/zfs").exists();
        if mounts && is_fuse() { Some(MOUNTS.lock().await) } else { None }
    }

    /// Runs one command to its end. Returns its output, or the cause that matches its error message.
    async fn run(&self, program: &OsStr, arguments: &[String]) -> Result<String> {
        let _alone = self.lock_mounts(arguments).await;
        // The change also ends if this future is dropped.
        let _topology_change = changes_topology(arguments).then(|| self.begin_topology_change());
        let started = Instant::now();
        let mut command = self.command(program, arguments);
        command.stdout(Stdio::piped());
        let child = self.spawn(program, &mut command)?;
        // When the time is over, the future is dropped, which kills the program.
        let output = tokio::time::timeout(self.limit, child.wait_with_output()).await;
        let hanging = || Cause::Hanging {
            program: command_text(program, arguments),
            seconds: self.limit.as_secs(),
        };
        let output = output.map_err(|_| hanging())?.map_err(|source| Cause::Io {
            what: format!("cannot wait for `{}`", command_text(program, arguments)),
            source,
        })?;
        tracing::trace!(command = command_text(program, arguments), took = ?started.elapsed(), "command finished");
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let message = String::from_utf8_lossy(&output.stderr);
        tracing::debug!(command = command_text(program, arguments), %message, "command failed");
        Err(output::parse_error(&command_text(program, arguments), &message, &self.root))
    }

    /// Runs `zfs` with these arguments. Repeats the command for a while if the pool or a dataset is busy.
    pub(super) async fn zfs(&self, arguments: &[impl AsRef<str>]) -> Result<String> {
        let arguments = owned(arguments);
        self.retry_while_busy(|| self.run(&self.zfs, &arguments)).await
    }

    /// Runs a command of `zfs` that reads a key or a passphrase from stdin.
    pub(super) async fn with_key(&self, arguments: &[&str], key: &str) -> Result<()> {
        let mut command = self.start_input_stream(arguments)?;
        command.write(format!("{key}\n").as_bytes()).await?;
        command.end().await
    }

    /// Returns the value of one property.
    pub(super) async fn get(&self, property: &str, name: &str) -> Result<String> {
        Ok(self.zfs(&["get", "-Hp", "-o", "value", property, name]).await?.trim().to_owned())
    }

    /// Returns whether there is a dataset with this name.
    pub(super) async fn exists(&self, name: &str) -> Result<bool> {
        Ok(if_exists(self.zfs(&["list", "-H", "-o", "name", name]).await)?.is_some())
    }

    /// Lists a dataset and those directly below it, one name per line.
    pub(super) async fn list_with_children(&self, name: &str) -> Result<String> {
        self.zfs(&["list", "-H", "-r", "-d", "1", "-o", "name", name]).await
    }

    /// Repeats work for a limited time while it returns [`Cause::Busy`].
    pub(super) async fn retry_while_busy<T, F>(&self, work: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let started = Instant::now();
        loop {
            match work().await {
                Err(Cause::Busy(_)) if started.elapsed() < self.time_limit => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Runs `zpool` with these arguments.
    pub(super) async fn zpool(&self, arguments: &[&str]) -> Result<String> {
        self.run(&self.zpool, &owned(arguments)).await
    }

    /// Starts a command whose output is a stream, such as `zfs send`.
    pub(super) fn start_output_stream(&self, arguments: &[impl AsRef<str>]) -> Result<ZfsStream> {
        let arguments = &owned(arguments);
        let (reader, writer) = stream_pipe()?;
        let mut child = self.spawn(&self.zfs, self.command(&self.zfs, arguments).stdout(writer))?;
        child.stdout = Some(ChildStdout::from_std(reader.into()).map_err(pipe_error)?);
        Ok(ZfsStream::from_child(child, command_text(&self.zfs, arguments), &self.root, self.limit))
    }

    /// Starts a command whose input is a stream, such as `zfs receive`.
    pub(super) fn start_input_stream(&self, arguments: &[impl AsRef<str>]) -> Result<ZfsStream> {
        let arguments = &owned(arguments);
        let (reader, writer) = stream_pipe()?;
        let mut child = self.spawn(&self.zfs, self.command(&self.zfs, arguments).stdin(reader))?;
        child.stdin = Some(ChildStdin::from_std(writer.into()).map_err(pipe_error)?);
        Ok(ZfsStream::from_child(child, command_text(&self.zfs, arguments), &self.root, self.limit))
    }
}

/// Increases the version of the topology when it is dropped without a call of `disarm`. This invalidates all cached
/// data.
pub(super) struct InvalidateOnDrop(Option<Arc<AtomicU64>>);

impl InvalidateOnDrop {
    /// Ends the guard without invalidating anything.
    pub(super) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for InvalidateOnDrop {
    fn drop(&mut self) {
        if let Some(topology_changes) = &self.0 {
            topology_changes.fetch_add(1, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn topology_changes_are_detected() {
        for (line, expected) in [
            ("create -o a=b r/g", true),
            ("clone r/t@s r/g", true),
            ("rename r/g r/h", true),
            ("promote r/g", true),
            ("destroy r/g", true),
            ("receive -A r/g", true),
            ("destroy r/g@s,t", false),
            ("destroy r/g#s", false),
            ("snapshot r/g@s", false),
            ("get -Hp all r/g", false),
            ("set a=b r/g", false),
            ("", false),
        ] {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            assert_eq!(super::changes_topology(&arguments), expected, "{line}");
        }
    }
}
