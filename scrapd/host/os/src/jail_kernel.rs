//! The interface to the jails of the kernel. `freebsd` calls the kernel and runs its programs. `emulation` provides the
//! same functions on Linux with namespaces and real processes, so that everything above it can be tested there.
//! It needs the feature `testing`.
//!
//! | function | contract |
//! |---|---|
//! | `run(command)` | runs a program of FreeBSD on the host, and returns its output. A failure contains its message |
//! | `attach(name)` | moves this process into a jail. Fails with `ENOENT` if the jail is missing or dying |
//! | `remove(name)` | denies forks in a jail, marks it as dying, and kills its processes. One that is being forked can survive that |
//! | `has_name(id, name)` | returns whether the jail with this id has this name, also while it is dying |
//! | `list()` | returns all jails of the machine, also the dying ones |
//!
//! **Invariant:** on FreeBSD, `remove` and `has_name` allocate no memory, because `scrap-guard` calls them.
//!
//! **Never:** run an emulated jail for a user.

use std::path::PathBuf;

#[cfg(all(target_os = "linux", feature = "testing"))]
mod emulation;
#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(all(target_os = "linux", not(feature = "testing")))]
mod unsupported;

#[cfg(all(target_os = "linux", feature = "testing"))]
pub use emulation::{IS_EMULATED, attach, has_name, list, remove, run};
#[cfg(target_os = "freebsd")]
pub use freebsd::{IS_EMULATED, attach, has_name, list, remove, run};
#[cfg(all(target_os = "linux", not(feature = "testing")))]
pub use unsupported::{IS_EMULATED, attach, has_name, list, remove, run};

/// A jail of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Jail {
    /// Its root folder. The path contains no links.
    pub root: PathBuf,
    /// Whether it was removed, but the kernel still has references to it.
    pub is_dying: bool,
}

/// Runs a program of the base system, and returns its output.
#[expect(clippy::disallowed_methods, reason = "keepers have no runtime for `run::command`")]
#[cfg(any(target_os = "freebsd", feature = "testing"))]
fn output<T: AsRef<str>>(command: &[T]) -> std::io::Result<String> {
    use std::io;
    use std::process::{Command, Stdio};

    /// Folders of the programs of the base system.
    const SYSTEM_PATH: &str = "/sbin:/bin:/usr/sbin:/usr/bin";

    let words: Vec<&str> = command.iter().map(AsRef::as_ref).collect();
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut process = Command::new(program);
    process.args(arguments).env_clear().env("PATH", SYSTEM_PATH).stdin(Stdio::null());
    let failed = |why: &str| format!("`{}` failed: {why}", words.join(" "));
    let ended =
        process.output().map_err(|it| io::Error::new(it.kind(), failed(&it.to_string())))?;
    if !ended.status.success() {
        return Err(io::Error::other(failed(String::from_utf8_lossy(&ended.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}
