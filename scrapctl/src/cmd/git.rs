//! Implements `cluster follow` and `cluster unfollow`.
//!
//! **Invariant:** a run keeps no state on its machine, so any other machine can continue after it was killed.

use scrap_schema::api::{ApiInfo, ClusterView, GitReport};

use super::{Ctx, exit_status};
use crate::cli::FollowArgs;
use crate::client::call::ApiCall;
use crate::failure::Result;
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
