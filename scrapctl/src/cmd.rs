//! Implements the commands, one function each. This module has what they share: settings, client, printer and stale
//! reads.

pub(crate) mod api;
mod app;
pub(crate) mod audit;
mod availability;
mod backup;
mod catalogue;
mod changed_grain;
pub(crate) mod cluster;
mod compose;
mod context;
mod data;
mod doctor;
pub(crate) mod event;
pub(crate) mod exec;
mod export;
pub(crate) mod files;
mod forecast;
pub(crate) mod forward;
mod git;
pub(crate) mod grain;
pub(crate) mod grain_content;
mod image;
mod import;
pub(crate) mod inventory;
pub(crate) mod kinds;
mod launch;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod manifest;
pub(crate) mod names;
mod network;
pub(crate) mod node;
mod notify;
pub(crate) mod object;
pub(crate) mod operation;
pub(crate) mod orphan;
mod power;
mod proxy;
mod recipe;
pub(crate) mod removal;
pub(crate) mod rename;
pub(crate) mod secret;
pub(crate) mod shell;
pub(crate) mod show;
pub(crate) mod snapshots;
pub(crate) mod status;
mod target;
pub(crate) mod template;
pub(crate) mod terminal;
pub(crate) mod token;
pub(crate) mod top;
mod trash;
mod ui;
mod update;
mod upgrade;
mod volume;
pub(crate) mod wait;
pub(crate) mod watch;

use std::cell::Cell;
use std::time::Duration;

use scrap_schema::kind::Grains;
use scrap_schema::problem::Exit;
use scrap_schema::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::cli::{AppCommand, Output, ScrapctlCommand};
use crate::client::call::ApiCall;
use crate::client::{ApiClient, without_scheme};
use crate::failure::{CommandFailure, Result};
use crate::print::Print;
use crate::render::text::{LocalClock, span};
use crate::settings::ScrapctlSettings;

/// Time that a table command waits for a leader before it shows the state of a single node.
const TABLE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that one node may search for a leader before the next node is asked.
const TABLE_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The context of a command.
pub(crate) struct Ctx {
    /// The resolved settings.
    pub(crate) settings: ScrapctlSettings,
    /// The client for the cluster.
    pub(crate) client: ApiClient,
    /// The printer.
    pub(crate) print: Print,
    /// The local time zone.
    zone: jiff::tz::TimeZone,
    /// Whether stale data were shown because there was no leader.
    old: Cell<bool>,
}

impl Ctx {
    /// Creates the context.
    pub(crate) fn new(settings: ScrapctlSettings, client: ApiClient, print: Print) -> Self {
        let zone = jiff::tz::TimeZone::system();
        Self { settings, client, print, zone, old: Cell::new(false) }
    }

    /// Returns the current time in the local time zone.
    pub(crate) fn clock(&self) -> LocalClock {
        let now = Timestamp(jiff::Timestamp::now().as_millisecond());
        LocalClock { now, zone: self.zone.clone() }
    }

    /// Returns whether the output is a table or text, not a format for programs.
    pub(crate) fn is_for_people(&self) -> bool {
        match self.settings.output {
            Output::Table | Output::Wide => true,
            Output::Json | Output::Yaml | Output::Name | Output::Csv => false,
        }
    }

    /// Returns whether stale data were read because the cluster did not respond.
    pub(crate) fn is_stale(&self) -> bool {
        self.old.get()
    }

    /// Prints a failure that the command does not return.
    fn print_failure(&self, failure: &CommandFailure) {
        let (verbose, theme) = (self.settings.verbose, self.print.err_theme());
        self.print.err(&crate::render::failure::text(failure, verbose, &self.clock(), theme));
    }

    /// Sends a read request. Without a leader, table output falls back to the state of one node and its age; the
    /// formats for programs return an error.
    pub(crate) async fn read<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T> {
        if self.settings.stale || self.old.get() {
            return self.read_stale(call).await;
        }
        if !self.is_for_people() {
            return self.client.send_for_json(&call).await;
        }
        let limited_call =
            call.clone().with_total_limit(TABLE_READ_TIMEOUT).with_node_limit(TABLE_SERVER_TIMEOUT);
        match self.client.send_for_json(&limited_call).await {
            Err(failure @ CommandFailure::Unreachable { .. }) => {
                match self.read_stale(call).await {
                    Ok(value) => {
                        self.old.set(true);
                        Ok(value)
                    }
                    // Return the first failure: it shows what is wrong with the cluster.
                    Err(_) => Err(failure),
                }
            }
            result => result,
        }
    }

    async fn read_stale<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T> {
        let reply = self.client.send(&call.query("stale", true)).await?;
        let value = reply.json()?;
        if !self.old.get() {
            let server = without_scheme(&reply.server);
            let state = match reply.age_ms {
                Some(age) => format!("the state that {server} had {} ago", span(age)),
                None => format!("the last state that {server} has, which can be outdated"),
            };
            let why = if self.settings.stale { "" } else { "the cluster does not answer: " };
            self.print.note(&format!("{why}showing {state}"));
        }
        Ok(value)
    }
}

/// Returns the result of a command that has printed everything, including its failures.
fn exit_status(has_failed: bool) -> Result<()> {
    if has_failed { Err(CommandFailure::Status(Exit::Failed.code())) } else { Ok(()) }
}

/// Runs a command.
pub(crate) async fn run(ctx: &Ctx, command: ScrapctlCommand) -> Result<()> {
    // With `api`, users write the requests themselves.
    let is_own_request = !matches!(command, ScrapctlCommand::Api(_));
    match dispatch(ctx, command).await {
        Err(failure) if is_own_request => {
            return Err(upgrade::name_outdated_nodes(ctx, failure).await);
        }
        result => result?,
    }
    // A script must not mistake stale data for the current state.
    if ctx.old.get() { Err(CommandFailure::Status(Exit::Unreachable.code())) } else { Ok(()) }
}

async fn dispatch(ctx: &Ctx, command: ScrapctlCommand) -> Result<()> {
    match command {
        ScrapctlCommand::Status => status::status(ctx).await,
        ScrapctlCommand::Ls(args) => grain::ls::<Grains>(ctx, &args).await,
        ScrapctlCommand::Info(args) => grain::info(ctx, &args.grain).await,
        ScrapctlCommand::Launch(args) => launch::launch(ctx, *args).await,
        ScrapctlCommand::Apply(args) => manifest::apply(ctx, &args).await,
        ScrapctlCommand::Diff(args) => manifest::diff(ctx, &args).await,
        ScrapctlCommand::Get(args) => object::get(ctx, &args).await,
        ScrapctlCommand::Edit(args) => object::edit(ctx, &args).await,
        ScrapctlCommand::Explain(args) => object::explain(ctx, &args.field),
        ScrapctlCommand::Rm(args) => removal::rm(ctx, &args, names::GRAIN).await,
        ScrapctlCommand::Undelete(args) => grain::undelete(ctx, &args).await,
        ScrapctlCommand::Rename(args) => rename::rename(ctx, &args).await,
        ScrapctlCommand::Start(args) => grain::power(ctx, "start", &args).await,
        ScrapctlCommand::Stop(args) => grain::power(ctx, "stop", &args).await,
        ScrapctlCommand::Restart(args) => grain::power(ctx, "restart", &args).await,
        ScrapctlCommand::Maintenance(args) => maintenance::maintenance(ctx, &args).await,
        ScrapctlCommand::Logs(args) => logs::grain(ctx, &args).await,
        ScrapctlCommand::Services(args) => grain_content::services(ctx, &args).await,
        ScrapctlCommand::Exec(args) => exec::exec(ctx, args).await,
        ScrapctlCommand::Shell(args) => exec::shell(ctx, args).await,
        ScrapctlCommand::Console(args) => exec::console(ctx, args).await,
        ScrapctlCommand::Forward(args) => forward::forward(ctx, &args).await,
        ScrapctlCommand::Push(args) => files::push(ctx, args).await,
        ScrapctlCommand::Pull(args) => files::pull(ctx, args).await,
        ScrapctlCommand::Place(args) => grain::place(ctx, &args).await,
        ScrapctlCommand::Migrate(args) => grain::migrate(ctx, args).await,
        ScrapctlCommand::Failover(args) => grain::failover(ctx, args).await,
        ScrapctlCommand::Forecast(args) => forecast::forecast(ctx, &args).await,
        ScrapctlCommand::Rebalance(args) => forecast::rebalance(ctx, &args).await,
        ScrapctlCommand::Snapshot(args) => grain_content::snapshot(ctx, args).await,
        ScrapctlCommand::Snapshots(args) => snapshots::ls(ctx, &args).await,
        ScrapctlCommand::Files(args) => snapshots::files(ctx, &args).await,
        ScrapctlCommand::Restore(args) => grain_content::restore(ctx, &args).await,
        ScrapctlCommand::Clone(args) => grain_content::clone(ctx, args).await,
        ScrapctlCommand::App(command) => dispatch_for_app(ctx, command).await,
        ScrapctlCommand::Backup(command) => backup::run(ctx, command).await,
        ScrapctlCommand::Target(command) => target::run(ctx, command).await,
        ScrapctlCommand::Cluster(args) => cluster::run(ctx, args.command).await,
        ScrapctlCommand::Node(command) => node::run(ctx, command).await,
        ScrapctlCommand::Policy(command) => kinds::run(ctx, command).await,
        ScrapctlCommand::Template(command) => template::run(ctx, command).await,
        ScrapctlCommand::Compose(command) => compose::run(ctx, command).await,
        ScrapctlCommand::Image(command) => image::run(ctx, command).await,
        ScrapctlCommand::Volume(command) => volume::run(ctx, command).await,
        ScrapctlCommand::Network(command) => network::run(ctx, command).await,
        ScrapctlCommand::Doctor(args) => doctor::doctor(ctx, &args).await,
        ScrapctlCommand::Proxy(command) => proxy::run(ctx, command).await,
        ScrapctlCommand::Routes(list) => proxy::routes(ctx, &list).await,
        ScrapctlCommand::Secret(command) => secret::run(ctx, command).await,
        ScrapctlCommand::Token(command) => token::run(ctx, command).await,
        ScrapctlCommand::Op(command) => operation::run(ctx, command).await,
        ScrapctlCommand::Orphan(command) => orphan::run(ctx, command).await,
        ScrapctlCommand::Availability(args) => availability::availability(ctx, &args).await,
        ScrapctlCommand::Top(list) => top::top(ctx, &list).await,
        ScrapctlCommand::Events(args) => event::events(ctx, &args).await,
        ScrapctlCommand::Audit(args) => audit::audit(ctx, &args).await,
        ScrapctlCommand::Wait(args) => wait::wait(ctx, &args).await,
        ScrapctlCommand::Inventory(args) => inventory::inventory(ctx, &args).await,
        ScrapctlCommand::Ui(args) => ui::ui(ctx, args).await,
        ScrapctlCommand::Notify(command) => notify::run(ctx, command).await,
        ScrapctlCommand::Login => login::login(ctx).await,
        ScrapctlCommand::Logout => login::logout(ctx).await,
        ScrapctlCommand::Context(command) => context::run(ctx, command).await,
        ScrapctlCommand::Api(args) => api::api(ctx, args).await,
        ScrapctlCommand::Describe(command) => shell::run(&ctx.print, command),
    }
}

async fn dispatch_for_app(ctx: &Ctx, command: AppCommand) -> Result<()> {
    match command {
        AppCommand::Update(args) => update::update(ctx, &args).await,
        AppCommand::Rehearse(args) => update::rehearse(ctx, &args).await,
        AppCommand::Import(args) => import::import(ctx, &args).await,
        AppCommand::Export(args) => export::export(ctx, &args).await,
    }
}
