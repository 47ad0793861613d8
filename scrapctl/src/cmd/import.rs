//! Implements `import`: moves a project from the Docker of this machine into a grain, with its images and its data.
//!
//! **Invariant:** the containers and the services of the grain never run at the same time.
//!
//! **Never:** remove a container, an image or a file of Docker.

use std::collections::BTreeMap;

use scrap_compose::docker::Container;
use scrap_schema::api::{GrainView, ImageView, MergeMode};
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::problem::Code;
use scrap_schema::spec::app::App;
use scrap_schema::version::DaemonVersion;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::data::{Data, waiting};
use super::{Ctx, app, compose, grain, image, proxy, show};
use crate::cli::ImportProjectArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::{clean, span};

mod cutover;
mod docker;
mod journal;
mod layers;
mod list;
mod source;

use cutover::Times;
use journal::Journal;
use source::Source;

pub(super) async fn import(ctx: &Ctx, args: &ImportProjectArgs) -> Result<()> {
    docker::require_local()?;
    let Some(wanted) = &args.project else { return list::list(ctx) };
    let mut source = Source::find(wanted, args.name.as_ref())?;
    let name = source.local.name()?;
    let mut journal = Journal::open(wanted)?;
    if app::has_older_nodes(ctx, DaemonVersion::V0_1_8).await? {
        let message = "an import needs version 0.1.8 on all nodes";
        return Err(CommandFailure::local_with_hint(
            message,
            "`scrapctl cluster` lists those to upgrade",
        ));
    }
    if own_grain(ctx, &name, &journal).await?.is_some_and(|it| journal.is_for(&it)) && !args.dry_run
    {
        if cutover::recover(ctx, &name, &mut journal, false).await? {
            return report(ctx, &name, &source, &journal, None).await;
        }
        source = Source::find(wanted, args.name.as_ref())?;
    }
    journal.forget();
    source.write_description(ctx)?;
    let present = app::present_grain(ctx, &name).await?;
    let (mut project, paths) = source.read()?;
    let merged =
        compose::merge(ctx, &source.local, &mut project, present.as_ref(), MergeMode::Update);
    let mut manifest = merged.await?.manifest;
    let ManifestKind::Grain(spec) = &mut manifest.kind else { return Ok(()) };
    let data = Data::measure(paths)?;
    data.announce(ctx, &name, spec)?;
    if args.dry_run {
        return show::text(ctx, &json!({"grain": name, "size": data.size()}), |_| {
            "nothing was changed\n".into()
        });
    } else if !args.yes {
        let question =
            format!("After the copy, this stops {wanted} in Docker and starts grain {name}.");
        grain::confirm(ctx, &question, name.as_str())?;
    }
    data.hold(ctx, spec, Some(docker::host_name()));
    if let Some(app) = spec.app_mut() {
        upload_images(ctx, &source, app).await?;
    }
    app::store_secret(ctx, &manifest, &project.private).await?;
    let times = run(ctx, &manifest, (&source, &data), &mut journal).await?;
    compose::source::store(ctx, &project).await;
    report(ctx, &name, &source, &journal, times).await
}

/// Returns the grain of an earlier attempt. Fails if another one has its name.
async fn own_grain(ctx: &Ctx, name: &Name, journal: &Journal) -> Result<Option<GrainView>> {
    let grain = match waiting::read(ctx, name).await {
        Err(failure) if failure.has_code(Code::NotFound) => return Ok(None),
        read => read?,
    };
    let host = grain.spec.incoming().and_then(|it| it.docker_host.clone());
    if journal.is_for(&grain) || host == Some(docker::host_name()) {
        return Ok(Some(grain));
    }
    let hint = format!("choose another name with `--name`, or remove it: scrapctl rm {name}");
    Err(CommandFailure::local_with_hint(format!("grain {name} exists already"), hint))
}

/// Gives each service the image of its container. A new pull of its tag could upgrade a database.
async fn upload_images(ctx: &Ctx, source: &Source, app: &mut App) -> Result<()> {
    let (architectures, mut uploaded) =
        (app::architectures(ctx).await?, BTreeMap::<_, ImageView>::new());
    for container in &source.containers {
        if !app.services.contains_key(container.service()) {
            continue;
        }
        let image = match uploaded.get(&container.image) {
            Some(image) => image.clone(),
            None => transfer_image(ctx, container, app, &architectures).await?,
        };
        let Some(service) = app.services.get_mut(container.service()) else { continue };
        // If the file names another tag, the next `apply` is an update.
        let started = container.image_name().parse::<ImageReference>().ok();
        if let Some(started) = started.filter(|it| {
            it.repository != "library/sha256" && !service.image.starts_with("localhost/")
        }) {
            service.image = started.to_string();
        }
        app.architecture = Some(image.architecture.clone());
        uploaded.insert(&container.image, image.clone());
        service.pin(image);
    }
    Ok(())
}

/// Brings the image of a container into the cluster. With the containerd store, Docker can lack the blobs of layers that
/// it has unpacked. The id of the image is then its digest in the registry.
async fn transfer_image(
    ctx: &Ctx,
    container: &Container,
    app: &App,
    architectures: &[String],
) -> Result<ImageView> {
    ctx.print.note(&format!("saving the image of {}", container.service()));
    let (name, archive) = (container.image_name(), docker::save(&container.image));
    match image::upload(ctx, name, archive, architectures).await {
        Err(failure) if failure.to_string().contains("a blob of its image is missing") => (),
        uploaded => return uploaded,
    }
    let exact = format!("{}@{}", name.split('@').next().unwrap_or(name), container.image);
    let machine = rustix::system::uname().machine().to_string_lossy().into_owned();
    image::pull(ctx, &exact, vec![machine], app).await.map_err(|failure| {
        CommandFailure::local_with_hint(
            format!("`docker save` omits layers of {name}, and {failure}"),
            "upgrade Docker to 29.9 or newer, and pull or build the image again. A private registry needs `app.pullSecret` in `x-scrap`",
        )
    })
}

/// Creates the grain and moves the project. After a failure or a signal, the containers run again.
async fn run(
    ctx: &Ctx,
    manifest: &Manifest,
    from: (&Source, &Data),
    journal: &mut Journal,
) -> Result<Option<Times>> {
    let name = &manifest.metadata.name;
    ctx.client.send(&ApiCall::post(&["apply"]).json(&[manifest])).await?;
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let signals: Result<Vec<_>, _> = kinds.into_iter().map(signal).collect();
    let mut signals =
        signals.map_err(|it| CommandFailure::local(format!("cannot handle signals: {it}")))?;
    let failure = tokio::select! {
        biased;
        _ = futures_util::future::select_all(signals.iter_mut().map(|it| Box::pin(it.recv()))) => {
            CommandFailure::Interrupted { operations: Vec::new() }
        }
        moved = cutover::run(ctx, name, from, journal) => match moved {
            Ok(times) => return Ok(Some(times)),
            Err(failure) => failure,
        },
    };
    let recovered = cutover::recover(ctx, name, journal, true).await;
    if recovered.inspect_err(|_| ctx.print.err(&format!("error: {failure}")))? {
        return Ok(None);
    }
    Err(waiting::give_up(ctx, name, failure).await)
}

async fn report(
    ctx: &Ctx,
    name: &Name,
    source: &Source,
    journal: &Journal,
    times: Option<Times>,
) -> Result<()> {
    if let Some(container) = source.present()?.iter().find(|it| journal.has_run_again(it)) {
        let message = format!(
            "grain {name} has an earlier import, and container {} has run since",
            container.name()
        );
        let hint = format!(
            "to import the data of Docker again, first remove the grain with its own: scrapctl rm {name}"
        );
        return Err(CommandFailure::local_with_hint(message, hint));
    }
    cutover::wait_for_imported_copy(ctx, name).await;
    waiting::remove_snapshot(ctx, name, waiting::FIRST_PASS).await;
    let (first_pass_ms, downtime_ms) = times.map(|it| (it.first_pass_ms, it.downtime_ms)).unzip();
    let after =
        downtime_ms.map(|it| format!(", with {} of downtime", span(it))).unwrap_or_default();
    let result = json!({"grain": name, "firstPassMs": first_pass_ms, "downtimeMs": downtime_ms, "wayBack": journal.way_back()});
    show::text(ctx, &result, |_| format!("{} is imported as grain {name}{after}\n", source.name))?;
    proxy::note_address(ctx, name).await;
    ctx.print.note(&clean(&source.how_to_apply(name)));
    ctx.print.note(&format!(
        "note: the containers keep their data, and stay stopped after a reboot. Disable your own scripts and units \
         that start them\n  hint: to go back to their data: scrapctl stop {name}{}",
        journal.way_back().iter().map(|it| format!(" && {it}")).collect::<String>()
    ));
    Ok(())
}
