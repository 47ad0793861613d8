//! Copies of grains: which stream updates a copy, which streams a node accepts, and which snapshots may be pruned.
//!
//! A guid identifies a snapshot, and the dataset defines the order. Data that a stream does not continue has diverged,
//! and its node preserves it as an orphan.
//!
//! **Invariant:** a stream never overwrites data that it does not continue. The snapshot at which the next stream to a
//! copy starts is never pruned, whether it is held already or not. While the node of the copy is offline, no node
//! prunes it: the leader commits this snapshot, or that it is unknown, with `PinCopyBase`. Until then the owner prunes
//! nothing. If the owner has never received the state of a copy, it keeps all snapshots from before the copy became
//! unreachable (`docs/decisions/0033-orphan-epochs-and-pruning.md`).
//!
//! **Never:** skip a snapshot that another copy may need. All copies get all snapshots after their full stream, so that
//! each of them can become the owner and update the others. Only the last stream of a stopped, migrating grain skips
//! snapshots that no other copy has (`docs/decisions/0015-downtime-of-a-migration.md`). Apart from that, an increment
//! skips only the snapshots of rounds, which are for the synchronous copy, and the last snapshot of an earlier orphan,
//! because nodes would mistake a copy that ends there for an orphan.

mod admission;
mod divergence;
mod retention;
mod routing;
pub mod snapshot_choice;

pub(crate) use admission::pool_limit;
pub use admission::{Admitted, NotAdmitted, Offer, admit, expects_rounds, still_wanted};
pub use divergence::OrphanAction;
pub(crate) use divergence::orphan_snapshot_name;
pub use retention::prunable;
pub(crate) use retention::unneeded_rounds;
pub use routing::{SendPlan, StreamPriority, route, stream_priority};

#[cfg(test)]
mod tests;
