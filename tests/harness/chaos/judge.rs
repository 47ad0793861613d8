//! Evaluates a run: which guarantees were violated, and whether the run is valid.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::api::FailoverView;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::ledgers::Ack;

/// Result of a run.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    /// Violated guarantees.
    pub violations: Vec<String>,
    /// Reasons why the run is not valid.
    pub invalid: Vec<String>,
}

impl Verdict {
    /// Returns the result as a word. A violation counts even if the run is not valid.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match (self.violations.is_empty(), self.invalid.is_empty()) {
            (false, _) => "FAIL",
            (true, false) => "INVALID",
            (true, true) => "PASS",
        }
    }

    /// Returns all violations and reasons, one per line.
    #[must_use]
    pub fn reasons(&self) -> String {
        let broken = self.violations.iter().map(|line| format!("BROKEN: {line}\n"));
        broken.chain(self.invalid.iter().map(|line| format!("INVALID: {line}\n"))).collect()
    }
}

/// Reported and real loss of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailoverLoss {
    /// Epoch that began with the failover.
    pub epoch: u64,
    /// Length of the reported window, in milliseconds.
    pub reported_ms: u64,
    /// Length of the reported window if the owner had ended with its last renewal.
    pub if_dead_ms: u64,
    /// Time from the request of the first lost entry to the acknowledgement of the last one. 0 if nothing was lost.
    pub real_ms: u64,
    /// Number of lost acknowledged entries.
    pub entries: usize,
}

/// Data about one ledger at the end of a run.
#[derive(Debug, Clone, Default)]
pub struct Account {
    /// Name of the grain.
    pub name: String,
    /// Entries that were acknowledged.
    pub acks: Vec<Ack>,
    /// Entries in the data of the grain.
    pub in_grain: BTreeSet<u64>,
    /// Entries in orphans of the grain.
    pub in_orphans: BTreeSet<u64>,
    /// Reported failovers by epoch.
    pub failovers: BTreeMap<u64, FailoverView>,
    /// Epochs in which it ran.
    pub epochs: BTreeSet<u64>,
    /// Largest difference between the clock of a node and that of the client.
    pub clocks_ms: u64,
}

impl Account {
    fn lost(&self) -> Vec<&Ack> {
        self.acks.iter().filter(|ack| !self.in_grain.contains(&ack.serial)).collect()
    }

    /// Returns the failover that has to report the loss of an entry: the first one after the epoch of the entry.
    fn responsible_failover(&self, ack: &Ack) -> Option<&FailoverView> {
        self.failovers.range(ack.epoch + 1..).next().map(|(_, failover)| failover)
    }

    /// Returns whether a reported window contains an entry. The entry was written between its request and its
    /// acknowledgement, and the clocks differ by the measured value at most.
    fn is_reported(&self, ack: &Ack) -> bool {
        let slack = Span::from_ms(self.clocks_ms);
        let (requested_at, acked) = (ack.requested.1 - slack, ack.acked.1 + slack);
        let inside = |failover: &FailoverView| {
            failover
                .loss
                .as_ref()
                .is_some_and(|loss| loss.from <= acked && requested_at <= loss.until)
        };
        let later = self.failovers.range(ack.epoch + 1..);
        later.map(|(_, failover)| failover).any(inside)
    }

    /// Adds the violations of this ledger to the result.
    pub fn judge(&self, verdict: &mut Verdict) {
        for ack in self.lost() {
            let entry_text = format!(
                "{}: entry {} of epoch {} on {}",
                self.name, ack.serial, ack.epoch, ack.node
            );
            if !self.in_orphans.contains(&ack.serial) {
                verdict.violations.push(format!(
                    "{entry_text} was acknowledged, but neither the grain nor an orphan contains it"
                ));
            }
            if self.is_reported(ack) {
                continue;
            }
            match self.responsible_failover(ack) {
                Some(failover) => verdict.violations.push(format!(
                    "{entry_text}, requested at {} and acknowledged at {}, is lost outside the reported window: {:?}",
                    ack.requested.1, ack.acked.1, failover.loss
                )),
                None => verdict.invalid.push(format!("{entry_text} is lost, but the failover was not observed")),
            }
        }
    }

    /// Returns the reported and the real loss of every failover that was read.
    #[must_use]
    pub fn losses(&self) -> Vec<FailoverLoss> {
        let mut losses = Vec::new();
        for (epoch, failover) in &self.failovers {
            let lost = self.lost().into_iter().filter(|ack| {
                self.responsible_failover(ack).is_some_and(|answering| answering.epoch.0 == *epoch)
            });
            let times: Vec<(Timestamp, Timestamp)> =
                lost.map(|ack| (ack.requested.1, ack.acked.1)).collect();
            let first = times.iter().map(|(requested_at, _)| requested_at.0).min();
            let last = times.iter().map(|(_, acked)| acked.0).max();
            let real = first.zip(last).map_or(0, |(first, last)| last - first);
            losses.push(FailoverLoss {
                epoch: *epoch,
                reported_ms: failover.loss.as_ref().map_or(0, |loss| loss.window_ms),
                if_dead_ms: failover.loss.as_ref().map_or(0, |loss| {
                    loss.last_contact.unwrap_or(loss.until).min(loss.until).since(loss.from).ms()
                }),
                real_ms: u64::try_from(real).unwrap_or_default(),
                entries: times.len(),
            });
        }
        losses
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::Epoch;
    use scrap_schema::operation;

    use super::*;

    fn ack(serial: u64, at: i64, epoch: u64) -> Ack {
        let time = |ms: i64| (u64::try_from(ms).expect("positive"), Timestamp(ms));
        Ack { serial, requested: time(at), acked: time(at + 10), node: "ada".to_owned(), epoch }
    }

    fn account(in_grain: &[u64], in_orphans: &[u64], window: Option<(i64, i64)>) -> Account {
        let reported = window.map(|(from, until)| operation::Loss {
            from: Timestamp(from),
            until: Timestamp(until),
            window_ms: u64::try_from(until - from).expect("forward"),
            last_contact: None,
            last_known_bytes: None,
            keeps_acknowledged: false,
        });
        let failover = FailoverView {
            at: Timestamp(1000),
            from: "ada".parse().expect("a name"),
            to: "ben".parse().expect("a name"),
            epoch: Epoch(2),
            loss: reported,
        };
        Account {
            name: "book".to_owned(),
            acks: vec![ack(1, 100, 1), ack(2, 200, 1), ack(3, 300, 1), ack(4, 2000, 2)],
            in_grain: in_grain.iter().copied().collect(),
            in_orphans: in_orphans.iter().copied().collect(),
            failovers: BTreeMap::from([(2, failover)]),
            epochs: BTreeSet::from([1, 2]),
            clocks_ms: 0,
        }
    }

    fn verdict_of(account: &Account) -> &'static str {
        let mut verdict = Verdict::default();
        account.judge(&mut verdict);
        verdict.name()
    }

    #[test]
    fn reported_losses_and_orphans_are_no_violation() {
        assert_eq!(verdict_of(&account(&[1, 2, 3, 4], &[], None)), "PASS");
        let reported = account(&[1, 4], &[1, 2, 3], Some((150, 900)));
        assert_eq!(verdict_of(&reported), "PASS");
        let loss =
            FailoverLoss { epoch: 2, reported_ms: 750, if_dead_ms: 750, real_ms: 110, entries: 2 };
        assert_eq!(reported.losses(), [loss]);
    }

    #[test]
    fn unreported_loss_is_a_violation() {
        assert_eq!(verdict_of(&account(&[1, 4], &[2, 3], Some((250, 900)))), "FAIL");
        assert_eq!(verdict_of(&account(&[1, 4], &[2, 3], Some((150, 250)))), "FAIL");
        assert_eq!(verdict_of(&account(&[1, 4], &[2, 3], None)), "FAIL");
        // No failover was reported after the epoch of the lost entry.
        assert_eq!(verdict_of(&account(&[1, 2, 3], &[4], Some((150, 9000)))), "INVALID");
    }

    #[test]
    fn clock_offset_widens_the_reported_window() {
        let reported = account(&[1, 4], &[2, 3], Some((230, 900)));
        assert_eq!(verdict_of(&reported), "FAIL");
        assert_eq!(verdict_of(&Account { clocks_ms: 10, ..reported.clone() }), "FAIL");
        assert_eq!(verdict_of(&Account { clocks_ms: 20, ..reported }), "PASS");
    }

    #[test]
    fn write_that_exists_nowhere_is_a_violation() {
        assert_eq!(verdict_of(&account(&[1, 4], &[2], Some((150, 900)))), "FAIL");
    }

    #[test]
    fn violation_is_reported_without_other_messages() {
        let mut verdict = Verdict::default();
        verdict.invalid.push("no load".to_owned());
        assert_eq!(verdict.name(), "INVALID");
        verdict.violations.push("twice".to_owned());
        assert_eq!(verdict.name(), "FAIL");
        assert!(verdict.reasons().starts_with("BROKEN: twice\nINVALID: no load"));
    }
}
