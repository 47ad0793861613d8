//! Formats the voters, the effect of one more failure, and the versions of the nodes.

use scrap_schema::api::{MemberView, QuorumView, UpgradeView};

use super::grid::{Cell, Column, Grid};
use super::nodes::state;
use super::text::{Theme, Tone, clean, count, hint, join_names};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("STATE", "state"),
    Column::new("ROLE", "role"),
    Column::new("RAFT", "raft"),
    Column::new("BEHIND", "behind").align_right(),
    Column::new("IF-LOST", "if_lost"),
    Column::new("VERSION", "version").wide(),
];

/// Returns the output of `cluster`. With `old`, it is marked as outdated.
pub(crate) fn text(view: &QuorumView, old: bool, theme: Theme) -> String {
    let name = theme.paint(Tone::Strong, view.name.as_str());
    let voters = count(view.voters, "voter");
    let (answering, tone) = match view.answering {
        None => ("?".to_owned(), Tone::Bad),
        Some(number) if number < view.needed => (number.to_string(), Tone::Bad),
        Some(number) if number < view.voters => (number.to_string(), Tone::Warn),
        Some(number) => (number.to_string(), Tone::Good),
    };
    let was = if old { "NOT ANSWERING, " } else { "" };
    let votes = theme.paint(tone, &format!("{was}{answering} of {voters}"));
    let leader = view.leader.as_ref().map_or("no leader".to_owned(), |it| format!("leader {it}"));
    let mut text = format!("{name}   {votes}   {} needed   {leader}\n", view.needed);
    if view.generation > 0 {
        text.push_str(&format!("  generation {}\n", view.generation));
    }
    if view.changing {
        text.push_str("  a change of the voters is in progress; the leader completes it\n");
    }
    text.push_str(&format!("  {}\n", clean(&view.next_loss)));
    if let Some(words) = &view.hint {
        text.push_str(&hint(words, theme));
    }
    text.push('\n');
    for member in &view.members {
        text.push_str(&line(member, view.answering.is_some(), theme));
    }
    for upgrade in &view.upgrades {
        add_functions(&mut text, upgrade);
    }
    text
}

/// Adds the functions that wait for an upgrade, one per line.
fn add_functions(text: &mut String, upgrade: &UpgradeView) {
    let nodes = join_names(&upgrade.nodes);
    let version = clean(&upgrade.version);
    text.push_str(&format!(
        "\n  these functions wait for the upgrade of {nodes} to scrapd {version}:\n"
    ));
    for function in &upgrade.functions {
        text.push_str(&format!("    {}\n", clean(function)));
    }
}

/// Returns a line such as `ada  online  voter, data  0.1.8  if lost: the quorum is kept`.
fn line(member: &MemberView, is_current: bool, theme: Theme) -> String {
    // Without a leader, the last known state may be wrong.
    let (word, tone) = if is_current { state(member.state) } else { ("unknown", Tone::Dim) };
    let name = theme.paint(Tone::Strong, &format!("{:<10}", member.name.as_str()));
    let word = theme.paint(tone, &format!("{word:<9}"));
    let part = format!("{}, {}", clean(&member.raft), member.role.word());
    let version = member.version.as_ref().map(|version| format!("{:<8} ", clean(version)));
    let mut notes = Vec::new();
    if let Some(behind) = member.behind.filter(|behind| *behind > 0) {
        let entries = usize::try_from(behind).unwrap_or(usize::MAX);
        let word = if entries == 1 { "entry" } else { "entries" };
        notes.push(format!("{entries} {word} behind"));
    }
    notes.extend(member.if_lost.as_ref().map(|words| format!("if lost: {}", clean(words))));
    let version = version.unwrap_or_default();
    let line = format!("{name} {word} {part:<16} {version}{}", notes.join("; "));
    format!("{}\n", line.trim_end())
}

/// Returns one row per node.
pub(crate) fn grid(view: &QuorumView, theme: Theme) -> Grid {
    let row = |member: &MemberView| {
        let (word, tone) = state(member.state);
        vec![
            Cell::new(member.name.as_str()).tone(Tone::Strong),
            Cell::raw(word, member.state).tone(tone),
            Cell::new(member.role.word()),
            Cell::new(&member.raft),
            Cell::optional(member.behind, theme),
            Cell::optional(member.if_lost.as_ref(), theme),
            Cell::optional(member.version.as_ref(), theme),
        ]
    };
    Grid::new(COLUMNS, view.members.iter().map(row).collect())
}
