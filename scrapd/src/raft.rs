//! Consensus: the replicated log and the state that results from it. Only this module uses `openraft`.
//!
//! Other modules use [`Consensus`] to propose changes, to read the state, to confirm leadership and to change the
//! members. This module contains no SQL (that is in `store`), no decisions about grains or nodes (`scrap-decide`) and
//! no HTTP status of the API.
//!
//! **Invariant:** a proposal is acknowledged only after its entry is on disk on a majority of the voters and applied
//! here.

mod addresses;
mod confirm;
mod consensus;
mod error;
mod generation;
mod heartbeats;
mod leadership;
mod log;
mod machine;
mod members;
mod membership;
mod messages;
mod network;
mod open;
mod propose;
mod recover;
mod search;
mod server;
mod settings;
mod stale_generation;
mod succession;
mod types;
mod wire;

pub use consensus::{Consensus, Leadership};
pub use error::{FormError, MembersError, NotLeader, ProposeError, RaftOpenError};
pub(crate) use heartbeats::COMMON_ROUND;
pub use membership::Members;
pub use recover::{OfflineRaftState, SurvivorReport, become_only_voter, read_state};
pub use server::feed;
pub(crate) use server::require_cluster_node;
pub use settings::{Compaction, RaftSettings, Timers};
pub use types::Committed;

#[cfg(test)]
mod tests;
