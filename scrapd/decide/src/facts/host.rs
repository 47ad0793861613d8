//! The facts of a host and the actions that it can perform: the input and the output of [`crate::node`]. The facts
//! include the last known state of the lease and of the copies on other nodes.
//!
//! **Invariant:** two actions with the same lock never run at the same time.
//!
//! **Never:** choose an action. `plan_node` does that.

mod actions;
mod copies;
mod facts;
mod gate;
mod lease;

pub use actions::{ActionLock, HostAction, StopReason};
pub use copies::CopyFacts;
pub use facts::{
    ActionFailure, CleanSince, DataFacts, Dirty, HostFacts, OrphanFacts, Pause, RunFacts,
};
pub use gate::GateFacts;
pub use lease::{Lease, LeaseHolder};
pub use scrap_schema::node::DatasetRole;
