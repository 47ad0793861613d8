//! Validates the keys of a policy for synchronous replication.

use crate::spec::Replicate;
use crate::strict::Faults;
use crate::unit::Span;

/// Shortest `timeout`. An ordinary transfer can take a good part of it.
const TIMEOUT_MIN: Span = Span::from_secs(1);

pub(super) fn check(replicate: &Replicate, faults: &mut Faults) {
    let Replicate { copies, without_copy, timeout, .. } = *replicate;
    if replicate.is_sync() {
        let detail = "with `mode: sync`, answers wait for a copy";
        faults.require(copies > 0, "/copies", detail, "use at least 1, or remove `mode`");
        let is_enough = timeout.is_none_or(|timeout| timeout >= TIMEOUT_MIN);
        let detail = "it is so short that ordinary transfers would exceed it";
        faults.require(is_enough, "/timeout", detail, "use at least 1s");
    } else {
        let detail = "it has an effect only with `mode: sync`";
        let hint = "add `mode: sync`, or remove this key";
        faults.require(without_copy.is_none(), "/withoutCopy", detail, hint);
        faults.require(timeout.is_none(), "/timeout", detail, hint);
    }
}
