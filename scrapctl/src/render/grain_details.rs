//! Formats one grain or volume with all details.

use scrap_schema::api::{GrainState, GrainStatus, GrainView, TRASH_KEPT};
use scrap_schema::codes::ConditionType;
use scrap_schema::snapshot::{Purpose, Snapshot};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::grains::{join, state_of};
use super::operations::loss;
use super::text::{
    Fields as _, LocalClock, Theme, Tone, clean, cores, count, join_names, labels, short_size,
    span, waiting,
};
use super::{availability, backups, sync, volumes};

/// Returns all details of a grain.
pub(crate) fn info(grain: &GrainView, clock: &LocalClock, theme: Theme) -> String {
    let mut text = headline(grain, theme);
    text.extend(grain.status.outlook.iter().map(|outlook| format!("{}\n", clean(outlook))));
    add_facts(&mut text, grain, clock);
    text.optional_field("downtime", grain.status.downtime.as_ref().and_then(availability::summary));
    add_conditions(&mut text, grain, clock, theme);
    add_copies(&mut text, grain, clock, theme);
    add_snapshots(&mut text, &grain.status.snapshots, clock, theme);
    text.push_str(&backups::of_grain(&grain.status.backups, clock, theme));
    if let Some(restart) = &grain.status.last_health_restart {
        text.push_str(&theme.paint(Tone::Strong, "last restart by a health check"));
        let service = restart.service.as_ref().map(|service| format!("service {}", clean(service)));
        let target = service.unwrap_or_else(|| "the whole grain".to_owned());
        let (when, why) = (clock.format_time(restart.at), clock.localize(&restart.why));
        text.push_str(&format!("\n  {when}  {target}: {why}\n"));
    }
    if let Some(failover) = &grain.status.last_failover {
        text.push_str(&theme.heading("last failover"));
        let lost = failover.loss.as_ref().map_or("nothing lost".to_owned(), |it| loss(it, clock));
        let (from, to) = (&failover.from, &failover.to);
        let when = clock.format_time(failover.at);
        let arrow = theme.arrow();
        text.push_str(&format!(
            "  {when}  {from} {arrow} {to}, epoch {}: {lost}\n",
            failover.epoch
        ));
    }
    if let Some(view) = &grain.status.waiting {
        text.push_str(&waiting(view, clock, theme));
    }
    if let Some(operation) = &grain.status.operation {
        text.push_str(&format!("operation: scrapctl op attach {operation}\n"));
    }
    text
}

fn headline(grain: &GrainView, theme: Theme) -> String {
    let (word, tone) = state_of(grain);
    let name = theme.paint(Tone::Strong, grain.metadata.name.as_str());
    let mut text = format!("{name}  {}", theme.paint(tone, word));
    match (&grain.status.node, &grain.status.moving_to) {
        (Some(from), Some(to)) => text.push_str(&format!(", {from} {} {to}", theme.arrow())),
        (Some(node), None) => text.push_str(&format!(" on {node}")),
        (None, _) => (),
    }
    text.push_str(&format!(", epoch {}\n", grain.status.epoch));
    text
}

fn network_facts(text: &mut String, grain: &GrainView, clock: &LocalClock) {
    let (spec, status) = (&grain.spec, &grain.status);
    if let Some(network) = &spec.program().network {
        let mac = status.mac.as_deref().map_or(String::new(), |mac| format!(", {}", clean(mac)));
        let addresses = join(status.address, status.address6, " ");
        text.field("address", format!("{addresses} ({}{mac})", network.name));
    }
    if let Some(network) = &spec.program().second_network {
        let addresses = join(status.second_address, status.second_address6, " ");
        text.field("2nd address", format!("{addresses} ({})", network.name));
    }
    for route in &status.routes {
        text.field("host", super::routes::summary(route, clock));
    }
    if let Some((tunnel, view)) = spec.program().tunnel.as_ref().zip(status.tunnel.as_ref()) {
        text.field("tunnel", super::routes::tunnel_summary(tunnel, view));
    }
    if let Some(drops) = status.egress_drops.as_ref().filter(|drops| drops.packets > 0) {
        let last = if drops.destinations.is_empty() { "" } else { ", last to " };
        let destinations = clean(&join_names(&drops.destinations));
        let packets = count(drops.packets, "packet");
        text.field("egress", format!("dropped {packets}{last}{destinations}"));
    }
}

fn add_facts(text: &mut String, grain: &GrainView, clock: &LocalClock) {
    let (spec, status, metadata) = (&grain.spec, &grain.status, &grain.metadata);
    text.optional_field("id", metadata.id.as_deref().map(clean));
    if !metadata.labels.is_empty() {
        text.field("labels", labels(&metadata.labels));
    }
    if !metadata.annotations.is_empty() {
        text.field("annotations", labels(&metadata.annotations));
    }
    if !spec.is_volume() {
        text.field("template", spec.template());
    }
    volumes::shared_facts(text, grain);
    network_facts(text, grain, clock);
    text.field("policy", spec.policy.as_str());
    if !spec.command().is_empty() {
        let words: Vec<String> = spec.command().iter().map(|word| clean(word)).collect();
        text.field("command", words.join(" "));
    }
    text.optional_field("created", metadata.created.map(|at| clock.time_and_ago(at)));
    if let Some(started) = status.started.filter(|_| status.state != GrainState::Lost) {
        match running_since(status, started) {
            Some(since) => text.field("running for", clock.now.since(since).rounded()),
            None if status.usage.is_some_and(|used| used.restarts > 0) => {
                text.field("started", format!("{}, before the restarts", clock.ago(started)));
            }
            None => text.field("started", clock.ago(started)),
        }
    }
    if let Some(restart) = &status.last_node_restart {
        let (when, why) = (clock.ago(restart.at), clean(&restart.why));
        text.field("restarted", format!("{when}, because {why}"));
    }
    if status.updates.as_ref().is_some_and(|it| it.on_trial) {
        text.field("update", "on trial: the ports open when all services are healthy");
    } else if let Some(undone) = status.updates.as_ref().and_then(|it| it.undone.as_ref()) {
        text.field("update", format!("undone {}: {}", clock.ago(undone.at), clean(&undone.why)));
    }
    text.optional_field("sync", status.sync.as_ref().map(|view| sync::state(view, clock)));
    if let Some(maintenance) = &status.maintenance {
        let (until, left) = (clock.format_time(maintenance.until), span(maintenance.left_ms));
        let by = clean(&maintenance.by);
        text.field("maintenance", format!("until {until} ({left} left), by {by}"));
    }
    if let Some(until) = status.trashed_until {
        text.field("removed", clock.format_time(until - TRASH_KEPT));
        text.field("kept until", clock.format_time(until));
    }
    add_usage(text, grain, clock);
}

/// Returns since when the program of a grain runs without interruption. `None`: it may have ended since its last start.
fn running_since(status: &GrainStatus, started: Timestamp) -> Option<Timestamp> {
    let (since, counted) =
        status.last_node_restart.as_ref().map_or((started, 0), |it| (it.at, it.count));
    let has_ended = status.usage.is_some_and(|used| used.restarts > counted);
    let is_down = status
        .conditions
        .iter()
        .any(|it| it.r#type == ConditionType::Ready && it.status == Some(false));
    (!has_ended && !is_down).then_some(since)
}

/// Returns a used size, with its limit unless that is zero.
fn used_of(used: Bytes, limit: Bytes) -> String {
    match limit {
        Bytes(0) => used.rounded(),
        _ => format!("{} of {}", used.rounded(), limit.rounded()),
    }
}

/// Adds what the grain uses, and what it would lose.
fn add_usage(text: &mut String, grain: &GrainView, clock: &LocalClock) {
    let (resources, status) = (grain.limits(), &grain.status);
    let (spec, reserved) = (&grain.spec, grain.reserved());
    let auto = |is_auto: bool, reserved: String| {
        if is_auto { format!(" (auto, {reserved} reserved)") } else { String::new() }
    };
    let snapshots = |size: Bytes| {
        format!("{}; to list them: scrapctl snapshots {}", size.rounded(), grain.metadata.name)
    };
    match status.usage {
        Some(used) if grain.spec.is_volume() => {
            text.field("used", used_of(used.disk, resources.disk));
            text.field("snapshots", snapshots(used.snapshots));
        }
        None if grain.spec.is_volume() => {
            if resources.disk.0 > 0 {
                text.field("size", resources.disk.rounded());
            }
        }
        Some(used) => {
            let note = auto(spec.has_auto_cpu(), reserved.cpu.to_string());
            text.field("cpu", format!("{} of {}{note}", used.cpu, cores(resources.cpu)));
            let note = auto(spec.has_auto_memory(), reserved.memory.rounded());
            text.field("memory", used_of(used.memory, resources.memory) + &note);
            if let Some(why) = &status.limits_error {
                text.field("limits", format!("do not apply: {}", clock.localize(why)));
            }
            let note = auto(spec.has_auto_disk(), reserved.disk.rounded());
            text.field("disk", used_of(used.disk, resources.disk) + &note);
            text.field("snapshots", snapshots(used.snapshots));
            let others = status
                .last_health_restart
                .as_ref()
                .map(|_| ", not counting those by health checks");
            text.field("restarts", format!("{}{}", used.restarts, others.unwrap_or_default()));
        }
        None => {
            let cpu = cores(reserved.cpu);
            let (memory, disk) = (reserved.memory.rounded(), reserved.disk.rounded());
            text.field("reserved", format!("{cpu}, {memory} memory, {disk} disk"));
        }
    }
    // The copy lacks only writes for which no client has an answer.
    let has_sync_copy = status.copies.iter().any(|copy| sync::is_copy(status, copy));
    if let Some(lag) = status.lag_ms.filter(|_| !has_sync_copy) {
        let event = match status.state {
            GrainState::Lost => "it started from a copy",
            _ => "the node failed now",
        };
        text.field("lag", format!("{} of writes would be lost if {event}", span(lag)));
    }
}

fn add_conditions(text: &mut String, grain: &GrainView, clock: &LocalClock, theme: Theme) {
    if grain.status.conditions.is_empty() {
        return;
    }
    text.push_str(&theme.heading("conditions"));
    for condition in &grain.status.conditions {
        let (word, tone) = match condition.status {
            Some(true) => ("yes", Tone::Good),
            Some(false) => ("no", Tone::Bad),
            None => ("?", Tone::Warn),
        };
        let word = theme.paint(tone, &format!("{word:<3}"));
        let (kind, message) =
            (clean(&condition.r#type.to_string()), clock.localize(&condition.message));
        text.push_str(format!("  {kind:<12}{word}  {message}").trim_end());
        text.push('\n');
    }
}

fn add_copies(text: &mut String, grain: &GrainView, clock: &LocalClock, theme: Theme) {
    if grain.status.copies.is_empty() {
        return;
    }
    text.push_str(&theme.heading("copies"));
    for copy in &grain.status.copies {
        let node = format!("{:<12}", copy.node);
        let age = match copy.lag_ms {
            _ if sync::is_copy(&grain.status, copy) => "synchronous".to_owned(),
            Some(ms) => format!("{} behind", span(ms)),
            // Only the owner reports which snapshot a copy has. Without usage there is no report.
            None if copy.reachable && copy.snapshot.is_none() && grain.status.usage.is_some() => {
                "no data yet".to_owned()
            }
            None => "age unknown".to_owned(),
        };
        text.push_str(&format!("  {node}{age}"));
        if let Some(pending) = copy.pending.filter(|pending| pending.get() > 0) {
            text.push_str(&format!(", {} to send", short_size(pending)));
        }
        if !copy.reachable {
            text.push_str(&format!(", {}", theme.paint(Tone::Bad, "not reachable")));
        }
        if let Some(why) = &copy.stores_only {
            text.push_str(&format!(", only stored: the node {}", clean(why)));
        }
        if let Some(problem) = &copy.problem {
            text.push_str(&format!(", {}", theme.paint(Tone::Warn, &clock.localize(problem))));
        }
        text.push('\n');
    }
}

fn add_snapshots(text: &mut String, snapshots: &[Snapshot], clock: &LocalClock, theme: Theme) {
    if snapshots.is_empty() {
        return;
    }
    text.push_str(&theme.heading("snapshots"));
    let names: Vec<String> = snapshots.iter().map(snapshot_name).collect();
    let width = names.iter().map(String::len).max().unwrap_or_default();
    for (snapshot, name) in snapshots.iter().zip(names) {
        let when = clock.format_time(snapshot.created);
        text.push_str(&format!("  {name:<width$}  {when}  {}\n", snapshot.guid));
    }
}

/// Returns the name of a snapshot, or its purpose if the user did not name it.
fn snapshot_name(snapshot: &Snapshot) -> String {
    match &snapshot.name.purpose {
        Purpose::User(name) => name.to_string(),
        Purpose::Replication | Purpose::Round => "(replication)".to_owned(),
        Purpose::Final(_) => "(state before a move or a restore)".to_owned(),
        Purpose::Orphan => "(orphan)".to_owned(),
        Purpose::Template => "(template)".to_owned(),
    }
}
