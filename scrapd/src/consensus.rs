//! Consensus: the replicated log and the state that results from it.
//!
//! Other modules use [`Consensus`] to propose changes, to read the state, to confirm leadership and to change the
//! members. Only `store` contains SQL. The module makes no decisions about grains or nodes (`scrap-decide`), and knows
//! no HTTP status of the API.
//!
//! The module also reads the log of a node whose cluster has lost its majority, and makes this node the only voter.
//! While there is no leader, `search` finds nodes whose addresses have changed.
//!
//! **Invariant:** a successful proposal is on disk on a majority of the voters and applied on the leader. Nodes
//! communicate only within one cluster and one generation. A node that learns of a newer generation stops confirming
//! anything (`docs/decisions/0023-recovery-without-a-majority.md`).
//!
//! **Never:** accept a leader that is not a voter. There is one exception: while no other node leads and at least half
//! of the known voters do not answer, these voters may have been replaced (`docs/decisions/0035-node-certificates.md`).
//! No other module uses `openraft`.

mod addresses;
mod confirm;
mod error;
mod generation;
mod group_commit;
mod handle;
mod heartbeats;
mod leadership;
mod log;
mod machine;
mod members;
mod membership;
mod messages;
mod network;
mod open;
mod pace;
mod piggyback;
mod propose;
mod recover;
mod search;
mod server;
mod settings;
mod stale_generation;
pub(crate) mod statistics;
pub mod store;
mod succession;
mod types;
mod upgrade;
mod versions;
mod wire;

pub use error::{FormError, MembersError, NotLeader, ProposeError, RaftOpenError};
pub use handle::{Consensus, Leadership};
pub(crate) use heartbeats::COMMON_ROUND;
pub use membership::Members;
pub use recover::{OfflineRaftState, SurvivorReport, become_only_voter, read_state};
pub use server::feed;
pub(crate) use server::require_cluster_node;
pub use settings::{Compaction, RaftSettings, Timers};
pub use types::Committed;

#[cfg(test)]
mod tests;
