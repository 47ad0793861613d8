//! Records the operations of clients on registers of the API, and checks each register for a valid order.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Mutex, PoisonError};

use scrap_host::os::clock;

use super::linear::{self, ClientOperation, SearchResult, TimedOperation};

/// Value with which every register is created.
pub const FIRST: u64 = 1;
/// Steps after which the search for one register is abandoned.
const STEPS: u64 = 20_000_000;

/// An operation of a client.
#[derive(Debug, Clone)]
pub struct HistoryRecord {
    /// Name of the register.
    pub key: String,
    /// Node that received the request.
    pub node: String,
    /// The operation, with the sequence numbers of its request and its answer.
    pub op: TimedOperation,
    /// Time of the request, in milliseconds of boot time.
    pub requested: u64,
    /// Time of the answer.
    pub answered: Option<u64>,
}

/// An operation whose outcome is not recorded yet.
#[derive(Debug, Clone, Copy)]
pub struct PendingOperation {
    call: u64,
    requested: u64,
}

#[derive(Debug, Default)]
struct HistoryState {
    count: u64,
    records: Vec<HistoryRecord>,
    /// Number of answered operations.
    answered: u64,
}

/// All operations of a run.
#[derive(Debug, Default)]
pub struct History {
    inner: Mutex<HistoryState>,
}

/// Result of the check of all registers.
#[derive(Debug, Clone, Default)]
pub struct RegisterVerdicts {
    /// Number of registers with a valid order.
    pub linearizable: usize,
    /// Registers without a valid order, with an explanation.
    pub violations: Vec<String>,
    /// Registers whose search was abandoned.
    pub undecided: Vec<String>,
}

impl History {
    fn lock(&self) -> std::sync::MutexGuard<'_, HistoryState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the request of an operation.
    pub fn begin(&self) -> PendingOperation {
        let mut inner = self.lock();
        inner.count += 1;
        PendingOperation { call: inner.count, requested: clock::boot_time().0 }
    }

    /// Records the answer of an operation, or that it will never arrive.
    pub fn end(
        &self,
        pending: PendingOperation,
        key: &str,
        node: &str,
        operation: ClientOperation,
        is_answered: bool,
    ) {
        let mut inner = self.lock();
        inner.count += 1;
        let end = is_answered.then_some(inner.count);
        let op = TimedOperation { call: pending.call, end, operation };
        let answered = is_answered.then(|| clock::boot_time().0);
        inner.answered += u64::from(is_answered);
        let (key, node) = (key.to_owned(), node.to_owned());
        inner.records.push(HistoryRecord { key, node, op, requested: pending.requested, answered });
    }

    /// Returns the number of answered operations so far.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.lock().answered
    }

    /// Returns all operations so far.
    #[must_use]
    pub fn records(&self) -> Vec<HistoryRecord> {
        self.lock().records.clone()
    }

    /// Returns the names of all registers that were used.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let mut keys: Vec<String> = self.lock().records.iter().map(|it| it.key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Checks every register.
    #[must_use]
    pub fn judge(&self) -> RegisterVerdicts {
        judge(&self.records())
    }
}

/// Returns whether an operation is an acknowledged change.
#[must_use]
pub fn is_acknowledged_change(op: &TimedOperation) -> bool {
    match op.operation {
        ClientOperation::Read(_) => false,
        ClientOperation::Write(_) => op.end.is_some(),
        ClientOperation::Swap { done, .. } => done == Some(true) && op.end.is_some(),
    }
}

/// Checks every register of a history.
#[must_use]
pub fn judge(records: &[HistoryRecord]) -> RegisterVerdicts {
    let mut registers: BTreeMap<&str, Vec<&HistoryRecord>> = BTreeMap::new();
    for record in records {
        registers.entry(&record.key).or_default().push(record);
    }
    let mut judged = RegisterVerdicts::default();
    for (key, records) in registers {
        let ops: Vec<TimedOperation> = records.iter().map(|record| record.op).collect();
        match linear::check(FIRST, &ops, STEPS) {
            SearchResult::Linear => judged.linearizable += 1,
            SearchResult::Undecided => judged.undecided.push(key.to_owned()),
            SearchResult::NotLinear { explained, stuck } => {
                judged.violations.push(explain(key, &records, explained, stuck));
            }
        }
    }
    judged
}

/// Describes the operations around the one that fits into no order.
fn explain(key: &str, records: &[&HistoryRecord], explained: usize, stuck: usize) -> String {
    let mut text = format!(
        "{key}: not linearizable: of {} operations at most {explained} fit into one order, operation {stuck} does not\n",
        records.len()
    );
    let Some(at) = records.get(stuck).map(|record| record.op) else { return text };
    let mut near: Vec<&&HistoryRecord> = records
        .iter()
        .filter(|record| {
            record.op.call <= at.end.unwrap_or(at.call)
                && record.op.end.is_none_or(|end| end + 200 > at.call)
        })
        .collect();
    near.sort_by_key(|record| record.op.call);
    for record in near {
        let mark = if record.op == at { ">" } else { " " };
        let _ = writeln!(
            text,
            "  {mark} {:?} on {}: requested at {} ms, answered at {:?} ms ({} to {:?})",
            record.op.operation,
            record.node,
            record.requested,
            record.answered,
            record.op.call,
            record.op.end
        );
    }
    text
}

/// Returns the history with one wrong answer, as from a node with an old state. The check must find it. Returns `None`
/// if the history is too short.
#[must_use]
pub fn with_false_read(records: &[HistoryRecord]) -> Option<Vec<HistoryRecord>> {
    // The first value is written only once, so a read after an acknowledged change cannot return it.
    let replaced = |read: &HistoryRecord| {
        records.iter().any(|change| {
            change.key == read.key
                && is_acknowledged_change(&change.op)
                && change.op.end.is_some_and(|end| end < read.op.call)
        })
    };
    let is_read = |record: &&HistoryRecord| matches!(record.op.operation, ClientOperation::Read(_));
    let last = records.iter().rev().filter(is_read).find(|record| replaced(record))?;
    let falsify = |record: &HistoryRecord| {
        let mut reported = record.clone();
        if reported.key == last.key && reported.op == last.op {
            reported.op.operation = ClientOperation::Read(FIRST);
        }
        reported
    };
    Some(records.iter().map(falsify).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn injected_wrong_response_is_detected() {
        let history = History::default();
        for (key, operation) in [
            ("a", ClientOperation::Write(2)),
            ("b", ClientOperation::Read(FIRST)),
            ("a", ClientOperation::Swap { expected: 2, new: 3, done: Some(true) }),
            ("a", ClientOperation::Read(3)),
        ] {
            let pending = history.begin();
            history.end(pending, key, "ada", operation, true);
        }
        let unknown = history.begin();
        history.end(unknown, "b", "ben", ClientOperation::Write(9), false);
        let judged = history.judge();
        assert_eq!(
            (judged.linearizable, judged.violations.len(), judged.undecided.len()),
            (2, 0, 0)
        );
        assert_eq!(history.answered(), 4);
        assert_eq!(history.keys(), ["a", "b"]);

        let falsified = with_false_read(&history.records()).expect("the history has a read");
        let judged = judge(&falsified);
        assert_eq!((judged.linearizable, judged.violations.len()), (1, 1));
        assert!(
            judged.violations[0].starts_with("a: not linearizable: of 3 operations at most 2"),
            "{}",
            judged.violations[0]
        );
        assert!(judged.violations[0].contains("> Read(1)"), "{}", judged.violations[0]);
    }
}
