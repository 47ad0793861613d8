//! Implements the `backup` commands.

mod choice;
mod restore;

use std::collections::BTreeSet;

use scrap_schema::api::{
    BackupBody, BackupDiscardBody, BackupKeepBody, BackupSeriesView, BackupStatus, FolderView,
    PolicyView, RecoveryKeyBody, SimulationView, TargetView,
};
use scrap_schema::backup::{Backup, Keep};
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;

use self::choice::{choose, matching, newest, to_delete};
use super::names::{GRAIN, POLICY};
use super::{Ctx, exit_status, grain, show, snapshots, target};
use crate::cli::{
    BackupCommand, BackupJobArgs, BackupKeepArgs, BackupKeyArgs, BackupLsArgs, BackupRmArgs,
    BackupSimulateArgs,
};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::backups as render;
use crate::render::backups::ListedBackup;
use crate::render::text::{clean, count};

/// Runs a `backup` command.
pub(super) async fn run(ctx: &Ctx, command: BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Ls(args) => ls(ctx, &args).await,
        BackupCommand::Now(args) => request(ctx, args.job, false, args.keep).await,
        BackupCommand::Keep(args) => keep(ctx, &args).await,
        BackupCommand::Test(args) => request(ctx, args, true, None).await,
        BackupCommand::Restore(args) => restore::restore(ctx, &args).await,
        BackupCommand::Rm(args) => rm(ctx, &args).await,
        BackupCommand::Simulate(args) => simulate(ctx, &args).await,
        BackupCommand::Key(args) => key(ctx, &args).await,
    }
}

async fn ls(ctx: &Ctx, args: &BackupLsArgs) -> Result<()> {
    let clock = ctx.clock();
    let Some(grain) = &args.grain else {
        let mut all: Vec<BackupSeriesView> = ctx.read(ApiCall::get(&["backups"])).await?;
        all.retain(|series| {
            args.choice.target.as_ref().is_none_or(|it| *it == series.status.target)
        });
        let nothing = "no grain has a backup; docs/backup.md describes how to set them up";
        let grid = |theme| render::series_grid(&all, &clock, theme);
        return show::list(ctx, &all, grid, &args.list, nothing);
    };
    let Some(path) = &args.path else {
        let all = matching(ctx, grain, &args.choice).await?;
        let grid = |theme| render::backup_grid(&all, &clock, theme);
        return show::list(ctx, &all, grid, &args.list, "");
    };
    let id = choose(ctx, grain, &args.choice).await?.backup.id.to_string();
    let call = restore::read_call(&id, "files", path);
    let view: FolderView = ctx.client.send_for_json(&call).await?;
    snapshots::print_folder(ctx, &view, &args.list)
}

/// Requests backups or restore tests, and waits until their targets have no more work.
async fn request(ctx: &Ctx, args: BackupJobArgs, test: bool, keep: Option<Keep>) -> Result<()> {
    let body = BackupBody { grains: args.grains, target: args.target, test, keep };
    let sent = ctx.client.post(&["backups"], &body).await;
    let names: Vec<(Noun, &Name)> = body.grains.iter().map(|grain| (GRAIN, grain)).collect();
    let requested: Vec<BackupSeriesView> = ctx.with_name_hint(sent, &names).await?;
    if args.no_wait {
        ctx.print.note("requested; `scrapctl backup ls` shows the results");
        return Ok(());
    }
    let is_requested = |it: &BackupStatus| {
        !it.removed
            && requested
                .iter()
                .any(|of| of.status.grain == it.grain && of.status.target == it.target)
    };
    let names: BTreeSet<&Name> = requested.iter().map(|series| &series.status.target).collect();
    let (targets, results) = loop {
        let mut targets = Vec::new();
        for name in &names {
            targets.push(target::until_idle(ctx, name, false).await?);
        }
        let mut all: Vec<BackupSeriesView> = ctx.client.get(&["backups"]).await?;
        all.retain(|series| is_requested(&series.status));
        // A backup waits while an operation works on its grain.
        match all.iter().find(|series| series.status.pending) {
            Some(series) => {
                target::pause(ctx, &format!("grain {} is still busy", series.status.grain)).await?
            }
            None if is_idle(ctx, &names).await? => break (targets, all),
            None => (),
        }
    };
    let clock = ctx.clock();
    show::text(ctx, &results, |theme| {
        results.iter().map(|it| render::result(it, test, &clock, theme)).collect()
    })?;
    for series in results.iter().filter(|it| keep.is_some() && it.status.failure.is_none()) {
        let view = targets.iter().find(|it| it.metadata.name == series.status.target);
        if let Some((view, backup)) = view.zip(series.backups.last()) {
            warn_if_append_only(ctx, view, backup);
        }
    }
    let has_failed = |it: &BackupStatus| match test {
        true => it.test_failure.is_some(),
        false => it.failure.is_some() || it.warning.is_some(),
    };
    exit_status(results.iter().any(|series| has_failed(&series.status)))?;
    targets.iter().filter(|_| !test).try_for_each(|view| target::check_result(ctx, view))
}

async fn is_idle(ctx: &Ctx, names: &BTreeSet<&Name>) -> Result<bool> {
    let all: Vec<TargetView> = ctx.client.get(&["targets"]).await?;
    Ok(!all.iter().any(|target| target.status.busy && names.contains(&target.metadata.name)))
}

/// Prints how to keep a backup on a target that SCRAP does not prune.
fn warn_if_append_only(ctx: &Ctx, target: &TargetView, backup: &Backup) {
    if target.spec.append_only {
        let (name, location) = (&target.metadata.name, clean(&backup.location));
        let how = match target.spec.restic {
            Some(_) => format!(
                "run `restic tag --add keep {location}` there, and prune with `--keep-tag keep`"
            ),
            None => format!("run `zfs hold` on {location} there"),
        };
        ctx.print.note(&format!(
            "warning: target {name} is pruned by its server, which can delete this backup: {how}"
        ));
    }
}

async fn keep(ctx: &Ctx, args: &BackupKeepArgs) -> Result<()> {
    let ListedBackup { target, backup, .. } = newest(ctx, &args.grain, &args.choice).await?;
    if backup.inherited {
        return Err(CommandFailure::local_with_hint(
            format!("backup {} is inherited: this cluster never prunes it", backup.id),
            "if the cluster that has made it still runs, keep it there",
        ));
    }
    let keep = (!args.release).then_some(Keep::Forever);
    let body = BackupKeepBody { backups: vec![backup.id], keep };
    ctx.client.send(&ApiCall::post(&["backups", "keep"]).json(&body)).await?;
    let end = if args.release { "its policy prunes it" } else { "you delete it" };
    let (id, time) = (backup.id, ctx.clock().format_time(backup.time));
    ctx.print.note(&format!("backup {id} of {time} is kept until {end}"));
    if !args.release {
        warn_if_append_only(ctx, &ctx.client.get(&["targets", target.as_str()]).await?, &backup);
    }
    Ok(())
}

async fn rm(ctx: &Ctx, args: &BackupRmArgs) -> Result<()> {
    let (grain, all) = (&args.grain, to_delete(ctx, &args.grain, &args.choice).await?);
    let which = match render::distinct_grains(all.iter()).len() {
        grains @ 2.. => format!("{grains} removed grains named {grain}"),
        _ if all.iter().all(|it| it.removed) => format!("the removed grain {grain}"),
        _ => format!("grain {grain}"),
    };
    let what = format!("{} of {which}", count(all.len(), "backup"));
    let kept = all.iter().filter(|it| it.backup.is_kept(ctx.clock().now)).count();
    let trashed = all.iter().filter(|it| it.trashed).count();
    for (number, kind) in [(kept, "marked as kept"), (trashed, "of a grain in the trash")] {
        if number > 0 {
            ctx.print.note(&format!("this includes {} {kind}", count(number, "backup")));
        }
    }
    if !args.yes {
        grain::confirm(ctx, &format!("This deletes {what} for good."), grain.as_str())?;
    }
    let body = BackupDiscardBody { backups: all.iter().map(|it| it.backup.id).collect() };
    ctx.client.send(&ApiCall::post(&["backups", "discard"]).json(&body)).await?;
    ctx.print.note(&format!("deleted {what}; the next prune of each target frees the space"));
    Ok(())
}

async fn simulate(ctx: &Ctx, args: &BackupSimulateArgs) -> Result<()> {
    let name = &args.policy;
    let policy: PolicyView = ctx.read_object(POLICY, name, &[]).await?;
    let call = ApiCall::get(&["policies", name.as_str(), "simulation"]).query("for", args.duration);
    let view: SimulationView = ctx.client.send_for_json(&restore::slow(call)).await?;
    if policy.spec.backup.is_some_and(|it| it.is_disabled()) {
        ctx.print
            .note(&format!("policy {name} makes no backups, because `backup.targets` is empty"));
    }
    let clock = ctx.clock();
    let grid = |_| render::simulation_grid(&view, &clock);
    show::list(ctx, &view.kept, grid, &args.list, "no backup is due in this time")?;
    let until = clock.format_time(view.until);
    ctx.print.note(&format!(
        "on {until}, {} of {} are kept for each grain",
        view.kept.len(),
        count(view.made, "backup")
    ));
    Ok(())
}

async fn key(ctx: &Ctx, args: &BackupKeyArgs) -> Result<()> {
    let present = ctx.client.get::<RecoveryKeyBody>(&["recovery-key"]).await;
    if !args.set {
        let mut body = present?;
        body.key.truncate(body.key.find('.').filter(|_| args.password).unwrap_or(body.key.len()));
        return show::text(ctx, &body, |_| format!("{}\n", body.key));
    }
    if ctx.settings.environment.stdin_tty {
        ctx.print.note("type the recovery key:");
    }
    let line = std::io::stdin().lines().next().transpose();
    let line = line.map_err(|source| CommandFailure::unreadable("stdin", source))?;
    let body = RecoveryKeyBody { key: line.unwrap_or_default() };
    ctx.client.send(&ApiCall::put(&["recovery-key"]).json(&body)).await?;
    // A cluster that has lost its key cannot return it.
    if let Ok(before) = present {
        ctx.print.out(&format!("{}\n", before.key))?;
    }
    ctx.print.note("the recovery key is replaced; targets that were created with the previous one need that one");
    Ok(())
}
