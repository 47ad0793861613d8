//! Simulates the network and the consensus: which machines reach each other, which one leads, and when renewals and
//! their answers arrive.

use std::collections::BTreeSet;

use scrap_decide::apply::Applied;
use scrap_decide::facts::freshness::confirmations;
use scrap_decide::facts::observed::Observed;
use scrap_decide::leader::lease::renewal_verdict;
use scrap_decide::leader::voters::choose;
use scrap_decide::node::ActionFailure;
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, NodeId};
use scrap_schema::node::{Addresses, Renewal, RenewalAnswer, RenewalStatus};

use super::guard::seal;
use super::machine::LeaderState;
use super::{NoLeader, Sim};

/// Time without a leader until another one is elected.
const ELECTION_MS: u64 = 2_000;

/// Pause after a failed registration.
const REGISTER_AGAIN_MS: u64 = 300;

/// Interval at which the voters are chosen again.
const VOTERS_EVERY_MS: u64 = 1_000;

/// Delays, losses and duplicates of messages.
#[derive(Debug, Clone, Copy)]
pub struct NetworkConditions {
    /// Usual delay in one direction.
    pub lag_ms: u64,
    /// Number of messages in a thousand that have a long delay.
    pub stalls: u64,
    /// Upper limit of the long delay.
    pub stall_ms: u64,
    /// Number of messages in a thousand that are lost.
    pub losses: u64,
    /// Number of messages in a thousand that arrive a second time.
    pub duplicates: u64,
    /// Upper limit of the delay of the second one.
    pub duplicate_ms: u64,
}

impl NetworkConditions {
    /// Returns the values of a good local network.
    #[must_use]
    pub fn fair() -> Self {
        Self { lag_ms: 5, stalls: 0, stall_ms: 0, losses: 0, duplicates: 0, duplicate_ms: 0 }
    }
}

/// A message in transit.
#[derive(Debug, Clone)]
pub struct InTransit {
    sent: u64,
    pub(super) due: u64,
    from: usize,
    to: usize,
    message: SimMessage,
}

/// Content of a message.
#[derive(Debug, Clone)]
pub enum SimMessage {
    /// A renewal of a lease.
    Renewal(Box<Renewal>),
    /// Answer to a renewal.
    Answer {
        /// Registration that was renewed.
        boot: BootId,
        /// Answer of the leader.
        answer: RenewalAnswer,
    },
    /// A report or a registration that arrives late or for the second time. Its sender does not wait for the answer any
    /// more.
    Report(Box<Command>),
    /// Report of a guard that it has closed a registration.
    Attestation {
        /// Node of the guard.
        node: NodeId,
        /// The closed registration.
        boot: BootId,
    },
}

/// Outcome of sending a report.
enum Delivery {
    Arrives,
    /// The report or its answer is lost.
    Unanswered {
        arrives: bool,
    },
    /// It arrives when its sender does not wait for the answer any more.
    Late,
}

impl Sim {
    /// Returns whether messages of machine `from` reach machine `to`. Both daemons must run.
    #[must_use]
    pub fn receives_from(&self, to: usize, from: usize) -> bool {
        let running = self.machines[from].is_running() && self.machines[to].is_running();
        running && (from == to || !self.blocked_messages.contains(&(from, to)))
    }

    /// Returns whether two machines reach each other.
    #[must_use]
    pub fn can_communicate(&self, a: usize, b: usize) -> bool {
        self.receives_from(a, b) && self.receives_from(b, a)
    }

    /// Returns whether data streams between two machines work.
    #[must_use]
    pub fn can_stream(&self, a: usize, b: usize) -> bool {
        self.can_communicate(a, b) && !self.blocked_streams.contains(&(a.min(b), a.max(b)))
    }

    /// Returns the machines that vote.
    #[must_use]
    pub fn voters(&self) -> Vec<usize> {
        self.voters.iter().filter_map(|voter| self.machine_of(*voter)).collect()
    }

    /// Changes the voters as the leader does when members join, fail or leave.
    pub(super) fn choose_voters(&mut self) {
        let Some(leader) = self.leader() else { return };
        let caught_up = self.caught_up_nodes(leader);
        let machine = &self.machines[leader];
        let now = machine.now(self.now);
        let Some(leader_state) = &machine.leader_state else { return };
        let (cluster, observed) = (&machine.cluster, &leader_state.observed);
        let chosen = choose(cluster, &self.voters, machine.id, &caught_up, observed, now);
        let reached = chosen.iter().filter(|voter| caught_up.contains(voter)).count();
        // A change needs a majority of the old and of the new voters.
        if chosen != self.voters && reached * 2 > chosen.len() {
            self.judge_voters(&chosen);
            self.voters = chosen;
        }
    }

    /// Returns the nodes that the leader reaches and that have nearly all entries.
    pub(super) fn caught_up_nodes(&self, leader: usize) -> BTreeSet<NodeId> {
        let cluster = &self.machines[leader].cluster;
        let is_caught_up = |node: &NodeId| {
            let at = self.machine_of(*node).filter(|at| self.can_communicate(leader, *at));
            at.is_some_and(|at| self.machines[at].cluster.index + 10 >= cluster.index)
        };
        cluster.nodes.keys().copied().filter(is_caught_up).collect()
    }

    /// Returns whether a machine reaches more than half of the voters.
    pub(super) fn has_majority(&self, at: usize) -> bool {
        let voters = self.voters.iter().filter_map(|voter| self.machine_of(*voter));
        let reached = voters.filter(|voter| self.can_communicate(at, *voter));
        // Voters that were wiped or removed do not vote any more, but they still count.
        let majority = self.voters.len() / 2 + 1;
        reached.take(majority).count() == majority
    }

    /// Returns the machine that leads and can commit.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        self.leader.filter(|at| self.machines[*at].leader_state.is_some() && self.has_majority(*at))
    }

    /// Elects a reachable voter after some time without a leader.
    pub(super) fn elect(&mut self) {
        if let Some(period) =
            self.leader_change_ms.filter(|period| self.now.is_multiple_of(*period))
        {
            let voters = self.voters();
            let turn = usize::try_from(self.now / period).unwrap_or(0) % voters.len().max(1);
            if let Some(next) = voters.get(turn).copied().filter(|next| self.has_majority(*next)) {
                self.make_leader(next);
            }
        }
        if self.now.is_multiple_of(VOTERS_EVERY_MS) {
            self.choose_voters();
        }
        if self.leader().is_some() {
            self.leaderless_since = None;
            return;
        }
        let since = *self.leaderless_since.get_or_insert(self.now);
        if self.now < since + ELECTION_MS {
            return;
        }
        let voters = self.voters();
        if let Some(next) = voters.into_iter().find(|voter| self.has_majority(*voter)) {
            self.make_leader(next);
        }
    }

    /// Makes a machine the leader. The former leader detects it when it receives a message of the new one.
    pub fn make_leader(&mut self, at: usize) {
        // Of the entries that the former leader had appended, the first ones are committed with the first entry of the
        // new leader, which makes no decision earlier. The others are lost.
        let kept_count =
            self.random_below(u64::try_from(self.pending.len()).unwrap_or_default() + 1);
        self.pending.truncate(usize::try_from(kept_count).unwrap_or_default());
        self.pending.iter_mut().for_each(|(due, _)| *due = self.now);
        self.leader = Some(at);
        self.leaderless_since = None;
        self.elected_at = self.now;
        self.term += 1;
        self.last_contacts.clear();
        self.log_line(&self.machines[at].name.to_string(), "leads");
        let machine = &mut self.machines[at];
        let me = Some(machine.id);
        let began = Some(self.committed.index);
        let voters = self.voters.iter().copied().collect();
        let term = Some(self.term);
        let observed =
            Observed { term, me, began, voters, ..Observed::from(machine.now(self.now)) };
        machine.leader_state = Some(LeaderState {
            observed,
            planned_at: 0,
            planned_index: 0,
            waiting: Default::default(),
        });
        self.catch_up(at);
    }

    /// Sends a message. It is delayed, lost or duplicated according to [`NetworkConditions`].
    pub(super) fn send_message(&mut self, from: usize, to: usize, message: SimMessage) {
        let conditions = self.network_conditions;
        if self.random_below(1000) < conditions.losses {
            return;
        }
        let stalled = self.random_below(1000) < conditions.stalls;
        let stall = if stalled { self.random_below(conditions.stall_ms) } else { 0 };
        let lag = if from == to { 0 } else { conditions.lag_ms };
        let due = self.now + lag + stall;
        if conditions.duplicates > 0 && self.random_below(1000) < conditions.duplicates {
            let due = due + self.random_below(conditions.duplicate_ms);
            self.in_transit.push(InTransit {
                sent: self.now,
                due,
                from,
                to,
                message: message.clone(),
            });
        }
        self.in_transit.push(InTransit { sent: self.now, due, from, to, message });
    }

    /// Delivers the messages that are due.
    pub(super) fn deliver_messages(&mut self) {
        let now = self.now;
        if self.in_transit.iter().all(|transit| transit.due > now) {
            return;
        }
        let due: Vec<InTransit> =
            self.in_transit.extract_if(.., |transit| transit.due <= now).collect();
        for transit in due {
            let blocked = transit.from != transit.to
                && self.blocked_messages.contains(&(transit.from, transit.to));
            let machine = &self.machines[transit.to];
            // The message waits until the daemon continues.
            if let Some(until) = machine.pauses.daemon.filter(|_| machine.up && !blocked) {
                self.in_transit.push(InTransit { due: until, ..transit });
                continue;
            }
            if blocked || !machine.is_running() {
                continue;
            }
            match transit.message {
                SimMessage::Renewal(renewal) => {
                    self.receive_renewal(transit.from, transit.to, transit.sent, &renewal)
                }
                SimMessage::Answer { boot, answer } => {
                    self.receive_renewal_answer(transit.to, boot, answer)
                }
                SimMessage::Attestation { node, boot } => {
                    self.receive_attestation(transit.to, node, boot)
                }
                SimMessage::Report(command) => {
                    self.receive_late_report(transit.from, transit.to, *command)
                }
            }
        }
    }

    /// Handles a report whose sender does not wait for the answer any more. A former leader forwards it as every node
    /// does.
    fn receive_late_report(&mut self, from: usize, to: usize, command: Command) {
        let source = format!("{}/late", self.machines[from].name);
        match self.propose(Some(to), command) {
            Err(NoLeader) => (),
            Ok(applied) => self.log_events(&source, &applied.events),
        }
    }

    /// Proposes a report of a machine. It is delayed, lost or duplicated according to [`NetworkConditions`].
    pub(super) fn submit(&mut self, at: usize, command: Command) -> Result<Applied, NoLeader> {
        let conditions = self.network_conditions;
        if conditions.losses == 0 && conditions.stalls == 0 && conditions.duplicates == 0 {
            return self.propose(Some(at), command);
        }
        let delivery = self.random_below(1000);
        let delivery = match delivery {
            _ if delivery < conditions.losses => {
                Delivery::Unanswered { arrives: delivery.is_multiple_of(2) }
            }
            _ if delivery < conditions.losses + conditions.stalls => Delivery::Late,
            _ => Delivery::Arrives,
        };
        let to = self.machines[at].known_leader.unwrap_or(at);
        let duplicates = self.random_below(1000) < conditions.duplicates;
        let delay = match delivery {
            Delivery::Late => Some(1_000 + self.random_below(conditions.stall_ms.max(1) * 2)),
            Delivery::Arrives | Delivery::Unanswered { .. } if duplicates => {
                Some(self.random_below(conditions.duplicate_ms))
            }
            Delivery::Arrives | Delivery::Unanswered { .. } => None,
        };
        if let Some(delay) = delay {
            let message = SimMessage::Report(Box::new(command.clone()));
            self.in_transit.push(InTransit {
                sent: self.now,
                due: self.now + delay,
                from: at,
                to,
                message,
            });
        }
        match delivery {
            Delivery::Arrives => self.propose(Some(at), command),
            Delivery::Unanswered { arrives: true } => {
                let source = format!("{}/node", self.machines[at].name);
                if let Ok(applied) = self.propose(Some(at), command) {
                    self.log_events(&source, &applied.events);
                }
                Err(NoLeader)
            }
            Delivery::Unanswered { arrives: false } | Delivery::Late => Err(NoLeader),
        }
    }

    /// Sends a renewal when it is due, and registers the node if it has to.
    pub(super) fn renew(&mut self, at: usize) {
        let now = self.now;
        let machine = &mut self.machines[at];
        if !machine.is_running() || machine.id.0 == 0 {
            return;
        }
        let Some(leader) = machine.known_leader else { return };
        if machine.guard_state.is_over(machine.boot) {
            machine.register = true;
        }
        // Like the daemon, it neither registers nor renews until the lease of a closed registration has expired.
        let (timing, clock) = (machine.cluster.timing(), machine.clock.read(now));
        let written = machine.guard_state.lease.filter(|_| machine.registered.is_some());
        if machine.guard_state.is_closed() && machine.lease_holder.close(timing, written, clock) {
            return;
        }
        if machine.register && now >= machine.next_registration {
            self.register(at);
        }
        let machine = &mut self.machines[at];
        if now < machine.next_renewal {
            return;
        }
        machine.next_renewal = now + machine.cluster.timing().renew.ms();
        let renewal = machine.renewal(now, &self.sizes);
        self.send_message(at, leader, SimMessage::Renewal(Box::new(renewal)));
    }

    /// Registers a node. Each attempt has its own number, also if it was not answered.
    fn register(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.boots += 1;
        machine.next_registration = self.now + REGISTER_AGAIN_MS;
        let (node, boot, facts) = (machine.id, BootId(machine.boots), machine.facts.clone());
        let source = format!("{}/node", machine.name);
        let command = Command::RegisterNode {
            node,
            boot,
            addresses: addresses(machine.name.as_str()),
            facts,
            seal: Some(seal(boot)),
            again: machine.registered.is_some(),
            seen: Some(machine.cluster.index),
        };
        let Ok(applied) = self.submit(at, command) else { return };
        self.log_events(&source, &applied.events);
        let machine = &mut self.machines[at];
        if applied.outcome.is_err() {
            return;
        }
        machine.register = false;
        machine.boot = boot;
        machine.registered = Some(self.committed.index);
        ActionFailure::retry_after_registration(&mut machine.failed);
        machine.guard_state.register(boot);
        // The lease can be about to end, so the next renewal is due at once.
        machine.next_renewal = self.now;
    }

    /// Handles a renewal as the leader, and answers it.
    fn receive_renewal(&mut self, from: usize, to: usize, sent: u64, renewal: &Renewal) {
        let now = self.machines[to].now(self.now);
        let confirmed = self.leader() == Some(to);
        if self.leader == Some(to) {
            let key = (renewal.node, renewal.boot);
            // A renewal that arrives after a newer one does not count.
            if self.last_contacts.get(&key).is_none_or(|(_, sent)| *sent <= renewal.sent) {
                self.last_contacts.insert(key, (self.now, renewal.sent));
                let known = self.committed.nodes.get(&renewal.node).and_then(|node| node.boot);
                // The next leader has no record of what a leader without a majority has received.
                if known == Some(renewal.boot) && confirmed {
                    // A duplicate can arrive minutes after its sender has failed.
                    let last = self.judge.last_renewal.entry(renewal.node).or_default();
                    *last = sent.max(*last);
                }
            }
        }
        let machine = &mut self.machines[to];
        let Some(leader_state) = machine.leader_state.as_mut() else { return };
        let present = machine.cluster.nodes.get(&renewal.node).and_then(|node| node.boot);
        let known = leader_state.observed.record_renewal(renewal, present, now);
        // The leader confirms its majority after it has received the renewal.
        let index = machine.cluster.index;
        let confirmed = confirmed.then_some(index);
        let verdict = renewal_verdict(
            &machine.cluster,
            &leader_state.observed,
            renewal.node,
            renewal.boot,
            confirmed,
        );
        let Some(verdict) = verdict else { return };
        let confirmed = confirmations(&machine.cluster, &leader_state.observed, renewal.node);
        if verdict == RenewalStatus::Granted {
            self.judge_grant(to, renewal);
        }
        let answer = RenewalAnswer {
            sent: renewal.sent,
            verdict,
            index,
            wants_full: !known,
            confirmed,
            silence: None,
        };
        self.send_message(to, from, SimMessage::Answer { boot: renewal.boot, answer });
    }

    /// Handles the answer to a renewal, unless the node has registered again since.
    fn receive_renewal_answer(&mut self, at: usize, boot: BootId, answer: RenewalAnswer) {
        let machine = &mut self.machines[at];
        if machine.boot != boot {
            return;
        }
        machine.confirmed.take(&answer.confirmed);
        match answer.verdict {
            RenewalStatus::Granted => {
                machine.lease_holder.answered(&answer, machine.clock.read(self.now));
                machine.changed |= machine.lease_holder.applied(machine.cluster.index);
            }
            RenewalStatus::Suspected | RenewalStatus::Unregistered => machine.register = true,
            RenewalStatus::Removed => self.leave_cluster(at),
        }
    }
}

/// Returns the addresses of a machine. No program connects to them.
#[must_use]
pub fn addresses(name: &str) -> Addresses {
    Addresses { api: format!("{name}:7272"), peer: format!("{name}:7273") }
}
