//! The files of applications on this node: one unpacked root for each service of the grains that it owns or keeps a copy
//! of. They are outside of the datasets, and can be made again from the images at any time.
//!
//! **Invariant:** a service starts in a new epoch with an unused root, so it never finds what it wrote during an
//! earlier stay on this node.
//!
//! **Never:** remove a root while a process of its grain may be alive.

pub(crate) mod databases;
pub(crate) mod images;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::backup::awaited_backup;
use scrap_decide::cluster::{Cluster, Grain};
use scrap_decide::plan_node::ActionLock;
use scrap_host::app::{self, Plan, PlannedImage};
use scrap_host::image::root;
use scrap_host::os::ids::IdRange;
use scrap_host::runtime::{Device, Mount, device_links};
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::spec::app::{App, Service, Version};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::local::datasets::id_range;
use crate::local::host_alerts::report_problem;
use crate::local::{LocalNode, facts};
use crate::logging::{BoxError, chain};

/// Pause before a preparation is repeated that has failed or had to wait.
const RETRY: Duration = Duration::from_secs(15);
/// Ending of the file beside a root that contains the epoch in which a service has used it.
const USED: &str = ".used";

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
        let app =
            grain.spec.app.as_ref().filter(|_| owned.is_some() || grain.receives(local.me))?;
        let can_run = scrap_decide::place::stores_only(cluster, grain, local.me).is_none();
        let is_wanted = can_run && grain.trashed_until.is_none();
        let next = grain.next_version().map(|it| it.services.clone()).unwrap_or_default();
        let is_running = owned.is_some() && grain.started.is_some() && !grain.needs_restart;
        Some(Self { app: app.clone(), next, is_running, ids: id_range(cluster, grain.id)?, owned })
            .filter(|_| is_wanted)
    }

    fn read(local: &LocalNode, grain: GrainId) -> Option<Self> {
        local.consensus.read(|cluster| Self::of(local, cluster, cluster.grains.get(&grain)?))
    }
}

/// Starts the loops that prepare roots, remove unused images, and update applications.
pub(crate) fn start(local: &Arc<LocalNode>, tasks: &TaskTracker, shutdown: &CancellationToken) {
    tasks.spawn(prepare_regularly(local.clone(), shutdown.clone()));
    tasks.spawn(images::prune_regularly(local.clone(), shutdown.clone()));
    tasks.spawn(window::update_regularly(local.clone(), shutdown.clone()));
}

/// Returns why this node cannot start applications.
pub(crate) fn problem() -> Option<String> {
    app::missing_programs()
}

/// Unpacks the images of the version that an update brings. The present one can run meanwhile.
pub(crate) async fn unpack(
    local: &LocalNode,
    grain: GrainId,
    version: &Version,
) -> Result<(), BoxError> {
    let _lock = local.host.apps.lock(grain).await;
    let wanted = Wanted::read(local, grain).ok_or("this node cannot run the grain any more")?;
    create_roots(local, &local.host.apps.folder(grain), &version.services, wanted.ids)
        .await
        .map(drop)
}

/// Prepares the start of an application. Returns the command and the mounts of its container.
pub(crate) async fn stage(
    local: &LocalNode,
    desired: &Grain,
    devices: &[Device],
) -> Result<(Vec<String>, Vec<Mount>), BoxError> {
    let (apps, grain) = (&local.host.apps, desired.id);
    let _lock = apps.lock(grain).await;
    let wanted = Wanted::read(local, grain).ok_or("this node cannot run the grain any more")?;
    let (folder, epoch) = (apps.folder(grain), wanted.owned.unwrap_or_default());
    // A start can replace an older epoch that still runs.
    let is_alive =
        local.agent.with(|state| state.facts.runs.get(&grain).is_some_and(|it| it.alive));
    if !is_alive {
        remove_outdated(&folder, Some(&wanted)).await?;
    }
    let images = create_roots(local, &folder, &wanted.app.services, wanted.ids).await?;
    let (volumes, devices) = (desired.spec.volumes.clone(), Vec::from_iter(device_links(devices)));
    // The secret of the application has the variables of all its services.
    let private = desired.spec.app.iter().chain([&wanted.app]).flat_map(|app| &app.secret);
    let private: Vec<_> = private.collect();
    let secrets = desired.spec.secrets.iter().filter(|name| !private.contains(name));
    let secrets = secrets.map(ToString::to_string).collect();
    let (shared, guarded) = (Vec::new(), Vec::new());
    let mut plan = Plan { app: wanted.app, images, shared, guarded, volumes, devices, secrets };
    super::proxy::prepare(local, grain, &mut plan)
        .map_err(|error| format!("cannot write the routes of the proxy: {error}"))?;
    let (data, keeper, inside) =
        (local.host.datasets.path(grain), apps.keeper.clone(), folder.clone());
    let staged = spawn_blocking(move || {
        for image in plan.images.values() {
            fs::write(inside.join(format!("{}{USED}", image.root)), epoch.to_string())?;
        }
        app::stage(&inside, &data, &keeper, &plan, wanted.ids.base)
    });
    staged.await?.map_err(|error| format!("cannot prepare the files of the services: {error}"))?;
    let roots = Mount { is_writable: true, ..Mount::read_only(&folder, app::INSIDE) };
    let command = [app::PROGRAM, "supervise"].map(str::to_owned).to_vec();
    Ok((command, vec![roots, Mount::read_only(Path::new("/usr"), "/usr")]))
}

/// Returns the name of the root of each service.
fn root_names(services: &Services) -> BTreeMap<&String, String> {
    let short =
        |digest: &str| digest.trim_start_matches("sha256:").chars().take(16).collect::<String>();
    let name =
        |name, digest: Option<&str>| format!("root.{name}.{}", short(digest.unwrap_or_default()));
    services.iter().map(|(it, service)| (it, name(it, service.digest.as_deref()))).collect()
}

/// Gets the images, and unpacks those that have no root yet.
async fn create_roots(
    local: &LocalNode,
    folder: &Path,
    services: &Services,
    ids: IdRange,
) -> Result<BTreeMap<String, PlannedImage>, BoxError> {
    if let Some(why) = app::missing_programs() {
        return Err(why.into());
    }
    let (apps, IdRange { base, count }) = (&local.host.apps, ids);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut planned = BTreeMap::new();
    for ((name, root), service) in root_names(services).into_iter().zip(services.values()) {
        let failed = |error| images::one_sentence(&format!("image {}", service.image), error);
        let image = images::get(local, service, &facts::architecture()).await.map_err(failed)?;
        if !folder.join(&root).exists() {
            let (keeper, path) = (&apps.keeper, folder.join(&root));
            root::create(keeper, &apps.store, &image, &path, base, count).await.map_err(failed)?;
        }
        planned.insert(name.clone(), PlannedImage { root, config: image.config });
    }
    Ok(planned)
}

/// Removes the roots of other images and those that another epoch has used, or all files of the grain.
async fn remove_outdated(folder: &Path, wanted: Option<&Wanted>) -> Result<(), BoxError> {
    let names = |it: &Wanted| {
        let both = [&it.app.services, &it.next].map(root_names);
        both.into_iter().flat_map(BTreeMap::into_values).collect::<BTreeSet<_>>()
    };
    let (folder, kept) = (folder.to_owned(), wanted.map(|it| (names(it), it.owned)));
    let removed = spawn_blocking(move || -> io::Result<()> {
        let Some((names, owned)) = kept else { return app::remove_tree(&folder) };
        let trash = folder.join("trash");
        for entry in fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with("root.") || !entry.file_type()?.is_dir() {
                continue;
            }
            let marker = folder.join(format!("{name}{USED}"));
            let used = fs::read_to_string(&marker).ok();
            if !names.contains(&name) || used.is_some() && used != owned.map(|it| it.to_string()) {
                // A root that is removed in part must not keep its name.
                app::remove_tree(&trash)?;
                fs::rename(entry.path(), &trash)?;
                let _ = fs::remove_file(marker);
                app::remove_tree(&trash)?;
            }
        }
        Ok(())
    });
    match removed.await? {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("cannot remove old roots: {error}").into())
        }
        Ok(()) | Err(_) => Ok(()),
    }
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
    let (wanted, folder) = (Wanted::read(local, grain), local.host.apps.folder(grain));
    let may_run = local.agent.with(|state| {
        let is_alive = state.facts.runs.get(&grain).is_some_and(|run| run.alive);
        is_alive || state.facts.busy.contains(&ActionLock::Run(grain))
    });
    // The owner loads the images with the backup.
    let awaits_backup =
        local.consensus.read(|it| it.grains.get(&grain).and_then(awaited_backup).is_some());
    let work = async {
        // Unpacking runs with the ids of the grain, so a start or a stop of the grain would end it.
        if may_run {
            let running = wanted.as_ref().filter(|it| it.is_running);
            return if running.is_some() {
                remove_outdated(&folder, running).await
            } else {
                Ok(())
            };
        }
        remove_outdated(&folder, wanted.as_ref()).await?;
        let Some(wanted) = &wanted else { return Ok(()) };
        create_roots(local, &folder, &wanted.app.services, wanted.ids).await.map(drop)
    };
    let result: Result<(), BoxError> = work.await;
    drop(lock);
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
