//! Runs grains as full FreeBSD systems in jails (`docs/decisions/0044-jails.md`). Each jail has its own network stack,
//! limits, and a few devices.
//!
//! The keeper of a grain ([`crate::keeper`]) starts a launcher, which is `scrap-keeper` again. The launcher creates the
//! jail, runs `/etc/rc` and `/etc/rc.shutdown` in it, and ends when the jail has no processes. Keeper, guard and daemon
//! need no program to end a jail: they remove it with a system call, and then verify in the process table that it is
//! empty.
//!
//! Files besides those of every keeper: `<run>/<grain>/{jail.json,jail-start.json}`. Name of the jail:
//! `scrap-<run directory>-<grain>`.
//!
//! **Invariant:** a jail counts as stopped only if it was removed, and the process table then has no process in a jail
//! with its name. The daemon removes its mounts and limits afterwards, also if a keeper or the guard has ended it.
//!
//! **Never:** mount on a symbolic link, start a jail that sees other devices than those of its list, or run an emulated
//! jail for a user.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use scrap_host_os::processes::ScopeKind;
use scrap_host_os::{cgroups, jail_kernel};

use crate::keepers::{Keepers, OpenError, blocking, open_error};
use crate::supervised::Supervised;

mod commands;
mod exec;
mod inside;
mod launcher;
mod packages;
mod resources;
mod sandbox;
mod services;
mod spec;
mod start;

/// Whether jails are only emulated on this system. The emulation is for tests, and does not protect the host.
pub const IS_EMULATED: bool = jail_kernel::IS_EMULATED;

/// Runtime that runs grains as jails.
pub type JailRuntime = Supervised<Jails>;

/// The sandbox of [`JailRuntime`].
#[derive(Debug, Clone)]
pub struct Jails {
    keepers: Arc<Keepers>,
    /// What the kernel lacks, with a hint.
    missing_feature: Option<&'static str>,
}

impl JailRuntime {
    /// Opens the runtime with its instances below `run_dir`, which is created if it does not exist. `keeper_program` is
    /// the path of `scrap-keeper`. Finds the instances that are running already.
    ///
    /// # Errors
    /// Returns an error if the path is too long for sockets, the keeper is missing, this process does not run as root,
    /// or a system call fails.
    pub async fn open(
        run_dir: &Path,
        logs: PathBuf,
        keeper_program: PathBuf,
    ) -> Result<Self, OpenError> {
        if !rustix::process::geteuid().is_root() {
            return Err(OpenError::NotRoot);
        }
        let keepers = Keepers::open(run_dir, logs, keeper_program).await?;
        let run = keepers.run.clone();
        let detect = move || Ok((cgroups::name_prefix(&run)?, resources::missing_feature()));
        let (prefix, missing_feature) =
            blocking(detect).await.map_err(open_error("read", &keepers.run))?;
        if let Some(why) = missing_feature {
            tracing::error!(%why, "this machine cannot start jails");
        }
        Ok(Self(Jails {
            keepers: Arc::new(keepers.with_scopes(ScopeKind::Jail, prefix)),
            missing_feature,
        }))
    }

    /// Returns why this machine cannot start jails, with a hint, or `None` if it can.
    pub(crate) fn problem(&self) -> Option<String> {
        Some(format!("cannot start jails: {}", self.0.missing_feature?))
    }
}

/// Entry point of `scrap-keeper` as the launcher of a jail, or as a helper inside one. Returns `None` if the arguments
/// ask for neither.
#[must_use]
pub fn main() -> Option<ExitCode> {
    let arguments = std::env::args_os().skip(1).map(|word| word.into_string().ok());
    match arguments.collect::<Option<Vec<String>>>()?.as_slice() {
        [mode, folder] if mode == launcher::MODE => Some(launcher::main(Path::new(folder))),
        [mode, folder, task] if mode == inside::MODE => Some(inside::main(Path::new(folder), task)),
        _ => None,
    }
}
