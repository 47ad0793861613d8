//! Formats networks as a table and with all details.

use scrap_schema::api::NetworkView;

use super::grains::join;
use super::grid::{Cell, Column, Grid};
use super::text::{Fields as _, Theme, Tone, join_names};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("V4", "v4"),
    Column::new("V6", "v6"),
    Column::new("GRAINS", "grains").align_right(),
    Column::new("EXCLUDED", "excluded").wide(),
];

/// Returns the table of `network ls`.
pub(crate) fn grid(networks: &[NetworkView], theme: Theme) -> Grid {
    let row = |network: &NetworkView| {
        vec![
            Cell::new(network.metadata.name.as_str()).tone(Tone::Strong),
            Cell::optional(network.spec.v4, theme),
            Cell::optional(network.spec.v6, theme),
            Cell::new(network.status.grains.len().to_string()),
            Cell::new(join_names(&network.spec.exclude)),
        ]
    };
    Grid::new(COLUMNS, networks.iter().map(row).collect())
}

/// Returns all details of a network.
pub(crate) fn info(network: &NetworkView, theme: Theme) -> String {
    let mut text = theme.heading(network.metadata.name.as_str());
    let spec = &network.spec;
    text.optional_field("v4", spec.v4);
    text.optional_field("v6", spec.v6);
    if !spec.exclude.is_empty() {
        text.field("excluded", join_names(&spec.exclude));
    }
    if spec.keep_mac {
        text.field("MAC", "moves with each grain");
    }
    if network.status.grains.is_empty() {
        text.field("grains", theme.dash());
        return text;
    }
    text.push_str(&theme.heading("addresses"));
    for grain in &network.status.grains {
        text.field(grain.grain.as_str(), join(grain.address, grain.address6, ", "));
    }
    text
}
