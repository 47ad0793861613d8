//! What a grain reserves and what it may use. Both are the same unless a resource is `auto`.
//!
//! The state contains only the reservations and the disk limit. The limits for CPU and memory follow from them.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::spec::{Amounts, Limits};
use scrap_schema::unit::{Bytes, MilliCpu};

use super::{Cluster, Grain, Node};

/// Least and most memory that automatic limits leave to the system of a node. Between them, it is a tenth.
const SYSTEM_MEMORY: (u64, u64) = (256 << 20, 4 << 30);
/// A node is short of memory if less than this and less than a sixteenth is available.
const AVAILABLE_MIN: u64 = 128 << 20;
/// The `oom_score_adj` that counts as all memory of the node.
const OOM_SCORE_MAX: u16 = 1000;

impl Grain {
    /// Returns the amounts with which placement counts.
    #[must_use]
    pub fn reserved(&self) -> Amounts {
        self.reserved_with(self.size.reserved)
    }

    /// Returns what it reserves if the leader has granted these amounts.
    pub(crate) fn reserved_with(&self, granted: Amounts) -> Amounts {
        let restored = self.backups.source.as_ref().and_then(|source| source.backup.size);
        self.spec
            .reserved(Amounts { disk: granted.disk.max(restored.unwrap_or_default()), ..granted })
    }

    /// Returns the limit for its files. Zero means none.
    #[must_use]
    pub fn disk_limit(&self) -> Bytes {
        match (self.spec.has_auto_disk(), self.size.disk_limit) {
            (false, _) => self.spec.resources.disk,
            (true, Bytes(0)) => Bytes(0),
            (true, limit) => limit.max(self.reserved().disk),
        }
    }

    /// Returns a number that increases whenever the owner has to write the properties of the dataset again.
    #[must_use]
    pub fn dataset_generation(&self) -> u64 {
        self.generation.saturating_add(self.size.disk_changes)
    }

    /// Returns the nodes on which it reserves CPU and memory: its owner, and the node to which it moves.
    pub(crate) fn reserving_nodes(&self) -> impl Iterator<Item = NodeId> {
        let next = self.stage.next_owner().filter(|next| Some(*next) != self.owner);
        self.owner.into_iter().chain(next).filter(|_| self.trashed_until.is_none())
    }
}

impl Node {
    /// Returns the available memory below which an application has to give some back.
    #[must_use]
    pub fn least_available_memory(&self) -> Bytes {
        Bytes((self.facts.memory.0 / 16).min(AVAILABLE_MIN))
    }

    /// Returns the memory that grains with automatic limits share with all other grains.
    pub(crate) fn memory_for_grains(&self) -> u64 {
        let total = self.facts.memory.0;
        total.saturating_sub((total / 10).clamp(SYSTEM_MEMORY.0, SYSTEM_MEMORY.1))
    }
}

impl Cluster {
    /// Returns what a grain may use on its owner. An automatic limit is zero without an owner.
    #[must_use]
    pub fn allowed(&self, grain: &Grain) -> Amounts {
        let owner = self.owner_of(grain);
        let memory = |node: &Node| {
            let others = self.grains.values().filter(|other| {
                other.id != grain.id && other.reserving_nodes().any(|it| it == node.id)
            });
            let taken = others.map(|other| other.reserved().memory.0).fold(0, u64::saturating_add);
            Bytes(node.memory_for_grains().saturating_sub(taken)).max(grain.reserved().memory)
        };
        grain.spec.amounts_or(Amounts {
            cpu: owner.map_or(MilliCpu(0), |node| node.facts.cpu),
            memory: owner.filter(|_| grain.spec.has_auto_memory()).map_or(Bytes(0), memory),
            disk: grain.disk_limit(),
        })
    }

    /// Returns the grain that gives way on a node that is short of memory, and the size to which it shrinks. It is the
    /// one that exceeds its reservation most. `used` has the memory of the grains on this node.
    pub fn grain_to_shrink(
        &self,
        used: impl IntoIterator<Item = (GrainId, Bytes)>,
    ) -> Option<(GrainId, Bytes)> {
        let above = used.into_iter().filter_map(|(id, used)| {
            let grain = self.grains.get(&id).filter(|it| it.spec.has_auto_memory())?;
            Some((used.0.saturating_sub(grain.reserved().memory.0), id, used.0))
        });
        let (excess, grain, used) = above.max().filter(|(excess, ..)| *excess > 0)?;
        Some((grain, Bytes(used.saturating_sub(excess.min(AVAILABLE_MIN)))))
    }

    /// Returns the limits that the owner of a grain sets, or `None` if the grain has none.
    #[must_use]
    pub fn limits_of(&self, grain: &Grain) -> Option<Limits> {
        let limits = grain.spec.limits()?;
        if !grain.spec.has_auto_size() {
            return Some(limits);
        }
        let Amounts { cpu, memory, .. } = self.allowed(grain);
        let owner = self.owner_of(grain).filter(|_| grain.spec.has_auto_memory());
        let oom_score =
            owner.map_or(0, |node| oom_score(grain.reserved().memory, node.facts.memory));
        let has_low_cpu_weight = grain.spec.has_auto_cpu();
        Some(Limits { cpu, memory, has_low_cpu_weight, oom_score, ..limits })
    }
}

/// Several grains can take the same spare memory before their reservations follow. If the kernel acts before the agent,
/// it kills the process with the largest sum of size and score. With this score, that is the one that exceeds its
/// reservation most, and it comes before every process without a score.
fn oom_score(reserved: Bytes, total: Bytes) -> u16 {
    let share = reserved.0.saturating_mul(OOM_SCORE_MAX.into()).checked_div(total.0).unwrap_or(0);
    OOM_SCORE_MAX.saturating_sub(u16::try_from(share).unwrap_or(u16::MAX)).max(1)
}
