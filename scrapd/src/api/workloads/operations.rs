//! `/v1/operations`: lists, shows and cancels operations.

use std::cmp::Reverse;

use scrap_schema::access::Role;
use scrap_schema::api::OperationView;
use scrap_schema::command::Command;
use scrap_schema::id::OperationId;
use scrap_schema::operation::{OperationState, Work};

use crate::api::access::principal::Principal;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{Head, Named, wait};
use crate::api::request::state::{Api, json_response};
use crate::api::server::stream_guard::StreamGuard;
use crate::api::view;

/// Lists operations, newest first.
#[utoipa::path(get, path = "/v1/operations", operation_id = "list_operations", tag = "operations",
    params(
        ("state" = Option<OperationState>, Query, description = "Only operations in this state"),
        ("limit" = Option<u64>, Query, description = "Maximum number; 100 by default"),
    ),
    responses((status = 200, description = "Newest first", body = [OperationView])))]
pub(crate) async fn list(api: Api, principal: Principal, head: Head) -> ApiResult {
    let query = head.query(&["state", "limit", "stale"])?;
    let words = ["running", "succeeded", "failed", "cancelled"];
    let state: Option<OperationState> = query.one_of("state", &words)?;
    let limit = query.limit()?;
    api.respond(|input| {
        let all = input.cluster.operations.values();
        let all = all.filter(|it| principal.may_see_id(input.cluster, it.work.grain()));
        let mut found: Vec<_> =
            all.filter(|operation| state.is_none_or(|state| operation.state == state)).collect();
        found.sort_by_key(|operation| Reverse((operation.created_index, operation.id)));
        let newest = found.into_iter().take(limit);
        Ok(newest.map(|operation| view::operation(input, operation)).collect::<Vec<_>>())
    })
}

/// Returns an operation. With `wait`, the response is sent when the operation has ended or the time is up.
#[utoipa::path(get, path = "/v1/operations/{id}", operation_id = "get_operation", tag = "operations",
    params(("wait" = Option<String>, Query, description = "Maximum time to wait until it ends: `30s`")),
    responses((status = 200, description = "The operation", body = OperationView)))]
pub(crate) async fn get(
    api: Api,
    principal: Principal,
    Named(id): Named,
    closing: StreamGuard,
    head: Head,
) -> ApiResult {
    let query = head.query(&["wait", "stale"])?;
    let wait = wait(&head.headers, &query)?;
    let id: OperationId = id.parse()?;
    check_visible(&api, &principal, id)?;
    let (index, view) = api.operation_after(id, wait, &closing).await?;
    Ok(json_response(index, view))
}

/// Checks that the client may see an operation. Clients that are limited to some grains see only operations on these.
fn check_visible(api: &Api, principal: &Principal, id: OperationId) -> ApiResult<()> {
    let seen = api.read(|cluster| {
        let grain = cluster.operations.get(&id).and_then(|operation| operation.work.grain());
        principal.may_see_id(cluster, grain)
    });
    seen.then_some(()).ok_or_else(|| ApiError::not_found("operation", id))
}

/// Requests that an operation is cancelled and undone.
#[utoipa::path(delete, path = "/v1/operations/{id}", tag = "operations",
    responses((status = 202, description = "The operation, which is being undone", body = OperationView)))]
pub(crate) async fn cancel(api: Api, Named(id): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    request.expect_no_body()?;
    request.validate_wait()?;
    let operation: OperationId = id.parse()?;
    check_visible(&api, &request.principal, operation)?;
    let drains = api.read(|cluster| {
        let known = cluster.operations.get(&operation);
        known.is_some_and(|known| matches!(known.work, Work::Drain { .. }))
    });
    if drains {
        // Cancelling a drain requires the same role as starting it.
        request.principal.authorize(Role::Admin)?;
    }
    api.propose(&request, Command::CancelOperation { operation }).await?;
    request.respond(&api, operation).await
}
