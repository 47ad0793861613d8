//! Formats secrets as a table, without their values.

use scrap_schema::api::SecretView;

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, join_names};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("GRAINS", "grains"),
    Column::new("BY", "by"),
    Column::new("SET", "set").align_right(),
];

/// Returns the table of `secret ls`.
pub(crate) fn grid(secrets: &[SecretView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |secret: &SecretView| {
        vec![
            Cell::new(secret.name.as_str()).tone(Tone::Strong),
            Cell::or_empty(join_names(&secret.grains), theme),
            Cell::new(&secret.by),
            Cell::raw(clock.ago(secret.set), secret.set),
        ]
    };
    Grid::new(COLUMNS, secrets.iter().map(row).collect())
}
