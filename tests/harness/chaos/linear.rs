//! Checks whether the operations of clients on a register are linearizable: whether they have an order that explains
//! every answer, and in which each operation takes effect between its request and its answer.
//!
//! Uses the search of Wing and Gong with the cache of Lowe: a state that was reached by the same operations is not
//! searched twice. An operation without an answer can take effect at any time after its request, or never.

use std::collections::HashSet;

/// An operation of a client on a register, with its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientOperation {
    /// The client read this value.
    Read(u64),
    /// The client wrote this value, whatever the old one was.
    Write(u64),
    /// The client replaced an expected value by a new one.
    Swap {
        /// Value that the client expected.
        expected: u64,
        /// Value that the client wanted to write.
        new: u64,
        /// Whether the answer reported success. `None` without an answer.
        done: Option<bool>,
    },
}

/// An operation with the times of its request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimedOperation {
    /// Time of the request. All times of a history are different.
    pub call: u64,
    /// Time of the answer. `None` without an answer.
    pub end: Option<u64>,
    /// The operation.
    pub operation: ClientOperation,
}

/// Result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchResult {
    /// A valid order exists.
    Linear,
    /// No valid order exists.
    NotLinear {
        /// Largest number of operations that have an order.
        explained: usize,
        /// Number of the first operation in the history that does not fit after them.
        stuck: usize,
    },
    /// The search was abandoned after the maximum number of steps.
    Undecided,
}

/// Returns the value after an operation, or `None` if the operation is not possible with the present value.
fn step(value: u64, operation: ClientOperation) -> Option<u64> {
    match operation {
        ClientOperation::Read(seen) => (seen == value).then_some(value),
        ClientOperation::Write(new) => Some(new),
        ClientOperation::Swap { expected, new, done: Some(true) } => {
            (expected == value).then_some(new)
        }
        ClientOperation::Swap { expected, done: Some(false), .. } => {
            (expected != value).then_some(value)
        }
        ClientOperation::Swap { expected, new, done: None } => {
            Some(if expected == value { new } else { value })
        }
    }
}

/// Begin or end of an operation.
#[derive(Debug, Clone, Copy)]
struct Moment {
    op: usize,
    begins: bool,
}

/// Moments that are not explained yet, in order. A linked list from which an operation is removed, and into which it is
/// put back.
struct MomentList {
    moments: Vec<Moment>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// Place of the end of each operation.
    ends: Vec<usize>,
}

/// Place before the first moment.
const HEAD: usize = 0;

impl MomentList {
    fn new(ops: &[TimedOperation]) -> Self {
        // Operations without an answer end after all others, in any order.
        let key = |moment: &Moment| {
            let op = ops.get(moment.op);
            let end = op.and_then(|op| op.end).map_or((1, moment.op as u64), |end| (0, end));
            if moment.begins { (0, op.map_or(0, |op| op.call)) } else { end }
        };
        let both = |op| [true, false].map(|begins| Moment { op, begins });
        let mut moments: Vec<Moment> = (0..ops.len()).flat_map(both).collect();
        moments.sort_by_key(key);
        let count = moments.len();
        let mut ends = vec![HEAD; ops.len()];
        for (at, moment) in moments.iter().enumerate().filter(|(_, moment)| !moment.begins) {
            if let Some(end) = ends.get_mut(moment.op) {
                *end = at + 1;
            }
        }
        // Place 0 is the head, and the place after the last one is the end.
        let next = (1..=count + 1).collect();
        let previous = std::iter::once(HEAD).chain(0..=count).collect();
        Self { moments, next, previous, ends }
    }

    fn moment(&self, place: usize) -> Option<Moment> {
        self.moments.get(place.wrapping_sub(1)).copied()
    }

    fn after(&self, place: usize) -> usize {
        self.next.get(place).copied().unwrap_or(usize::MAX)
    }

    fn join(&mut self, before: usize, after: usize) {
        if let Some(next) = self.next.get_mut(before) {
            *next = after;
        }
        if let Some(previous) = self.previous.get_mut(after) {
            *previous = before;
        }
    }

    fn cut(&mut self, place: usize) {
        let before = self.previous.get(place).copied().unwrap_or(HEAD);
        self.join(before, self.after(place));
    }

    fn paste(&mut self, place: usize) {
        let before = self.previous.get(place).copied().unwrap_or(HEAD);
        let after = self.after(place);
        self.join(before, place);
        self.join(place, after);
    }

    fn lift(&mut self, begin: usize, op: usize) {
        self.cut(begin);
        self.cut(self.ends.get(op).copied().unwrap_or(HEAD));
    }

    fn put_back(&mut self, begin: usize, op: usize) {
        self.paste(self.ends.get(op).copied().unwrap_or(HEAD));
        self.paste(begin);
    }
}

/// Set of explained operations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Set(Vec<u64>);

impl Set {
    fn flip(&mut self, op: usize) {
        if let Some(word) = self.0.get_mut(op / 64) {
            *word ^= 1 << (op % 64);
        }
    }

    fn count(&self) -> usize {
        self.0.iter().map(|word| usize::try_from(word.count_ones()).unwrap_or_default()).sum()
    }
}

/// Searches for an order of these operations on a register with this initial value, in at most `limit` steps.
#[must_use]
pub fn check(initial: u64, ops: &[TimedOperation], limit: u64) -> SearchResult {
    let mut line = MomentList::new(ops);
    let mut value = initial;
    let mut set = Set(vec![0; ops.len().div_ceil(64)]);
    let mut known = ops.iter().filter(|op| op.end.is_some()).count();
    let mut seen: HashSet<(Set, u64)> = HashSet::new();
    let mut way: Vec<(usize, u64)> = Vec::new();
    let mut furthest = (0, 0);
    let mut place = line.after(HEAD);
    for _ in 0..limit {
        // The remaining operations were never answered, so they need not have taken effect.
        if known == 0 {
            return SearchResult::Linear;
        }
        let Some(moment) = line.moment(place) else { return SearchResult::Undecided };
        let op = moment.op;
        let answered = ops.get(op).is_some_and(|op| op.end.is_some());
        if moment.begins {
            let reached = ops.get(op).and_then(|op| step(value, op.operation));
            let mut with = set.clone();
            with.flip(op);
            if let Some(reached) = reached.filter(|new| seen.insert((with.clone(), *new))) {
                way.push((place, value));
                line.lift(place, op);
                known -= usize::from(answered);
                (value, set, place) = (reached, with, line.after(HEAD));
            } else {
                place = line.after(place);
            }
            continue;
        }
        // The operation that ends here could not be explained, so an earlier one was explained too early.
        let count = set.count();
        if count >= furthest.0 {
            furthest = (count, op);
        }
        let Some((begin, before)) = way.pop() else {
            return SearchResult::NotLinear { explained: furthest.0, stuck: furthest.1 };
        };
        let Some(last) = line.moment(begin) else { return SearchResult::Undecided };
        set.flip(last.op);
        known += usize::from(ops.get(last.op).is_some_and(|op| op.end.is_some()));
        line.put_back(begin, last.op);
        (value, place) = (before, line.after(begin));
    }
    SearchResult::Undecided
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses operations: `r5` read 5, `w5` wrote 5, `s5>6` swapped, `f5>6` failed to swap, `u5` and `v5>6` were never
    /// answered. The times of request and answer follow: `w5@1-4`.
    fn history(text: &str) -> Vec<TimedOperation> {
        text.split_whitespace()
            .map(|word| {
                let (operation, times) = word.split_once('@').expect("a time");
                let (call, end) = times.split_once('-').expect("two times");
                let (kind, rest) = operation.split_at(1);
                let mut values = rest.split('>').map(|value| value.parse().expect("a value"));
                let first = values.next().expect("a value");
                let mut swap = |done| ClientOperation::Swap {
                    expected: first,
                    new: values.next().expect("a second value"),
                    done,
                };
                let operation = match kind {
                    "r" => ClientOperation::Read(first),
                    "w" | "u" => ClientOperation::Write(first),
                    "s" => swap(Some(true)),
                    "f" => swap(Some(false)),
                    "v" => swap(None),
                    other => panic!("{other}"),
                };
                TimedOperation {
                    call: call.parse().expect("a time"),
                    end: end.parse().ok(),
                    operation,
                }
            })
            .collect()
    }

    fn is_linear(text: &str) -> bool {
        match check(0, &history(text), 1_000_000) {
            SearchResult::Linear => true,
            SearchResult::NotLinear { .. } => false,
            SearchResult::Undecided => panic!("undecided: {text}"),
        }
    }

    #[test]
    fn empty_and_sequential_histories_are_linearizable() {
        assert!(is_linear(""));
        assert!(is_linear("r0@1-2 w1@3-4 r1@5-6 s1>2@7-8 r2@9-10 f1>3@11-12 r2@13-14"));
    }

    #[test]
    fn concurrent_operations_may_take_effect_in_any_order() {
        assert!(is_linear("w1@1-10 r0@2-3 r1@4-5"));
        assert!(is_linear("w1@1-10 w2@2-9 r1@3-4 r2@5-6"));
        assert!(is_linear("w1@1-10 w2@2-9 r2@3-4 r1@5-6"));
        assert!(is_linear("s0>1@1-10 s1>2@2-3 r2@4-5"));
    }

    #[test]
    fn stale_read_after_newer_read_is_a_violation() {
        assert!(!is_linear("w1@1-2 r0@3-4"));
        assert!(!is_linear("w1@1-10 r1@2-3 r0@4-5"));
        assert!(!is_linear("w1@1-10 w2@2-9 r1@3-4 r2@5-6 r1@7-8"));
    }

    #[test]
    fn lost_acknowledged_write_is_a_violation() {
        assert!(!is_linear("w1@1-2 w2@3-4 r1@5-6"));
        assert!(!is_linear("s0>1@1-2 r0@3-4"));
    }

    #[test]
    fn only_one_of_two_swaps_of_same_value_succeeds() {
        assert!(is_linear("s0>1@1-4 f0>2@2-3 r1@5-6"));
        assert!(!is_linear("s0>1@1-4 s0>2@2-3"));
        // The register never had another value than the expected one, so the swap could not fail.
        assert!(!is_linear("f0>1@1-2 r0@3-4"));
        // A swap that was rejected changes nothing.
        assert!(!is_linear("w1@1-2 f0>2@3-4 r2@5-6"));
    }

    #[test]
    fn unanswered_operation_may_take_effect_late_or_never() {
        assert!(is_linear("u1@1- r0@2-3"));
        assert!(is_linear("u1@1- r0@2-3 r1@4-5"));
        assert!(is_linear("v0>1@1- w2@2-3 r2@4-5"));
        assert!(is_linear("v0>1@1- r0@2-3 f0>5@4-5 r1@6-7"));
        // The operation does not take effect before its request, and not twice.
        assert!(!is_linear("r1@1-2 u1@3-"));
        assert!(!is_linear("u1@1- r1@2-3 w2@4-5 r2@6-7 r1@8-9"));
        assert!(!is_linear("v0>1@1- w2@2-3 r1@4-5"));
    }

    #[test]
    fn checker_reports_operation_that_cannot_be_linearized() {
        let ops = history("w1@1-2 w2@3-4 r1@5-6 r2@7-8");
        assert_eq!(check(0, &ops, 1000), SearchResult::NotLinear { explained: 2, stuck: 2 });
        assert_eq!(check(0, &ops, 2), SearchResult::Undecided);
    }

    /// Returns the operations of clients on a real register, with answers that arrive late or never.
    fn played(seed: u64, count: usize) -> Vec<TimedOperation> {
        let mut random = crate::random::Random::new(seed);
        let (mut value, mut clock, mut ops) = (0, 0, Vec::new());
        let mut open: Vec<TimedOperation> = Vec::new();
        for number in 1..=count {
            clock += 10;
            let new = u64::try_from(number).unwrap_or_default();
            let operation = match random.below(3) {
                0 => ClientOperation::Read(value),
                1 => ClientOperation::Write(new),
                _ if random.below(3) == 0 => {
                    ClientOperation::Swap { expected: value + 1000, new, done: Some(false) }
                }
                _ => ClientOperation::Swap { expected: value, new, done: Some(true) },
            };
            value = step(value, operation).expect("the operation is possible");
            // The operation took effect between its request and its answer.
            let (call, end) = (clock - random.below(60).min(clock), clock + 1 + random.below(60));
            open.push(TimedOperation { call, end: Some(end), operation });
        }
        // All times must be different.
        let spread = |time: u64, at: usize| time * 4096 + u64::try_from(at).unwrap_or_default();
        for (at, mut op) in open.into_iter().enumerate() {
            op.call = spread(op.call, 2 * at);
            op.end = op.end.map(|end| spread(end, 2 * at + 1));
            if random.below(40) == 0 && !matches!(op.operation, ClientOperation::Read(_)) {
                op.end = None;
                if let ClientOperation::Swap { done, .. } = &mut op.operation {
                    *done = None;
                }
            }
            ops.push(op);
        }
        ops
    }

    #[test]
    fn checker_accepts_long_valid_histories_and_detects_one_wrong_response() {
        let mut found = 0;
        for seed in 0..30 {
            let mut ops = played(seed, 100);
            assert_eq!(check(0, &ops, 300_000), SearchResult::Linear, "seed {seed}");
            // The last read returns a value that was overwritten long before.
            let late = ops.iter().filter_map(|op| op.end).max().expect("an end") + 1;
            let old = ops.iter().find_map(|op| match op.operation {
                ClientOperation::Write(new) => Some(new),
                ClientOperation::Read(_) | ClientOperation::Swap { .. } => None,
            });
            let operation = ClientOperation::Read(old.expect("a value was written"));
            ops.push(TimedOperation { call: late, end: Some(late + 1), operation });
            match check(0, &ops, 300_000) {
                SearchResult::NotLinear { stuck, .. } => found += usize::from(stuck == 100),
                SearchResult::Linear => panic!("seed {seed}: a read of an old value was accepted"),
                // The history has too many operations without an answer.
                SearchResult::Undecided => {}
            }
        }
        assert!(found >= 20, "only {found} of 30 violations were found at the right operation");
    }
}
