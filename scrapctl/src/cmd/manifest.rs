//! Implements `apply` and `diff`.

use scrap_compose::Project;
use scrap_schema::api::{ApplyAction, ApplyResult, ApplyView, FieldChange, MergeMode};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::operation::OperationState;
use scrap_schema::spec::Labels;

use super::data::bound::{self, FirstData};
use super::data::edited::{self, Edits};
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
    pub(super) mode: MergeMode,
    pub(super) prune: Option<String>,
    pub(super) check_index: Option<u64>,
    pub(super) dry_run: bool,
    pub(super) wait: WaitArgs,
}

fn read_args(ctx: &Ctx, files: &FilesArgs) -> Result<(Sources, Options)> {
    let options = Options {
        labels: files.label.iter().cloned().collect(),
        mode: if files.replace { MergeMode::Replace } else { MergeMode::Merge },
        prune: files.prune.as_ref().map(|(key, value)| format!("{key}={value}")),
        ..Options::default()
    };
    Ok((Sources::read(ctx, &files.file, files.recursive, None)?, options))
}

/// Runs `apply`.
pub(crate) async fn apply(ctx: &Ctx, args: &ApplyArgs) -> Result<()> {
    let (sources, options) = read_args(ctx, &args.files)?;
    let ApplyArgs { check_index, dry_run, wait, .. } = *args;
    submit(ctx, &sources, &Options { check_index, dry_run, wait, ..options }).await.map(drop)
}

/// Applies manifests and projects in one change, and waits for its operations. Returns where the grains differ from
/// their projects.
pub(super) async fn submit(ctx: &Ctx, sources: &Sources, options: &Options) -> Result<Vec<String>> {
    let request = request(ctx, sources, options, options.dry_run).await?;
    let mut applied = request.send(ctx, options.dry_run).await?;
    let Request { notices, differences, data, projects, .. } = request;
    for (project, ..) in projects.iter().filter(|_| !options.dry_run) {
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
    Ok(differences)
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

/// What [`submit`] would do.
pub(super) struct Plan {
    pub(super) applied: ApplyView,
    notices: Vec<String>,
    /// The result of [`submit`].
    pub(super) differences: Vec<String>,
}

pub(super) async fn plan(ctx: &Ctx, sources: &Sources, options: &Options) -> Result<Plan> {
    let request = request(ctx, sources, options, true).await?;
    let mut applied = request.send(ctx, true).await?;
    let Request { notices, differences, projects, .. } = request;
    for (project, manifest, _) in &projects {
        app::add_edits(ctx, &mut applied, manifest, &project.private).await;
    }
    Ok(Plan { applied, notices, differences })
}

/// Shows what `apply` would change.
pub(crate) async fn diff(ctx: &Ctx, files: &FilesArgs) -> Result<()> {
    let (sources, options) = read_args(ctx, files)?;
    let Plan { applied, notices, .. } = plan(ctx, &sources, &options).await?;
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
    /// The notices that state where a grain differs from its project.
    differences: Vec<String>,
    data: Vec<FirstData>,
    projects: Vec<(Project, Manifest, Edits)>,
}

impl Request {
    /// Sends the call, and adds the edited files to its result.
    async fn send(&self, ctx: &Ctx, is_dry: bool) -> Result<ApplyView> {
        let mut applied: ApplyView = ctx.client.send_for_json(&self.call).await?;
        for (project, _, edits) in &self.projects {
            let is_it = |it: &&mut ApplyResult| it.kind == "Grain" && it.name == project.name;
            let Some(item) = applied.items.iter_mut().find(is_it) else { continue };
            if edits.has_copies() || is_dry && edits.places().next().is_some() {
                (item.action, applied.changed) = (ApplyAction::Updated, true);
                item.changes.extend(edits.places().map(|(place, is_removed)| FieldChange {
                    pointer: format!("/files/{}", place.replace('~', "~0").replace('/', "~1")),
                    before: Some("old".into()),
                    after: (!is_removed).then(|| "new".into()),
                }));
            }
        }
        Ok(applied)
    }
}

/// Creates the request. Unless `is_dry`, first gives the cluster the images, secrets and files that applications need.
async fn request(ctx: &Ctx, sources: &Sources, options: &Options, is_dry: bool) -> Result<Request> {
    let mut manifests = sources.manifests.clone();
    for manifest in &manifests {
        app::require_no_older_image(ctx, manifest).await?;
    }
    let mut merged = Vec::new();
    for local in &sources.projects {
        let (project, own) = compose::read_for_cluster(ctx, local, options.mode).await?;
        manifests.push(own.manifest.clone());
        merged.push((local, project, own));
    }
    for manifest in &mut manifests {
        if let ManifestKind::Grain(spec) = &mut manifest.kind {
            spec.set_running(spec.program().running && !options.stopped);
            manifest.metadata.labels.extend(options.labels.clone());
            manifest.metadata.annotations.extend(options.annotations.clone());
        }
        app::pin_images(ctx, manifest, !is_dry).await?;
    }
    let (mut notices, mut differences, mut projects, mut data) = (vec![], vec![], vec![], vec![]);
    let composed = manifests.iter_mut().skip(sources.manifests.len());
    for (manifest, (local, mut project, own)) in composed.zip(merged) {
        data.extend(bound::prepare(ctx, (&local.folder, &project), manifest, is_dry).await?);
        let app = manifest.app().filter(|it| !own.is_new && it.incoming.is_none());
        let edits = edited::deliver(ctx, &local.folder, &mut project, app, is_dry).await?;
        let left_out = edits.notices(&project.name);
        notices.extend(project.notices.iter().map(ToString::to_string));
        differences.extend(own.differences.into_iter().chain(left_out));
        projects.push((project, own.manifest, edits));
    }
    for (project, manifest, _) in projects.iter().filter(|_| !is_dry) {
        app::store_secret(ctx, manifest, &project.private).await?;
    }
    notices.extend(differences.iter().cloned());
    let call = ApiCall::post(&["apply"]).json(&manifests).query_if("prune", options.prune.as_ref());
    let call = call.query_if("checkIndex", options.check_index).flag("dryRun", is_dry);
    Ok(Request { call, notices, differences, data, projects })
}

#[cfg(test)]
mod tests;
