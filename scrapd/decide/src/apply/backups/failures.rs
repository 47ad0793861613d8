//! Failed attempts with their pauses, and the refusals of requests about targets and backups.

use scrap_schema::backup::{BackupError, BackupFailure};
use scrap_schema::id::Name;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::state::refusal::Refusal;

/// The first and the longest pause after a failed backup or maintenance. It doubles with each attempt.
pub(super) const RETRY: (Span, Span) = (Span::from_secs(60), Span::from_secs(3600));
/// The same for a restore test or a verification, which read much data.
pub(super) const READ_RETRY: (Span, Span) = (Span::from_secs(3600), Span::from_secs(24 * 3600));

/// Counts a failed attempt. Returns whether it is the first one, which gets an event.
pub(super) fn count_failure(
    failure: &mut Option<BackupFailure>,
    error: &BackupError,
    at: Timestamp,
    (first, longest): (Span, Span),
) -> bool {
    let (since, before) = failure.as_ref().map_or((at, 0), |it| (it.since, it.attempts));
    let pause = Span::from_ms(first.ms().saturating_mul(2_u64.saturating_pow(before))).min(longest);
    let (error, attempts) = (error.clone(), before.saturating_add(1));
    *failure = Some(BackupFailure { error, since, attempts, retry_at: at + pause });
    before == 0
}

/// Returns the refusal of a change that a setting of a target forbids.
pub(super) fn protected(target: &Name, setting: &str) -> Refusal {
    Refusal::Impossible {
        why: format!("target {target} has `{setting}: true`"),
        hint: format!(
            "if this cluster may change its backups, remove that: scrapctl edit target {target}"
        ),
    }
}
