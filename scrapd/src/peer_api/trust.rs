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

use super::refusal;
use crate::consensus::require_cluster_node;
use crate::logging::chain;
use crate::peer::certificates::CertificateManager;
use crate::peer::messages::CertificateRequest;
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

fn reject_caller(certificates: &CertificateManager, caller: Caller) -> Response {
    tracing::warn!(
        caller = certificates.consensus.describe_caller(caller),
        "rejected a transfer of the CA key: the caller does not sign certificates"
    );
    refusal(
        StatusCode::FORBIDDEN,
        "only nodes that sign certificates may have the CA key".to_owned(),
    )
}

/// Returns the CA key to a node that must be able to sign certificates.
async fn authority(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
) -> Response {
    if !caller.node().is_some_and(|node| certificates.must_sign(node)) {
        return reject_caller(&certificates, caller);
    }
    match certificates.files.authority_key() {
        Ok(key) => Json(key).into_response(),
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, chain(&error)),
    }
}

/// Accepts the CA key from a node that can sign certificates, before this node becomes a voter.
async fn take_authority(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
    Json(key): Json<String>,
) -> Response {
    if !caller.node().is_some_and(|node| certificates.must_sign(node)) {
        return reject_caller(&certificates, caller);
    }
    match certificates.files.keep_authority(&key) {
        Ok(()) => Json(()).into_response(),
        Err(error) => refusal(StatusCode::CONFLICT, chain(&error)),
    }
}

/// Returns the membership status to any node that has a certificate of this cluster, even if it was removed.
async fn membership_status(
    State(certificates): State<CertificateManager>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let Some(node) = caller.node() else {
        return refusal(StatusCode::UNAUTHORIZED, "only nodes may request this".to_owned());
    };
    match certificates.membership_status(node) {
        Ok(standing) => Json(standing).into_response(),
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, chain(&error)),
    }
}

async fn certificate(
    State(certificates): State<CertificateManager>,
    Json(request): Json<CertificateRequest>,
) -> Response {
    match certificates.renew_for_member(&request) {
        Ok(certificate) => Json(certificate).into_response(),
        Err(why) => refusal(StatusCode::FORBIDDEN, why),
    }
}
