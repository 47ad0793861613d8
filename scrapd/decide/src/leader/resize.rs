//! Decides when the size of a grain whose resources are `auto` changes. `observed` computes the values.
//!
//! **Invariant:** a steady use causes no command, and neither does a short dip.
//!
//! **Never:** change the spec.

use scrap_schema::command::Command;
use scrap_schema::unit::Span;

use crate::facts::observed::SizePart;
use crate::facts::observed::sizes::Adjustment;
use crate::leader::plan::{ClusterPlan, PlannerInput};

/// Adds a command for each grain with an adjustment that has been needed for long enough.
pub(crate) fn decide(view: PlannerInput<'_>, plan: &mut ClusterPlan) {
    let mut due = view.observed.adjustments(view.cluster);
    due.retain(|it| view.elapsed(it.timer()) >= delay(*it));
    for adjustments in due.chunk_by(|one, next| one.grain == next.grain) {
        let grain = adjustments.first().and_then(|it| view.cluster.grains.get(&it.grain));
        let Some(grain) = grain else { continue };
        let (mut reserved, mut disk_limit) = (grain.size.reserved, grain.size.disk_limit);
        for Adjustment { part, to, .. } in adjustments {
            match part {
                SizePart::Cpu => reserved.cpu.0 = *to,
                SizePart::Memory => reserved.memory.0 = *to,
                SizePart::Disk => reserved.disk.0 = *to,
                SizePart::DiskLimit => disk_limit.0 = *to,
            }
        }
        let (grain, epoch) = (grain.id, grain.epoch);
        plan.commands.push(Command::ResizeGrain { grain, epoch, reserved, disk_limit });
    }
}

/// Returns how long an adjustment must be needed without a break.
fn delay(Adjustment { part, from, to, .. }: Adjustment) -> Span {
    match (part, to > from) {
        (SizePart::Memory | SizePart::Disk | SizePart::DiskLimit, true) => Span::ZERO,
        // A node measures its pool more often than its datasets, so a write first appears as a loss of room.
        (SizePart::Cpu, true) | (SizePart::DiskLimit, false) => Span::from_secs(60),
        (SizePart::Cpu | SizePart::Memory | SizePart::Disk, false) => Span::from_secs(600),
    }
}

#[cfg(test)]
mod tests;
