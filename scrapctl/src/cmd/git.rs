//! Implements `cluster follow` and `cluster unfollow`.
//!
//! **Invariant:** a run keeps no state on its machine, so any other machine can continue after it was killed.

use scrap_schema::api::{ApiInfo, ClusterView, GitReport};
use scrap_schema::version::DaemonVersion;

use super::{Ctx, app, exit_status};
use crate::cli::FollowArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

mod checkout;
mod commit;

const ROUTE: &[&str] = &["cluster", "git"];

/// Applies the newest commit of a branch, unless the cluster has its result already.
pub(super) async fn follow(ctx: &Ctx, args: &FollowArgs) -> Result<()> {
    let note_if_verbose = |text: &str| {
        if ctx.settings.verbose {
            ctx.print.note(text);
        }
    };
    let node: ApiInfo = ctx.client.get(&[]).await?;
    let cluster: ClusterView = ctx.client.get(&["cluster"]).await?;
    if ctx.settings.pass.is_none() && cluster.leader != Some(node.node) {
        note_if_verbose("this node is not the leader, so it fetches nothing");
        return Ok(());
    }
    if app::has_older_nodes(ctx, DaemonVersion::V0_1_7).await? {
        let message = "cannot follow a branch: a node is older than version 0.1.7";
        return Err(CommandFailure::local_with_hint(
            message,
            "upgrade the nodes that `scrapctl cluster` names",
        ));
    }
    let mut report: GitReport = ctx.client.get(ROUTE).await?;
    let options = commit::hash(&(&args.file, args.prune));
    let has_new_options = report.hashes.get("options") != Some(&options);
    let is_due = checkout::newest(args).await? != report.commit || report.retry || has_new_options;
    if is_due {
        report = commit::apply(ctx, args, &checkout::Checkout::fetch(args).await?, report).await?;
        report.hashes.insert("options".to_owned(), options);
    }
    ctx.client.send(&ApiCall::put(ROUTE).json(&report)).await?;
    if !is_due {
        note_if_verbose(&clean(&report.summary()));
        return Ok(());
    }
    report.notes.iter().for_each(|note| ctx.print.note(&format!("note: {}", clean(note))));
    ctx.print.note(&clean(&report.summary()));
    exit_status(!report.failed.is_empty() || !report.undone.is_empty())
}

/// Removes the last result from the cluster.
pub(super) async fn unfollow(ctx: &Ctx) -> Result<()> {
    ctx.client.send(&ApiCall::delete(ROUTE, None)).await?;
    ctx.print.note("the cluster follows no branch unless scrap-git.timer still runs on a voter");
    Ok(())
}
