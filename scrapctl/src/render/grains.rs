//! Formats grains as a table.

use std::net::{Ipv4Addr, Ipv6Addr};

use scrap_schema::api::{CopyView, GrainState, GrainStatus, GrainView, TRASH_KEPT};
use scrap_schema::codes::{ConditionReason, ConditionType};

use super::grid::{Cell, Column, Grid};
use super::sync;
use super::text::{LocalClock, Theme, Tone, labels, short_size, short_span, used_and_total};

static COLUMNS: [Column; 15] = [
    Column::new("NAME", "name"),
    Column::new("STATE", "state"),
    Column::new("NODE", "node"),
    Column::new("CPU", "cpu_cores").align_right(),
    Column::new("MEM", "memory_bytes").align_right(),
    Column::new("DISK", "disk_bytes").align_right(),
    Column::new("COPIES", "copies"),
    Column::new("LAG", "lag_ms").align_right(),
    Column::new("POLICY", "policy").wide(),
    Column::new("EPOCH", "epoch").wide().align_right(),
    Column::new("RESTARTS", "restarts").wide().align_right(),
    Column::new("LABELS", "labels").wide(),
    Column::new("ID", "id").wide(),
    Column::new("TEMPLATE", "template").wide(),
    Column::new("ADDRESS", "address").wide(),
];

/// Returns the name and the tone of a state in texts and tables. The messages of the cluster use the same words.
pub(crate) fn state(state: GrainState) -> (&'static str, Tone) {
    match state {
        GrainState::Pending => ("pending", Tone::Warn),
        GrainState::Starting => ("starting", Tone::Warn),
        GrainState::Running => ("running", Tone::Good),
        GrainState::Unhealthy => ("unhealthy", Tone::Bad),
        GrainState::Stopping => ("stopping", Tone::Warn),
        GrainState::Stopped => ("stopped", Tone::Dim),
        GrainState::Moving => ("moving", Tone::Warn),
        GrainState::Lost => ("down", Tone::Bad),
        GrainState::Trashed => ("trashed", Tone::Dim),
    }
}

/// Like [`state`], for a grain or a volume. A volume has no program that could be stopped.
pub(crate) fn state_of(grain: &GrainView) -> (&'static str, Tone) {
    match grain.spec.is_volume() && grain.status.state == GrainState::Stopped {
        true if has_reason(&grain.status, ConditionReason::OwnerLost) => ("offline", Tone::Bad),
        true => ("available", Tone::Good),
        false => state(grain.status.state),
    }
}

fn has_reason(status: &GrainStatus, reason: ConditionReason) -> bool {
    status.conditions.iter().any(|condition| condition.reason == reason)
}

/// Returns the table of `ls`, with the address in the normal table if any grain has one.
pub(crate) fn grid(grains: &[GrainView], theme: Theme) -> Grid {
    let addressed = grains.iter().any(|grain| !addresses(grain).is_empty());
    let columns = COLUMNS.map(|column| match column.key {
        "address" => Column { wide: !addressed, ..column },
        _ => column,
    });
    Grid::new(&columns, grains.iter().map(|grain| row(grain, theme)).collect())
}

/// Returns the table of `ls --trashed`. Several grains in the trash can have the same name.
pub(crate) fn trash(grains: &[GrainView], clock: &LocalClock, theme: Theme) -> Grid {
    let time = |at| Cell::time(at, clock, theme);
    let rows = grains.iter().map(|grain| {
        let until = grain.status.trashed_until;
        let removed = until.map(|until| until - TRASH_KEPT);
        row(grain, theme).into_iter().chain([time(removed), time(until)]).collect()
    });
    let columns = COLUMNS.map(|column| match column.key {
        "state" | "cpu_cores" | "memory_bytes" | "copies" | "lag_ms" => column.wide(),
        "id" => Column { wide: false, ..column },
        _ => column,
    });
    let times = [Column::new("REMOVED", "removed"), Column::new("KEPT-UNTIL", "kept_until")];
    Grid::new(&[columns.as_slice(), times.as_slice()].concat(), rows.collect())
}

fn row(grain: &GrainView, theme: Theme) -> Vec<Cell> {
    let used = grain.status.usage;
    let resources = grain.limits();
    let none = || Cell::empty(theme);
    let lag_tone = if is_replicated(grain) == Some(false) { Tone::Warn } else { Tone::Plain };
    vec![
        Cell::new(grain.metadata.name.as_str()).tone(Tone::Strong),
        state_cell(grain),
        node_cell(grain, theme),
        used.map_or_else(none, |used| Cell::raw(format!("{}%", (used.cpu.0 + 5) / 10), used.cpu)),
        used.map_or_else(none, |used| {
            Cell::raw(used_and_total(used.memory, resources.memory), used.memory.get())
        }),
        used.map_or_else(none, |used| {
            let text = if resources.disk.0 == 0 {
                short_size(used.disk)
            } else {
                used_and_total(used.disk, resources.disk)
            };
            Cell::raw(text, used.disk.get())
        }),
        copies_cell(&grain.status, theme),
        grain.status.lag_ms.map_or_else(none, |ms| Cell::raw(short_span(ms), ms)).tone(lag_tone),
        Cell::new(grain.spec.policy.as_str()),
        Cell::new(grain.status.epoch.to_string()),
        used.map_or_else(none, |used| Cell::new(used.restarts.to_string())),
        Cell::new(labels(&grain.metadata.labels)),
        Cell::new(grain.metadata.id.as_deref().unwrap_or_default()),
        Cell::new(grain.spec.template().to_string()),
        Cell::or_empty(addresses(grain), theme),
    ]
}

/// Returns the state, and how long the maintenance of the grain lasts.
pub(super) fn state_cell(grain: &GrainView) -> Cell {
    let (word, tone) = state_of(grain);
    let maintenance = grain.status.maintenance.as_ref();
    let left = maintenance
        .map(|maintenance| format!(", maintenance {} left", short_span(maintenance.left_ms)));
    // The name of a state in CSV is stable: the same as in JSON.
    Cell::raw(format!("{word}{}", left.unwrap_or_default()), grain.status.state).tone(tone)
}

/// Returns the addresses of a grain in both networks, separated by a space.
fn addresses(grain: &GrainView) -> String {
    let status = &grain.status;
    let first = join(status.address, status.address6, " ");
    let second = join(status.second_address, status.second_address6, " ");
    format!("{first} {second}").trim().to_owned()
}

pub(super) fn join(v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>, separator: &str) -> String {
    let v4 = v4.map(|address| address.to_string());
    Vec::from_iter(v4.into_iter().chain(v6.map(|address| address.to_string()))).join(separator)
}

/// Returns whether the copies are as new as the policy requires. `None`: this is unknown, or only nodes for more copies
/// are missing.
fn is_replicated(grain: &GrainView) -> Option<bool> {
    let found = grain
        .status
        .conditions
        .iter()
        .find(|condition| condition.r#type == ConditionType::Replicated);
    found.filter(|condition| condition.reason != ConditionReason::TooFewNodes)?.status
}

pub(super) fn node_cell(grain: &GrainView, theme: Theme) -> Cell {
    match (&grain.status.node, &grain.status.moving_to) {
        (Some(from), Some(to)) => Cell::raw(format!("{from}{}{to}", theme.arrow()), from),
        (Some(node), None) => Cell::new(node.as_str()),
        (None, _) => Cell::empty(theme),
    }
}

/// Returns the nodes of the copies with their lag. An exclamation mark indicates a problem with a copy, or data of the
/// grain that is not copied. `(stored)` marks a copy whose node cannot run the grain.
pub(super) fn copies_cell(status: &GrainStatus, theme: Theme) -> Cell {
    let copies = &status.copies;
    if copies.is_empty() {
        return Cell::empty(theme);
    }
    let lacks_data = has_reason(status, ConditionReason::NotCopied);
    let has_problem = |copy: &CopyView| !copy.reachable || copy.problem.is_some() || lacks_data;
    let text = copies.iter().map(|copy| {
        let lag = match sync::is_copy(status, copy) {
            true => "sync".to_owned(),
            false => copy.lag_ms.map_or(theme.dash().to_owned(), short_span),
        };
        let mark = if has_problem(copy) { "!" } else { "" };
        let stored = if copy.stores_only.is_some() { " (stored)" } else { "" };
        format!("{} {lag}{mark}{stored}", copy.node)
    });
    let raw = copies.iter().map(|copy| {
        format!("{}:{}", copy.node, copy.lag_ms.map(|ms| ms.to_string()).unwrap_or_default())
    });
    let tone = if copies.iter().any(has_problem) { Tone::Warn } else { Tone::Plain };
    Cell::raw(text.collect::<Vec<_>>().join(", "), raw.collect::<Vec<_>>().join(" ")).tone(tone)
}
