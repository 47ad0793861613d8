//! Writes the plan of an application for its supervisor: before a start, and around the pause for an update.

use scrap_decide::state::cluster::Grain;
use scrap_host::app::{self, Plan};
use scrap_host::runtime::{Device, Mount, Runtime as _};
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::spec::app::App;
use scrap_schema::spec::{GrainSpec, Program};
use scrap_schema::unit::Bytes;
use tokio::task::spawn_blocking;

use super::{LAYERS, Wanted, databases, release_outdated, roots};
use crate::local::LocalNode;
use crate::logging::BoxError;

const LAYERS_WITH_AUTO_DISK: Bytes = Bytes(20 << 30);

/// Prepares the start of an application. Returns the command and the mounts of its container.
pub(crate) async fn stage(
    local: &LocalNode,
    desired: &Grain,
    devices: &[Device],
) -> Result<(Vec<String>, Vec<Mount>), BoxError> {
    let (apps, grain) = (&local.host.apps, desired.id);
    let _lock = apps.lock(grain).await;
    let wanted = Wanted::read(local, grain)?;
    // A start can replace an older epoch that still runs.
    if !local.agent.with(|state| state.is_alive(grain)) {
        release_outdated(local, grain, Some(&wanted), false).await?;
    }
    let plan = plan(local, desired, &wanted, devices).await?;
    let mut mounts = roots::mounts(apps, &plan.images, wanted.ids).await;
    let (data, keeper, folder) =
        (local.host.datasets.path(grain), apps.keeper.clone(), apps.folder(grain));
    let staged =
        spawn_blocking(move || app::stage(&folder, &data, &keeper, &plan, wanted.ids.base));
    staged.await?.map_err(|error| format!("cannot prepare the files of the services: {error}"))?;
    let folder = apps.folder(grain);
    let scratch =
        Some(desired.spec.resources.disk).filter(|it| it.0 > 0).or(Some(LAYERS_WITH_AUTO_DISK));
    mounts.extend([
        Mount { is_writable: true, scratch, ..Mount::read_only(folder.join(LAYERS), app::SCRATCH) },
        Mount::read_only(&folder, app::INSIDE),
    ]);
    mounts.extend(app::program_directories().iter().map(|path| Mount::read_only(path, path)));
    Ok(([app::PROGRAM, "supervise"].map(str::to_owned).to_vec(), mounts))
}

/// Shows the supervisor of a running application the grain as it will be after its update.
pub(crate) async fn stage_next(
    local: &LocalNode,
    next: &Grain,
    devices: &[Device],
) -> Result<(), BoxError> {
    let _lock = local.host.apps.lock(next.id).await;
    let app = next.spec.app().cloned().unwrap_or_default();
    let plan = plan(local, next, &Wanted { app, ..Wanted::read(local, next.id)? }, devices).await?;
    Ok(app::write_next_plan(&local.host.apps.folder(next.id), &plan)?)
}

/// Gives a paused application the plan and the images of its spec.
pub(crate) async fn stage_again(
    local: &LocalNode,
    desired: &Grain,
    devices: &[Device],
) -> Result<(), BoxError> {
    let (apps, grain) = (&local.host.apps, desired.id);
    let _lock = apps.lock(grain).await;
    let wanted = Wanted::read(local, grain)?;
    let plan = plan(local, desired, &wanted, devices).await?;
    let images = roots::mounts(apps, &plan.images, wanted.ids).await;
    local.host.runtime.set_images(grain, &images, wanted.ids).await?;
    Ok(app::write_plan(&apps.folder(grain), &plan)?)
}

/// Returns the plan for the application of `wanted`, and unpacks its missing images.
async fn plan(
    local: &LocalNode,
    grain: &Grain,
    wanted: &Wanted,
    devices: &[Device],
) -> Result<Plan, BoxError> {
    let conversions = databases::conversions(local, grain).await?;
    let mut services = wanted.app.services.clone();
    services.extend(conversions.iter().map(|(name, it)| (app::previous_image(name), it.clone())));
    let images = roots::create(local, grain.id, &services, wanted.ids).await?;
    let epoch = wanted.owned.unwrap_or_default();
    let restored = local.agent.with(|state| state.facts.data.get(&grain.id)?.restored);
    // The secret of the application has the variables of all its services.
    let private =
        grain.spec.app().into_iter().chain([&wanted.app]).flat_map(|app: &App| &app.secret);
    let private: Vec<_> = private.collect();
    let secrets = grain.program().secrets.iter().filter(|name| !private.contains(name));
    let mut plan = Plan {
        app: wanted.app.clone(),
        images,
        generation: format!("{epoch} {}", restored.map(|it| it.to_string()).unwrap_or_default()),
        container: container_hash(grain),
        // No record shows yet which ports of imported services stay closed.
        is_on_trial: grain.app.present.on_trial && !grain.has_just_received_data(),
        conversions,
        volumes: grain.program().volumes.clone(),
        devices: devices.iter().map(|it| it.name.clone()).collect(),
        secrets: secrets.map(ToString::to_string).collect(),
        ..Plan::default()
    };
    crate::grains::proxy::prepare(local, grain.id, &mut plan)
        .map_err(|error| format!("cannot write the routes of the proxy: {error}"))?;
    Ok(plan)
}

/// Returns a hash of the settings that a container gets only at its start.
fn container_hash(grain: &Grain) -> String {
    // All fields are listed, so that a new one needs a decision here.
    let GrainSpec { workload: _, resources: _, policy: _, placement: _ } = &grain.spec;
    let Program {
        env,
        network,
        second_network,
        volumes,
        devices,
        proxy,
        secrets: _,
        ingress: _,
        egress: _,
        tunnel: _,
        health: _,
        stop: _,
        backup: _,
        running: _,
    } = grain.program();
    let (template, command) = (grain.spec.template(), grain.spec.command());
    let own = (&grain.name, grain.spec.stop_timeout());
    let all = (own, template, command, env, network, second_network, volumes, devices, proxy);
    blake3::hash(format!("{all:?}").as_bytes()).to_string()
}
