//! Formats the downtime and the outages of grains.

use scrap_schema::availability::{AvailabilityView, DowntimeView, OutageView};

use super::grid::{Cell, Column, Grid};
use super::text::{Fields as _, LocalClock, Theme, Tone, count};
use crate::cli::ListArgs;
use crate::failure::Result;

const GRAINS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("MONTH", "month"),
    Column::new("OUTAGES", "outages").align_right(),
    Column::new("DOWN", "used_ms").align_right(),
    Column::new("BUDGET", "budget_ms").align_right(),
    Column::new("LEFT", "remaining_ms").align_right(),
    Column::new("DATA-LOST", "data_loss_ms").align_right(),
    Column::new("STOPPED", "stopped_ms").align_right(),
    Column::new("SINCE", "since").wide(),
];

const OUTAGES: &[Column] = &[
    Column::new("BEGIN", "begin"),
    Column::new("END", "end"),
    Column::new("DURATION", "duration_ms").align_right(),
    Column::new("CAUSE", "cause"),
    Column::new("DATA-LOST", "data_loss_ms").align_right(),
];

/// Returns a time span in its two largest units, such as `2d 23h`. The second one is rounded up or down.
fn two_units(ms: u64, rounds_up: bool) -> String {
    const UNITS: [(&str, u64); 4] =
        [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let largest = |ms: u64| UNITS.iter().position(|(_, size)| ms >= *size).unwrap_or(UNITS.len());
    let step = UNITS.get(largest(ms) + 1).map_or(1000, |(_, size)| *size);
    let mut rest = if rounds_up { ms.div_ceil(step) } else { ms / step }.saturating_mul(step);
    let mut parts = Vec::new();
    for (unit, size) in UNITS {
        parts.extend((rest >= size).then(|| format!("{}{unit}", rest / size)));
        rest %= size;
    }
    if parts.is_empty() { "0".to_owned() } else { parts.join(" ") }
}

fn at_most(ms: u64) -> Cell {
    Cell::raw(two_units(ms, true), ms)
}

/// Returns the table of all grains.
pub(crate) fn grid(grains: &[AvailabilityView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |view: &AvailabilityView| {
        let name = Cell::new(view.grain.as_str()).tone(Tone::Strong);
        let mut row = vec![name, Cell::new(view.month.to_string())];
        let at_least = |ms: Option<u64>| {
            ms.map_or_else(|| Cell::empty(theme), |ms| Cell::raw(two_units(ms, false), ms))
        };
        row.extend(view.total.iter().flat_map(|total| {
            [
                Cell::new(total.outages.to_string()),
                at_most(total.used_ms),
                at_least(total.budget_ms),
                at_least(total.remaining_ms).tone(if total.is_low() {
                    Tone::Warn
                } else {
                    Tone::Plain
                }),
                at_most(total.data_loss_ms),
                at_most(total.stopped_ms),
                Cell::raw(clock.format_time(total.since), total.since),
            ]
        }));
        row.resize_with(GRAINS.len(), || Cell::empty(theme));
        row
    };
    Grid::new(GRAINS, grains.iter().map(row).collect())
}

/// Returns the table of outages or stops.
pub(crate) fn outages(outages: &[OutageView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |outage: &OutageView| {
        vec![
            Cell::time(Some(outage.begin), clock, theme),
            Cell::time(outage.end, clock, theme),
            at_most(outage.duration_ms),
            Cell::new(outage.cause.to_string()),
            at_most(outage.data_loss_ms),
        ]
    };
    Grid::new(OUTAGES, outages.iter().map(row).collect())
}

/// Returns the sums of a grain, its outages and its stops.
pub(crate) fn text(
    view: &AvailabilityView,
    list: &ListArgs,
    clock: &LocalClock,
    theme: Theme,
) -> Result<String> {
    let (name, month) = (theme.paint(Tone::Strong, view.grain.as_str()), view.month);
    let Some(total) = &view.total else { return Ok(format!("{name}  {month}: not recorded\n")) };
    let mut text = format!("{name}  {month} (UTC)\n");
    if total.since > month.begin() {
        text.field("recorded", format!("since {}", clock.format_time(total.since)));
    }
    text.field("downtime", used(total));
    text.field("data lost", lost(total).unwrap_or_else(|| "none".to_owned()));
    text.field("stopped", two_units(total.stopped_ms, true));
    let listed = u64::try_from(view.outages.len()).unwrap_or(u64::MAX);
    if listed < total.outages {
        text.field("not listed", count(total.outages - listed, "older outage"));
    }
    for (title, rows) in [("outages", &view.outages), ("stops on request", &view.stops)] {
        if !rows.is_empty() {
            let table = outages(rows, clock, theme).table(list, false, theme)?;
            text.push_str(&format!("\n{}\n{table}", theme.paint(Tone::Strong, title)));
        }
    }
    Ok(text)
}

/// Returns the line for `info`. `None`: the grain has no budget, and nothing has happened.
pub(super) fn summary(total: &DowntimeView) -> Option<String> {
    let lost = lost(total).map(|lost| format!("; data lost: {lost}"));
    (total.budget_ms.is_some() || total.outages > 0 || lost.is_some())
        .then(|| format!("this month: {}{}", used(total), lost.unwrap_or_default()))
}

fn used(total: &DowntimeView) -> String {
    let used = match total.outages {
        0 => "none".to_owned(),
        outages => format!("{} in {}", two_units(total.used_ms, true), count(outages, "outage")),
    };
    let Some(budget) = total.budget_ms else { return used };
    let rest = match total.used_ms.checked_sub(budget).filter(|over| *over > 0) {
        Some(over) => format!("{} over the budget of", two_units(over, true)),
        None => format!("{} left of", two_units(total.remaining_ms.unwrap_or(0), false)),
    };
    format!("{used}, {rest} {}", two_units(budget, false))
}

fn lost(total: &DowntimeView) -> Option<String> {
    (total.data_loss_ms > 0)
        .then(|| format!("at most {} of writes", two_units(total.data_loss_ms, true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downtime_is_rounded_up_and_the_rest_down() {
        for (ms, up, down) in [
            (0, "0", "0"),
            (400, "1s", "0"),
            (59_001, "1m", "59s"),
            (61_500, "1m 2s", "1m 1s"),
            (3 * 86_400_000 - 1, "3d", "2d 23h"),
        ] {
            assert_eq!([two_units(ms, true), two_units(ms, false)], [up, down]);
        }
    }
}
