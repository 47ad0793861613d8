//! Implements the `image` commands, and brings images into the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use scrap_schema::api::{
    DryRun, GrainView, ImageView, LayerProgress, PrunedView, PullBody, PullEvent, PullFailure,
};
use scrap_schema::id::Name;
use scrap_schema::image::{Digest, ImageReference};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::app::App;
use scrap_schema::unit::Bytes;
use serde::Serialize;

use super::{Ctx, exit_status, grain, show};
use crate::cli::{ImageCommand, ListArgs};
use crate::client::call::ApiCall;
use crate::client::{sse, upload};
use crate::failure::{CommandFailure, Result};
use crate::render::grid::{Cell, Column, Grid};
use crate::render::text::clean;
use crate::settings::ProgressDisplay;

const COLUMNS: &[Column] = &[
    Column::new("IMAGE", "name"),
    Column::new("GRAIN", "grain"),
    Column::new("SERVICE", "service"),
    Column::new("DIGEST", "digest"),
    Column::new("USED BY", "used_by"),
];

/// The image of one service.
#[derive(Serialize)]
struct UsedImage<'a> {
    image: &'a str,
    grain: &'a Name,
    service: &'a str,
    digest: Option<&'a str>,
    /// If the grain runs another image: the snapshots for which this one is kept.
    snapshots: &'a [Guid],
}

/// Runs an `image` command.
pub(super) async fn run(ctx: &Ctx, command: ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Ls(list) => ls(ctx, &list).await,
        ImageCommand::Rm { image, yes } => rm(ctx, &image, yes).await,
        ImageCommand::Prune => prune(ctx).await,
    }
}

fn used_images(grains: &[GrainView]) -> Vec<UsedImage<'_>> {
    let mut all = Vec::new();
    for view in grains {
        let grain = &view.metadata.name;
        for (service, it) in view.spec.app().into_iter().flat_map(|app| &app.services) {
            let (image, digest) = (&it.image, it.digest.as_deref());
            all.push(UsedImage { image, grain, service, digest, snapshots: &[] });
        }
        for it in view.status.updates.iter().flat_map(|updates| &updates.kept_images) {
            let (service, snapshots) = (&it.service, &it.snapshots);
            let (image, digest) = (&it.image, it.digest.as_deref());
            all.push(UsedImage { image, grain, service, digest, snapshots });
        }
    }
    all.sort_by_key(|it| it.image);
    all
}

async fn rm(ctx: &Ctx, name: &str, yes: bool) -> Result<()> {
    let grains: Vec<GrainView> = ctx.client.get(&["grains"]).await?;
    let wanted = name.parse::<ImageReference>().ok();
    let hex = Some(name.trim_start_matches("sha256:")).filter(|it| it.len() >= 6);
    let mut all = used_images(&grains);
    all.retain(|it| {
        let digest = it.digest.unwrap_or_default().trim_start_matches("sha256:");
        wanted.is_some() && it.image.parse().ok() == wanted
            || hex.is_some_and(|hex| digest.starts_with(hex))
    });
    if all.is_empty() {
        let hint = "`scrapctl image ls` lists them, and `scrapctl image prune` removes all others";
        return Err(CommandFailure::local_with_hint(
            format!("no grain and no snapshot uses image {name}"),
            hint,
        ));
    }
    if let Some(UsedImage { grain, .. }) = all.iter().find(|it| it.snapshots.is_empty()) {
        let hint = "if an earlier image has the same tag, name its digest from `scrapctl image ls`";
        return Err(CommandFailure::local_with_hint(
            format!("grain {grain} runs image {name}"),
            hint,
        ));
    }
    let snapshots: BTreeSet<_> =
        all.iter().flat_map(|it| it.snapshots.iter().map(|guid| (it.grain, guid))).collect();
    let call = |grain: &Name, guid: &Guid| {
        ApiCall::delete(&["grains", grain.as_str(), "snapshots", &guid.to_string()], None)
    };
    for (grain, guid) in &snapshots {
        let plan: DryRun =
            ctx.client.send_for_json(&call(grain, guid).query("dryRun", true)).await?;
        ctx.print.note(&format!("{grain}: {}", ctx.clock().localize(&plan.steps.join(", "))));
    }
    if !yes {
        grain::confirm(
            ctx,
            "These snapshots need the image. Their removal cannot be undone.",
            name,
        )?;
    }
    for (grain, guid) in snapshots {
        ctx.client.send(&call(grain, guid)).await?;
    }
    prune(ctx).await
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let grains: Vec<GrainView> = ctx.read(ApiCall::get(&["grains"])).await?;
    let all = used_images(&grains);
    let row = |it: &UsedImage<'_>| {
        let digest = it.digest.unwrap_or_default();
        let short =
            Cell::raw(digest.chars().skip("sha256:".len()).take(12).collect::<String>(), digest);
        let used_by = Cell::new(if it.snapshots.is_empty() { "service" } else { "snapshots" });
        vec![
            Cell::new(it.image),
            Cell::new(it.grain.as_str()),
            Cell::new(it.service),
            short,
            used_by,
        ]
    };
    let grid = |_| Grid::new(COLUMNS, all.iter().map(row).collect());
    show::list(
        ctx,
        &all,
        grid,
        list,
        "no grain uses an image; `scrapctl launch --help` shows how to run one",
    )
}

async fn prune(ctx: &Ctx) -> Result<()> {
    let all: Vec<PrunedView> =
        ctx.client.send_for_json(&ApiCall::post(&["images", "prune"])).await?;
    let line = |it: &PrunedView| match (&it.error, it.freed.unwrap_or_default().rounded()) {
        (Some(error), _) => format!("{}: not pruned: {}\n", it.node, clean(error)),
        (None, freed) => format!("{}: {freed} freed\n", it.node),
    };
    show::text(ctx, &all, |_| all.iter().map(line).collect())?;
    exit_status(all.iter().any(|it| it.error.is_some()))
}

/// Uploads an OCI layout or an archive of an image.
pub(super) async fn import(ctx: &Ctx, path: &Path, architectures: &[String]) -> Result<ImageView> {
    let about = std::fs::metadata(path).map_err(|error| CommandFailure::unreadable(path, error))?;
    let source = match about.is_dir() {
        true => upload::folder(path.to_owned(), upload::Packed::System, Arc::default()),
        false => upload::file(path.to_owned(), Arc::default()),
    };
    upload(ctx, &path.display().to_string(), source, architectures).await
}

/// Uploads the archive of an image.
pub(super) async fn upload(
    ctx: &Ctx,
    name: &str,
    source: upload::BodySource,
    architectures: &[String],
) -> Result<ImageView> {
    ctx.print.note(&format!("uploading {}", clean(name)));
    let call = ApiCall::post(&["images"]).query("architectures", architectures.join(","));
    ctx.client.send_for_json(&call.streamed(source).long_copy()).await
}

/// Lets a node pull an image, and shows the progress of each layer.
pub(super) async fn pull(
    ctx: &Ctx,
    image: &str,
    architectures: Vec<String>,
    app: &App,
) -> Result<ImageView> {
    let image: ImageReference =
        image.parse().map_err(|error| CommandFailure::usage(format!("{error}")))?;
    let failed = |why: &str, hint| CommandFailure::Local {
        message: match why.starts_with("cannot pull ") {
            true => clean(why).to_string(),
            false => format!("cannot pull {image}: {}", clean(why)),
        },
        hint,
    };
    let again = || Some("repeat the command: complete layers are kept".to_owned());
    let secret = app.pull_secret.clone();
    let has_several_registries = secret.is_some() && app.registries().len() > 1;
    let body = PullBody { image: image.clone(), architectures, secret, has_several_registries };
    let mut response = ctx.client.open(&ApiCall::post(&["images", "pull"]).json(&body)).await?;
    ctx.print.note(&format!("pulling {image}"));
    let (mut parser, mut layers) = (sse::Parser::default(), Layers::default());
    loop {
        let chunk = response.chunk().await.ok().flatten();
        let chunk = chunk.ok_or_else(|| failed("the connection to the node has ended", again()))?;
        for message in parser.push(&chunk).map_err(|error| failed(&error.to_string(), None))? {
            match serde_json::from_str(&message.data) {
                Ok(PullEvent::Layer(LayerProgress { digest, done, total })) => {
                    layers.show(ctx, digest, done, total)
                }
                Ok(PullEvent::Pulled(view)) => return Ok(view),
                Ok(PullEvent::Failed(PullFailure { detail, hint })) => {
                    return Err(failed(&detail, hint));
                }
                // An event of a newer version.
                Err(_) => (),
            }
        }
    }
}

/// The progress bars of a pull.
#[derive(Default)]
struct Layers {
    all: MultiProgress,
    bars: BTreeMap<Digest, ProgressBar>,
}

impl Layers {
    fn show(&mut self, ctx: &Ctx, digest: Digest, done: Bytes, total: Bytes) {
        let short: String = digest.hex().chars().take(12).collect();
        match ctx.settings.progress {
            ProgressDisplay::Live => {
                let bar = self.bars.entry(digest).or_insert_with(|| {
                    let style = ProgressStyle::with_template("  {msg}: {bytes} of {total_bytes}");
                    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
                    self.all.add(ProgressBar::new(total.0).with_style(style).with_message(short))
                });
                bar.set_position(done.0);
            }
            ProgressDisplay::Plain if done == total => {
                ctx.print.note(&format!("  {short}: {}", total.rounded()))
            }
            ProgressDisplay::Plain | ProgressDisplay::Json | ProgressDisplay::None => (),
        }
    }
}
