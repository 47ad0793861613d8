//! Runtime that runs grains as process groups without isolation. It is the default.
//!
//! A grain's program runs as the user of the daemon and has access to the machine. Its memory, processor time and
//! number of processes are limited with cgroups, if its spec limits them and this daemon may create cgroups
//! (`cgroups::programs`).
//!
//! Each running grain has a keeper process ([`crate::keeper`]), which outlives the daemon. `keepers` starts it, finds
//! it after a restart of the daemon, and cleans up if it was killed. So a service manager must not kill the whole
//! process group of the daemon when it restarts it (systemd: `KillMode=process`).
//!
//! Known gap: a process escapes if it leaves its session, clears its environment and loses its parent, and its keeper
//! is then killed.
//!
//! **Invariant:** a process is identified by its pid and its start time, so a reused pid never matches.
//!
//! **Never:** use the cgroup of a program to find or to kill its processes, because not every machine has one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use scrap_schema::id::GrainId;

pub use crate::keepers::OpenError;
use crate::keepers::{Keepers, blocking, open_error};
use crate::supervised::Supervised;
use scrap_host_os::cgroups::{self, programs};

mod listeners;
mod sandbox;

use listeners::KnownSockets;

/// Runtime for grains that are processes of this machine.
pub type ProcessRuntime = Supervised<Processes>;

/// The sandbox of [`ProcessRuntime`].
#[derive(Debug, Clone)]
pub struct Processes {
    keepers: Arc<Keepers>,
    known_sockets: Arc<KnownSockets>,
    cgroups: Arc<ProgramCgroups>,
}

/// Where the cgroups of programs are created.
#[derive(Debug)]
struct ProgramCgroups {
    /// Beginning of their names.
    prefix: String,
    /// The cgroups above them, one for each hierarchy. Or why programs cannot be limited.
    parents: Result<Vec<PathBuf>, String>,
}

impl ProgramCgroups {
    fn detect(run: &Path) -> std::io::Result<Self> {
        let prefix = cgroups::name_prefix(run)?;
        let parents = programs::find_parents(&format!("{prefix}-test"));
        Ok(Self { prefix, parents })
    }

    /// Returns the cgroups of a grain. There are none if programs cannot be limited.
    fn of(&self, grain: GrainId) -> Vec<PathBuf> {
        let parents = self.parents.iter().flatten();
        parents.map(|parent| parent.join(format!("{}-{grain}", self.prefix))).collect()
    }
}

impl ProcessRuntime {
    /// Opens the runtime. `run_dir` contains the state of its instances and is created if it does not exist.
    /// `keeper_program` is the path of the binary `scrap-keeper`. Instances that already run are found again.
    ///
    /// # Errors
    /// If the path is too long for sockets, if the binary does not exist, or if the operating system returns an error.
    pub async fn open(
        run_dir: &Path,
        logs: PathBuf,
        keeper_program: PathBuf,
    ) -> Result<Self, OpenError> {
        let keepers = Keepers::open(run_dir, logs, keeper_program).await?;
        let run = keepers.run.clone();
        let detected = blocking(move || ProgramCgroups::detect(&run)).await;
        let cgroups = detected.map_err(open_error("read", &keepers.run))?;
        if let Err(why) = &cgroups.parents {
            tracing::info!(%why, "limits do not apply to grains on this node");
        }
        Ok(Self(Processes {
            keepers: Arc::new(keepers),
            cgroups: Arc::new(cgroups),
            known_sockets: Arc::default(),
        }))
    }

    /// Returns why this machine cannot limit programs, or `None` if it can.
    pub(crate) fn limits_error(&self) -> Option<String> {
        self.0.cgroups.parents.as_ref().err().cloned()
    }
}
