//! The daemon `scrapd`, which runs on every node: its loops, listeners and databases.
//!
//! | task | reads | writes |
//! |---|---|---|
//! | `consensus` | messages of other nodes | the log, the state, [`consensus::Consensus`] |
//! | `leader` | state, renewals | proposals |
//! | `agent` | state, facts of the host | host actions, proposals |
//! | renewals (`agent`) | reports | the lease |
//! | `peer` listener | renewals, streams | the leader's memory, datasets |
//! | `api` listener | state, the leader's memory | proposals |
//!
//! The consensus, the leases and the `peer` listener run on their own runtime, so that load on the API cannot cause an
//! election (`docs/decisions/0007`). [`startup::run`] starts all tasks. `scrap-decide` makes the decisions, and `scrap-host`
//! carries out the actions.
//!
//! **Invariant:** the daemon makes no decisions about nodes and grains. A condition on the state of the cluster belongs
//! in `scrap-decide`.
//!
//! **Never:** start a program directly. `scrap-host` does that.
#![forbid(unsafe_code)]

pub mod agent;
pub mod api;
pub mod backup;
pub mod cli;
pub mod config;
pub mod consensus;
pub mod data_dir;
pub mod grains;
pub mod leader;
pub mod local;
pub mod logging;
pub mod notify;
pub mod peer;
pub mod peer_api;
pub mod startup;
pub mod trust;
