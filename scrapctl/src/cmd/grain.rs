//! Implements the commands for grains: list, show, create, remove, start, stop, place, move.

use std::time::Duration;

use scrap_schema::api::{
    DryRun, FailoverBody, GrainView, MigrateBody, PlacementView, ServicesView,
};
use scrap_schema::id::Name;
use scrap_schema::kind::Noun;
use scrap_schema::problem::{Code, Exit};

use super::kinds::Object;
use super::names::{GRAIN, NODE};
use super::{Ctx, exit_status, operation, show, snapshots, trash};
use crate::cli::{FailoverArgs, GrainPowerArgs, LsArgs, MigrateArgs, Output, PlaceArgs, RmArgs};
use crate::client::call::ApiCall;
use crate::client::{ApiResponse, REQUEST_LIMIT};
use crate::failure::{CommandFailure, Result};
use crate::render::text::{LocalClock, Theme, clean};
use crate::render::{grains, place as placement, plan};

/// Time limit for an action on a service, besides its own time to stop. That of the node is shorter.
const SERVICE_LIMIT: Duration = Duration::from_secs(210);
/// Time limit for details that only the owner of a grain has.
const OWNER_LIMIT: Duration = Duration::from_secs(2);

/// Lists grains or volumes.
pub(crate) async fn ls<K: Object>(ctx: &Ctx, args: &LsArgs) -> Result<()>
where
    K::View: Clone + Into<GrainView>,
{
    let Noun { word, plural } = K::NOUN;
    let call = ApiCall::get(&[plural]).query_if("selector", args.selector.as_ref());
    let all: Vec<K::View> = ctx.read(call.flag("trashed", args.trashed)).await?;
    let help =
        if K::NOUN == GRAIN { "`scrapctl launch --help`" } else { "`scrapctl volume --help`" };
    let nothing = match (args.trashed, &args.selector) {
        (true, _) if K::NOUN == GRAIN => "the trash is empty".to_owned(),
        (true, _) => format!("no {word} is in the trash"),
        (false, Some(_)) => format!("no {word} matches the selector"),
        (false, None) => format!("there are no {plural} yet; {help} shows how to make one"),
    };
    let as_grains = || all.iter().cloned().map(Into::into).collect::<Vec<GrainView>>();
    let grid = |theme| match args.trashed {
        true => grains::trash(&as_grains(), &ctx.clock(), theme),
        false => K::grid(&all, theme).with_states(ctx.is_stale()),
    };
    show::list(ctx, &all, grid, &args.list, &nothing)
}

/// Shows the details of a grain.
pub(crate) async fn info(ctx: &Ctx, grain: &Name) -> Result<()> {
    let mut view: GrainView = ctx.read_object(GRAIN, grain, &[]).await?;
    if matches!(ctx.settings.output, Output::Json | Output::Yaml) {
        snapshots::add_automatic(ctx, &mut view).await;
    }
    show_one(ctx, &view)?;
    if view.spec.app().is_some() && view.status.usage.is_some() && ctx.is_for_people() {
        // Only the owner has this figure, and `info` also works without it.
        let call = ApiCall::get(&["grains", grain.as_str(), "services"]).with_limit(OWNER_LIMIT);
        let services = ctx.client.send_for_json::<ServicesView>(&call).await.ok();
        let layers = services.and_then(|it| it.writable_layers);
        ctx.print.out(&layers.map(crate::render::services::layers_warning).unwrap_or_default())?;
    }
    Ok(())
}

/// Starts, stops or restarts one service of a grain.
async fn power_service(ctx: &Ctx, verb: &str, grain: &Name, service: &str) -> Result<()> {
    let view: GrainView = ctx.get_object(GRAIN, grain).await?;
    let stop_timeout =
        view.spec.app().and_then(|app| app.services.get(service)?.process.stop_timeout);
    let limit = SERVICE_LIMIT + Duration::from_millis(stop_timeout.map_or(0, |it| it.ms()));
    let call = ApiCall::post(&["grains", grain.as_str(), "services", verb]);
    let call = call.query("service", service).send_at_most_once();
    ctx.send_about(GRAIN, grain, &call.with_limit(limit)).await?;
    let ending = if verb == "stop" { "ped" } else { "ed" };
    ctx.print.note(&format!("service {service} of {grain} is {verb}{ending}"));
    Ok(())
}

/// Starts, stops or restarts grains, or one service in each of them.
pub(crate) async fn power(ctx: &Ctx, verb: &'static str, args: &GrainPowerArgs) -> Result<()> {
    if let Some(service) = &args.service {
        for grain in &args.grains.grains {
            power_service(ctx, verb, grain, service).await?;
        }
        return Ok(());
    }
    let mut begun = Vec::new();
    for grain in &args.grains.grains {
        let call = ApiCall::post(&["grains", grain.as_str(), verb]);
        begun.push(ctx.json_about(GRAIN, grain, &call).await?);
    }
    match verb {
        "start" => operation::finish_start(ctx, begun, args.wait).await,
        _ => operation::finish(ctx, begun, args.wait).await,
    }
}

/// Moves a grain to the trash, or deletes it permanently.
pub(super) async fn rm(ctx: &Ctx, args: &RmArgs, noun: Noun, grain: &Name) -> Result<()> {
    let mut key = grain.to_string();
    let mut read = ctx.client.send(&ApiCall::get(&["grains", &key])).await;
    if args.purge && read.as_ref().is_err_and(|it| it.has_code(Code::NotFound)) {
        // The user probably means a grain in the trash.
        if let Some(id) = in_trash(ctx, grain).await? {
            key = id;
            read = ctx.client.send(&ApiCall::get(&["grains", &key])).await;
        }
    }
    let read = ctx.with_name_hint(read, &[(noun, grain)]).await?;
    let view: GrainView = read.json()?;
    let name = &view.metadata.name;
    if noun != GRAIN && !view.spec.is_volume() {
        return Err(CommandFailure::usage_with_hint(
            format!("{name} is a grain"),
            format!("to remove it: scrapctl rm {name}"),
        ));
    }
    let mut call = ApiCall::delete(&["grains", &key], read.etag.as_deref());
    if args.purge {
        // The node answers when the grain has stopped, or 30 s after its stop timeout.
        let wait = Duration::from_millis(view.spec.stop_timeout().ms()) + Duration::from_secs(30);
        call = call.query("purge", true).with_node_wait(wait);
        call = call.with_total_limit(wait + REQUEST_LIMIT);
        call = call.flag("discardOrphans", !view.status.orphans.is_empty());
    }
    call = call.flag("leaveChildDatasets", args.leave_child_datasets);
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
        ctx.print.note(&match view.spec.adoption() {
            Some(it) => format!(
                "{name} is removed; node {} keeps the dataset {}",
                it.node,
                clean(&it.dataset)
            ),
            None => format!("{name} is permanently deleted"),
        });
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
    if let Some(adopt) = grain.spec.adoption() {
        let (node, dataset) = (&adopt.node, clean(&adopt.dataset));
        question
            .push_str(&format!("\nOnly the dataset {dataset} stays, as node {node} has it now."));
    }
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

/// Returns the id of the grain with this name in the trash. Returns an error if there are several.
async fn in_trash(ctx: &Ctx, name: &Name) -> Result<Option<String>> {
    let trashed = trash::all(ctx, |call| call).await?;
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
pub(crate) fn accept_not_found(answer: Result<ApiResponse>) -> Result<()> {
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
pub(crate) fn show_one(ctx: &Ctx, view: &GrainView) -> Result<()> {
    if view.spec.is_volume() {
        return super::volume::show_one(ctx, &view.clone().into());
    }
    let text = |theme| crate::render::grain_details::info(view, &ctx.clock(), theme);
    show::one(ctx, view, text, |theme| grains::grid(std::slice::from_ref(view), theme))
}

/// Asks the user to type a name before data are deleted permanently.
pub(crate) fn confirm(ctx: &Ctx, question: &str, name: &str) -> Result<()> {
    confirm_as(ctx, question, name, "--yes")
}

/// Does the same for a command that needs more than `--yes` from scripts.
pub(crate) fn confirm_as(ctx: &Ctx, question: &str, name: &str, scripts: &str) -> Result<()> {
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
pub(crate) async fn undelete(ctx: &Ctx, args: &crate::cli::GrainsArgs) -> Result<()> {
    // The API also succeeds for a grain that is not in the trash, so that clients can repeat the request.
    let trashed: Vec<GrainView> = trash::all(ctx, |call| call).await?;
    for grain in &args.grains {
        let call = ApiCall::post(&["grains", grain.as_str(), "undelete"]);
        let view: GrainView = ctx.json_about(GRAIN, grain, &call).await?;
        let (name, state) = (&view.metadata.name, grains::state_of(&view).0);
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
pub(crate) async fn place(ctx: &Ctx, args: &PlaceArgs) -> Result<()> {
    let view: PlacementView = match (&args.grain, &args.file) {
        (Some(grain), _) => ctx.read_object(GRAIN, grain, &["placement"]).await?,
        (None, Some(file)) => {
            let manifest = super::manifest::read_single_grain(file)?;
            ctx.client.post(&["place"], &manifest).await?
        }
        (None, None) => return Err(CommandFailure::usage("no grain and no manifest is given")),
    };
    if args.explain && ctx.is_for_people() {
        ctx.print.out(&placement::explain(&view, ctx.print.out_theme()))?;
    } else {
        show::list(ctx, &view, |_| placement::grid(&view), &args.list, "there are no nodes")?;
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
pub(crate) async fn migrate(ctx: &Ctx, args: MigrateArgs) -> Result<()> {
    let MigrateArgs { grain, to, leave_child_datasets, dry_run, wait, .. } = args;
    let (grain, body) = (grain.grain, MigrateBody { to, leave_child_datasets, dry_run });
    let call = ApiCall::post(&["grains", grain.as_str(), "migrate"]).json(&body);
    start_or_plan(ctx, &call, dry_run, &named_objects(&grain, body.to.as_ref()), wait).await
}

/// Starts a grain from a copy on another node.
pub(crate) async fn failover(ctx: &Ctx, args: FailoverArgs) -> Result<()> {
    let FailoverArgs { grain, to, accept_loss, owner_is_off, dry_run, wait, .. } = args;
    let (grain, body) = (grain.grain, FailoverBody { to, accept_loss, owner_is_off, dry_run });
    let call = ApiCall::post(&["grains", grain.as_str(), "failover"]).json(&body);
    start_or_plan(ctx, &call, dry_run, &named_objects(&grain, body.to.as_ref()), wait).await
}

fn named_objects<'a>(grain: &'a Name, to: Option<&'a Name>) -> Vec<(Noun, &'a Name)> {
    [(GRAIN, grain)].into_iter().chain(to.map(|node| (NODE, node))).collect()
}

/// Starts an operation and follows it until it ends, or shows the plan of a dry run.
pub(crate) async fn start_or_plan(
    ctx: &Ctx,
    call: &ApiCall,
    dry_run: bool,
    names: &[(Noun, &Name)],
    wait: crate::cli::WaitArgs,
) -> Result<()> {
    let reply = ctx.with_name_hint(ctx.client.send(call).await, names).await?;
    if dry_run {
        return show_plan(ctx, &reply.json()?);
    }
    operation::finish(ctx, vec![reply.json()?], wait).await
}

/// Prints the plan of a dry run. Returns an error if the request would be rejected, or its operation would wait.
pub(crate) fn show_plan(ctx: &Ctx, dry: &DryRun) -> Result<()> {
    show_plan_as(ctx, dry, plan::text)
}

/// Does the same with another text for the plan.
pub(super) fn show_plan_as(
    ctx: &Ctx,
    dry: &DryRun,
    text: fn(&DryRun, &LocalClock, Theme) -> String,
) -> Result<()> {
    let clock = ctx.clock();
    show::text(ctx, dry, |theme| text(dry, &clock, theme))?;
    exit_status(dry.refused.is_some())
}

/// Returns the failure of a command that needs a program, for a volume.
pub(super) fn no_program(volume: &Name) -> CommandFailure {
    CommandFailure::usage_with_hint(
        format!("`{volume}` is a volume, which has no program"),
        format!("name a grain; these mount it: scrapctl volume info {volume}"),
    )
}
