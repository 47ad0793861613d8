//! Decides which failures of one node are retried on the next one, and how long to pause. Pure functions.

use std::error::Error as _;
use std::time::Duration;

use scrap_schema::problem::{Code, Problem};

use super::call::Repeat;
use crate::failure::{NodeAttempt, lower_first_letter};

/// The result of one attempt.
pub(crate) enum AttemptResult<T> {
    /// The response.
    Done(T),
    /// The request is rejected, and every node would reject it.
    Refused(Box<Problem>),
    /// Another node, or the same one later, may succeed.
    Again {
        /// The outcome of the attempt.
        attempt: NodeAttempt,
        /// Whether the request may have been executed.
        sent: bool,
    },
}

/// Decides whether a request that a node rejected is retried.
pub(super) fn classify_problem<T>(
    problem: Problem,
    repeat: Repeat,
    server: &str,
) -> AttemptResult<T> {
    let sent = match problem.code {
        // The problem can be temporary, and the request was not executed.
        Code::NoLeader
        | Code::NoQuorum
        | Code::Unavailable
        | Code::NotAMember
        | Code::TooManyRequests => false,
        // The problem can be temporary, and it is unknown whether the request was executed.
        Code::UnknownOutcome | Code::Timeout => match repeat {
            Repeat::Safe => true,
            Repeat::Never => return AttemptResult::Refused(Box::new(problem)),
        },
        // The problem is permanent.
        Code::BadRequest
        | Code::BadJson
        | Code::BadManifest
        | Code::UnknownField
        | Code::BadQuantity
        | Code::Exhausted
        | Code::NotFound
        | Code::MethodNotAllowed
        | Code::PayloadTooLarge
        | Code::UnsupportedMediaType
        | Code::Conflict
        | Code::Changed
        | Code::PreconditionRequired
        | Code::IdempotencyMismatch
        | Code::Busy
        | Code::NotRunning
        | Code::WrongState
        | Code::NoPlacement
        | Code::NoReplica
        | Code::LossTooLarge
        | Code::OwnerAlive
        | Code::InUse
        | Code::LastNode
        | Code::NotCancellable
        | Code::OperationFailed
        | Code::Unauthenticated
        | Code::Forbidden
        | Code::Gone
        | Code::Unsupported
        | Code::Internal => return AttemptResult::Refused(Box::new(problem)),
    };
    let outcome = problem.detail.clone();
    let problem = Some(Box::new(problem));
    let attempt = NodeAttempt { server: server.to_owned(), outcome, connected: true, problem };
    AttemptResult::Again { attempt, sent }
}

/// Returns the time limit for a connection. A machine that is off does not refuse connections, it does not respond at
/// all. If `--timeout` has little time `left`, half of it remains for the other servers.
pub(super) fn connect_limit(left: Option<Duration>, servers: usize) -> Duration {
    const SHORTEST: Duration = Duration::from_millis(500);
    const LONGEST: Duration = Duration::from_secs(2);
    left.filter(|_| servers > 1).map_or(LONGEST, |left| (left / 2).clamp(SHORTEST, LONGEST))
}

/// Stores the last outcome of each node. Ignores an attempt that our own time limit cut short, because it shows nothing
/// about the node.
pub(super) fn record_attempt(tried: &mut Vec<NodeAttempt>, attempt: NodeAttempt, cut_short: bool) {
    match tried.iter_mut().find(|previous| previous.server == attempt.server) {
        Some(_) if cut_short && attempt.problem.is_none() => (),
        Some(previous) => *previous = attempt,
        None => tried.push(attempt),
    }
}

/// Returns whether to try all nodes again. If no node has ever responded and all refuse connections, there is no
/// cluster to wait for. If one has responded, or reports that there is no leader, the cluster is probably back soon.
pub(super) fn should_retry(tried: &[NodeAttempt], answered: bool) -> bool {
    answered || tried.iter().any(|attempt| attempt.problem.is_some())
}

/// Returns whether all nodes that respond report that no majority can be reached.
pub(super) fn has_no_majority(tried: &[NodeAttempt]) -> bool {
    let mut spoken = tried.iter().filter_map(|attempt| attempt.problem.as_ref()).peekable();
    spoken.peek().is_some() && spoken.all(|problem| problem.code == Code::NoQuorum)
}

/// Returns the message that is printed while the request is still being retried.
pub(super) fn retry_message(tried: &[NodeAttempt]) -> String {
    let spoken = tried.iter().find(|attempt| attempt.problem.is_some()).or(tried.first());
    match spoken {
        Some(attempt) => format!("{}: {}; still trying", attempt.server, attempt.outcome),
        None => "no server is configured".to_owned(),
    }
}

/// Describes a transport error briefly. The innermost cause is the specific one.
pub(crate) fn describe(error: &reqwest::Error) -> String {
    if error.is_timeout() && error.is_connect() {
        return "cannot be reached (connection timed out)".to_owned();
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    if error.is_connect() {
        return format!("cannot be reached ({})", without_number(&cause.to_string()));
    }
    if error.source().is_none() {
        return "request failed".to_owned();
    }
    format!("request failed ({})", without_number(&cause.to_string()))
}

/// Removes the error number from messages such as `Connection refused (os error 111)`.
fn without_number(text: &str) -> String {
    lower_first_letter(text.split(" (os error").next().unwrap_or(text))
}

/// Increasing pauses between rounds. They stay short for the time of an election, so that a new leader is used at once.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// Sum of all pauses so far.
    total: Duration,
}

impl Pause {
    const SHORTEST: Duration = Duration::from_millis(150);
    const LONGEST: Duration = Duration::from_secs(1);

    /// Returns the pause before the next round.
    pub(crate) fn next(&mut self) -> Duration {
        let pause = (self.total / 8).clamp(Self::SHORTEST, Self::LONGEST);
        self.total += pause;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_timeout_leaves_time_for_other_servers() {
        let cases = [
            (None, 3, 2000),
            (Some(60_000), 3, 2000),
            (Some(3000), 3, 1500),
            (Some(1000), 3, 500),
            (Some(200), 3, 500),
            (Some(1000), 1, 2000),
        ];
        for (left, servers, expected) in cases {
            let limit = connect_limit(left.map(Duration::from_millis), servers);
            assert_eq!(limit.as_millis(), expected, "{left:?} ms, {servers} servers");
        }
    }

    #[test]
    fn pauses_are_short_during_an_election_and_long_afterwards() {
        let mut pause = Pause::default();
        for (total_s, expected_ms) in [(2, 150..=250), (10, 1_000..=1_000)] {
            let mut last = Duration::ZERO;
            while pause.total < Duration::from_secs(total_s) {
                last = pause.next();
            }
            assert!(expected_ms.contains(&last.as_millis()), "{last:?} after {total_s} s");
        }
    }
}
