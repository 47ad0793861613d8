//! The work of this node on backup targets: the jobs that the leader has assigned to it, the search for removable
//! disks, restores, and the recovery of a lost cluster. Also stores a description of its grain with each dataset.
//! `scrap_decide::leader::backup` makes the decisions.
//!
//! **Invariant:** the data of an existing grain are replaced only after the whole backup has arrived. A recovery can be
//! repeated, and replaces nothing that an operator has created.
//!
//! **Never:** remove a lock of restic because of its age, or create a repository where one has existed, unless an
//! operator requests it.

pub mod access;
mod configuration;
mod describe;
mod disks;
pub mod files;
mod hints;
mod images;
pub mod load;
mod locks;
mod maintain;
pub mod recover;
mod save;
mod verify;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::state::cluster::{Cluster, Job, Task};
use scrap_decide::state::rules::node_of_target;
use scrap_schema::command::{BackupCommand, JobResult};
use scrap_schema::id::Name;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::local::LocalNode;

pub use describe::found_datasets;

/// Pause before a report is sent again, and between two checks for jobs while the daemon is not registered.
const RETRY: Duration = Duration::from_secs(1);

/// Runs the jobs of this node and watches its removable disks, until `shutdown` is cancelled.
pub async fn run(local: Arc<LocalNode>, shutdown: CancellationToken) {
    local.host.backups.remove_keys();
    tokio::spawn(describe::describe_regularly(local.clone(), shutdown.clone()));
    let mut changes = local.consensus.changes();
    let (mut jobs, mut watchers) = (Tasks::default(), Tasks::default());
    loop {
        changes.mark_unchanged();
        let boot = local.agent.with(|state| state.boot.filter(|_| state.registered.is_some()));
        let is_mine = |job: &&Job| boot.is_some_and(|boot| job.worker == Some((local.me, boot)));
        let (mine, removable) = local.consensus.read(|cluster: &Cluster| {
            let targets = cluster.targets.iter();
            let jobs = targets.clone().filter_map(|(name, target)| {
                Some((name.clone(), target.job.as_ref().filter(is_mine)?.clone()))
            });
            let here = targets.filter(|(_, it)| node_of_target(cluster, it) == Some(local.me));
            let removable = here.filter(|(_, it)| it.spec.removable.is_some());
            let removable = removable.map(|(name, it)| (name.clone(), it.spec.clone()));
            (jobs.collect(), removable.collect())
        });
        follow(&mut jobs, mine, &shutdown, |name, job, cancel| {
            perform(local.clone(), name, job, cancel)
        });
        follow(&mut watchers, removable, &shutdown, |name, spec, cancel| {
            disks::watch(local.clone(), name, spec, cancel)
        });
        tokio::select! {
            _ = changes.changed() => (),
            () = tokio::time::sleep(RETRY), if boot.is_none() => (),
            () = shutdown.cancelled() => return,
        }
    }
}

/// At most one task for each target, with the order that it carries out.
type Tasks<T> = BTreeMap<Name, (T, DropGuard)>;

/// Cancels the tasks whose orders have changed or ended, and starts those for new orders.
fn follow<T: Clone + PartialEq, F: Future<Output = ()> + Send + 'static>(
    tasks: &mut Tasks<T>,
    orders: BTreeMap<Name, T>,
    shutdown: &CancellationToken,
    start: impl Fn(Name, T, CancellationToken) -> F,
) {
    tasks.retain(|name, (order, _)| orders.get(name) == Some(order));
    for (name, order) in orders {
        tasks.entry(name.clone()).or_insert_with(|| {
            let cancel = shutdown.child_token();
            tokio::spawn(start(name, order.clone(), cancel.clone()));
            (order, cancel.drop_guard())
        });
    }
}

/// Performs the present task of a job, and reports its result.
async fn perform(local: Arc<LocalNode>, name: Name, job: Job, cancel: CancellationToken) {
    let result = match &job.task {
        Task::Snapshot { grain, .. } => {
            cancel.run_until_cancelled(save::take_snapshot(&local, &name, *grain)).await.transpose()
        }
        Task::Save { grain, snapshot, warning, .. } => {
            let order = save::Order { grain: *grain, snapshot: snapshot.guid, time: job.began };
            save::save(&local, &name, order, warning.clone(), &cancel).await
        }
        Task::Maintain => maintain::maintain(&local, &name, &cancel).await,
        Task::Verify { part } => verify::verify(&local, &name, *part, &cancel).await,
        Task::Test { .. } => return,
    };
    let result = match result {
        Ok(Some(result)) => result,
        Ok(None) => return,
        Err(mut error) => {
            let node = local.consensus.read(|cluster| cluster.node_name(local.me));
            error.what = format!("node {node}: {}", local.with_names(&error.what));
            tracing::warn!(target = %name, %error, "a job on a backup target has failed");
            JobResult::Failed { error }
        }
    };
    let report = BackupCommand::ReportJob { target: name, job: job.id, node: local.me, result };
    let commit = async {
        while local.consensus.propose_own(report.clone().into()).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    };
    cancel.run_until_cancelled(commit).await;
}
