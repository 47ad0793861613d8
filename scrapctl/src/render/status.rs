//! Formats the health of the cluster: one line, then the reasons and the notices.

use scrap_schema::api::{ClusterHealth, ClusterView, LeaseView};
use scrap_schema::codes::FindingCode;
use scrap_schema::timing::{Preset, Timing};

use super::backups;
use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, count, join_names, span, waiting};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("HEALTH", "health"),
    Column::new("NODES-ONLINE", "nodes_online").align_right(),
    Column::new("NODES", "nodes").align_right(),
    Column::new("GRAINS-RUNNING", "grains_running").align_right(),
    Column::new("GRAINS-WANTED", "grains_wanted").align_right(),
    Column::new("WORST-LAG", "worst_lag_ms").align_right(),
    Column::new("ORPHANS", "orphans").align_right(),
    Column::new("LEADER", "leader"),
];

/// Returns the health in one word.
pub(crate) fn health(health: ClusterHealth) -> (&'static str, Tone) {
    match health {
        ClusterHealth::Healthy => ("HEALTHY", Tone::Good),
        ClusterHealth::Degraded => ("DEGRADED", Tone::Warn),
        ClusterHealth::Critical => ("CRITICAL", Tone::Bad),
    }
}

/// Returns the output of `status`. With `old`, it is marked as outdated.
pub(crate) fn text(
    cluster: &ClusterView,
    wide: bool,
    old: bool,
    clock: &LocalClock,
    theme: Theme,
) -> String {
    let (word, tone) = health(cluster.health);
    let (word, tone) = match old {
        true => (format!("NOT ANSWERING, was {word}"), Tone::Bad),
        false => (word.to_owned(), tone),
    };
    // Show this prominently: while the cluster is disarmed, the grains of a failed node do not start elsewhere.
    let (word, tone) = match cluster.disarmed.is_empty() {
        true => (word, tone),
        false => (format!("{word}, DISARMED"), Tone::Bad),
    };
    let worst = match (cluster.worst_lag_ms, &cluster.worst_lag_grain) {
        (Some(ms), Some(grain)) => format!("oldest copy {} ({grain})", span(ms)),
        (Some(ms), None) => format!("oldest copy {}", span(ms)),
        (None, _) if cluster.grains == 0 || cluster.nodes < 2 => "no copies".to_owned(),
        (None, _) => "no copy with a known age".to_owned(),
    };
    let mut text = format!(
        "{}   {}   {}/{} nodes   {}/{} grains running   {worst}\n",
        theme.paint(Tone::Strong, cluster.name.as_str()),
        theme.paint(tone, &word),
        number_or_unknown(cluster.nodes_online),
        cluster.nodes,
        number_or_unknown(cluster.grains_running),
        cluster.grains_wanted,
    );
    for reason in &cluster.reasons {
        text.push_str(&format!("  {}\n", clock.localize(reason)));
        text.extend(hint_line(cluster, reason, clock));
    }
    for view in &cluster.waiting {
        text.push_str(&waiting(view, clock, theme));
    }
    for notice in &cluster.notices {
        text.push_str(&format!("note: {}\n", clock.localize(notice)));
        text.extend(hint_line(cluster, notice, clock));
    }
    text.extend(cluster.backups.iter().map(|summary| backups::summary(summary, clock)));
    if cluster.orphans > 0 {
        let orphans = count(cluster.orphans, "orphan");
        text.push_str(&format!("{orphans} with diverged data: scrapctl orphan ls\n"));
    }
    match &cluster.leader {
        None => text.push_str(&format!("{}\n", theme.paint(Tone::Bad, "there is no leader"))),
        Some(leader) if wide => {
            let (voters, index) = (join_names(&cluster.voters), cluster.index);
            text.push_str(&format!("leader {leader}, voters {voters}, index {index}\n"));
        }
        Some(_) => (),
    }
    if let Some(lease) = cluster.lease.as_ref().filter(|_| wide) {
        text.push_str(&format!("{}\n", lease_timeouts(lease)));
    }
    text
}

/// Returns the hint for a reason or a notice, if no other command shows its remedy.
fn hint_line(cluster: &ClusterView, message: &str, clock: &LocalClock) -> Option<String> {
    const CODES: [FindingCode; 11] = [
        FindingCode::DiskFailing,
        FindingCode::SyncSilent,
        FindingCode::NodeLocked,
        FindingCode::KeySourceFailing,
        FindingCode::NodeNotEncrypted,
        FindingCode::SecretsExposed,
        FindingCode::NoBackups,
        FindingCode::UpdatesFailing,
        FindingCode::BackupsStopped,
        FindingCode::BackupsErasable,
        FindingCode::TargetNotAppendOnly,
    ];
    let finding = cluster.findings.iter().find(|it| it.message == message)?;
    let hint = finding.hint.as_ref().filter(|_| CODES.contains(&finding.code))?;
    Some(format!("    hint: {}\n", clock.localize(hint)))
}

/// Returns the lease timeouts in one line.
pub(crate) fn lease_timeouts(lease: &LeaseView) -> String {
    let preset = lease.preset.map_or("custom", Preset::word);
    let Timing { stop, lease: ends, .. } = lease.timing;
    let fenced = span(lease.fenced_after_ms);
    if let Some(next) = lease.changing_to {
        return format!(
            "lease changing to {next}, which takes {fenced} if all nodes are online; until then, a node is fenced after {fenced}"
        );
    }
    format!(
        "lease {preset}: without renewal, grains stop after {stop} and are killed after {ends}; the node is fenced after {fenced}"
    )
}

/// Returns a number, or `?` if it is unknown.
fn number_or_unknown(number: Option<u32>) -> String {
    number.map_or_else(|| "?".to_owned(), |number| number.to_string())
}

/// Returns the health as a table with one row.
pub(crate) fn grid(cluster: &ClusterView, theme: Theme) -> Grid {
    let number = |number: u32| Cell::new(number.to_string());
    let row = vec![
        Cell::new(cluster.name.as_str()),
        Cell::new(health(cluster.health).0.to_lowercase()),
        Cell::optional(cluster.nodes_online, theme),
        number(cluster.nodes),
        Cell::optional(cluster.grains_running, theme),
        number(cluster.grains_wanted),
        Cell::optional(cluster.worst_lag_ms, theme),
        number(cluster.orphans),
        Cell::optional(cluster.leader.as_ref(), theme),
    ];
    Grid::new(COLUMNS, vec![row])
}
