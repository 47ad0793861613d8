//! Pure decisions of SCRAP: four functions and the types that they use.
//!
//! - [`leader::plan_cluster`] decides for the cluster, on the leader.
//! - [`apply::apply`] changes the replicated state, in the same way on every node.
//! - [`node::plan_node`] decides for one node.
//! - [`state::check::check_invariants`] finds contradictions in the state.
//!
//! Both planners read [`state`] and [`facts`], and share [`placement`] and [`replication`]. [`explain`] describes the
//! results for people.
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
pub mod explain;
pub mod facts;
pub mod leader;
pub mod mutant;
pub mod node;
pub mod placement;
pub mod replication;
pub mod state;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod mutation_tests;
