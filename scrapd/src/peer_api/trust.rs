//! The routes for certificates and the CA key between nodes. A node serves them even while its host backends are not
//! open.

use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use tokio::runtime::Handle;

use super::{Answer, Rejection, calling_node, conflict, reject, unavailable};
use crate::consensus::require_cluster_node;
use crate::peer::certificates::CertificateManager;
use crate::peer::messages::{CertificateRequest, RecoverySlotRequest};
use crate::peer::relocation::move_connection;
use crate::trust::Caller;

/// Limits for the time and the size of a request from a client without a certificate.
const TIMEOUT: Duration = Duration::from_secs(5);
const QUESTION_MAX: usize = 64 << 10;

/// Returns the routes. They read and write files, so their requests move to the runtime that calls this function.
pub fn routes(certificates: CertificateManager) -> Router {
    let cluster_guard = from_fn_with_state(certificates.consensus.clone(), require_cluster_node);
    let with_time_limit = from_fn(limit_time);
    Router::new()
        .route("/peer/authority", get(authority).post(take_authority))
        .route("/peer/recovery-slot", post(recovery_slot))
        .layer(cluster_guard)
        // Also for nodes that were removed: they query their status before they delete their keys.
        .route("/peer/standing", get(membership_status))
        // Also for nodes whose certificate has expired, which cannot authenticate with it.
        .route("/peer/certificate", post(certificate).layer(with_time_limit))
        .layer(DefaultBodyLimit::max(QUESTION_MAX))
        .layer(from_fn_with_state(Handle::current(), move_connection))
        .with_state(certificates)
}

/// Limits the time of a request, so that clients without a certificate cannot keep connections open.
async fn limit_time(request: Request, next: Next) -> Response {
    let answer = tokio::time::timeout(TIMEOUT, next.run(request)).await;
    answer.unwrap_or_else(|_| StatusCode::REQUEST_TIMEOUT.into_response())
}

fn require_signer(certificates: &CertificateManager, caller: Caller) -> Result<(), Rejection> {
    if caller.node().is_some_and(|node| certificates.must_sign(node)) {
        return Ok(());
    }
    tracing::warn!(
        caller = certificates.consensus.describe_caller(caller),
        "rejected a transfer of the CA key: the caller does not sign certificates"
    );
    Err(reject(StatusCode::FORBIDDEN, "only nodes that sign certificates may have the CA key"))
}

/// Returns the CA key to a node that must be able to sign certificates.
async fn authority(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
) -> Answer {
    require_signer(&certificates, caller)?;
    Ok(Json(certificates.files.authority_key().map_err(unavailable)?).into_response())
}

/// Accepts the CA key from a node that can sign certificates, before this node becomes a voter.
async fn take_authority(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
    Json(key): Json<String>,
) -> Answer {
    require_signer(&certificates, caller)?;
    certificates.files.keep_authority(&key).map_err(conflict)?;
    Ok(Json(()).into_response())
}

/// Encrypts the disk key of any member. The result reveals nothing about the recovery key.
async fn recovery_slot(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
    Json(request): Json<RecoverySlotRequest>,
) -> Answer {
    calling_node(caller, "request this")?;
    Ok(Json(certificates.create_recovery_slot(&request).map_err(conflict)?).into_response())
}

/// Returns the membership status to any node that has a certificate of this cluster, even if it was removed.
async fn membership_status(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
) -> Answer {
    let node = calling_node(caller, "request this")?;
    Ok(Json(certificates.membership_status(node).map_err(unavailable)?).into_response())
}

async fn certificate(
    State(certificates): State<CertificateManager>,
    Json(request): Json<CertificateRequest>,
) -> Answer {
    let renewed = certificates.renew_for_member(&request);
    Ok(Json(renewed.map_err(|why| reject(StatusCode::FORBIDDEN, why))?).into_response())
}
