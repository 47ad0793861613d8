//! Fills the dataset of a grain from the backup that it waits for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use scrap_decide::backup::awaited_backup;
use scrap_decide::cluster::BackupSource;
use scrap_host::backup::{Progress, replace_files};
use scrap_host::clock;
use scrap_host::datasets::{DatasetId, DatasetOptions, Datasets as _};
use scrap_schema::backup::BackupError;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;
use tokio_util::sync::CancellationToken;

use super::access::{OpenTarget, local_error};
use crate::agent_state::update::{ActionResult, PROPERTY_RESTORED};
use crate::datasets::read_dataset;
use crate::local_node::LocalNode;

/// Interval in which the progress is reported, and the order is checked.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// One restore on this node.
struct Load<'a> {
    local: &'a LocalNode,
    grain: GrainId,
    epoch: Epoch,
    source: BackupSource,
    progress: Progress,
    /// Cancelled when the grain does not wait for this backup here any more.
    obsolete: CancellationToken,
}

/// Carries out `HostAction::LoadBackup`.
///
/// # Errors
/// Returns an error if the work has to be repeated. If an existing grain cannot get its backup, it gets its previous
/// data back instead, and its operation fails.
pub async fn load(
    local: &Arc<LocalNode>,
    grain: GrainId,
    epoch: Epoch,
    before: Option<Guid>,
) -> ActionResult {
    let Some(source) = awaited(local, grain, epoch) else { return Ok(Vec::new()) };
    let load = Load {
        local,
        grain,
        epoch,
        source,
        progress: Progress::default(),
        obsolete: CancellationToken::new(),
    };
    let work = async {
        // Each restic needs some hundred megabytes of memory, and a recovery restores all grains at once.
        let _turn = local.agent.turn("restores of grains").lock_owned().await;
        if before.is_some() { load.replace_data().await } else { load.create_data().await }
    };
    let result = tokio::select! {
        result = work => result,
        never = load.watch() => never,
    };
    local.agent.with(|state| state.restored.remove(&grain));
    let (datasets, operation) = (&local.host.datasets, load.source.operation);
    match (result, before) {
        (Ok(Some(())), _) => {
            let done = BTreeMap::from([(PROPERTY_RESTORED.to_owned(), operation.to_string())]);
            datasets.set_properties(DatasetId::Grain(grain), done).await?;
        }
        (Ok(None), _) => (),
        (Err(error), None) => return Err(error.into()),
        (Err(error), Some(before)) => {
            // An earlier attempt may have replaced some files.
            datasets.restore(grain, before).await?;
            let why =
                format!("the grain keeps its data, because its backup cannot be restored: {error}");
            let command = Command::OperationStuck { grain, operation, node: local.me, why };
            let committed = local.consensus.propose(Proposal::own(clock::wall(), command)).await?;
            local.wait_applied(committed.index).await;
        }
    }
    read_dataset(&local.host, grain).await
}

fn awaited(local: &LocalNode, grain: GrainId, epoch: Epoch) -> Option<BackupSource> {
    local.consensus.read(|cluster| {
        awaited_backup(cluster.grains.get(&grain).filter(|grain| grain.epoch == epoch)?).cloned()
    })
}

impl Load<'_> {
    /// Reports the progress, and cancels obsolete work. Never returns.
    async fn watch<T>(&self) -> T {
        loop {
            let done = Bytes(self.progress.load(Ordering::Relaxed));
            self.local.agent.with(|state| state.restored.insert(self.grain, done));
            self.local.agent.wake();
            if awaited(self.local, self.grain, self.epoch).as_ref() != Some(&self.source) {
                self.obsolete.cancel();
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }

    /// Creates the dataset of a new grain, and writes the backup into it. Removes what an earlier attempt has written.
    /// Returns `None` if the work is cancelled.
    async fn create_data(&self) -> Result<Option<()>, BackupError> {
        let (host, grain) = (&self.local.host, self.grain);
        let lock = host.backups.lock_restore(grain).await.map_err(local_error)?;
        let record_size =
            self.local.consensus.read(|it| it.grains.get(&grain)?.spec.resources.record_size);
        // The quota follows later, because the files of the template count, too.
        let options = DatasetOptions {
            record_size: record_size.unwrap_or_default(),
            ..DatasetOptions::default()
        };
        host.datasets.destroy(DatasetId::Grain(grain)).await.map_err(local_error)?;
        host.datasets.create(grain, self.epoch, options).await.map_err(local_error)?;
        let open = OpenTarget::open(self.local, &self.source.target, false).await?;
        let data = host.datasets.path(grain);
        let restore =
            open.target.restore(&self.source.backup.location, &data, Some(&lock), &self.progress);
        let restored = self.obsolete.run_until_cancelled(restore).await.transpose();
        let restored = restored.map_err(|error| open.explain(error));
        open.close(restored).await
    }

    /// Replaces the files of an existing grain, but only after the whole backup has arrived.
    async fn replace_data(&self) -> Result<Option<()>, BackupError> {
        let datasets = &self.local.host.datasets;
        let open = OpenTarget::open(self.local, &self.source.target, false).await?;
        let replaced = async {
            let fetch =
                open.target.check_out(datasets, &self.source.backup.location, None, &self.progress);
            let Some(files) = self.obsolete.run_until_cancelled(fetch).await.transpose()? else {
                return Ok(None);
            };
            datasets.ensure_head_mounted(self.grain).await?;
            let replaced = replace_files(files.path(), &datasets.path(self.grain)).await;
            replaced.and(files.remove().await).map(Some)
        };
        let replaced = replaced.await.map_err(|error| open.explain(error));
        open.close(replaced).await
    }
}
