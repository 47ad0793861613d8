//! Implements `login`, `logout` and `context share`, for users that the identity provider of the cluster authenticates.

use std::time::Duration;

use scrap_schema::api::{LoginBody, LoginCompletion, LoginStarted, LoginView, TokenMade, is_login};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_wire::ConnectionString;

use super::operation::has_passed;
use super::token::parse_connection_string;
use super::{Ctx, show};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::settings::ServerOrigin;
use crate::settings::config::{ConfigFile, load, save};

/// How long a node waits for the user to approve the login before it responds that this has not happened yet.
const ANSWER: Duration = Duration::from_secs(60);

/// Returns the context that stores the login, its connection string, and the name of the current login.
fn context(ctx: &Ctx) -> Result<(String, ConnectionString, Option<Name>)> {
    let pass = ctx.settings.pass.clone();
    let (ServerOrigin::Context(name), Some(pass)) = (&ctx.settings.origin, pass) else {
        return Err(CommandFailure::usage_with_hint(
            "no context with a connection string is selected",
            "on a machine with access to the cluster, `scrapctl context share` prints the commands to \
             run here. On a node of the cluster, no login is needed",
        ));
    };
    match &pass.token {
        Some(token) if !is_login(&token.name) => Err(CommandFailure::usage_with_hint(
            format!("context {name} uses the token {}, not a login", token.name),
            format!(
                "to log in, add another context. To remove this one: `scrapctl context rm {name}`. To revoke its token, as admin: scrapctl token revoke {}",
                token.name
            ),
        )),
        token => {
            let token = token.as_ref().map(|token| token.name.clone());
            Ok((name.clone(), pass, token))
        }
    }
}

/// Stores a connection string in a context. Does not change the servers of the context.
fn store_connection_string(ctx: &Ctx, name: &str, pass: &ConnectionString) -> Result<()> {
    let Some(path) = &ctx.settings.environment.config else {
        return Err(CommandFailure::local("no path for the configuration file: HOME is not set"));
    };
    let mut config: ConfigFile = load(Some(path))?;
    let Some(context) = config.contexts.get_mut(name) else {
        return Err(CommandFailure::local(format!("context {name} was removed meanwhile")));
    };
    context.pass = Some(pass.expose_secret());
    save(path, &config)
}

/// Ends a login on every node. It is not an error if the login has expired.
async fn end_login(ctx: &Ctx, token: &Name) -> Result<()> {
    match ctx.client.send(&ApiCall::delete(&["login", token.as_str()], None)).await {
        Err(failure) if failure.has_code(Code::Unauthenticated) => Ok(()),
        answer => answer.map(drop),
    }
}

/// Logs in.
pub(crate) async fn login(ctx: &Ctx) -> Result<()> {
    let (name, _, before) = context(ctx)?;
    let begin = ApiCall::post(&["login"]).json(&LoginBody::default()).with_node_limit(ANSWER / 2);
    let LoginStarted { url, code, ask } = ctx.client.send_for_json(&begin).await?;
    let code =
        code.map_or_else(String::new, |code| format!(", and check that it shows the code {code}"));
    ctx.print.err(&format!("open this page on any device{code}:\n\n  {url}\n"));
    let created = wait_for_approval(ctx, LoginCompletion { ask, code: None, state: None }).await;
    let created = created.map_err(|failure| match failure {
        CommandFailure::Unreachable { .. } if has_passed(ctx.client.deadline()) => {
            CommandFailure::timeout("the login was not approved within the time limit")
        }
        other => other,
    })?;
    store_connection_string(ctx, &name, &parse_connection_string(&created.pass)?)?;
    if let Some(before) = before {
        // End the previous login: a later `logout` ends only the new one.
        if let Err(failure) = end_login(ctx, &before).await {
            ctx.print.note(&format!(
                "the previous login {before} stays valid until it expires: {failure}"
            ));
        }
    }
    if !ctx.is_for_people() {
        return show::text(ctx, &created.token, |_| String::new());
    }
    let until = ctx.clock().format_time(created.token.until);
    let whose = created
        .token
        .grains
        .get("owner")
        .map_or_else(String::new, |it| format!(" for the grains of {it}"));
    ctx.print.note(&format!("logged in as {}{whose}, until {until}", created.token.role));
    Ok(())
}

async fn wait_for_approval(ctx: &Ctx, shown: LoginCompletion) -> Result<TokenMade> {
    const STILL_PENDING: u16 = 202;
    loop {
        // Any node can continue the login. There is never a second token, because the provider accepts its code only
        // once.
        let call = ApiCall::post(&["login", "token"]).json(&shown).with_total_limit(ANSWER * 2);
        let reply = ctx.client.send(&call.with_node_limit(ANSWER)).await?;
        if reply.status != STILL_PENDING {
            return reply.json();
        }
    }
}

/// Logs out.
pub(crate) async fn logout(ctx: &Ctx) -> Result<()> {
    let (name, mut pass, token) = context(ctx)?;
    let Some(token) = token else {
        ctx.print.note(&format!("context {name} has no login"));
        return Ok(());
    };
    end_login(ctx, &token).await?;
    pass.token = None;
    store_connection_string(ctx, &name, &pass)?;
    ctx.print.note(&format!("logged out of {name}"));
    Ok(())
}

/// Prints the line with which other users can add this cluster.
pub(crate) async fn share(ctx: &Ctx) -> Result<()> {
    let view: LoginView = ctx.read(ApiCall::get(&["login"])).await?;
    if !ctx.is_for_people() {
        return show::text(ctx, &view, |_| String::new());
    }
    let cluster = parse_connection_string(&view.pass)?.cluster;
    ctx.print.note(&format!(
        "these commands contain no secret, and work for all users of {}:\n",
        view.issuer
    ));
    ctx.print.out(&format!(
        "echo {} | scrapctl context add {cluster} -\nscrapctl --context {cluster} login\n",
        view.pass
    ))
}
