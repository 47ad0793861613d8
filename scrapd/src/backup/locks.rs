//! Removes the locks of a repository, but only if their owners are verified to be gone. The age of a lock proves nothing.

use scrap_host::backup::{RepositoryLock, TargetError, TargetErrorKind, is_lock_owner_gone};
use scrap_schema::backup::BackupError;

use super::access::OpenTarget;
use crate::local::LocalNode;

/// Runs work on a target. If stale locks prevent it, removes them and runs it again.
pub(super) async fn despite_stale_locks<T, F: Future<Output = Result<T, TargetError>>>(
    local: &LocalNode,
    open: &OpenTarget,
    work: impl Fn() -> F,
) -> Result<T, BackupError> {
    let explain = |error| open.explain(error);
    match work().await {
        Err(error) if error.kind == TargetErrorKind::Locked => (),
        result => return result.map_err(explain),
    }
    let locks = open.target.locks().await.map_err(explain)?;
    for lock @ RepositoryLock { hostname, pid, time } in &locks {
        if !is_gone(local, lock).await {
            let what = format!(
                "the repository is locked by process {pid} on {hostname}, which last renewed its lock at {time}"
            );
            return Err(explain(TargetError { kind: TargetErrorKind::Locked, what }));
        }
    }
    // restic can only remove all locks at once, and another program can have begun during the checks.
    if !locks.is_empty() && open.target.locks().await.map_err(explain)? == locks {
        open.target.remove_locks().await.map_err(explain)?;
        tracing::info!(target = %open.name, ?locks, "removed locks whose processes have ended");
    }
    work().await.map_err(explain)
}

/// Returns whether a node with the host name of a lock confirms that its process has ended, and none contradicts.
async fn is_gone(local: &LocalNode, lock: &RepositoryLock) -> bool {
    let others = local.other_online_nodes();
    let mut answers = Vec::from_iter(is_lock_owner_gone(lock));
    for node in others {
        match local.peers.is_lock_owner_gone(node, lock).await {
            Ok(answer) => answers.extend(answer),
            Err(_) => return false,
        }
    }
    !answers.is_empty() && answers.into_iter().all(|is_gone| is_gone)
}
