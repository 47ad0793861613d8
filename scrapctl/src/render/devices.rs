//! Formats the devices of nodes as a table.

use scrap_schema::api::{NodeDeviceView, NodeState, NodeView};
use scrap_schema::id::Name;
use serde::Serialize;

use super::grid::{Cell, Column, Grid};
use super::nodes::names;
use super::text::{Theme, Tone};

static COLUMNS: [Column; 6] = [
    Column::new("DEVICE", "source"),
    Column::new("NODE", "node"),
    Column::new("KIND", "kind"),
    Column::new("GRAINS", "grains"),
    Column::new("DESCRIPTION", "description"),
    Column::new("FILES", "files").wide(),
];

/// A device with its node.
#[derive(Debug, Serialize)]
pub(crate) struct DeviceRow<'a> {
    node: &'a Name,
    online: bool,
    #[serde(flatten)]
    view: &'a NodeDeviceView,
}

pub(crate) fn of_node(node: &NodeView) -> impl Iterator<Item = DeviceRow<'_>> {
    let online = node.status.state == NodeState::Online;
    node.status.devices.iter().map(move |view| DeviceRow {
        node: &node.metadata.name,
        online,
        view,
    })
}

/// Returns the table of `node devices`.
pub(crate) fn grid(all: &[DeviceRow<'_>], theme: Theme) -> Grid {
    let row = |DeviceRow { node, online, view }: &DeviceRow<'_>| {
        let device = &view.device;
        let refused = device
            .refused
            .as_ref()
            .map(|why| Cell::raw(format!("refused: {why}"), "").tone(Tone::Dim));
        vec![
            Cell::new(&view.source).tone(Tone::Strong),
            Cell::raw(
                if *online { node.to_string() } else { format!("{node} (not online)") },
                node,
            ),
            Cell::new(device.kind.to_string()),
            refused.unwrap_or_else(|| Cell::new(names(&view.grains, theme))),
            Cell::new(&device.description),
            Cell::new(device.files.join(" ")),
        ]
    };
    Grid::new(&COLUMNS, all.iter().map(row).collect())
}
