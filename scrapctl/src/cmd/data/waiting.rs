//! The life of an application that waits for its first data: its spec, the start of its container, and its release.

use scrap_schema::api::{GrainState, GrainView, OperationView};
use scrap_schema::id::Name;
use scrap_schema::operation::OperationState;
use scrap_schema::problem::Exit;
use scrap_schema::spec::GrainSpec;
use scrap_schema::spec::app::Incoming;
use scrap_schema::time::Timestamp;

use super::Data;
use crate::client::call::ApiCall;
use crate::cmd::{Ctx, changed_grain, operation, update};
use crate::failure::{CommandFailure, Result};

/// The snapshot of an import after its first pass.
pub(in crate::cmd) const FIRST_PASS: &str = "import-first-pass";

pub(in crate::cmd) async fn read(ctx: &Ctx, grain: &Name) -> Result<GrainView> {
    ctx.client.get(&["grains", grain.as_str()]).await
}

impl Data {
    /// Lets the services of a spec wait for these data. Keeps the record of an earlier attempt.
    pub(in crate::cmd) fn hold(
        &self,
        ctx: &Ctx,
        spec: &mut GrainSpec,
        docker_host: Option<String>,
    ) {
        let Some(app) = spec.app_mut() else { return };
        let new = || Incoming {
            paths: [].into(),
            size: self.size(),
            since: self.checkpoint(ctx),
            docker_host,
        };
        app.incoming.get_or_insert_with(new).paths.extend(self.0.iter().map(super::Tree::place));
        spec.set_running(true);
    }

    /// Waits until the grain can receive the data. Returns it, and the time at which the first attempt began.
    pub(in crate::cmd) async fn begin(
        &self,
        ctx: &Ctx,
        name: &Name,
    ) -> Result<(GrainView, Timestamp)> {
        let present = Vec::from_iter(read(ctx, name).await?.status.operation);
        succeed(ctx, operation::read_all(ctx, &present, present.len()).await?).await?;
        succeed(ctx, Vec::from_iter(changed_grain::start_of(ctx, name.as_str()).await?)).await?;
        let grain = read(ctx, name).await?;
        let Incoming { paths, since, .. } =
            grain.spec.incoming().cloned().ok_or_else(|| changed(name))?;
        for path in paths {
            let mut places = self.0.iter().map(|it| &it.original.name);
            if !places.any(|it| std::path::Path::new(&path).starts_with(it)) {
                remove_part(ctx, &grain, &path).await?;
            }
        }
        Ok((grain, since))
    }
}

/// Removes what an earlier attempt has copied of a path that the project no longer has.
async fn remove_part(ctx: &Ctx, grain: &GrainView, path: &str) -> Result<()> {
    let name = &grain.metadata.name;
    if mounts(grain, path) {
        return Err(CommandFailure::local_with_hint(
            format!("grain {name} waits for `/volumes/{path}`, whose original is missing or empty"),
            format!(
                "repeat the command where the data is, or begin anew after `scrapctl rm {name} --purge`"
            ),
        ));
    }
    let path = format!("/volumes/{path}");
    if exists(ctx, name, &path).await? {
        super::remove(ctx, name, &path).await?;
    }
    Ok(())
}

/// Returns whether a service mounts a place below `/volumes`.
pub(super) fn mounts(grain: &GrainView, place: &str) -> bool {
    let services = grain.spec.app().into_iter().flat_map(|it| it.services.values());
    services.flat_map(|it| &it.mounts).any(|it| it.source == place)
}

pub(super) async fn exists(ctx: &Ctx, grain: &Name, path: &str) -> Result<bool> {
    Ok(!super::index(ctx, grain, path).await?.metadata().is_ok_and(|it| it.len() == 0))
}

/// Waits until operations have succeeded.
pub(in crate::cmd) async fn succeed(ctx: &Ctx, begun: Vec<OperationView>) -> Result<()> {
    let ended = operation::watch(ctx, begun, Some(operation::START_LIMIT)).await?;
    operation::check_ended(ctx, ended, OperationState::Succeeded).await
}

pub(in crate::cmd) async fn take_snapshot(ctx: &Ctx, grain: &Name, name: &str) -> Result<()> {
    let call = ApiCall::post(&["grains", grain.as_str(), "snapshots"])
        .json(&serde_json::json!({"name": name}));
    succeed(ctx, vec![ctx.client.send_for_json(&call).await?]).await
}

/// Removes a temporary snapshot if it exists.
pub(in crate::cmd) async fn remove_snapshot(ctx: &Ctx, grain: &Name, name: &str) {
    let call = ApiCall::delete(&["grains", grain.as_str(), "snapshots", name], None);
    let removed = ctx.client.send(&call).await;
    if let Some(failure) = removed.err().filter(|it| it.exit() != Exit::NotFound.code()) {
        ctx.print.note(&format!("note: cannot remove the snapshot {name}: {failure}"));
    }
}

/// Begins the trial of the services. `grain` is the result of [`Data::begin`].
pub(in crate::cmd) async fn release(
    ctx: &Ctx,
    grain: &GrainView,
    running: bool,
) -> Result<Vec<OperationView>> {
    let mut grain = grain.clone();
    grain.spec.set_running(running);
    grain.spec.app_mut().into_iter().for_each(|app| app.incoming = None);
    update::submit(ctx, &grain).await
}

pub(super) async fn require_same_owner(ctx: &Ctx, grain: &GrainView) -> Result<()> {
    let now = read(ctx, &grain.metadata.name).await?.status;
    let is_same = now.epoch == grain.status.epoch && now.state != GrainState::Lost;
    if is_same { Ok(()) } else { Err(changed(&grain.metadata.name)) }
}

fn changed(grain: &Name) -> CommandFailure {
    let message = format!("grain {grain} has changed or lost its node during the copy");
    CommandFailure::local_with_hint(message, "repeat the command")
}

/// Removes a grain whose data do not fit, so that it does not fill its pool. Otherwise explains how to continue.
pub(in crate::cmd) async fn give_up(
    ctx: &Ctx,
    name: &Name,
    failure: CommandFailure,
) -> CommandFailure {
    let text = failure.to_string();
    let is_full = ["No space left", "uota exceeded"].iter().any(|it| text.contains(it));
    let may_lack_room = is_full || matches!(failure, CommandFailure::Operations { .. });
    let found = if may_lack_room {
        ctx.client.send(&ApiCall::get(&["grains", name.as_str()])).await.ok()
    } else {
        None
    };
    if let Some(found) = found
        && let Ok(GrainView { spec, status, .. }) = found.json()
        // Only a grain without other snapshots has certainly never had other data.
        && spec.incoming().is_some() && status.snapshots.iter().all(|it| it.name_or_guid() == FIRST_PASS)
        && (is_full || status.node.is_none() && text.contains("more disk"))
    {
        let call = ApiCall::delete(&["grains", name.as_str()], found.etag.as_deref());
        let call = call.query("purge", true).query("force", true);
        let slow = crate::cmd::snapshots::SLOW;
        if ctx.client.send(&call.with_node_wait(slow).with_total_limit(slow)).await.is_ok() {
            return CommandFailure::local_with_hint(
                format!("{text}; the incomplete grain is removed"),
                "the data needs its space a second time. Free it, raise `resources.disk`, or leave a large directory \
                 where it is: docs/volumes.md#compose-files",
            );
        }
    }
    ctx.print.note(&format!(
        "note: grain {name} runs no service, and keeps what was copied\n  hint: repeat the command to continue, or \
         remove it: scrapctl rm {name} --purge"
    ));
    failure
}
