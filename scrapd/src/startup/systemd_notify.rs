//! Reports to systemd that the node is ready or still waits, that it is alive, and that it ends. This requires
//! `Type=notify` and `WatchdogSec=` in the unit. Without systemd it does nothing.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sd_notify::{NotifyState, notify, watchdog_enabled};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Longest time for which systemd waits for the daemon's own work, because a disk can hang. Together with
/// [`START_LIMIT`], it is below the 90 s after which systemd ends a start.
const WORK_LIMIT: Duration = Duration::from_secs(60);
/// Longest time for which systemd then waits until the node is ready. A node without storage or without a majority can
/// wait for days, and must neither delay the boot nor be killed for it: the other nodes need its vote.
const START_LIMIT: Duration = Duration::from_secs(15);
/// The text in `systemctl status` after this time.
const WAITING: &str =
    "waiting for its disk key, its storage or a majority of the voters: see `scrapctl status`";

/// The steps of the start of the daemon. Each token is cancelled when its step has ended.
#[derive(Clone, Default)]
pub(crate) struct StartProgress {
    /// The daemon has done its own work: it serves its API, or has failed to open its storage.
    pub(crate) waits_for_others: CancellationToken,
    /// The node is online.
    pub(crate) ready: CancellationToken,
    reports: Arc<OnceLock<JoinHandle<()>>>,
}

impl StartProgress {
    /// Starts [`report_state`] on a runtime, unless it runs.
    pub(crate) fn begin_reports(&self, runtime: &tokio::runtime::Handle, ends: &CancellationToken) {
        self.reports.get_or_init(|| runtime.spawn(report_state(self.clone(), ends.clone())));
    }

    /// Waits until the node is ready, or until a limit has passed. Returns whether it is ready.
    async fn wait(&self) -> bool {
        let _ = timeout(WORK_LIMIT, self.waits_for_others.cancelled()).await;
        timeout(START_LIMIT, self.ready.cancelled()).await.is_ok()
    }
}

fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = notify(&[state]) {
        tracing::warn!(%error, "cannot report the state of the daemon to the service manager");
    }
}

/// Requests more time for the end of the daemon, if the unit allows less.
pub(crate) fn extend_timeout(time: Duration) {
    notify_systemd(NotifyState::ExtendTimeoutUsec(
        u32::try_from(time.as_micros()).unwrap_or(u32::MAX),
    ));
}

/// Reports that the node is ready, and then regularly that it is alive, until `ends` is cancelled. Run this on the
/// runtime that renews the leases: if its threads hang, the reports stop, and systemd restarts the daemon.
async fn report_state(start: StartProgress, ends: CancellationToken) {
    let reports = async {
        let is_ready = start.wait().await;
        notify_systemd(NotifyState::Ready);
        let status = async {
            if !is_ready {
                notify_systemd(NotifyState::Status(WAITING));
                start.ready.cancelled().await;
                notify_systemd(NotifyState::Status(""));
            }
        };
        tokio::join!(status, feed_watchdog());
    };
    ends.run_until_cancelled(reports).await;
    ends.cancelled().await;
    notify_systemd(NotifyState::Stopping);
}

async fn feed_watchdog() {
    let Some(limit) = watchdog_enabled() else { return };
    loop {
        tokio::time::sleep(limit / 3).await;
        notify_systemd(NotifyState::Watchdog);
    }
}
