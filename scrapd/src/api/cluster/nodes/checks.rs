//! `/v1/nodes/{name}/checks`: what a node finds out about its machine, also without a leader.

use axum::extract::Request;
use futures_util::future::join_all;
use scrap_decide::explain::health::target_status;
use scrap_host::os::{checks, clock};
use scrap_schema::api::{CheckResult, CheckView, NodeChecks};
use scrap_schema::codes::FindingCode;

use super::find_node_id;
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_node};

/// Checks ZFS, programs, cgroups, clock and watchdog of a node, and its connections to the other nodes.
#[utoipa::path(get, path = "/v1/nodes/{name}/checks", tag = "nodes",
    responses((status = 200, description = "The results", body = NodeChecks)))]
pub(crate) async fn node_checks(api: Api, Named(name): Named, request: Request) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    route_to_node(&api, find_node_id(&api, &name)?, request).await?;
    let (mut checks, ports) = tokio::join!(checks::of_machine(&api.daemon.host_needs), ports(&api));
    checks.extend(ports.into_iter().chain(targets(&api)));
    Ok(api.json(NodeChecks { kernel: checks::kernel(), time: clock::wall(), checks }))
}

/// Returns a warning for each backup target on a disk of this node.
fn targets(api: &Api) -> Vec<CheckView> {
    let notices = api.with_view_input(|input| {
        let targets = input.cluster.targets.iter();
        let here = targets.filter(|(_, target)| target.on_disk_of == Some(api.daemon.me));
        here.flat_map(|(name, it)| target_status(input, name, it).notices).collect::<Vec<_>>()
    });
    let own = notices.into_iter().filter(|it| it.code == FindingCode::TargetOnOwnDisk);
    own.map(|it| CheckResult::Warning.check("backups", it.message, it.hint.unwrap_or_default()))
        .collect()
}

async fn ports(api: &Api) -> Vec<CheckView> {
    let others: Vec<_> = api.read(|cluster| {
        let others = cluster.nodes.values().filter(|node| node.id != api.daemon.me);
        let addresses = others.map(|it| [&it.addresses.api, &it.addresses.peer].map(|to| (it, to)));
        addresses.flatten().map(|(node, to)| (node.name.clone(), to.clone())).collect()
    });
    let attempts = others.iter().map(|(node, address)| async move {
        let error = checks::connect(address).await.err()?;
        Some(CheckResult::Failed.check(
            "ports",
            format!("cannot connect to {address} of node {node}: {error}"),
            format!("if `scrapd` runs on {node}, open this port in its firewall: docs/firewall.md"),
        ))
    });
    let failed: Vec<_> = join_all(attempts).await.into_iter().flatten().collect();
    match failed.is_empty() && !others.is_empty() {
        true => vec![CheckView::ok("ports", "it reaches the TCP ports of all other nodes")],
        false => failed,
    }
}
