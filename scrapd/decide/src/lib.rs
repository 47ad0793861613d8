//! Pure decisions of SCRAP: four functions and the types that they use.
//!
//! - [`plan_cluster::plan_cluster`] decides for the cluster, on the leader.
//! - [`apply::apply`] changes the replicated state, in the same way on every node.
//! - [`plan_node::plan_node`] decides for one node.
//! - [`check::check_invariants`] finds contradictions in the state.
//!
//! No other module uses `plan_node`, and only `forecast` uses `plan_cluster`. Below them are the planners and `apply`,
//! then the types of the plans, and at the bottom the replicated state.
//!
//! Time is an argument, order is part of the output, and a refusal or a wait is a value with a reason.
//!
//! **Invariant:** a result depends only on the arguments. There is no async code, I/O, clock, randomness, hash order or
//! floating-point arithmetic, and no panic. Cargo, clippy and `tests/tidy` enforce this.
//!
//! **Never:** carry out a decision. `scrapd` does that.
#![forbid(unsafe_code)]
#![deny(
    clippy::expect_used,
    clippy::float_arithmetic,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm
)]

pub mod apply;
pub mod availability;
pub mod backup;
pub mod check;
pub mod cluster;
pub mod forecast;
pub mod freshness;
pub mod grain_network;
pub mod health;
pub mod host_alerts;
pub mod lease;
pub mod migrate;
pub mod mutant;
pub mod notify;
pub mod observed;
pub mod pace;
pub mod place;
pub mod plan_cluster;
pub mod plan_node;
pub mod power;
pub mod preview;
pub mod proposal_policy;
pub mod quorum_report;
pub mod rebalance;
pub mod refusal;
pub mod replicate;
pub mod routes;
pub mod snapshot_choice;
pub mod voters;
pub mod zones;

mod arm;
mod battery;
mod drain;
mod fail_over;
mod follow;
mod host;
mod leader_plan;
mod operations;
mod orphans;
mod resize;
mod rules;
mod stalled_operations;
mod update;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod mutation_tests;
