//! Formats tokens as a table.

use scrap_schema::api::TokenView;

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone, clean, labels};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("ROLE", "role"),
    Column::new("FOR", "for"),
    Column::new("BY", "by"),
    Column::new("AGE", "created").align_right(),
    Column::new("UNTIL", "until"),
    Column::new("DEVICE", "device").wide(),
    Column::new("LAST USE", "last_use").wide(),
];

/// Returns the grains to which a token is limited, or the machine that can join the cluster with it.
fn purpose(token: &TokenView, theme: Theme) -> String {
    let Some(invitation) = &token.node else {
        return if token.grains.is_empty() {
            theme.dash().to_owned()
        } else {
            format!("grains {}", labels(&token.grains))
        };
    };
    let name = invitation.name.as_ref().map_or("any machine", |name| name.as_str());
    match &token.used {
        Some(node) => format!("{name}, used by {}", clean(node)),
        None => format!("{name}, as {}", invitation.role.word()),
    }
}

/// Returns the table of `token ls`.
pub(crate) fn grid(tokens: &[TokenView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |token: &TokenView| {
        let is_expired = token.until <= clock.now;
        let until = clock.format_time(token.until);
        let until = if is_expired { format!("expired {until}") } else { until };
        vec![
            Cell::new(token.name.as_str()).tone(Tone::Strong),
            Cell::new(token.role.word()),
            Cell::new(purpose(token, theme)),
            Cell::new(&token.by),
            Cell::raw(clock.age(token.created), token.created),
            Cell::raw(until, token.until).tone(if is_expired { Tone::Dim } else { Tone::Plain }),
            Cell::optional(token.device.as_ref(), theme),
            Cell::time(token.last_use, clock, theme),
        ]
    };
    Grid::new(COLUMNS, tokens.iter().map(row).collect())
}
