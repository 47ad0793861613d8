//! Formats volumes as a table, and what a grain shares with others.

use scrap_schema::api::{GrainView, VolumeUser, VolumeView};
use scrap_schema::spec::ChildVolume;

use super::grains;
use super::grid::{Cell, Column, Grid};
use super::text::{
    Fields as _, Theme, Tone, clean, join_names, labels, short_size, used_and_total,
};

static COLUMNS: [Column; 10] = [
    Column::new("NAME", "name"),
    Column::new("STATE", "state"),
    Column::new("NODE", "node"),
    Column::new("USED", "used_bytes").align_right(),
    Column::new("COPIES", "copies"),
    Column::new("POLICY", "policy"),
    Column::new("GRAINS", "grains"),
    Column::new("ADOPTED", "adopted").wide(),
    Column::new("LABELS", "labels").wide(),
    Column::new("ID", "id").wide(),
];

/// Returns the table of `volume ls`.
pub(crate) fn grid(volumes: &[VolumeView], theme: Theme) -> Grid {
    let row = |volume: &VolumeView| {
        let (spec, status, stored) =
            (&volume.spec, &volume.status, GrainView::from(volume.clone()));
        let adopted = spec.adopt.as_ref().map(|it| format!("{}:{}", it.node, it.dataset));
        let used = status.usage.map(|it| {
            Cell::raw(
                spec.size.map_or_else(|| short_size(it.disk), |size| used_and_total(it.disk, size)),
                it.disk.get(),
            )
        });
        vec![
            Cell::new(volume.metadata.name.as_str()).tone(Tone::Strong),
            grains::state_cell(&stored),
            grains::node_cell(&stored, theme),
            used.unwrap_or_else(|| Cell::empty(theme)),
            grains::copies_cell(status, theme),
            Cell::new(spec.policy.as_str()),
            Cell::or_empty(users(&status.used_by), theme),
            Cell::optional(adopted, theme),
            Cell::new(labels(&volume.metadata.labels)),
            Cell::or_empty(volume.metadata.id.clone().unwrap_or_default(), theme),
        ]
    };
    Grid::new(&COLUMNS, volumes.iter().map(row).collect())
}

fn users(all: &[VolumeUser]) -> String {
    let user = |it: &VolumeUser| format!("{}{}", it.grain, if it.read_only { " (ro)" } else { "" });
    join_names(all.iter().map(user))
}

/// Returns the name of a child with its place in the parent.
pub(crate) fn child(ChildVolume { name, path, .. }: &ChildVolume) -> String {
    path.as_ref()
        .map_or_else(|| format!("{name}, not mounted"), |it| format!("{name} at /{}", clean(it)))
}

/// Adds the volumes and devices of a grain, the users of a volume, and their group.
pub(super) fn shared_facts(text: &mut String, GrainView { spec, status, .. }: &GrainView) {
    text.optional_field("prefers pool", spec.pool());
    if let Some(adopt) = spec.adoption() {
        text.field("adopted", format!("dataset {} of node {}", clean(&adopt.dataset), adopt.node));
    }
    status.children.iter().for_each(|it| text.field("child", child(it)));
    if spec.is_volume() {
        let users = users(&status.used_by);
        text.field("mounted by", if users.is_empty() { "no grain" } else { &users });
    }
    for mount in &spec.program().volumes {
        let details = [
            mount.path.as_ref().map(|path| format!(" at {}", clean(path))),
            mount.read_only.then(|| ", read-only".to_owned()),
            mount.user.map(|user| format!(", user {user}")),
            mount.group.map(|group| format!(", group {group}")),
        ];
        let details: String = details.into_iter().flatten().collect();
        let kind = if mount.name.is_some() { "volume" } else { "directory" };
        text.field(kind, format!("{}{details}", mount.source()));
    }
    if !status.group.is_empty() {
        text.field("moves with", join_names(&status.group));
    }
    for device in &status.devices {
        let optional = if device.optional { ", optional" } else { "" };
        let problem =
            device.problem.as_ref().map(|why| format!("; missing: {why}")).unwrap_or_default();
        let line = format!("{} at {}{optional}{problem}", device.source, device.path);
        text.field("device", clean(&line));
    }
}
