//! The lease of a node, as the node itself tracks it. [`crate::leader::lease`] explains why the lease is safe.

use std::collections::BTreeMap;

use scrap_schema::node::{RenewalAnswer, RenewalStatus};
use scrap_schema::time::BootTime;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;

use crate::mutant::{self, Mutant};

/// The lease of a node, as the node itself tracks it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lease {
    /// When the last granted renewal was *sent*, by the node's boot clock. `None`: none was granted since the daemon
    /// started.
    pub granted: Option<BootTime>,
}

impl Lease {
    /// Returns whether the node may run and start grains. This ends before the lease does, so that the node can stop
    /// its grains in time.
    #[must_use]
    pub fn is_held(self, timing: Timing, now: BootTime) -> bool {
        self.granted.is_some_and(|granted| now < granted + timing.stop)
    }

    /// Returns when the keepers begin to kill whatever still runs under the lease.
    #[must_use]
    pub fn deadline(self, timing: Timing) -> Option<BootTime> {
        let late = if mutant::is(Mutant::KillsLate) { timing.lease } else { Span::ZERO };
        self.granted.map(|granted| granted + timing.lease + late)
    }
}

/// Maximum number of grants that wait for log entries. More of them would not help a node that is so far behind.
const PENDING_MAX: usize = 32;

/// The node's side of its lease. A grant counts only when the node has applied the log index that the leader had
/// applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaseHolder {
    lease: Lease,
    /// When the granted renewals were sent, by the log index that has to be applied first.
    pending: BTreeMap<u64, BootTime>,
}

impl LeaseHolder {
    /// Returns the lease that counts now.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Records the answer to a renewal, received at `now`. The lease counts from the time at which the renewal was
    /// *sent*.
    pub fn answered(&mut self, answer: &RenewalAnswer, now: BootTime) {
        match answer.verdict {
            RenewalStatus::Granted => {
                let late = mutant::is(Mutant::LeaseFromAnswer);
                let sent = if late { now } else { answer.sent };
                if self.pending.len() < PENDING_MAX {
                    let waits = self.pending.entry(answer.index).or_insert(sent);
                    *waits = sent.max(*waits);
                }
            }
            RenewalStatus::Suspected | RenewalStatus::Unregistered | RenewalStatus::Removed => (),
        }
    }

    /// Records that the entries up to `index` are applied. Returns whether this extends the lease.
    pub fn applied(&mut self, index: u64) -> bool {
        let before = self.lease;
        while let Some(first) = self.pending.first_entry().filter(|first| *first.key() <= index) {
            self.lease.granted = self.lease.granted.max(Some(first.remove()));
        }
        self.lease != before
    }

    /// Discards the grants that wait for log entries, and returns whether a keeper would still accept a deadline of this
    /// lease. `written` is the latest deadline that the guard knows, which can be one of longer timeouts.
    ///
    /// A grant can arrive after the guard has closed the registration, and the grains have failed over. A start that is
    /// planned with it fails only as long as the guard has no new registration.
    pub fn close(&mut self, timing: Timing, written: Option<BootTime>, now: BootTime) -> bool {
        self.pending.clear();
        self.lease.deadline(timing).max(written).is_some_and(|deadline| now < deadline)
    }
}
