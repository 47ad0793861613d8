//! Watches the disks of a node with ZFS. Stores the results, because the growth of defects and the serial number of a
//! lost disk must survive a reboot.
//!
//! **Invariant:** no other loop waits for this one, and no disk has two queries at a time.
//!
//! **Never:** query a hard disk that is idle. Behind some adapters, even the check for standby wakes it, and each query
//! restarts its timer for standby.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::facts::disks::assess;
use scrap_decide::facts::host_alerts::HostAlert;
use scrap_host::os::clock;
use scrap_host::os::disks::inventory::{self, BlockDevice};
use scrap_host::os::disks::{EmptyDisks, backing, smart};
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::zfs::ZfsPools;
use scrap_schema::node::{DiskFacts, DiskHealth, Smart};
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::data_dir::write_whole;
use crate::local::{LocalNode, host_alerts};
use crate::logging::{BoxError, chain};

/// Name of the file in the data folder.
pub(crate) const FILE: &str = "disks.json";
const PAUSE: Duration = Duration::from_secs(60);
/// The pause while a query runs, or an operator may be working on a failing disk.
const SHORT_PAUSE: Duration = Duration::from_secs(10);
const QUERY_EVERY: Span = Span::from_secs(3600);
const QUERY_HANGS_AFTER: Span = Span::from_secs(60);

/// Reports the disks until `shutdown` is cancelled.
pub(super) async fn watch(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let AnyDatasets::Zfs(zfs) = &local.host.datasets else { return };
    let stored = tokio::fs::read(local.certificates.files.folder().join(FILE)).await;
    match stored.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(disks) => local.agent.with(|state| state.disks = disks),
        Err(error) if error.kind() == ErrorKind::NotFound => (),
        Err(error) => warn!(%error, "cannot read the earlier state of the disks"),
    }
    let mut watch = Watch::default();
    while let Some(result) = shutdown.run_until_cancelled(watch.update(&local, zfs)).await {
        if let Err(error) = result {
            warn!(error = chain(&*error), "cannot update the state of the disks");
            local.agent.with(|state| {
                let good = state.disks.iter_mut().filter(|it| it.health == DiskHealth::Good);
                good.for_each(|it| it.health = DiskHealth::Unknown);
            });
        }
        let is_busy =
            !watch.alerted.is_empty() || watch.queries.values().any(|it| it.running.is_some());
        shutdown
            .run_until_cancelled(clock::sleep_aligned(if is_busy { SHORT_PAUSE } else { PAUSE }))
            .await;
    }
}

#[derive(Default)]
struct Watch {
    devices: Vec<BlockDevice>,
    system: backing::Storage,
    empty: EmptyDisks,
    queries: BTreeMap<String, Query>,
    /// The failing disks that have an event. ZFS forgets its counters at the next import, but the event stays.
    alerted: BTreeSet<String>,
}

impl Watch {
    async fn update(&mut self, local: &LocalNode, zfs: &ZfsPools) -> Result<(), BoxError> {
        let folder = local.certificates.files.folder().to_owned();
        let earlier = local.agent.with(|state| state.disks.clone());
        let members = zfs.members().await?;
        let devices = inventory::block_devices().await?;
        if devices != self.devices || self.system.is_empty() {
            self.system = backing::of_path("/").await;
            self.system.extend(backing::of_path(&folder.to_string_lossy()).await);
            self.devices = devices;
        }
        let mut disks = Vec::new();
        for found in inventory::disks_in_use(&self.devices, &members, &self.system) {
            let device =
                self.devices.iter().find(|it| it.path == found.path && found.size.is_some());
            let result = match device {
                Some(device) => {
                    self.queries.entry(found.id.clone()).or_default().poll(device).await
                }
                None => Some(Err("ZFS does not use it, or `lsblk` does not list it".to_owned())),
            };
            disks.push(assess(found, &earlier, result, clock::wall()));
        }
        self.queries.retain(|id, _| {
            disks.iter().any(|it| it.id == *id && it.member.as_ref().is_none_or(|it| it.is_open()))
        });
        for disk in disks.iter_mut().filter(|it| it.health == DiskHealth::Failing) {
            let Some(size) = disk.size else { continue };
            disk.replacement = self.empty.smallest(size).await;
        }
        local.agent.with(|state| state.disks.clone_from(&disks));
        self.alert(local, &disks).await;
        if disks != earlier {
            let text = serde_json::to_string(&disks)?;
            tokio::task::spawn_blocking(move || write_whole(&folder, FILE, &text)).await??;
        }
        Ok(())
    }

    async fn alert(&mut self, local: &LocalNode, disks: &[DiskFacts]) {
        let before = std::mem::take(&mut self.alerted);
        for disk in disks.iter().filter(|it| it.health == DiskHealth::Failing) {
            let what = format!("its {} is failing: {}", disk.label(), disk.problems.join(", "));
            let alert = HostAlert { what, harmless: false };
            if before.contains(&disk.id) || host_alerts::propose_alert(local, alert).await {
                self.alerted.insert(disk.id.clone());
            }
        }
    }
}

/// The queries of SMART for one disk.
#[derive(Default)]
struct Query {
    running: Option<JoinHandle<Result<Option<Smart>, String>>>,
    began: Option<BootTime>,
    /// The sectors that the disk had transferred at the last poll.
    transferred: Option<u64>,
}

impl Query {
    /// Begins a query if one is due, or returns the result of the last. Never waits for the disk.
    async fn poll(&mut self, device: &BlockDevice) -> Option<Result<Smart, String>> {
        let before = std::mem::replace(&mut self.transferred, device.transferred());
        let is_awake = !device.rotates || before.is_some() && before != self.transferred;
        let now = clock::boot_time();
        let is_older = |limit| self.began.is_none_or(|at| now.since(at) >= limit);
        if let Some(ended) = self.running.take_if(|it| it.is_finished()) {
            return ended.await.ok()?.transpose();
        } else if self.running.is_some() {
            return is_older(QUERY_HANGS_AFTER)
                .then(|| Err("the disk does not respond".to_owned()));
        }
        if is_awake && is_older(QUERY_EVERY) {
            self.running = Some(tokio::spawn(smart::read(device.path.clone(), device.rotates)));
            self.began = Some(now);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle_device(rotates: bool) -> BlockDevice {
        let device = serde_json::json!({"kname": "/dev/absent", "type": "disk", "rota": rotates});
        serde_json::from_value(device).unwrap()
    }

    #[tokio::test]
    async fn idle_disk_is_queried_unless_it_rotates() {
        for rotates in [true, false] {
            let mut query = Query::default();
            for _ in 0..3 {
                query.poll(&idle_device(rotates)).await;
            }
            assert_eq!(query.began.is_none(), rotates);
        }
    }

    #[tokio::test]
    async fn hanging_query_is_reported_and_not_repeated() {
        let mut query =
            Query { running: Some(tokio::spawn(std::future::pending())), ..Query::default() };
        let result = query.poll(&idle_device(false)).await;
        assert_eq!(
            (result, query.began),
            (Some(Err("the disk does not respond".to_owned())), None)
        );
    }
}
