//! The metrics of backups, which only the leader has. Pure.

use scrap_decide::explain::health::{ViewInput, backup_summary};
use scrap_schema::api::{BackupStatus, GrainView};
use scrap_schema::backup::Verification;
use scrap_schema::id::Name;

use super::exposition::{Exposition, sample, seconds, unix_time};

/// Name, help and value of a metric for each grain on each of its targets.
type SeriesMetric = (&'static str, &'static str, fn(&BackupStatus) -> Option<String>);

const OF_SERIES: [SeriesMetric; 6] = [
    (
        "scrap_backup_last_timestamp_seconds",
        "The last good backup contains everything that was written before this time",
        |it| it.last_good.map(unix_time),
    ),
    ("scrap_backup_overdue", "1 if the last good backup is older than the policy permits", |it| {
        Some(u8::from(it.overdue).to_string())
    }),
    ("scrap_backup_failing", "1 if the last backup has failed or may be incomplete", |it| {
        Some(u8::from(it.failure.is_some() || it.warning.is_some()).to_string())
    }),
    ("scrap_restore_test_last_timestamp_seconds", "When a restore test last passed", |it| {
        Some(unix_time(it.last_test.as_ref()?.at))
    }),
    ("scrap_restore_test_duration_seconds", "How long this restore test took", |it| {
        Some(seconds(it.last_test.as_ref()?.duration_ms))
    }),
    ("scrap_restore_test_failing", "1 if the last restore test has failed", |it| {
        Some(u8::from(it.test_failure.is_some()).to_string())
    }),
];

/// Adds the metrics of the backups of these grains, and of all targets.
pub(super) fn add(metrics: &mut Exposition, input: &ViewInput<'_>, grains: &[GrainView]) {
    let all = grains.iter().flat_map(|grain| &grain.status.backups).filter(|it| it.next.is_some());
    for (name, help, value) in OF_SERIES {
        let labelled = |it: &BackupStatus| {
            Some(sample([("grain", it.grain.as_str()), ("target", it.target.as_str())], value(it)?))
        };
        metrics.gauge(name, help, all.clone().filter_map(labelled));
    }
    let targets = input.cluster.targets.iter();
    let failing = targets
        .clone()
        .map(|(name, it)| sample([("target", name.as_str())], u8::from(it.failure.is_some())));
    let help = "1 if the target cannot be pruned, or cannot receive the configuration";
    metrics.gauge("scrap_backup_target_failing", help, failing);
    let verified =
        targets.clone().flat_map(|(name, it)| it.verifications.iter().map(move |it| (name, it)));
    let labels = |name: &Name, it: &Verification, value: String| {
        let disk = it.disk.as_ref().map_or("", Name::as_str);
        sample([("target", name.as_str()), ("disk", disk)], value)
    };
    let damaged = verified
        .clone()
        .map(|(name, it)| labels(name, it, u8::from(it.damage.is_some()).to_string()));
    let help = "1 if damaged data was found on the target";
    metrics.gauge("scrap_backup_target_damaged", help, damaged);
    let times = verified.filter_map(|(name, it)| Some(labels(name, it, unix_time(it.at?))));
    let help = "When the last verification of the target ended";
    metrics.gauge("scrap_backup_target_verified_timestamp_seconds", help, times);
    let released = targets.filter_map(|(name, target)| {
        let disk = target.disk.as_ref()?;
        Some(sample(
            [("target", name.as_str()), ("disk", disk.name.as_str())],
            u8::from(disk.released.is_some()),
        ))
    });
    let help = "1 if the removable disk can be unplugged";
    metrics.gauge("scrap_backup_disk_done", help, released);
    let without = backup_summary(input).without_backup;
    let without = without.iter().map(|grain| sample([("grain", grain.as_str())], 1));
    let help = "1 for each grain that has no good backup";
    metrics.gauge("scrap_grain_without_backup", help, without);
}
