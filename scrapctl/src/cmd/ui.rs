//! Implements `ui`: serves the dashboard on this machine, or prints a link for another device.

mod gateway;

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use scrap_schema::access::Role;
use scrap_schema::api::{LinkBody, LinkView, NodeView, SessionView};
use tokio::net::TcpListener;

use self::gateway::Gateway;
use super::{Ctx, forward, operation, show, token};
use crate::cli::UiArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};

/// Interval in which the addresses of the nodes are read again.
const NODES_EVERY: Duration = Duration::from_secs(60);

/// Runs `ui`.
pub(crate) async fn ui(ctx: &Ctx, args: UiArgs) -> Result<()> {
    if args.link { print_link(ctx, args).await } else { serve(ctx, args).await }
}

async fn print_link(ctx: &Ctx, args: UiArgs) -> Result<()> {
    let role = if args.owner.is_some() { Role::Owner } else { args.role.unwrap_or(Role::Viewer) };
    let grains = args.owner.into_iter().map(|owner| ("owner".to_owned(), owner)).collect();
    let body = LinkBody { role, grains, expires: args.expires, device: args.device };
    let link: LinkView = ctx.client.post(&["session", "links"], &body).await?;
    token::warn_of_unknown_owner(ctx, &body.grains).await;
    if !ctx.is_for_people() {
        return show::text(ctx, &link, |_| String::new());
    }
    if let Ok(code) = QrCode::with_error_correction_level(&link.url, EcLevel::L) {
        // The blocks are the light modules, because most terminals are dark.
        ctx.print
            .note(&code.render().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build());
    }
    ctx.print.out(&link.url)?;
    let until = ctx.clock().format_time(link.valid_until);
    ctx.print
        .note(&format!("this link signs one browser in as {role}, if it is opened by {until}"));
    if !link.has_certificate {
        ctx.print.note("the browser will warn about the certificate, unless the nodes have one in the section [dashboard] of scrapd.toml");
    }
    Ok(())
}

/// Serves browsers until the user presses Ctrl-C.
async fn serve(ctx: &Ctx, args: UiArgs) -> Result<()> {
    let interrupted = operation::wait_for_interrupt();
    check_access(ctx).await?;
    let port = args.port.unwrap_or(0);
    let failure = |error: std::io::Error| CommandFailure::Local {
        message: format!("cannot accept connections on port {port} of this machine: {error}"),
        hint: Some("leave out --port to use any free one".to_owned()),
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failure)?;
    let gateway = Gateway::new(ctx, listener.local_addr().map_err(failure)?.port(), args.files)?;
    let link = gateway.print_new_link()?;
    if !args.no_open {
        open_browser(&link);
    }
    ctx.print.note(
        "this link works once, on this machine. The dashboard is served until you press Ctrl-C. For another machine: scrapctl ui --link --role admin",
    );
    let accept = forward::serve(&listener, |connection| gateway.serve(connection));
    tokio::select! {
        ended = accept => ended.map_err(failure),
        () = follow_nodes(ctx) => Ok(()),
        () = interrupted => Ok(()),
        () = operation::wait_for_deadline(ctx.client.deadline()) => Ok(()),
    }
}

/// Reports a wrong token here, not in the browser.
async fn check_access(ctx: &Ctx) -> Result<()> {
    let session: SessionView = ctx.client.get(&["session"]).await?;
    if session.user.is_none() {
        // The error of this request contains the reason.
        ctx.client.send(&ApiCall::get(&[])).await?;
    }
    Ok(())
}

/// Keeps the addresses of the nodes up to date, so that any of them can take over. Never returns.
async fn follow_nodes(ctx: &Ctx) {
    loop {
        let call = ApiCall::get(&["nodes"]).query("stale", true);
        match ctx.client.send_for_json::<Vec<NodeView>>(&call).await {
            Ok(nodes) => ctx.client.store_node_addresses(&nodes),
            // Each attempt of an owner would be in the audit log.
            Err(CommandFailure::Problem { .. }) => return std::future::pending().await,
            Err(_) => (),
        }
        tokio::time::sleep(NODES_EVERY).await;
    }
}

/// Starts the browser, if this machine has a desktop. The link was printed, so a failure needs no message.
fn open_browser(link: &str) {
    let has_display =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let program = match (cfg!(target_os = "macos"), has_display) {
        (true, _) => "open",
        (false, true) => "xdg-open",
        (false, false) => return,
    };
    let mut command = Command::new(program);
    drop(
        command.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn(),
    );
}
