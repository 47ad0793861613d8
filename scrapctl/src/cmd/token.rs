//! Implements the `token` commands and `node add`. Both create a secret that is shown only once.

use std::collections::BTreeSet;

use scrap_schema::access::{Invited, Role};
use scrap_schema::api::{GrainView, TokenBody, TokenMade};
use scrap_schema::id::Name;
use scrap_schema::node::NodeRole;
use scrap_schema::spec::Labels;
use scrap_wire::{ConnectionString, InvalidConnectionString};

use super::names::TOKEN;
use super::{Ctx, show};
use crate::cli::{ListArgs, NodeAddArgs, TokenCommand, TokenCreateArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;
use crate::render::tokens;

/// Runs a `token` command.
pub(crate) async fn run(ctx: &Ctx, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create(args) => create(ctx, args).await,
        TokenCommand::Ls(list) => ls(ctx, &list).await,
        TokenCommand::Revoke { token } => revoke(ctx, &token).await,
    }
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nothing = "there are no tokens; make one with `scrapctl token create NAME`";
    show::read_list(ctx, ApiCall::get(&["tokens"]), tokens::grid, list, nothing).await
}

async fn revoke(ctx: &Ctx, token: &Name) -> Result<()> {
    ctx.send_about(TOKEN, token, &ApiCall::delete(&["tokens", token.as_str()], None)).await?;
    ctx.print.note(&format!("token {token} is revoked"));
    Ok(())
}

/// Parses the connection string in a response.
pub(crate) fn parse_connection_string(text: &str) -> Result<ConnectionString> {
    let strange = |error| format!("invalid connection string in the response: {error}");
    text.parse().map_err(|error: InvalidConnectionString| CommandFailure::local(strange(error)))
}

async fn create(ctx: &Ctx, args: TokenCreateArgs) -> Result<()> {
    let TokenCreateArgs { name, role, owner, grains, expires } = args;
    let mut grains: Labels = grains.into_iter().collect();
    let role = match owner {
        Some(owner) => {
            grains.insert("owner".to_owned(), owner);
            Role::Owner
        }
        None => role,
    };
    let body = TokenBody { name, role, grains, node: None, expires: Some(expires) };
    let created: TokenMade = ctx.client.post(&["tokens"], &body).await?;
    warn_of_unknown_owner(ctx, &body.grains).await;
    if !ctx.is_for_people() {
        return show::text(ctx, &created, |_| String::new());
    }
    let pass = parse_connection_string(&created.pass)?;
    let until = ctx.clock().format_time(created.token.until);
    ctx.print.note(&format!(
        "token {} ({}) is created and valid until {until}. It is shown only once. On the machine that needs it, run:\n",
        created.token.name, created.token.role
    ));
    ctx.print.out(&format!("echo {} | scrapctl context add {} -\n", created.pass, pass.cluster))?;
    ctx.print.note(&format!(
        "\nprograms send it in this header: Authorization: Bearer {}",
        created.bearer
    ));
    Ok(())
}

/// Prints a warning if no grain has the owner among these labels, which is usually a typo.
pub(super) async fn warn_of_unknown_owner(ctx: &Ctx, labels: &Labels) {
    let Some(owner) = labels.get("owner") else { return };
    // If the request fails, the token or the link was still created.
    let Ok(grains) = ctx.client.get::<Vec<GrainView>>(&["grains"]).await else { return };
    let owners = grains.iter().filter_map(|it| it.metadata.labels.get("owner"));
    let owners: BTreeSet<&str> = owners.map(String::as_str).collect();
    if owners.contains(owner.as_str()) {
        return;
    }
    let known = Vec::from_iter(owners).join(", ");
    let known = if known.is_empty() { known } else { format!("; known owners: {known}") };
    ctx.print.note(&format!(
        "warning: no grain has the label owner={}{}\n  hint: check the spelling, or add the label: scrapctl edit grain NAME",
        clean(owner),
        clean(&known)
    ));
}

/// The file in which `install.sh` records from where it has installed SCRAP.
const APT_SOURCE: &str = "/etc/apt/sources.list.d/scrap.sources";

/// Returns the command that installs SCRAP from the address in this source of apt, followed by `&&`.
fn install_command(sources: &str, role: NodeRole) -> Option<String> {
    let url =
        sources.lines().find_map(|line| line.strip_prefix("URIs:"))?.trim().strip_suffix("/apt")?;
    // Any other character could mean something to a shell, and `@` follows a password.
    let is_plain = url.chars().all(|it| it.is_ascii_alphanumeric() || ":/._-".contains(it));
    let options = if role == NodeRole::Witness { " --minimal" } else { "" };
    (is_plain && url.starts_with("http"))
        .then(|| format!("wget -qO- {url}/install.sh | sh -s {url}{options} && "))
}

/// Creates an invitation and prints the command for the new machine.
pub(crate) async fn invite(ctx: &Ctx, args: NodeAddArgs) -> Result<()> {
    let NodeAddArgs { name, role, worker, expires } = args;
    let number = uuid::Uuid::now_v7().simple().to_string();
    let called = format!("join-{}", number.get(20..).unwrap_or(&number));
    let body = TokenBody {
        name: called.parse().map_err(|error| CommandFailure::local(format!("{error}")))?,
        role: Role::Join,
        grains: Default::default(),
        node: Some(Invited { role, name: name.clone(), worker }),
        expires: Some(expires),
    };
    let created: TokenMade = ctx.client.post(&["tokens"], &body).await?;
    if !ctx.is_for_people() {
        return show::text(ctx, &created, |_| String::new());
    }
    let machine = name.map_or_else(|| "the new machine".to_owned(), |name| name.to_string());
    ctx.print.note(&format!(
        "run this command as root on {machine} within {}. It works once:\n",
        expires.rounded()
    ));
    // Scripts append options to the command, and start the daemon in their own way.
    let (install, options) = match ctx.settings.environment.stdout_tty {
        true => {
            let sources = std::fs::read_to_string(APT_SOURCE).unwrap_or_default();
            (install_command(&sources, role).unwrap_or_default(), " --ask --start")
        }
        false => (String::new(), ""),
    };
    ctx.print.out(&format!("{install}echo {} | scrapd join -{options}\n", created.pass))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitation_installs_from_the_source_of_this_machine() {
        let command =
            |uri: &str| install_command(&format!("Types: deb\nURIs: {uri}\n"), NodeRole::Data);
        let expected = "wget -qO- http://nas:81/s/install.sh | sh -s http://nas:81/s && ";
        assert_eq!(command("http://nas:81/s/apt").as_deref(), Some(expected));
        for uri in ["http://nas/$(reboot)/apt", "https://ana:secret@nas/apt", "file:/srv/apt", ""] {
            assert_eq!(command(uri), None, "{uri}");
        }
    }
}
