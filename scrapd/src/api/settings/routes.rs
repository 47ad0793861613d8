//! `/v1/routes` and `/v1/integrations/traefik`: the host names of grains.

use scrap_decide::explain::health::route_views;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::route::RouteView;
use scrap_schema::spec::Cidr;

use crate::api::access::principal::Principal;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::Head;
use crate::api::request::state::Api;
use crate::grains::proxy::{local_addresses, traefik};

/// Lists the host names, each with its certificate and the last response through the proxy.
#[utoipa::path(get, path = "/v1/routes", tag = "grains", operation_id = "list_routes",
    responses((status = 200, description = "Routes by name", body = [RouteView])))]
pub(crate) async fn list(api: Api, principal: Principal, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let grains = input.cluster.grains.values().filter(|it| principal.may_see(&it.labels));
        let mut all: Vec<RouteView> = grains.flat_map(|it| route_views(input, it)).collect();
        all.sort_by(|one, other| one.host.cmp(&other.host));
        Ok(all)
    })
}

/// Returns the routes for the HTTP provider of a Traefik outside of the cluster.
///
/// Every node responds from its own state, also without a leader. The entry points must be `web` and `websecure`.
#[utoipa::path(get, path = "/v1/integrations/traefik", tag = "cluster", operation_id = "traefik_routes",
    params(
        ("resolver" = Option<String>, Query, description = "The certificate resolver of that Traefik. By default the routes have none"),
        ("local" = Option<String>, Query, description = "The networks that can reach names without `public`, separated by commas. The default is the network of this node"),
    ),
    responses((status = 200, description = "The dynamic configuration of Traefik", body = Object)))]
pub(crate) async fn traefik(api: Api, head: Head) -> ApiResult {
    let query = head.query(&["resolver", "local"])?;
    let resolver: Option<Name> = query.parsed("resolver", Code::BadRequest)?;
    let parse = |text: &str| {
        text.parse::<Cidr>().map_err(|error| {
            ApiError::new(Code::BadRequest, format!("`local`: {error}"))
                .hint("write for example local=192.168.1.0/24,fd00::/64")
        })
    };
    let clients = match query.text("local") {
        Some(list) => list.split(',').map(parse).collect::<ApiResult<_>>()?,
        None => local_addresses(&api.daemon.local_node()),
    };
    let certificates = traefik::Certificates::Other(resolver.as_ref());
    Ok(api.json(api.read(|cluster| traefik::document(cluster, &clients, None, certificates))))
}
