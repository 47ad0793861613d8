//! Implements the `context` commands. Only these, `login` and `logout` write the configuration file.

use std::path::{Path, PathBuf};

use scrap_schema::access::Role;
use scrap_wire::{ConnectionString, InvalidConnectionString};
use serde::Serialize;

use super::{Ctx, login, show};
use crate::cli::{ContextAddArgs, ContextCommand, ListArgs};
use crate::client::without_scheme;
use crate::failure::{CommandFailure, Result, did_you_mean};
use crate::render::grid::{Cell, Column, Grid};
use crate::render::text::Theme;
use crate::settings::config::{ConfigFile, Context, load, save};
use crate::settings::{ServerOrigin, addresses};

const COLUMNS: &[Column] = &[
    Column::new("NAME", "name"),
    Column::new("CURRENT", "current"),
    Column::new("AS", "as"),
    Column::new("SERVERS", "servers"),
];

/// Returns the token name with its role, and the fingerprint of the cluster's certificate.
fn identity(pass: Option<&ConnectionString>) -> (Option<String>, Option<String>) {
    let account = |pass: &ConnectionString| match &pass.token {
        Some(token) => format!("{} ({})", token.name, token.role),
        None => "not logged in: scrapctl login".to_owned(),
    };
    (pass.map(account), pass.map(ConnectionString::fingerprint))
}

#[derive(Serialize)]
struct ContextRow<'a> {
    name: &'a str,
    current: bool,
    /// The name and the role of its token.
    #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
    servers: &'a [String],
}

#[derive(Serialize)]
struct CurrentContext<'a> {
    context: Option<&'a str>,
    origin: &'a str,
    #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
    servers: &'a [String],
    config: Option<&'a Path>,
}

/// Runs a `context` command.
pub(crate) async fn run(ctx: &Ctx, command: ContextCommand) -> Result<()> {
    let path = ctx.settings.environment.config.clone();
    let mut config = load(path.as_deref())?;
    match command {
        ContextCommand::Ls => ls(ctx, &config),
        ContextCommand::Show => print_current(ctx, path.as_deref()),
        ContextCommand::Share => login::share(ctx).await,
        ContextCommand::Use(args) => {
            let name = find_context_name(&config, args.name.as_str())?;
            config.current = Some(name);
            save(&config_path(path)?, &config)?;
            ctx.print.note(&format!("context {} is now used by default", args.name));
            Ok(())
        }
        ContextCommand::Add(args) => {
            let context = context(&config, &args)?;
            let name = &args.name;
            config.contexts.insert(name.to_string(), context);
            // The first context becomes the default, except on a node. There, the user would lose the role of a local
            // user, which is `admin` for root.
            let is_node = ctx.settings.environment.local.is_installed;
            if config.current.is_none() && !is_node {
                config.current = Some(name.to_string());
            }
            save(&config_path(path)?, &config)?;
            ctx.print.note(&match config.current {
                Some(_) => format!("context {name} is saved"),
                None => format!(
                    "context {name} is saved. By default, `scrapctl` still uses the node on this machine. To use the context instead: scrapctl context use {name}"
                ),
            });
            Ok(())
        }
        ContextCommand::Rm(args) => {
            let name = find_context_name(&config, args.name.as_str())?;
            config.contexts.remove(&name);
            if config.current.as_deref() == Some(name.as_str()) {
                config.current = None;
                ctx.print.note(
                    "there is no default context now; select one with: scrapctl context use NAME",
                );
            }
            save(&config_path(path)?, &config)
        }
    }
}

/// Creates a context from a connection string, or from new servers for a context that exists.
fn context(config: &ConfigFile, args: &ContextAddArgs) -> Result<Context> {
    let line = match args.servers.as_slice() {
        [only] if only == "-" => {
            let text = std::io::read_to_string(std::io::stdin());
            Some(text.map_err(|source| CommandFailure::unreadable("stdin", source))?)
        }
        [only] if ConnectionString::has_prefix(only) => Some(only.clone()),
        _ => None,
    };
    let Some(line) = line else {
        let texts: Vec<String> =
            args.servers.iter().flat_map(|text| text.split(',')).map(str::to_owned).collect();
        let pass = config.contexts.get(args.name.as_str()).and_then(|it| it.pass.clone());
        return Ok(Context { servers: addresses(&texts)?, pass });
    };
    let pass: ConnectionString = line.parse().map_err(|error: InvalidConnectionString| {
        let hint = "run `scrapctl token create NAME` on a node of the cluster to get one";
        CommandFailure::usage_with_hint(format!("invalid connection string: {error}"), hint)
    })?;
    if pass.token.as_ref().is_some_and(|token| token.role == Role::Join) {
        return Err(CommandFailure::usage_with_hint(
            "this is an invitation for a new node, not for a user",
            "run `scrapd join` with it on the new machine. To get access as a user, run `scrapctl token create NAME` on a node",
        ));
    }
    Ok(Context { servers: addresses(&pass.servers)?, pass: Some(pass.expose_secret()) })
}

fn config_path(path: Option<PathBuf>) -> Result<PathBuf> {
    path.ok_or_else(|| CommandFailure::Local {
        message: "no path for the configuration file: HOME is not set".to_owned(),
        hint: Some("set SCRAP_CONFIG to a file".to_owned()),
    })
}

fn find_context_name(config: &ConfigFile, name: &str) -> Result<String> {
    if config.contexts.contains_key(name) {
        return Ok(name.to_owned());
    }
    let hint = did_you_mean(name, config.contexts.keys().map(String::as_str))
        .unwrap_or_else(|| "list all with: scrapctl context ls".to_owned());
    Err(CommandFailure::Missing { message: format!("there is no context `{name}`"), hint })
}

fn ls(ctx: &Ctx, config: &ConfigFile) -> Result<()> {
    let is_current = |name: &str| config.current.as_deref() == Some(name);
    let shown_all: Vec<ContextRow<'_>> = config
        .contexts
        .iter()
        .map(|(name, context)| {
            let pass = context.pass.as_ref().and_then(|pass| pass.parse().ok());
            let (account, fingerprint) = identity(pass.as_ref());
            let servers = &context.servers;
            ContextRow { name, current: is_current(name), account, fingerprint, servers }
        })
        .collect();
    let grid = |theme: Theme| {
        let rows = shown_all.iter().map(|context| {
            let servers: Vec<String> =
                context.servers.iter().map(|server| without_scheme(server)).collect();
            vec![
                Cell::new(context.name),
                Cell::raw(if context.current { "*" } else { "" }, context.current),
                Cell::optional(context.account.as_ref(), theme),
                Cell::new(servers.join(",")),
            ]
        });
        Grid::new(COLUMNS, rows.collect())
    };
    let nothing =
        "there are no contexts; `scrapctl token create NAME` on a node prints how to add one";
    show::list(ctx, &shown_all, grid, &ListArgs::default(), nothing)
}

fn print_current(ctx: &Ctx, config: Option<&Path>) -> Result<()> {
    let (context, origin) = match &ctx.settings.origin {
        ServerOrigin::Flag => (None, "--server"),
        ServerOrigin::Environment => (None, "the environment"),
        ServerOrigin::Context(name) => (Some(name.as_str()), "the configuration"),
        ServerOrigin::Default => (None, "default: this machine"),
    };
    let servers = &ctx.settings.servers;
    let (account, fingerprint) = identity(ctx.settings.pass.as_ref());
    let used = CurrentContext { context, origin, account, fingerprint, servers, config };
    show::text(ctx, &used, |_| {
        let name = context.unwrap_or("none");
        let list: Vec<String> = servers.iter().map(|server| without_scheme(server)).collect();
        let file = config.map_or("none".to_owned(), |path| path.display().to_string());
        let all = ctx.client.servers();
        let known = all.iter().filter(|it| !servers.contains(it)).map(|it| without_scheme(it));
        let known = known.collect::<Vec<_>>().join(", ");
        let known = if known.is_empty() { "none".to_owned() } else { known };
        format!(
            "context  {name}\nas       {}\nservers  {} (from {origin})\ncached   {known}\ncluster  {}\nfile     {file}\n",
            used.account.as_deref().unwrap_or("local user"),
            if list.is_empty() { "none".to_owned() } else { list.join(", ") },
            used.fingerprint.as_deref().unwrap_or("no fingerprint"),
        )
    })
}
