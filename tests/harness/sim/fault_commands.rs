//! Implements the script commands for faults of machines, clocks, disks and networks, and for changes of members.

use anyhow::{Context, Result, bail, ensure};
use scrap_decide::state::cluster::{Cluster, Outcome};
use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::unit::{Bytes, Span};

use super::Sim;
use super::disk::Content;
use super::network::NetworkConditions;

/// A power cut loses fewer than this many of the newest writes, because they were not synced.
const UNSYNCED: usize = 50;
/// Longest delay of a delayed message.
const STALL_MS: u64 = 25_000;
/// Longest time until a message arrives again.
const DUPLICATE_MS: u64 = 180_000;

impl Sim {
    /// Runs a command that causes a fault or changes members. Returns `false` for any other command.
    pub(super) fn run_fault_command(&mut self, parts: &[&str]) -> Result<bool> {
        match parts {
            ["pause", node, part, time] => {
                let (at, time): (usize, Span) = (self.machine_named(node)?, time.parse()?);
                self.pause(at, part, time.ms());
            }
            ["network-faults", stalls, losses, duplicates] => {
                let (stalls, losses, duplicates) =
                    (stalls.parse()?, losses.parse()?, duplicates.parse()?);
                let (stall_ms, duplicate_ms) = (STALL_MS, DUPLICATE_MS);
                let fair = NetworkConditions::fair();
                self.network_conditions = NetworkConditions {
                    stalls,
                    stall_ms,
                    losses,
                    duplicates,
                    duplicate_ms,
                    ..fair
                };
            }
            ["holds", state] => self.holds_fail = *state == "fail",
            ["slow-kills", time] => self.kill_slack = time.parse::<Span>()?.ms(),
            ["resume"] => self.resume_all(),
            ["lose-power", node] => {
                let at = self.machine_named(node)?;
                self.lose_power(at);
            }
            ["kill-all"] => (0..self.machines.len()).for_each(|at| self.lose_power(at)),
            ["start-all"] => (0..self.machines.len()).for_each(|at| self.start(at)),
            // Messages from `b` do not reach `a`.
            ["drop-from", a, b, state] => {
                let (a, b) = (self.machine_named(a)?, self.machine_named(b)?);
                if a != b {
                    self.set_one_way(b, a, *state != "on");
                }
            }
            ["bridge", node] => {
                let at = self.machine_named(node)?;
                self.bridge(at);
            }
            ["flap", "off"] => self.leader_change_ms = None,
            ["flap", time] => self.leader_change_ms = Some(time.parse::<Span>()?.ms().max(1_000)),
            ["wall", node, seconds] => {
                let (at, seconds): (usize, i64) = (self.machine_named(node)?, seconds.parse()?);
                self.set_wall_offset(at, seconds * 1_000);
            }
            ["slow-disk", node, time] => {
                let (at, time): (usize, Span) = (self.machine_named(node)?, time.parse()?);
                self.machines[at].apply_delay = time.ms();
            }
            ["rate", bytes] => self.rate = bytes.parse::<Bytes>()?.0.max(1),
            _ => return self.run_member_command(parts),
        }
        Ok(true)
    }

    /// Runs a command for members or operations, or checks an expectation. Returns `false` for any other command.
    fn run_member_command(&mut self, parts: &[&str]) -> Result<bool> {
        match parts {
            ["wipe", node] => {
                let at = self.machine_named(node)?;
                self.wipe(at)?;
            }
            ["new-disk", node] => {
                let at = self.machine_named(node)?;
                self.replace_disk(at);
            }
            ["rm-node", node] => {
                let node = self.node(&node.parse()?)?;
                self.remove_node(node);
            }
            ["rejoin", node] => {
                let at = self.machine_named(node)?;
                self.rejoin(at)?;
            }
            ["rejoin-as-another", node] => {
                let at = self.machine_named(node)?;
                self.rejoin_as_another(at)?;
            }
            ["recover", node] => {
                let at = self.machine_named(node)?;
                self.recover(at)?;
            }
            ["cancel-all"] => self.cancel_all(),
            ["expect", grain, "on", node] => {
                let (grain, at) = (self.grain(grain)?, self.machine_named(node)?);
                if !self.machines[at].instances.contains_key(&grain) {
                    let violation =
                        format!("grain {} does not run on node {node}", self.name(grain));
                    self.report_violation(violation);
                }
            }
            // The grain must have run there since the log began.
            ["expect", grain, "on", node, "all-the-time"] => {
                let (grain, at) = (self.grain(grain)?, self.machine_named(node)?);
                let run = self.machines[at].instances.get(&grain);
                let began = self.machines[at].now(self.log_start).wall;
                if run.is_none_or(|run| run.started >= began) {
                    let violation = format!(
                        "grain {} did not run on node {node} all the time",
                        self.name(grain)
                    );
                    self.report_violation(violation);
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the index of a machine by its name.
    pub(super) fn machine_named(&self, text: &str) -> Result<usize> {
        let at = self.machines.iter().position(|machine| machine.name.as_str() == text);
        at.with_context(|| format!("no machine `{text}`"))
    }

    /// Splits the machines into two halves that do not reach each other. One machine reaches both.
    fn bridge(&mut self, middle: usize) {
        self.heal();
        let others: Vec<usize> = (0..self.machines.len()).filter(|at| *at != middle).collect();
        let (left, right) = others.split_at(others.len() / 2);
        for a in left {
            for b in right {
                self.set_link(*a, *b, false);
            }
        }
    }

    /// Cuts the power of a machine. Its newest writes were neither synced nor acknowledged, and the state that its
    /// daemon has saved is a little older than its log.
    pub(super) fn lose_power(&mut self, at: usize) {
        if !self.machines[at].up {
            return;
        }
        let lost = usize::try_from(self.random_below(UNSYNCED as u64)).unwrap_or(0);
        let entries_back = self.random_below(20);
        let machine = &mut self.machines[at];
        for grain in machine.instances.keys() {
            let Some(dataset) = machine.datasets.get_mut(grain) else { continue };
            let newest = dataset.snapshots.last().map(|newest| newest.content.clone());
            let unfrozen = dataset.head.without(&newest.unwrap_or_default());
            let unsynced = unfrozen.last(lost);
            dataset.head = dataset.head.without(&unsynced);
            self.judge.discarded.entry(*grain).or_default().join(&unsynced);
            self.judge.acknowledged.entry(*grain).and_modify(|it| *it = it.without(&unsynced));
        }
        self.kill(at);
        self.restore_older_state(at, entries_back);
    }

    /// Sets the state on disk back by this number of entries. The daemon applies them again from its log.
    fn restore_older_state(&mut self, at: usize, entries: u64) {
        let until = self.machines[at].cluster.index.saturating_sub(entries);
        self.machines[at].cluster = self.replayed(until);
    }

    /// Returns the state after this number of entries.
    pub(super) fn replayed(&self, until: u64) -> Cluster {
        let mut cluster = self.initial_state.clone();
        let after = usize::try_from(cluster.index).unwrap_or(usize::MAX);
        let all = self.entries.iter().enumerate().skip(after);
        for (index, (_, proposal)) in all.take_while(|(index, _)| (*index as u64) < until) {
            scrap_decide::apply::apply(&mut cluster, index as u64 + 1, proposal);
        }
        cluster
    }

    /// Replaces all disks of a machine. It is not a member any more.
    fn wipe(&mut self, at: usize) -> Result<()> {
        let voters = self.voters();
        let left = voters.iter().filter(|voter| **voter != at).count();
        // Without a majority the cluster would be lost, which is not simulated here.
        ensure!(left * 2 > self.voters.len(), "the remaining voters are not a majority");
        self.replace_disk(at);
        let machine = &mut self.machines[at];
        machine.cluster = Default::default();
        machine.logged_index = 0;
        machine.id = NodeId(0);
        machine.known_leader = None;
        Ok(())
    }

    /// Switches a machine off and replaces the disk with the datasets by an empty one. Data that only this disk had may
    /// be missing. The log is on another disk.
    fn replace_disk(&mut self, at: usize) {
        self.kill(at);
        self.disk_failed_at = Some(self.now);
        let machine = &mut self.machines[at];
        let removed = std::mem::take(&mut machine.datasets).into_iter();
        let removed = removed.map(|(grain, dataset)| (grain, dataset.all_writes()));
        let orphans = std::mem::take(&mut machine.orphans).into_iter();
        let orphans = orphans.map(|((grain, _), orphan)| (grain, orphan.content));
        for (grain, content) in removed.chain(orphans) {
            self.judge.on_failed_disks.entry(grain).or_default().join(&content);
            self.record_possible_loss(grain, content);
        }
        self.machines[at].templates.clear();
    }

    /// Records that writes may be missing if no machine has them any more.
    pub(super) fn record_possible_loss(
        &mut self,
        grain: scrap_schema::id::GrainId,
        content: Content,
    ) {
        let mut missing = content;
        for machine in &self.machines {
            let orphans = machine.orphans.iter().filter(|((of, _), _)| *of == grain);
            let orphans = orphans.map(|(_, orphan)| orphan.content.clone());
            let heads = machine.datasets.get(&grain).map(super::disk::SimDataset::all_writes);
            for other in orphans.chain(heads) {
                missing = missing.without(&other);
            }
        }
        self.judge.discarded.entry(grain).or_default().join(&missing);
    }

    fn remove_node(&mut self, node: NodeId) {
        // A removed voter votes until another node replaces it. This is not simulated, so the others must be a majority,
        // or able to replace the only voter.
        let others = self.voters.iter().filter(|voter| **voter != node);
        let others = others.filter(|voter| self.machine_of(**voter).is_some()).count();
        let is_replaced = match self.voters.len() {
            1 => self.leader().is_some_and(|leader| {
                let mut others = self.caught_up_nodes(leader).into_iter().filter(|it| *it != node);
                others.any(|other| {
                    let other = &self.committed.nodes[&other];
                    !other.worker && other.liveness.is_online()
                })
            }),
            count => others * 2 > count,
        };
        if self.voters.contains(&node) && !is_replaced {
            return;
        }
        let command = Command::RemoveNode { node, if_index: None, leave_orphans: true };
        if self.request(command) != Some(Outcome::Done) {
            return;
        }
        self.choose_voters();
        if let Some(at) = self.machine_of(node) {
            self.leave_cluster(at);
        }
    }

    /// Handles the removal of a machine from the cluster: its daemon stops all grains and ends. The data on its disks
    /// stays.
    pub(super) fn leave_cluster(&mut self, at: usize) {
        let grains: Vec<_> = self.machines[at].instances.keys().copied().collect();
        grains.into_iter().for_each(|grain| self.end_instance(at, grain));
        self.kill_daemon(at);
        let machine = &mut self.machines[at];
        machine.id = NodeId(0);
        machine.cluster = Default::default();
        machine.logged_index = 0;
        machine.known_leader = None;
    }

    /// Joins a machine as a new node, with the data on its disks. Its old node is removed.
    fn rejoin(&mut self, at: usize) -> Result<()> {
        if self.machines[at].id.0 != 0 {
            bail!("the machine is still a member");
        }
        let name = self.machines[at].name.clone();
        if let Ok(old) = self.node(&name)
            && !self.committed.is_stale_generation(&self.committed.nodes[&old])
        {
            self.remove_node(old);
        }
        self.join(at)?;
        self.start_as_new_node(at);
        Ok(())
    }

    /// Joins a machine as a new node under an unused name. Its old node stays in the cluster and never returns.
    fn rejoin_as_another(&mut self, at: usize) -> Result<()> {
        if self.machines[at].id.0 != 0 {
            bail!("the machine is still a member");
        }
        let name = format!("{}-{}", self.machines[at].name, self.committed.index).parse()?;
        self.join_as(at, name)?;
        self.start_as_new_node(at);
        Ok(())
    }

    /// Starts the daemon with an empty log. It then applies all entries of the leader.
    fn start_as_new_node(&mut self, at: usize) {
        self.machines[at].cluster = self.initial_state.clone();
        self.machines[at].known_leader = self.leader();
        self.start(at);
    }

    fn cancel_all(&mut self) {
        let running = self.committed.operations.values().filter(|it| !it.state.is_final());
        let running: Vec<_> = running.map(|operation| operation.id).collect();
        for operation in running {
            self.request(Command::CancelOperation { operation });
        }
    }
}
