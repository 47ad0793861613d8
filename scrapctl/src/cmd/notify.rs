//! Implements the `notify` commands.

use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Url;
use scrap_schema::api::ClusterView;
use scrap_schema::id::Name;
use scrap_schema::kind::{
    Kind as _, NotifierService, NotifierSpec, NotifierTest, NotifierView, Notifiers,
};
use scrap_schema::problem::Code;
use scrap_schema::strict::Validate as _;

use super::kinds::{self, Managed};
use super::{Ctx, grain, operation, secret, show};
use crate::cli::{NotifyAddArgs, NotifyCommand, ObjectCommand};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::grid::{Cell, Column, Grid};
use crate::render::text::{Fields as _, Theme, Tone, clean};

/// Time that a node gets for a test.
const TEST_LIMIT: Duration = Duration::from_secs(25);
const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("SERVICE", "service"),
    Column::new("WAITING", "waiting").align_right(),
    Column::new("ERROR", "error"),
];

/// Runs a `notify` command.
pub(crate) async fn run(ctx: &Ctx, command: NotifyCommand) -> Result<()> {
    match command {
        NotifyCommand::Add(args) => add(ctx, args).await,
        NotifyCommand::Test { notifier: Some(name) } => {
            let view: NotifierView = ctx.read_object(Notifiers::NOUN, &name, &[]).await?;
            test(ctx, &[view]).await
        }
        NotifyCommand::Test { notifier: None } => {
            test(ctx, &ctx.read::<Vec<NotifierView>>(ApiCall::get(&["notifiers"])).await?).await
        }
        NotifyCommand::Object(ObjectCommand::Rm(args)) => rm(ctx, &args.name).await,
        NotifyCommand::Object(command) => kinds::run(ctx, command).await,
    }
}

/// Returns the name of the secret that `add` creates for a notifier.
fn secret_of(notifier: &Name) -> Result<Name> {
    let too_long = |_| {
        CommandFailure::usage_with_hint(
            format!("the name `{notifier}` is too long"),
            "use a shorter one",
        )
    };
    format!("notifier-{notifier}").parse().map_err(too_long)
}

async fn add(ctx: &Ctx, args: NotifyAddArgs) -> Result<()> {
    let NotifyAddArgs { name, service, url, header, to, from, body, severity, grains } = args;
    let spec =
        NotifierSpec { service, secret: secret_of(&name)?, to, from, body, severity, grains };
    if let Some(fault) = spec.validate().into_iter().next() {
        let option = fault.pointer.split('/').nth(1).unwrap_or_default();
        return Err(CommandFailure::Usage {
            message: format!("--{option}: {}", fault.detail),
            hint: fault.hint,
        });
    }
    let url = match url.as_str() {
        "-" => std::io::read_to_string(std::io::stdin())
            .map_err(|source| CommandFailure::unreadable("stdin", source))?,
        _ => url,
    };
    let first_line = url.trim().lines().next().unwrap_or_default();
    if !Url::parse(first_line).is_ok_and(|url| url.has_host()) {
        return Err(CommandFailure::usage_with_hint(
            "the URL is invalid",
            format!("write it like {}", service.example()),
        ));
    }
    let value = [vec![url], header].concat().join("\n").into_bytes();
    // The record of a failure ends only with a test of the notifier itself, so a failing one is replaced at once.
    let is_working = match ctx.client.get::<NotifierView>(&["notifiers", name.as_str()]).await {
        Err(failure) if failure.has_code(Code::NotFound) => false,
        present => present?.status.error.is_none(),
    };
    if is_working {
        test_replacement(ctx, &name, &spec, &value).await?;
    }
    // First the notifier, so that a client that may only set secrets changes nothing.
    let view = put_notifier(ctx, &name, spec).await?;
    ctx.client.send(&secret::put_call(&view.spec.secret, value)).await?;
    ctx.print.note(&format!("notifier {name} is set"));
    if service == NotifierService::Ping {
        ctx.print.note("note: set the monitor to report 5 minutes without a ping: in Healthchecks a period of 1 minute \
            and a grace time of 4, in Uptime Kuma a heartbeat interval of 300 seconds");
    }
    if is_working { Ok(()) } else { test(ctx, &[view]).await }
}

async fn put_notifier(ctx: &Ctx, name: &Name, spec: NotifierSpec) -> Result<NotifierView> {
    let put = ApiCall::put(&["notifiers", name.as_str()]).query("force", true);
    ctx.client.send_for_json(&put.json(&kinds::new_manifest::<Notifiers>(name, spec))).await
}

/// Tests new settings under a temporary name, because the old URL cannot be read and restored.
async fn test_replacement(ctx: &Ctx, name: &Name, spec: &NotifierSpec, value: &[u8]) -> Result<()> {
    let temporary: Name = format!("test-{}", uuid::Uuid::now_v7().simple())
        .parse()
        .map_err(|error| CommandFailure::local(format!("{error}")))?;
    let secret = secret_of(&temporary)?;
    put_notifier(ctx, &temporary, NotifierSpec { secret: secret.clone(), ..spec.clone() }).await?;
    let test = async {
        ctx.client.send(&secret::put_call(&secret, value.to_vec())).await?;
        send_tests(ctx, &[(name, &temporary)]).await
    };
    let failed = tokio::select! {
        failed = test => failed,
        () = operation::wait_for_interrupt() => Err(CommandFailure::Interrupted { operations: Vec::new() }),
    };
    let notifier = ApiCall::delete(&["notifiers", temporary.as_str()], None).query("force", true);
    for (call, hint) in [
        (notifier, format!("scrapctl notify rm {temporary}")),
        (
            ApiCall::delete(&["secrets", secret.as_str()], None),
            format!("scrapctl secret rm {secret}"),
        ),
    ] {
        if ctx.client.send(&call).await.is_err_and(|it| !it.has_code(Code::NotFound)) {
            ctx.print
                .err(&format!("warning: cannot remove the settings of the test\n  hint: {hint}"));
            break;
        }
    }
    match failed? {
        None => Ok(()),
        Some(_) => Err(CommandFailure::local_with_hint(
            format!("the test has failed, so notifier {name} is not replaced"),
            format!(
                "correct the URL, or check the network of the node; to replace it anyway, first run: scrapctl notify rm {name}"
            ),
        )),
    }
}

async fn rm(ctx: &Ctx, name: &Name) -> Result<()> {
    let view: NotifierView = ctx.read_object(Notifiers::NOUN, name, &[]).await?;
    kinds::rm(ctx, Notifiers::NOUN, name, "").await?;
    let (secret, others): (_, Vec<NotifierView>) =
        (view.spec.secret, ctx.read(ApiCall::get(&["notifiers"])).await?);
    // The Ansible module adds a hash to the name.
    let is_own = |own: Name| {
        let rest = secret.as_str().strip_prefix(own.as_str());
        let hash = rest.and_then(|rest| rest.strip_prefix('-'));
        own == secret
            || hash.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).is_ok())
    };
    if secret_of(name).is_ok_and(is_own) && others.iter().all(|it| it.spec.secret != secret) {
        grain::accept_not_found(
            ctx.client.send(&ApiCall::delete(&["secrets", secret.as_str()], None)).await,
        )?;
    }
    Ok(())
}

/// Lets every voter send a message to each of these notifiers.
async fn test(ctx: &Ctx, notifiers: &[NotifierView]) -> Result<()> {
    if notifiers.is_empty() {
        return Err(CommandFailure::usage_with_hint(
            "there are no notifiers",
            "scrapctl notify add phone ntfy https://ntfy.sh/TOPIC",
        ));
    }
    let names: Vec<_> = notifiers.iter().map(|it| (&it.metadata.name, &it.metadata.name)).collect();
    match send_tests(ctx, &names).await? {
        None => Ok(()),
        Some(name) => Err(CommandFailure::Local {
            message: format!("not every voter can send to notifier {name}"),
            hint: Some(format!(
                "add it again with another URL, or check the network of the node; then: scrapctl notify test {name}"
            )),
        }),
    }
}

/// Sends the test messages, prints the results, and returns the first notifier that fails. Each pair has the name in
/// the output, and the name under which the cluster stores the settings.
async fn send_tests(ctx: &Ctx, notifiers: &[(&Name, &Name)]) -> Result<Option<Name>> {
    let cluster: ClusterView = ctx.read(ApiCall::get(&["cluster"])).await?;
    let voters = &cluster.voters;
    let tests = notifiers
        .iter()
        .flat_map(|&(name, stored)| voters.iter().map(move |node| (name, stored, node)));
    let results = join_all(tests.map(async |(name, stored, node)| {
        let call = ApiCall::post(&["notifiers", stored.as_str(), "test"])
            .query("node", node)
            .query("index", cluster.index);
        let result =
            ctx.client.send_for_json(&call.with_total_limit(TEST_LIMIT).send_at_most_once()).await;
        let error =
            result.map_or_else(|failure| Some(failure.to_string()), |it: NotifierTest| it.error);
        (name, node, error)
    }))
    .await;
    let rows = results.iter().map(
        |(name, node, error)| serde_json::json!({"notifier": name, "node": node, "error": error}),
    );
    let line = |(name, node, error): &(&Name, &Name, Option<String>)| {
        format!("{name} from {node}: {}\n", clean(error.as_deref().unwrap_or("accepted")))
    };
    show::text(ctx, &rows.collect::<Vec<_>>(), |_| results.iter().map(line).collect())?;
    Ok(results.iter().find(|(.., error)| error.is_some()).map(|(name, ..)| Name::clone(name)))
}

/// Returns the table of `notify ls`.
pub(super) fn grid(all: &[NotifierView], theme: Theme) -> Grid {
    let row = |it: &NotifierView| {
        vec![
            Cell::new(it.metadata.name.as_str()).tone(Tone::Strong),
            Cell::new(it.spec.service.to_string()),
            Cell::new(it.status.outbox.len().to_string()),
            Cell::optional(it.status.error.as_ref(), theme),
        ]
    };
    Grid::new(COLUMNS, all.iter().map(row).collect())
}

impl Managed for Notifiers {
    const INFO_HELP: &str = "Show a notifier, and the messages that it has not delivered";
    const RM_HELP: &str = "Remove a notifier, and the secret that `add` has created for it";
    const NOTHING: &str = "there are no notifiers; add one with `scrapctl notify add phone ntfy https://ntfy.sh/TOPIC`";

    fn info(ctx: &Ctx, view: &NotifierView, theme: Theme) -> String {
        let (NotifierView { spec, status, .. }, clock) = (view, ctx.clock());
        let mut text = theme.heading(view.metadata.name.as_str());
        text.field("service", spec.service);
        text.field("secret", spec.secret.as_str());
        spec.to.iter().for_each(|recipient| text.field("to", recipient));
        spec.severity.iter().for_each(|it| text.field("severity", format!("at least {it}")));
        spec.grains.iter().for_each(|grain| text.field("grain", grain.as_str()));
        if spec.service != NotifierService::Ping {
            let delivered = status.delivered.map(|at| clock.format_time(at));
            text.field("delivered", delivered.as_deref().unwrap_or("no message yet"));
        }
        if let (Some(error), Some(since)) = (&status.error, status.failing_since) {
            text.field("fails", format!("since {}: {}", clock.format_time(since), clean(error)));
        }
        status.outbox.iter().for_each(|message| text.field("waiting", clean(&message.title)));
        text
    }
}
