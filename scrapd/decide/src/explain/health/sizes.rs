//! Warnings about grains that soon cannot grow any more, because of their quota or their automatic sizes.

use scrap_schema::codes::{Finding, FindingCode, Values};
use scrap_schema::unit::Bytes;

use super::input::ViewInput;
use super::text::about_grain;
use crate::state::cluster::Grain;

/// From this share of its disk limit on, a grain is reported.
const NEARLY_FULL_PERCENT: u64 = 90;
/// From this share of an automatic disk limit on, a grain is reported. More room can take time, unlike a higher limit.
const DISK_PERCENT: u64 = 80;
/// The same for the memory.
const MEMORY_PERCENT: u64 = 90;

pub(super) fn warnings(input: &ViewInput<'_>, grain: &Grain) -> impl Iterator<Item = Finding> {
    [quota(input, grain), disk(input, grain), memory(input, grain)].into_iter().flatten()
}

fn is_near(used: Bytes, limit: Bytes, percent: u64) -> bool {
    limit.0 > 0 && used.0 >= limit.0 / 100 * percent
}

/// Describes a grain whose files take nearly all the space that its spec grants, or more: not every backend can limit a
/// grain.
fn quota(input: &ViewInput<'_>, grain: &Grain) -> Option<Finding> {
    let data = input.owner_report(grain)?.data.as_ref()?;
    let (name, used, granted) = (&grain.name, data.live(), grain.spec.resources.disk);
    let (used_text, granted_text) = (used.rounded(), granted.rounded());
    let text = if granted.0 > 0 && used > granted {
        format!("grain {name} has {used_text} of data, more than its quota of {granted_text}")
    } else if data.live.is_some() && is_near(used, granted, NEARLY_FULL_PERCENT) {
        format!(
            "grain {name} uses {used_text} of its {granted_text} of disk: its writes fail when this is full"
        )
    } else {
        return None;
    };
    let values = Values { bytes: Some(used), ..Values::default() };
    let finding = about_grain(FindingCode::GrainDiskFull, grain, text);
    let hint = grain.is_volume().then(|| format!("raise its `size`: scrapctl edit volume {name}"));
    Some(Finding { values, hint: hint.or(finding.hint), ..finding })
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
