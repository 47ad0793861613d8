//! Copies the bound paths of a project for `apply`. A new grain waits for them. An existing one gets its new paths
//! before the update that mounts them.

use std::collections::BTreeMap;
use std::io::BufReader;

use scrap_archive::mirror::indexed_paths;
use scrap_compose::{InSecret, Project};
use scrap_schema::api::{ApplyAction, ApplyView, GrainView};
use scrap_schema::id::Name;
use scrap_schema::manifest::{Manifest, ManifestKind};
use scrap_schema::spec::app::{HASHED_COPIES, is_hashed_copy};
use scrap_schema::time::Timestamp;

use super::{Data, Tree, remove, unreadable, waiting};
use crate::client::call::ApiCall;
use crate::cmd::compose::Folder;
use crate::cmd::{Ctx, app, grain};
use crate::failure::{CommandFailure, Result};

/// A directory that differs in so many passes is in use.
const PASSES_MAX: usize = 3;

/// The data for which a new grain waits.
pub(in crate::cmd) struct FirstData {
    grain: Name,
    data: Data,
    /// Whether the grain should run afterwards.
    running: bool,
}

/// Announces the copy. Unless `is_dry`, makes it for an existing grain, and lets the manifest of a new one wait for it.
pub(in crate::cmd) async fn prepare(
    ctx: &Ctx,
    (folder, project): (&Folder, &Project),
    manifest: &mut Manifest,
    is_dry: bool,
) -> Result<Option<FirstData>> {
    let (name, ManifestKind::Grain(spec)) = (&project.name, &mut manifest.kind) else {
        return Ok(None);
    };
    if let Some(host) = spec.incoming().and_then(|it| it.docker_host.as_ref()) {
        let hint = format!(
            "repeat `scrapctl import` on {host}, or give it up with `scrapctl rm {name} --purge`"
        );
        return Err(CommandFailure::local_with_hint(
            format!("the import of grain {name} is not finished"),
            hint,
        ));
    }
    let data = select(folder, project, spec.ids())?;
    if data.0.is_empty() && spec.incoming().is_none() {
        return Ok(None);
    }
    data.announce(ctx, name, spec)?;
    if is_dry {
        spec.app_mut().into_iter().for_each(|app| app.incoming = None);
        return Ok(None);
    }
    if spec.incoming().is_none() {
        let environment = &ctx.settings.environment;
        if data.has_library() && environment.stdin_tty && environment.stdout_tty {
            grain::confirm(
                ctx,
                "Each copy and each backup of the grain will contain all of this.",
                name.as_str(),
            )?;
        }
        if app::present_grain(ctx, name).await?.is_some() {
            let (hashed, others) =
                data.0.into_iter().partition::<Vec<_>, _>(|it| is_hashed_copy(&it.place()));
            if !hashed.is_empty() {
                replace_hashed(ctx, name, &Data(hashed)).await?;
            }
            for tree in others {
                add(ctx, name, tree).await?;
            }
            return Ok(None);
        }
    }
    let running = spec.program().running;
    data.hold(ctx, spec, None);
    Ok(Some(FirstData { grain: name.clone(), data, running }))
}

/// Returns the bound paths of which the secret of the application would lose something.
fn select(folder: &Folder, project: &Project, ids: u32) -> Result<Data> {
    let mut paths = BTreeMap::new();
    for bound in &project.bound {
        let is_needed = matches!(bound.in_secret, InSecret::Impossible(_));
        if let Some((link, target)) = folder.outer_link(&bound.path) {
            // Released versions put small files into the secret through such a link, so that must keep working.
            if is_needed || bound.in_secret == InSecret::Outside {
                let (link, target) = (link.display(), target.display());
                return Err(CommandFailure::usage_with_hint(
                    format!("cannot copy `{}`: the link `{link}` leaves the project", bound.path),
                    format!(
                        "if the services may have this data, write `{target}` instead of `./{link}` in the compose file"
                    ),
                ));
            }
        // A checkout has no owners to keep, and must not reach the directories of its machine.
        } else if !folder.is_checkout() || is_needed {
            let path =
                folder.resolve(&bound.path).map_err(|it| unreadable(bound.path.as_ref(), &it))?;
            paths.insert(bound.source.clone(), path);
        }
    }
    let mut data = Data::measure(paths)?;
    data.0.retain(|tree @ Tree { extent, original, .. }| {
        let is_empty = extent.entries == 1 && original.path.is_dir() && !extent.is_special;
        match project.bound.iter().find(|it| it.source == tree.place()).map(|it| &it.in_secret) {
            Some(InSecret::Followed) => extent.is_special && extent.highest_id < ids,
            Some(InSecret::Once) => !is_empty && extent.highest_id < ids,
            Some(InSecret::Impossible(_) | InSecret::Outside) | None => !is_empty,
        }
    });
    Ok(data)
}

/// Copies new versions of read-only paths, and removes the unused ones. An undo finds those in its snapshot.
async fn replace_hashed(ctx: &Ctx, name: &Name, data: &Data) -> Result<()> {
    let index = super::index(ctx, name, &format!("/volumes/{HASHED_COPIES}")).await?;
    let grain = waiting::read(ctx, name).await?;
    for path in indexed_paths(BufReader::new(index)).map_while(Result::ok) {
        let place = format!("{HASHED_COPIES}/{}", path.display());
        let is_needed =
            || waiting::mounts(&grain, &place) || data.0.iter().any(|it| it.place() == place);
        // The spec does not show the version of an update in progress.
        if path.iter().count() == 1 && grain.status.operation.is_none() && !is_needed() {
            remove(ctx, name, &format!("/volumes/{place}")).await?;
        }
    }
    copy_at_rest(ctx, data, &grain, ctx.clock().now).await
}

/// Copies a path that no service of an existing grain mounts. A marker distinguishes an interrupted copy from the data
/// of an earlier version.
async fn add(ctx: &Ctx, name: &Name, tree: Tree) -> Result<()> {
    let (grain, path) = (waiting::read(ctx, name).await?, format!("/volumes/{}", tree.place()));
    let marker = format!("/app.copying.{:.16}", blake3::hash(path.as_bytes()).to_hex());
    if !waiting::exists(ctx, name, &marker).await? && waiting::exists(ctx, name, &path).await? {
        ctx.print.note(&format!(
            "note: {name}:{path} exists from an earlier version, and is kept instead"
        ));
        return Ok(());
    }
    let call = ApiCall::post(&["grains", name.as_str(), "upload"]).query("path", &marker);
    ctx.client.send(&call.bytes("application/octet-stream", path.into())).await?;
    copy_at_rest(ctx, &Data(vec![tree]), &grain, ctx.clock().now).await?;
    waiting::require_same_owner(ctx, &grain).await?;
    remove(ctx, name, &marker).await
}

/// Copies until a pass finds no difference. A copy of a database that is being written would be damaged.
async fn copy_at_rest(
    ctx: &Ctx,
    data: &Data,
    grain: &GrainView,
    mut since: Timestamp,
) -> Result<()> {
    let mut changed = String::new();
    for _ in 0..PASSES_MAX {
        let Some(path) = data.pass(ctx, grain, &mut since).await? else { return Ok(()) };
        changed = path.display().to_string();
    }
    Err(CommandFailure::local_with_hint(
        format!("cannot copy `{changed}`: a program keeps changing it"),
        "stop this program, and repeat the command. `scrapctl import` moves a project while it runs in Docker",
    ))
}

impl FirstData {
    /// Copies the data, and puts the operation that starts the services into the result of `apply`.
    pub(in crate::cmd) async fn deliver(&self, ctx: &Ctx, applied: &mut ApplyView) -> Result<()> {
        let item = applied.items.iter_mut().find(|it| it.kind == "Grain" && it.name == self.grain);
        let Some(item) = item else { return Ok(()) };
        let copied = async {
            let (grain, since) = self.data.begin(ctx, &self.grain).await?;
            copy_at_rest(ctx, &self.data, &grain, since).await.map(|()| grain)
        };
        let grain = match copied.await {
            Ok(grain) => grain,
            Err(failure) => return Err(waiting::give_up(ctx, &self.grain, failure).await),
        };
        item.operation = waiting::release(ctx, &grain, self.running).await?.first().map(|it| it.id);
        if item.action == ApplyAction::Unchanged {
            (item.action, applied.changed) = (ApplyAction::Updated, true);
        }
        Ok(())
    }
}
