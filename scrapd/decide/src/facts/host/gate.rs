//! The facts about the gate of a grain, at which its answers wait for the synchronous copy.
//!
//! A daemon numbers the snapshots that it begins. Such a number is a *ticket*. Each answer needs the ticket of the
//! first snapshot that begins after the last write before the answer.

use std::collections::BTreeMap;

use scrap_schema::snapshot::Guid;
use scrap_schema::time::BootTime;

/// The gate of a grain on its owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GateFacts {
    /// The highest ticket that an answer has needed.
    pub awaited: u64,
    /// The ticket that covers all answers that have left, also those before the gate was closed. `None`: answers can
    /// still leave without passing the gate.
    pub released: Option<u64>,
    /// The tickets of the snapshots that this daemon has taken.
    pub tickets: BTreeMap<Guid, u64>,
    /// Since when answers wait without any progress of a stream to their copy.
    pub stalled_since: Option<BootTime>,
    /// Since when the oldest answer waits.
    pub waiting_since: Option<BootTime>,
    /// The ticket of the oldest answer that waits.
    pub first_held: u64,
    /// Why this node cannot hold answers.
    pub problem: Option<String>,
}
