//! Runs grains as full systems in unprivileged LXC containers. Each grain has its own users, cgroups with limits, and a
//! view of the machine that shows nothing of the host.
//!
//! One keeper ([`crate::keeper`]) per running grain starts `lxc-start` and outlives the daemon. It kills processes, and
//! verifies that none are left, by the grain's cgroup and users.
//!
//! Files besides those of every keeper: `<run>/lxc/<grain>/{config,seccomp}`, which only root can read. Their folders
//! must be traversable, because LXC accesses them as the grain's root. The same holds for the folders above a grain's
//! data. Cgroups: `scrap-<run directory>-<grain>/{monitor,system}` in every hierarchy.
//!
//! The runtime changes the limits of a running container in its cgroup, and in the configuration with which the keeper
//! starts it again. It assigns as many processors to a container as its limit needs. It connects to the ports of a
//! container from inside its network.
//!
//! **Invariant:** only the keeper starts a container. The daemon starts additional programs inside it (`exec`,
//! consoles). No program of LXC is needed to kill a container and to verify that it is stopped, because these programs
//! can hang or be missing. Each value in the configuration of a container is fixed or checked, so a grain cannot add a
//! line.
//!
//! **Never:** follow a symbolic link inside the files of a grain on the host, or set a memory limit below what a
//! running grain uses.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use scrap_host_os::cgroups;
use scrap_host_os::processes::ScopeKind;

use crate::keepers::Keepers;
use crate::supervised::Supervised;

pub use crate::keepers::OpenError;
pub(crate) use copy::{enter, enter_at_rest};
pub use services::parse_output;
pub(crate) use stage::{can_map_owners, forbid_setuid};

mod apparmor;
mod config;
mod connect;
mod copy;
mod exec;
mod idmap;
mod limits;
mod machine;
mod processors;
mod rootfs;
mod sandbox;
mod seccomp;
mod services;
mod stage;
mod start;
mod supervisor;
mod user;

use machine::HostFeatures;
use processors::Processors;

/// Runtime that runs grains as LXC containers.
pub type LxcRuntime = Supervised<Containers>;

/// The sandbox of [`LxcRuntime`].
#[derive(Debug, Clone)]
pub struct Containers {
    keepers: Arc<Keepers>,
    tools: Arc<Tools>,
    machine: Arc<HostFeatures>,
    processors: Arc<Processors>,
}

/// Paths of LXC's programs.
#[derive(Debug)]
struct Tools {
    start: PathBuf,
    attach: PathBuf,
    console: PathBuf,
    stop: PathBuf,
}

impl Tools {
    fn find() -> Result<Self, OpenError> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let find = |program: &'static str| {
            scrap_host_os::run::find_program(program.as_ref(), &path)
                .ok_or(OpenError::NoTool { program })
        };
        Ok(Self {
            start: find("lxc-start")?,
            attach: find("lxc-attach")?,
            console: find("lxc-console")?,
            stop: find("lxc-stop")?,
        })
    }
}

impl LxcRuntime {
    /// Opens the runtime with its instances below `run_dir`, which is created if it does not exist. `keeper_program` is
    /// the path of `scrap-keeper`. Finds the instances that are running already.
    ///
    /// # Errors
    /// Returns an error if the path is too long for sockets, the keeper or a program of LXC is missing, this process
    /// does not run as root, or a system call fails.
    pub async fn open(
        run_dir: &Path,
        logs: PathBuf,
        keeper_program: PathBuf,
    ) -> Result<Self, OpenError> {
        if !rustix::process::geteuid().is_root() {
            return Err(OpenError::NotRoot);
        }
        let tools = Arc::new(Tools::find()?);
        let keepers = Keepers::open(run_dir, logs, keeper_program).await?;
        let profile = apparmor::load_profile().await;
        let detected = cgroups::name_prefix(&keepers.run)
            .and_then(|groups| Ok((groups, cgroups::hierarchies()?)));
        let (groups, hierarchies) = detected.map_err(|source| OpenError::Io {
            what: "cannot read the cgroups of this machine".to_owned(),
            source,
        })?;
        let machine = HostFeatures::detect(&hierarchies, profile);
        if let Some(why) = machine.missing_controllers() {
            tracing::error!(%why, "this machine cannot start containers");
        }
        machine::raise_inotify_limits();
        let keepers = Arc::new(keepers.with_scopes(ScopeKind::Cgroup, groups));
        let processors = Arc::new(Processors::detect(&hierarchies));
        Ok(Self(Containers { keepers, tools, machine: Arc::new(machine), processors }))
    }

    /// Returns why this machine cannot start containers, with a hint, or `None` if it can.
    pub(crate) fn problem(&self) -> Option<String> {
        let why = self.0.machine.missing_controllers()?;
        Some(format!("cannot start containers: {why}"))
    }
}
