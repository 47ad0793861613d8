//! Gives grains their volumes, directories and devices, and reports what this node offers to grains.
//!
//! **Invariant:** a running grain has a device at most two seconds after it is plugged in, also without a leader.
//!
//! **Never:** take a path of the node from the spec of a grain, unless a scan has listed it as a device for grains.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::may_mount_volumes;
use scrap_decide::state::cluster::Grain;
use scrap_decide::state::rules::NodeDevices;
use scrap_host::app::OWN_DEVICES;
use scrap_host::os::clock;
use scrap_host::os::devices::SOUND;
use scrap_host::runtime::{Device, Mount, Runtime as _, SharedOwners};
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::command::Command;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::{DeviceKind, NodeDevice, NodeOffer};
use scrap_schema::spec::app::{App, Service};
use scrap_schema::spec::{DeviceSource, GPUS, GrainDevice, VolumeMount, Workload};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::local::LocalNode;
use crate::logging::{BoxError, chain};

/// Interval of the scans.
const SCAN_EVERY: Duration = Duration::from_secs(2);
/// The user and the group of the top folder of a new volume: the first user of most systems and images.
const FIRST_USER: u32 = 1000;

/// What a grain gets at its start.
#[derive(Debug, Default)]
pub(crate) struct Attached {
    pub(crate) mounts: Vec<Mount>,
    pub(crate) devices: Vec<Device>,
    /// The paths of the volumes, for a program without isolation.
    pub(crate) env: BTreeMap<String, String>,
}

/// Collects the volumes, directories and devices for the start of a grain.
pub(crate) async fn attach(local: &Arc<LocalNode>, grain: &Grain) -> Result<Attached, BoxError> {
    let mut attached = Attached::default();
    for mount in &grain.program().volumes {
        let source = source_of(local, grain, mount).await?;
        let own = match &grain.spec.workload {
            Workload::Process { .. } => {
                let name = mount.source().to_uppercase().replace('-', "_");
                attached.env.insert(format!("SCRAP_VOLUME_{name}"), source.display().to_string());
                None
            }
            Workload::System { .. } => mount.path.clone(),
            Workload::Application { .. } | Workload::Volume { .. } => None,
        };
        let target =
            own.unwrap_or_else(|| format!("{}/{}", scrap_host::app::SHARED, mount.source()));
        let (user, group) = (mount.user, mount.group.or(mount.user));
        let shared = Some(SharedOwners { is_required: mount.needs_idmap(), user, group, root: 0 });
        attached.mounts.push(Mount {
            is_writable: !mount.read_only,
            shared,
            ..Mount::read_only(source, &target)
        });
    }
    if !grain.program().devices.is_empty() {
        let missing;
        (attached.devices, missing) =
            devices(local, grain, &local.host.offer.scan(BTreeSet::new()));
        missing.map_or(Ok(()), |why| Err(format!("the node {why}")))?;
    }
    Ok(attached)
}

/// Returns the path of a volume or a directory on this node.
async fn source_of(
    local: &Arc<LocalNode>,
    grain: &Grain,
    mount: &VolumeMount,
) -> Result<PathBuf, BoxError> {
    let missing = || format!("`{}` is not available on this node", mount.source());
    if let Some(name) = mount.directory.clone() {
        if !mount.read_only {
            protect(local, &name).await?;
        }
        let host = local.host.clone();
        let found = on_own_thread(move || host.offer.directory(&name).map(Path::to_owned));
        return Ok(found.await?.ok_or_else(missing)?);
    }
    let volume = local.consensus.read(|cluster| {
        let is_here = local
            .agent
            .with(|state| may_mount_volumes(local.me, cluster, &state.facts, clock::now(), grain));
        cluster.volume_named(mount.name.as_ref()?).filter(|_| is_here).map(|it| it.id)
    });
    mount_volume(local, volume.ok_or_else(missing)?).await
}

async fn protect(local: &LocalNode, directory: &Name) -> Result<(), BoxError> {
    let (host, name) = (local.host.clone(), directory.clone());
    let protected = on_own_thread(move || host.offer.protect(&name)).await?;
    protected.map_err(|error| format!("cannot mount `{directory}` with nosuid: {error}").into())
}

/// Protects the directories that any grain can write to. Its programs stay in them when it stops, or the node reboots.
async fn protect_all(local: &LocalNode) {
    let writable: BTreeSet<Name> = local.consensus.read(|cluster| {
        let mounts = cluster.grains.values().flat_map(|it| &it.program().volumes);
        mounts.filter(|it| !it.read_only).filter_map(|it| it.directory.clone()).collect()
    });
    for name in writable {
        // The start of the grain reports an error.
        drop(protect(local, &name).await);
    }
}

/// Mounts a volume on this node with its children in it, and returns its path.
pub(crate) async fn mount_volume(local: &LocalNode, volume: GrainId) -> Result<PathBuf, BoxError> {
    local.host.datasets.ensure_head_mounted(volume).await?;
    let children = local.consensus.read(|it| Some(it.grains.get(&volume)?.mounted_children()));
    for (path, child) in children.unwrap_or_default() {
        let is_here = |it: &&Grain| it.owner == Some(local.me) && it.has_dataset;
        let id = local
            .consensus
            .read(|cluster| cluster.volume_named(&child).filter(is_here).map(|it| it.id));
        let id = id.ok_or_else(|| {
            format!("volume {child}, which has the folder `{path}`, is not on this node")
        })?;
        local.host.datasets.mount_in(id, volume, &path).await?;
    }
    Ok(local.host.datasets.path(volume))
}

/// Runs work that can hang, on a thread that does not delay the end of the daemon.
fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    // Without a thread, the receiver gets an error.
    drop(std::thread::Builder::new().spawn(move || drop(sender.send(work()))));
    receiver
}

/// Gives the top folder of a new volume to an ordinary user and its group, unless the daemon is such a user itself.
pub(crate) fn prepare_new_volume(folder: &Path) -> std::io::Result<()> {
    if std::fs::metadata(folder).is_ok_and(|it| it.uid() == 0) {
        std::os::unix::fs::chown(folder, Some(FIRST_USER), Some(FIRST_USER))?;
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o775))?;
    }
    Ok(())
}

/// Returns the device files of a grain, and why it lacks a required one.
fn devices(local: &LocalNode, grain: &Grain, offer: &NodeOffer) -> (Vec<Device>, Option<String>) {
    local.consensus.read(|cluster| {
        let (mut files, mut missing) = (Vec::new(), None);
        for wanted in &grain.program().devices {
            let found = NodeDevices { cluster, node: local.me, offer }.find(Some(grain), wanted);
            let own = device_files(wanted, found.as_ref().ok().copied());
            files.extend(
                grain.spec.app().into_iter().flat_map(|app| files_of_services(app, wanted, &own)),
            );
            files.extend(own);
            missing = missing.or(found.err().filter(|_| !wanted.optional));
        }
        (files, missing)
    })
}

/// Returns a copy of the files of a device for each service that gets it. Returns none if no service names a device.
fn files_of_services(app: &App, device: &GrainDevice, files: &[Device]) -> Vec<Device> {
    if app.services.values().all(|it| it.devices.is_empty()) {
        return Vec::new();
    }
    let target = device.target();
    let names =
        |service: &Service| service.devices.iter().any(|it| Path::new(it).starts_with(&target));
    let is_for_all = !app.services.values().any(names);
    let services = app.services.iter().filter(|(_, it)| is_for_all || names(it));
    let copy = |service: &String, file: &Device| Device {
        name: format!("{OWN_DEVICES}/{service}/{}", file.name),
        source: file.source.clone(),
    };
    services.flat_map(|(service, _)| files.iter().map(move |file| copy(service, file))).collect()
}

fn device_files(wanted: &GrainDevice, found: Option<&NodeDevice>) -> Vec<Device> {
    let file = |path: &str, source: Option<&String>| Device {
        name: path.trim_start_matches("/dev/").to_owned(),
        source: source.map(PathBuf::from),
    };
    let (target, first) = (wanted.target(), found.and_then(|it| it.files.first()));
    let folder = |path: &str| {
        let all = found.into_iter().flat_map(|it| it.files.iter().skip(1));
        let all = all.map(|it| file(&it.replacen(path, &target, 1), Some(it)));
        all.chain([file(&target, None)]).collect()
    };
    let mut files = match &wanted.source {
        DeviceSource::Path(path) if path == GPUS => return folder(GPUS),
        DeviceSource::Named(_) if first.is_some_and(|it| it == SOUND) => return folder(SOUND),
        DeviceSource::Path(path) => return vec![file(&target, found.and(Some(path)))],
        DeviceSource::Usb(_) | DeviceSource::Named(_) => vec![file(&target, first)],
    };
    // libusb finds a device by the numbers of its bus.
    let raw = first.filter(|_| found.is_some_and(|it| it.kind == DeviceKind::Usb));
    files.push(raw.map_or_else(|| file("bus", None), |path| file(path, raw)));
    files
}

/// Keeps the devices of the running grains, and the replicated state, equal to what this node has.
pub(crate) async fn maintain(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let (directories, known) = watch::channel(None::<BTreeSet<Name>>);
    let (offers, mut scanned) = watch::channel(None::<NodeOffer>);
    let find_directories = async {
        loop {
            let host = local.host.clone();
            directories.send_replace(on_own_thread(move || host.offer.directories()).await.ok());
            protect_all(&local).await;
            tokio::time::sleep(SCAN_EVERY * 5).await;
        }
    };
    let find_devices = async {
        let (mut known, mut errors) = (known, BTreeMap::new());
        drop(tokio::time::timeout(SCAN_EVERY, known.changed()).await);
        loop {
            let directories = known.borrow().clone().unwrap_or_default();
            let offer = local.host.offer.scan(directories);
            update_grains(&local, &offer, &mut errors).await;
            offers.send_replace(Some(offer));
            tokio::time::sleep(SCAN_EVERY * if local.host.offer.is_empty() { 30 } else { 1 }).await;
        }
    };
    let report_offers = async {
        while scanned.changed().await.is_ok() {
            let offer = scanned.borrow_and_update().clone();
            report(&local, offer.unwrap_or_default()).await;
        }
    };
    shutdown
        .run_until_cancelled(async { tokio::join!(find_directories, find_devices, report_offers) })
        .await;
}

/// Updates the device files of the running grains. `errors` has the last error for each, so that it is logged once.
async fn update_grains(
    local: &LocalNode,
    offer: &NodeOffer,
    errors: &mut BTreeMap<GrainId, String>,
) {
    let grains: Vec<Grain> = local.consensus.read(|cluster| {
        let is_here =
            |it: &&Grain| it.owner == Some(local.me) && !it.spec.program().devices.is_empty();
        cluster.grains.values().filter(is_here).cloned().collect()
    });
    for grain in grains {
        // A start and a stop hold the lock of the grain, and have no use for this.
        let runs = local.agent.with(|state| {
            state.facts.runs.get(&grain.id).is_some_and(|it| it.alive && it.stopping.is_none())
        });
        if !runs {
            continue;
        }
        match local.host.runtime.set_devices(grain.id, &devices(local, &grain, offer).0).await {
            Ok(()) => drop(errors.remove(&grain.id)),
            Err(error) => {
                let error = chain(&error);
                if errors.insert(grain.id, error.clone()).as_ref() != Some(&error) {
                    tracing::warn!(grain = grain.name.as_str(), error, "cannot update its devices");
                }
            }
        }
    }
}

async fn report(local: &LocalNode, offer: NodeOffer) {
    let changed = local.consensus.read(|cluster| {
        let node = cluster.nodes.get(&local.me).filter(|it| it.liveness.is_online())?;
        let offer = NodeOffer { lan: offer.lan.or(&node.offer.lan), ..offer };
        (node.offer != offer).then_some(Command::OfferChanged { node: local.me, offer })
    });
    if let Some(command) = changed
        && let Err(error) = local.commit(command).await
    {
        tracing::debug!(%error, "cannot report the devices; retrying");
    }
}
