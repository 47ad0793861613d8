//! Formats the results of `doctor`.

use std::fmt::Write as _;

use scrap_schema::api::{CheckResult, CheckView};
use scrap_schema::id::Name;
use serde::Serialize;

use super::grid::{Cell, Column, Grid};
use super::text::{Theme, Tone, clean, count, hint};

static COLUMNS: [Column; 5] = [
    Column::new("NODE", "name"),
    Column::new("RESULT", "result"),
    Column::new("TOPIC", "topic"),
    Column::new("MESSAGE", "message"),
    Column::new("HINT", "hint"),
];

/// The checks of one node.
#[derive(Debug, Serialize)]
pub(crate) struct NodeFindings {
    pub(crate) node: Name,
    /// The version of its daemon.
    pub(crate) version: String,
    /// `None`: the node has not answered.
    pub(crate) kernel: Option<String>,
    pub(crate) checks: Vec<CheckView>,
}

/// Returns the checks of each node, and their totals.
pub(crate) fn text(nodes: &[NodeFindings], theme: Theme) -> String {
    let mut text = String::new();
    for NodeFindings { node, version, kernel, checks } in nodes {
        let kernel = kernel.as_ref().map(|it| format!(", kernel {it}")).unwrap_or_default();
        let about = clean(&format!("SCRAP {version}{kernel}"));
        let _ = writeln!(text, "{}  {about}", theme.paint(Tone::Strong, node.as_str()));
        for check in checks {
            let tone = match check.result {
                CheckResult::Ok | CheckResult::Note => Tone::Plain,
                CheckResult::Warning => Tone::Warn,
                CheckResult::Failed => Tone::Bad,
            };
            let _ = writeln!(text, "  {}", theme.paint(tone, &clean(&check.to_string())));
            text.extend(check.hint.iter().map(|it| format!("{:19}{}", "", hint(it, theme))));
        }
    }
    let total =
        |result| nodes.iter().flat_map(|it| &it.checks).filter(|it| it.result == result).count();
    let (failed, warnings) =
        (total(CheckResult::Failed), count(total(CheckResult::Warning), "warning"));
    text + &format!(
        "\n{failed} failed, {warnings}; `scrapctl status` shows the state of the grains\n"
    )
}

/// Returns one row for each check.
pub(crate) fn grid(nodes: &[NodeFindings], _: Theme) -> Grid {
    let rows = nodes.iter().flat_map(|node| {
        node.checks.iter().map(|it| {
            let (result, hint) =
                (it.result.word().to_lowercase(), it.hint.as_deref().unwrap_or_default());
            [node.node.as_str(), &result, &it.topic, &it.message, hint].map(Cell::new).to_vec()
        })
    });
    Grid::new(&COLUMNS, rows.collect())
}
