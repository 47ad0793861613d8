//! Decides which findings on its host a node reports, when it repeats them, and when it scrubs its storage.
//!
//! The scrubs of the nodes are spread over a week. A node also reports datasets of grains that are not copied, because
//! the replicated state has to contain them when the node fails.
//!
//! **Invariant:** the same message is repeated after ten minutes at the earliest.
//!
//! **Never:** start a scrub of storage that is not healthy.

use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::{PoolFacts, PoolState};
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, Span};

mod child_datasets;

pub use child_datasets::child_dataset_reports;

/// The same alert is not repeated within this time.
const REPEAT_AFTER: Span = Span::from_secs(600);

/// Returns whether a node reports `what`. `last` is its previous alert, with the time.
#[must_use]
pub fn should_report(last: Option<(&str, BootTime)>, what: &str, now: BootTime) -> bool {
    last.is_none_or(|(last_text, at)| last_text != what || now.since(at) >= REPEAT_AFTER)
}

/// The scrub intervals of nodes differ by multiples of this. If all nodes scrubbed at once, all grains would be slower.
const SCRUB_STAGGER: Span = Span::from_secs(24 * 3600);

/// Returns the time before which the last scrub must have been for the storage of a node to be scrubbed now; `None`: it
/// is not scrubbed now. No storage remains unscrubbed for more than a week longer than `every`. Zero means that SCRAP
/// starts no scrubs. Storage that is not healthy is not scrubbed, because it has other work to do.
#[must_use]
pub fn scrub_before(
    node: NodeId,
    every: Span,
    pool: Option<PoolState>,
    now: Timestamp,
) -> Option<Timestamp> {
    if every == Span::ZERO || pool != Some(PoolState::Online) {
        return None;
    }
    let apart = SCRUB_STAGGER.ms().saturating_mul(node.0 % 7);
    let ago = i64::try_from(every.ms().saturating_add(apart)).unwrap_or(i64::MAX);
    Some(Timestamp(now.0.saturating_sub(ago)))
}

/// A disk with less free space than this, and than one per cent of its size, counts as full.
const SPARE: Bytes = Bytes(1 << 30);

/// Returns whether a disk is full that grains share with other programs. The space that these programs use does not
/// matter until then.
#[must_use]
pub fn is_disk_full(size: Bytes, free: Bytes) -> bool {
    free < SPARE.min(Bytes(size.0 / 100))
}

/// A message about a node, without the name of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAlert {
    /// The message.
    pub what: String,
    /// Whether it reports that a problem is over.
    pub harmless: bool,
}

/// Returns an alert if the storage of a node has changed since the state that the node reported last. The main pool has no
/// `name`.
#[must_use]
pub fn pool_alert(
    name: Option<&Name>,
    previous: &PoolFacts,
    current: &PoolFacts,
) -> Option<HostAlert> {
    let state = (current.state != previous.state).then(|| match current.state {
        PoolState::Online => format!("was {} and is online again", previous.state),
        PoolState::Degraded | PoolState::ReadOnly | PoolState::Suspended | PoolState::Faulted => {
            format!("is {} now", current.state)
        }
    });
    let errors = match current.errors {
        0 if previous.errors > 0 => Some("has no known errors any more".to_owned()),
        1 if previous.errors == 0 => Some("has an error that it could not repair".to_owned()),
        errors if errors > previous.errors => {
            Some(format!("has {errors} errors that it could not repair"))
        }
        _ => None,
    };
    let harmless = current.state == PoolState::Online && current.errors == 0;
    let why = current.what.as_ref().filter(|_| !harmless);
    let why = why.map_or_else(String::new, |what| format!(": {what}"));
    let message: Vec<String> = state.into_iter().chain(errors).collect();
    let storage = name.map_or_else(|| "storage".to_owned(), |name| format!("pool {name}"));
    (!message.is_empty()).then(|| HostAlert {
        what: format!("its {storage} {}{why}", message.join(" and ")),
        harmless,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alert_is_repeated_after_a_pause() {
        let previous = Some(("the table is gone", BootTime(1_000)));
        for (last, what, now, expected) in [
            (None, "the table is gone", 0, true),
            (previous, "the table is gone", 600_999, false),
            (previous, "the table is gone", 601_000, true),
            (previous, "the table was changed", 1_001, true),
        ] {
            assert_eq!(
                should_report(last, what, BootTime(now)),
                expected,
                "{last:?}, {what} at {now}"
            );
        }
    }

    #[test]
    fn disk_is_full_below_one_per_cent_and_one_gib() {
        const GIB: u64 = 1 << 30;
        for (size, free, expected) in [
            (0, 0, false),
            (32 * GIB, 0, true),
            (32 * GIB, GIB / 4, true),
            (32 * GIB, GIB / 2, false),
            (1000 * GIB, GIB - 1, true),
            (1000 * GIB, GIB, false),
        ] {
            assert_eq!(is_disk_full(Bytes(size), Bytes(free)), expected, "{free} of {size}");
        }
    }

    #[test]
    fn nodes_scrub_on_different_days() {
        let day = 24 * 3600 * 1000;
        let (every, now) = (Span::from_secs(35 * 24 * 3600), Timestamp(100 * day));
        for (node, days) in [(1, 64), (2, 63), (6, 59), (7, 65), (8, 64)] {
            let before = scrub_before(NodeId(node), every, Some(PoolState::Online), now);
            assert_eq!(before, Some(Timestamp(days * day)), "{node}");
        }
        let late = scrub_before(NodeId(1), Span::from_ms(u64::MAX), Some(PoolState::Online), now);
        assert_eq!(late, Some(Timestamp(now.0 - i64::MAX)));
        for (every, pool) in [
            (Span::ZERO, Some(PoolState::Online)),
            (every, Some(PoolState::Degraded)),
            (every, Some(PoolState::Suspended)),
            (every, None),
        ] {
            assert_eq!(scrub_before(NodeId(1), every, pool, now), None, "{every} {pool:?}");
        }
    }

    #[test]
    fn pool_change_is_reported_once() {
        use PoolState::{Degraded, Online, Suspended};
        let pool = |state, errors, what: &str| PoolFacts {
            state,
            errors,
            what: Some(what.to_owned()).filter(|what| !what.is_empty()),
            ..PoolFacts::default()
        };
        for (previous, now, news) in [
            (pool(Online, 0, ""), pool(Online, 0, ""), ""),
            (
                pool(Online, 0, ""),
                pool(Degraded, 0, "sdb is gone."),
                "its storage is degraded now: sdb is gone.",
            ),
            (pool(Degraded, 0, "sdb is gone."), pool(Degraded, 0, "sdb is gone."), ""),
            (pool(Degraded, 0, ""), pool(Suspended, 0, ""), "its storage is suspended now"),
            (
                pool(Degraded, 0, "sdb is gone."),
                pool(Online, 0, ""),
                "+its storage was degraded and is online again",
            ),
            (
                pool(Online, 0, ""),
                pool(Online, 2, "see `zpool status`"),
                "its storage has 2 errors that it could not repair: see `zpool status`",
            ),
            (
                pool(Degraded, 0, ""),
                pool(Degraded, 1, ""),
                "its storage has an error that it could not repair",
            ),
            (
                pool(Degraded, 0, "sdb is gone."),
                pool(Online, 5, "see `zpool status`"),
                "its storage was degraded and is online again and has 5 errors that it could not repair: see `zpool status`",
            ),
            (
                pool(Online, 0, ""),
                pool(Degraded, 1, "sdb is gone."),
                "its storage is degraded now and has an error that it could not repair: sdb is gone.",
            ),
            (pool(Online, 2, ""), pool(Online, 1, ""), ""),
            (pool(Online, 2, ""), pool(Online, 0, ""), "+its storage has no known errors any more"),
        ] {
            let found = pool_alert(None, &previous, &now)
                .map(|news| format!("{}{}", if news.harmless { "+" } else { "" }, news.what));
            assert_eq!(found.unwrap_or_default(), news, "{previous:?} {now:?}");
        }
    }
}
