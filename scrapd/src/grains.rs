//! Works with the data of grains on this node: their streams, templates, snapshots, orphans and logs.
//!
//! **Invariant:** `plan_node` or a request of a user has asked for everything that these modules change.

pub(crate) mod apps;
pub(crate) mod grain_log;
pub mod orphans;
pub mod snapshots;
pub mod templates;
pub mod transfer;
