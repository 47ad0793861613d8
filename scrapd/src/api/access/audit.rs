//! `/v1/audit`: the audit log of changes, rejected requests and sessions inside grains.

use scrap_schema::api::AuditView;
use scrap_schema::audit::AuditEntry;

use crate::api::request::error::ApiResult;
use crate::api::request::input::Head;
use crate::api::request::state::{Api, json_response};

/// Returns the audit log: changes, rejected requests and sessions inside grains. Each entry contains a hash of the previous one.
#[utoipa::path(get, path = "/v1/audit", tag = "audit",
    params(
        ("since" = Option<u64>, Query, description = "Only entries after this log index. Without it, the newest entries"),
        ("limit" = Option<u64>, Query, description = "Maximum number; 100 by default"),
    ),
    responses((status = 200, description = "Oldest first", body = AuditView)))]
pub(crate) async fn audit(api: Api, head: Head) -> ApiResult {
    let query = head.query(&["since", "limit", "stale"])?;
    let since = query.number("since")?;
    let limit = query.limit()?;
    Ok(api.read(|cluster| {
        let from = since.map_or(0, |since| since.saturating_add(1));
        let mut entries: Vec<AuditEntry> = Vec::new();
        for kind in cluster.audit.values() {
            let all = kind.range((from, 0)..).map(|(_, entry)| entry.as_ref().clone());
            match since {
                Some(_) => entries.extend(all.take(limit)),
                None => entries.extend(all.rev().take(limit)),
            }
        }
        entries.sort_by_key(|entry| (entry.index, entry.place));
        match since {
            Some(_) => entries.truncate(limit),
            None => drop(entries.drain(..entries.len().saturating_sub(limit))),
        }
        let stored = cluster.audit.values().map(|kind| kind.len() as u64).sum();
        json_response(cluster.index, AuditView { entries, kept: stored })
    }))
}
