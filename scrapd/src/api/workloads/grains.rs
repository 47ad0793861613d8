//! `/v1/grains`: creates, shows, changes and removes grains. `actions` contains the operations on them.

pub(crate) mod actions;
pub(crate) mod child_datasets;
pub(crate) mod exec;
pub(crate) mod exec_stream;
pub(crate) mod files;
pub(crate) mod forward;
pub(crate) mod left_out;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod services;
mod sync;
pub(crate) mod terminal;

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use scrap_decide::apply::{require_no_parent, require_unused};
use scrap_decide::explain::health::unchanged_volumes;
use scrap_decide::explain::preview::data_missing_in_grain;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::refusal::Refusal;
use scrap_decide::state::rules::adopting_node;
use scrap_host::os::clock;
use scrap_schema::api::{DryRun, GrainView, OperationView, TRASH_KEPT};
use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::id::GrainId;
use scrap_schema::manifest::{Manifest, ManifestKind, Metadata, parse};
use scrap_schema::problem::{Code, FieldError};
use scrap_schema::spec::Adoption;
use scrap_schema::strict::adopt_key_names;
use tokio::time::Instant;

use super::manifests::{GrainManifest, GrainPatch, invalid_manifest, merge, wrong_kind};
use crate::api::access::principal::Principal;
use crate::api::data::orphans::discard_orphans;
use crate::api::data::snapshots::removal::removal_step;
use crate::api::openapi::GrainOrPlan;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::selector::Selector;
use crate::api::request::input::{ApiRequest, Head, Named, QueryParams, wait};
use crate::api::request::state::{
    Api, find_grain, find_grain_anywhere, find_grain_to_undelete, fresh_operation, json_response,
    new_id,
};
use crate::api::view;

/// How much longer than the stop timeout of a grain a purge waits by default until the grain has stopped.
const STOP_WAIT: Duration = Duration::from_secs(30);

/// Lists all grains by name.
#[utoipa::path(get, path = "/v1/grains", tag = "grains",
    params(
        ("selector" = Option<String>, Query, description = "Only grains with these labels: `app=blog,tier!=x`"),
        ("trashed" = Option<bool>, Query, description = "The grains in the trash instead"),
    ),
    responses((status = 200, description = "Grains by name", body = [GrainView])))]
pub(crate) async fn list(api: Api, principal: Principal, head: Head) -> ApiResult {
    api.with_view_input(|input| {
        let grains = select(input.cluster, &principal, &head, false)?;
        Ok(json_response(input.cluster.index, Views { input, grains, principal: &principal }))
    })
}

/// Returns the grains or the volumes that a list requests, by name.
pub(crate) fn select<'a>(
    cluster: &'a Cluster,
    principal: &Principal,
    head: &Head,
    volumes: bool,
) -> ApiResult<Vec<&'a Grain>> {
    let query = QueryParams::of(&head.uri, &["selector", "trashed", "stale"])?;
    let selector: Option<Selector> = query.parsed("selector", Code::BadRequest)?;
    let trashed = query.flag("trashed")?;
    query.flag("stale")?;
    let mut grains: Vec<&Grain> = cluster
        .grains
        .values()
        .filter(|grain| grain.trashed_until.is_some() == trashed && grain.is_volume() == volumes)
        .filter(|grain| principal.may_see(&grain.labels))
        .filter(|grain| selector.as_ref().is_none_or(|wanted| wanted.matches(&grain.labels)))
        .collect();
    grains.sort_by(|one, other| (&one.name, one.id).cmp(&(&other.name, other.id)));
    Ok(grains)
}

/// A list that is written grain by grain, because the views of all grains together take much memory.
struct Views<'a> {
    input: &'a view::ViewInput<'a>,
    grains: Vec<&'a Grain>,
    principal: &'a Principal,
}

impl serde::Serialize for Views<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer
            .collect_seq(self.grains.iter().map(|it| view_for(self.principal, self.input, it)))
    }
}

/// Returns what a client may see of a grain.
fn view_for(principal: &Principal, input: &view::ViewInput<'_>, grain: &Grain) -> GrainView {
    let mut view = view::grain(input, grain);
    view::hide_values(&mut view.spec, principal.role);
    view
}

/// Creates a grain.
#[utoipa::path(post, path = "/v1/grains", tag = "grains",
    request_body(content((GrainManifest = "application/json"), (GrainManifest = "application/yaml"))),
    responses((status = 202, description = "The operation that creates the grain", body = OperationView)))]
pub(crate) async fn create(api: Api, request: OperationRequest) -> ApiResult {
    create_of_kind(&api, &request, "Grain").await
}

/// Creates a grain or a volume.
pub(crate) async fn create_of_kind(api: &Api, request: &OperationRequest, kind: &str) -> ApiResult {
    request.validate_wait()?;
    let manifest = request.manifest()?;
    if manifest.kind.name() != kind {
        return Err(wrong_kind(&manifest.kind, kind));
    }
    let definition = grain_definition(manifest)?;
    request.principal.check_definition(&definition, None)?;
    let (grain, operation) = (GrainId(new_id()), fresh_operation());
    let command = Command::CreateGrain { grain, operation, definition };
    let outcome = api.try_propose(request, command).await?;
    let outcome = outcome
        .map_err(|refusal| api.read(|cluster| invalid_manifest(cluster, refusal, |_| None)))?;
    request.started(api, outcome).await
}

/// Returns a grain by name or id.
#[utoipa::path(get, path = "/v1/grains/{name}", tag = "grains",
    responses((status = 200, description = "The grain; its ETag is its modify index", body = GrainView)))]
pub(crate) async fn get(
    api: Api,
    principal: Principal,
    Named(name): Named,
    head: Head,
) -> ApiResult {
    head.query(&["stale"])?;
    api.respond_with_etag(|input| {
        let grain = find_grain(input.cluster, &name)?;
        Ok((grain.modified, view_for(&principal, input, grain)))
    })
}

/// Replaces the manifest of a grain.
#[utoipa::path(put, path = "/v1/grains/{name}", tag = "grains",
    request_body(content((GrainManifest = "application/json"), (GrainManifest = "application/yaml"))),
    responses((status = 200, description = "The grain after the change", body = GrainView)))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["force"])?;
    let (manifest, version) = request.returned_manifest()?;
    let text = grain_definition(manifest)?;
    let grain = api.read(|cluster| {
        let grain = find_grain(cluster, &name)?;
        check_same_name(grain, &text)?;
        Ok::<_, ApiError>(grain.id)
    })?;
    let if_index = request.version_match(&query, version)?;
    update(&api, &request, grain, if_index, text).await
}

/// Changes parts of the manifest of a grain (RFC 7396).
#[utoipa::path(patch, path = "/v1/grains/{name}", tag = "grains",
    request_body(content((GrainPatch = "application/merge-patch+json"), (GrainPatch = "application/json"))),
    responses((status = 200, description = "The grain after the change", body = GrainView)))]
pub(crate) async fn patch(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    const TRIES: u32 = 3;
    let query = request.query(&["force"])?;
    let patch = request.patch()?;
    for _ in 0..TRIES {
        let before = api.read(|cluster| find_grain(cluster, &name).cloned())?;
        let wanted = request.if_match(&query)?;
        let may_retry = wanted.is_none();
        let text = apply_patch(&before, &patch)?;
        // The patch was applied to this version, so the result may replace only this version.
        let if_index = wanted.or(Some(before.modified));
        match update(&api, &request, before.id, if_index, text).await {
            Err(failure) if may_retry && failure.problem.code == Code::Changed => (),
            answer => return answer,
        }
    }
    Err(ApiError::new(
        Code::Changed,
        format!("grain `{name}` changes too often; the patch was not applied"),
    )
    .hint("repeat the request"))
}

/// Changes a grain, and returns a response with it.
async fn update(
    api: &Api,
    request: &ApiRequest,
    grain: GrainId,
    if_index: Option<u64>,
    definition: GrainDefinition,
) -> ApiResult {
    let has = api.read(|cluster| cluster.grains.get(&grain).map(|it| it.spec.clone()));
    request.principal.check_definition(&definition, has.as_ref())?;
    let GrainDefinition { name: _, labels, annotations, spec } = definition;
    let command = Command::UpdateGrain { grain, if_index, labels, annotations, spec };
    match api.try_propose(request, command).await? {
        Ok(_) => show_id(api, grain),
        Err(refusal) => Err(api.read(|cluster| invalid_manifest(cluster, refusal, |_| None))),
    }
}

/// Returns a response with the grain that the request has changed.
pub(crate) fn show_id(api: &Api, id: GrainId) -> ApiResult {
    api.respond_with_etag(|input| {
        let grain =
            input.cluster.grains.get(&id).ok_or_else(|| ApiError::not_found("grain", id))?;
        Ok((grain.modified, view::grain(input, grain)))
    })
}

/// Applies a patch to the manifest of a grain, and validates the result like every other manifest.
fn apply_patch(grain: &Grain, patch: &serde_json::Value) -> ApiResult<GrainDefinition> {
    let mut manifest = serde_json::to_value(view::grain_manifest(grain))
        .map_err(|error| ApiError::internal(error.to_string()))?;
    adopt_key_names(&mut manifest, patch);
    merge::patch(&mut manifest, patch);
    let manifests = parse("-", &manifest.to_string()).map_err(|errors| {
        // Remove line numbers: they refer to a text that the client has not written.
        let nowhere = |error| FieldError { line: None, column: None, ..error };
        bad_manifest(errors.field_errors().into_iter().map(nowhere).collect())
    })?;
    let manifest = manifests.into_iter().next().ok_or_else(|| bad_manifest(Vec::new()))?;
    let definition = grain_definition(manifest)?;
    check_same_name(grain, &definition)?;
    Ok(definition)
}

fn check_same_name(grain: &Grain, definition: &GrainDefinition) -> ApiResult<()> {
    if grain.name == definition.name {
        return Ok(());
    }
    let detail =
        format!("a manifest cannot rename grain `{}` to `{}`", grain.name, definition.name);
    let hint = format!("use `scrapctl rename {} {}`", grain.name, definition.name);
    Err(bad_manifest(vec![FieldError::new("/metadata/name", detail).with_hint(hint)]))
}

/// Returns the definition of a grain from its manifest.
pub(crate) fn grain_definition(manifest: Manifest) -> ApiResult<GrainDefinition> {
    let Manifest { metadata, kind, line: _ } = manifest;
    let ManifestKind::Grain(spec) = kind else { return Err(wrong_kind(&kind, "Grain")) };
    let Metadata { name, labels, annotations } = metadata;
    Ok(GrainDefinition { name, labels, annotations, spec })
}

/// Moves a grain to the trash for 7 days. With `purge`, deletes it with all its data.
#[utoipa::path(delete, path = "/v1/grains/{name}", tag = "grains",
    params(
        ("purge" = Option<bool>, Query, description = "Delete the grain permanently, whether or not it is in the trash"),
        ("discardOrphans" = Option<bool>, Query, description = "With `purge`: also delete the orphans of the grain permanently"),
        ("dryRun" = Option<bool>, Query, description = "Only return what would be removed"),
        ("leaveChildDatasets" = Option<bool>, Query, description = "Remove the grain even if an administrator has created datasets below that of the grain. They are not deleted"),
        ("wait" = Option<String>, Query, description = "With `purge`: maximum time to wait until the grain has stopped; by default 30s more than its stop timeout"),
    ),
    responses(
        (status = 200, description = "The grain in the trash, with its ETag; with `dryRun`, what would be removed", body = GrainOrPlan),
        (status = 204, description = "The grain was deleted permanently (`purge`)"),
    ))]
pub(crate) async fn delete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&[
        "purge",
        "discardOrphans",
        "dryRun",
        "force",
        "wait",
        "leaveChildDatasets",
    ])?;
    request.expect_no_body()?;
    let (purge, dry) = (query.flag("purge")?, query.flag("dryRun")?);
    let (leaves, discards) = (query.flag("leaveChildDatasets")?, query.flag("discardOrphans")?);
    if dry {
        api.ensure_linearizable().await?;
    }
    let find = |cluster: &Cluster| match purge {
        true => find_grain_anywhere(cluster, &name).cloned(),
        false => find_grain(cluster, &name).cloned(),
    };
    let grain = api.read(find)?;
    api.refresh_child_datasets(grain.owner.into_iter().chain(grain.receivers())).await;
    let grain = api.read(find)?;
    if dry {
        return api.respond(|input| {
            let plan = removal_plan(input, &grain, purge, discards);
            Ok(child_datasets::add_to_removal(input.cluster, &grain, (leaves, purge), plan))
        });
    }
    if !leaves {
        api.read(|cluster| child_datasets::check_removal(cluster, &grain, purge))?;
    }
    let wanted = request.if_match(&query)?;
    if !purge {
        move_to_trash(&api, &request, grain.id, wanted).await?;
        return show_id(&api, grain.id);
    }
    let timeout = Duration::from_millis(grain.spec.stop_timeout().ms());
    let wait = wait(&request.headers, &query)?.unwrap_or(timeout + STOP_WAIT);
    // This needs several log entries with a wait between them. It must continue if the client disconnects.
    let work = tokio::spawn(async move {
        remove(&api, &request, &grain, wanted, wait).await?;
        // The grain comes first: if it cannot be purged, its orphans stay.
        if discards {
            discard_orphans(&api, &request, grain.id).await?;
        }
        Ok::<Response, ApiError>(StatusCode::NO_CONTENT.into_response())
    });
    work.await?
}

async fn move_to_trash(
    api: &Api,
    request: &ApiRequest,
    grain: GrainId,
    if_index: Option<u64>,
) -> ApiResult<()> {
    let keep_until = clock::wall() + TRASH_KEPT;
    api.propose(request, Command::TrashGrain { grain, if_index, keep_until }).await?;
    Ok(())
}

async fn remove(
    api: &Api,
    request: &ApiRequest,
    grain: &Grain,
    wanted: Option<u64>,
    wait: Duration,
) -> ApiResult<()> {
    let if_index = match grain.trashed_until {
        Some(_) => wanted,
        None => {
            move_to_trash(api, request, grain.id, wanted).await?;
            None
        }
    };
    // The grain may have been moved to the trash only a moment ago, and may still run.
    let until = Instant::now() + wait;
    loop {
        wait_until_stopped(api, grain, until).await?;
        let purge = Command::PurgeGrain { grain: grain.id, if_index };
        match api.try_propose(request, purge).await? {
            Ok(_) => return Ok(()),
            // The grain was being started and runs now. It is stopped, so wait again.
            Err(Refusal::WrongState { .. }) if !api.read(|it| is_stopped(it, grain.id)) => (),
            Err(refusal) => return Err(refusal.into()),
        }
    }
}

/// Waits until a grain in the trash is verified to be stopped.
async fn wait_until_stopped(api: &Api, grain: &Grain, until: Instant) -> ApiResult<()> {
    let mut changes = api.daemon.consensus.applied_index();
    let stopped = changes.wait_for(|_| api.read(|cluster| is_stopped(cluster, grain.id)));
    tokio::time::timeout_at(until, stopped).await.map(drop).map_err(|_| {
        let detail = format!("grain `{}` is in the trash and is still being stopped", grain.name);
        ApiError::new(Code::Timeout, detail)
            .hint(format!("repeat it in a moment: `scrapctl rm --purge {}`", grain.id))
    })
}

fn is_stopped(cluster: &Cluster, grain: GrainId) -> bool {
    let Some(grain) = cluster.grains.get(&grain) else { return true };
    let owner = grain.owner.and_then(|owner| cluster.nodes.get(&owner));
    grain.started.is_none() || owner.is_none_or(|owner| owner.liveness.is_surely_stopped())
}

/// Returns the effects of removing a grain.
pub(crate) fn removal_plan(
    input: &view::ViewInput<'_>,
    grain: &Grain,
    purge: bool,
    discard_orphans: bool,
) -> DryRun {
    let mut steps = Vec::new();
    let name = &grain.name;
    let owner = grain.owner.map(|owner| input.cluster.node_name(owner));
    if let (true, Some(owner)) = (grain.started.is_some(), &owner) {
        steps.push(format!("stop grain {name} on node {owner}"));
    }
    let mut node_names: Vec<String> = owner.into_iter().collect();
    node_names.extend(grain.receivers().into_iter().map(|node| input.cluster.node_name(node)));
    let node_names =
        if node_names.is_empty() { "none yet".to_owned() } else { node_names.join(", ") };
    if let Some(Adoption { node, dataset }) = grain.spec.adoption() {
        let when = if purge { "" } else { "when it leaves the trash, " };
        let state = if grain.owner == adopting_node(input.cluster, grain) {
            "its present files"
        } else {
            "the files of the copy there"
        };
        steps.push(format!("{when}give dataset {dataset} back on node {node}, with {state} and with the snapshots and datasets that SCRAP did not create"));
    }
    if purge {
        steps.push(match grain.spec.adoption() {
            Some(_) => "delete the copies on other nodes, and the snapshots of SCRAP, permanently"
                .to_owned(),
            None => format!("delete its data and copies permanently: {node_names}"),
        });
        steps.extend(grain.snapshots.iter().map(removal_step));
        let orphans = input.cluster.orphans.values().filter(|it| it.key.grain == grain.id);
        for orphan in orphans {
            let (id, data) = (view::orphan_id(input, orphan), data_missing_in_grain(orphan));
            let verb = if discard_orphans { "delete" } else { "keep" };
            steps.push(format!("{verb} orphan {id}, with {data}"));
        }
    } else {
        let until = input.now.wall + TRASH_KEPT;
        steps.push(format!("keep its data and copies until {until}: {node_names}"));
        // Several grains in the trash can have the name.
        steps.push(format!("until then, `scrapctl undelete {}` restores it", grain.id));
    }
    steps.extend(
        grain
            .children
            .iter()
            .map(|it| format!("do the same with its child {}, whose orphans stay", it.name)),
    );
    steps.extend(unchanged_volumes(&grain.spec, "this"));
    let refused = grain
        .operation
        .map(|operation| format!("{} is busy: operation {operation} works on it", grain.title()));
    let in_use = require_no_parent(input.cluster, grain).and(require_unused(input.cluster, grain));
    let in_use = in_use.err().map(|it| ApiError::from(it).problem);
    let (in_use, hint) = in_use.map(|it| (it.detail, it.hint)).unzip();
    DryRun { steps, refused: in_use.or(refused), hint: hint.flatten(), ..DryRun::default() }
}

/// Restores a grain from the trash.
#[utoipa::path(post, path = "/v1/grains/{name}/undelete", tag = "grains",
    responses((status = 200, description = "The restored grain", body = GrainView)))]
pub(crate) async fn undelete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    let grain = api.read(|cluster| find_grain_to_undelete(cluster, &name).map(|grain| grain.id))?;
    api.propose(&request, Command::UndeleteGrain { grain }).await?;
    show_id(&api, grain)
}
