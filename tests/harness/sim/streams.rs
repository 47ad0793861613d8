//! Simulates the transfer of snapshots between machines: whether the receiver accepts a stream, and the copy that results.

use scrap_decide::node::{ActionLock, DatasetRole};
use scrap_decide::replication::{Admitted, Offer, admit};
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::disk::SimDataset;
use super::execute::Effect;
use super::{STEP_MS, Sim};

/// Limit for the wait of a receiver until it has applied the same entries as the sender, as in `scrapd`.
const CATCH_UP_MS: u64 = 3_000;

impl Sim {
    /// Returns how long the receiver of a stream waits until it has applied the same entries as the sender. If it cannot
    /// catch up in time, it decides with the state that it has.
    pub(super) fn catch_up_wait_ms(&self, sender: usize, receiver: usize) -> u64 {
        let index = self.machines[sender].cluster.index;
        let receiver = &self.machines[receiver];
        if receiver.cluster.index >= index {
            return 0;
        }
        let entry =
            usize::try_from(index).unwrap().checked_sub(1).and_then(|at| self.entries.get(at));
        let applied_at =
            entry.map_or(0, |(committed, _)| committed + receiver.apply_delay + STEP_MS);
        match applied_at.saturating_sub(self.now) {
            0 => CATCH_UP_MS,
            wait => wait.min(CATCH_UP_MS),
        }
    }

    /// Returns the size of a stream of snapshot `to`, based on snapshot `from`.
    pub(super) fn stream_bytes(
        &self,
        at: usize,
        grain: GrainId,
        from: Option<Guid>,
        to: Guid,
    ) -> u64 {
        let (size, write) = self.sizes.get(&grain).copied().unwrap_or((0, 1));
        let Some(dataset) = self.machines[at].datasets.get(&grain) else { return 0 };
        let content = |guid: Guid| dataset.snapshot(guid).map(|snapshot| snapshot.content.clone());
        let to = content(to).unwrap_or_default();
        match from.and_then(content) {
            Some(from) => to.without(&from).len() * write,
            None => size + to.len() * write,
        }
    }

    /// Returns how the receiver accepts a stream, or why it rejects the stream.
    pub(super) fn admit(
        &self,
        at: usize,
        grain: GrainId,
        peer: usize,
        from: Option<Guid>,
    ) -> Result<Admitted, String> {
        let sender = &self.machines[at];
        let dataset = sender.datasets.get(&grain).ok_or("the dataset does not exist")?;
        let line = dataset.snapshots.iter().map(|snapshot| snapshot.metadata.guid).collect();
        let offer = Offer { sender: sender.id, epoch: dataset.epoch, from, line };
        let receiver = &self.machines[peer];
        if receiver
            .running_actions
            .iter()
            .any(|running| running.action.lock() == ActionLock::Dataset(grain))
        {
            return Err("the dataset of the receiver is in use".to_owned());
        }
        let known = receiver.cluster.grains.get(&grain);
        let host = receiver.facts_of(Some(grain), &self.sizes);
        admit(receiver.id, &receiver.cluster, known, &offer, &host).map_err(|it| it.to_string())
    }

    /// Updates the owner's record of the snapshots of a copy.
    pub(super) fn query_copy(&mut self, at: usize, grain: GrainId, node: NodeId) -> Effect {
        let peer = self.machine_of(node).ok_or("no such node")?;
        if !self.can_communicate(at, peer) {
            return Err("the node cannot be reached".to_owned());
        }
        let guids = self.machines[peer].datasets.get(&grain);
        let guids = guids.map_or_else(Vec::new, |dataset| {
            dataset.snapshots.iter().map(|snapshot| snapshot.metadata.guid).collect()
        });
        let machine = &mut self.machines[at];
        let requested_at = machine.now(self.now).boot;
        let known = machine.copies.entry((grain, node)).or_default();
        known.facts.record_answer(guids, requested_at);
        Ok(())
    }

    /// Adds the snapshot `to` to a copy, and creates the copy if it does not exist.
    pub(super) fn receive_stream(
        &mut self,
        at: usize,
        grain: GrainId,
        node: NodeId,
        from: Option<Guid>,
        to: Guid,
    ) -> Effect {
        let peer = self.machine_of(node).ok_or("no such node")?;
        let bytes = self.stream_bytes(at, grain, from, to);
        let sender = self.machines[at].datasets.get(&grain).ok_or("the dataset does not exist")?;
        let epoch = sender.epoch;
        let snapshot = sender.snapshot(to).ok_or("the snapshot does not exist any more")?.clone();
        if let Admitted::OrphanFirst(plan) = self.admit(at, grain, peer, from)? {
            if let Some(epoch) = plan.epoch {
                self.dataset(peer, grain)?.epoch = epoch;
            }
            self.create_orphan(peer, grain, plan.base, plan.name)?;
        }
        self.judge_receive(at, peer, grain, from);
        let receiver = &mut self.machines[peer];
        receiver.changed = true;
        let copy = receiver.datasets.entry(grain).or_insert_with(|| match from {
            // The stream begins at a template that the receiver has, so the copy is a clone of it.
            Some(origin) => {
                let created = super::machine::wall(self.now);
                let clone = SimDataset::of_template(epoch, origin, created);
                SimDataset { role: DatasetRole::Standby, ..clone }
            }
            None => SimDataset::new(DatasetRole::Standby, epoch),
        });
        copy.epoch = epoch;
        copy.head = snapshot.content.clone();
        copy.snapshots.push(snapshot);
        // Every second snapshot is not held, as after a final increment or a hold that failed.
        if to.0.is_multiple_of(2) && !self.holds_fail {
            self.hold_snapshot(at, grain, node, to)?;
            self.hold_snapshot(peer, grain, self.machines[at].id, to)?;
        }
        let machine = &mut self.machines[at];
        let last_contact = machine.now(self.now).boot;
        let data = machine.datasets.get(&grain).map(|dataset| dataset.facts(None, 0, 0));
        let known = machine.copies.entry((grain, node)).or_default();
        known.facts.record_stream(to, data.as_ref(), last_contact);
        known.rounds += 1;
        known.rate = if bytes > 0 { self.rate } else { known.rate };
        let had_error = known.error.take().is_some();
        let first = known.rounds == 1 && from.is_none();
        if had_error || first || self.log_all_streams {
            let source = format!("{}/host", self.machines[at].name);
            let (name, node) = (self.name(grain), self.committed.node_name(node));
            let sent = Bytes(bytes).rounded();
            let stream_kind = if from.is_none() { "full stream" } else { "incremental stream" };
            self.log_line(
                &source,
                &format!("copy of {name} on {node}: {stream_kind} of {sent} sent"),
            );
        }
        Ok(())
    }
}
