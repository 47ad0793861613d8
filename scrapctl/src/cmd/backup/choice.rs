//! Selects backups by their grain, time, id and target.

use scrap_schema::api::{BackupSeriesView, TargetView};
use scrap_schema::id::Name;
use scrap_schema::problem::{Code, Problem};
use scrap_schema::time::Timestamp;

use crate::cli::BackupChoice;
use crate::client::call::ApiCall;
use crate::cmd::Ctx;
use crate::failure::CommandFailure;
use crate::render::backups::ListedBackup;
use crate::render::text::clean;

fn not_found(detail: String, hint: String) -> CommandFailure {
    let problem =
        Box::new(Problem { hint: Some(hint), ..Problem::new(Code::NotFound, 404, detail) });
    CommandFailure::Problem { problem, server: String::new(), repeated: false }
}

/// Parses `--at`. A date means its end.
fn parse_time(ctx: &Ctx, text: &str) -> Result<Timestamp, CommandFailure> {
    let (clock, end_of_day) = (ctx.clock(), format!("{text} 23:59:59"));
    let time = clock.parse_time(if text.contains(':') { text } else { &end_of_day });
    time.ok_or_else(|| CommandFailure::Usage {
        message: format!("`{}` is not a time", clean(text)),
        hint: Some("write `14:00`, `2026-11-20` or `2026-11-20 14:00`".to_owned()),
    })
}

/// Returns the selected backups of all grains with this name, oldest first. There is at least one.
pub(super) async fn matching(
    ctx: &Ctx,
    grain: &Name,
    choice: &BackupChoice,
) -> Result<Vec<ListedBackup>, CommandFailure> {
    let until = choice.at.as_deref().map(|text| parse_time(ctx, text)).transpose()?;
    let series: Vec<BackupSeriesView> =
        ctx.read(ApiCall::get(&["backups"]).query("grain", grain)).await?;
    let listed = |BackupSeriesView { status, backups }| {
        backups.into_iter().map(move |backup| ListedBackup {
            target: status.target.clone(),
            removed: status.removed,
            backup,
        })
    };
    let mut all: Vec<ListedBackup> = series.into_iter().flat_map(listed).collect();
    if all.is_empty() {
        let hint = "`scrapctl backup ls` lists the grains with backups".to_owned();
        return Err(not_found(format!("there is no backup of grain `{grain}`"), hint));
    }
    all.retain(|it| {
        until.is_none_or(|until| it.backup.time <= until)
            && choice.id.as_ref().is_none_or(|id| it.backup.id.to_string().starts_with(id))
            && choice.target.as_ref().is_none_or(|target| it.target == *target)
    });
    all.sort_by_key(|it| it.backup.time);
    let hint = format!("`scrapctl backup ls {grain}` lists its backups");
    match (all.len(), &choice.id) {
        (0, _) => {
            Err(not_found(format!("no backup of grain `{grain}` matches these options"), hint))
        }
        (2.., Some(id)) => Err(CommandFailure::Usage {
            message: format!("several ids begin with `{}`", clean(id)),
            hint: Some(hint),
        }),
        _ => Ok(all),
    }
}

/// Returns the newest selected backup that can be read now, and prints which one it is.
pub(super) async fn choose(
    ctx: &Ctx,
    grain: &Name,
    choice: &BackupChoice,
) -> Result<ListedBackup, CommandFailure> {
    let (all, clock) = (matching(ctx, grain, choice).await?, ctx.clock());
    let targets: Vec<TargetView> = ctx.read(ApiCall::get(&["targets"])).await?;
    let is_available = |it: &&ListedBackup| {
        targets
            .iter()
            .any(|target| target.metadata.name == it.target && target.status.disk == it.backup.disk)
    };
    // Without any, the cluster answers which disk is needed.
    let chosen = all.iter().rfind(is_available).or(all.last());
    let chosen = chosen.ok_or_else(|| CommandFailure::local("there is no backup"))?;
    let ListedBackup { target, backup, .. } = chosen;
    ctx.print.note(&format!(
        "using backup {} of {} on target {target}",
        backup.id,
        clock.format_time(backup.time)
    ));
    if let Some(warning) = &backup.warning {
        ctx.print.note(&format!("it may be incomplete: {}", clean(warning)));
    }
    if let Some((newer, disk)) = all
        .last()
        .filter(|it| it.backup.time > backup.time)
        .and_then(|it| Some((it, it.backup.disk.as_ref()?)))
    {
        ctx.print.note(&format!(
            "disk {disk} has a newer one of {}",
            clock.format_time(newer.backup.time)
        ));
    }
    if let Some(earlier) = all.iter().rfind(|it| it.removed && !chosen.removed) {
        let (id, time) = (earlier.backup.id, clock.format_time(earlier.backup.time));
        ctx.print.note(&format!(
            "a removed grain had the same name; for its backup of {time}, add --id {id}"
        ));
    }
    Ok(chosen.clone())
}
