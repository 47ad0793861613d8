//! Compares the sizes of grains whose resources are `auto` with their measured use and with the room on their nodes.
//!
//! A reservation rises to the use and a quarter when the use exceeds it. It falls when that sum is at most two thirds
//! of it. It takes only what no other grain has reserved, and only memory that its node has available.

use std::collections::BTreeMap;

use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::node::{DataReport, POOL_FULL_PERCENT, POOL_SYNC_PERCENT};
use scrap_schema::spec::Amounts;

use super::{Observed, SizePart, TimerKey};
use crate::state::cluster::{Cluster, Grain, Stage};

/// Sizes change in multiples of this number of bytes.
const BYTES_STEP: u64 = 64 << 20;

/// A value that differs too much from what it should be.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Adjustment {
    pub(crate) grain: GrainId,
    pub(crate) part: SizePart,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Adjustment {
    /// Returns the condition that the value is too low or too high. Its timer begins again when the value has changed.
    pub(crate) fn timer(self) -> TimerKey {
        let Self { grain, part, from, to } = self;
        TimerKey::Resize { grain, part, from, rises: to > from }
    }
}

/// What no grain has reserved on a node. It is negative if they have reserved more than there is.
#[derive(Debug, Clone, Copy, Default)]
struct Spare {
    cpu: i128,
    memory: i128,
    /// The memory that no program uses, without a margin. Programs outside of grains reserve none.
    unused_memory: i128,
    /// `None`: the node has not reported the size of its storage.
    disk: Option<i128>,
}

type Spares = BTreeMap<NodeId, Spare>;

impl Observed {
    /// Returns the values that should change, ordered by grain.
    pub(crate) fn adjustments(&self, cluster: &Cluster) -> Vec<Adjustment> {
        let grains = cluster.grains.values().filter(|grain| {
            grain.spec.has_auto_size()
                && grain.stage == Stage::Stable
                && grain.trashed_until.is_none()
                && grain.owner.is_some_and(|owner| cluster.is_online(owner))
        });
        let mut spares = None;
        let mut found = Vec::new();
        for grain in grains {
            let spares = spares.get_or_insert_with(|| self.spares(cluster));
            let values =
                self.cpu_and_memory(grain, spares).into_iter().chain(self.disk(grain, spares));
            let changed = values.filter(|(_, from, to)| from != to);
            found.extend(changed.map(|(part, from, to)| Adjustment {
                grain: grain.id,
                part,
                from,
                to,
            }));
        }
        found
    }

    /// Returns the node whose storage allows the least files of a grain.
    pub(crate) fn tightest_storage(&self, cluster: &Cluster, grain: &Grain) -> Option<NodeId> {
        self.rooms(grain, &self.spares(cluster)).flatten().min().map(|(_, node)| node)
    }

    fn spares(&self, cluster: &Cluster) -> Spares {
        let mut spares = Spares::new();
        for node in cluster.nodes.values() {
            let pool =
                self.nodes.get(&node.id).filter(|it| it.full).and_then(|it| it.pool.as_ref());
            let disk = pool.filter(|pool| pool.percent().is_some()).map(|pool| {
                let (used, free) = (i128::from(pool.used.0), i128::from(pool.free.0));
                (used + free) * i128::from(POOL_FULL_PERCENT) / 100 - used
            });
            let (cpu, memory) = (node.facts.cpu.0.into(), node.memory_for_grains().into());
            let used = self.nodes.get(&node.id).map_or(0, |it| it.usage.memory.0);
            // With this margin, a growing grain exceeds its reservation before the node is short of memory.
            let margin = 2 * i128::from(node.least_available_memory().0);
            let unused_memory = i128::from(node.facts.memory.0) - i128::from(used) - margin;
            spares.insert(node.id, Spare { cpu, memory, unused_memory, disk });
        }
        for grain in cluster.grains.values() {
            let reserved = grain.reserved();
            for node in grain.reserving_nodes() {
                let spare = spares.entry(node).or_default();
                spare.cpu -= i128::from(reserved.cpu.0);
                spare.memory -= i128::from(reserved.memory.0);
            }
            let is_in_main_pool = |node: &NodeId| self.volume_pool(*node, grain).is_none();
            let nodes = storing_nodes(grain).filter(is_in_main_pool);
            for node in nodes.filter(|_| grain.trashed_until.is_none()) {
                let unused = reserved.disk.0.saturating_sub(self.files(node, grain));
                let spare = spares.entry(node).or_default();
                spare.disk = spare.disk.map(|disk| disk - i128::from(unused));
            }
        }
        spares
    }

    /// Returns the pool of a node that has the data of a grain, or would get it. `None`: the main pool.
    pub(crate) fn volume_pool(&self, node: NodeId, grain: &Grain) -> Option<&Name> {
        Some(self.nodes.get(&node)?.volume_pool(Some(grain.id), &grain.spec)?.0)
    }

    /// Returns whether the pool of a node is too full even for the rounds of a synchronous grain.
    pub(crate) fn lacks_room_for_rounds(&self, node: NodeId, grain: &Grain) -> bool {
        let pool = self.nodes.get(&node).and_then(|it| it.pool_of(Some(grain.id), &grain.spec));
        pool.and_then(|it| it.percent()).is_some_and(|percent| percent > POOL_SYNC_PERCENT)
    }

    /// Returns the size of the files that a node has of a grain.
    fn files(&self, node: NodeId, grain: &Grain) -> u64 {
        self.data(node, grain.id).map(DataReport::live).unwrap_or_default().0
    }

    /// Returns the present and the wanted reservations, and takes an increase from the spare amounts.
    fn cpu_and_memory(&self, grain: &Grain, spares: &mut Spares) -> Vec<(SizePart, u64, u64)> {
        let run = grain.owner.and_then(|owner| self.report(owner, grain.id)?.run.as_ref());
        let spare = grain.owner.and_then(|owner| spares.get_mut(&owner));
        // A grain that was not measured yet reports no memory.
        let (Some(run), Some(spare)) = (run.filter(|run| run.memory.0 > 0), spare) else {
            return Vec::new();
        };
        let (reserved, least) = (grain.reserved(), Amounts::AUTO_MIN);
        let mut values = Vec::new();
        let mut add = |part, from: u64, wanted: u64, spare: &mut i128| {
            let to = wanted.min(from.saturating_add(not_negative(*spare)));
            *spare -= i128::from(to.saturating_sub(from));
            values.push((part, from, to));
        };
        if grain.spec.has_auto_cpu() {
            let wanted = reservation(reserved.cpu.0, run.cpu.0, least.cpu.0, least.cpu.0);
            add(SizePart::Cpu, reserved.cpu.0, wanted, &mut spare.cpu);
        }
        if grain.spec.has_auto_memory() {
            let wanted = reservation(reserved.memory.0, run.memory.0, least.memory.0, BYTES_STEP);
            let room = not_negative(spare.unused_memory + i128::from(run.memory.0));
            let wanted = wanted.min((room - room % BYTES_STEP).max(reserved.memory.0));
            add(SizePart::Memory, reserved.memory.0, wanted, &mut spare.memory);
        }
        values
    }

    /// Returns for each node that stores a grain how large its files can become there, if that is known. The grain's
    /// own writes do not change this size. A tenth of the room is left for its snapshots and for the other grains,
    /// whose copies would stop if it was used up.
    fn rooms(&self, grain: &Grain, spares: &Spares) -> impl Iterator<Item = Option<(u64, NodeId)>> {
        storing_nodes(grain).map(move |node| {
            let own = self.files(node, grain).max(grain.reserved().disk.0);
            let room = not_negative(spares.get(&node)?.disk? + i128::from(own));
            Some((room - room / 10, node))
        })
    }

    /// Returns the present and the wanted values of the disk.
    fn disk(&self, grain: &Grain, spares: &Spares) -> Vec<(SizePart, u64, u64)> {
        let data = grain.owner.and_then(|owner| self.data(owner, grain.id));
        let room = self.rooms(grain, spares).flatten().min().filter(|_| grain.spec.has_auto_disk());
        let (Some(data), Some((room, _))) = (data, room) else { return Vec::new() };
        let (used, reserved, limit) =
            (data.live().0, grain.reserved().disk.0, grain.size.disk_limit.0);
        let is_known = limit == 0 || self.rooms(grain, spares).all(|room| room.is_some());
        let room = if is_known { room } else { room.min(limit) };
        let least = grain.reserved_with(Amounts::default()).disk.0;
        let wanted = reservation(reserved, used, least, BYTES_STEP);
        // ZFS rejects a limit below the files.
        let room = (room - room % BYTES_STEP)
            .max(reserved)
            .max(used.div_ceil(BYTES_STEP).saturating_mul(BYTES_STEP));
        let tolerance = (room.max(limit).saturating_sub(used) / 4).max(BYTES_STEP);
        let is_near = limit >= reserved && room.abs_diff(limit) <= tolerance;
        let next_limit = if is_near { limit } else { room };
        vec![(SizePart::Disk, reserved, wanted.min(room)), (SizePart::DiskLimit, limit, next_limit)]
    }
}

fn storing_nodes(grain: &Grain) -> impl Iterator<Item = NodeId> {
    grain.owner.into_iter().chain(grain.each_receiver())
}

fn not_negative(amount: i128) -> u64 {
    u64::try_from(amount.max(0)).unwrap_or(u64::MAX)
}

/// Returns the reservation for a measured use, which is the present one unless they differ too much.
fn reservation(present: u64, used: u64, least: u64, step: u64) -> u64 {
    let wanted = used.saturating_add(used / 4).div_ceil(step).saturating_mul(step).max(least);
    if used > present || wanted <= present - present / 3 { wanted } else { present }
}
