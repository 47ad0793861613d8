//! Implements `doctor`: collects the checks of all nodes, and writes the bundle for a bug report.
//!
//! **Never:** put a spec into the bundle. Commands and variables of grains can contain passwords.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use scrap_schema::api::CheckResult::{Failed, Note, Warning};
use scrap_schema::api::{CheckView, NodeChecks, NodeView};
use scrap_schema::problem::Exit;
use serde_json::{Map, Value, json};

use super::{Ctx, exit_status, files, show};
use crate::cli::DoctorArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::doctor::{self, NodeFindings};
use crate::render::text::span;

/// A pool that hangs delays the answer of its node for a minute.
const ANSWER_WITHIN: Duration = Duration::from_secs(75);
/// A difference between clocks that the time of a request does not explain.
const SKEW_MAX_MS: u64 = 5000;
const ON_THE_NODE: &str = "run `scrapd doctor` as root on that machine";

/// Checks all nodes. Returns an error if a check has failed.
pub(super) async fn doctor(ctx: &Ctx, args: &DoctorArgs) -> Result<()> {
    // The checks are needed most while the cluster has no leader.
    let nodes = ctx.client.send_for_json::<Vec<NodeView>>(&get(&["nodes"])).await;
    let nodes = nodes.inspect_err(|failure| {
        if matches!(failure, CommandFailure::Unreachable { .. }) {
            ctx.print
                .note("note: while `scrapd` does not answer, `scrapd doctor` checks its machine");
        }
    })?;
    let found = join_all(nodes.iter().map(|node| check(ctx, node))).await;
    let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
    if args.bundle.as_ref().is_none_or(|file| file.as_os_str() != "-") {
        let grid = |theme| doctor::grid(&found, theme);
        show::one(ctx, &found, |theme| doctor::text(&found, theme), grid)?;
    }
    if let Some(file) = &args.bundle {
        write(ctx, file, &bundle(ctx, &found).await)?;
    }
    exit_status(found.iter().flat_map(|node| &node.checks).any(|check| check.result == Failed))
}

/// Returns a request for what the nodes know, also without a leader.
fn get(path: &[&str]) -> ApiCall {
    ApiCall::get(path).query("stale", true)
}

async fn check(ctx: &Ctx, view: &NodeView) -> Result<NodeFindings> {
    let (node, status) = (view.metadata.name.clone(), &view.status);
    let call = ApiCall::get(&["nodes", node.as_str(), "checks"]).send_at_most_once();
    let answer = ctx.client.send_for_json::<NodeChecks>(&call.with_node_limit(ANSWER_WITHIN)).await;
    let (kernel, mut checks) = match answer {
        Ok(NodeChecks { kernel, time, mut checks }) => {
            checks.extend(skew(time.0.abs_diff(ctx.clock().now.0)));
            (Some(kernel), checks)
        }
        Err(failure) if failure.exit() == Exit::Denied.code() => return Err(failure),
        Err(CommandFailure::Problem { problem, .. }) => {
            (None, vec![Failed.check("daemon", problem.detail, ON_THE_NODE)])
        }
        Err(_) => (None, vec![Failed.check("daemon", "it does not answer", ON_THE_NODE)]),
    };
    checks.extend(of_status(ctx, view).await);
    Ok(NodeFindings { node, version: status.facts.version.clone(), kernel, checks })
}

fn skew(ms: u64) -> Option<CheckView> {
    let message = || format!("it differs by {} from the clock of this machine", span(ms));
    let hint = "synchronise both, for example with `timedatectl set-ntp true`";
    (ms > SKEW_MAX_MS).then(|| Warning.check("clock", message(), hint))
}

/// Returns what the node reports to the leader anyway, which only the leader has.
async fn of_status(ctx: &Ctx, node: &NodeView) -> Vec<CheckView> {
    let call = ApiCall::get(&["nodes", node.metadata.name.as_str()])
        .with_total_limit(super::TABLE_READ_TIMEOUT);
    let current = ctx.client.send_for_json::<NodeView>(&call).await.ok();
    let Some(status) = current.map(|it| it.status).filter(|it| it.usage.is_some()) else {
        let message =
            "other firewalls were not checked, because no leader has a current report of this node";
        return vec![Note.check("network", message, "`scrapctl status` shows why")];
    };
    let manual = "docs/networking.md#other-firewalls-on-the-node";
    let mut checks: Vec<_> =
        status.network.iter().map(|it| Failed.check("network", it, manual)).collect();
    if let Some(interface) = status.facts.network.filter(|_| checks.is_empty()) {
        checks.push(CheckView::ok(
            "network",
            format!("grains use {interface}; no firewall of this node was found to block them"),
        ));
    }
    if let Some(why) = status.runtime {
        checks.push(Failed.check("runtime", format!("it {why}"), "docs/containers.md#packages"));
    }
    if let Some(why) = status.cannot_write_volumes {
        checks.push(Note.check("volumes", why, "use OpenZFS 2.2 or later: docs/volumes.md"));
    }
    checks
}

async fn bundle(ctx: &Ctx, found: &[NodeFindings]) -> Value {
    let mut all = Map::new();
    all.insert("scrapctl".to_owned(), json!(env!("CARGO_PKG_VERSION")));
    all.insert("time".to_owned(), json!(ctx.clock().now));
    all.insert("checks".to_owned(), json!(found));
    for part in ["cluster", "nodes", "grains", "volumes", "targets", "orphans", "events"] {
        let current = ApiCall::get(&[part]).with_total_limit(super::TABLE_READ_TIMEOUT);
        let value = match ctx.client.send_for_json(&current).await {
            Ok(value) => Ok(value),
            Err(_) => ctx.client.send_for_json(&get(&[part])).await,
        };
        all.insert(part.to_owned(), value.map_or_else(|failure| missing(&failure), without_specs));
    }
    let mut logs = Map::new();
    for NodeFindings { node, kernel, .. } in found {
        let call = ApiCall::get(&["nodes", node.as_str(), "logs"]).query("tail", 1000);
        let limit = if kernel.is_some() { ANSWER_WITHIN } else { super::TABLE_READ_TIMEOUT };
        let lines = match ctx.client.send(&call.with_total_limit(limit)).await {
            Ok(log) => String::from_utf8_lossy(&log.body).lines().collect(),
            Err(failure) => missing(&failure),
        };
        logs.insert(node.to_string(), lines);
    }
    all.insert("logs".to_owned(), logs.into());
    all.into()
}

fn missing(failure: &CommandFailure) -> Value {
    json!({"error": failure.to_string()})
}

/// Keeps only the name and the status of each object of a list.
fn without_specs(mut list: Value) -> Value {
    for item in list.as_array_mut().into_iter().flatten().filter(|it| it.get("spec").is_some()) {
        let (name, template) = (item.pointer("/metadata/name"), item.pointer("/spec/template"));
        *item = json!({"name": name, "template": template, "status": item.get("status")});
    }
    list
}

fn write(ctx: &Ctx, file: &Path, bundle: &Value) -> Result<()> {
    if file.as_os_str() == "-" {
        return show::json(ctx, bundle);
    }
    files::write_new(file, &format!("{bundle:#}\n"), 0o600).map_err(|error| {
        let message = format!("cannot write `{}`: {error}", file.display());
        CommandFailure::local_with_hint(message, "name a new file: scrapctl doctor --bundle FILE")
    })?;
    ctx.print.note(&format!(
        "{} has no keys, tokens, secrets or manifests. It has names, addresses, events and the logs of the daemons: read it before you publish it",
        file.display()
    ));
    Ok(())
}
