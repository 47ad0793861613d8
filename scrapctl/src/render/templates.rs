//! Formats templates as a table and with all details.

use scrap_schema::api::TemplateView;

use super::grid::{Cell, Column, Grid};
use super::nodes::names;
use super::text::{Fields as _, LocalClock, Theme, Tone, clean, short_size};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("OS", "os"),
    Column::new("ARCH", "arch"),
    Column::new("SIZE", "size_bytes").align_right(),
    Column::new("NODES", "nodes"),
    Column::new("GRAINS", "grains").align_right(),
    Column::new("IMPORTED", "imported").align_right(),
    Column::new("DESCRIPTION", "description").wide(),
    Column::new("ID", "id").wide(),
];

/// Returns the table of `template ls`.
pub(crate) fn grid(templates: &[TemplateView], clock: &LocalClock, theme: Theme) -> Grid {
    let row = |template: &TemplateView| {
        let (metadata, status) = (&template.metadata, &template.status);
        vec![
            Cell::new(metadata.name.as_str()).tone(Tone::Strong),
            Cell::new(&status.os),
            Cell::new(&status.arch),
            Cell::raw(short_size(status.size), status.size.get()),
            Cell::new(names(&status.nodes, theme)),
            Cell::new(status.grains.len().to_string()),
            metadata.created.map_or_else(
                || Cell::empty(theme),
                |created| Cell::raw(clock.age(created), created),
            ),
            Cell::new(status.description.as_deref().unwrap_or_default()),
            Cell::new(metadata.id.as_deref().unwrap_or_default()),
        ]
    };
    Grid::new(COLUMNS, templates.iter().map(row).collect())
}

/// Returns all details of a template.
pub(crate) fn info(template: &TemplateView, clock: &LocalClock, theme: Theme) -> String {
    let (metadata, status) = (&template.metadata, &template.status);
    let mut text = theme.heading(metadata.name.as_str());
    text.optional_field("about", status.description.as_deref().map(clean));
    text.optional_field("id", metadata.id.as_deref().map(clean));
    text.field("system", format!("{} {}", clean(&status.os), clean(&status.arch)));
    text.field("size", status.size.rounded());
    text.field("snapshot", status.guid);
    if let Some(created) = metadata.created {
        let from = status.origin.as_ref().map_or(String::new(), |node| format!(" on {node}"));
        text.field("imported", format!("{}{from}", clock.time_and_ago(created)));
    }
    text.field("nodes", names(&status.nodes, theme));
    text.field("grains", names(&status.grains, theme));
    text
}
