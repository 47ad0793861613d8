//! Works with the data of grains on this node: their streams, templates, snapshots, orphans, logs, names and
//! tunnels.
//!
//! **Invariant:** `scrap-decide` or a request of a user has asked for everything that these modules change.

pub(crate) mod apps;
pub(crate) mod grain_log;
pub(crate) mod names;
pub mod orphans;
pub(crate) mod proxy;
pub(crate) mod shared;
pub mod snapshots;
pub mod templates;
pub mod transfer;
pub(crate) mod tunnels;
