//! The replicated state, and the rules that follow from it alone.
//!
//! **Invariant:** after the same log entry, each result is the same on every node.

pub mod check;
pub mod cluster;
pub mod refusal;
pub mod routes;
pub mod rules;
pub mod tunnels;
