//! Validates the keys of a policy for synchronous replication.

use super::FieldError;
use crate::spec::Replicate;
use crate::unit::Span;

/// Shortest `timeout`. An ordinary transfer can take a good part of it.
const TIMEOUT_MIN: Span = Span::from_secs(1);

pub(super) fn faults(replicate: &Replicate) -> Vec<FieldError> {
    let (is_sync, timeout) = (replicate.is_sync(), replicate.timeout);
    let unused =
        ("it has an effect only with `mode: sync`", "add `mode: sync`, or remove this key");
    let rules = [
        (
            "/copies",
            is_sync && replicate.copies == 0,
            ("with `mode: sync`, answers wait for a copy", "use at least 1, or remove `mode`"),
        ),
        ("/withoutCopy", !is_sync && replicate.without_copy.is_some(), unused),
        ("/timeout", !is_sync && timeout.is_some(), unused),
        (
            "/timeout",
            is_sync && timeout.is_some_and(|timeout| timeout < TIMEOUT_MIN),
            ("it is so short that ordinary transfers would exceed it", "use at least 1s"),
        ),
    ];
    let broken = rules.into_iter().filter(|(_, is_broken, _)| *is_broken);
    broken.map(|(key, _, (why, hint))| FieldError::new(key, why).with_hint(hint)).collect()
}
