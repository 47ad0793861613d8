//! Updates applications in the window of their policy, one at a time. Only the leader does this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::leader::nightly::{DueUpdate, is_refused, is_updating, next_due};
use scrap_decide::state::cluster::Grain;
use scrap_host::image::store::ImageError;
use scrap_host::os::clock;
use scrap_schema::api::PullBody;
use scrap_schema::command::{Command, UpdateStep};
use scrap_schema::feature::Feature;
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::{App, Service, Version};
use scrap_schema::time::Timestamp;

use super::{architectures, images};
use crate::leader::LeaderState;
use crate::local::LocalNode;
use crate::local::host_alerts::report_problem;
use crate::logging::{BoxError, chain};

const CHECK_EVERY: Duration = Duration::from_secs(20);
/// Interval in which the leader checks whether an update has ended.
const WAIT_PAUSE: Duration = Duration::from_secs(2);

pub(crate) async fn update_regularly(local: Arc<LocalNode>, leader: LeaderState) {
    let mut checked: BTreeMap<GrainId, Timestamp> = BTreeMap::new();
    let mut pulls = architectures::Pulls::default();
    let is_leader = || local.consensus.leadership().borrow().is_leader;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if is_leader() {
            pulls.complete(&local).await;
        }
        while is_leader() {
            let now = clock::wall();
            let due = local.consensus.read(|cluster| {
                checked.retain(|grain, _| cluster.grains.contains_key(grain));
                leader.with(|observed, _| next_due(cluster, observed, &checked, now))
            });
            let Some(due) = due else { break };
            checked.insert(due.grain.id, now);
            if let Err(error) = update(&local, &due).await {
                report(&local, &due.grain, &chain(error.as_ref())).await;
            }
        }
    }
}

/// Pulls the present images of the tags, and begins an update if they are neither the running nor the undone ones.
/// A service keeps the image that it has if the new one cannot be pulled, or if the owner refuses it.
async fn update(
    local: &LocalNode,
    DueUpdate { grain, services }: &DueUpdate,
) -> Result<(), BoxError> {
    let mut spec = grain.spec.clone();
    let Some(app) = spec.app_mut() else { return Ok(()) };
    let (before, own) = (app.clone(), grain.app.architecture.clone().or(app.architecture.clone()));
    let (mut errors, mut changed) = (BTreeMap::new(), Vec::new());
    for (name, service) in app.services.iter_mut().filter(|(name, _)| services.contains(*name)) {
        if let Err(error) = pin_current(local, &before, service, own.clone()).await {
            let why = images::one_sentence(&service.image, error).to_string();
            report(local, grain, &why).await;
            errors.insert(name.clone(), why);
        }
        changed.extend((before.services.get(name) != Some(service)).then(|| name.clone()));
    }
    let digests = Version::of(&spec).map(|version| version.digests());
    let is_new =
        !changed.is_empty() && grain.app.undone.as_ref().map(|it| &it.digests) != digests.as_ref();
    // These errors end when the new images start.
    let open = grain.app.update_errors.iter().filter(|(name, _)| is_new && changed.contains(name));
    errors.extend(open.map(|(name, why)| (name.clone(), why.clone())));
    if errors != grain.app.update_errors
        && local.consensus.read(|it| it.all_run(Feature::UpdateErrors.since()))
    {
        let step = UpdateStep::Checked { errors };
        let command = Command::AdvanceUpdate { grain: grain.id, epoch: grain.epoch, step };
        local.consensus.propose_own(command).await?.outcome?;
    }
    if !is_new {
        return Ok(());
    }
    let mut new = spec.app().map(|it| it.services.clone()).unwrap_or_default();
    new.retain(|name, _| changed.contains(name));
    try_services(local, grain, &new).await?;
    // A refusal gives all new images an error. Separate updates show which of them it concerns.
    let images = BTreeSet::from_iter(new.values().map(|it| &it.image));
    for image in images.iter().filter(|_| images.len() > 1) {
        let mut part = new.clone();
        part.retain(|_, it| it.image == **image);
        let present = local.consensus.read(|cluster| cluster.grains.get(&grain.id).cloned());
        if let Some(present) = present.filter(|it| is_refused(it, &before, &part)) {
            try_services(local, &present, &part).await?;
        }
    }
    Ok(())
}

/// Replaces some services of a grain, and waits until this update has ended.
async fn try_services(
    local: &LocalNode,
    grain: &Grain,
    services: &BTreeMap<String, Service>,
) -> Result<(), BoxError> {
    let mut spec = grain.spec.clone();
    spec.app_mut().into_iter().for_each(|app| app.services.extend(services.clone()));
    let (labels, annotations) = (grain.labels.clone(), grain.annotations.clone());
    let if_index = Some(grain.modified);
    let command = Command::UpdateGrain { grain: grain.id, if_index, labels, annotations, spec };
    local.consensus.propose_own(command).await?.outcome?;
    while local.consensus.leadership().borrow().is_leader && local.consensus.read(is_updating) {
        tokio::time::sleep(WAIT_PAUSE).await;
    }
    Ok(())
}

async fn report(local: &LocalNode, grain: &Grain, why: &str) {
    let message = format!("it cannot update grain {}: {why}", grain.name);
    report_problem(local, &format!("update {}", grain.id), message).await;
}

/// Lets a service run the current image of its tag. Other nodes may lack the login, so a private image is pulled for
/// their architectures, too.
async fn pin_current(
    local: &LocalNode,
    app: &App,
    service: &mut Service,
    own: Option<String>,
) -> Result<(), ImageError> {
    let Some(image) = service.moving_tag() else { return Ok(()) };
    let current = images::registry_of(local, app, &image).await?.current_digest().await?;
    if service.digest == Some(current.to_string()) {
        return Ok(());
    }
    let mut body = PullBody {
        image,
        architectures: Vec::from_iter(own),
        secret: app.pull_secret.clone(),
        has_several_registries: app.registries().len() > 1,
    };
    let pulled = images::pull(local, &body, &|_, _, _| ()).await?;
    body.image.digest = Some(pulled.digest.clone());
    let is_other = |it: &String| *it != pulled.architecture && pulled.architectures.contains(it);
    let all = local.consensus.read(architectures::of_nodes);
    for other in all.into_iter().filter(|it| app.pull_secret.is_some() && is_other(it)) {
        body.architectures = vec![other];
        images::pull(local, &body, &|_, _, _| ()).await?;
    }
    service.pin(pulled);
    Ok(())
}
