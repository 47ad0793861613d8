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
/// How each version describes an endpoint that it does not have.
const NO_ENDPOINT: [&str; 2] = ["there is nothing at `/v1/", "the API has no endpoint `/v1/"];
/// How all versions describe a key of a manifest that they do not know.
const NO_KEY: &str = "there is no key `";

/// Completes the answer of an older node. It knows no functions of later versions, and version 0.1.0 does not return
/// the versions of the nodes.
pub(super) async fn add_versions(ctx: &Ctx, view: &mut QuorumView) {
    if view.members.iter().any(|member| member.version.is_none()) {
        let versions = versions(ctx).await;
        for member in &mut view.members {
            let found = versions.iter().find(|(name, _)| *name == member.name);
            member.version = found.map(|(_, version)| version.clone());
        }
    }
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
        || problem.code == Code::NotFound
            && NO_ENDPOINT.iter().any(|text| problem.detail.starts_with(text))
}

/// Returns the name and the version of each node. Empty if no node answers.
async fn versions(ctx: &Ctx) -> Vec<(Name, String)> {
    let call = ApiCall::get(&["nodes"]).query("stale", true).with_total_limit(LIMIT);
    let nodes: Vec<NodeView> = ctx.client.send_for_json(&call).await.unwrap_or_default();
    nodes.into_iter().map(|node| (node.metadata.name, node.status.facts.version)).collect()
}
