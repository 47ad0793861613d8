//! The files of applications on this node: the unpacked images of the grains that it owns or keeps a copy of, and the
//! temporary files of those that it owns. They are outside of the datasets.
//!
//! **Invariant:** a service loses its temporary files in each epoch and after each restore, so it never finds them
//! beside other data.
//!
//! **Never:** remove a root or a layer while a process of its grain may be alive.

mod architectures;
pub(crate) mod databases;
pub(crate) mod images;
mod logins;
mod roots;
mod stage;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::rules::awaited_backup;
use scrap_host::app;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::ids::IdRange;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::app::{App, Service, Version};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::local::LocalNode;
use crate::local::datasets::id_range;
use crate::local::host_alerts::report_problem;
use crate::logging::{BoxError, chain};

pub(crate) use stage::{stage, stage_again, stage_next};
pub(crate) use window::update_regularly;

/// Pause before a preparation is repeated that has failed or had to wait.
const RETRY: Duration = Duration::from_secs(15);
/// The directory in the folder of a grain that stores the layers for its temporary files.
const LAYERS: &str = "layers";
/// Begins the names of the roots that version 0.1.6 has unpacked for each service.
const OLD_ROOTS: &str = "root.";

type Services = BTreeMap<String, Service>;

/// What this node keeps ready for a grain.
#[derive(Debug, Clone, PartialEq)]
struct Wanted {
    app: App,
    /// The services of the version that may start next. Their roots stay.
    next: Services,
    /// Whether this node runs `app`, so that no other root is in use.
    is_running: bool,
    ids: IdRange,
    /// The epoch in which this node owns the grain.
    owned: Option<Epoch>,
}

impl Wanted {
    fn of(local: &LocalNode, cluster: &Cluster, grain: &Grain) -> Option<Self> {
        let owned = (grain.owner == Some(local.me)).then_some(grain.epoch);
        let app = grain.spec.app().filter(|_| owned.is_some() || grain.receives(local.me))?;
        let can_run = scrap_decide::placement::stores_only(cluster, grain, local.me).is_none();
        let is_wanted = can_run && grain.trashed_until.is_none();
        let next = grain.next_version().map(|it| it.services.clone()).unwrap_or_default();
        let is_running = owned.is_some() && grain.started.is_some() && !grain.needs_restart;
        let ids = id_range(cluster, grain.id)?;
        is_wanted.then(|| Self { app: app.clone(), next, is_running, ids, owned })
    }

    fn read(local: &LocalNode, grain: GrainId) -> Result<Self, &'static str> {
        let wanted = local.consensus.read(|it| Self::of(local, it, it.grains.get(&grain)?));
        wanted.ok_or("this node cannot run the grain any more")
    }
}

/// Starts the loops that prepare roots and remove unused images.
pub(crate) fn start(local: &Arc<LocalNode>, tasks: &TaskTracker, shutdown: &CancellationToken) {
    tasks.spawn(prepare_regularly(local.clone(), shutdown.clone()));
    tasks.spawn(images::prune_regularly(local.clone(), shutdown.clone()));
}

/// Unpacks the images of the version that an update brings. The present one can run meanwhile.
pub(crate) async fn unpack(
    local: &LocalNode,
    grain: GrainId,
    version: &Version,
) -> Result<(), BoxError> {
    let _lock = local.host.apps.lock(grain).await;
    let wanted = Wanted::read(local, grain)?;
    roots::create(local, grain, &version.services, wanted.ids).await.map(drop)
}

/// Releases the roots of other images, and removes the layers of a grain that this node does not own. Without `wanted`,
/// removes all files of the grain.
async fn release_outdated(
    local: &LocalNode,
    grain: GrainId,
    wanted: Option<&Wanted>,
    is_alive: bool,
) -> Result<(), BoxError> {
    let (folder, mut kept) = (local.host.apps.folder(grain), None);
    if let Some(Wanted { app, next, ids, owned, .. }) = wanted {
        let ids = roots::ids_on_disk(&local.host.apps, *ids).await;
        let names =
            app.services.values().chain(next.values()).filter_map(|it| roots::name_of(it, ids));
        kept = Some((names.collect::<BTreeSet<_>>(), owned.is_some()));
    }
    let removed = spawn_blocking(move || -> io::Result<()> {
        let Some((names, is_owned)) = kept else { return app::remove_tree(&folder) };
        for entry in fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == LAYERS && !is_owned || name.starts_with(OLD_ROOTS) && !is_alive {
                app::remove_tree(&entry.path())?;
            }
        }
        roots::release(&folder, &names)
    });
    ignore_not_found(removed.await?)
        .map_err(|error| format!("cannot remove old files of its services: {error}").into())
}

/// Keeps the roots ready for the applications that this node owns or keeps a copy of, so that a failover needs no
/// registry. Removes all others.
async fn prepare_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut changes = local.consensus.changes();
    let found = fs::read_dir(local.host.apps.grains()).into_iter().flatten().flatten();
    // For each grain with files here: what they are ready for.
    let found = found.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut prepared: BTreeMap<GrainId, Option<Wanted>> =
        found.map(|grain| (grain, None)).collect();
    let mut postponed: BTreeMap<GrainId, (Option<Wanted>, Instant)> = BTreeMap::new();
    let work = async {
        loop {
            changes.mark_unchanged();
            postponed.retain(|_, (_, since)| since.elapsed() < RETRY);
            let mut wanted: BTreeMap<GrainId, Wanted> = local.consensus.read(|cluster| {
                let grains = cluster.grains.values();
                grains.filter_map(|it| Some((it.id, Wanted::of(&local, cluster, it)?))).collect()
            });
            for grain in prepared.keys().chain(wanted.keys()).copied().collect::<BTreeSet<_>>() {
                let wanted = wanted.remove(&grain);
                let is_postponed = postponed.get(&grain).is_some_and(|it| it.0 == wanted);
                if is_postponed || wanted.is_some() && prepared.get(&grain) == Some(&wanted) {
                    continue;
                }
                if !prepare(&local, grain).await {
                    prepared.insert(grain, None);
                    postponed.insert(grain, (wanted, Instant::now()));
                } else if wanted.is_some() {
                    prepared.insert(grain, wanted);
                } else {
                    prepared.remove(&grain);
                }
            }
            if !postponed.is_empty() {
                let _ = tokio::time::timeout(RETRY, changes.changed()).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    };
    shutdown.run_until_cancelled(work).await;
}

/// Prepares or removes the roots of a grain. Returns whether nothing is left to do.
async fn prepare(local: &LocalNode, grain: GrainId) -> bool {
    let lock = local.host.apps.lock(grain).await;
    let wanted = Wanted::read(local, grain).ok();
    let may_run = local
        .agent
        .with(|state| state.is_alive(grain) || state.facts.busy.contains(&ActionLock::Run(grain)));
    // The owner loads the images with the backup.
    let awaits_backup = local.grain_is(grain, |it| awaited_backup(it).is_some());
    let work = async {
        // Unpacking can run with the ids of the grain, so a start or a stop of the grain would end it.
        if may_run {
            let Some(running) = wanted.as_ref().filter(|it| it.is_running) else { return Ok(()) };
            return release_outdated(local, grain, Some(running), true).await;
        }
        release_outdated(local, grain, wanted.as_ref(), false).await?;
        let Some(wanted) = &wanted else { return Ok(()) };
        roots::create(local, grain, &wanted.app.services, wanted.ids).await.map(drop)
    };
    let result: Result<(), BoxError> = work.await;
    drop(lock);
    if let Err(error) = roots::remove_unclaimed(&local.host.apps).await {
        tracing::warn!(%error, "cannot remove unused roots of images");
    }
    if let Err(error) = &result
        && !awaits_backup
    {
        let (name, why) = (local.grain_name(grain), chain(error.as_ref()));
        let message = format!("it is not ready to run grain {name}: {why}");
        report_problem(local, &format!("images {grain}"), message).await;
    }
    // On the owner, the next start does what is left.
    result.is_ok() && (!may_run || wanted.is_some_and(|it| it.owned.is_some()))
}
