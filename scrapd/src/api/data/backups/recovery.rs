//! `/v1/recovery-key` and `/v1/recover`: the key for the backups of this cluster, and the recovery of a lost one.

use scrap_schema::api::{RecoverBody, RecoverPoolsBody, RecoveryKeyBody, RecoveryView};
use scrap_schema::command::BackupCommand;
use scrap_schema::strict::Validate as _;

use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::ApiRequest;
use crate::api::request::state::Api;
use crate::backup::access::recovery_key;
use crate::backup::recover;
use crate::logging::chain;
use crate::trust::RecoveryKey;

fn no_ca_key() -> ApiError {
    ApiError::unavailable("the leader does not have the CA key yet")
}

/// Returns the recovery key. The audit log records each request.
#[utoipa::path(get, path = "/v1/recovery-key", operation_id = "get_recovery_key", tag = "backups",
    responses((status = 200, description = "The key", body = RecoveryKeyBody)))]
pub(crate) async fn get_key(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let key = recovery_key(&api.daemon.certificates)?.ok_or_else(no_ca_key)?;
    api.audit(&request.principal.who, "read the recovery key");
    Ok(api.json(RecoveryKeyBody { key: key.reveal() }))
}

/// Replaces the recovery key by that of an earlier cluster, so that this one can open its targets. Targets that were
/// created with the current key cannot be opened any more.
#[utoipa::path(put, path = "/v1/recovery-key", operation_id = "put_recovery_key", tag = "backups",
    request_body = RecoveryKeyBody,
    responses((status = 204, description = "It was replaced")))]
pub(crate) async fn put_key(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: RecoveryKeyBody = request.json()?;
    let key = body.key.parse::<RecoveryKey>();
    let key = key.map_err(|error| ApiError::invalid("/key", &error.to_string()))?;
    let failed = |error| ApiError::internal(chain(&error));
    let cipher = api.daemon.certificates.files.sealer().map_err(failed)?.ok_or_else(no_ca_key)?;
    let sealed = key.seal(&cipher).map_err(failed)?;
    api.propose_and_confirm(&request, BackupCommand::SetRecoveryKey { sealed }.into()).await
}

/// Creates the objects of a lost cluster from one of its targets, and begins to restore its grains. The node that
/// receives the request reads the target, and must be a voter.
#[utoipa::path(post, path = "/v1/recover/target", operation_id = "recover_from_target", tag = "backups",
    request_body = RecoverBody,
    responses((status = 200, description = "What is recovered, and what is missing", body = RecoveryView)))]
pub(crate) async fn from_target(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let mut body: RecoverBody = request.json()?;
    let is_local =
        body.target.restic.as_ref().is_some_and(|it| it.repository.starts_with('/') && !it.shared);
    if is_local || body.target.removable.is_some() || body.target.node.is_some() {
        body.target.node = Some(api.node_name());
    }
    let faults = body.target.validate();
    if !faults.is_empty() {
        return Err(bad_manifest(faults));
    }
    let (local, by) = (api.daemon.local_node(), request.principal.who.clone());
    // In its own task, so that the target is also closed if the client disconnects.
    let recovery = tokio::spawn(async move { recover::from_target(&local, &by, body).await });
    Ok(api.json(recovery.await??))
}

/// Creates a grain for each dataset that an earlier cluster has left on the nodes.
#[utoipa::path(post, path = "/v1/recover/pools", operation_id = "recover_from_pools", tag = "backups",
    request_body(content = RecoverPoolsBody, description = "May be left out"),
    responses((status = 200, description = "What is recovered, and what is missing", body = RecoveryView)))]
pub(crate) async fn from_pools(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let RecoverPoolsBody { dry_run } = request.json_or_default()?;
    let view =
        recover::from_pools(&api.daemon.local_node(), &request.principal.who, dry_run).await?;
    Ok(api.json(view))
}
