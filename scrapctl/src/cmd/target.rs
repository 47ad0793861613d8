//! Implements the `target` commands.

use std::time::Duration;

use scrap_schema::api::{BackupSeriesView, NodeView, PolicyView, TargetView};
use scrap_schema::backup::{BackupError, Keep, Verification};
use scrap_schema::id::Name;
use scrap_schema::kind::{Policies, Targets};
use scrap_schema::spec::{Policy, ResticTarget, SshLogin, TargetCredentials, TargetSpec};

use super::kinds::Object as _;
use super::names::{POLICY, TARGET};
use super::{Ctx, kinds, operation};
use crate::cli::{TargetCommand, TargetCreateArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Pause between two reads of a target that is busy.
const POLL: Duration = Duration::from_millis(250);

/// Runs a `target` command.
pub(super) async fn run(ctx: &Ctx, command: TargetCommand) -> Result<()> {
    match command {
        TargetCommand::Create(args) => create(ctx, args).await,
        TargetCommand::Ls(list) => kinds::ls::<Targets>(ctx, &list).await,
        TargetCommand::Info(args) => kinds::info::<Targets>(ctx, &args.target).await,
        TargetCommand::Wait(args) => wait(ctx, &args.target).await,
        TargetCommand::Verify(args) => verify(ctx, &args.target).await,
        TargetCommand::Init(args) => {
            request(ctx, &args.target, "init").await?;
            wait(ctx, &args.target).await
        }
        TargetCommand::Unlock(args) => unlock(ctx, &args.target).await,
        TargetCommand::Rm(args) => rm(ctx, &args.target).await,
    }
}

/// Creates a restic target, and waits for the first backups.
async fn create(ctx: &Ctx, args: TargetCreateArgs) -> Result<()> {
    let TargetCreateArgs { name, repository, mut node, policy, ssh_key, host_key, user, secret } =
        args;
    if node.is_none() && repository.starts_with('/') {
        let nodes: Vec<NodeView> = ctx.client.get(&["nodes"]).await?;
        let [only] = <[NodeView; 1]>::try_from(nodes).map_err(|_| {
            let message = "the cluster has several nodes, and a directory is on one of them";
            CommandFailure::usage_with_hint(message, "add `--node NAME`")
        })?;
        node = Some(only.metadata.name);
    }
    let policies = policies_with(ctx, &name, &policy).await?;
    let credentials = user.zip(secret).map(|(user, secret)| TargetCredentials { user, secret });
    let restic =
        ResticTarget { repository, shared: false, credentials, certificate: None, region: None };
    let has_login = ssh_key.is_some() || host_key.is_some();
    let ssh = has_login.then_some(SshLogin { key: ssh_key, host_key, port: None });
    let spec = TargetSpec {
        restic: Some(restic),
        node,
        ssh,
        opt_in: !policy.is_empty(),
        ..TargetSpec::default()
    };
    kinds::create::<Targets>(ctx, &name, spec, policies.iter().map(Policies::manifest).collect())
        .await?;
    ctx.print.note("keep the key of `scrapctl backup key` outside of the cluster: no backup can be restored without it after all nodes are lost");
    if ctx.is_for_people() {
        wait(ctx, &name).await
    } else {
        until_idle(ctx, &name, false).await.map(|view| print_notices(ctx, &view))
    }
}

/// Returns the policies that have to name a new target: the chosen ones, or else all that list their targets.
async fn policies_with(ctx: &Ctx, target: &Name, chosen: &[Name]) -> Result<Vec<PolicyView>> {
    let all: Vec<PolicyView> = ctx.client.get(&["policies"]).await?;
    let targets: Vec<TargetView> = ctx.client.get(&["targets"]).await?;
    let standard = all.iter().find(|it| it.metadata.name == Policy::standard_name());
    let lists_targets = |it: &&PolicyView| {
        it.spec.backup.as_ref().is_some_and(|it| it.targets.is_some() && !it.is_disabled())
    };
    let mut policies =
        Vec::from_iter(all.iter().filter(|_| chosen.is_empty()).filter(lists_targets).cloned());
    for name in chosen {
        policies.push(ctx.read_object(POLICY, name, &[]).await?);
    }
    for view in &mut policies {
        let mut backup = view.spec.effective_backup(standard.map(|it| &it.spec)).clone();
        let mut names =
            backup.targets_among(targets.iter().map(|it| (&it.metadata.name, &it.spec)));
        if !names.contains(&target) {
            names.push(target);
        }
        backup.targets = Some(names.into_iter().cloned().collect());
        view.spec.backup = Some(backup);
    }
    Ok(policies)
}

fn print_notices(ctx: &Ctx, view: &TargetView) {
    for notice in &view.status.notices {
        let hint = notice.hint.iter().map(|hint| format!("\n  hint: {}", clean(hint)));
        ctx.print.note(&format!("warning: {}{}", clean(&notice.message), hint.collect::<String>()));
    }
}

/// Waits until a target is not busy, and prints its jobs meanwhile. With `needs_disk`, also waits for a removable disk.
pub(super) async fn until_idle(ctx: &Ctx, name: &Name, needs_disk: bool) -> Result<TargetView> {
    let mut shown = None;
    loop {
        let view: TargetView = ctx.get_object(TARGET, name).await?;
        let lacks_disk = needs_disk && view.spec.removable.is_some() && view.status.disk.is_none();
        if !view.status.busy && !lacks_disk {
            return Ok(view);
        }
        let now = lacks_disk.then(|| "waiting for one of its disks".to_owned()).or(view.status.job);
        if let Some(job) = now.filter(|job| shown.as_ref() != Some(job)) {
            ctx.print.note(&format!("{name}: {job}"));
            shown = Some(job);
        }
        pause(ctx, &format!("target {name} is still busy")).await?;
    }
}

/// Waits for the next read. Returns a timeout with this description when the time of `--timeout` is over.
pub(super) async fn pause(ctx: &Ctx, unfinished: &str) -> Result<()> {
    tokio::time::sleep(POLL).await;
    match operation::has_passed(ctx.client.deadline().map(|deadline| deadline - POLL)) {
        true => Err(CommandFailure::timeout(format!(
            "{unfinished}; `scrapctl target ls` shows the work that continues"
        ))),
        false => Ok(()),
    }
}

/// Returns the results of the verifications of a target, or of its disk that is plugged in.
fn verification(view: &TargetView) -> Option<&Verification> {
    view.status.verifications.iter().find(|it| it.disk == view.status.disk)
}

fn failed(ctx: &Ctx, what: &str, error: &BackupError) -> CommandFailure {
    let message = format!("{what}: {}", ctx.clock().localize(&error.what));
    CommandFailure::Local { message, hint: error.hint.clone() }
}

/// Returns an error if a target is damaged, or its last maintenance has failed. Prints that its disk can be unplugged.
pub(super) fn check_result(ctx: &Ctx, view: &TargetView) -> Result<()> {
    let name = &view.metadata.name;
    if let Some(damage) = verification(view).and_then(|it| it.damage.as_ref()) {
        return Err(failed(ctx, &format!("target {name} is damaged"), damage));
    }
    match (&view.status.failure, &view.status.disk) {
        (Some(failure), _) => Err(failed(ctx, &format!("target {name}"), &failure.error)),
        (None, Some(disk)) => {
            ctx.print.note(&format!("disk {disk} of target {name} can be unplugged"));
            Ok(())
        }
        (None, None) => Ok(()),
    }
}

async fn wait(ctx: &Ctx, name: &Name) -> Result<()> {
    let view = until_idle(ctx, name, true).await?;
    print_notices(ctx, &view);
    check_result(ctx, &view)?;
    note_failed_tests(ctx, name).await?;
    let failing: Vec<&str> = view.status.failing.iter().map(Name::as_str).collect();
    match failing.is_empty() {
        true if view.status.disk.is_some() => Ok(()),
        true => {
            ctx.print.note(&format!("target {name} is up to date"));
            Ok(())
        }
        false => Err(CommandFailure::local_with_hint(
            format!("the backups of {} to target {name} have failed", failing.join(", ")),
            "`scrapctl status` shows why",
        )),
    }
}

/// Prints the restore tests of a target that have failed.
async fn note_failed_tests(ctx: &Ctx, name: &Name) -> Result<()> {
    let all: Vec<BackupSeriesView> = ctx.client.get(&["backups"]).await?;
    for status in all.iter().map(|series| &series.status) {
        if status.target == *name && !status.removed && status.test_failure.is_some() {
            let grain = &status.grain;
            ctx.print.note(&format!(
                "warning: the restore test of {grain} has failed; `scrapctl status` shows why"
            ));
        }
    }
    Ok(())
}

async fn request(ctx: &Ctx, name: &Name, action: &str) -> Result<()> {
    let call = ApiCall::post(&["targets", name.as_str(), action]);
    ctx.send_about(TARGET, name, &call).await.map(drop)
}

async fn verify(ctx: &Ctx, name: &Name) -> Result<()> {
    request(ctx, name, "verify").await?;
    let view = until_idle(ctx, name, true).await?;
    if let Some(failure) = verification(&view).and_then(|it| it.failure.as_ref()) {
        return Err(failed(ctx, &format!("target {name} cannot be verified"), &failure.error));
    }
    check_result(ctx, &view)?;
    if verification(&view).is_some_and(|it| it.erasable) {
        let error = BackupError::new("its server has let a node delete a test snapshot")
            .with_hint("start the server in append-only mode, and repeat this command");
        return Err(failed(ctx, &format!("target {name} is intact, but not append-only"), &error));
    }
    ctx.print.note(&match view.spec.zfs {
        Some(_) => format!("target {name} reports no damage; to read all data, scrub its pool"),
        None => format!("all data on target {name} are intact"),
    });
    Ok(())
}

async fn unlock(ctx: &Ctx, name: &Name) -> Result<()> {
    request(ctx, name, "unlock").await?;
    check_result(ctx, &until_idle(ctx, name, false).await?)?;
    ctx.print.note(&format!("the locks of target {name} are removed"));
    Ok(())
}

/// Waits until a target has saved which backups are kept, because only the target has these marks after its removal.
async fn wait_for_kept_backups(ctx: &Ctx, name: &Name) -> Result<()> {
    let all: Vec<BackupSeriesView> = ctx.client.get(&["backups"]).await?;
    let here = all.iter().filter(|series| series.status.target == *name);
    let kept: Vec<_> =
        here.flat_map(|it| &it.backups).filter(|it| it.keep == Some(Keep::Forever)).collect();
    if kept.is_empty() {
        return Ok(());
    }
    let status = until_idle(ctx, name, false).await?.status;
    if status.failure.is_some() || kept.iter().any(|backup| backup.disk != status.disk) {
        ctx.print.note(&format!(
            "warning: target {name} may not have saved which backups are kept. To use it again, apply it with `optIn: true`, and check `scrapctl backup ls GRAIN` first"
        ));
    }
    Ok(())
}

async fn rm(ctx: &Ctx, name: &Name) -> Result<()> {
    wait_for_kept_backups(ctx, name).await?;
    kinds::rm(ctx, TARGET, name, "; the backups on it stay").await
}
