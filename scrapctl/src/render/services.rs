//! Formats the services inside a grain. All text comes from the init system of the grain.

use scrap_schema::api::{LayerUsage, ServiceActivity, ServicesView};

use super::grid::{Cell, Column, Grid};
use super::text::{LocalClock, Theme, Tone};

const COLUMNS: &[Column] = &[
    Column::new("SERVICE", "name"),
    Column::new("STATE", "activity"),
    Column::new("INIT STATUS", "words"),
];
/// Further columns for an application with a service that was restarted.
const RESTARTS: &[Column] = &[
    Column::new("RESTARTS", "restarts").align_right(),
    Column::new("LAST", "last_restart"),
    Column::new("REASON", "restart_reason"),
];

/// Returns a warning if the space for the temporary files of an application is nearly full, and nothing otherwise.
pub(crate) fn layers_warning(LayerUsage { used, limit }: LayerUsage) -> String {
    if used.0 < limit.0 / 5 * 4 {
        return String::new();
    }
    format!(
        "\nwarning: the caches and temporary files of the services use {} of at most {}\n  \
         hint: remove files in /tmp and /var/cache of the services, or raise `resources.disk` and restart the grain\n",
        used.rounded(),
        limit.rounded()
    )
}

/// Returns the table of `services`.
pub(crate) fn grid(services: &ServicesView, clock: &LocalClock, theme: Theme) -> Grid {
    let has_restarts = services.services.iter().any(|service| service.restarts.is_some());
    let rows = services.services.iter().map(|service| {
        let (word, tone) = match service.activity {
            ServiceActivity::Active => ("active", Tone::Good),
            ServiceActivity::Changing => ("changing", Tone::Warn),
            ServiceActivity::Inactive => ("inactive", Tone::Dim),
            ServiceActivity::Failed => ("failed", Tone::Bad),
        };
        let mut cells = vec![
            Cell::new(service.name.as_str()).tone(Tone::Strong),
            Cell::new(word).tone(tone),
            Cell::new(service.words.as_str()),
        ];
        match &service.restarts {
            Some(it) => cells.extend([
                Cell::new(it.count.to_string()).tone(Tone::Warn),
                Cell::raw(clock.ago(it.at), it.at),
                Cell::new(&it.reason),
            ]),
            None if has_restarts => {
                cells.extend([Cell::new("0"), Cell::empty(theme), Cell::empty(theme)])
            }
            None => (),
        }
        cells
    });
    Grid::new(&[COLUMNS, if has_restarts { RESTARTS } else { &[] }].concat(), rows.collect())
}
