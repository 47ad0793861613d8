//! The input of the health rules: the replicated state, and the reports that the leader has received.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::{GrainReport, RunReport};
use scrap_schema::time::Now;
use scrap_schema::unit::Span;

use super::copies;
use super::outlook::Outlooks;
use crate::facts::freshness::behind_after;
use crate::facts::observed::{Observed, TimerKey};
use crate::leader::failover;
use crate::leader::plan::{Blocked, BlockedReason, PlannerInput, Subject};
use crate::placement::can_run;
use crate::state::cluster::{Cluster, Grain};

/// The state of the cluster as one node sees it. The health rules and the views of the API are calculated from it.
#[derive(Debug, Clone, Copy)]
pub struct ViewInput<'a> {
    /// The replicated state.
    pub cluster: &'a Cluster,
    /// Reports that the leader received from nodes. Empty on other nodes.
    pub observed: &'a Observed,
    /// Blocked work of the leader, sorted by [`by_subject`]. Empty on other nodes.
    pub held: &'a [&'a Blocked],
    /// The leader's forecasts for the grains of offline nodes. Empty on other nodes.
    pub outlooks: &'a Outlooks,
    /// The voters and the leader.
    pub raft: &'a RaftStatus,
    /// Both clocks of this node.
    pub now: Now,
}

/// The voters and the leader, as far as this node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// Whether this node leads. Only the leader has the reports of other nodes.
    pub leads: bool,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that do not answer while there is no leader, with their addresses.
    pub unreachable: BTreeMap<NodeId, String>,
    /// The nodes that have refused the last call of this node because they lack their disk keys.
    pub locked: BTreeSet<NodeId>,
}

/// Sorts blocked work by subject, so that it can be searched. Of one subject, stuck work comes first.
#[must_use]
pub fn by_subject(waiting: &[Blocked]) -> Vec<&Blocked> {
    let mut sorted: Vec<&Blocked> = waiting.iter().collect();
    sorted.sort_by_key(|waiting| (waiting.subject, !is_stuck(&waiting.reason)));
    sorted
}

/// Returns whether the work stays blocked until something changes from outside. Otherwise it is in progress.
pub(super) fn is_stuck(reason: &BlockedReason) -> bool {
    match reason {
        BlockedReason::Member { reason, .. } => is_stuck(reason),
        BlockedReason::Lacks { .. }
        | BlockedReason::TooManyNodesSilent { .. }
        | BlockedReason::NoPlace { .. }
        | BlockedReason::NoPlaceFor { .. }
        | BlockedReason::MigrationRolledBack { .. }
        | BlockedReason::Stranded { .. }
        | BlockedReason::Starting { problem: Some(_), .. }
        | BlockedReason::NeedsOperatorConfirmation { .. }
        | BlockedReason::ManualPolicy { .. }
        | BlockedReason::StoppedThere { .. }
        | BlockedReason::DataGone { .. }
        | BlockedReason::LeavesData { .. }
        | BlockedReason::NoCopy { .. }
        | BlockedReason::LossTooLarge { .. }
        | BlockedReason::NoTemplate { .. }
        | BlockedReason::OrphanNodeOffline { .. }
        | BlockedReason::Removing { problem: Some(_), .. }
        | BlockedReason::CopyStopped { .. }
        | BlockedReason::CannotCutPower { .. }
        | BlockedReason::Disarmed { .. }
        | BlockedReason::Unhealthy { .. }
        | BlockedReason::PowerFailure
        | BlockedReason::TooFewCopies { .. } => true,
        BlockedReason::Countdown { .. }
        | BlockedReason::OwnerWithoutPower { .. }
        | BlockedReason::StartOrder
        | BlockedReason::CutsPower { .. }
        | BlockedReason::OwnerSilent { .. }
        | BlockedReason::FailoverDelay { .. }
        | BlockedReason::OwnerAwaited { .. }
        | BlockedReason::PromotionLimit { .. }
        | BlockedReason::CopyReportsPending
        | BlockedReason::CopyUnsettled { .. }
        | BlockedReason::EpochRejected { .. }
        | BlockedReason::Removing { problem: None, .. }
        | BlockedReason::PreCopy { .. }
        | BlockedReason::PreparingCopy { .. }
        | BlockedReason::Stopping { .. }
        | BlockedReason::SendingFinalIncrement { .. }
        | BlockedReason::Starting { problem: None, .. }
        | BlockedReason::Working { .. }
        | BlockedReason::Unpacking { .. }
        | BlockedReason::LoadingBackup { .. }
        | BlockedReason::GrainBusy { .. }
        | BlockedReason::Fetching { .. }
        | BlockedReason::CopyFetches { .. }
        | BlockedReason::Moving { .. } => false,
    }
}

/// Returns whether work is blocked only for a copy. The grain itself can run and move.
fn is_about_copy(reason: &BlockedReason) -> bool {
    matches!(
        reason,
        BlockedReason::TooFewCopies { .. }
            | BlockedReason::CopyStopped { .. }
            | BlockedReason::CopyFetches { .. }
    )
}

impl<'a> ViewInput<'a> {
    /// Returns the blocked work on a subject. Leaves out copies for which the cluster has no nodes.
    #[must_use]
    pub fn blocked(&self, subject: Subject) -> Option<&Blocked> {
        self.all_blocked(subject).find(|waiting| !copies::lacks_only_nodes(self, waiting))
    }

    /// Returns an online node that has not reported to this leader yet. Its copies would seem to be missing.
    #[must_use]
    pub fn unreported_node(&self) -> Option<&'a Name> {
        let mut online = self.cluster.online_nodes();
        online.find(|node| !self.observed.has_full_report(node.id)).map(|node| &node.name)
    }

    /// Returns all blocked work on a subject. Stuck work comes first.
    fn all_blocked(&self, subject: Subject) -> impl Iterator<Item = &Blocked> {
        let at = self.held.partition_point(|waiting| waiting.subject < subject);
        let waiting = self.held.iter().skip(at).copied();
        waiting.take_while(move |waiting| waiting.subject == subject)
    }

    /// Returns the blocked work that keeps a grain from running or from moving. Stuck work is preferred.
    pub(super) fn blocked_run(&self, grain: &Grain) -> Option<&Blocked> {
        let operation = grain.operation.map(Subject::Operation);
        let subjects = [Some(Subject::Grain(grain.id)), operation].into_iter().flatten();
        let waiting = subjects.flat_map(|subject| self.all_blocked(subject));
        waiting
            .filter(|waiting| !is_about_copy(&waiting.reason))
            .min_by_key(|waiting| !is_stuck(&waiting.reason))
    }

    /// Returns the blocked work on a grain or on its operation. Stuck work is preferred.
    #[must_use]
    pub fn blocked_grain(&self, grain: &Grain) -> Option<&Blocked> {
        let operation = grain.operation.and_then(|it| self.blocked(Subject::Operation(it)));
        let grain = self.blocked(Subject::Grain(grain.id));
        let stuck = |waiting: &&Blocked| is_stuck(&waiting.reason);
        grain.filter(stuck).or(operation.filter(stuck)).or(grain).or(operation)
    }

    /// Returns the name of a node, or its number if it is not a member any more.
    #[must_use]
    pub fn node_label(&self, node: NodeId) -> String {
        self.cluster.node_name(node)
    }

    /// Returns the same as a [`Name`].
    #[must_use]
    pub fn node_name(&self, node: NodeId) -> Option<Name> {
        self.node_label(node).parse().ok()
    }

    /// Returns whether a node that can take the grain over has all its acknowledged writes.
    #[must_use]
    pub fn has_sync_copy(&self, grain: &Grain) -> bool {
        let can_take_over = |copy| self.is_online(copy) && can_run(self.cluster, grain, copy);
        let is_beside = |it: &&Grain| it.sync.copy.is_none() || it.sync.copy == grain.sync.copy;
        grain.sync.copy.is_some_and(can_take_over)
            && self.cluster.group_of(grain).iter().all(is_beside)
    }

    /// Returns whether a node is a member whose lease is renewed.
    #[must_use]
    pub fn is_online(&self, node: NodeId) -> bool {
        self.cluster.is_online(node)
    }

    /// Returns for how long the owner of a grain can have written what a failover to the copy on `node` would lose.
    /// `None`: there is no copy, or the owner has not checked it since its return.
    #[must_use]
    pub fn lag(&self, grain: &Grain, node: NodeId) -> Option<Span> {
        let lag = failover::lag(self.planner_input(), grain, node)?;
        (!self.includes_downtime(grain, lag)).then_some(lag)
    }

    /// Returns whether the owner of a grain has not checked all copies since its return.
    pub(super) fn awaits_check_of_copies(&self, grain: &Grain) -> bool {
        let lag = |node: &NodeId| failover::lag(self.planner_input(), grain, *node);
        grain.standbys.iter().filter_map(lag).any(|lag| self.includes_downtime(grain, lag))
    }

    /// Returns whether the age of a copy can include a time in which the owner was off and wrote nothing. A daemon that
    /// has just started has no record of when its grain stopped. It checks the copies within their usual age.
    fn includes_downtime(&self, grain: &Grain, lag: Span) -> bool {
        let usual = behind_after(&self.cluster.policy_of(grain), self.cluster.timing());
        let owner = self.cluster.owner_of(grain);
        let has_just_started = owner.is_some_and(|owner| {
            // Daemons that were there before this leader have checked their copies.
            let is_new = self.observed.began.is_some_and(|began| owner.registered > began);
            let online = owner.boot.map(|boot| TimerKey::Online(owner.id, boot));
            let online = online.map(|online| self.observed.elapsed(online, self.now.boot));
            is_new && owner.liveness.is_online() && online.is_none_or(|online| online < usual)
        });
        lag > usual && has_just_started && !self.observed.has_lost_data(grain)
    }

    /// Returns the smallest lag of the reachable copies to which the grain can fail over. Without such a copy, returns
    /// that of the copies that are only stored. `None`: everything would be lost.
    #[must_use]
    pub fn best_lag(&self, grain: &Grain) -> Option<Span> {
        self.failover_lag(grain).or_else(|| self.least_lag(grain, |_| true))
    }

    /// Returns the smallest lag of the reachable copies on nodes that can run the grain.
    pub(super) fn failover_lag(&self, grain: &Grain) -> Option<Span> {
        self.least_lag(grain, |node| can_run(self.cluster, grain, node))
    }

    fn least_lag(&self, grain: &Grain, counts: impl Fn(NodeId) -> bool) -> Option<Span> {
        let nodes = grain.standbys.iter().copied();
        let nodes = nodes.filter(|node| self.is_online(*node) && counts(*node));
        nodes.filter_map(|node| self.lag(grain, node)).min()
    }

    /// Returns the part that the planners and their previews read.
    #[must_use]
    pub fn planner_input(&self) -> PlannerInput<'a> {
        PlannerInput { cluster: self.cluster, observed: self.observed, now: self.now }
    }

    /// Returns the owner's report about a grain.
    #[must_use]
    pub fn owner_report(&self, grain: &Grain) -> Option<&'a GrainReport> {
        self.observed.report(grain.owner?, grain.id)
    }

    /// Returns the owner's report about the processes of a grain, if it is from the current epoch and not older than
    /// the start of the grain.
    pub(super) fn run_report(&self, grain: &Grain) -> Option<&'a RunReport> {
        let run = self.owner_report(grain)?.run.as_ref().filter(|run| run.epoch == grain.epoch);
        run.filter(|_| !self.is_older_than_start(grain))
    }

    /// Returns whether the owner's last report was sent before the grain responded.
    pub(super) fn is_older_than_start(&self, grain: &Grain) -> bool {
        let report = grain.owner.and_then(|owner| self.observed.nodes.get(&owner));
        report.is_some_and(|report| report.precedes_start(grain, self.cluster.timing()))
    }
}
