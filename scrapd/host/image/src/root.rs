//! Unpacks the layers of an image into the root folder of a service. An image can have 256 layers, with 4,000,000
//! entries and 64 GiB in total. The process that unpacks them can use 1 GiB of memory.
//!
//! **Invariant:** only a child process reads layers. It is the root of a user namespace with the ids of the grain, and
//! cannot see any file outside the new folder. The folder gets its name when it is complete and on the disk.
//!
//! **Never:** create a device, or start a program of the image.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use crate::error::{ImageError, Result, blocking};
use crate::store::{Image, Store};

#[cfg(target_os = "linux")]
mod layer;
#[cfg(target_os = "linux")]
mod process;

#[cfg(not(target_os = "linux"))]
mod process {
    use super::{ImageError, Job, Result};

    pub(super) fn create(_: &Job, _: std::io::PipeReader, _: std::io::PipeWriter) -> Result<()> {
        unpack()
    }

    pub(super) fn unpack() -> Result<()> {
        let error = ImageError::new("only Linux can unpack the images of applications");
        Err(error.with_hint("run the application on a node with Linux"))
    }
}

/// The first argument of the child process.
const COMMAND: &str = "unpack-image";

/// The arguments of [`create`].
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux unpacks images"))]
struct Job {
    program: std::path::PathBuf,
    root: std::path::PathBuf,
    layers: Vec<std::path::PathBuf>,
    base: u32,
    count: u32,
}

/// Creates the folder `root` with the files of an image. Id 0 of the image becomes `base`. An owner of `count` or more
/// becomes 65534, or the last id if that is lower, and its file loses the setuid or setgid bit. `program` must call
/// [`main`]. If the future is dropped, the child process ends and its files are removed.
///
/// # Errors
/// Returns an error if `root` exists, if a layer is invalid or exceeds a limit, or if the system fails.
pub async fn create(
    program: &Path,
    store: &Store,
    image: &Image,
    root: &Path,
    base: u32,
    count: u32,
) -> Result<()> {
    if base == 0 || count == 0 || base.checked_add(count).is_none() {
        return Err(ImageError::new(format!("a grain cannot have {count} ids from {base} on")));
    }
    let layers = image.layers.iter().map(|layer| store.path(layer)).collect();
    let job = Job { program: program.to_owned(), root: root.to_owned(), layers, base, count };
    // The child ends when this pipe is closed: with this future, or with the daemon.
    let (input, alive) = std::io::pipe().map_err(ImageError::of_disk)?;
    let start = alive.try_clone().map_err(ImageError::of_disk)?;
    let created = blocking(move || process::create(&job, input, start)).await;
    drop(alive);
    created.map_err(|error| {
        let what = format!("cannot unpack image {}: {error}", image.digest);
        ImageError { what, ..error }
    })
}

/// Runs the child process of [`create`] if the first argument is `unpack-image`. Call it before any thread is started.
#[must_use]
pub fn main() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|command| command == COMMAND)?;
    let Err(error) = process::unpack() else { return Some(ExitCode::SUCCESS) };
    let _has_reader =
        writeln!(std::io::stderr(), "{error}\n{}", error.hint.as_deref().unwrap_or(""));
    Some(ExitCode::FAILURE)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
