//! Reports which removable disk of a target is plugged into this node.

use std::sync::Arc;
use std::time::Duration;

use scrap_host::backup::{device_list, find_disks};
use scrap_host::os::clock;
use scrap_schema::command::BackupCommand;
use scrap_schema::id::Name;
use scrap_schema::spec::TargetSpec;
use tokio_util::sync::CancellationToken;

use super::access::take_turn;
use crate::local::LocalNode;
use crate::local::host_alerts::report_problem;

/// Interval in which the list of devices is read. ZFS reads the devices themselves only after it has changed.
const INTERVAL: Duration = Duration::from_secs(2);

/// Watches the devices until `cancel` is cancelled.
pub(super) async fn watch(
    local: Arc<LocalNode>,
    name: Name,
    spec: TargetSpec,
    cancel: CancellationToken,
) {
    let Some(removable) = &spec.removable else { return };
    let (mut searched, mut present) = (None, None::<Vec<Name>>);
    while !cancel.is_cancelled() {
        let devices = Some(device_list(removable));
        // A disk that was plugged in a moment ago may not be readable yet, so each list is searched twice.
        let searches =
            searched.as_ref().filter(|(list, _)| *list == devices).map_or(0, |(_, count)| *count);
        if searches < 2 {
            searched = Some((devices, searches + 1));
            // A search tries to import each pool that it finds, and a real import at the same time can fail.
            let Some(_turn) = cancel.run_until_cancelled(take_turn(&local, &spec)).await else {
                return;
            };
            match find_disks(&local.host.datasets, removable).await {
                Ok(disks) => {
                    present = Some(disks.into_iter().map(|disk| disk.name.clone()).collect())
                }
                Err(error) => {
                    let message = format!("cannot search for the disks of target {name}: {error}");
                    report_problem(&local, &format!("disks of {name}"), message).await;
                }
            }
        }
        if let Some(present) = present.as_deref() {
            report(&local, &name, present).await;
        }
        cancel.run_until_cancelled(clock::sleep_aligned(INTERVAL)).await;
    }
}

/// Reports the disk if the replicated state names another one. Of several disks, the first one stays in use.
async fn report(local: &LocalNode, name: &Name, present: &[Name]) {
    let known = local.consensus.read(|cluster| cluster.targets.get(name)?.disk_name().cloned());
    let disk =
        known.clone().filter(|known| present.contains(known)).or_else(|| present.first().cloned());
    if disk != known {
        let command = BackupCommand::ReportDisk { target: name.clone(), node: local.me, disk };
        // The next round repeats a report that has failed.
        drop(local.consensus.propose_own(command.into()).await);
    }
}
