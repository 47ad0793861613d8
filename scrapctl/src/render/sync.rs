//! Formats the synchronous replication of policies and grains.

use scrap_schema::api::{CopyView, GrainStatus, SyncStatus, SyncView};
use scrap_schema::spec::Replicate;

use super::text::{LocalClock, clean, count, span};

/// Returns whether a copy is the synchronous one.
pub(super) fn is_copy(status: &GrainStatus, copy: &CopyView) -> bool {
    status.sync.as_ref().is_some_and(|sync| sync.copy.as_ref() == Some(&copy.node))
}

/// Describes the state of a grain.
pub(super) fn state(view: &SyncView, clock: &LocalClock) -> String {
    let since = view.since.map(|since| clock.format_time(since)).unwrap_or_default();
    let why = clean(view.why.as_deref().unwrap_or_default());
    match view.state {
        SyncStatus::Starting => "starting: answers wait for the first copy".to_owned(),
        SyncStatus::Active if let Some(waited) = view.waiting_ms => {
            format!(
                "active; answers have waited for {}, because a transfer takes long",
                span(waited)
            )
        }
        SyncStatus::Active if view.rounds_per_minute == 0 => {
            "active; no answer has waited in the last minute".to_owned()
        }
        SyncStatus::Active => format!(
            "active; {} in the last minute, which added about {} ms to an answer",
            count(view.rounds_per_minute, "round"),
            view.delay_ms
        ),
        SyncStatus::Suspended => {
            format!("suspended since {since}, a failover can lose acknowledged writes: {why}")
        }
        SyncStatus::Silent => format!("silent since {since}, answers wait for a copy: {why}"),
    }
}

/// Describes a policy with `mode: sync`.
pub(super) fn policy(replicate: &Replicate) -> String {
    match replicate.continues_without_copy() {
        true => format!(
            "answers wait for a copy; without one, the grain continues after {}",
            replicate.sync_timeout().rounded()
        ),
        false => "answers wait for a copy; without one, the grain stays silent".to_owned(),
    }
}
