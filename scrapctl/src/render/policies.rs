//! Formats policies as a table and with all details.

use scrap_schema::api::PolicyView;
use scrap_schema::spec::{BackupPolicy, FailoverMode, Policy};
use scrap_schema::unit::Span;

use super::grid::{Cell, Column, Grid};
use super::text::{Fields as _, Theme, Tone, clean, count, join_names, short_span};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("EVERY", "every_ms").align_right(),
    Column::new("COPIES", "copies").align_right(),
    Column::new("SPREAD", "spread"),
    Column::new("ALERT", "alert_after_ms").align_right(),
    Column::new("FAILOVER", "failover"),
    Column::new("AFTER", "after_ms").align_right(),
    Column::new("MAX-LOSS", "max_data_loss_ms").align_right(),
    Column::new("KEEP", "keep"),
];

/// Returns a cell with a configured time span.
fn span_cell(span: Span) -> Cell {
    let text = if span == Span::ZERO { "0".to_owned() } else { short_span(span.ms()) };
    Cell::raw(text, span.ms())
}

/// Returns the table of `policy ls`.
pub(crate) fn grid(policies: &[PolicyView], theme: Theme) -> Grid {
    let row = |policy: &PolicyView| {
        let (replicate, failover) = (&policy.spec.replicate, &policy.spec.failover);
        let keep = &policy.spec.snapshots;
        vec![
            Cell::new(policy.metadata.name.as_str()).tone(Tone::Strong),
            if replicate.is_sync() {
                Cell::raw("sync", replicate.every.ms().to_string())
            } else {
                span_cell(replicate.every)
            },
            Cell::new(replicate.copies.to_string()),
            Cell::optional(replicate.spread.as_ref(), theme),
            span_cell(replicate.alert_after),
            Cell::new(failover.mode.to_string()),
            span_cell(failover.after),
            span_cell(failover.max_data_loss),
            Cell::new(format!(
                "{} last, {} hourly, {} daily",
                keep.keep_last, keep.keep_hourly, keep.keep_daily
            )),
        ]
    };
    Grid::new(COLUMNS, policies.iter().map(row).collect())
}

/// Returns all details of a policy, in sentences.
pub(crate) fn info(policy: &PolicyView, theme: Theme) -> String {
    let replicate = &policy.spec.replicate;
    let mut text = theme.heading(policy.metadata.name.as_str());
    let spread = replicate.spread.as_ref();
    let spread = spread.map(|label| format!(", spread over `{}`", clean(label)));
    let copies = count(replicate.copies, "copy").replace("copys", "copies");
    text.field(
        "replicate",
        format!(
            "{copies}{}, at most {} behind; alarm after {}",
            spread.unwrap_or_default(),
            replicate.every.rounded(),
            replicate.alert_after.rounded()
        ),
    );
    if replicate.is_sync() {
        text.field("sync", super::sync::policy(replicate));
    }
    text.field("failover", failover(&policy.spec));
    let keep = &policy.spec.snapshots;
    text.field(
        "snapshots",
        format!(
            "the last {}, one for each of {} hours and {} days",
            keep.keep_last, keep.keep_hourly, keep.keep_daily
        ),
    );
    let inherited = "as in policy standard; by default nightly, to all targets";
    text.field("backups", policy.spec.backup.as_ref().map_or(inherited.to_owned(), backups));
    if let Some(budget) = &policy.spec.availability {
        text.field("downtime", format!("at most {} in a month", budget.downtime));
    }
    if let Some(window) = &policy.spec.updates {
        let zone =
            window.time_zone.as_deref().unwrap_or(if window.at.offset == 0 { "UTC" } else { "" });
        text.field(
            "updates",
            format!("daily within {} from {} {zone}", window.within, window.at).trim_end(),
        );
    }
    text
}

fn failover(Policy { replicate, failover, .. }: &Policy) -> String {
    let loss = match failover.mode {
        FailoverMode::Manual => return "only manually, with `scrapctl failover GRAIN`".to_owned(),
        FailoverMode::Auto if replicate.is_sync() => "no acknowledged write".to_owned(),
        FailoverMode::Auto => format!("at most {} of writes", failover.max_data_loss.rounded()),
    };
    let after = failover.after.rounded();
    format!("automatic if the node is unresponsive for {after} and {loss} would be lost")
}

fn backups(policy: &BackupPolicy) -> String {
    if policy.is_disabled() {
        return "none".to_owned();
    }
    let targets = policy.targets.as_ref().map_or("all targets".to_owned(), join_names);
    let keep = policy.keep_rules().into_iter().map(|(rule, count)| format!("{count} {rule}"));
    let tests = match policy.test_every {
        Span::ZERO => "no restore tests".to_owned(),
        every => format!("restore test every {}", every.rounded()),
    };
    let (every, at, keep) = (policy.every.rounded(), policy.at, join_names(keep));
    let zone = if at.offset == 0 { " UTC" } else { "" };
    format!("to {targets} every {every} from {at}{zone}; keeps {keep}; {tests}")
}
