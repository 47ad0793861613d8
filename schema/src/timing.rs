//! The lease timeouts, their presets, and the check that a failover is safe with them.
//!
//! **Invariant:** with timeouts that `Timing::check` accepts, the grains of an unresponsive node are dead before its
//! countdown ends, even if the two clocks differ by 2 %.
//!
//! **Never:** shorten the countdown of a running cluster while a longer lease can be in use
//! (`docs/decisions/0029-lease-timeouts-change-in-two-steps.md`).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::unit::Span;

/// The minimum of [`Timing::kill`]. After the end of the lease a keeper asks the grain to stop, waits for a grace
/// period, kills it, and verifies that no process is left. The keeper and `scrap-guard` compare their own timeouts with
/// this value at compile time.
pub const KILL_MIN: Span = Span::from_secs(2);

/// The lease timeouts of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Interval between two renewals of a node's lease.
    pub renew: Span,
    /// Time without a renewal after which the leader rejects further renewals and starts the countdown.
    pub suspect: Span,
    /// A node stops the grains that need the lease when this time has passed since it sent its last granted renewal.
    pub stop: Span,
    /// These grains are killed when this time has passed since the same moment and they still run.
    pub lease: Span,
    /// Longest time from the end of the lease until these grains are dead. At least [`KILL_MIN`].
    pub kill: Span,
    /// Length of one tick of the countdown. Each tick is committed to the log.
    pub tick: Span,
    /// Number of ticks after which the node counts as fenced.
    pub ticks: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Preset::Standard.timing()
    }
}

/// A named set of lease timeouts. `docs/lease.md` explains the values and their calculation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// For Wi-Fi, slow disks and machines that sometimes stall.
    Calm,
    /// For most networks.
    #[default]
    Standard,
    /// For a wired network and fast disks.
    Swift,
}

impl Preset {
    /// All presets.
    pub const ALL: [Self; 3] = [Self::Calm, Self::Standard, Self::Swift];

    /// Returns the name of the preset as users write it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Standard => "standard",
            Self::Swift => "swift",
        }
    }

    /// Returns the timeouts of the preset.
    #[must_use]
    pub fn timing(self) -> Timing {
        let (ms, s) = (Span::from_ms, Span::from_secs);
        let ([renew, suspect, stop, lease, kill, tick], ticks) = match self {
            Self::Calm => ([s(2), s(9), s(18), s(25), s(6), s(4)], 9),
            Self::Standard => ([s(1), s(3), s(6), s(9), s(4), s(2)], 8),
            Self::Swift => ([ms(500), s(2), s(4), s(5), s(2), s(1)], 8),
        };
        Timing { renew, suspect, stop, lease, kill, tick, ticks }
    }
}

impl fmt::Display for Preset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// Error for a name that is not a preset.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not one of `calm`, `standard`, `swift`")]
pub struct NoSuchPreset(String);

impl FromStr for Preset {
    type Err = NoSuchPreset;

    fn from_str(text: &str) -> Result<Self, NoSuchPreset> {
        let found = Self::ALL.into_iter().find(|preset| preset.word() == text);
        found.ok_or_else(|| NoSuchPreset(text.chars().take(80).collect()))
    }
}

/// Why a set of timeouts is unsafe. Each variant names the relation that does not hold.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UnsafeTiming {
    /// The countdown can end before the grains of the old owner are dead.
    #[error(
        "the countdown of {ticks} × {tick} must be longer than lease {lease} + kill {kill} at 1 % clock drift: \
         {countdown_ms} ms is not more than {needed_ms} ms"
    )]
    CountdownTooShort {
        /// Number of ticks.
        ticks: u32,
        /// Length of a tick.
        tick: Span,
        /// The lease.
        lease: Span,
        /// Limit for the kill.
        kill: Span,
        /// Length of the countdown on a leader whose clock is fast, in milliseconds.
        countdown_ms: u64,
        /// Time until the grains of an owner whose clock is slow are dead, in milliseconds.
        needed_ms: u64,
    },
    /// Two timeouts are in the wrong order.
    #[error("`{smaller}` ({smaller_is}) must be less than `{larger}` ({larger_is})")]
    OutOfOrder {
        /// Name of the timeout that must be the smaller one.
        smaller: &'static str,
        /// Its value.
        smaller_is: Span,
        /// Name of the timeout that must be the larger one.
        larger: &'static str,
        /// Its value.
        larger_is: Span,
    },
    /// `kill` is shorter than the time that a keeper needs after the end of the lease.
    #[error(
        "`kill` ({is}) must be at least {KILL_MIN}: a grain is asked to end before it is killed"
    )]
    KillTooShort {
        /// The rejected value of `kill`.
        is: Span,
    },
    /// A timeout is zero.
    #[error("`{0}` must not be zero")]
    Zero(&'static str),
}

impl Timing {
    /// Returns the preset with exactly these timeouts.
    #[must_use]
    pub fn preset(&self) -> Option<Preset> {
        Preset::ALL.into_iter().find(|preset| preset.timing() == *self)
    }

    /// Returns the time from the last renewal that the leader received until the node counts as fenced, if nothing
    /// proves earlier that its grains are stopped.
    #[must_use]
    pub fn fenced_after(&self) -> Span {
        let countdown = self.tick.ms().saturating_mul(u64::from(self.ticks));
        Span::from_ms(self.suspect.ms().saturating_add(countdown))
    }

    /// Returns the timeouts for the time in which a node can have either set: the lease of `next`, with a `kill` and a
    /// countdown that cover both.
    #[must_use]
    pub fn transition_to(self, next: Self) -> Self {
        let excess = Span::from_ms(self.lease.ms().saturating_sub(next.lease.ms()));
        let interim = Self {
            suspect: self.suspect.max(next.suspect),
            kill: self.kill.max(next.kill) + excess,
            tick: self.tick.max(next.tick),
            ticks: self.ticks.max(next.ticks),
            ..next
        };
        match interim.check() {
            Ok(()) => interim,
            // One set has the longer lease, and the other one the longer `kill`.
            Err(_) => Self { ticks: self.ticks.saturating_add(next.ticks), ..interim },
        }
    }

    /// Checks that the grains of a node are dead before they can be started on another node.
    ///
    /// # Errors
    /// Returns the first relation that does not hold, with its values.
    pub fn check(&self) -> Result<(), UnsafeTiming> {
        let zeros = [("renew", self.renew), ("tick", self.tick)];
        if let Some((name, _)) = zeros.into_iter().find(|(_, span)| span.ms() == 0) {
            return Err(UnsafeTiming::Zero(name));
        }
        if self.kill < KILL_MIN {
            return Err(UnsafeTiming::KillTooShort { is: self.kill });
        }
        let order = [
            ("renew", self.renew, "suspect", self.suspect),
            ("renew", self.renew, "stop", self.stop),
            ("stop", self.stop, "lease", self.lease),
        ];
        for (smaller, smaller_is, larger, larger_is) in order {
            if smaller_is >= larger_is {
                return Err(UnsafeTiming::OutOfOrder { smaller, smaller_is, larger, larger_is });
            }
        }
        // The leader's clock can run 1 % fast and the owner's 1 % slow. Both sums are rounded down, so the countdown
        // has to be strictly longer: then it is also longer without rounding. The calculation uses u128 because a sum
        // that overflows would look small.
        let wide = |span: Span| u128::from(span.ms());
        let countdown = wide(self.tick) * u128::from(self.ticks) * 100 / 101;
        let needed = wide(self.lease) * 100 / 99 + wide(self.kill);
        if countdown <= needed {
            let narrow = |ms: u128| u64::try_from(ms).unwrap_or(u64::MAX);
            let (countdown_ms, needed_ms) = (narrow(countdown), narrow(needed));
            return Err(UnsafeTiming::CountdownTooShort {
                ticks: self.ticks,
                tick: self.tick,
                lease: self.lease,
                kill: self.kill,
                countdown_ms,
                needed_ms,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
