//! Implements the `volume` commands.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scrap_schema::api::{DryRun, NodeView, OperationView, VolumePoolView, VolumeView};
use scrap_schema::id::Name;
use scrap_schema::kind::Volumes;
use scrap_schema::manifest::API_VERSION;
use scrap_schema::spec::Adoption;
use serde_json::json;

use super::names::{NODE, POLICY, VOLUME};
use super::{Ctx, grain, launch, operation, removal, show};
use crate::cli::{NewVolumeArgs, VolumeAdoptArgs, VolumeCommand, VolumeReleaseArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::{clean, join_names};
use crate::render::volumes;

/// Time limit for a release. The node that answers waits a minute for the rename.
const RELEASE_LIMIT: Duration = Duration::from_secs(90);

/// Runs a `volume` command.
pub(crate) async fn run(ctx: &Ctx, command: VolumeCommand) -> Result<()> {
    match command {
        VolumeCommand::Ls(args) => grain::ls::<Volumes>(ctx, &args).await,
        VolumeCommand::Info(args) => {
            show_one(ctx, &ctx.read_object(VOLUME, &args.volume, &[]).await?)
        }
        VolumeCommand::Create(args) => create(ctx, &args.name, None, args.new).await,
        VolumeCommand::Adopt(args) => adopt(ctx, args).await,
        VolumeCommand::Release(args) => release(ctx, &args).await,
        VolumeCommand::Rm(args) => removal::rm(ctx, &args, VOLUME).await,
    }
}

/// Prints a volume with all details.
pub(super) fn show_one(ctx: &Ctx, view: &VolumeView) -> Result<()> {
    let text =
        |theme| crate::render::grain_details::info(&view.clone().into(), &ctx.clock(), theme);
    show::one(ctx, view, text, |theme| volumes::grid(std::slice::from_ref(view), theme))
}

async fn create(
    ctx: &Ctx,
    name: &Name,
    adopt: Option<Adoption>,
    args: NewVolumeArgs,
) -> Result<()> {
    let pool = choose_pool(ctx, args.pool, adopt.as_ref()).await?;
    let spec = launch::section([
        ("size", json!(args.size)),
        ("policy", json!(args.policy)),
        ("pool", json!(pool)),
        ("adopt", json!(adopt)),
    ]);
    let metadata = json!({"name": name, "labels": BTreeMap::from_iter(args.label)});
    let manifest =
        json!({"apiVersion": API_VERSION, "kind": "Volume", "metadata": metadata, "spec": spec});
    let begun = ctx.client.post(&["volumes"], &manifest).await;
    let names =
        args.policy.iter().map(|it| (POLICY, it)).chain(adopt.iter().map(|it| (NODE, &it.node)));
    let begun: OperationView = ctx.with_name_hint(begun, &names.collect::<Vec<_>>()).await?;
    operation::finish(ctx, vec![begun], args.wait).await
}

/// Checks the name of a pool, because data does not change its pool later. The copies of an adopted dataset prefer the
/// pool that it is in.
async fn choose_pool(
    ctx: &Ctx,
    pool: Option<Name>,
    adopt: Option<&Adoption>,
) -> Result<Option<Name>> {
    if pool.is_none() && adopt.is_none() {
        return Ok(None);
    }
    let nodes: Vec<NodeView> = ctx.client.get(&["nodes"]).await?;
    let mut pools =
        nodes.iter().flat_map(|node| node.status.pools.iter().map(move |it| (node, it)));
    let Some(pool) = pool else {
        let is_in = |adopt: &Adoption, (node, pool): &(&NodeView, &VolumePoolView)| {
            node.metadata.name == adopt.node
                && pool.dataset.split('/').next() == adopt.dataset.split('/').next()
        };
        let found = adopt.and_then(|adopt| pools.find(|it| is_in(adopt, it)));
        return Ok(found.map(|(_, pool)| pool.name.clone()));
    };
    let known = BTreeSet::from_iter(pools.map(|(_, it)| &it.name));
    let hint = match known.is_empty() {
        _ if known.contains(&pool) => return Ok(Some(pool)),
        true => "add it under `[pools]` in the configuration of a node: docs/pools.md".to_owned(),
        false => format!("use one of: {}", join_names(known)),
    };
    Err(CommandFailure::usage_with_hint(format!("no node has a pool `{pool}`"), hint))
}

async fn adopt(
    ctx: &Ctx,
    VolumeAdoptArgs { dataset, name, node, new }: VolumeAdoptArgs,
) -> Result<()> {
    let last = dataset.rsplit('/').next().unwrap_or_default();
    let name = name
        .or_else(|| last.to_lowercase().replace(['_', '.', ' '], "-").parse().ok())
        .ok_or_else(|| {
            CommandFailure::usage_with_hint(
                format!("`{}` is not a name for a volume", clean(last)),
                "choose one with `--name`",
            )
        })?;
    let node = match node {
        Some(node) => node,
        None => only_node(ctx).await?,
    };
    create(ctx, &name, Some(Adoption { node, dataset }), new).await?;
    let view: VolumeView = ctx.read_object(VOLUME, &name, &[]).await?;
    for child in &view.status.children {
        ctx.print.note(&format!("a child dataset is now volume {}", volumes::child(child)));
    }
    ctx.print.note("`scrapctl status` warns of child datasets that are not copied (docs/volumes.md#child-datasets)");
    Ok(())
}

async fn only_node(ctx: &Ctx) -> Result<Name> {
    let nodes: Vec<NodeView> = ctx.client.get(&["nodes"]).await?;
    if let [only] = &nodes[..] {
        return Ok(only.metadata.name.clone());
    }
    let names: Vec<_> = nodes.iter().map(|it| it.metadata.name.as_str()).collect();
    let hint = format!("add `--node` with one of: {}", names.join(", "));
    Err(CommandFailure::usage_with_hint("several nodes could have the dataset", hint))
}

async fn release(ctx: &Ctx, args: &VolumeReleaseArgs) -> Result<()> {
    let name = &args.volume.volume;
    let call = ApiCall::post(&["volumes", name.as_str(), "release"]);
    let plan: DryRun = ctx.json_about(VOLUME, name, &call.clone().query("dryRun", true)).await?;
    if args.dry_run {
        return grain::show_plan(ctx, &plan);
    }
    if !args.yes {
        let steps = ctx.clock().localize(&plan.steps.join("; "));
        grain::confirm(ctx, &format!("The steps are: {steps}."), name.as_str())?;
    }
    let call = call.send_at_most_once().with_limit(RELEASE_LIMIT);
    let done: DryRun = ctx.client.send_for_json(&call).await?;
    show::text(ctx, &done, |_| {
        format!("volume {name} is released: its dataset has its former name and mountpoint\n")
    })
}
