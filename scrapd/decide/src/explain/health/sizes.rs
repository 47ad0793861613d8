//! Warnings about applications with automatic sizes that soon cannot grow any more.

use scrap_schema::codes::{Finding, FindingCode, Values};
use scrap_schema::unit::Bytes;

use super::input::ViewInput;
use super::text::about_grain;
use crate::state::cluster::Grain;

/// From this share of an automatic disk limit on, a grain is reported. More room can take time, unlike a higher limit.
const DISK_PERCENT: u64 = 80;
/// The same for the memory.
const MEMORY_PERCENT: u64 = 90;

pub(super) fn warnings(input: &ViewInput<'_>, grain: &Grain) -> impl Iterator<Item = Finding> {
    disk(input, grain).into_iter().chain(memory(input, grain))
}

fn is_near(used: Bytes, limit: Bytes, percent: u64) -> bool {
    limit.0 > 0 && used.0 >= limit.0 / 100 * percent
}

fn disk(input: &ViewInput<'_>, grain: &Grain) -> Option<Finding> {
    let report = input.owner_report(grain).filter(|_| grain.spec.has_auto_disk())?;
    let (used, limit) = (report.data.as_ref()?.live(), grain.disk_limit());
    if !is_near(used, limit, DISK_PERCENT) {
        return None;
    }
    let node = input.node_label(input.observed.tightest_storage(input.cluster, grain)?);
    let (name, used_text, limit) = (&grain.name, used.rounded(), limit.rounded());
    let text = format!(
        "grain {name} uses {used_text} of disk, and cannot grow beyond {limit}: the storage of node {node} has no more room"
    );
    let hint = format!(
        "free or add space on node {node}, or lower `resources.disk` of other grains there"
    );
    let values = Values { bytes: Some(used), ..Values::default() };
    Some(Finding {
        values,
        hint: Some(hint),
        ..about_grain(FindingCode::GrainDiskFull, grain, text)
    })
}

fn memory(input: &ViewInput<'_>, grain: &Grain) -> Option<Finding> {
    let report = input.owner_report(grain).filter(|_| grain.spec.has_auto_memory())?;
    let (used, limit) = (report.run.as_ref()?.memory, input.cluster.allowed(grain).memory);
    let owner = grain.owner.filter(|_| is_near(used, limit, MEMORY_PERCENT))?;
    let (name, node) = (&grain.name, input.node_label(owner));
    let (used, limit) = (used.rounded(), limit.rounded());
    let text = format!(
        "grain {name} uses {used} of memory, and node {node} can spare only {limit}: beyond this, the kernel kills its processes"
    );
    Some(about_grain(FindingCode::GrainMemoryFull, grain, text))
}
