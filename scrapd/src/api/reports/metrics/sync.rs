//! The metrics of grains with synchronous replication. Pure.

use scrap_schema::api::{GrainView, SyncStatus, SyncView};

use super::exposition::{Exposition, per_grain, sample, seconds};

/// Adds the metrics.
pub(super) fn add(metrics: &mut Exposition, grains: &[GrainView]) {
    let views =
        grains.iter().filter_map(|it| Some((it.metadata.name.as_str(), it.status.sync.as_ref()?)));
    let states =
        [SyncStatus::Starting, SyncStatus::Active, SyncStatus::Suspended, SyncStatus::Silent];
    let states = views.flat_map(|(grain, view)| {
        states.map(|it| {
            sample([("grain", grain), ("state", &it.to_string())], u8::from(it == view.state))
        })
    });
    let help = "1 for the state of the synchronous replication of the grain";
    metrics.gauge("scrap_sync_state", help, states);
    let each = |value: fn(&SyncView) -> String| per_grain(grains, |it| it.sync.as_ref().map(value));
    let help = "Transfers for which answers of the grain have waited in the last minute";
    metrics.gauge(
        "scrap_sync_rounds_per_minute",
        help,
        each(|it| it.rounds_per_minute.to_string()),
    );
    let help = "Median time that these transfers have added to an answer";
    metrics.gauge("scrap_sync_delay_seconds", help, each(|it| seconds(it.delay_ms)));
}
