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

use super::{Answer, authorize, conflict, reject};
use crate::backup;
use crate::local::LocalNode;
use crate::trust::Caller;

/// Returns the secrets of a target to a node that works on it.
pub(super) async fn target_keys(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path((target, applied)): Path<(Name, u64)>,
) -> Answer {
    let accepts = |cluster: &Cluster, node| may_open_target(cluster, node, &target);
    authorize(&local, caller, applied, accepts, "the secrets of a target").await?;
    match backup::access::decrypt_keys(&local.certificates, &target) {
        Ok(Some(keys)) => Ok(Json(keys).into_response()),
        Ok(None) => Err(reject(StatusCode::CONFLICT, "this node does not have the CA key")),
        Err(error) => Err(reject(StatusCode::CONFLICT, error)),
    }
}

pub(super) async fn lock_owner(Json(lock): Json<RepositoryLock>) -> Response {
    Json(is_lock_owner_gone(&lock)).into_response()
}

pub(super) async fn found_datasets(State(local): State<Arc<LocalNode>>) -> Answer {
    Ok(Json(backup::found_datasets(&local).await.map_err(conflict)?).into_response())
}
