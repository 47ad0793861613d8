//! `scrap-guard`: one small process per node that stops grains whose lease has expired. It supervises all keepers of
//! the node (`docs/decisions/0032-one-guard-per-node.md`).
//!
//! It outlives the daemon and works even if a keeper, the daemon or both hang. It kills a grain if its keeper did not
//! stop it, feeds the hardware watchdog only while no grain has outlived its lease, and notifies other nodes when
//! nothing runs under the lease any more.
//!
//! Keepers ([`crate::keeper`]) write the deadlines, which they receive from the daemon. The guard has one thread and
//! does not use tokio. Daemon, keepers and guard communicate through a `SharedState`.
//!
//! **Invariant:** while it watches, the guard allocates no memory, accesses no disk and never blocks. It reports the
//! end of a registration only after it has closed it. Then nothing that needs the lease can start under this
//! registration.
//!
//! **Never:** make decisions, or change a deadline.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use scrap_schema::id::{BootId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use thiserror::Error;

mod attest;
mod count;
mod program;
mod shared_state;
mod signals;
mod start;
mod sweep;
#[cfg(target_os = "linux")]
mod thaw;
mod watch;
mod watchdog;

pub use attest::{Attestation, LENGTH, Token};
pub use count::CountingAllocator;
pub use program::main;
pub use shared_state::SharedState;
pub(crate) use shared_state::{GuardSlot, SlotContents};
pub use start::Guard;

/// Removes the shared state of a run directory that is no longer in use.
///
/// # Errors
/// If the operating system returns an error.
pub fn remove_shared_state(run_dir: &std::path::Path) -> std::io::Result<()> {
    shared_state::remove(run_dir)
}

/// Settings of the guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Run directory of the grains that it supervises.
    pub run_dir: PathBuf,
    /// Path of the binary `scrap-guard`.
    pub program: PathBuf,
    /// Watchdog device, and the maximum time until it resets a machine without a guard.
    pub watchdog: Option<(PathBuf, Span)>,
}

/// Privileges that the guard has obtained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Privileges {
    /// Its memory is locked, so that it is never swapped out.
    pub locked: bool,
    /// It has real-time priority.
    pub real_time: bool,
    /// It feeds a watchdog.
    pub watchdog: bool,
}

/// Error of starting a guard.
#[derive(Debug, Error)]
pub enum GuardError {
    /// The shared state cannot be opened or created.
    #[error("cannot {what} the shared state of scrap-guard at {path}")]
    SharedState {
        /// The failed operation, as a verb.
        what: &'static str,
        /// Path of the shared state.
        path: PathBuf,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The program cannot be started.
    #[error("cannot start the guard {program}")]
    Start {
        /// The program.
        program: PathBuf,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The program was started, but it does not supervise the grains.
    #[error("the guard {program} failed to start: {why}")]
    Refused {
        /// The program.
        program: PathBuf,
        /// The reason that it reported.
        why: String,
    },
}

/// The guard of a node, if it has one.
#[derive(Debug)]
pub enum AnyGuard {
    /// Nothing on this node needs a guard.
    Off,
    /// The guard runs as a separate process.
    On(Guard),
}

impl AnyGuard {
    fn guard(&self) -> Option<&Guard> {
        match self {
            Self::Off => None,
            Self::On(guard) => Some(guard),
        }
    }

    /// Returns whether the node has a guard.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.guard().is_some()
    }

    /// See [`Guard::ensure`].
    ///
    /// # Errors
    /// If there is no guard and none can be started.
    pub async fn ensure(&self) -> Result<bool, GuardError> {
        match self {
            Self::Off => Ok(false),
            Self::On(guard) => guard.ensure().await,
        }
    }

    /// See [`Guard::close_if_unused`]. Returns `false` if there is no guard.
    ///
    /// # Errors
    /// If the shared state cannot be removed.
    pub async fn close_if_unused(&self) -> Result<bool, GuardError> {
        match self {
            Self::Off => Ok(false),
            Self::On(guard) => guard.close_if_unused().await,
        }
    }

    /// Returns the interval at which to call [`Self::ensure`].
    #[must_use]
    pub fn check_interval(&self) -> Duration {
        self.guard().map_or(Duration::MAX, Guard::check_interval)
    }

    /// Sets the lease timeout `kill`, which is the upper limit for the timeout of the watchdog.
    pub fn set_kill_timeout(&self, kill: Span) {
        match self {
            Self::Off => (),
            Self::On(guard) => guard.set_kill_timeout(kill),
        }
    }

    /// Returns a problem with the watchdog, with a hint how to solve it.
    #[must_use]
    pub fn watchdog_error(&self) -> Option<String> {
        self.guard()?.watchdog_error()
    }

    /// Begins a registration. The token, which proves its end, is passed only to the guard.
    pub fn register(&self, node: NodeId, boot: BootId, token: &Token) {
        match self {
            Self::Off => (),
            Self::On(guard) => guard.register(node, boot, token),
        }
    }

    /// Sets the time until which grains may run under the lease, and the nodes to notify when it has expired.
    pub fn extend_lease(&self, deadline: BootTime, peers: &[SocketAddr]) {
        match self {
            Self::Off => (),
            Self::On(guard) => guard.extend_lease(deadline, peers),
        }
    }

    /// Returns whether the guard has closed this registration. Nothing that needs the lease is started under it
    /// afterwards.
    #[must_use]
    pub fn is_registration_closed(&self, boot: BootId) -> bool {
        self.guard().is_some_and(|guard| guard.shared_state().is_closed(boot))
    }

    /// Returns the end of the lease, if the guard has closed the present registration.
    #[must_use]
    pub fn closed_lease(&self) -> Option<BootTime> {
        let shared_state = self.guard()?.shared_state();
        shared_state.is_registration_closed().then(|| shared_state.lease())
    }

    /// Returns the number of grains that the guard had to kill because their keepers did not stop them.
    #[must_use]
    pub fn kills(&self) -> u64 {
        self.guard().map_or(0, |guard| guard.shared_state().kills())
    }

    /// Returns the privileges that the guard has obtained.
    #[must_use]
    pub fn privileges(&self) -> Privileges {
        self.guard().map(|guard| guard.shared_state().privileges()).unwrap_or_default()
    }
}
