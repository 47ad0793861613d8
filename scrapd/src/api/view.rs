//! Converts the cluster state into the views that the API returns. Pure: no clock, no I/O, no HTTP status.
//! `scrap_decide::explain::health` decides what is healthy.

mod blocked;
mod cluster;
mod grain;
mod hidden;
mod node;
mod operation;
mod place;
mod quorum;
mod records;

pub(crate) use cluster::cluster;
pub(crate) use grain::{grain, grain_manifest};
pub(crate) use hidden::{HIDDEN, has_hidden_values, hide_values};
pub(crate) use node::node;
pub(crate) use operation::operation;
pub(crate) use place::{candidates, placement};
pub(crate) use quorum::{MembershipProgress, quorum};
pub(crate) use records::{network, orphan, orphan_id, policy, target, template};
pub(crate) use scrap_decide::explain::health::ViewInput;

#[cfg(test)]
mod tests;
