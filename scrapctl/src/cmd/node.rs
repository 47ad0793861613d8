//! Implements the `node` commands.

use scrap_schema::api::{ConfirmOffBody, DrainBody, DryRun, FenceTest, NodeView, RenameBody};
use scrap_schema::id::Name;

use super::names::NODE;
use super::{Ctx, grain, logs, power, show, token};
use crate::cli::{ConfirmOffArgs, DrainArgs, ListArgs, NodeCommand, NodeRenameArgs, NodeRmArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::{devices, nodes, plan};

/// Runs a `node` command.
pub(crate) async fn run(ctx: &Ctx, command: NodeCommand) -> Result<()> {
    match command {
        NodeCommand::Ls(list) => ls(ctx, &list).await,
        NodeCommand::Info(args) => show_one(ctx, &ctx.read_object(NODE, &args.node, &[]).await?),
        NodeCommand::Devices(list) => devices(ctx, &list).await,
        NodeCommand::Logs(args) => logs::node(ctx, &args).await,
        NodeCommand::Add(args) => token::invite(ctx, args).await,
        NodeCommand::Rename(args) => rename(ctx, &args).await,
        NodeCommand::Drain(args) => drain(ctx, args).await,
        NodeCommand::Undrain(args) => {
            change(ctx, &args.node, "undrain", "may take grains again").await
        }
        NodeCommand::Cordon(args) => {
            change(ctx, &args.node, "cordon", "takes no new grains and copies").await
        }
        NodeCommand::Uncordon(args) => {
            change(ctx, &args.node, "uncordon", "may take new grains and copies again").await
        }
        NodeCommand::ConfirmOff(args) => confirm_off(ctx, &args).await,
        NodeCommand::FenceTest(args) => fence_test(ctx, &args.node).await,
        NodeCommand::Power(args) => power::report(ctx, &args).await,
        NodeCommand::Wake(args) => power::wake(ctx, &args).await,
        NodeCommand::Rm(args) => rm(ctx, &args).await,
    }
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nodes: Vec<NodeView> = ctx.read(ApiCall::get(&["nodes"])).await?;
    ctx.client.store_node_addresses(&nodes);
    let grid = |theme| nodes::grid(&nodes, theme).with_states(ctx.is_stale());
    show::list(ctx, &nodes, grid, list, "there are no nodes")
}

async fn devices(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nodes: Vec<NodeView> = ctx.read(ApiCall::get(&["nodes"])).await?;
    let all: Vec<_> = nodes.iter().flat_map(devices::of_node).collect();
    show::list(ctx, &all, |theme| devices::grid(&all, theme), list, "no node has reported a device")
}

fn show_one(ctx: &Ctx, view: &NodeView) -> Result<()> {
    let text = |theme| nodes::info(view, &ctx.clock(), theme);
    show::one(ctx, view, text, |theme| nodes::grid(std::slice::from_ref(view), theme))
}

/// Prints the note for people, or the node for programs.
fn show_changed(ctx: &Ctx, view: &NodeView, note: &str) -> Result<()> {
    if ctx.is_for_people() {
        ctx.print.note(note);
        return Ok(());
    }
    show_one(ctx, view)
}

async fn rename(ctx: &Ctx, args: &NodeRenameArgs) -> Result<()> {
    let (from, to) = (&args.node.node, &args.new);
    let call = ApiCall::post(&["nodes", from.as_str(), "rename"]);
    let call = call.json(&RenameBody { name: to.clone() });
    let view: NodeView = ctx.json_about(NODE, from, &call).await?;
    let note = format!("{from} is called {to} now; do not change `name` in its scrapd.toml");
    show_changed(ctx, &view, &note)
}

async fn drain(ctx: &Ctx, args: DrainArgs) -> Result<()> {
    let node = args.node.node;
    let body = DrainBody { dry_run: args.dry_run };
    let call = ApiCall::post(&["nodes", node.as_str(), "drain"]).json(&body);
    grain::start_or_plan(ctx, &call, args.dry_run, &[(NODE, &node)], args.wait).await
}

/// Sends a request that only names the node and the action. Then prints the name of the node, followed by `result`.
async fn change(ctx: &Ctx, node: &Name, action: &str, result: &str) -> Result<()> {
    let call = ApiCall::post(&["nodes", node.as_str(), action]);
    let view: NodeView = ctx.json_about(NODE, node, &call).await?;
    show_changed(ctx, &view, &format!("{} {result}", view.metadata.name))
}

/// Reports to the cluster that an unresponsive node is off. If it is not off, a grain can run twice. So this function
/// first shows the consequences, and asks the user to type the name of the node.
async fn confirm_off(ctx: &Ctx, args: &ConfirmOffArgs) -> Result<()> {
    let node = &args.node.node;
    let path = ["nodes", node.as_str(), "confirm-off"];
    let by = ctx.settings.environment.person.clone();
    let call = |dry_run| ApiCall::post(&path).json(&ConfirmOffBody { by: by.clone(), dry_run });
    let plan = async || ctx.json_about::<DryRun>(NODE, node, &call(true)).await;
    if args.dry_run {
        return grain::show_plan_as(ctx, &plan().await?, plan::node_text);
    }
    // Only the plan tells which grains stay stopped.
    let unseen_steps = match &args.yes {
        Some(confirmed) if confirmed == node => plan().await?.steps,
        Some(confirmed) => {
            let message = format!("`--yes {confirmed}` names another node than `{node}`");
            let hint = "check which machine is off, and use its name in both places";
            return Err(CommandFailure::usage_with_hint(message, hint));
        }
        None => {
            grain::show_plan_as(ctx, &plan().await?, plan::node_text)?;
            let question = format!(
                "This starts grains without waiting for {node}. If {node} is not off, they can run twice."
            );
            grain::confirm_as(ctx, &question, node.as_str(), &format!("--yes {node}"))?;
            Vec::new()
        }
    };
    let view: NodeView = ctx.json_about(NODE, node, &call(false)).await?;
    let lines = [vec![format!("{} is confirmed as off", view.metadata.name)], unseen_steps];
    show_changed(ctx, &view, &lines.concat().join("\n  - "))
}

async fn fence_test(ctx: &Ctx, node: &Name) -> Result<()> {
    let call = ApiCall::post(&["nodes", node.as_str(), "fence-test"]);
    let test: FenceTest = ctx.json_about(NODE, node, &call).await?;
    show::text(ctx, &test, |_| nodes::fence_test(&test))
}

async fn rm(ctx: &Ctx, args: &NodeRmArgs) -> Result<()> {
    let node = &args.node.node;
    let path = ["nodes", node.as_str()];
    let response = ctx.send_about(NODE, node, &ApiCall::get(&path)).await?;
    let view: NodeView = response.json()?;
    let call = ApiCall::delete(&path, response.etag.as_deref());
    let call = call.flag("leaveOrphans", args.leave_orphans);
    // The user is not asked to confirm a removal that the cluster would refuse.
    if args.dry_run || (!args.yes && ctx.settings.environment.stdin_tty) {
        let plan: DryRun = ctx.client.send_for_json(&call.clone().query("dryRun", true)).await?;
        if args.dry_run || plan.refused.is_some() {
            return grain::show_plan(ctx, &plan);
        }
    }
    if !args.yes {
        let grains = crate::render::text::count(view.status.copies.len(), "grain");
        let question = format!(
            "This removes node {node} from the cluster, with its copies of {grains}. \
             To return, the machine must join as a new node."
        );
        grain::confirm(ctx, &question, node.as_str())?;
    }
    grain::accept_not_found(ctx.client.send(&call).await)?;
    ctx.print.note(&format!("{node} is removed from the cluster"));
    Ok(())
}
