//! `POST /v1/grains/{name}/merge`: turns a compose project into the new manifest of its grain. `scrapctl`, the form for
//! new applications and the editor of the dashboard all come here, and [`scrap_compose::change`] has the rule.
//!
//! **Never:** name the value of a variable, or the content of a file.

use std::collections::BTreeSet;

use scrap_compose::change::{self, Change, Refused, app_of, with_version_of};
use scrap_compose::{Project, source};
use scrap_schema::api::{AppliedProject, MergeBody, MergeMode, MergedView, ProjectSource};
use scrap_schema::manifest::{Manifest, ManifestForm, ManifestKind, parse};
use scrap_schema::problem::Code;
use scrap_schema::strict::list;
use serde_json::{Value, json};

use super::history::{Base, History, Stored, record_change};
use super::merge::differences;
use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::Api;
use crate::api::settings::secrets::differing;

const SECRET: &str = "spec.app.secret";

/// Merges a translated compose project into its application. This changes nothing.
///
/// What the project has changed since it was last applied changes in the manifest, and everything else stays. It is
/// refused with `conflict` if it is another project, names an older image, has lost its `.env`, or would discard an
/// edit.
#[utoipa::path(post, path = "/v1/grains/{name}/merge", operation_id = "merge_project", tag = "apply",
    request_body = MergeBody,
    responses((status = 200, description = "The manifest", body = MergedView)))]
pub(crate) async fn merge(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let MergeBody { source, mode } = request.json()?;
    let definition = source.applied.as_ref().map(|it| &it.definition);
    if definition.is_none_or(|it| app_of(it).services.is_empty()) {
        let pointer = "/source/applied/definition";
        return Err(ApiError::invalid(pointer, "the definition has no valid services")
            .hint("send the `source` that `POST /v1/apply/prepare` returns"));
    }
    api.ensure_linearizable().await?;
    let history = History::read(&api, name).await?;
    let merged = tokio::task::spawn_blocking(move || merge_files(&history, &source, mode));
    Ok(no_store(api.json(merged.await??)))
}

pub(super) fn conflict(Refused { message, hint }: Refused) -> ApiError {
    ApiError::new(Code::Conflict, message).hint(hint)
}

/// Merges the files of a client. They start from those that were last applied, whatever was edited since.
pub(super) fn merge_files(
    history: &History,
    files: &ProjectSource,
    mode: MergeMode,
) -> ApiResult<MergedView> {
    let (applied, base) = (files.applied.clone().unwrap_or_default(), history.last_applied());
    let last = base.as_ref().and_then(|it| it.stored.applied());
    let edit = history.shown().ok().filter(|it| it.is_edit());
    let mut change = change_of(history, &applied.definition, base.as_ref(), mode);
    change.is_restored &= edit.is_none();
    let is_same_origin = last.is_some_and(|it| it.origin.is_some() && it.origin == applied.origin);
    let project = translate(history, files);
    let former_origin = last.and_then(|it| it.origin.clone()).filter(|_| !is_same_origin);
    let has_moved = former_origin.is_some() && applied.origin.is_some();
    if has_moved && let Some((new, base)) = project.as_ref().zip(base.as_ref()) {
        let old = translate(history, &base.stored.source);
        change.has_other_passwords = old.is_some_and(|old| new.has_other_passwords_than(&old));
    }
    change.require_related(is_same_origin).map_err(conflict)?;
    if let Some((project, base)) = project.as_ref().zip(base.as_ref()) {
        project.require_variables_of(&base.stored.source).map_err(conflict)?;
    }
    let mut merged = finish(history, &change, applied.clone())?;
    merged.former_origin = former_origin;
    merged.applied.copied = last.and_then(|it| it.copied.clone());
    if mode == MergeMode::Update {
        let settings = base.as_ref().map_or_else(|| json!({}), |it| it.definition.clone());
        merged.applied.definition = with_version_of(&settings, &applied.definition);
    }
    let Some(edit) = edit else { return Ok(merged) };
    let lost = lost_edits(history, edit, (base.as_ref(), project.as_ref()), &merged.manifest);
    if lost.is_empty() {
        return Ok(merged);
    }
    let (name, lost) = (&history.grain.name, list(lost.iter().map(String::as_str)));
    let message = format!("the files replace what {} has edited in grain {name}: {lost}", edit.by);
    if mode != MergeMode::Replace {
        let hint = format!(
            "copy the edit into your files from `scrapctl compose show {name}`, or discard it with \
             `scrapctl apply --replace -f FILE`"
        );
        return Err(conflict(Refused { message, hint }));
    }
    merged.notices.push(message);
    Ok(merged)
}

/// Merges an edit of the project that is shown.
pub(super) fn merge_edit(history: &History, definition: Value) -> ApiResult<MergedView> {
    let stored = history.shown()?;
    let is_recorded = stored.applied().is_some();
    let base = Base { stored, definition: stored.definition.clone(), is_recorded };
    let change = change_of(history, &definition, Some(&base), MergeMode::Merge);
    finish(
        history,
        &change,
        AppliedProject { definition: definition.clone(), ..Default::default() },
    )
}

fn change_of<'a>(
    history: &'a History,
    definition: &'a Value,
    base: Option<&'a Base<'_>>,
    mode: MergeMode,
) -> Change<'a> {
    let passed = history.grain.app.earlier.iter().filter(|it| !it.period.on_trial);
    Change {
        base: base.map(|it| &it.definition),
        is_recorded: base.is_some_and(|it| it.is_recorded),
        is_restored: base.is_some_and(|it| app_of(&it.definition).secret != history.app.secret),
        earlier: passed.map(|it| &it.version.services).collect(),
        ..Change::new(definition, Some(&history.manifest), mode)
    }
}

/// Makes the manifest, and names the values of the project that it lacks. The client reports an invalid one.
fn finish(
    history: &History,
    change: &Change<'_>,
    mut applied: AppliedProject,
) -> ApiResult<MergedView> {
    let manifest = change.manifest().map_err(conflict)?;
    if let Some(parsed) = parsed(history, &manifest) {
        record_change(&mut applied, &history.manifest, &parsed);
    }
    let as_written = change::merge(&json!({}), change.definition, &manifest, &[]);
    let describe = |key: String| match key.strip_suffix(".image") {
        _ if key == SECRET => "its variables and files".to_owned(),
        Some(service) => {
            let name = service.trim_start_matches("spec.app.services.");
            let image = history.app.services.get(name).map(|it| it.image.as_str());
            image.map_or(format!("`{key}`"), |image| format!("the image {image} of `{name}`"))
        }
        None => format!("`{key}`"),
    };
    let kept = differing_keys(history, &manifest, &as_written).into_iter().map(describe);
    let notices = Some(Vec::from_iter(kept).join(", ")).filter(|it| !it.is_empty()).map(|kept| {
        let name = &history.grain.name;
        format!("grain {name} differs from its files, and keeps what was set elsewhere: {kept}")
    });
    Ok(MergedView {
        manifest,
        applied,
        former_origin: None,
        notices: notices.into_iter().collect(),
    })
}

/// Returns the keys, variables and files in which the new manifest has neither the edit nor the present value.
fn lost_edits(
    history: &History,
    edit: &Stored,
    (base, project): (Option<&Base<'_>>, Option<&Project>),
    manifest: &Value,
) -> BTreeSet<String> {
    let unedited = base.map_or(&Value::Null, |it| &it.definition);
    let with_edit = change::merge(unedited, &edit.definition, manifest, &[]);
    let changed = differing_keys(history, &json!(ManifestForm(&history.manifest)), manifest);
    let mut lost = &differing_keys(history, manifest, &with_edit) & &changed;
    if lost.remove(SECRET)
        && let Some((new, edited)) = project.zip(translate(history, &edit.source))
    {
        let old = base.and_then(|it| translate(history, &it.stored.source));
        let (old, new, edited) =
            (&old.as_ref().unwrap_or(new).private, &new.private, &edited.private);
        let variables = differing(&old.variables, &edited.variables)
            .filter(|it| new.variables.get(*it) != edited.variables.get(*it));
        let files = differing(&old.files, &edited.files)
            .filter(|it| new.files.get(*it) != edited.files.get(*it));
        lost.extend(variables.chain(files).map(|it| it.trim_start_matches("_project/").to_owned()));
    }
    lost
}

fn translate(history: &History, files: &ProjectSource) -> Option<Project> {
    source::translate(files, Some(&history.app)).ok()
}

/// Parses a manifest, and gives it the digests of the grain.
fn parsed(history: &History, document: &Value) -> Option<Manifest> {
    let mut manifest = parse("", &document.to_string()).ok()?.pop()?;
    if let ManifestKind::Grain(spec) = &mut manifest.kind {
        spec.app_mut()?.keep_digests(&history.app);
    }
    Some(manifest)
}

/// Returns the keys in which two manifests differ, such as `spec.egress`, except for those that follow from others.
fn differing_keys(history: &History, one: &Value, other: &Value) -> BTreeSet<String> {
    let complete = |document| {
        let mut manifest = parsed(history, document)?;
        if let ManifestKind::Grain(spec) = &mut manifest.kind {
            let own = spec.app()?.secret.clone();
            let program = spec.program_mut()?;
            program.secrets.retain(|it| Some(it) != own.as_ref());
            program.secrets.sort();
            program.ingress.sort_by_cached_key(|it| json!(it).to_string());
        }
        Some(json!(ManifestForm(&manifest)))
    };
    let Some((one, other)) = complete(one).zip(complete(other)) else { return BTreeSet::new() };
    let keys = differences(&one, &other).into_iter().map(|it| it.pointer);
    let keys = keys.filter(|it| !it.ends_with("/digest") && !it.ends_with("/architectures"));
    keys.map(|it| it.trim_start_matches('/').replace('/', ".")).collect()
}
