//! Fills the dataset of a grain from the backup that it waits for. An application also gets its images from there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use scrap_decide::state::cluster::{BackupSource, Cluster};
use scrap_decide::state::rules::{awaited_backup, find_backup};
use scrap_host::backup::{Progress, TargetError};
use scrap_host::storage::datasets::{DatasetId, DatasetOptions, Datasets as _};
use scrap_schema::backup::BackupError;
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;
use tokio_util::sync::CancellationToken;

use super::access::{OpenTarget, local_error};
use super::images;
use crate::local::LocalNode;
use crate::local::agent_state::update::{ActionResult, PROPERTY_RESTORED};
use crate::local::datasets::{choose_pool, dataset_options, read_dataset};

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
    /// Whether the backup has turned out to be damaged.
    is_damaged: AtomicBool,
}

/// Carries out `HostAction::LoadBackup`.
///
/// # Errors
/// Returns an error if the work has to be repeated. If an existing grain cannot get its backup, it gets its previous
/// data back instead, and its operation fails. That of a new grain fails if it is a test, or if the backup is damaged.
pub async fn load(
    local: &Arc<LocalNode>,
    grain: GrainId,
    epoch: Epoch,
    before: Option<Guid>,
) -> ActionResult {
    let Some(source) = awaited(local, grain, epoch) else { return Ok(Vec::new()) };
    if let Some(error) = known_damage(local, grain, &source) {
        return Err(error.into());
    }
    let load = Load {
        local,
        grain,
        epoch,
        source,
        progress: Progress::default(),
        obsolete: CancellationToken::new(),
        is_damaged: AtomicBool::new(false),
    };
    let work = async {
        // Each restic needs some hundred megabytes of memory, and a recovery restores all grains at once.
        let _turn = local.agent.turn("restores of grains").lock_owned().await;
        let needs_images = before.is_some() || local.grain_is(grain, |it| it.backups.is_test);
        let Some(()) = load.get_images(needs_images).await? else { return Ok(None) };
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
        (Err(error), None) => {
            if load.is_damaged.load(Ordering::Relaxed)
                || local.grain_is(grain, |it| it.backups.is_test)
            {
                load.fail_operation(format!("the backup cannot be restored: {error}")).await?;
            }
            return Err(error.into());
        }
        (Err(error), Some(before)) => {
            // An earlier attempt may have replaced some files.
            datasets.restore(grain, before).await?;
            let why =
                format!("the grain keeps its data, because its backup cannot be restored: {error}");
            load.fail_operation(why).await?;
        }
    }
    read_dataset(&local.host, grain).await
}

fn awaited(local: &LocalNode, grain: GrainId, epoch: Epoch) -> Option<BackupSource> {
    local.consensus.read(|cluster| {
        awaited_backup(cluster.grains.get(&grain).filter(|grain| grain.epoch == epoch)?).cloned()
    })
}

/// Returns the damage of the target if the operation of a new grain has ended. Further attempts wait for the repair,
/// because each would read the whole backup.
fn known_damage(local: &LocalNode, grain: GrainId, source: &BackupSource) -> Option<BackupError> {
    local.consensus.read(|cluster| {
        let (grain, target) = (cluster.grains.get(&grain)?, cluster.targets.get(&source.target)?);
        target.damage().filter(|_| grain.operation.is_none()).cloned()
    })
}

impl Load<'_> {
    async fn fail_operation(&self, why: String) -> Result<(), BackupError> {
        let (grain, operation, node) = (self.grain, self.source.operation, self.local.me);
        let command = Command::OperationStuck { grain, operation, node, why };
        self.local.commit(command).await.map_err(local_error)
    }

    /// Returns the name of the backup on its target. A repair changes it.
    fn location(&self) -> String {
        let listed =
            |it: &Cluster| Some(find_backup(it, self.source.backup.id)?.backup.location.clone());
        self.local.consensus.read(listed).unwrap_or_else(|| self.source.backup.location.clone())
    }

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

    /// Gets the images of an application, from the target if no node and no registry has them. If they are not
    /// `required`, a grain gets its data without them, and its start reports the image. Returns `None` if the work is
    /// cancelled.
    async fn get_images(&self, required: bool) -> Result<Option<()>, BackupError> {
        let spec = self.local.consensus.read(|it| Some(it.grains.get(&self.grain)?.spec.clone()));
        let Some(spec) = spec.map(|it| self.source.backup.with_own_images(it)) else {
            return Ok(None);
        };
        let missing =
            match self.obsolete.run_until_cancelled(images::fetch(self.local, &spec)).await {
                Some(missing) if !missing.is_empty() => missing,
                done => return Ok(done.map(drop)),
            };
        let open = OpenTarget::open(self.local, &self.source.target, false).await?;
        let load = images::load(self.local, &open, missing, &self.progress);
        let loaded = self.obsolete.run_until_cancelled(load).await.transpose();
        self.progress.store(0, Ordering::Relaxed);
        match open.close(loaded).await?.as_deref() {
            Some([image, ..]) if required => Err(image.error()),
            loaded => Ok(loaded.map(drop)),
        }
    }

    /// Creates the dataset of a new grain, and writes the backup into it. Removes what an earlier attempt has written.
    /// Returns `None` if the work is cancelled.
    async fn create_data(&self) -> Result<Option<()>, BackupError> {
        let (host, grain) = (&self.local.host, self.grain);
        let lock = host.backups.lock_restore(grain).await.map_err(local_error)?;
        // The quota follows later, because the files of the template count, too.
        let options = self.local.consensus.read(|cluster| {
            let DatasetOptions { record_size, is_shared, .. } =
                dataset_options(cluster.grains.get(&grain)?);
            Some(DatasetOptions { record_size, is_shared, ..DatasetOptions::default() })
        });
        let options = options.unwrap_or_default();
        host.datasets.destroy(DatasetId::Grain(grain)).await.map_err(local_error)?;
        choose_pool(self.local, grain).await.map_err(local_error)?;
        host.datasets.create(grain, self.epoch, options).await.map_err(local_error)?;
        let datasets = host.datasets.beside(grain).map_err(local_error)?;
        let open = OpenTarget::open_in(self.local, &datasets, &self.source.target, false).await?;
        let (data, location) = (host.datasets.path(grain), self.location());
        let restore = async {
            open.target.restore(&location, &data, Some(&lock), &self.progress).await?;
            self.restore_top(&open).await
        };
        let restored = self.obsolete.run_until_cancelled(restore).await.transpose();
        let restored = restored.map_err(|error| open.explain(error));
        self.is_damaged.store(open.damage().is_some(), Ordering::Relaxed);
        open.close(restored).await
    }

    /// Restores the top folder of a volume, whose owner determines the owners of all files in grains with a `user`.
    async fn restore_top(&self, open: &OpenTarget) -> Result<(), TargetError> {
        if !self.local.grain_is(self.grain, |it| it.is_volume()) {
            return Ok(());
        }
        open.target.restore_top(&self.location(), &self.local.host.datasets.path(self.grain)).await
    }

    /// Replaces the files of an existing grain, but only after the whole backup has arrived.
    async fn replace_data(&self) -> Result<Option<()>, BackupError> {
        let datasets = &self.local.host.datasets.beside(self.grain).map_err(local_error)?;
        let open = OpenTarget::open_in(self.local, datasets, &self.source.target, false).await?;
        let replaced = async {
            let location = self.location();
            let fetch = open.target.check_out(datasets, &location, None, &self.progress);
            let Some(files) = self.obsolete.run_until_cancelled(fetch).await.transpose()? else {
                return Ok(None);
            };
            datasets.ensure_head_mounted(self.grain).await?;
            let data = datasets.path(self.grain);
            open.target.copy_out(&location, files, &data).await?;
            self.restore_top(&open).await.map(Some)
        };
        let replaced = replaced.await.map_err(|error| open.explain(error));
        open.close(replaced).await
    }
}
