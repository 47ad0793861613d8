//! Implements `apply` and `diff`.

use scrap_compose::Project;
use scrap_schema::api::{ApplyAction, ApplyView};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::operation::OperationState;
use scrap_schema::spec::Labels;

use super::data::bound::{self, FirstData};
use super::{Ctx, app, changed_grain, compose, exit_status, operation, show};
use crate::cli::{ApplyArgs, FilesArgs, WaitArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::changes;

mod sources;

pub(super) use sources::Sources;
pub(crate) use sources::{read, read_single_grain};

/// How manifests and projects are applied.
#[derive(Default)]
pub(super) struct Options {
    /// Labels that all grains get.
    pub(super) labels: Labels,
    /// Annotations that all grains get.
    pub(super) annotations: Labels,
    /// Whether the grains are stopped, whatever their files contain.
    pub(super) stopped: bool,
    pub(super) replace: bool,
    pub(super) prune: Option<String>,
    pub(super) check_index: Option<u64>,
    pub(super) dry_run: bool,
    pub(super) wait: WaitArgs,
}

fn read_args(ctx: &Ctx, files: &FilesArgs) -> Result<(Sources, Options)> {
    let options = Options {
        labels: files.label.iter().cloned().collect(),
        replace: files.replace,
        prune: files.prune.as_ref().map(|(key, value)| format!("{key}={value}")),
        ..Options::default()
    };
    Ok((Sources::read(ctx, &files.file, files.recursive, None)?, options))
}

/// Runs `apply`.
pub(crate) async fn apply(ctx: &Ctx, args: &ApplyArgs) -> Result<()> {
    let (sources, options) = read_args(ctx, &args.files)?;
    let ApplyArgs { check_index, dry_run, wait, .. } = *args;
    submit(ctx, &sources, &Options { check_index, dry_run, wait, ..options }).await
}

/// Applies manifests and projects in one change, and waits for its operations.
pub(super) async fn submit(ctx: &Ctx, sources: &Sources, options: &Options) -> Result<()> {
    let Request { call, notices, data, projects } =
        request(ctx, sources, options, options.dry_run).await?;
    let mut applied: ApplyView = ctx.client.send_for_json(&call).await?;
    for (project, _) in projects.iter().filter(|_| !options.dry_run) {
        compose::source::store(ctx, project).await;
    }
    for first in data {
        first.deliver(ctx, &mut applied).await?;
    }
    finish(ctx, &applied, &notices, options.dry_run, options.wait).await?;
    let new =
        applied.items.iter().filter(|it| it.kind == "Grain" && it.action == ApplyAction::Created);
    // For several grains, `scrapctl ls` lists the addresses.
    if let [only] = new.collect::<Vec<_>>()[..]
        && !options.dry_run
    {
        super::proxy::note_address(ctx, &only.name).await;
    }
    Ok(())
}

/// Prints the result of an `apply`, and waits for its operations. `notices` are those of compose projects.
pub(super) async fn finish(
    ctx: &Ctx,
    applied: &ApplyView,
    notices: &[String],
    is_dry: bool,
    wait: WaitArgs,
) -> Result<()> {
    print_notes(ctx, applied);
    let print = || {
        show::one(
            ctx,
            &compose::Applied { view: applied, notices },
            |theme| changes::text(applied, is_dry, theme),
            |theme| changes::grid(applied, theme),
        )
    };
    let ids: Vec<_> = applied.items.iter().filter_map(|item| item.operation).collect();
    // These grains restart when their present operation has ended.
    let later = applied.items.iter().filter(|it| it.operation.is_none() && !it.restart.is_empty());
    let later: Vec<&Name> = later.map(|item| &item.name).collect();
    if is_dry || wait.no_wait || ids.is_empty() && later.is_empty() {
        return print();
    }
    if ctx.is_for_people() {
        print()?;
    }
    let begun = async {
        let mut begun = operation::read_all(ctx, &ids, ids.len()).await?;
        for grain in later {
            begun.extend(changed_grain::start_of(ctx, grain.as_str()).await?);
        }
        Ok::<_, CommandFailure>(begun)
    };
    if ctx.is_for_people() {
        return operation::finish_start(ctx, begun.await?, wait).await;
    }
    // Programs get one JSON or YAML document with the changes. The exit status shows whether the operations succeeded.
    let ended = async { operation::watch(ctx, begun.await?, Some(operation::START_LIMIT)).await };
    let ended = ended.await;
    print()?;
    operation::check_ended(ctx, ended?, OperationState::Succeeded).await
}

/// Prints the warnings of an `apply`. Programs find them in the result.
fn print_notes(ctx: &Ctx, applied: &ApplyView) {
    for note in applied.notes.iter().filter(|_| ctx.is_for_people()) {
        ctx.print.note(&format!("note: {}", ctx.clock().localize(note)));
    }
}

/// Prints the warnings about the new manifest of a grain. There are none for users who may not use `apply`.
pub(super) async fn note_change(ctx: &Ctx, grain: &Manifest) {
    let call = ApiCall::post(&["apply"]).query("dryRun", true).json(&[grain]);
    if let Ok(planned) = ctx.client.send_for_json::<ApplyView>(&call).await {
        print_notes(ctx, &planned);
    }
}

/// Returns what [`submit`] would change, and the notices of the projects.
pub(super) async fn plan(
    ctx: &Ctx,
    sources: &Sources,
    options: &Options,
) -> Result<(ApplyView, Vec<String>)> {
    let Request { call, notices, projects, .. } = request(ctx, sources, options, true).await?;
    let mut applied: ApplyView = ctx.client.send_for_json(&call).await?;
    for (project, manifest) in &projects {
        app::add_edits(ctx, &mut applied, manifest, &project.private).await;
    }
    Ok((applied, notices))
}

/// Shows what `apply` would change.
pub(crate) async fn diff(ctx: &Ctx, files: &FilesArgs) -> Result<()> {
    let (sources, options) = read_args(ctx, files)?;
    let (applied, notices) = plan(ctx, &sources, &options).await?;
    print_notes(ctx, &applied);
    show::one(
        ctx,
        &compose::Applied { view: &applied, notices: &notices },
        |theme| changes::diff(&applied, theme),
        |theme| changes::grid(&applied, theme),
    )?;
    exit_status(applied.changed)
}

/// The call that applies some files, with the compose projects among them and their notices.
struct Request {
    call: ApiCall,
    notices: Vec<String>,
    data: Vec<FirstData>,
    projects: Vec<(Project, Manifest)>,
}

/// Creates the request. Unless `is_dry`, first gives the cluster the images and secrets that applications need.
async fn request(ctx: &Ctx, sources: &Sources, options: &Options, is_dry: bool) -> Result<Request> {
    let mut manifests = sources.manifests.clone();
    let (mut notices, mut projects, mut data) = (vec![], vec![], vec![]);
    for local in &sources.projects {
        let (project, manifest) = compose::read_for_cluster(ctx, local, options.replace).await?;
        notices.extend(project.notices.iter().map(ToString::to_string));
        manifests.push(manifest.clone());
        projects.push((project, manifest));
    }
    for manifest in &mut manifests {
        if let ManifestKind::Grain(spec) = &mut manifest.kind {
            spec.set_running(spec.program().running && !options.stopped);
            manifest.metadata.labels.extend(options.labels.clone());
            manifest.metadata.annotations.extend(options.annotations.clone());
        }
        app::pin_images(ctx, manifest, !is_dry).await?;
    }
    let composed = manifests.iter_mut().skip(sources.manifests.len());
    for ((manifest, local), (project, _)) in composed.zip(&sources.projects).zip(&projects) {
        data.extend(bound::prepare(ctx, (&local.folder, project), manifest, is_dry).await?);
    }
    for (project, manifest) in projects.iter().filter(|_| !is_dry) {
        app::store_secret(ctx, manifest, &project.private).await?;
    }
    let call = ApiCall::post(&["apply"]).json(&manifests).query_if("prune", options.prune.as_ref());
    let call = call.query_if("checkIndex", options.check_index).flag("dryRun", is_dry);
    Ok(Request { call, notices, data, projects })
}

#[cfg(test)]
mod tests;
