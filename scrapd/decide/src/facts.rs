//! What nodes measure and report, and what follows from it: the age of copies, alerts and outages. With the replicated
//! state, this is the input of the planners.
//!
//! **Invariant:** facts differ between nodes, so they reach the replicated state only as commands.

pub mod availability;
pub mod disks;
pub mod freshness;
pub(crate) mod host;
pub mod host_alerts;
pub mod observed;
pub(crate) mod pools;
