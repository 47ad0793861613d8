//! Applies the objects that a commit changes.
//!
//! **Invariant:** a grain gets the hash of its definition in the same log entry as the definition, and keeps it through
//! an undo or a restore. So no run repeats a change, even if the previous run was killed before its report.
//!
//! **Never:** prune after an error, or start a stopped grain.

use std::path::Path;

use scrap_schema::api::{GitReport, GrainView, MetadataView, OperationView, check_prune};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::operation::{OperationState, Phase};
use scrap_schema::problem::{Code, Exit};
use serde::Serialize;

use super::checkout::Checkout;
use crate::cli::FollowArgs;
use crate::client::call::ApiCall;
use crate::cmd::data::edited::CopiedOnce;
use crate::cmd::manifest::{self, Options, Plan, Sources};
use crate::cmd::names::Named;
use crate::cmd::{Ctx, operation};
use crate::failure::{CommandFailure, Result};
use crate::render::failure;
use crate::render::text::Theme;

/// The annotation `NAME HASH`. The name distinguishes a grain from its clones, which inherit annotations.
const MARK: &str = "git-definition";

/// A grain or a volume of the commit.
struct Definition {
    manifest: Manifest,
    /// It also covers the bound files that the manifest does not depend on.
    hash: String,
    sources: Sources,
}

/// The application of one commit.
struct Run<'a> {
    ctx: &'a Ctx,
    report: GitReport,
}

pub(super) fn hash(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).unwrap_or_default();
    format!("{:.24}", blake3::hash(&json).to_hex())
}

/// Applies a commit, and returns the report that replaces `last`.
pub(super) async fn apply(
    ctx: &Ctx,
    args: &FollowArgs,
    checkout: &Checkout,
    last: GitReport,
) -> Result<GitReport> {
    let commit = checkout.id().await?;
    let mut run = Run { ctx, report: GitReport { commit, retry: false, ..last } };
    let result = run.apply_all(args, checkout).await;
    run.record("the repository", result)?;
    Ok(run.report)
}

/// Returns whether a grain was applied from the branch.
fn is_followed(grain: &MetadataView) -> bool {
    let mark = grain.annotations.get(MARK).and_then(|it| it.split_once(' '));
    mark.is_some_and(|(name, _)| name == grain.name.as_str())
}

/// Returns whether a run has ended while it copied the first data of a grain.
fn is_interrupted(grain: &GrainView) -> bool {
    grain.spec.incoming().is_some()
        && grain.spec.program().running
        && grain.status.updates.is_none()
}

fn is_temporary(failure: &CommandFailure) -> bool {
    if let CommandFailure::Problem { problem, .. } = failure {
        // A conflict ends when an operator changes the grain.
        return [Code::Busy, Code::Changed, Code::Conflict, Code::Timeout, Code::UnknownOutcome]
            .contains(&problem.code);
    }
    // A failed pull is a local failure.
    matches!(failure, CommandFailure::Local { .. } | CommandFailure::Timeout { .. })
}

impl Run<'_> {
    async fn apply_all(&mut self, args: &FollowArgs, checkout: &Checkout) -> Result<()> {
        let sources = Sources::read(self.ctx, &args.file, true, Some(&checkout.root))?;
        let (manifests, settings) =
            sources.manifests.into_iter().partition(|it| matches!(it.kind, ManifestKind::Grain(_)));
        let definitions = read(Sources { manifests, ..sources })?;
        let grains: Vec<GrainView> = self.ctx.client.get(&["grains"]).await?;
        let removed = removed(&grains, &definitions, args.prune)?;
        // Until here, an error keeps the results of the previous commit.
        (self.report.failed, self.report.undone, self.report.notes) = Default::default();
        for Definition { manifest, sources, .. } in &definitions {
            let directory = sources.projects.first().map(|it| it.prefix.display().to_string());
            self.report
                .directories
                .extend(directory.map(|it| (manifest.metadata.name.to_string(), it)));
        }
        let result = self.apply_settings(settings).await;
        self.record("the cluster's settings", result)?;
        for definition in &definitions {
            let result = self.apply_grain(definition).await;
            self.record(&format!("grains/{}", definition.manifest.metadata.name), result)?;
        }
        let prunes = args.prune && self.report.failed.is_empty() && self.report.undone.is_empty();
        for GrainView { metadata, .. } in removed {
            let (name, etag) = (&metadata.name, format!("\"{}\"", metadata.modify_index));
            let directory = self.report.directories.get(name.as_str());
            if let Some(left) = directory.and_then(|it| remains(&checkout.root, it)) {
                self.report.notes.push(format!(
                    "no file defines grain {name}, but it is not pruned while `{left}` exists"
                ));
            } else if prunes {
                let call = ApiCall::delete(&["grains", name.as_str()], Some(&etag));
                let result = self.ctx.client.send(&call).await;
                let result = result
                    .map(|_| self.ctx.print.note(&format!("grain/{name}: moved to the trash")));
                self.record(&format!("grains/{name}"), result)?;
            } else {
                self.report
                    .notes
                    .push(format!("grain {name} is not in the repository, and was not pruned"));
            }
        }
        Ok(())
    }

    /// Adds a failure to the report. Returns it instead if the run cannot continue.
    fn record(&mut self, subject: &str, result: Result<()>) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        if [Exit::Unreachable, Exit::Interrupted].map(Exit::code).contains(&error.exit()) {
            return Err(error);
        }
        let text = self.print(&error);
        let lines: Vec<_> = text.trim_start_matches("error: ").lines().map(str::trim).collect();
        self.report.failed.insert(subject.to_owned(), format!("{:.500}", lines.join("; ")));
        self.report.retry |= is_temporary(&error);
        Ok(())
    }

    fn print(&self, error: &CommandFailure) -> String {
        let text =
            failure::text(error, false, &self.ctx.clock(), Theme { color: false, utf8: false });
        self.ctx.print.err(&text);
        text
    }

    /// Applies the changed objects of the kinds without annotations, such as policies.
    async fn apply_settings(&mut self, mut manifests: Vec<Manifest>) -> Result<()> {
        let key = |it: &Manifest| format!("{} {}", it.kind.name(), it.metadata.name);
        manifests.retain(|it| self.report.hashes.get(&key(it)) != Some(&hash(it)));
        let sources = Sources { manifests, ..Sources::default() };
        if !sources.manifests.is_empty() {
            manifest::submit(self.ctx, &sources, &Options::default()).await?;
        }
        self.report.hashes.extend(sources.manifests.iter().map(|it| (key(it), hash(it))));
        Ok(())
    }

    async fn apply_grain(&mut self, definition: &Definition) -> Result<()> {
        let (ctx, Definition { manifest, hash, sources }) = (self.ctx, definition);
        let name = &manifest.metadata.name;
        let (present, mark) = (present_grain(ctx, manifest).await?, format!("{name} {hash}"));
        let is_applied = present.as_ref().is_some_and(|it| {
            it.metadata.annotations.get(MARK) == Some(&mark) && !is_interrupted(it)
        });
        let options = Options {
            labels: [("source".to_owned(), "git".to_owned())].into(),
            annotations: [(MARK.to_owned(), mark)].into(),
            stopped: present.as_ref().is_some_and(|it| !it.spec.program().running),
            // An operator or another run can change the grain while images are pulled.
            check_index: Some(present.map_or(0, |it| it.metadata.modify_index)),
            ..Options::default()
        };
        if !is_applied {
            match manifest::submit(ctx, sources, &options).await {
                // The text contains the grain's log, which viewers of the report may not read.
                Err(error @ CommandFailure::Operations { .. }) => drop(self.print(&error)),
                result => return result.map(|differences| self.report.notes.extend(differences)),
            }
        }
        self.compare(name, sources, &Options { check_index: None, ..options }).await
    }

    /// Reports why a grain differs from a definition that this run or an earlier one has applied.
    async fn compare(&mut self, name: &Name, sources: &Sources, options: &Options) -> Result<()> {
        let (ctx, subject) = (self.ctx, format!("grains/{name}"));
        let call = ApiCall::get(&["operations"]).query("limit", u32::MAX);
        let all: Vec<OperationView> = ctx.client.send_for_json(&call).await?;
        let mut update = all.into_iter().find(|it| it.kind == "update" && it.target == subject);
        if let Some(running) = update.take_if(|it| it.state == OperationState::Running) {
            update =
                operation::watch(ctx, vec![running], Some(operation::START_LIMIT)).await?.pop();
        }
        let Plan { applied: plan, differences, .. } =
            match manifest::plan(ctx, sources, options).await {
                // The grain has this definition, and was changed afterwards.
                Err(refusal)
                    if refusal.has_code(Code::Conflict)
                        || matches!(refusal, CommandFailure::Local { .. }) =>
                {
                    self.report.notes.push(refusal.to_string());
                    return Ok(());
                }
                plan => plan?,
            };
        self.report.notes.extend(differences);
        let mut changes = plan.items.iter().flat_map(|it| &it.changes);
        let has_other_version = changes.any(|it| it.pointer.starts_with("/spec/app"));
        if let Some(update) =
            update.filter(|it| has_other_version && it.state == OperationState::Failed)
        {
            let is_undone = update.phases.iter().any(|it| it.phase == Phase::Undo);
            let list = if is_undone { &mut self.report.undone } else { &mut self.report.failed };
            list.insert(subject, update.summary.message);
        } else if plan.changed {
            self.report
                .notes
                .push(format!("grain {name} differs from its files, until a commit changes them"));
        }
        Ok(())
    }
}

/// Returns the definitions, volumes first.
fn read(mut all: Sources) -> Result<Vec<Definition>> {
    let mut definitions = Vec::new();
    all.manifests.sort_by_key(|it| it.kind.name() != "Volume");
    for manifest in all.manifests {
        let sources = Sources { manifests: vec![manifest.clone()], ..Sources::default() };
        definitions.push(Definition { hash: hash(&manifest), manifest, sources });
    }
    for local in all.projects {
        let project = local.read(None)?;
        let (manifest, files) =
            (local.portable(&project)?, CopiedOnce::read(&local.folder, &project).hashes());
        let hash = if files.is_empty() { hash(&manifest) } else { hash(&(&manifest, files)) };
        let sources = Sources { projects: vec![local], ..Sources::default() };
        definitions.push(Definition { manifest, hash, sources });
    }
    Ok(definitions)
}

/// Returns what is left of a project. It can have become a link or a submodule, or its file can be misspelled.
fn remains(root: &Path, directory: &str) -> Option<String> {
    if root.join(directory) != root {
        return root.join(directory).symlink_metadata().ok().map(|_| directory.to_owned());
    }
    let files = root.read_dir().ok()?.flatten().filter(|it| !it.path().is_dir());
    files
        .map(|it| it.file_name().display().to_string())
        .find(|it| it.to_lowercase().contains("compos"))
}

/// Returns the grains that have left the repository. With `prune`, rejects a commit that looks like a mistake.
fn removed<'a>(
    grains: &'a [GrainView],
    definitions: &[Definition],
    prune: bool,
) -> Result<Vec<&'a GrainView>> {
    let manifests =
        definitions.iter().map(|it| &it.manifest).filter(|it| it.kind.name() == "Grain");
    let names: Vec<&Name> = manifests.map(|it| &it.metadata.name).collect();
    let is_removed =
        |it: &&GrainView| is_followed(&it.metadata) && !names.contains(&&it.metadata.name);
    let removed: Vec<_> = grains.iter().filter(is_removed).collect();
    if prune {
        let pruned: Vec<&Name> = removed.iter().map(|it| &it.metadata.name).collect();
        let mut created = names.clone();
        created.retain(|name| grains.iter().all(|it| it.metadata.name != **name));
        check_prune(&pruned, &names, &created)
            .map_err(|(message, hint)| CommandFailure::usage_with_hint(message, hint))?;
    }
    Ok(removed)
}

/// Returns a grain if it exists. Rejects one in the trash, which `apply` would replace with an empty grain.
async fn present_grain(ctx: &Ctx, manifest: &Manifest) -> Result<Option<GrainView>> {
    let name = &manifest.metadata.name;
    match ctx.client.get(&["grains", name.as_str()]).await {
        Err(failure) if failure.has_code(Code::NotFound) => (),
        result => return result.map(Some),
    }
    let list = if manifest.kind.name() == "Volume" { "volumes" } else { "grains" };
    let trash: Vec<Named> =
        ctx.client.send_for_json(&ApiCall::get(&[list]).query("trashed", true)).await?;
    if trash.into_iter().any(|it| String::from(it) == name.as_str()) {
        let hint = format!(
            "run `scrapctl undelete {name}`, or delete its data with `scrapctl rm --purge {name}`. Then push a commit, which can be empty"
        );
        return Err(CommandFailure::usage_with_hint(format!("grain {name} is in the trash"), hint));
    }
    Ok(None)
}
