//! Implements `node power` and `node wake`.

use std::time::Duration;

use scrap_schema::api::{ApiInfo, NodeView, PowerBody, WakeBody, WakeView};
use scrap_schema::id::Name;
use scrap_schema::node::PowerSupply;
use tokio::time::{Instant, sleep, timeout_at};

use super::names::NODE;
use super::{Ctx, show};
use crate::cli::{PowerArgs, PowerEvent, WakeArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::join_names;

/// Part of the runtime that is left for the shutdown of the machine.
const SHUTDOWN_RESERVE: Duration = Duration::from_secs(60);
/// Limit for the wait if the runtime is unknown.
const WAIT_WITHOUT_RUNTIME: Duration = Duration::from_secs(120);
/// Limit for one request. The other nodes may be off already, and this one has to follow.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(300);

/// Reports an event of a UPS. For a low battery, waits until the node may shut down.
pub(super) async fn report(ctx: &Ctx, args: &PowerArgs) -> Result<()> {
    let runtime = args.runtime.map(|runtime| Duration::from_millis(runtime.ms()));
    let wait = runtime.map_or(WAIT_WITHOUT_RUNTIME, |left| left.saturating_sub(SHUTDOWN_RESERVE));
    let end = Instant::now() + wait;
    let node = match &args.node {
        Some(node) => node.clone(),
        None => this_node(ctx).await?,
    };
    let supply = match args.event {
        PowerEvent::Onbatt => PowerSupply::Battery,
        PowerEvent::Online => PowerSupply::Mains,
        PowerEvent::Lowbatt => PowerSupply::LowBattery,
    };
    let body = PowerBody { supply, runtime: args.runtime };
    let call = ApiCall::post(&["nodes", node.as_str(), "power"]).json(&body);
    let waits = args.event == PowerEvent::Lowbatt && !args.no_wait;
    let answer = match waits {
        true => send_in_time(ctx, &call).await,
        false => ctx.client.send_for_json(&call).await,
    };
    let mut view: NodeView = ctx.with_name_hint(answer, &[(NODE, &node)]).await?;
    ctx.print.note(&format!("{node} is on {supply}"));
    if waits {
        view = wait_for_grains(ctx, view, end).await?;
    }
    show::text(ctx, &view, |_| String::new())
}

/// Returns the node on this machine. Over the network, any node can answer.
async fn this_node(ctx: &Ctx) -> Result<Name> {
    if !ctx.client.is_local() {
        return Err(CommandFailure::usage_with_hint(
            "the node is missing, and scrapctl does not use the socket of a node on this machine",
            "add its name after the event; `scrapctl node ls` lists them",
        ));
    }
    Ok(ctx.client.get::<ApiInfo>(&[]).await?.node)
}

async fn send_in_time(ctx: &Ctx, call: &ApiCall) -> Result<NodeView> {
    let answer = timeout_at(Instant::now() + ANSWER_WITHIN, ctx.client.send_for_json(call)).await;
    answer.unwrap_or_else(|_| Err(gives_up("the cluster does not answer")))
}

async fn wait_for_grains(ctx: &Ctx, mut view: NodeView, end: Instant) -> Result<NodeView> {
    let node = view.metadata.name.clone();
    let mut shown = String::new();
    while !view.status.shutdown_waits_for.is_empty() {
        let grains = join_names(&view.status.shutdown_waits_for);
        if Instant::now() >= end {
            return Err(gives_up(&format!("the battery leaves no time to wait for {grains}")));
        }
        if grains != shown {
            ctx.print.note(&format!("waiting for {grains}"));
            shown = grains;
        }
        sleep(PAUSE).await;
        view = send_in_time(ctx, &ApiCall::get(&["nodes", node.as_str()])).await?;
    }
    ctx.print.note(&match view.status.battery {
        Some(_) => format!("{node} can shut down now"),
        None => format!("{node} has mains power again"),
    });
    Ok(view)
}

fn gives_up(why: &str) -> CommandFailure {
    CommandFailure::local(format!(
        "{why}; shut the machine down now, so that its daemon stops the remaining grains"
    ))
}

/// Lets a node send the packet that wakes another one.
pub(super) async fn wake(ctx: &Ctx, args: &WakeArgs) -> Result<()> {
    let node = &args.node.node;
    let call = ApiCall::post(&["nodes", node.as_str(), "wake"]).json(&WakeBody { mac: args.mac });
    let sent: WakeView = ctx.json_about(NODE, node, &call).await?;
    let WakeView { mac, from, .. } = &sent;
    show::text(ctx, &sent, |_| {
        format!(
            "{from} has sent a Wake-on-LAN packet for {mac}; to see whether {node} starts: scrapctl wait node/{node} --for online --timeout 5m\n"
        )
    })
}
