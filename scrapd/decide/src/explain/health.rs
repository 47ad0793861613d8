//! Decides whether grains, nodes and the cluster are healthy, with a reason for every problem. The API returns the
//! results.
//!
//! They describe the cluster as far as one node knows it.
//!
//! **Invariant:** a condition that needs reports is unknown on a node that does not have them, and on a new leader
//! until they arrive.
//!
//! **Never:** take part in a plan. The planners decide from the reports themselves.

mod apply_notes;
mod arming;
mod backups;
mod battery;
mod budget;
mod child_datasets;
mod cluster;
mod conditions;
mod copies;
mod disks;
mod encryption;
mod git;
mod grain;
mod input;
mod limits;
mod maintenance;
mod node;
mod notifiers;
pub(super) mod outlook;
mod protection;
mod quorum;
mod routes;
mod shared;
mod sizes;
mod space;
mod sync;
mod text;
mod tunnels;
mod updates;
mod zones;

pub use apply_notes::apply_notes;
pub use arming::{arming, disarmed, disarming, sorted_names};
pub use backups::{backup_series, backup_summary, grain_backups, target_status};
pub use battery::shutdown_waits_for;
pub use cluster::{ClusterStatus, cluster_status};
pub use conditions::conditions;
pub use copies::lacks_only_nodes;
pub use grain::{blocked_failover, grain_state, has_program_failed};
pub use input::{RaftStatus, ViewInput, by_subject};
pub use limits::limits_error;
pub use node::node_state;
pub use outlook::{Outlooks, outlook};
pub use quorum::{next_loss, notices};
pub use routes::route_views;
pub use shared::{device_views, node_device_views, unchanged_volumes, unrestored_children};
pub use sync::{sync_refusal, sync_view};
pub use tunnels::tunnel_view;

#[cfg(test)]
mod tests;
