//! Checks decisions and actions when they are made: when a node may be suspected, whose power is cut, which nodes vote,
//! what a failover must wait for, and what may happen to data. Does not use the code that implements these rules.

use std::collections::BTreeSet;

use scrap_decide::leader::power_fencing::FencingRequest;
use scrap_decide::leader::{Blocked, BlockedReason, Subject};
use scrap_decide::node::DatasetRole;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_schema::command::{AssignCause, Command, Proposal};
use scrap_schema::id::{BootId, Epoch, GrainId, NodeId};
use scrap_schema::node::Renewal;
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::spec::Policy;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use super::Sim;
use super::invariants::most_nodes_unresponsive;
use super::volumes::work_on;

/// Longest time until diverged data is listed as an orphan, once its node is healthy.
const LISTED_WITHIN_MS: u64 = 60_000;
/// Time that a failover waits for an owner after a cold start of the cluster.
const AWAITED: Span = Span::from_secs(180);

/// Returns whether an operator has requested a failover of the grain or the promotion of an orphan.
fn has_operator_request(cluster: &Cluster, grain: &Grain) -> bool {
    work_on(cluster, grain).any(|it| matches!(it, Work::Failover { .. } | Work::Promote { .. }))
}

/// Returns the grain and the epoch to which an entry refers.
pub(super) fn epoch_of(command: &Command) -> Option<(GrainId, Epoch)> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have no epoch")]
    match command {
        Command::AssignGrain { grain, epoch, .. }
        | Command::DisableGrainLease { grain, epoch }
        | Command::SetStandbys { grain, epoch, .. }
        | Command::ResizeGrain { grain, epoch, .. }
        | Command::PinCopyBase { grain, epoch, .. }
        | Command::BeginMigration { grain, epoch, .. }
        | Command::QuiesceGrain { grain, epoch, .. }
        | Command::AbortMigration { grain, epoch, .. }
        | Command::RollBackMigration { grain, epoch, .. }
        | Command::EndMigration { grain, epoch, .. }
        | Command::DatasetCreated { grain, epoch }
        | Command::GrainLeaseEnabled { grain, epoch, .. }
        | Command::GrainStarted { grain, epoch, .. }
        | Command::GrainStopped { grain, epoch, .. }
        | Command::GrainReleased { grain, epoch, .. }
        | Command::SnapshotTaken { grain, epoch, .. }
        | Command::GrainRestored { grain, epoch, .. }
        | Command::GrainHealth { grain, epoch, .. }
        | Command::EpochRejected { grain, epoch, .. } => Some((*grain, *epoch)),
        _ => None,
    }
}

impl Sim {
    /// Checks a committed entry.
    pub(super) fn judge_rules(&mut self, before: Option<&Cluster>, proposal: &Proposal) {
        if let Some((grain, epoch)) = epoch_of(&proposal.command) {
            let grain_epoch =
                before.unwrap_or(&self.committed).grains.get(&grain).map(|grain| grain.epoch);
            if grain_epoch.is_some_and(|grain_epoch| grain_epoch != epoch) {
                let name = self.name(grain);
                self.report_violation(format!(
                    "`{}` of epoch {epoch} changes grain {name}, which is in another epoch",
                    proposal.command
                ));
            }
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have no such rule")]
        match &proposal.command {
            Command::SuspectNode { node, boot, last_contact } => {
                self.judge_last_contact(*node, *boot, *last_contact);
            }
            Command::AddNode { node, .. } => {
                let id = self.committed.node_named(&node.name).map(|node| node.id);
                if id.is_some_and(|id| self.judge.removed.contains(&id)) {
                    self.report_violation(format!(
                        "node {} gets the id of a removed node",
                        node.name
                    ));
                }
            }
            Command::RegisterNode { node, boot, .. } => {
                let newest = self.judge.boots.entry(*node).or_insert(*boot);
                let is_older = *newest > *boot;
                *newest = (*newest).max(*boot);
                if is_older {
                    self.report_violation(format!(
                        "an earlier start of the daemon of node {node} is registered again"
                    ));
                }
            }
            Command::RemoveNode { node, .. } => {
                self.judge.removed.insert(*node);
            }
            Command::AssignGrain {
                grain,
                to,
                base: Some(base),
                cause: AssignCause::Failover { loss },
                ..
            } => {
                let Some(before) = before else { return };
                let loss = loss.as_ref().filter(|loss| !loss.keeps_acknowledged);
                let window = loss.map_or(Span::ZERO, |loss| Span::from_ms(loss.window_ms));
                if let Some(error) = self.early_failover_error(before, *grain, proposal, window) {
                    let name = self.name(*grain);
                    self.report_violation(format!("grain {name} fails over, but {error}"));
                }
                self.judge_freshest(before, *grain, *to, base);
            }
            _ => (),
        }
    }

    /// Checks a renewal that is granted.
    pub(super) fn judge_grant(&mut self, at: usize, renewal: &Renewal) {
        let known = self.machines[at].cluster.nodes.get(&renewal.node);
        let generation = self.committed.generation();
        if let Some(known) = known.filter(|known| known.generation != generation) {
            let name = known.name.clone();
            self.report_violation(format!(
                "the lease of node {name} is renewed, but the node belongs to another generation"
            ));
        }
        let newest = self.judge.granted.entry((renewal.node, renewal.boot)).or_insert(renewal.wall);
        *newest = renewal.wall.max(*newest);
    }

    /// Checks that the time in a suspicion is not before the last granted renewal, whichever leader granted it.
    fn judge_last_contact(&mut self, node: NodeId, boot: BootId, last_contact: Timestamp) {
        let Some(known) = self.committed.nodes.get(&node) else { return };
        let granted = self.judge.granted.get(&(node, boot));
        if granted.is_some_and(|granted| last_contact < *granted) && !self.wall_clock_changed {
            let name = known.name.clone();
            self.report_violation(format!(
                "node {name} is suspected with a time before its last granted renewal"
            ));
        }
    }

    /// Checks that a node was unresponsive for long enough when the leader suspects it. Only the time since this leader
    /// was elected counts.
    pub(super) fn judge_silence(&mut self, node: NodeId) {
        let Some(known) = self.committed.nodes.get(&node) else { return };
        let last_contact =
            known.boot.and_then(|boot| self.last_contacts.get(&(node, boot))).map(|(at, _)| *at);
        let unresponsive_ms = self.now - last_contact.unwrap_or(0).max(self.elected_at);
        // Tolerates 2 % for the drift of the clocks.
        if unresponsive_ms * 100 < self.committed.timing().suspect.ms() * 98 {
            let name = known.name.clone();
            self.report_violation(format!(
                "node {name} is suspected after only {unresponsive_ms} ms without a renewal"
            ));
        }
    }

    /// Returns why an automatic failover must not happen yet.
    fn early_failover_error(
        &self,
        before: &Cluster,
        grain: GrainId,
        proposal: &Proposal,
        window: Span,
    ) -> Option<String> {
        let grain = before.grains.get(&grain)?;
        let owner = before.nodes.get(&grain.owner?)?;
        if has_operator_request(before, grain) {
            return None;
        }
        let policy = &before.policies.get(&grain.spec.policy)?.policy.failover;
        let identity = before.identity.as_ref()?;
        // A failover that was decided before the disarm may be committed after it.
        if (identity.disarmed.is_some() || owner.disarmed.is_some()) && !self.is_delayed_entry {
            return Some("the cluster or its owner is disarmed".to_owned());
        }
        if window > policy.max_data_loss && !self.is_delayed_entry {
            return Some(format!(
                "it loses {window}, but its policy allows only {}",
                policy.max_data_loss
            ));
        }
        let last_renewal = self.judge.last_renewal.get(&owner.id).copied().unwrap_or(0);
        let unresponsive_ms = self.now - last_renewal + 3_000;
        // If the owner has rejected the epoch, the grain never began there and the failover has no delay.
        let began = grain.epoch_rejection == Default::default();
        let prompt = self.network_conditions.stalls == 0 && !self.wall_clock_changed;
        // After `scrapctl node confirm-off` the grains of the node may start elsewhere at once. The delay of the policy
        // does not apply.
        let confirmed = owner.off.as_ref().is_some_and(|off| off.by.is_person());
        // The delay is limited for an owner that sends renewals but does not get online.
        let gone_ms = owner
            .liveness
            .last_contact()
            .map_or(0, |last_contact| proposal.at.since(last_contact).ms());
        let returns = gone_ms * 100 < policy.after.ms() * 2 * 98;
        if began
            && !confirmed
            && returns
            && unresponsive_ms * 100 < policy.after.ms() * 98
            && prompt
        {
            return Some(format!("its policy gives the owner {} to return", policy.after));
        }
        // `judge_acknowledged` checks that a grain with a synchronous copy loses nothing.
        let awaited_since = owner
            .cold_start_since
            .filter(|_| grain.sync.copy.is_none())
            .filter(|_| owner.off.is_none() && began && !self.wall_clock_changed)?;
        let waited = proposal.at.since(awaited_since);
        (waited.ms() * 100 < AWAITED.ms() * 98).then(|| {
            format!("the leader has waited only {waited} for its owner since the cold start")
        })
    }

    /// Checks that the limit for lost data never blocks the failover to a copy on schedule. This applies to the built-in
    /// policies, and to others with the limit that `docs/policies.md` recommends.
    pub(super) fn judge_waiting(&mut self, at: usize, waiting: &[Blocked]) {
        for Blocked { subject, reason } in waiting {
            let (Subject::Grain(id), BlockedReason::LossTooLarge { node, is_at_risk: false, .. }) =
                (subject, reason)
            else {
                continue;
            };
            let cluster = &self.machines[at].cluster;
            let Some(grain) = cluster.grains.get(id) else { continue };
            let (policy, timing) = (cluster.policy_of(grain), cluster.timing());
            let every = policy.replicate.every;
            let slack = Span::from_secs(5).max(Span::from_ms(every.ms() / 2));
            let recommended = every + slack + timing.suspect + timing.lease + timing.kill;
            let is_covered = policy.failover.max_data_loss >= recommended
                || Policy::built_in().iter().any(|(_, built_in)| *built_in == *policy);
            let observed = self.machines[at].leader_state.as_ref().map(|it| &it.observed);
            let is_on_schedule = grain.standbys.iter().any(|standby| {
                let report = observed.and_then(|it| it.report(*standby, *id));
                let head = report.and_then(|it| it.data.as_ref()?.head.as_ref());
                cluster.node_name(*standby) == *node
                    && !grain.pinned_copy_bases.contains_key(standby)
                    && head.is_some_and(|head| head.name.epoch == grain.epoch)
            });
            if is_covered
                && is_on_schedule
                && cluster.is_armed(grain)
                && !has_operator_request(cluster, grain)
            {
                let name = self.name(*id);
                self.report_violation(format!(
                    "grain {name} has a copy on schedule, but does not fail over: {reason}"
                ));
            }
        }
    }

    /// Checks that the leader had no report of a newer copy in the same line on another suitable node.
    fn judge_freshest(&mut self, before: &Cluster, id: GrainId, to: NodeId, base: &Snapshot) {
        let Some(old) = before.grains.get(&id) else { return };
        // The newest copy can be on a node without the other members of a group, or without the device.
        let has_choice = !old.shares() && old.spec.program().devices.is_empty();
        if has_operator_request(before, old) || self.is_delayed_entry || !has_choice {
            return;
        }
        let Some(leader_state) = self.leader.and_then(|at| self.machines[at].leader_state.as_ref())
        else {
            return;
        };
        let mut newer_node = None;
        for node in old.standbys.iter().filter(|node| **node != to) {
            let Some(known) = before.nodes.get(node) else { continue };
            let is_suitable =
                known.liveness.is_online() && known.drain.is_none() && !known.spec.cordoned;
            let is_suitable = is_suitable && known.role == scrap_schema::node::NodeRole::Data;
            let data =
                leader_state.observed.report(*node, id).and_then(|report| report.data.as_ref());
            let head = data.filter(|data| !data.owner).and_then(|data| data.head.as_ref());
            // The copy is newer within the epoch of the chosen one, so nothing has diverged in between.
            let newer = head.filter(|head| {
                head.name.epoch == base.name.epoch
                    && head.name.seq > base.name.seq
                    && head.name.epoch == old.epoch
                    && head.name.purpose != scrap_schema::snapshot::Purpose::Orphan
            });
            if is_suitable && newer.is_some() {
                newer_node = Some(known.name.clone());
            }
        }
        if let Some(newer_node) = newer_node {
            let name = self.name(id);
            self.report_violation(format!(
                "grain {name} fails over to an older copy than that on node {newer_node}"
            ));
        }
    }

    /// Checks the nodes whose power the leader plans to cut, against the state that the leader has.
    pub(super) fn judge_cuts(&mut self, at: usize, requests: &[FencingRequest]) {
        for request in requests {
            let cluster = &self.machines[at].cluster;
            let mut owned_grains =
                cluster.grains.values().filter(|grain| grain.owner == Some(request.node));
            let disarmed = cluster.disarmed(Some(request.node)).is_some();
            let error =
                match (most_nodes_unresponsive(cluster), disarmed, owned_grains.next().is_some()) {
                    (true, ..) => "more than half of the data nodes are unresponsive",
                    (_, true, _) => "the node is disarmed",
                    (.., false) => "the node owns no grains",
                    (false, false, true) => continue,
                };
            self.report_violation(format!(
                "the leader cuts the power of node {}, but {error}",
                request.name
            ));
        }
    }

    /// Checks the new voters.
    pub(super) fn judge_voters(&mut self, chosen: &BTreeSet<NodeId>) {
        let (count, before) = (chosen.len(), self.voters.len());
        if count.is_multiple_of(2) || count > 5 {
            self.report_violation(format!(
                "the leader chooses {count} voters, which is even or more than 5"
            ));
        }
        // An operator can have removed a voter while another one was offline.
        let left =
            self.voters.iter().filter(|voter| self.committed.nodes.contains_key(voter)).count();
        if count < before && count < 3 && left >= 3 {
            self.report_violation(format!(
                "the leader reduces the number of voters from {before} to {count}"
            ));
        }
    }

    /// Checks that diverged data becomes an orphan and is listed in time.
    pub(super) fn judge_listing(&mut self) {
        if !self.now.is_multiple_of(1_000) {
            return;
        }
        // If reports are lost or late, there is no limit for their arrival.
        if self.network_conditions.stalls > 0 || self.network_conditions.losses > 0 {
            return self.unlisted_since.clear();
        }
        let leader = self.leader();
        let mut unlisted = BTreeSet::new();
        for (at, machine) in self.machines.iter().enumerate() {
            let is_healthy = leader.is_some_and(|leader| self.can_communicate(leader, at))
                && machine.id.0 != 0
                && machine.registered.is_some_and(|index| index <= machine.cluster.index)
                && machine.foreign_disk == 0;
            if !is_healthy {
                continue;
            }
            let listed = |grain: GrainId, epoch, guid| {
                let mut known = self.committed.orphans.values();
                known.any(|orphan| {
                    (orphan.key.grain, orphan.key.epoch, orphan.key.node)
                        == (grain, epoch, machine.id)
                        && orphan.head.guid == guid
                })
            };
            for ((grain, epoch), orphan) in &machine.orphans {
                if !listed(*grain, *epoch, orphan.head.metadata.guid) {
                    unlisted.insert((at, *grain, *epoch));
                }
            }
            let heads = machine.datasets.iter().filter(|(_, it)| it.role == DatasetRole::Owner);
            for (grain, dataset) in heads {
                let known = self.committed.grains.get(grain);
                let is_outdated = known
                    .is_some_and(|it| it.owner != Some(machine.id) && it.epoch > dataset.epoch);
                if is_outdated && !machine.instances.contains_key(grain) {
                    unlisted.insert((at, *grain, dataset.epoch));
                }
            }
        }
        let now = self.now;
        self.unlisted_since.retain(|key, _| unlisted.contains(key));
        let mut overdue = Vec::new();
        for key in unlisted {
            let since = *self.unlisted_since.entry(key).or_insert(now);
            if now == since + LISTED_WITHIN_MS {
                overdue.push(key);
            }
        }
        for (at, grain, epoch) in overdue {
            let (node, name) = (self.machines[at].name.clone(), self.name(grain));
            self.report_violation(format!(
                "the diverged data of grain {name}, epoch {epoch}, on node {node} is not listed as an orphan after a minute"
            ));
        }
    }
}
