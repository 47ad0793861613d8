//! Reports for people: what is wrong now, and what a request or a failure would cause.
//!
//! **Invariant:** neither `apply` nor a planner depends on these reports.

pub mod forecast;
pub mod health;
pub mod notify;
pub mod preview;
pub mod quorum_report;
pub mod rebalance;
