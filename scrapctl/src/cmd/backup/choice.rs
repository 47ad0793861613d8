//! Selects backups by their grain, time, id and target. Never mixes up two grains that have had the same name.

use scrap_schema::api::{BackupSeriesView, TargetView};
use scrap_schema::id::Name;
use scrap_schema::problem::{Code, Problem};
use scrap_schema::time::Timestamp;

use crate::cli::BackupChoice;
use crate::client::call::ApiCall;
use crate::cmd::Ctx;
use crate::failure::{CommandFailure, Result};
use crate::render::backups::ListedBackup;
use crate::render::text::{clean, count};

fn not_found(detail: String, hint: String) -> CommandFailure {
    let problem =
        Box::new(Problem { hint: Some(hint), ..Problem::new(Code::NotFound, 404, detail) });
    CommandFailure::Problem { problem, server: String::new(), repeated: false }
}

/// Parses `--at`. A date or a minute means its end.
fn parse_time(ctx: &Ctx, text: &str) -> Result<Timestamp> {
    ctx.clock().parse_time(text).map(|period| *period.end()).ok_or_else(|| CommandFailure::Usage {
        message: format!("`{}` is not a time", clean(text)),
        hint: Some("write `14:00`, `2026-11-20` or `2026-11-20 14:00`".to_owned()),
    })
}

/// Returns the selected backups of all grains with this name, in the order in which they were made. There is at least one.
pub(super) async fn matching(
    ctx: &Ctx,
    grain: &Name,
    choice: &BackupChoice,
) -> Result<Vec<ListedBackup>> {
    let until = choice.at.as_deref().map(|text| parse_time(ctx, text)).transpose()?;
    let series: Vec<BackupSeriesView> =
        ctx.read(ApiCall::get(&["backups"]).query("grain", grain)).await?;
    let listed = |BackupSeriesView { id, trashed, status, backups }| {
        backups.into_iter().map(move |backup| ListedBackup {
            target: status.target.clone(),
            removed: status.removed,
            trashed,
            series: id,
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
            && (it.removed || !choice.removed)
            && (!it.removed || !choice.present)
            && (it.backup.inherited || !choice.inherited)
    });
    // Of grains with the same name, the present one is the last.
    all.sort_by_key(|it| (!it.removed, it.backup.order()));
    let hint = format!("`scrapctl backup ls {grain}` lists its backups");
    match (all.len(), &choice.id) {
        (0, _) => {
            Err(not_found(format!("no backup of grain `{grain}` matches these options"), hint))
        }
        (2.., Some(id)) => Err(CommandFailure::usage_with_hint(
            format!("several ids begin with `{}`", clean(id)),
            hint,
        )),
        _ => Ok(all),
    }
}

/// Returns the selected backups of one grain, the best one last. This is the present grain if it has any backups, unless
/// an option selects another one.
async fn candidates(ctx: &Ctx, grain: &Name, choice: &BackupChoice) -> Result<Vec<ListedBackup>> {
    let mut all = matching(ctx, grain, choice).await?;
    if all.iter().any(|it| !it.removed) {
        if all.iter().any(|it| it.removed) {
            ctx.print.note("a removed grain had the same name; for its backups, add --removed");
        }
        all.retain(|it| !it.removed);
    } else if !choice.removed && choice.id.is_none() && has_present_backups(ctx, grain).await? {
        return Err(not_found(
            format!(
                "no backup of grain `{grain}` matches these options, only one of a removed grain with the same name"
            ),
            "to use the data of the removed grain, add `--removed`".to_owned(),
        ));
    }
    if choice.at.is_some() {
        all.sort_by_key(|it| it.backup.time);
    }
    Ok(all)
}

async fn has_present_backups(ctx: &Ctx, grain: &Name) -> Result<bool> {
    let series: Vec<BackupSeriesView> =
        ctx.read(ApiCall::get(&["backups"]).query("grain", grain)).await?;
    Ok(series.iter().any(|it| !it.status.removed && !it.backups.is_empty()))
}

/// Returns the newest selected backup.
pub(super) async fn newest(ctx: &Ctx, grain: &Name, choice: &BackupChoice) -> Result<ListedBackup> {
    let last = candidates(ctx, grain, choice).await?.pop();
    last.ok_or_else(|| CommandFailure::local("there is no backup"))
}

/// Returns the backups that `backup rm` deletes. Those of another cluster need an option that selects them.
pub(super) async fn to_delete(
    ctx: &Ctx,
    grain: &Name,
    choice: &BackupChoice,
) -> Result<Vec<ListedBackup>> {
    let mut all = matching(ctx, grain, choice).await?;
    if all.iter().any(|it| it.removed) && all.iter().any(|it| !it.removed) {
        return Err(CommandFailure::usage_with_hint(
            format!("both the present grain {grain} and a removed one with this name have backups"),
            format!("choose one: `scrapctl backup rm {grain} --removed`, or `--present`"),
        ));
    }
    if choice.at.is_some() {
        // A backup with an earlier time than those before it was made while the clock was behind.
        let last = all.iter().max_by_key(|it| it.backup.time).map(|it| it.backup.order());
        all.retain(|it| Some(it.backup.order()) <= last);
    }
    let inherited = all.iter().filter(|it| it.backup.inherited).count();
    if inherited == 0 || choice.inherited || choice.id.is_some() {
        return Ok(all);
    }
    all.retain(|it| !it.backup.inherited);
    let what =
        format!("{} of the cluster from which this one was recovered", count(inherited, "backup"));
    let hint = "if that cluster is gone for good, add `--inherited`";
    if all.is_empty() {
        return Err(not_found(format!("grain `{grain}` has only {what}"), hint.to_owned()));
    }
    ctx.print.note(&format!("this leaves {what}; {hint}"));
    Ok(all)
}

/// Returns the newest selected backup that can be read now, and prints which one it is.
pub(super) async fn choose(ctx: &Ctx, grain: &Name, choice: &BackupChoice) -> Result<ListedBackup> {
    let (all, clock) = (candidates(ctx, grain, choice).await?, ctx.clock());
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
    if let Some(newer) = all.last().filter(|it| it.backup.id != backup.id)
        && let Some(disk) = &newer.backup.disk
    {
        let time = clock.format_time(newer.backup.time);
        ctx.print.note(&format!("disk {disk} has a newer one of {time}"));
    }
    if chosen.removed {
        ctx.print.note(&format!("it is from before `{grain}` was removed"));
    }
    Ok(chosen.clone())
}
