//! `/v1/grains/{name}/tunnel`: the file for the VPS of a grain.

use axum::Json;
use scrap_decide::state::rules::series_id;
use scrap_decide::state::tunnels::tunnels_to;
use scrap_host::net::tunnel::vps_file;
use scrap_schema::problem::Code;
use scrap_schema::tunnel::TunnelFile;

use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Named};
use crate::api::request::state::{Api, find_grain};
use crate::backup::access::recovery_key;
use crate::grains::tunnels::rules_of;
use crate::trust::TunnelKey;

/// Returns the file for `wg-quick` on the VPS of a grain. It has the private key of the VPS, so the audit log records
/// each request.
#[utoipa::path(get, path = "/v1/grains/{name}/tunnel", operation_id = "get_tunnel_file", tag = "grains",
    responses((status = 200, description = "The file, for all grains with the same endpoint", body = TunnelFile)))]
pub(crate) async fn file(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let root = recovery_key(&api.daemon.certificates)?;
    let root =
        root.ok_or_else(|| ApiError::unavailable("the leader does not have the CA key yet"))?;
    let (endpoint, text) = api.read(|cluster| {
        let grain = find_grain(cluster, &name)?;
        let Some(endpoint) = grain.program().tunnel.as_ref().map(|it| &it.endpoint) else {
            return Err(ApiError::new(Code::NotFound, format!("{} has no tunnel", grain.title()))
                .hint(format!("add `tunnel: {{endpoint: VPS, ports: [PORT]}}` to its spec: scrapctl edit grain {}", grain.name)));
        };
        let peers = tunnels_to(cluster, endpoint).map(|(it, tunnel)| {
            (&it.name, TunnelKey::of_grain(&root, endpoint, series_id(it)).public(), rules_of(it, tunnel))
        });
        let key = TunnelKey::of_vps(&root, endpoint).reveal();
        Ok((endpoint.clone(), vps_file(endpoint, &key, &peers.collect::<Vec<_>>())))
    })?;
    api.audit(&request.principal.who, &format!("read the key of the VPS {endpoint}"));
    Ok(no_store(Json(TunnelFile { text })))
}
