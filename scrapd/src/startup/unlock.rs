//! Gets the disk key of an encrypted node. Until the daemon has it, the node is locked: it cannot vote, and refuses all
//! connections in a way that names the reason.

use std::time::Duration;

use anyhow::Context as _;
use scrap_host::os::priority;
use scrap_host::runtime::secrets::DiskKeyCache;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::backends::Listeners;
use super::systemd_notify::StartProgress;
use crate::api::{self, ApiListener};
use crate::config::Config;
use crate::trust::{DiskKey, Files, KeySlots, LOCKED_ALERT, TrustError};

/// Pause between two requests to the sources. After a power failure, a Tang server can start later than the node.
const RETRY: Duration = Duration::from_secs(3);
/// Interval in which the daemon checks whether `scrapd unlock` has provided the key.
const CACHE_CHECK: Duration = Duration::from_millis(500);
/// Time for a client to read the alert, and the number of clients that may do so at once.
const REFUSALS: (Duration, usize) = (Duration::from_secs(1), 64);

/// Returns the key if the node was unlocked since the machine started.
pub(crate) fn cached_key(config: &Config, slots: &KeySlots) -> Option<DiskKey> {
    slots.accept(&DiskKeyCache::of(&config.run_dir).read()?)
}

/// Keeps the node unlocked until the next reboot.
pub(crate) fn cache_key(config: &Config, key: &DiskKey) -> anyhow::Result<()> {
    let cached = DiskKeyCache::of(&config.run_dir).write(&key.reveal());
    cached.context("cannot keep the disk key in memory")
}

/// Returns the disk key. Requests it once from its sources if the node is locked.
pub(crate) async fn disk_key(config: &Config, slots: &KeySlots) -> anyhow::Result<DiskKey> {
    if let Some(key) = cached_key(config, slots) {
        return Ok(key);
    }
    let key = slots.open_automatically().await?;
    cache_key(config, &key).map(|()| key)
}

/// Returns the keys and certificates of this node, with its [`disk_key`].
pub(crate) async fn open_files(config: &Config) -> anyhow::Result<Files> {
    let files = Files::of(&config.data_dir);
    let Some(slots) = KeySlots::find(&config.data_dir)? else { return Ok(files) };
    anyhow::ensure!(!slots.is_replacing(), TrustError::Replacing);
    Ok(files.with_disk_key(Some(disk_key(config, &slots).await?)))
}

/// Like [`open_files`], but waits for the key. Returns `None` if `shutdown` is cancelled first.
pub(super) async fn wait_for_key(
    config: &Config,
    listeners: &Listeners,
    progress: &StartProgress,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Files>> {
    let slots = KeySlots::find(&config.data_dir)?;
    if slots.is_some()
        && let Err(error) = priority::forbid_swap().await
    {
        tracing::warn!(%error, "cannot keep keys and secrets out of the swap space");
    }
    let files = wait_for_slots(config, slots, listeners, progress, shutdown).await?;
    // A file in memory can be swapped if the process that wrote it can, such as `scrapd unlock`.
    files.as_ref().and_then(Files::disk_key).map(|key| cache_key(config, key)).transpose()?;
    Ok(files)
}

async fn wait_for_slots(
    config: &Config,
    slots: Option<KeySlots>,
    listeners: &Listeners,
    progress: &StartProgress,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Files>> {
    let Some(slots) = slots.filter(|it| cached_key(config, it).is_none() && !it.is_replacing())
    else {
        return open_files(config).await.map(Some);
    };
    progress.begin_reports(&listeners.core, shutdown);
    let (reason, shown) =
        watch::channel("this node is locked: it requests its disk key".to_owned());
    let (stop, socket) = (CancellationToken::new(), listeners.local.try_clone()?);
    let _stop = stop.clone().drop_guard();
    let socket = ApiListener::Local(UnixListener::from_std(socket)?, listeners.connection_limits);
    tokio::spawn(api::serve(socket, api::locked(shown), stop));
    let from_sources = async {
        loop {
            let why = match open_files(config).await {
                Ok(files) => return files,
                Err(error) => format!("{error:#}"),
            };
            progress.waits_for_others.cancel();
            if reason.send_replace(why.clone()) != why {
                tracing::error!(why, "waiting for the disk key; `scrapd unlock` can provide it");
            }
            sleep(RETRY).await;
        }
    };
    let from_operator = async {
        loop {
            sleep(CACHE_CHECK).await;
            if let Some(key) = cached_key(config, &slots) {
                return Files::of(&config.data_dir).with_disk_key(Some(key));
            }
        }
    };
    let files = tokio::select! {
        files = from_sources => files,
        files = from_operator => files,
        error = refuse(&listeners.peer) => return error,
        error = refuse(&listeners.api) => return error,
        () = shutdown.cancelled() => return Ok(None),
    };
    tracing::info!("this node is unlocked");
    Ok(Some(files))
}

/// Answers each connection with [`LOCKED_ALERT`]. Returns only if the socket cannot be used.
async fn refuse<T>(socket: &std::net::TcpListener) -> anyhow::Result<T> {
    let (socket, mut clients) = (TcpListener::from_std(socket.try_clone()?)?, JoinSet::new());
    let (patience, most) = REFUSALS;
    loop {
        let Ok((mut client, _)) = socket.accept().await else {
            sleep(patience).await;
            continue;
        };
        if clients.len() >= most {
            clients.join_next().await;
        }
        clients.spawn(timeout(patience, async move {
            client.write_all(&LOCKED_ALERT).await?;
            // Closing a connection with unread data would reset it, and the client could lose the alert.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await
        }));
    }
}
