//! The routes for work on backups and for the recovery of a cluster.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::may_open_target;
use scrap_host::backup::{RepositoryLock, is_lock_owner_gone};
use scrap_schema::id::Name;

use super::{authorize, refusal};
use crate::backup;
use crate::local::LocalNode;
use crate::logging::chain;
use crate::trust::Caller;

/// Returns the secrets of a target to a node that works on it.
pub(super) async fn target_keys(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path((target, applied)): Path<(Name, u64)>,
) -> Response {
    let accepts = |cluster: &Cluster, node| may_open_target(cluster, node, &target);
    if let Err(response) =
        authorize(&local, caller, applied, accepts, "the secrets of a target").await
    {
        return *response;
    }
    match backup::access::decrypt_keys(&local.certificates, &target) {
        Ok(Some(keys)) => Json(keys).into_response(),
        Ok(None) => refusal(StatusCode::CONFLICT, "this node does not have the CA key".to_owned()),
        Err(error) => refusal(StatusCode::CONFLICT, error.to_string()),
    }
}

pub(super) async fn lock_owner(Json(lock): Json<RepositoryLock>) -> Response {
    Json(is_lock_owner_gone(&lock)).into_response()
}

pub(super) async fn found_datasets(State(local): State<Arc<LocalNode>>) -> Response {
    match backup::found_datasets(&local).await {
        Ok(found) => Json(found).into_response(),
        Err(error) => refusal(StatusCode::CONFLICT, chain(&error)),
    }
}
