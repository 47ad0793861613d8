//! Kinds of faults with their names and durations.

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// The leader's daemon is killed.
    KillLeader,
    /// The owner's daemon is killed.
    KillOwner,
    /// All daemons are killed at once.
    KillAll,
    /// The leader's daemon hangs, then continues with its old state.
    PauseLeader,
    /// The owner's daemon hangs.
    PauseOwner,
    /// The keepers of the owner's grains hang.
    PauseKeepers,
    /// The owner's guard hangs.
    PauseGuard,
    /// The owner's daemon and the keepers of its grains hang. Its guard runs.
    PauseDaemonAndKeepers,
    /// The owner's daemon and its guard hang. The keepers run.
    PauseDaemonAndGuard,
    /// The owner is disconnected from the network.
    CutOwner,
    /// The leader is disconnected from the network.
    CutLeader,
    /// The leader is on the smaller side of a partition. With five nodes the owner is on the same side. Clients reach
    /// both sides.
    SplitLeaderAndOwner,
    /// Messages of the leader are lost. It receives all messages of the others.
    MuteLeader,
    /// Messages to the leader are lost. The others receive all messages of the leader.
    LeaderCannotReceive,
    /// Messages of the owner are lost.
    MuteOwner,
    /// All nodes lose many network frames.
    Lose,
    /// The network connection of the owner is slow.
    Slow,
    /// The power of the owner is cut.
    PowerOwner,
    /// The power of the leader is cut.
    PowerLeader,
    /// The power of all nodes is cut. They return in random order.
    PowerAll,
    /// The power of a node is cut that is both leader and owner.
    PowerLeaderAndOwner,
    /// The power of the owner is cut, and cut again while it boots.
    PowerTwice,
    /// The data folder of the leader's daemon is full.
    FullLeader,
    /// The data folder of the owner's daemon is full.
    FullOwner,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 24] = [
        Self::KillLeader,
        Self::KillOwner,
        Self::KillAll,
        Self::PauseLeader,
        Self::PauseOwner,
        Self::PauseKeepers,
        Self::PauseGuard,
        Self::PauseDaemonAndKeepers,
        Self::PauseDaemonAndGuard,
        Self::CutOwner,
        Self::CutLeader,
        Self::SplitLeaderAndOwner,
        Self::MuteLeader,
        Self::LeaderCannotReceive,
        Self::MuteOwner,
        Self::Lose,
        Self::Slow,
        Self::PowerOwner,
        Self::PowerLeader,
        Self::PowerAll,
        Self::PowerLeaderAndOwner,
        Self::PowerTwice,
        Self::FullLeader,
        Self::FullOwner,
    ];

    /// Power cuts, which are also possible on machines.
    pub const POWER: [Self; 5] = [
        Self::PowerOwner,
        Self::PowerLeader,
        Self::PowerLeaderAndOwner,
        Self::PowerAll,
        Self::PowerTwice,
    ];

    /// Kinds for a short run: one of each family.
    pub const FEW: [Self; 7] = [
        Self::KillLeader,
        Self::PauseOwner,
        Self::SplitLeaderAndOwner,
        Self::MuteLeader,
        Self::Lose,
        Self::PowerOwner,
        Self::FullLeader,
    ];

    /// Returns the name on the command line and in tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill-leader",
            Self::KillOwner => "kill-owner",
            Self::KillAll => "kill-all",
            Self::PauseLeader => "pause-leader",
            Self::PauseOwner => "pause-owner",
            Self::PauseKeepers => "pause-keepers",
            Self::PauseGuard => "pause-guard",
            Self::PauseDaemonAndKeepers => "pause-daemon-and-keepers",
            Self::PauseDaemonAndGuard => "pause-daemon-and-guard",
            Self::CutOwner => "cut-owner",
            Self::CutLeader => "cut-leader",
            Self::SplitLeaderAndOwner => "split-leader-and-owner",
            Self::MuteLeader => "mute-leader",
            Self::LeaderCannotReceive => "deaf-leader",
            Self::MuteOwner => "mute-owner",
            Self::Lose => "lose",
            Self::Slow => "slow",
            Self::PowerOwner => "power-owner",
            Self::PowerLeader => "power-leader",
            Self::PowerAll => "power-all",
            Self::PowerLeaderAndOwner => "power-leader-and-owner",
            Self::PowerTwice => "power-twice",
            Self::FullLeader => "full-leader",
            Self::FullOwner => "full-owner",
        }
    }

    /// Returns the kind with this name.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns the programs that hang on the affected nodes.
    pub(super) const fn suspended_programs(self) -> &'static [&'static str] {
        match self {
            Self::PauseLeader | Self::PauseOwner => &["scrapd"],
            Self::PauseKeepers => &["scrap-keeper"],
            Self::PauseGuard => &["scrap-guard"],
            Self::PauseDaemonAndKeepers => &["scrapd", "scrap-keeper"],
            Self::PauseDaemonAndGuard => &["scrapd", "scrap-guard"],
            Self::KillLeader
            | Self::KillOwner
            | Self::KillAll
            | Self::CutOwner
            | Self::CutLeader
            | Self::SplitLeaderAndOwner
            | Self::MuteLeader
            | Self::LeaderCannotReceive
            | Self::MuteOwner
            | Self::Lose
            | Self::Slow
            | Self::PowerOwner
            | Self::PowerLeader
            | Self::PowerAll
            | Self::PowerLeaderAndOwner
            | Self::PowerTwice
            | Self::FullLeader
            | Self::FullOwner => &[],
        }
    }

    /// Returns whether the fault is only possible, or can only be survived, with a guard beside the daemon.
    #[must_use]
    pub const fn needs_guard(self) -> bool {
        matches!(self, Self::PauseGuard | Self::PauseDaemonAndKeepers | Self::PauseDaemonAndGuard)
    }

    /// Returns whether the fault is a power cut.
    pub(super) fn cuts_power(self) -> bool {
        Self::POWER.contains(&self)
    }

    /// Returns the shortest and the longest duration, in milliseconds.
    pub(super) const fn duration_range(self) -> (u64, u64) {
        match self {
            Self::KillLeader | Self::KillOwner | Self::KillAll => (0, 4_000),
            Self::PauseLeader | Self::PauseOwner => (1_000, 20_000),
            Self::PauseKeepers
            | Self::PauseGuard
            | Self::PauseDaemonAndKeepers
            | Self::PauseDaemonAndGuard => (2_000, 14_000),
            Self::CutOwner | Self::CutLeader | Self::SplitLeaderAndOwner => (2_000, 15_000),
            Self::MuteLeader | Self::LeaderCannotReceive | Self::MuteOwner => (2_000, 12_000),
            Self::Lose | Self::Slow => (5_000, 12_000),
            Self::PowerOwner | Self::PowerLeader | Self::PowerLeaderAndOwner | Self::PowerTwice => {
                (1_000, 12_000)
            }
            Self::PowerAll => (500, 3_000),
            Self::FullLeader | Self::FullOwner => (4_000, 10_000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_found_by_its_name() {
        for kind in FaultKind::ALL {
            assert_eq!(FaultKind::of(kind.name()), Some(kind));
        }
        assert_eq!(FaultKind::of("kill"), None);
    }
}
