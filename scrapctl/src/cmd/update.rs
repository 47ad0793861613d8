//! Implements `update` and `rehearse`. The cluster performs an update when the spec names other images.

use std::time::Duration;

use scrap_compose::Project;
use scrap_schema::api::{
    ApplyView, CloneBody, GrainView, MergeMode, NewerImagesView, OperationView,
};
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::kind::Grains;
use scrap_schema::manifest::ManifestKind;
use scrap_schema::operation::OperationState;
use scrap_schema::spec::Workload;
use scrap_schema::spec::app::{App, CONVERT_FOR, NEEDS_CONVERSION, Version};
use serde::Serialize;

use super::compose::{LocalProject, Merged};
use super::data::edited;
use super::grain::no_program;
use super::kinds::Object as _;
use super::names::GRAIN;
use super::{Ctx, app, compose, exit_status, grain, grain_content, operation, show};
use crate::cli::{ListArgs, NewImagesArgs, RehearseArgs, UpdateArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::grid::{Cell, Column, Grid};

/// Time limit for a request that waits for registries, or for the stop of a grain.
const SLOW: Duration = Duration::from_secs(300);
const COLUMNS: &[Column] = &[
    Column::new("GRAIN", "grain"),
    Column::new("SERVICE", "service"),
    Column::new("IMAGE", "image"),
    Column::new("SAME TAG", "same_tag"),
    Column::new("NEWER TAGS", "newer_tags"),
];

pub(super) async fn update(ctx: &Ctx, args: &UpdateArgs) -> Result<()> {
    let Some(name) = args.grain.as_ref().filter(|_| !args.check) else {
        return check(ctx, args.grain.as_ref()).await;
    };
    let view = application(ctx, name).await?;
    if args.undo {
        return undo(ctx, &view, args).await;
    }
    let (version, project) = new_version(ctx, &view, &args.images).await?;
    // Until the grain has this version, the next `apply` starts from the previous files.
    if let Some((local, mut project)) = project {
        let spec =
            version.as_ref().map_or(view.spec.clone(), |it| it.applied_to(view.spec.clone()));
        edited::deliver(ctx, &local.folder, &mut project, spec.app(), false).await?;
        compose::source::store(ctx, &project).await;
    }
    let Some(version) = version else { return Ok(()) };
    let run = async |converts| {
        operation::finish_start(ctx, begin(ctx, name, &version, converts).await?, args.wait).await
    };
    let result = run(args.yes).await;
    match result.as_ref().err().and_then(refused_conversion) {
        Some(why) if ctx.settings.environment.stdin_tty && ctx.is_for_people() => {
            let grace = view.spec.program().health.as_ref().map(|it| it.grace).unwrap_or_default();
            let question = format!(
                "{why}\nThis converts the data. The application is down meanwhile, for at most its `health.grace` of {grace}."
            );
            grain::confirm(ctx, &question, name.as_str())?;
            run(true).await?;
        }
        _ => result?,
    }
    Ok(())
}

/// Returns why an update needs the conversion of a database, if that is the reason for its failure.
fn refused_conversion(failure: &CommandFailure) -> Option<String> {
    let CommandFailure::Operations { operations, .. } = failure else { return None };
    Some(crate::render::text::clean(
        operations.first()?.summary.message.split_once(NEEDS_CONVERSION)?.0,
    ))
}

/// Returns the version that the arguments select, unless it runs already, and the project that describes it.
async fn new_version(
    ctx: &Ctx,
    view: &GrainView,
    args: &NewImagesArgs,
) -> Result<(Option<Version>, Option<(LocalProject, Project)>)> {
    match args.file.is_empty() {
        true => Ok((pull_newer(ctx, view, args).await?, None)),
        false => version_in_file(ctx, view, args).await.map(|(version, it)| (version, Some(it))),
    }
}

pub(super) async fn application(ctx: &Ctx, name: &Name) -> Result<GrainView> {
    let view: GrainView = ctx.get_object(GRAIN, name).await?;
    let hint = match view.spec.workload {
        Workload::Application { .. } => return Ok(view),
        Workload::System { .. } => {
            format!("take a snapshot, and update its packages in `scrapctl shell {name}`")
        }
        Workload::Process { .. } => format!("it runs a program of its node: scrapctl info {name}"),
        Workload::Volume { .. } => return Err(no_program(name)),
    };
    Err(CommandFailure::usage_with_hint(format!("grain {name} does not run from images"), hint))
}

/// Pulls the images that the arguments select. Returns the version with them, or `None` if it runs already.
async fn pull_newer(ctx: &Ctx, view: &GrainView, args: &NewImagesArgs) -> Result<Option<Version>> {
    let mut spec = view.spec.clone();
    let Some(app) = spec.app_mut() else { return Ok(None) };
    for old in selected_images(app, args)? {
        let mut image = old.clone();
        if let Some(tag) = &args.to {
            let tagged = format!("{}/{}:{tag}", old.registry, old.repository).parse();
            let hint = "`--to` takes only the tag, such as 1.32.7";
            image = tagged
                .map_err(|error| CommandFailure::usage_with_hint(format!("{error}"), hint))?;
        }
        let pulled = app::pull_for(ctx, app, &image.to_string()).await.inspect_err(|_| {
            if args.service.is_empty() && app.services.len() > 1 {
                ctx.print.note("note: if no registry has this image, select the other services with `--service`");
            }
        })?;
        for service in app.services.values_mut().filter(|it| it.moving_tag().as_ref() == Some(&old))
        {
            if image != old {
                service.image = image.to_string();
            }
            service.pin(pulled.clone());
        }
    }
    if spec == view.spec {
        let name = &view.metadata.name;
        let text = format!(
            "{name} has the present images of its tags; for newer tags: scrapctl update {name} --check\n"
        );
        show::text(ctx, &Vec::<OperationView>::new(), |_| text.clone())?;
        return Ok(None);
    }
    Ok(Version::of(&spec))
}

fn selected_images(app: &App, args: &NewImagesArgs) -> Result<Vec<ImageReference>> {
    let names = app.services.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let refuse = |what: String| {
        Err(CommandFailure::usage_with_hint(what, format!("add `--service` with one of: {names}")))
    };
    if let Some(unknown) = args.service.iter().find(|it| !app.services.contains_key(*it)) {
        return refuse(format!("the grain has no service `{unknown}`"));
    }
    let mut images = Vec::new();
    for (name, service) in &app.services {
        let is_selected = args.service.is_empty() || args.service.contains(name);
        images.extend(service.moving_tag().filter(|it| is_selected && !images.contains(it)));
    }
    match images.len() {
        0 => Err(CommandFailure::usage_with_hint(
            "the image was uploaded or is named by its digest, so no tag can have a newer one",
            "write another `image` into the compose file, or with `scrapctl edit grain GRAIN`",
        )),
        2.. if args.to.is_some() && args.service.is_empty() => refuse(
            "the grain has several images, so it is unclear which one gets the tag".to_owned(),
        ),
        _ => Ok(images),
    }
}

/// Gives a grain a version. Its other settings are read now, because a pull can take long.
async fn begin(
    ctx: &Ctx,
    name: &Name,
    version: &Version,
    converts: bool,
) -> Result<Vec<OperationView>> {
    let mut view = application(ctx, name).await?;
    view.spec = version.applied_to(view.spec);
    view.metadata.annotations.remove(CONVERT_FOR);
    if converts {
        view.metadata
            .annotations
            .insert(CONVERT_FOR.to_owned(), Vec::from_iter(version.digests()).join(","));
    }
    submit(ctx, &view).await
}

/// Applies a changed grain, unless the cluster has a newer one. Returns the operations that this begins.
pub(super) async fn submit(ctx: &Ctx, view: &GrainView) -> Result<Vec<OperationView>> {
    let manifest = Grains::manifest(view);
    let call =
        ApiCall::post(&["apply"]).json(&[manifest]).query("checkIndex", view.metadata.modify_index);
    let applied: ApplyView = ctx.client.send_for_json(&call).await?;
    let ids: Vec<_> = applied.items.iter().filter_map(|item| item.operation).collect();
    operation::read_all(ctx, &ids, ids.len()).await
}

async fn undo(ctx: &Ctx, view: &GrainView, args: &UpdateArgs) -> Result<()> {
    let name = &view.metadata.name;
    let Some(before) = view.status.updates.as_ref().and_then(|it| it.before.as_ref()) else {
        let hint =
            format!("any restore also selects the images of its data: scrapctl snapshots {name}");
        let what =
            format!("grain {name} has no snapshot from before an update to its present version");
        return Err(CommandFailure::local_with_hint(what, hint));
    };
    let snapshot = before.guid.to_string();
    if !args.yes {
        grain_content::restore_or_plan(ctx, name, &snapshot, true, args.wait).await?;
        grain::confirm(ctx, &format!("This replaces the data of grain {name}."), name.as_str())?;
    }
    grain_content::restore_or_plan(ctx, name, &snapshot, false, args.wait).await?;
    if !args.wait.no_wait
        && let Some(newer) = application(ctx, name).await?.status.snapshots.last()
    {
        ctx.print.note(&format!(
            "note: the newer data is kept; to return to it: scrapctl restore {name} {}",
            newer.guid
        ));
    }
    Ok(())
}

#[derive(Serialize)]
struct Offer<'a> {
    grain: &'a Name,
    #[serde(flatten)]
    newer: NewerImagesView,
}

async fn check(ctx: &Ctx, name: Option<&Name>) -> Result<()> {
    let grains: Vec<GrainView> = match name {
        Some(name) => vec![application(ctx, name).await?],
        None => ctx.client.get(&["grains"]).await?,
    };
    let mut all = Vec::new();
    for grain in grains.iter().filter(|it| it.spec.app().is_some()).map(|it| &it.metadata.name) {
        let call = ApiCall::get(&["grains", grain.as_str(), "updates"]).with_limit(SLOW);
        let services: Vec<NewerImagesView> = ctx.client.send_for_json(&call).await?;
        all.extend(services.into_iter().map(|newer| Offer { grain, newer }));
    }
    let row = |Offer { grain, newer }: &Offer<'_>| {
        let same_tag = match (&newer.new_digest, &newer.error) {
            (Some(_), _) => "new image",
            (None, Some(_)) => "unknown",
            (None, None) => "unchanged",
        };
        [grain.as_str(), &newer.service, &newer.image, same_tag, &newer.newer_tags.join(" ")]
            .map(Cell::new)
            .to_vec()
    };
    let grid = |_| Grid::new(COLUMNS, all.iter().map(row).collect());
    show::list(ctx, &all, grid, &ListArgs::default(), "no grain runs from images")?;
    let errors: Vec<_> = all.iter().filter_map(|it| it.newer.error.as_deref()).collect();
    errors
        .iter()
        .for_each(|it| ctx.print.note(&format!("error: {}", crate::render::text::clean(it))));
    exit_status(!errors.is_empty())
}

pub(super) async fn rehearse(ctx: &Ctx, args: &RehearseArgs) -> Result<()> {
    let view = application(ctx, &args.grain.grain).await?;
    let (Some(version), project) = new_version(ctx, &view, &args.images).await? else {
        return Ok(());
    };
    let name = &view.metadata.name;
    let start: String = name.as_str().chars().take(40).collect();
    let twin = format!("{}-rehearsal", start.trim_end_matches('-')).parse::<Name>();
    let twin = twin.map_err(|error| CommandFailure::usage(error.to_string()))?;
    if ctx.client.send(&ApiCall::get(&["grains", twin.as_str()])).await.is_ok() {
        let hint = format!("if it is left from an earlier rehearsal: scrapctl rm {twin} --purge");
        return Err(CommandFailure::local_with_hint(format!("grain {twin} exists already"), hint));
    }
    let (env, ids, snapshot) = Default::default();
    let body = CloneBody { name: twin.clone(), snapshot, env, ids, running: true, isolated: true };
    let cloned = ctx.client.post(&["grains", name.as_str(), "clone"], &body).await?;
    let succeed = async |begun| {
        let mut ended = operation::watch(ctx, begun, Some(operation::START_LIMIT)).await?;
        // The steps for a database concern the original.
        for message in ended.iter_mut().map(|it| &mut it.summary.message) {
            *message = message.replace(&format!("exec {twin} "), &format!("exec {name} "));
        }
        operation::check_ended(ctx, ended.clone(), OperationState::Succeeded).await.map(|()| ended)
    };
    let tried = async {
        ctx.print.note(&format!("starting {twin} with the present version, without a network"));
        succeed(vec![cloned]).await?;
        if let Some((local, mut project)) = project {
            project.name = twin.clone();
            let spec = version.applied_to(view.spec.clone());
            edited::deliver(ctx, &local.folder, &mut project, spec.app(), false).await?;
        }
        succeed(begin(ctx, &twin, &version, true).await?).await
    };
    let tried = tried.await;
    let remove =
        ApiCall::delete(&["grains", twin.as_str()], None).query("purge", true).query("force", true);
    if args.keep
        || ctx.client.send(&remove.with_node_wait(SLOW).with_total_limit(SLOW)).await.is_err()
    {
        ctx.print
            .note(&format!("note: the clone stays; remove it with `scrapctl rm {twin} --purge`"));
    }
    let ended = tried.inspect_err(|_| {
        ctx.print.note(&format!("the rehearsal has failed; {name} is unchanged"))
    })?;
    show::text(ctx, &ended, |_| {
        format!("the new version is healthy with a copy of the data; {name} is unchanged\n")
    })
}

/// Returns the version that a compose project describes, and gives the cluster its images and its secret.
async fn version_in_file(
    ctx: &Ctx,
    view: &GrainView,
    args: &NewImagesArgs,
) -> Result<(Option<Version>, (LocalProject, Project))> {
    let local = LocalProject::open(&args.file, None)?;
    let (project, Merged { mut manifest, .. }) =
        compose::read_for_cluster(ctx, &local, MergeMode::Update).await?;
    let (name, found) = (&view.metadata.name, &manifest.metadata.name);
    if name != found {
        let hint = format!("name that grain, or write `name: {name}` at the top of the file");
        return Err(CommandFailure::usage_with_hint(
            format!("the file describes grain {found}"),
            hint,
        ));
    }
    app::pin_images(ctx, &mut manifest, true).await?;
    super::data::bound::prepare(ctx, (&local.folder, &project), &mut manifest, false).await?;
    app::store_secret(ctx, &manifest, &project.private).await?;
    let ManifestKind::Grain(spec) = &manifest.kind else { return Ok((None, (local, project))) };
    let version = Version::of(spec).filter(|version| !version.is_in(&view.spec));
    if version.is_none() {
        ctx.print.note(&format!("{name} runs the services of this file already"));
    }
    Ok((version, (local, project)))
}
