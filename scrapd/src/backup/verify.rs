//! Compares the data on a target with their checksums, and tests whether an append-only server refuses deletions. Never
//! repairs or deletes a backup.

use std::time::Duration;

use scrap_host::backup::TargetErrorKind;
use scrap_schema::backup::BackupError;
use scrap_schema::command::JobResult;
use scrap_schema::id::Name;
use tokio_util::sync::CancellationToken;

use super::access::OpenTarget;
use super::hints::explain;
use super::locks::despite_stale_locks;
use crate::local::LocalNode;

/// Interval in which a scrub checks whether other work waits for its target.
const YIELD_CHECK: Duration = Duration::from_secs(10);

/// Verifies one part of a target, or all of it. Returns `None` if the job is cancelled.
pub(super) async fn verify(
    local: &LocalNode,
    name: &Name,
    part: Option<u32>,
    cancel: &CancellationToken,
) -> Result<Option<JobResult>, BackupError> {
    // A scrub takes hours, so it is interrupted for users who read files, and then continues.
    while !cancel.is_cancelled() {
        let open = OpenTarget::open(local, name, false).await?;
        let tests_server = open.spec.relies_on_append_only();
        let find_damage = || async {
            match open.target.verify(part, !open.spec.read_only).await {
                Ok(()) => Ok((None, tests_server && open.target.permits_deletion().await?)),
                Err(error) if error.kind == TargetErrorKind::Damaged => Ok((Some(error), false)),
                Err(error) => Err(error),
            }
        };
        let is_wanted = async {
            loop {
                tokio::time::sleep(YIELD_CHECK).await;
                if open.is_wanted() {
                    return;
                }
            }
        };
        let result = tokio::select! {
            result = despite_stale_locks(local, &open, find_damage) => result.map(Some),
            () = is_wanted => Ok(None),
            () = cancel.cancelled() => Ok(None),
        };
        let spec = open.spec.clone();
        if let Some((damage, erasable)) = open.close(result).await? {
            let damage = damage.map(|error| explain(name, &spec, error));
            return Ok(Some(JobResult::Verified { damage, erasable }));
        }
    }
    Ok(None)
}
