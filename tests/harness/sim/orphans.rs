//! Simulates orphans: their creation, restore and removal, and grains that are cloned from them.

use scrap_decide::node::{DatasetRole, HostAction};
use scrap_decide::state::cluster::OrphanKey;
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::snapshot::{Guid, Snapshot, SnapshotName};

use super::Sim;
use super::disk::{SimDataset, SimOrphan, SimSnapshot};
use super::execute::Effect;

impl Sim {
    pub(super) fn apply_orphan_action(&mut self, at: usize, action: HostAction) -> Effect {
        match action {
            HostAction::Orphan { grain, base, name } => self.create_orphan(at, grain, base, name),
            HostAction::RestoreOrphan { grain, epoch } => self.restore_orphan(at, grain, epoch),
            HostAction::Discard { grain, epoch } => self.discard_orphan(at, grain, epoch),
            HostAction::CloneFrom { grain, epoch, from, orphan, snapshot } => {
                self.clone_from(at, grain, epoch, (from, orphan), snapshot)
            }
            _ => Ok(()),
        }
    }

    /// Turns the data after the snapshot `base` into an orphan. The data up to `base` becomes a copy.
    pub(super) fn create_orphan(
        &mut self,
        at: usize,
        grain: GrainId,
        base: Option<Guid>,
        name: SnapshotName,
    ) -> Effect {
        self.last_guid += 1;
        let guid = Guid(self.last_guid);
        let created = self.machines[at].now(self.now).wall;
        let machine = &mut self.machines[at];
        if let Some((epoch, orphan)) = machine
            .orphans
            .iter()
            .find(|((of, _), orphan)| *of == grain && orphan.head.metadata.name == name)
            .map(|((_, epoch), orphan)| (*epoch, orphan.clone()))
        {
            // An earlier call has already created the orphan. Only the remaining copy can be missing.
            let rest = up_to(&orphan.line, base, epoch);
            if let Some(rest) = rest.filter(|_| !machine.datasets.contains_key(&grain)) {
                machine.datasets.insert(grain, rest);
            }
            return Ok(());
        }
        let old = machine.datasets.get(&grain).ok_or("the dataset does not exist")?;
        let key = (grain, old.epoch);
        if machine.orphans.contains_key(&key) {
            return Err(format!("an orphan of epoch {} already exists", old.epoch));
        }
        let rest = up_to(&old.snapshots, base, old.epoch);
        let rest = rest.map(|rest| SimDataset { restored: old.restored, ..rest });
        let base_content = rest.as_ref().map(|rest| rest.head.clone()).unwrap_or_default();
        let everything = old.all_writes();
        let metadata = Snapshot { name, guid, created };
        let head = SimSnapshot { metadata, content: old.head.clone() };
        let line = old.snapshots.iter().cloned().chain([head.clone()]).collect();
        let newer = everything.without(&base_content).len();
        let orphan = SimOrphan { newer, head, content: everything, line, base };
        machine.discarded.remove(&key);
        machine.orphans.insert(key, orphan);
        match rest {
            None => drop(machine.datasets.remove(&grain)),
            Some(rest) => drop(machine.datasets.insert(grain, rest)),
        }
        machine.dirty.remove(&grain);
        Ok(())
    }

    /// Replaces the present copy by an orphan. Returns an error if this would lose data.
    pub(super) fn restore_orphan(&mut self, at: usize, grain: GrainId, epoch: Epoch) -> Effect {
        let machine = &mut self.machines[at];
        let key = (grain, epoch);
        let orphan = machine.orphans.get(&key).ok_or("the orphan does not exist")?;
        let contains =
            |guid: Guid| orphan.line.iter().any(|snapshot| snapshot.metadata.guid == guid);
        if let Some(present) = machine.datasets.get(&grain) {
            if present.role != DatasetRole::Standby || present.writes_since_snapshot() > 0 {
                return Err("the present dataset is not an unmodified copy".to_owned());
            }
            if present.snapshots.iter().any(|snapshot| !contains(snapshot.metadata.guid)) {
                return Err(
                    "the present copy has snapshots that the orphan does not have".to_owned()
                );
            }
        }
        let restored = SimDataset {
            snapshots: orphan.line.clone(),
            head: orphan.head.content.clone(),
            ..SimDataset::new(DatasetRole::Standby, epoch)
        };
        machine.orphans.remove(&key);
        machine.discarded.insert(key);
        machine.datasets.insert(grain, restored);
        machine.dirty.remove(&grain);
        Ok(())
    }

    /// Removes an orphan. It is a violation if no operator has requested this.
    pub(super) fn discard_orphan(&mut self, at: usize, grain: GrainId, epoch: Epoch) -> Effect {
        let machine = &mut self.machines[at];
        let key = OrphanKey { grain, epoch, node: machine.id };
        let is_requested = machine.cluster.orphans.get(&key).is_some_and(|it| it.discard.is_some());
        machine.discarded.insert((grain, epoch));
        let Some(orphan) = machine.orphans.remove(&(grain, epoch)) else { return Ok(()) };
        if is_requested {
            self.judge.discarded.entry(grain).or_default().join(&orphan.content);
        } else {
            let (node, name) = (self.machines[at].name.clone(), self.name(grain));
            self.report_violation(format!(
                "node {node} removes an orphan of grain {name} without a request"
            ));
        }
        Ok(())
    }

    /// Creates a grain from a snapshot of another grain or of its orphan.
    pub(super) fn clone_from(
        &mut self,
        at: usize,
        grain: GrainId,
        epoch: Epoch,
        (from, orphan_epoch): (GrainId, Option<Epoch>),
        snapshot: Guid,
    ) -> Effect {
        let machine = &self.machines[at];
        let origin = match orphan_epoch {
            None => machine.datasets.get(&from).and_then(|dataset| dataset.snapshot(snapshot)),
            Some(epoch) => machine
                .orphans
                .get(&(from, epoch))
                .map(|orphan| &orphan.head)
                .filter(|head| head.metadata.guid == snapshot),
        };
        let writes = origin.ok_or("there is no such snapshot")?.content.len();
        let name = self.name(from);
        let (size, write) = self.sizes.get(&from).copied().unwrap_or((0, 1));
        self.sizes.insert(grain, (size + writes * write, write));
        self.machines[at].datasets.insert(grain, SimDataset::new(DatasetRole::Owner, epoch));
        let source = format!("{}/host", self.machines[at].name);
        let clone = self.name(grain);
        self.log_line(&source, &format!("{clone} has {writes} writes of {name}"));
        Ok(())
    }
}

/// Returns the copy that ends at the snapshot `base` of a line of snapshots.
fn up_to(line: &[SimSnapshot], base: Option<Guid>, epoch: Epoch) -> Option<SimDataset> {
    let base = base?;
    let end = line.iter().position(|snapshot| snapshot.metadata.guid == base)?;
    let snapshots = line[..=end].to_vec();
    let head = snapshots.last()?.content.clone();
    Some(SimDataset { snapshots, head, ..SimDataset::new(DatasetRole::Standby, epoch) })
}
