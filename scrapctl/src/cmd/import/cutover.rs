//! Copies the data while the containers run, and then hands the service over to the grain, or back to them.

use std::path::Path;
use std::time::{Duration, Instant};

use scrap_compose::docker::Container;
use scrap_schema::api::{CopyView, GrainView};
use scrap_schema::id::Name;
use scrap_schema::spec::app::IMPORTED_LAYERS;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;

use super::{Journal, Source, journal, layers};
use crate::client::call::ApiCall;
use crate::cmd::data::Data;
use crate::cmd::data::waiting::{self, FIRST_PASS};
use crate::cmd::{Ctx, operation};
use crate::failure::{CommandFailure, Result};

/// The trial needs a snapshot, and waits until another node has it. For more data than this, an earlier snapshot takes
/// most of this work out of the downtime.
const BACKLOG_MAX: Bytes = Bytes(64 << 20);
/// A copy without progress for this time is not awaited.
const STALL: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(500);

/// The durations of an import.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub(super) first_pass_ms: u64,
    pub(super) downtime_ms: u64,
}

fn ms_since(instant: Instant) -> u64 {
    instant.elapsed().as_millis().try_into().unwrap_or(u64::MAX)
}

pub(super) async fn run(
    ctx: &Ctx,
    name: &Name,
    (source, data): (&Source, &Data),
    journal: &mut Journal,
) -> Result<Times> {
    let (grain, mut since) = data.begin(ctx, name).await?;
    ctx.print.note("copying the data while the containers run");
    let began = Instant::now();
    data.pass(ctx, &grain, &mut since).await?;
    let (copied, first_pass_ms) = (Instant::now(), ms_since(began));
    if data.size() > BACKLOG_MAX {
        waiting::remove_snapshot(ctx, name, FIRST_PASS).await;
        waiting::take_snapshot(ctx, name, FIRST_PASS).await?;
        wait_for_copy(ctx, name, |_, it| it.lag_ms.is_some_and(|it| it <= ms_since(copied))).await;
    }
    data.pass(ctx, &grain, &mut since).await?;
    let (indexes, mut containers) = (data.indexes(ctx, &grain).await?, source.unchanged()?);
    let order = grain.spec.app().map(|it| it.start_order()).unwrap_or_default();
    containers.retain(|it| order.contains(&it.service()));
    containers.sort_by_key(|it| order.iter().position(|service| *service == it.service()));
    journal.disarm(&grain, &containers)?;
    ctx.print.note("stopping the containers, and copying the rest");
    let stopped = Instant::now();
    journal.stop()?;
    data.send(ctx, &grain, indexes, since).await?;
    send_layers(ctx, &grain, &containers, &journal::directory(&source.name)).await?;
    let after = source.unchanged()?;
    for container in &after {
        let has_run = containers.iter().any(|it| it.id == container.id && it.is_running());
        let name = container.name();
        if container.is_running() {
            let hint = "disable the unit or the tool that starts it, and repeat the command";
            return Err(CommandFailure::local_with_hint(
                format!("container {name} was started again"),
                hint,
            ));
        } else if has_run
            && container.was_killed()
            && container.mounts.iter().any(|it| it.is_writable)
        {
            ctx.print.note(&format!(
                "note: container {name} was killed, so it had no time to save its data"
            ));
        }
    }
    journal.permit_start(&after)?;
    ctx.print.note("starting the services on trial");
    waiting::succeed(ctx, waiting::release(ctx, &grain, true).await?).await?;
    Ok(Times { first_pass_ms, downtime_ms: ms_since(stopped) })
}

/// Copies the writable layers of the stopped containers, and removes those of an earlier attempt. Their archives are in
/// `directory` meanwhile.
async fn send_layers(
    ctx: &Ctx,
    grain: &GrainView,
    containers: &[Container],
    directory: &Path,
) -> Result<()> {
    let archives =
        tempfile::tempdir_in(directory).map_err(|it| CommandFailure::unwritable(directory, it))?;
    layers::pack(containers, archives.path())?;
    let data = Data::measure([(IMPORTED_LAYERS.to_owned(), archives.path().to_owned())])?;
    data.send(ctx, grain, data.indexes(ctx, grain).await?, Timestamp(0)).await.map(drop)
}

/// Ends an attempt that has failed or was killed. Returns `true` if the grain has taken over. Otherwise the containers
/// run again.
pub(super) async fn recover(
    ctx: &Ctx,
    name: &Name,
    journal: &mut Journal,
    cancel: bool,
) -> Result<bool> {
    let unknown = |failure| {
        CommandFailure::local_with_hint(
            format!("the containers stay stopped, because grain {name} may run: {failure}"),
            format!(
                "repeat the command. If the cluster is gone for good: {}",
                journal.way_back().join(" && ")
            ),
        )
    };
    if journal.may_run() && has_started(ctx, name, cancel).await.map_err(unknown)? {
        return Ok(true);
    }
    if journal.restore()? {
        ctx.print.note("the containers run again, with their own data");
    }
    Ok(false)
}

/// Waits until the grain has passed its trial, or until no request can start its services any more.
async fn has_started(ctx: &Ctx, name: &Name, cancel: bool) -> Result<bool> {
    loop {
        let GrainView { spec, status, .. } = waiting::read(ctx, name).await?;
        let is_on_trial = status.updates.is_some_and(|it| it.on_trial);
        if spec.incoming().is_none() && !is_on_trial {
            return Ok(true);
        }
        let ids = Vec::from_iter(status.operation);
        let present = operation::read_all(ctx, &ids, ids.len()).await?;
        let update = present.iter().find(|it| it.kind == "update");
        if let Some(update) = update.filter(|_| cancel) {
            let call = ApiCall::delete(&["operations", &update.id.to_string()], None);
            let _has_ended = ctx.client.send(&call).await;
        }
        match (spec.incoming().is_some(), spec.program().running) {
            (true, false) if update.is_none() => return Ok(false),
            _ if !present.is_empty() => {
                drop(operation::watch(ctx, present, Some(operation::START_LIMIT)).await?)
            }
            // This changes the grain, so the cluster rejects a delayed request for the start.
            (true, _) => {
                drop(ctx.client.send(&ApiCall::post(&["grains", name.as_str(), "stop"])).await?)
            }
            (false, _) => {
                return Err(CommandFailure::local(format!(
                    "its trial needs `scrapctl start {name}`"
                )));
            }
        }
    }
}

/// Waits until a failover would keep the imported data.
pub(super) async fn wait_for_imported_copy(ctx: &Ctx, name: &Name) {
    let began = Instant::now();
    let has_data = |grain: &GrainView, copy: &CopyView| {
        let first = grain.status.updates.as_ref().and_then(|it| it.before.as_ref());
        first.is_some_and(|it| copy.snapshot == Some(it.guid))
            || copy.lag_ms.is_some_and(|it| it <= ms_since(began))
    };
    let has_copy = tokio::select! {
        has_copy = wait_for_copy(ctx, name, has_data) => has_copy,
        () = operation::wait_for_interrupt() => false,
    };
    if !has_copy {
        ctx.print.note(&format!("note: no other node has the data of grain {name}"));
    }
}

/// Returns whether a copy has met the condition.
async fn wait_for_copy(
    ctx: &Ctx,
    name: &Name,
    is_enough: impl Fn(&GrainView, &CopyView) -> bool,
) -> bool {
    let (mut last, mut since) = (Vec::new(), Instant::now());
    while let Ok(grain) = waiting::read(ctx, name).await
        && since.elapsed() < STALL
    {
        let copies = grain.status.copies.iter().filter(|it| it.reachable && it.problem.is_none());
        let progress: Vec<_> = copies.clone().map(|it| (it.snapshot, it.pending)).collect();
        if progress.is_empty() || copies.clone().any(|it| is_enough(&grain, it)) {
            return !progress.is_empty();
        } else if last.is_empty() {
            ctx.print.note("waiting until another node has the data");
        }
        if progress != last {
            (last, since) = (progress, Instant::now());
        }
        tokio::time::sleep(POLL).await;
    }
    false
}
