//! Functions of the operating system for the storage backends: descriptions of errors, random numbers, and threads that
//! may block.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use rustix::io::Errno;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

use super::Cause;

/// Converts an error of the system to a cause with a description. A full disk or quota becomes [`Cause::NoSpace`].
pub(crate) fn io_error(what: impl Into<String>, error: impl Into<io::Error>) -> Cause {
    let source = error.into();
    let full = [Errno::NOSPC, Errno::DQUOT].map(Errno::raw_os_error);
    if source.raw_os_error().is_some_and(|code| full.contains(&code)) {
        return Cause::NoSpace;
    }
    Cause::Io { what: what.into(), source }
}

/// Like [`io_error`], for `map_err` with a path.
pub(crate) fn path_error<E: Into<io::Error>>(call: &str, path: &Path) -> impl FnOnce(E) -> Cause {
    move |error| io_error(format!("cannot {call} {}", path.display()), error)
}

/// Returns the cause for a task that was cancelled or has panicked.
pub(crate) fn task_error(error: JoinError) -> Cause {
    io_error("the task was aborted", io::Error::other(error))
}

/// Creates a folder and its missing parents with this mode.
pub(crate) fn make_dir(path: &Path, mode: u32) -> Result<(), Cause> {
    DirBuilder::new().recursive(true).mode(mode).create(path).map_err(path_error("create", path))
}

/// Returns 64 random bits from the system.
pub fn random() -> Result<u64, Cause> {
    let mut bytes = [0; 8];
    scrap_host_os::sys::fill_random(&mut bytes)
        .map_err(|error| io_error("cannot get random numbers from the system", error))?;
    Ok(u64::from_ne_bytes(bytes))
}

/// Runs blocking work on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Cause> + Send + 'static,
) -> Result<T, Cause> {
    spawn_blocking(work).await.unwrap_or_else(|error| Err(task_error(error)))
}

/// Runs work that can take minutes on a thread of its own. Unlike [`blocking`], it does not keep a daemon that ends
/// from exiting, so it must tolerate an interruption at any moment.
pub(crate) async fn detached<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Cause> + Send + 'static,
) -> Result<T, Cause> {
    let (finished, result) = oneshot::channel();
    let run = move || {
        // The caller may have stopped waiting.
        let _ = finished.send(work());
    };
    let thread = std::thread::Builder::new().name("datasets".to_owned()).spawn(run);
    drop(thread.map_err(|error| io_error("cannot start a thread", error))?);
    let result = result.await;
    result.unwrap_or_else(|error| Err(io_error("the thread was aborted", io::Error::other(error))))
}
