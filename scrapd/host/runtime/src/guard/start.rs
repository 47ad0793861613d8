//! The daemon's side of the guard: creates the shared state, starts the guard, and replaces it if necessary.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use scrap_host_os::processes::{self, Process};
use scrap_host_os::{clock, run};
use scrap_schema::id::{BootId, GrainId, NodeId};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

use super::attest::Token;
use super::shared_state::{Holder, SharedState};
use super::{GuardError, Settings, watchdog};
use crate::keeper::lock;
use crate::keeper::protocol::{self, InstanceRecord};

/// Timeout for the guard to begin to watch or to report an error.
const BEGIN: Duration = Duration::from_secs(10);
/// A guard whose heartbeat is older than this hangs.
const HEARTBEAT_TIMEOUT: Span = Span::from_secs(5);
/// Timeout for a working guard to disarm a watchdog.
const DISARM_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a guard to end, including its watchdog.
const END_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval for checking the guard. It is shorter with a watchdog, which soon resets a machine without a guard.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SHORT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Result of starting the guard's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StartOutcome {
    /// It watches.
    Watches,
    /// It has ended successfully, because there is another guard.
    IsNotNeeded,
}

/// Handle of the guard of this node.
#[derive(Debug)]
pub struct Guard {
    settings: Settings,
    /// Lease timeout `kill` in milliseconds, the upper limit for the timeout of the watchdog. A node that joins
    /// receives it only after its guard was started.
    kill_ms: AtomicU64,
    /// Set if a guard could not release a watchdog that is no longer requested. It may do so later.
    keeps_watchdog: AtomicBool,
    shared_state: Arc<SharedState>,
}

impl Guard {
    /// Opens the shared state of this node, or creates it, and starts a guard if there is none.
    ///
    /// # Errors
    /// If the shared state cannot be created, or if no guard can be started.
    pub async fn open(settings: Settings) -> Result<Self, GuardError> {
        let guard = Self::open_shared_state(settings.clone()).await?;
        let started = guard.ensure().await;
        if !guard.shared_state.is_replaced() {
            return started.map(|_| guard);
        }
        // The guard of the previous daemon has ended in this moment, and has removed the state.
        let guard = Self::open_shared_state(settings).await?;
        guard.ensure().await?;
        Ok(guard)
    }

    async fn open_shared_state(settings: Settings) -> Result<Self, GuardError> {
        let path = SharedState::path(&settings.run_dir);
        let problem = |what| state_error(what, &settings.run_dir);
        let folder = tokio::fs::create_dir_all(&settings.run_dir).await;
        folder.map_err(problem("create the folder of"))?;
        let shared_state = match SharedState::open(&path) {
            Ok(shared_state) => shared_state,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                SharedState::create(&path).map_err(problem("create"))?
            }
            Err(error) => return Err(problem("open")(error)),
        };
        shared_state.set_complete(
            contains_all_keepers(&settings.run_dir, &shared_state)
                .map_err(problem("compare the keepers with"))?,
        );
        shared_state.set_daemon(Process::current());
        let kill_ms = settings.watchdog.as_ref().map_or(0, |(_, timeout)| timeout.ms()).into();
        let (keeps_watchdog, shared_state) = (AtomicBool::new(false), Arc::new(shared_state));
        Ok(Self { settings, kill_ms, keeps_watchdog, shared_state })
    }

    /// Ends the guard and removes the shared state. Call this when the daemon ends. Returns `false` if a running grain
    /// or a watchdog still needs the guard.
    ///
    /// # Errors
    /// If the shared state cannot be removed.
    pub async fn close_if_unused(&self) -> Result<bool, GuardError> {
        if !self.shared_state.is_complete() || self.shared_state.has_live_keeper() {
            return Ok(false);
        }
        self.shared_state.request_watchdog(0, Span::ZERO);
        let ended = async {
            while self.shared_state.watchdog().0 != 0 {
                sleep(Duration::from_millis(5)).await;
            }
            if let Some(guard) = self.shared_state.guard() {
                guard.signal(Signal::TERM);
            }
            while self.shared_state.is_guarded().unwrap_or(true) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if timeout(END_TIMEOUT, ended).await.is_err() {
            return Ok(false);
        }
        let run_dir = &self.settings.run_dir;
        super::remove_shared_state(run_dir).map_err(state_error("remove", run_dir))?;
        Ok(true)
    }

    /// Returns the shared state.
    #[must_use]
    pub fn shared_state(&self) -> &Arc<SharedState> {
        &self.shared_state
    }

    /// Starts a guard if there is none, or if the present one hangs, has other settings, or runs another program than
    /// the installed one. Returns whether a guard was started.
    ///
    /// # Errors
    /// If there is no guard and none can be started.
    pub async fn ensure(&self) -> Result<bool, GuardError> {
        let (device_id, timeout) = self.requested_watchdog();
        self.shared_state.request_watchdog(device_id, timeout);
        let guarded = self.shared_state.is_guarded();
        let guarded = guarded.map_err(state_error("check the lock of", &self.settings.run_dir))?;
        if guarded && self.is_current() {
            return Ok(false);
        }
        if let Some(guard) = self.shared_state.guard().filter(|_| guarded) {
            if !self.wait_for_watchdog_release().await {
                self.keeps_watchdog.store(true, Ordering::Relaxed);
                return Ok(false);
            }
            // Test the installed program while the present guard still watches. It ends successfully because of the
            // lock.
            if self.start_once().await? == StartOutcome::Watches {
                return Ok(true);
            }
            // A watchdog that it has open continues to count until the next guard opens it.
            guard.signal(Signal::KILL);
        }
        self.start_until_ready().await?;
        Ok(true)
    }

    /// Returns whether the present guard works, has the requested watchdog, and runs the installed program.
    fn is_current(&self) -> bool {
        // A guard that has just taken the lock publishes its process in a moment.
        let Some(guard) = self.shared_state.guard() else { return false };
        if self.keeps_other_watchdog() {
            return true;
        }
        let awake = self.is_responsive();
        let same = |one: std::fs::Metadata, two: std::fs::Metadata| {
            (one.dev(), one.ino()) == (two.dev(), two.ino())
        };
        // A guard that is ending still holds the lock, but its executable is gone.
        let Ok(running) = processes::executable(guard.pid) else {
            return false;
        };
        let installed = std::fs::metadata(&self.settings.program);
        let same = installed.ok().is_none_or(|installed| same(running, installed));
        awake && same && self.has_requested_watchdog()
    }

    fn watchdog(&self) -> Option<(&Path, Span)> {
        let timeout = Span::from_ms(self.kill_ms.load(Ordering::Relaxed));
        self.settings.watchdog.as_ref().map(|(device, _)| (device.as_path(), timeout))
    }

    /// Returns the device id and the maximum timeout of the configured watchdog. The id 0 stands for none.
    fn requested_watchdog(&self) -> (u64, Span) {
        self.watchdog()
            .map_or((0, Span::ZERO), |(device, timeout)| (watchdog::device_id(device), timeout))
    }

    /// Sets the lease timeout `kill`, which is the upper limit for the timeout of the watchdog.
    pub fn set_kill_timeout(&self, kill: Span) {
        self.kill_ms.store(kill.ms(), Ordering::Relaxed);
    }

    /// Returns whether the present guard uses another watchdog than the requested one and could not release it. It must
    /// not be replaced, because nothing would feed that device.
    fn keeps_other_watchdog(&self) -> bool {
        let has_device = self.shared_state.watchdog().0 != 0;
        self.keeps_watchdog.load(Ordering::Relaxed) && has_device && !self.has_requested_watchdog()
    }

    fn has_requested_watchdog(&self) -> bool {
        self.shared_state.watchdog().0 == self.requested_watchdog().0
    }

    /// Returns a problem with the guard's watchdog, with a hint how to solve it.
    #[must_use]
    pub fn watchdog_error(&self) -> Option<String> {
        let ((active_device, active_timeout), (requested_device, timeout)) =
            (self.shared_state.watchdog(), self.requested_watchdog());
        if self.keeps_other_watchdog() {
            return Some(
                "the guard cannot release its present watchdog and continues to use it, usually because the kernel does \
                 not permit it (`nowayout`). hint: restart the machine to apply the configuration"
                    .to_owned(),
            );
        }
        (active_device == requested_device && active_timeout > timeout).then(|| {
            format!(
                "the timeout of the watchdog is {active_timeout}, but the lease timeout `kill` is {timeout}: a reset may \
                 come too late. hint: use a device with a shorter timeout"
            )
        })
    }

    /// Returns whether the guard works. With a watchdog it always counts as working, so that a hung guard is not
    /// replaced: opening the device extends its timeout, and the next guard could hang for the same reason. The device
    /// resets the machine instead.
    fn is_responsive(&self) -> bool {
        self.shared_state.watchdog().0 != 0
            || clock::boot_time().since(self.shared_state.last_heartbeat()) < HEARTBEAT_TIMEOUT
    }

    /// Returns the interval at which to call [`Self::ensure`].
    #[must_use]
    pub fn check_interval(&self) -> Duration {
        if self.settings.watchdog.is_some() { SHORT_CHECK_INTERVAL } else { CHECK_INTERVAL }
    }

    /// Waits until the guard has disarmed a watchdog that the next guard would not feed. Returns `false` if the guard
    /// cannot disarm it.
    async fn wait_for_watchdog_release(&self) -> bool {
        let release = async {
            while self.shared_state.watchdog().0 != 0
                && !self.has_requested_watchdog()
                && self.is_responsive()
            {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(DISARM_TIMEOUT, release).await.is_ok()
    }

    /// Starts the program until a guard watches, because another one can still be ending.
    async fn start_until_ready(&self) -> Result<(), GuardError> {
        let limit = Instant::now() + BEGIN;
        while Instant::now() < limit {
            if self.start_once().await? == StartOutcome::Watches {
                return Ok(());
            }
            // Another guard holds the lock, for example one that is ending.
            if self.shared_state.is_guarded().unwrap_or(false) && self.is_current() {
                return Ok(());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Err(self.refused("another guard holds the lock and is not ready".to_owned()))
    }

    fn refused(&self, why: String) -> GuardError {
        GuardError::Refused { program: self.settings.program.clone(), why }
    }

    /// Starts the program once.
    async fn start_once(&self) -> Result<StartOutcome, GuardError> {
        let program = &self.settings.program;
        let failed = |source| GuardError::Start { program: program.clone(), source };
        let mut arguments = vec![SharedState::path(&self.settings.run_dir).display().to_string()];
        if let Some((device, timeout)) = self.watchdog() {
            arguments.extend([device.display().to_string(), timeout.ms().to_string()]);
        }
        let mut command = run::command(program.as_os_str(), &arguments);
        // The guard outlives the daemon.
        command.kill_on_drop(false).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let pid = child.id();
        let ready = async {
            while self.shared_state.guard().map(|guard| guard.pid.unsigned_abs()) != pid {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let ended = tokio::select! {
            () = ready => return Ok(StartOutcome::Watches),
            ended = child.wait() => ended.map_err(failed)?,
            // Do not kill it, because it may have opened a watchdog.
            () = sleep(BEGIN) => return Err(self.refused("it was not ready in time".to_owned())),
        };
        if ended.success() {
            return Ok(StartOutcome::IsNotNeeded);
        }
        let mut why = String::new();
        if let Some(stderr) = &mut child.stderr {
            let _ = timeout(BEGIN, stderr.read_to_string(&mut why)).await;
        }
        Err(self.refused(why.trim().to_owned()))
    }

    /// Begins a registration. The token, which proves its end, is passed only to the guard.
    pub fn register(&self, node: NodeId, boot: BootId, token: &Token) {
        self.shared_state.register(node.0, boot, &token.0);
    }

    /// Sets the time until which grains may run under the lease, and the nodes to notify when it has expired.
    pub fn extend_lease(&self, deadline: BootTime, peers: &[SocketAddr]) {
        self.shared_state.set_peers(peers);
        self.shared_state.extend_lease(deadline);
    }
}

/// Returns a function that converts the error of an operation on the shared state of a run directory.
fn state_error(
    what: &'static str,
    run_dir: &Path,
) -> impl FnOnce(std::io::Error) -> GuardError + use<> {
    let path = SharedState::path(run_dir);
    move |source| GuardError::SharedState { what, path, source }
}

/// Returns whether the shared state contains every live keeper.
fn contains_all_keepers(run_dir: &Path, shared_state: &SharedState) -> std::io::Result<bool> {
    for entry in std::fs::read_dir(run_dir)? {
        let entry = entry?;
        let grain = entry.file_name().to_str().and_then(|name| name.parse::<GrainId>().ok());
        if grain.is_none() || !lock::is_held(&entry.path())? {
            continue;
        }
        let record = std::fs::read(protocol::record_path(&entry.path()));
        let record =
            record.ok().and_then(|text| serde_json::from_slice::<InstanceRecord>(&text).ok());
        let is_registered = record.is_some_and(|record| {
            shared_state.slots().any(|slot| slot.holder() == Holder::Keeper(record.keeper))
        });
        if !is_registered {
            return Ok(false);
        }
    }
    Ok(true)
}
