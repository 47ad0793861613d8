//! Implements the commands for grains: list, show, create, remove, start, stop, place, move.

use std::net::IpAddr;
use std::time::Duration;

use scrap_schema::api::{
    DryRun, FailoverBody, GrainView, MigrateBody, OperationView, PlacementView,
};
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;
use scrap_schema::manifest::API_VERSION;
use scrap_schema::problem::{Code, Exit};
use scrap_schema::spec::Resources;
use scrap_schema::unit::{Bytes, MilliCpu};
use serde_json::{Map, Value, json};

use super::names::{GRAIN, NODE, POLICY};
use super::{Ctx, operation, show, snapshots, trash};
use crate::cli::{
    FailoverArgs, GrainsWaitArgs, LaunchArgs, LsArgs, MigrateArgs, Output, PlaceArgs,
    PublishedPort, RmArgs,
};
use crate::client::call::ApiCall;
use crate::client::{ApiResponse, REQUEST_LIMIT};
use crate::failure::CommandFailure;
use crate::render::text::{LocalClock, Theme, clean};
use crate::render::{grains, place as placement, plan};

/// Size of a container if `launch` gets none: enough for a whole system with one service. The defaults of manifests are
/// smaller. They cannot change, because they also apply to existing grains.
const SYSTEM_CPU: MilliCpu = MilliCpu(1000);
const SYSTEM_MEMORY: Bytes = Bytes(512 << 20);

/// Lists grains.
pub(crate) async fn ls(ctx: &Ctx, args: &LsArgs) -> Result<(), CommandFailure> {
    let call = ApiCall::get(&["grains"]).query_if("selector", args.selector.as_ref());
    let call = if args.trashed { call.query("trashed", true) } else { call };
    let grains: Vec<GrainView> = ctx.read(call).await?;
    let nothing = match (args.trashed, &args.selector) {
        (true, _) => "the trash is empty",
        (false, Some(_)) => "no grain matches the selector",
        (false, None) => "there are no grains yet; `scrapctl launch --help` shows how to make one",
    };
    let clock = ctx.clock();
    let grid = |theme| match args.trashed {
        true => grains::trash(&grains, &clock, theme),
        false => grains::grid(&grains, theme).with_states(ctx.is_stale()),
    };
    show::list(ctx, &grains, grid, &args.list, nothing)
}

/// Shows the details of a grain.
pub(crate) async fn info(ctx: &Ctx, grain: &Name) -> Result<(), CommandFailure> {
    let mut view: GrainView = ctx.read_object(GRAIN, grain, &[]).await?;
    if matches!(ctx.settings.output, Output::Json | Output::Yaml) {
        snapshots::add_automatic(ctx, &mut view).await;
    }
    show_one(ctx, &view)
}

/// Creates a grain.
pub(crate) async fn launch(ctx: &Ctx, args: LaunchArgs) -> Result<(), CommandFailure> {
    let wait = args.wait;
    let (name, policy) = (args.name.clone(), args.policy.clone());
    // A container always has limits.
    let has_limits = args.cpu.is_some() || args.memory.is_some();
    let limited = (has_limits && !args.template.is_isolated()).then(|| args.name.clone());
    let default = Resources::default();
    let has_default = args.cpu == Some(default.cpu) || args.memory == Some(default.memory);
    let call = ApiCall::post(&["grains"]).json(&launch_manifest(args));
    let begun = ctx.client.send_for_json(&call).await;
    let names: Vec<(Noun, &Name)> = policy.iter().map(|name| (POLICY, name)).collect();
    let begun: OperationView = ctx.with_name_hint(begun, &names).await?;
    trash::note_removed_data(ctx, &name).await;
    operation::finish_start(ctx, vec![begun], wait).await?;
    if let Some(grain) = limited.filter(|_| !wait.no_wait) {
        note_missing_limits(ctx, &grain, has_default).await;
    }
    Ok(())
}

/// Prints a note if limits of a new program do not apply: on its node, or because one of them is a default value.
async fn note_missing_limits(ctx: &Ctx, grain: &Name, has_default: bool) {
    let call = ApiCall::get(&["grains", grain.as_str()]);
    // If the request fails, the grain was still created.
    let read: Result<GrainView, CommandFailure> = ctx.client.send_for_json(&call).await;
    let note = match read.map(|view| view.status.limits_error) {
        Err(_) => format!("no node reported whether the limits apply: scrapctl info {grain}"),
        Ok(Some(why)) => format!("the limits of {grain} do not apply: {}", clean(&why)),
        Ok(None) if has_default => {
            let Resources { cpu, memory, .. } = Resources::default();
            format!(
                "the defaults of {cpu} cores and {memory} do not limit a program: choose other values"
            )
        }
        Ok(None) => return,
    };
    ctx.print.note(&note);
}

/// Creates the manifest. It contains what the user specified, and the size of a container. The cluster adds the other
/// defaults.
fn launch_manifest(args: LaunchArgs) -> Value {
    let mut spec = Map::new();
    let mut set = |key: &str, value: Value| {
        spec.insert(key.to_owned(), value);
    };
    set("template", json!(args.template));
    if !args.command.is_empty() {
        set("command", json!(args.command));
    }
    if let Some(network) = &args.network {
        let (network, ingress) = network_and_ingress(network, &args.ip, &args.expose);
        set("network", network);
        if !args.expose.is_empty() {
            set("ingress", ingress);
        }
    }
    let mut resources = Map::new();
    let is_isolated = args.template.is_isolated();
    let sizes = [
        ("cpu", args.cpu.or(is_isolated.then_some(SYSTEM_CPU)).map(|cpu| json!(cpu))),
        ("memory", args.memory.or(is_isolated.then_some(SYSTEM_MEMORY)).map(|size| json!(size))),
        ("disk", args.disk.map(|size| json!(size))),
        ("ids", args.ids.map(|ids| json!(ids))),
    ];
    for (key, value) in sizes {
        if let Some(value) = value {
            resources.insert(key.to_owned(), value);
        }
    }
    if !resources.is_empty() {
        set("resources", Value::Object(resources));
    }
    let pairs = |pairs: Vec<(String, String)>| {
        Value::Object(pairs.into_iter().map(|(key, value)| (key, json!(value))).collect())
    };
    if !args.env.is_empty() {
        set("env", pairs(args.env));
    }
    match (args.health_port, args.health_path) {
        (Some(port), Some(path)) => set("health", json!({"http": {"port": port, "path": path}})),
        // Without a network, a container has no address for a connection.
        (Some(port), None) if is_isolated && args.network.is_none() => {
            set("health", json!({"listen": {"port": port}}));
        }
        (Some(port), None) => set("health", json!({"tcp": {"port": port}})),
        (None, _) => (),
    }
    if let Some(policy) = args.policy {
        // The API calls the key `protect`.
        set("protect", json!(policy));
    }
    if args.stopped {
        set("running", json!(false));
    }
    let mut metadata = json!({"name": args.name});
    if let Some(metadata) = metadata.as_object_mut()
        && !args.label.is_empty()
    {
        metadata.insert("labels".to_owned(), pairs(args.label));
    }
    json!({"apiVersion": API_VERSION, "kind": "Grain", "metadata": metadata, "spec": spec})
}

/// Returns the network section and the ingress rules.
fn network_and_ingress(
    network: &Name,
    addresses: &[IpAddr],
    exposed: &[PublishedPort],
) -> (Value, Value) {
    let mut wish = Map::from_iter([("name".to_owned(), json!(network))]);
    for address in addresses {
        let key = if address.is_ipv4() { "address" } else { "address6" };
        wish.insert(key.to_owned(), json!(address));
    }
    let rules = exposed.iter().map(|exposed| match &exposed.ports {
        Ok(port) => json!({"port": port, "protocol": exposed.protocol}),
        Err(ports) => json!({"ports": ports, "protocol": exposed.protocol}),
    });
    (Value::Object(wish), rules.collect())
}

/// Starts, stops or restarts grains.
pub(crate) async fn power(
    ctx: &Ctx,
    verb: &'static str,
    args: &GrainsWaitArgs,
) -> Result<(), CommandFailure> {
    let mut begun = Vec::new();
    for grain in &args.grains.grains {
        let answer =
            ctx.client.send_for_json(&ApiCall::post(&["grains", grain.as_str(), verb])).await;
        begun.push(ctx.with_name_hint::<OperationView>(answer, &[(GRAIN, grain)]).await?);
    }
    match verb {
        "start" => operation::finish_start(ctx, begun, args.wait).await,
        _ => operation::finish(ctx, begun, args.wait).await,
    }
}

/// Moves a grain to the trash, or deletes it permanently.
pub(super) async fn rm(ctx: &Ctx, args: &RmArgs, grain: &Name) -> Result<(), CommandFailure> {
    let mut key = grain.to_string();
    let mut read = ctx.client.send(&ApiCall::get(&["grains", &key])).await;
    if args.purge && is_missing(&read) {
        // The user probably means a grain in the trash.
        if let Some(id) = in_trash(ctx, grain).await? {
            key = id;
            read = ctx.client.send(&ApiCall::get(&["grains", &key])).await;
        }
    }
    let read = ctx.with_name_hint(read, &[(GRAIN, grain)]).await?;
    let view: GrainView = read.json()?;
    let name = &view.metadata.name;
    let mut call = ApiCall::delete(&["grains", &key], read.etag.as_deref());
    if args.purge {
        // The node answers when the grain has stopped, or 30 s after its stop timeout.
        let wait = Duration::from_millis(view.spec.stop.timeout.ms()) + Duration::from_secs(30);
        call = call.query("purge", true).with_node_wait(wait);
        call = call.with_total_limit(wait + REQUEST_LIMIT);
        if !view.status.orphans.is_empty() {
            call = call.query("discardOrphans", true);
        }
    }
    if args.leave_child_datasets {
        call = call.query("leaveChildDatasets", true);
    }
    if args.dry_run {
        let plan: DryRun = ctx.client.send_for_json(&call.query("dryRun", true)).await?;
        return show_plan(ctx, &plan);
    }
    if args.purge && !args.yes {
        confirm(ctx, &purge_question(&view, &ctx.clock()), name.as_str())?;
    }
    let answer = ctx.client.send(&call).await;
    if args.purge {
        accept_not_found(answer)?;
        ctx.print.note(&format!("{name} is permanently deleted"));
        return Ok(());
    }
    let reply = answer?;
    let trashed: GrainView = reply.json()?;
    let until = match trashed.status.trashed_until {
        Some(until) => format!("until {}", ctx.clock().format_time(until)),
        None => "for 7 days".to_owned(),
    };
    let command = trash::undelete_command(&trashed);
    ctx.print.note(&format!("{name} is in the trash {until}; restore it with: {command}"));
    if ctx.is_for_people() { Ok(()) } else { show_one(ctx, &trashed) }
}

/// Describes what a purge deletes.
fn purge_question(grain: &GrainView, clock: &LocalClock) -> String {
    let (name, status) = (&grain.metadata.name, &grain.status);
    let used = status.usage.map(|used| format!(", {} of data", used.disk.rounded()));
    let (used, copies) = (used.unwrap_or_default(), status.copies.len());
    let mut question = format!(
        "This permanently deletes {name}: its data{used}, its {copies} copies and all its snapshots."
    );
    if !status.orphans.is_empty() {
        question.push_str("\nIt also deletes data that the grain does not have, in these orphans:");
    }
    for orphan in &status.orphans {
        let until = clock.format_time(orphan.written_until.unwrap_or(orphan.head.created));
        let (id, newer) = (clean(&orphan.id), orphan.newer.rounded());
        question.push_str(&format!("\n  {id}: {newer}, written until {until}"));
    }
    question
}

fn is_missing(read: &Result<ApiResponse, CommandFailure>) -> bool {
    matches!(read, Err(CommandFailure::Problem { problem, .. }) if problem.code == Code::NotFound)
}

/// Returns the id of the grain with this name in the trash. Returns an error if there are several.
async fn in_trash(ctx: &Ctx, name: &Name) -> Result<Option<String>, CommandFailure> {
    let call = ApiCall::get(&["grains"]).query("trashed", true);
    let trashed: Vec<GrainView> = ctx.client.send_for_json(&call).await?;
    let ids: Vec<String> = trashed
        .into_iter()
        .filter(|grain| grain.metadata.name == *name)
        .filter_map(|grain| grain.metadata.id.map(|id| id.to_string()))
        .collect();
    match ids.as_slice() {
        [] => Ok(None),
        [only] => Ok(Some(only.clone())),
        several => Err(CommandFailure::local_with_hint(
            format!("several grains `{name}` are in the trash"),
            format!(
                "use the id instead of the name: {}; scrapctl ls --trashed shows when each was removed",
                several.join(", ")
            ),
        )),
    }
}

/// Accepts "not found" after a repeated deletion: the first request has succeeded, and only its response was lost.
pub(crate) fn accept_not_found(
    answer: Result<ApiResponse, CommandFailure>,
) -> Result<(), CommandFailure> {
    match answer {
        Err(CommandFailure::Problem { problem, repeated: true, .. })
            if problem.code == Code::NotFound =>
        {
            Ok(())
        }
        other => other.map(drop),
    }
}

/// Prints a grain with all details.
pub(crate) fn show_one(ctx: &Ctx, view: &GrainView) -> Result<(), CommandFailure> {
    let clock = ctx.clock();
    show::one(
        ctx,
        view,
        |theme| grains::info(view, &clock, theme),
        |theme| grains::grid(std::slice::from_ref(view), theme),
    )
}

/// Asks the user to type a name before data are deleted permanently.
pub(crate) fn confirm(ctx: &Ctx, question: &str, name: &str) -> Result<(), CommandFailure> {
    confirm_as(ctx, question, name, "--yes")
}

/// Does the same for a command that needs more than `--yes` from scripts.
pub(crate) fn confirm_as(
    ctx: &Ctx,
    question: &str,
    name: &str,
    scripts: &str,
) -> Result<(), CommandFailure> {
    if !ctx.settings.environment.stdin_tty {
        return Err(CommandFailure::usage_with_hint(
            "this command needs confirmation, but stdin is not a terminal",
            format!("to confirm without a terminal, use {scripts}"),
        ));
    }
    ctx.print.prompt(&format!("{question}\nType `{name}` to continue: "));
    let mut typed = String::new();
    std::io::stdin().read_line(&mut typed).map_err(|error| {
        CommandFailure::local(format!("cannot read from the terminal: {error}"))
    })?;
    if typed.trim() == name {
        Ok(())
    } else {
        Err(CommandFailure::local("not confirmed; nothing was changed"))
    }
}

/// Restores grains from the trash.
pub(crate) async fn undelete(
    ctx: &Ctx,
    args: &crate::cli::GrainsArgs,
) -> Result<(), CommandFailure> {
    // The API also succeeds for a grain that is not in the trash, so that clients can repeat the request.
    let trashed: Vec<GrainView> =
        ctx.client.send_for_json(&ApiCall::get(&["grains"]).query("trashed", true)).await?;
    for grain in &args.grains {
        let call = ApiCall::post(&["grains", grain.as_str(), "undelete"]);
        let view: GrainView = ctx.json_about(GRAIN, grain, &call).await?;
        let (name, state) = (&view.metadata.name, grains::state(view.status.state).0);
        let was_trashed = trashed.iter().any(|it| it.metadata.id == view.metadata.id);
        let result = if was_trashed { "restored from" } else { "not in" };
        ctx.print.note(&format!("{name} is {result} the trash; it is {state}"));
        if !ctx.is_for_people() {
            show_one(ctx, &view)?;
        }
    }
    Ok(())
}

/// Shows which nodes could run a grain.
pub(crate) async fn place(ctx: &Ctx, args: &PlaceArgs) -> Result<(), CommandFailure> {
    let view: PlacementView = match (&args.grain, &args.file) {
        (Some(grain), _) => ctx.read_object(GRAIN, grain, &["placement"]).await?,
        (None, Some(file)) => {
            let manifest = super::manifest::read_single_grain(file)?;
            ctx.client.send_for_json(&ApiCall::post(&["place"]).json(&manifest)).await?
        }
        (None, None) => return Err(CommandFailure::usage("no grain and no manifest is given")),
    };
    if args.explain && ctx.is_for_people() {
        ctx.print.out(&placement::explain(&view, ctx.print.out_theme()))?;
    } else {
        let grid = |_| placement::grid(&view);
        match ctx.settings.output {
            Output::Json => show::json(ctx, &view)?,
            Output::Yaml => show::yaml(ctx, &view)?,
            Output::Table | Output::Wide | Output::Name | Output::Csv => {
                show::list(ctx, &view.nodes, grid, &args.list, "there are no nodes")?;
            }
        }
    }
    let suitable = view.nodes.iter().filter(|node| node.score.is_some()).count();
    let is_explained = args.explain || !matches!(ctx.settings.output, Output::Table);
    if suitable == 0 {
        let hint = if is_explained { "" } else { "; use --explain to see why" };
        ctx.print.note(&format!("no node can run the grain{hint}"));
        return Err(CommandFailure::Status(Exit::NoPlacement.code()));
    }
    if suitable < view.nodes.len() && !is_explained {
        ctx.print.note("use --explain to see why a node is unfit");
    }
    Ok(())
}

/// Moves a grain to another node.
pub(crate) async fn migrate(ctx: &Ctx, args: MigrateArgs) -> Result<(), CommandFailure> {
    let grain = args.grain.grain;
    let (leave_child_datasets, dry_run) = (args.leave_child_datasets, args.dry_run);
    let body = MigrateBody { to: args.to.clone(), leave_child_datasets, dry_run };
    let call = ApiCall::post(&["grains", grain.as_str(), "migrate"]).json(&body);
    let names = named_objects(&grain, args.to.as_ref());
    start_or_plan(ctx, &call, args.dry_run, &names, args.wait).await
}

/// Starts a grain from a copy on another node.
pub(crate) async fn failover(ctx: &Ctx, args: FailoverArgs) -> Result<(), CommandFailure> {
    let grain = args.grain.grain;
    let body = FailoverBody {
        to: args.to.clone(),
        accept_loss: args.accept_loss,
        owner_is_off: args.owner_is_off,
        dry_run: args.dry_run,
    };
    let call = ApiCall::post(&["grains", grain.as_str(), "failover"]).json(&body);
    let names = named_objects(&grain, args.to.as_ref());
    start_or_plan(ctx, &call, args.dry_run, &names, args.wait).await
}

fn named_objects<'a>(grain: &'a Name, to: Option<&'a Name>) -> Vec<(Noun, &'a Name)> {
    let to = to.into_iter().map(|node| (NODE, node));
    to.chain([(GRAIN, grain)]).rev().collect()
}

/// Starts an operation and follows it until it ends, or shows the plan of a dry run.
pub(crate) async fn start_or_plan(
    ctx: &Ctx,
    call: &ApiCall,
    dry_run: bool,
    names: &[(Noun, &Name)],
    wait: crate::cli::WaitArgs,
) -> Result<(), CommandFailure> {
    let reply = ctx.with_name_hint(ctx.client.send(call).await, names).await?;
    if dry_run {
        return show_plan(ctx, &reply.json()?);
    }
    operation::finish(ctx, vec![reply.json()?], wait).await
}

/// Prints the plan of a dry run. Returns an error if the request would be rejected, or its operation would wait.
pub(crate) fn show_plan(ctx: &Ctx, dry: &DryRun) -> Result<(), CommandFailure> {
    show_plan_as(ctx, dry, plan::text)
}

/// Prints the plan of a dry run for all grains of a node that is off.
pub(crate) fn show_node_plan(ctx: &Ctx, dry: &DryRun) -> Result<(), CommandFailure> {
    show_plan_as(ctx, dry, plan::node_text)
}

fn show_plan_as(
    ctx: &Ctx,
    dry: &DryRun,
    text: fn(&DryRun, &LocalClock, Theme) -> String,
) -> Result<(), CommandFailure> {
    let clock = ctx.clock();
    show::text(ctx, dry, |theme| text(dry, &clock, theme))?;
    if dry.refused.is_some() {
        return Err(CommandFailure::Status(Exit::Failed.code()));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
