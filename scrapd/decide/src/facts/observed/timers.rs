//! The conditions whose duration the leader measures.

use scrap_schema::id::{BootId, GrainId, NodeId, OperationId};
use scrap_schema::operation::Phase;

use crate::state::cluster::Cluster;
use crate::state::rules::{has_mains, next_order_to_resume};

/// A condition whose duration matters for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    /// This start of a node is online.
    Online(NodeId, BootId),
    /// The countdown of a node is at this step.
    Tick(NodeId, u32),
    /// An operation is in this phase.
    Phase(OperationId, Phase),
    /// The data of a grain is copied to its next owner while the grain runs.
    PreCopy(GrainId),
    /// A grain has a new owner and has not answered there yet.
    Starting(GrainId),
    /// The owner of a grain is not online.
    Ownerless(GrainId),
    /// A node is suspected, fenced or shut down.
    Silent(NodeId),
    /// The target of a migration receives no data.
    CopyFails(GrainId),
    /// The cluster waits for a node after all nodes were off.
    Awaited(NodeId),
    /// The change of the lease timeouts that began at this log index is in progress.
    TimingChange(u64),
    /// A node runs on its battery while another one has mains power.
    AloneOnBattery(NodeId),
    /// Grains are suspended although a node has mains power.
    PowerBack,
    /// The suspended grains with this `stop.order` start next.
    NextToResume(i32),
    /// A part of the automatic size of a grain should change.
    Resize {
        /// The grain.
        grain: GrainId,
        /// The part.
        part: SizePart,
        /// Its present value.
        from: u64,
        /// Whether it is too low.
        rises: bool,
    },
}

/// A part of an automatic size that the leader adjusts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SizePart {
    /// The reserved CPU time.
    Cpu,
    /// The reserved memory.
    Memory,
    /// The reserved disk space.
    Disk,
    /// The limit for the files.
    DiskLimit,
}

/// Returns the conditions of a power failure that hold now.
pub(super) fn power_timers(cluster: &Cluster) -> Vec<TimerKey> {
    if !has_mains(cluster) {
        return Vec::new();
    }
    let on_battery = cluster.members().filter(|it| it.battery.is_some() && it.liveness.is_online());
    let resuming = next_order_to_resume(cluster).into_iter();
    let resuming = resuming.flat_map(|order| [TimerKey::PowerBack, TimerKey::NextToResume(order)]);
    on_battery.map(|node| TimerKey::AloneOnBattery(node.id)).chain(resuming).collect()
}
