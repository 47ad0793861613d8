//! Implements `audit`: prints the audit log or verifies its hash chain.

use scrap_schema::api::AuditView;
use scrap_schema::audit::first_broken_entry;

use super::event::{begin, keep_newest};
use super::{Ctx, show};
use crate::cli::AuditArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::audit;

/// Default number of entries.
const LIMIT: u32 = 50;

/// Runs `audit`.
pub(crate) async fn audit(ctx: &Ctx, args: &AuditArgs) -> Result<()> {
    if args.verify {
        return verify(ctx).await;
    }
    let (index, time) = begin(ctx, args.since.as_ref())?;
    let limit = if time.is_some() { u32::MAX } else { args.limit.unwrap_or(LIMIT) };
    let call = ApiCall::get(&["audit"]).query("limit", limit).query_if("since", index);
    let mut view: AuditView = ctx.read(call).await?;
    if let Some(time) = time {
        view.entries.retain(|entry| entry.at >= time);
        keep_newest(&mut view.entries, args.limit);
    }
    let clock = ctx.clock();
    let grid = |theme| audit::grid(&view.entries, &clock, theme);
    show::list(ctx, &view.entries, grid, &args.list, "the audit log is empty")
}

async fn verify(ctx: &Ctx) -> Result<()> {
    let view: AuditView = ctx.read(ApiCall::get(&["audit"]).query("limit", u32::MAX)).await?;
    if let Some(entry) = first_broken_entry(&view.entries) {
        return Err(CommandFailure::local_with_hint(
            format!(
                "hash chain broken at entry {}.{} of {}: the audit log was modified",
                entry.index, entry.place, entry.at
            ),
            "compare with other nodes: scrapctl --server NODE --stale audit --verify",
        ));
    }
    // Refusals have a hash chain of their own: unauthenticated clients can cause them, and they are deleted earlier.
    let newest = |refused: bool| {
        let mut entries = view.entries.iter().rev();
        let found = entries.find(|entry| entry.refused.is_some() == refused);
        found.map_or("none", |entry| entry.chain.as_str())
    };
    let (count, done, refused) = (view.entries.len(), newest(false), newest(true));
    ctx.print.out(&format!(
        "{count} entries, the hash chain is intact\nhash of the last executed request: {done}\nhash of the last refused request:  {refused}\n"
    ))
}
