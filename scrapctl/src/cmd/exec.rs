//! Implements `exec`, `shell` and `console`: run a program inside a grain with our stdin, stdout and stderr or a
//! terminal, and return its exit status.

use std::time::Duration;

use scrap_schema::api::{ConsoleBody, ExecBody, ExecEnd, GrainState, GrainView};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use tokio::time::Instant;

use super::Ctx;
use super::names::GRAIN;
use super::terminal;
use crate::cli::{ExecArgs, GrainArgs, ShellArgs};
use crate::client::call::ApiCall;
use crate::client::frames::{ExecFrame, ExecFrameParser};
use crate::client::{REQUEST_LIMIT, upload};
use crate::failure::{CommandFailure, Result};

/// Exit status if `scrapctl` or the cluster failed, not the program. The same as that of `docker run`.
const FAILED: u8 = 125;
/// Exit status if the program cannot be run.
const NOT_RUN: u8 = 126;
/// Pause between two attempts to start a program while the grain does not run.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs a program inside a grain.
pub(crate) async fn exec(ctx: &Ctx, args: ExecArgs) -> Result<()> {
    let result = match run_when_ready(ctx, &args).await {
        Err(failure) => Err(super::upgrade::name_outdated_nodes(ctx, failure).await),
        ended => ended,
    };
    exit_with(ctx, result)
}

/// Runs a program. If the grain does not run, tries again for the time of `--wait`, but never if the program may have
/// been started.
async fn run_when_ready(ctx: &Ctx, args: &ExecArgs) -> Result<u8> {
    let wait = args.wait.map_or(Duration::ZERO, |wait| Duration::from_millis(wait.ms()));
    let until = Instant::now() + wait;
    let until = ctx.client.deadline().map_or(until, |deadline| deadline.min(until));
    loop {
        let failure = match run(ctx, args).await {
            Err(failure) if was_not_started(&failure) => failure,
            result => return result,
        };
        if Instant::now() + PAUSE > until || is_stopped(ctx, &args.grain.grain).await {
            return Err(failure);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns whether a program was certainly not started because the grain does not run, or because no node answers.
fn was_not_started(failure: &CommandFailure) -> bool {
    match failure {
        CommandFailure::Problem { problem, repeated, .. } => {
            problem.code == Code::NotRunning && !repeated
        }
        CommandFailure::Unreachable { sent, .. } => !sent,
        _ => false,
    }
}

/// Returns whether the grain stays stopped until a user starts it.
async fn is_stopped(ctx: &Ctx, grain: &Name) -> bool {
    let read = ctx.client.get::<GrainView>(&["grains", grain.as_str()]).await;
    read.is_ok_and(|grain| matches!(grain.status.state, GrainState::Stopped | GrainState::Trashed))
}

/// Opens a shell inside a grain.
pub(crate) async fn shell(ctx: &Ctx, args: ShellArgs) -> Result<()> {
    let command = match args.command.is_empty() {
        true => vec!["/bin/sh".to_owned(), "-l".to_owned()],
        false => args.command,
    };
    let tty = ctx.settings.environment.stdin_tty;
    let (grain, user, service) = (args.grain, args.user, args.service);
    let args = ExecArgs {
        grain,
        tty,
        no_tty: !tty,
        user,
        service,
        env: Vec::new(),
        wait: None,
        rescue: false,
        command,
    };
    exec(ctx, args).await
}

/// Attaches to the console of a grain.
pub(crate) async fn console(ctx: &Ctx, args: GrainArgs) -> Result<()> {
    if !ctx.settings.environment.stdin_tty {
        return Err(CommandFailure::usage(
            "a console needs a terminal, but stdin is not a terminal",
        ));
    }
    let body = ConsoleBody { window: terminal::window() };
    let call = exec_call(&args.grain, "console");
    let sat = terminal::run_interactive(ctx, call, request_line(&body), true).await;
    let result = ctx.with_name_hint(sat, &[(GRAIN, &args.grain)]).await;
    exit_with(ctx, result)
}

/// Converts the result to an exit status. Our own failures get 125 or 126, because the usual exit statuses of
/// `scrapctl` could be mistaken for those of the program.
fn exit_with(ctx: &Ctx, result: Result<u8>) -> Result<()> {
    match result {
        Ok(0) => Ok(()),
        Ok(status) => Err(CommandFailure::Status(status)),
        Err(failure @ (CommandFailure::Status(_) | CommandFailure::Stdout(_))) => Err(failure),
        Err(failure) => {
            ctx.print_failure(&failure);
            let status = if failure.has_code(Code::BadRequest) { NOT_RUN } else { FAILED };
            Err(CommandFailure::Status(status))
        }
    }
}

/// Returns the first line of the request body.
fn request_line(body: &impl serde::Serialize) -> Vec<u8> {
    // Cannot fail: the bodies are our own types, and their keys are text.
    let mut line = serde_json::to_vec(body).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Creates a request that is sent only once, because a repetition could start the program twice.
pub(super) fn exec_call(grain: &Name, verb: &str) -> ApiCall {
    let accept = "application/octet-stream";
    ApiCall::post(&["grains", grain.as_str(), verb]).header("accept", accept).send_at_most_once()
}

async fn run(ctx: &Ctx, args: &ExecArgs) -> Result<u8> {
    let name = &args.grain.grain;
    let environment = &ctx.settings.environment;
    let terminals = environment.stdin_tty && environment.stdout_tty;
    let body = ExecBody {
        command: args.command.clone(),
        env: args.env.iter().cloned().collect(),
        user: args.user.clone(),
        service: args.service.clone(),
        rescue: args.rescue,
        ..ExecBody::default()
    };
    // While a grain stops, its node answers only when it has stopped.
    let limit = args.wait.map_or(REQUEST_LIMIT, |wait| Duration::from_millis(wait.ms()));
    let limit = limit.max(REQUEST_LIMIT);
    let call = || exec_call(name, "exec").with_total_limit(limit).send_at_most_once();
    if args.tty || (terminals && !args.no_tty) {
        let window = Some(terminal::window());
        let body = ExecBody { tty: true, window, ..body.clone() };
        match terminal::run_interactive(ctx, call(), request_line(&body), false).await {
            // The user did not request a terminal, so run the program without one.
            Err(failure)
                if failure.has_code(Code::Unsupported) && !args.tty && body.user.is_none() => {}
            other => return ctx.with_name_hint(other, &[(GRAIN, name)]).await,
        }
    }
    let (source, input) = upload::held(request_line(&body));
    let opened = ctx.client.open(&call().streamed(source)).await;
    let response = ctx.with_name_hint(opened, &[(GRAIN, name)]).await?;
    input.release(upload::stdin());
    print_output(ctx, response).await
}

/// Prints the output of a program until it ends. Returns its exit status.
pub(super) async fn print_output(ctx: &Ctx, mut response: reqwest::Response) -> Result<u8> {
    let mut parser = ExecFrameParser::default();
    let invalid = |error| CommandFailure::local(format!("invalid response from the node: {error}"));
    while let Some(chunk) = response.chunk().await.map_err(connection_lost)? {
        for frame in parser.push(&chunk).map_err(invalid)? {
            match frame {
                ExecFrame::Stdout(bytes) => ctx.print.out_bytes(&bytes)?,
                ExecFrame::Stderr(bytes) => ctx.print.err_bytes(&bytes),
                ExecFrame::End(end) => return Ok(status(ctx, &end)),
            }
        }
    }
    Err(CommandFailure::local("the connection was closed before the program ended"))
}

/// Returns the failure for a response of a program that breaks off.
pub(super) fn connection_lost(error: reqwest::Error) -> CommandFailure {
    let outcome = crate::client::retry::describe(&error);
    CommandFailure::local(format!("lost the connection to the program: {outcome}"))
}

fn status(ctx: &Ctx, end: &ExecEnd) -> u8 {
    if let Some(error) = &end.error {
        ctx.print.err(&format!("error: {}", ctx.clock().localize(error)));
    }
    match end.status {
        // Shells see only the low eight bits of an exit status. A larger status must not become 0.
        Some(status) => u8::try_from(status).unwrap_or(u8::MAX),
        None => NOT_RUN,
    }
}
