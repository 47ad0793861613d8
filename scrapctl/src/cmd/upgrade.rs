//! Handles clusters in which some nodes run an older version than this program.

use std::time::Duration;

use scrap_schema::api::{NodeView, QuorumView, is_older, missing_upgrades};
use scrap_schema::id::Name;
use scrap_schema::problem::{Code, Problem};

use super::Ctx;
use crate::client::call::ApiCall;
use crate::failure::CommandFailure;

/// Time limit for the request for the versions.
const LIMIT: Duration = Duration::from_secs(5);
/// How a node describes an endpoint that it does not have.
const NO_ENDPOINT: &str = "the API has no endpoint `/v1/";
/// How a node describes a key of a manifest that it does not support.
const NO_KEY: &str = "there is no key `";

/// Completes the response of an older node, which lists no functions of later versions.
pub(super) fn add_missing_upgrades(view: &mut QuorumView) {
    let versions =
        view.members.iter().filter_map(|it| Some((it.name.clone(), it.version.clone()?)));
    let mut unknown = missing_upgrades(versions.collect());
    unknown.retain(|upgrade| view.upgrades.iter().all(|known| known.version != upgrade.version));
    view.upgrades.extend(unknown);
}

/// If a node has rejected a request that its version does not support, names the nodes that need an upgrade.
pub(super) async fn name_outdated_nodes(ctx: &Ctx, mut failure: CommandFailure) -> CommandFailure {
    if let CommandFailure::Problem { problem, .. } = &mut failure
        && is_unsupported(problem)
    {
        let own = env!("CARGO_PKG_VERSION");
        let versions = versions(ctx).await;
        let outdated = versions.iter().filter(|(_, version)| is_older(version, own));
        let outdated: Vec<&str> = outdated.map(|(name, _)| name.as_str()).collect();
        if !outdated.is_empty() {
            if matches!(problem.code, Code::NotFound | Code::MethodNotAllowed) {
                problem.detail =
                    "a node runs an older version that does not support this".to_owned();
            }
            let nodes = outdated.join(", ");
            problem.hint = Some(format!("this needs scrapd {own} or newer: upgrade it on {nodes}"));
        }
    }
    failure
}

/// Returns whether a node does not know an endpoint, a method or a key that this program uses.
fn is_unsupported(problem: &Problem) -> bool {
    let is_unknown_key = problem.errors.iter().any(|error| error.detail.starts_with(NO_KEY));
    matches!(problem.code, Code::MethodNotAllowed | Code::UnknownField)
        || problem.code == Code::BadManifest && is_unknown_key
        || problem.code == Code::NotFound && problem.detail.starts_with(NO_ENDPOINT)
}

/// Returns the name and the version of each node. Empty if no node answers.
async fn versions(ctx: &Ctx) -> Vec<(Name, String)> {
    let call = ApiCall::get(&["nodes"]).query("stale", true).with_total_limit(LIMIT);
    let nodes: Vec<NodeView> = ctx.client.send_for_json(&call).await.unwrap_or_default();
    nodes.into_iter().map(|node| (node.metadata.name, node.status.facts.version)).collect()
}
