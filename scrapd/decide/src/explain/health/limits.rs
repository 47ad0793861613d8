//! Limits that do not apply: those of programs without isolation on some nodes, and memory limits below what a grain
//! uses.

use scrap_schema::unit::Bytes;

use super::input::ViewInput;
use crate::state::cluster::Grain;

/// Nodes round the memory of a grain up by at most this number of bytes.
const MEMORY_ROUNDING: u64 = (1 << 20) - 1;

/// Returns why the limits of a program do not apply. `None`: they do, or the grain has none or does not run.
#[must_use]
pub fn limits_error(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    // `memory_warning` describes containers that exceed a new limit.
    let is_limited_program = !grain.spec.is_isolated() && grain.spec.limits().is_some();
    if !is_limited_program || !grain.should_run() {
        return None;
    }
    let owner = input.cluster.owner_of(grain)?;
    let of_node = input.observed.nodes.get(&owner.id).and_then(|report| report.limits.clone());
    of_node.or_else(|| input.run_report(grain)?.limits_error.clone())
}

/// Describes a grain whose new memory limit does not apply yet, because the grain uses more. Its node keeps the old limit
/// until the next start, because the kernel would kill processes.
pub(super) fn memory_warning(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let run = input.run_report(grain)?;
    // Some nodes can limit only containers.
    let is_limited = grain.spec.is_isolated() || run.limits_error.is_some();
    let limit = grain.spec.limits().filter(|_| is_limited)?.memory;
    above_memory_limit(input, grain, limit)
}

/// Describes a grain that uses more memory than a new limit.
pub(super) fn above_memory_limit(
    input: &ViewInput<'_>,
    grain: &Grain,
    limit: Bytes,
) -> Option<String> {
    let used = input.run_report(grain)?.memory;
    let is_above = limit.0 > 0 && used.0 > limit.0.saturating_add(MEMORY_ROUNDING);
    let (name, used, limit) = (&grain.name, used.rounded(), limit.rounded());
    is_above.then(|| {
        format!(
            "grain {name} uses {used} of memory, more than its new limit of {limit}: after its next start, the kernel may kill it; to raise the limit: scrapctl edit grain {name}"
        )
    })
}
