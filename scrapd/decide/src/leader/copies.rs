//! Decides which nodes keep the copies of a grain, and records where the copies that are behind continue.
//!
//! **Invariant:** a new choice of copies keeps the synchronous one until the owner has replaced it.

mod copy_bases;
mod standbys;
mod sync_copy;

pub(crate) use copy_bases::pin_copy_bases;
pub(crate) use standbys::{choose_standbys, report_stalled_copies};
pub(crate) use sync_copy::keep_sync_copy;
