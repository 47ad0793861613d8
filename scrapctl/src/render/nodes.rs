//! Formats nodes as a table and with all details.

use scrap_schema::api::{FenceTest, NodeState, NodeStatus, NodeView};
use scrap_schema::fence::FenceSpec;
use scrap_schema::node::{DiskFacts, DiskHealth, NodeRole, PoolFacts, PoolState};

use super::grid::{Cell, Column, Grid};
use super::text::{
    Fields as _, LocalClock, Theme, Tone, clean, cores, count, join_names, labels, short_span,
    span, used_and_total,
};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("STATE", "state"),
    Column::new("ROLE", "role"),
    Column::new("RAFT", "raft"),
    Column::new("CPU", "cpu_cores").align_right(),
    Column::new("MEM", "memory_bytes").align_right(),
    Column::new("DISK", "disk_bytes").align_right(),
    Column::new("GRAINS", "grains").align_right(),
    Column::new("COPIES", "copies").align_right(),
    Column::new("LAST SEEN", "silent_ms").align_right(),
    Column::new("API", "api").wide(),
    Column::new("OS", "os").wide(),
    Column::new("ARCH", "arch").wide(),
    Column::new("VERSION", "version").wide(),
    Column::new("LABELS", "labels").wide(),
];

/// Returns the name and the tone of a state in texts and tables. The messages of the cluster use the same words.
pub(crate) fn state(state: NodeState) -> (&'static str, Tone) {
    match state {
        NodeState::Online => ("online", Tone::Good),
        NodeState::Suspect => ("unresponsive", Tone::Warn),
        NodeState::Fenced => ("offline", Tone::Bad),
        NodeState::ShutDown => ("shut-down", Tone::Dim),
    }
}

/// Returns what an operator has requested for a node, to follow its state.
fn requested_state(node: &NodeView) -> &'static str {
    match (node.status.draining, node.spec.cordoned) {
        (true, _) if node.status.grains.is_empty() => " drained",
        (true, _) => " draining",
        (false, true) => " cordoned",
        (false, false) => "",
    }
}

fn state_text(node: &NodeView) -> (String, Tone) {
    let ((word, tone), wish) = (state(node.status.state), requested_state(node));
    let supply = match node.status.battery.filter(|_| node.status.state == NodeState::Online) {
        Some(battery) if battery.low => " low-battery",
        Some(_) => " on-battery",
        None => "",
    };
    let wish = format!("{supply}{wish}");
    let tone = if wish.is_empty() || tone != Tone::Good { tone } else { Tone::Warn };
    (format!("{word}{wish}"), tone)
}

/// Returns the table of `node ls`.
pub(crate) fn grid(nodes: &[NodeView], theme: Theme) -> Grid {
    Grid::new(COLUMNS, nodes.iter().map(|node| row(node, theme)).collect())
}

fn row(node: &NodeView, theme: Theme) -> Vec<Cell> {
    let (word, tone) = state_text(node);
    let (status, facts) = (&node.status, &node.status.facts);
    let none = || Cell::empty(theme);
    // A witness never has datasets, so show a dash instead of zero.
    let holds = status.role != NodeRole::Witness;
    vec![
        Cell::new(node.metadata.name.as_str()).tone(Tone::Strong),
        // The name of a state in CSV is stable: the same as in JSON.
        Cell::raw(word, format!("{}{}", status.state, requested_state(node))).tone(tone),
        Cell::new(status.role.word()),
        Cell::new(&status.raft),
        status.usage.map_or_else(none, |used| {
            let percent = (used.cpu.0 * 100 + facts.cpu.0 / 2).checked_div(facts.cpu.0);
            Cell::raw(format!("{}%", percent.unwrap_or(0)), used.cpu)
        }),
        status.usage.map_or_else(none, |used| {
            Cell::raw(used_and_total(used.memory, facts.memory), used.memory.get())
        }),
        status.usage.filter(|_| holds).map_or_else(none, |used| {
            Cell::raw(used_and_total(used.disk, facts.disk), used.disk.get())
        }),
        if holds { Cell::new(status.grains.len().to_string()) } else { none() },
        if holds { Cell::new(status.copies.len().to_string()) } else { none() },
        status.silent_ms.map_or_else(none, |ms| Cell::raw(short_span(ms), ms)),
        Cell::new(&status.addresses.api),
        Cell::new(&facts.os),
        Cell::new(&facts.arch),
        Cell::new(&facts.version),
        Cell::new(labels(&node.metadata.labels)),
    ]
}

/// Adds how a node is switched off and on, and its battery.
fn power_fields(text: &mut String, node: &NodeView, clock: &LocalClock) {
    if let Some(FenceSpec { program, timeout, .. }) = &node.spec.fence {
        let test = format!("scrapctl node fence-test {}", node.metadata.name);
        text.field("power", format!("cut by {program} within {timeout}; test it with: {test}"));
    }
    if let Some(battery) = node.status.battery {
        let left = battery.empty_at.map(|empty_at| empty_at.since(clock.now).rounded());
        let left = left.map_or_else(String::new, |left| format!(", about {left} left"));
        let used = clock.now.since(battery.since).rounded();
        text.field("battery", format!("in use for {used}{left}"));
    }
    text.optional_field("mac", node.status.facts.mac);
}

/// Adds the volumes of a node, and what it offers to grains.
fn shared_fields(text: &mut String, status: &NodeStatus, theme: Theme) {
    for (word, all) in [("volumes", &status.volumes), ("directories", &status.directories)] {
        if !all.is_empty() {
            text.field(word, names(all, theme));
        }
    }
    text.optional_field("limit", status.cannot_write_volumes.as_deref().map(clean));
    let usable = status.devices.iter().filter(|it| it.device.refused.is_none());
    let devices: Vec<_> = usable.map(|it| clean(&it.source)).collect();
    if !devices.is_empty() {
        text.field("devices", devices.join(", "));
    }
}

/// Returns all details of a node.
pub(crate) fn info(node: &NodeView, clock: &LocalClock, theme: Theme) -> String {
    let (word, tone) = state_text(node);
    let name = theme.paint(Tone::Strong, node.metadata.name.as_str());
    let mut text = format!("{name}  {}\n", theme.paint(tone, &word));
    let (status, facts) = (&node.status, &node.status.facts);
    text.optional_field("id", node.metadata.id.as_deref().map(clean));
    if !node.metadata.labels.is_empty() {
        text.field("labels", labels(&node.metadata.labels));
    }
    text.field("role", format!("{}, {}", status.role.word(), clean(&status.raft)));
    text.field("api", clean(&status.addresses.api));
    text.field("peers", clean(&status.addresses.peer));
    let (os, arch, version) = (clean(&facts.os), clean(&facts.arch), clean(&facts.version));
    text.field("system", format!("{os} {arch}, scrapd {version}"));
    let age = node.metadata.created.map(|created| clock.now.since(created).rounded());
    text.optional_field("member for", age);
    let rates = node.spec.streams.unwrap_or_default();
    for (word, rate) in [("max rate", rates.max_rate), ("zone rate", rates.max_zone_rate)] {
        text.optional_field(word, rate.map(|it| format!("streams at up to {}/s", it.rounded())));
    }
    power_fields(&mut text, node, clock);
    if let Some(confirmed_by) = &status.off {
        text.field("off", format!("confirmed by {}", clean(&confirmed_by.to_string())));
    }
    text.optional_field("last report", status.silent_ms.map(|ms| format!("{} ago", span(ms))));
    let reserved = &status.reserved;
    let used = status.usage;
    let line = |used: Option<String>, all: String, reserved: String| {
        let used = used.map_or_else(|| "? used".to_owned(), |used| format!("{used} used"));
        format!("{used} of {all}, {reserved} reserved")
    };
    let cpu = used.map(|used| used.cpu.to_string());
    text.field("cpu", line(cpu, cores(facts.cpu), reserved.cpu.to_string()));
    let memory = used.map(|used| used.memory.rounded());
    text.field("memory", line(memory, facts.memory.rounded(), reserved.memory.rounded()));
    let disk = used.map(|used| used.disk.rounded());
    text.field("disk", line(disk, facts.disk.rounded(), reserved.disk.rounded()));
    storage_fields(&mut text, status, clock, theme);
    text.field("runs", names(&Vec::from_iter(&facts.runtimes), theme));
    let network = facts.network.as_deref().map(clean);
    text.field("uplink", network.as_deref().unwrap_or(theme.dash()));
    if !facts.second_networks.is_empty() {
        text.field("2nd network", join_names(&facts.second_networks));
    }
    for problem in status.runtime.iter().chain(&status.network) {
        text.field("problem", theme.paint(Tone::Bad, &clock.localize(problem)));
    }
    text.field("grains", names(&status.grains, theme));
    shared_fields(&mut text, status, theme);
    text.field("copies of", names(&status.copies, theme));
    text
}

/// Adds the pools, the disks and the encryption.
fn storage_fields(text: &mut String, status: &NodeStatus, clock: &LocalClock, theme: Theme) {
    text.optional_field("storage", status.pool.as_ref().map(|pool| storage(pool, clock, theme)));
    for pool in &status.pools {
        let (name, dataset, volumes) =
            (&pool.name, clean(&pool.dataset), names(&pool.volumes, theme));
        text.field("pool", format!("{name} ({dataset}): {}", storage(&pool.storage, clock, theme)));
        text.field("", format!("stores {volumes}"));
    }
    let lines = status.disks.iter().flat_map(|disk| disk_lines(disk, clock, theme));
    lines.enumerate().for_each(|(at, line)| text.field(if at == 0 { "disks" } else { "" }, line));
    if let Some(encryption) = &status.encryption {
        text.field("unlocked by", clean(&encryption.sources.join(", ")));
        encryption.plain.iter().for_each(|plain| text.field("unencrypted", clean(&plain.name)));
    }
}

/// Returns the response of the device that can cut the power of a node.
pub(crate) fn fence_test(test: &FenceTest) -> String {
    let FenceTest { node, from, program, power, took_ms } = test;
    format!("{node}: power is {power}, reported by {program} on {from} after {}\n", span(*took_ms))
}

/// Returns the state of the storage pool in one line.
fn storage(pool: &PoolFacts, clock: &LocalClock, theme: Theme) -> String {
    let tone = match pool.state {
        PoolState::Online => Tone::Good,
        PoolState::Degraded => Tone::Warn,
        PoolState::ReadOnly | PoolState::Suspended | PoolState::Faulted => Tone::Bad,
    };
    let mut text = theme.paint(tone, &pool.state.to_string());
    if let Some(percent) = pool.percent() {
        let full = format!("{percent}% full");
        let full = if pool.is_full() { theme.paint(Tone::Bad, &full) } else { full };
        text.push_str(&format!(", {full}, {} free", pool.free.rounded()));
    }
    if pool.errors > 0 {
        text.push_str(&format!(", {}", theme.paint(Tone::Bad, &count(pool.errors, "error"))));
    }
    if let Some(percent) = pool.resilvered_percent {
        text.push_str(&format!(", {percent}% resilvered"));
    } else if pool.busy {
        text.push_str(", being scrubbed or repaired");
    }
    if let Some(scrubbed) = pool.scrubbed {
        text.push_str(&format!(", scrubbed {}", clock.ago(scrubbed)));
    }
    if let Some(problem) = &pool.what {
        text.push_str(&format!(": {}", clock.localize(problem)));
    }
    text
}

/// Returns a line with the health of a disk, and indented ones with the reasons.
fn disk_lines(disk: &DiskFacts, clock: &LocalClock, theme: Theme) -> Vec<String> {
    let health = disk.health.to_string();
    let mut summary = vec![match disk.health {
        DiskHealth::Good => theme.paint(Tone::Good, &health),
        DiskHealth::Failing => theme.paint(Tone::Bad, &health),
        DiskHealth::Unknown => health,
    }];
    summary.extend(disk.size.map(|size| size.rounded()));
    summary.extend(disk.member.as_ref().map(|it| format!("pool {}", clean(&it.pool))));
    summary.extend(disk.is_system.then(|| "system".to_owned()));
    let mut details = disk.problems.clone();
    if let Some(smart) = &disk.smart {
        let mut parts = vec![format!("SMART read {}", clock.ago(smart.checked))];
        parts.extend(smart.defects().map(|(kind, number)| format!("{number} {kind}")));
        parts.extend(smart.wear_percent.map(|percent| format!("{percent}% worn")));
        details.push(parts.join(", "));
    }
    details.extend(disk.smart_error.as_ref().map(|why| format!("no SMART: {why}")));
    let first = format!("{}: {}", clean(&disk.label()), summary.join(", "));
    [first].into_iter().chain(details.iter().map(|it| format!("  {}", clean(it)))).collect()
}

pub(super) fn names(names: &[impl std::fmt::Display], theme: Theme) -> String {
    if names.is_empty() { theme.dash().to_owned() } else { join_names(names) }
}
