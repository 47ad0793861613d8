//! Raises the limit for open files of the daemon.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

use crate::config::ApiLimits;

/// Open files that stay available for the node's own databases, streams and programs, whatever number clients use.
const RESERVED_OPEN_FILES: u64 = 4_096;

/// Raises the limit for open files, so that connections leave enough of them for the rest of the node. Most systems
/// allow a daemon only 1024 by default; the systemd unit sets a higher limit.
pub(crate) fn raise_limit(limits: ApiLimits) {
    let listeners =
        u64::try_from(limits.connections + ApiLimits::default().connections).unwrap_or(u64::MAX);
    let required = listeners.saturating_add(RESERVED_OPEN_FILES);
    let open_files = getrlimit(Resource::Nofile);
    if open_files.current.is_none_or(|current| current >= required) {
        return;
    }
    let limit = open_files.maximum.map_or(required, |limit| limit.min(required));
    let set = setrlimit(Resource::Nofile, Rlimit { current: Some(limit), ..open_files });
    if set.is_err() || limit < required {
        warn!(
            required,
            "the limit for open files is too low: many API connections could leave none for the node itself; raise the limit (`ulimit -Hn`), or lower `connections` under `[limits]`"
        );
    }
}
