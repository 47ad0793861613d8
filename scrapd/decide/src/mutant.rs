//! Planted bugs that the simulator must find, because a check that has never failed proves nothing
//! (`docs/decisions/0019`).
//!
//! **Invariant:** without the cargo feature `mutants`, `mutant::is` returns `false` at compile time.
//!
//! **Never:** enable this feature in a program that users run. Only the simulator is built with it.

/// A bug that can be planted. Each one breaks a rule of the protocol. The code that implements the rule checks with
/// [`is`] whether its mutant is planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Mutant {
    /// The lease counts from the arrival of the answer, not from the sending of the renewal.
    LeaseFromAnswer = 1,
    /// A leader answers renewals although no majority has confirmed that it still leads.
    AnswersUnconfirmed,
    /// The leader grants renewals of a suspected node.
    AnswersSuspect,
    /// The leader grants renewals of a node that it has decided to suspect, until that is committed.
    GrantsLate,
    /// The steps of the countdown take no time.
    CountsAtOnce,
    /// Nothing kills a grain whose lease has ended.
    NoGuard,
    /// `apply` accepts commands of any epoch.
    AnyEpoch,
    /// A node accepts streams from any sender and epoch.
    AcceptsAnySender,
    /// A node accepts streams that do not continue its copy.
    AdmitsAnything,
    /// An owner prunes the snapshot at which the next stream starts.
    PrunesBases,
    /// Nodes prune the snapshot at which an offline copy ends.
    ForgetsSilent,
    /// A failover promotes the oldest copy.
    OldestCopy,
    /// A node starts its grains before its lease is granted.
    StartsUnleased,
    /// A grain that runs without a lease fails over automatically.
    TakesUnarmed,
    /// Grains fail over automatically although more than half of the data nodes are unresponsive.
    NoSilentNodeLimit,
    /// A failover does not wait for the end of the countdown.
    NoFence,
    /// A migration may use a last snapshot from before the stop.
    KeepsEarlyState,
    /// The data of a former owner becomes a copy although something was written to it.
    OverwritesHead,
    /// `apply` accepts outdated reports of nodes.
    LateReports,
    /// `apply` accepts a registration although the node has registered again since.
    OldStarts,
    /// A delayed renewal of an earlier registration replaces newer reports.
    AcceptsOldStarts,
    /// A leader uses delayed reports that were sent to an earlier leader.
    AcceptsOldTerms,
    /// The reported loss ignores renewals that the previous leader granted.
    ForgetsGrants,
    /// The leader grants renewals of a start of the daemon that is not registered.
    AnswersAnyStart,
    /// The proof of a guard counts for any start of its node.
    AttestsAnyStart,
    /// Grains under the lease are killed one lease too late.
    KillsLate,
    /// A shorter countdown applies while nodes still have the longer lease.
    ShortensAtOnce,
    /// Each step of the countdown counts twice.
    CountsDouble,
    /// `apply` assigns a grain elsewhere although its owner may still run it.
    GivesAlive,
    /// A change of owner does not increase the epoch.
    EpochStays,
    /// `apply` accepts a migration to another node or snapshot than the released one.
    MovesToAnyNode,
    /// An owner may keep a copy of its own grain.
    OwnerKeepsCopy,
    /// A migration can be aborted after the grain has its new owner.
    AbortsAfterAssign,
    /// A migration is assigned before the target has the last state.
    MovesUnfinished,
    /// An owner releases a grain that still runs.
    ReleasesRunning,
    /// An owner reports a grain as armed although it runs without a deadline.
    ArmsUndisciplined,
    /// An owner removes the deadline before the log contains that the grain is not armed.
    DisarmsFirst,
    /// A node starts a grain on any data that it has.
    RunsWithoutHead,
    /// An epoch starts from another snapshot than the chosen one.
    PromotesAnything,
    /// A grain whose data is missing starts with an empty dataset.
    CreatesEmpty,
    /// Data is restored while the grain runs.
    RestoresRunning,
    /// A node removes a copy that is still needed.
    DestroysWanted,
    /// A node discards orphans that no operator wanted to discard.
    DiscardsUnrequested,
    /// `apply` does not record orphans.
    LosesOrphans,
    /// The id of a removed node is assigned again.
    ReusesIds,
    /// The leader cuts power while more than half of the data nodes are unresponsive.
    CutsBraked,
    /// The leader cuts power while failover is switched off for maintenance.
    CutsDisarmed,
    /// The leader cuts power where this helps no grain.
    CutsForNothing,
    /// The number of voters may be even.
    EvenVoters,
    /// A grain fails over automatically while that is switched off.
    GivesDisarmed,
    /// A failover loses more than the policy permits.
    AnyLoss,
    /// A failover ignores the delay of the policy.
    NoFailoverDelay,
    /// The cluster waits for no owner after all nodes were off.
    SkipsOwnerWait,
    /// A diverged snapshot counts as part of the grain's present state.
    TakesDiverged,
    /// A failover reports that nothing is lost.
    ReportsNoLoss,
    /// A stale node takes part in the cluster again.
    IgnoresGeneration,
    /// A node acts before its start is registered.
    ActsUnregistered,
    /// An application keeps its version when a copy with older data takes over.
    KeepsNewVersion,
    /// An owner releases answers as soon as it has a snapshot, before the copy has it.
    ReleasesUncopied,
    /// The answers of a grain do not wait for its synchronous volumes.
    IgnoresSyncVolume,
    /// An owner releases answers after the timeout, before the log contains that no copy can be reached.
    ReleasesBeforeLog,
    /// A copy becomes the synchronous one before it has caught up.
    ConfirmsEarly,
    /// A failover uses a report that the synchronous copy has made while the grain still ran.
    TrustsOldReport,
    /// A failover to any copy counts as one without loss of acknowledged writes.
    TrustsAnyCopy,
    /// A new epoch keeps the synchronous copy of the one before.
    KeepsSyncCopy,
    /// A grain runs although its node does not have the present data of its volumes.
    RunsWithoutVolume,
    /// A volume is handed over while its grains still run.
    ReleasesUsedVolume,
}

impl Mutant {
    /// All mutants.
    pub const ALL: [Self; 67] = [
        Self::LeaseFromAnswer,
        Self::AnswersUnconfirmed,
        Self::AnswersSuspect,
        Self::GrantsLate,
        Self::CountsAtOnce,
        Self::NoGuard,
        Self::AnyEpoch,
        Self::AcceptsAnySender,
        Self::AdmitsAnything,
        Self::PrunesBases,
        Self::ForgetsSilent,
        Self::OldestCopy,
        Self::StartsUnleased,
        Self::TakesUnarmed,
        Self::NoSilentNodeLimit,
        Self::NoFence,
        Self::KeepsEarlyState,
        Self::OverwritesHead,
        Self::LateReports,
        Self::OldStarts,
        Self::AcceptsOldStarts,
        Self::AcceptsOldTerms,
        Self::ForgetsGrants,
        Self::AnswersAnyStart,
        Self::AttestsAnyStart,
        Self::KillsLate,
        Self::ShortensAtOnce,
        Self::CountsDouble,
        Self::GivesAlive,
        Self::EpochStays,
        Self::MovesToAnyNode,
        Self::OwnerKeepsCopy,
        Self::AbortsAfterAssign,
        Self::MovesUnfinished,
        Self::ReleasesRunning,
        Self::ArmsUndisciplined,
        Self::DisarmsFirst,
        Self::RunsWithoutHead,
        Self::PromotesAnything,
        Self::CreatesEmpty,
        Self::RestoresRunning,
        Self::DestroysWanted,
        Self::DiscardsUnrequested,
        Self::LosesOrphans,
        Self::ReusesIds,
        Self::CutsBraked,
        Self::CutsDisarmed,
        Self::CutsForNothing,
        Self::EvenVoters,
        Self::GivesDisarmed,
        Self::AnyLoss,
        Self::NoFailoverDelay,
        Self::SkipsOwnerWait,
        Self::TakesDiverged,
        Self::ReportsNoLoss,
        Self::IgnoresGeneration,
        Self::ActsUnregistered,
        Self::KeepsNewVersion,
        Self::ReleasesUncopied,
        Self::IgnoresSyncVolume,
        Self::ReleasesBeforeLog,
        Self::ConfirmsEarly,
        Self::TrustsOldReport,
        Self::TrustsAnyCopy,
        Self::KeepsSyncCopy,
        Self::RunsWithoutVolume,
        Self::ReleasesUsedVolume,
    ];
}

#[cfg(feature = "mutants")]
static PLANTED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Plants a mutant in this process, or removes the planted one.
#[cfg(feature = "mutants")]
pub fn plant(mutant: Option<Mutant>) {
    let number = mutant.map_or(0, |mutant| mutant as u8);
    PLANTED.store(number, std::sync::atomic::Ordering::SeqCst);
}

/// Returns whether this mutant is planted.
#[cfg(feature = "mutants")]
#[must_use]
pub fn is(mutant: Mutant) -> bool {
    PLANTED.load(std::sync::atomic::Ordering::Relaxed) == mutant as u8
}

/// Returns `false`: without the feature `mutants` nothing is planted.
#[cfg(not(feature = "mutants"))]
#[must_use]
pub const fn is(_: Mutant) -> bool {
    false
}
