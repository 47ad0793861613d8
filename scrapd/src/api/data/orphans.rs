//! `/v1/orphans/{id}/…`: reads an orphan on its node, and forks, promotes or discards it.

pub(crate) mod files;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use scrap_decide::explain::preview;
use scrap_decide::state::cluster::{Orphan, OrphanKey};
use scrap_decide::state::refusal::Refusal;
use scrap_decide::state::rules::orphan_gone_with;
use scrap_schema::api::{DiscardBody, ForkBody, OrphanDiff, OrphanMount, PromoteBody};
use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::id::GrainId;
use scrap_schema::operation::Work;
use scrap_schema::problem::{Code, FieldError};

use crate::api::access::authorization;
use crate::api::openapi::PlannedOrStarted;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::{ApiRequest, Named, QueryParams};
use crate::api::request::state::{Api, find_grain, fresh_operation, new_id};
use crate::api::server::owner_proxy::{RoutedResult, route_to_node};
use crate::api::view;
use crate::api::workloads::grains::actions::{self, start_operation};
use crate::grains::orphans::{self, OrphanError};
use crate::logging::chain;

/// Default number of changes in a diff.
const CHANGES: u64 = 1_000;
/// Maximum number of changes in a diff.
const CHANGES_MAX: u64 = 100_000;

/// Lists the changes in an orphan since the last common snapshot with its grain.
#[utoipa::path(get, path = "/v1/orphans/{id}/diff", tag = "orphans",
    params(("limit" = Option<u64>, Query, description = "Maximum number of changes; 1000 by default")),
    responses((status = 200, description = "The changes since the common state", body = OrphanDiff)))]
pub(crate) async fn diff(api: Api, Named(id): Named, request: Request) -> RoutedResult {
    let limit = QueryParams::of(request.uri(), &["limit"])?.number("limit")?.unwrap_or(CHANGES);
    let orphan = locate(&api, &id, request).await?;
    let Some(base) = orphan.base else {
        let detail = "the orphan has no common snapshot with its grain, so all of its data is new";
        return Err(ApiError::new(Code::Unsupported, detail)
            .hint(format!("to list its files: `scrapctl files {id}:/`"))
            .into());
    };
    let limit = usize::try_from(limit.min(CHANGES_MAX)).unwrap_or(usize::MAX);
    let (changes, more) = orphans::diff(&api.daemon.local_node(), orphan.key, base, limit).await?;
    Ok(api.json(OrphanDiff { id, base, changes, more }))
}

/// Mounts an orphan read-only in a directory of its node.
#[utoipa::path(post, path = "/v1/orphans/{id}/view", operation_id = "view_orphan", tag = "orphans",
    responses((status = 200, description = "The directory where the orphan is mounted", body = OrphanMount)))]
pub(crate) async fn view(api: Api, Named(id): Named, request: Request) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    let who = authorization::count_audited_action(&api, &request)?;
    let orphan = locate(&api, &id, request).await?;
    api.audit(&who, &format!("read orphan {id}"));
    let path = orphans::mount_view(&api.daemon.local_node(), orphan.key).await?;
    Ok(api.json(OrphanMount { id, node: api.node_name(), path: path.display().to_string() }))
}

/// Unmounts an orphan.
#[utoipa::path(delete, path = "/v1/orphans/{id}/view", operation_id = "conceal", tag = "orphans",
    responses((status = 204, description = "The orphan is not mounted any more")))]
pub(crate) async fn unmount(api: Api, Named(id): Named, request: Request) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    let orphan = locate(&api, &id, request).await?;
    orphans::unmount_views(&api.daemon.local_node(), orphan.key).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Creates a new grain from an orphan, on the same node. The orphan is kept.
#[utoipa::path(post, path = "/v1/orphans/{id}/fork", tag = "orphans",
    request_body = ForkBody,
    responses(PlannedOrStarted))]
pub(crate) async fn fork(api: Api, Named(id): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let body: ForkBody = request.json()?;
    let orphan = find(&api, &id)?;
    let dry_run = body.dry_run;
    let text = fork_definition(&api, &orphan, body)?;
    if dry_run {
        api.ensure_linearizable().await?;
        return api.respond(|input| Ok(preview::fork(input.planner_input(), &orphan, &text)));
    }
    let OrphanKey { grain: of, epoch, node } = orphan.key;
    let work = Work::Fork { grain: GrainId(new_id()), of, epoch, node };
    start_operation(&api, &request, work, Some(text)).await
}

/// Returns the definition of the new grain. It is a copy of the orphan's grain, or of the grain in `like`, with its own
/// name and address.
fn fork_definition(api: &Api, orphan: &Orphan, body: ForkBody) -> ApiResult<GrainDefinition> {
    let like = match &body.like {
        Some(like) => {
            let found = api.read(|cluster| find_grain(cluster, like.as_str()).cloned());
            found.map_err(|failure| failure.at("/like"))?
        }
        None => {
            api.read(|cluster| cluster.grains.get(&orphan.key.grain).cloned()).ok_or_else(|| {
                let detail = "the grain of this orphan was deleted, so the new grain has no spec";
                ApiError::new(Code::NotFound, detail)
                    .hint("name a grain whose spec the new grain gets: `--like GRAIN`")
            })?
        }
    };
    let annotations = actions::annotations_of_clone(&like);
    let mut spec =
        if like.id == orphan.key.grain { like.spec_for_orphan(orphan) } else { like.spec };
    spec.change_env(body.env).map_err(|fault| bad_manifest(vec![fault]))?;
    spec.set_running(body.running);
    actions::clear_addresses(&mut spec);
    let faults = scrap_schema::strict::Validate::validate(&spec);
    if !faults.is_empty() {
        return Err(bad_manifest(faults));
    }
    Ok(GrainDefinition { name: body.name, labels: like.labels, annotations, spec })
}

/// Makes an orphan the current data of its grain. The previous data is kept as an orphan.
#[utoipa::path(post, path = "/v1/orphans/{id}/promote", tag = "orphans",
    request_body(content = PromoteBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn promote(api: Api, Named(id): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let PromoteBody { dry_run } = request.json_or_default()?;
    let orphan = find(&api, &id)?;
    let OrphanKey { grain, epoch, node } = orphan.key;
    let head_of = api.read(|cluster| cluster.grains.get(&grain).cloned());
    let head_of = head_of.ok_or_else(|| {
        ApiError::new(Code::NotFound, "the grain of this orphan was deleted").hint(format!(
            "create a new grain from the orphan: `scrapctl orphan fork {id} NAME --like GRAIN`"
        ))
    })?;
    let work = Work::Promote { grain, epoch, node };
    if dry_run {
        return actions::dry_run(&api, &work, |it| preview::promote(it, &head_of, &orphan)).await;
    }
    start_operation(&api, &request, work, None).await
}

/// Starts to delete all orphans of a purged grain. A node that is offline deletes its orphans when it is back. If this
/// is interrupted, the other orphans stay in the list.
pub(crate) async fn discard_orphans(
    api: &Api,
    request: &ApiRequest,
    grain: GrainId,
) -> ApiResult<()> {
    let keys = api.read(|cluster| {
        let orphans = cluster.orphans.values();
        let left = orphans.filter(|it| it.key.grain == grain && it.discard.is_none());
        left.map(|orphan| orphan.key).collect::<Vec<OrphanKey>>()
    });
    for OrphanKey { grain: of, epoch, node } in keys {
        let work = Work::Discard { of, epoch, node, by: Some(client_name(request)) };
        let command =
            Command::StartOperation { operation: fresh_operation(), work, definition: None };
        match api.try_propose(request, command).await? {
            Err(refusal @ Refusal::InUse { .. }) => return Err(refusal.into()),
            Err(refusal) => tracing::debug!(%refusal, "an orphan of a purged grain stays"),
            Ok(_) => (),
        }
    }
    Ok(())
}

/// Maximum length of the name of the person who discards an orphan.
const BY_MAX: usize = 100;

/// Returns the name of the client, for the event about an orphan that it discards.
fn client_name(request: &ApiRequest) -> String {
    request.principal.who.chars().take(BY_MAX).collect()
}

/// Deletes an orphan permanently.
#[utoipa::path(post, path = "/v1/orphans/{id}/discard", tag = "orphans",
    request_body(content = DiscardBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn discard(api: Api, Named(id): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let DiscardBody { by, dry_run } = request.json_or_default()?;
    if by.as_ref().is_some_and(|by| by.chars().count() > BY_MAX || by.chars().any(char::is_control))
    {
        let why = format!("at most {BY_MAX} characters, none of them a control character");
        let failure =
            ApiError::new(Code::BadRequest, "`by` is too long or contains control characters");
        return Err(failure.errors(vec![FieldError::new("/by", why)]));
    }
    let orphan = find(&api, &id)?;
    let OrphanKey { grain: of, epoch, node } = orphan.key;
    let by = by.filter(|by| !by.is_empty()).unwrap_or_else(|| client_name(&request));
    let work = Work::Discard { of, epoch, node, by: Some(by) };
    if dry_run {
        return actions::dry_run(&api, &work, |it| preview::discard(it, &orphan)).await;
    }
    start_operation(&api, &request, work, None).await
}

/// Finds an orphan by its id.
pub(crate) fn find(api: &Api, id: &str) -> ApiResult<Orphan> {
    let found = api.with_view_input(|input| {
        let mut orphans = input.cluster.orphans.values();
        orphans.find(|orphan| view::orphan_id(input, orphan) == id).cloned()
    });
    found.ok_or_else(|| ApiError::not_found("orphan", format!("{id:.120}")))
}

/// Finds the node of an orphan in the local state, and forwards the request if that is another node.
pub(crate) async fn locate(api: &Api, id: &str, request: Request) -> RoutedResult<Orphan> {
    let orphan = find(api, id)?;
    if let Some((node, why)) = api.read(|cluster| orphan_gone_with(cluster, &orphan)) {
        let detail = format!("the orphan is on the disks of node {node}, which {why}");
        let hint = format!(
            "let that machine join again, or remove the orphan from the list: `scrapctl orphan discard {id}`"
        );
        return Err(ApiError::new(Code::WrongState, detail).hint(hint).into());
    }
    route_to_node(api, orphan.key.node, request).await?;
    Ok(orphan)
}

impl From<OrphanError> for ApiError {
    fn from(error: OrphanError) -> Self {
        let detail = chain(&error);
        match error {
            OrphanError::NotHere => {
                Self::new(Code::NotFound, detail).hint("`scrapctl orphan ls` lists orphans")
            }
            OrphanError::InUse => {
                Self::new(Code::Busy, detail).hint("repeat the command when the copy has ended")
            }
            OrphanError::Failed { .. } => Self::internal(&detail),
        }
    }
}
