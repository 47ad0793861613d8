//! `/v1/grains/{name}/exec`: runs a program inside a grain and streams its input and output. The program is never
//! passed to a shell.

use axum::body::Body;
use axum::extract::Request;
use scrap_host::app;
use scrap_host::runtime::{Exec, Runtime, RuntimeCause, RuntimeError};
use scrap_schema::api::{ExecBody, ExecEnd};
use scrap_schema::problem::Code;
use scrap_schema::spec::validate_program;
use scrap_schema::strict::strict_json;

use super::exec_stream::{end_frame, first_line, frames_response, running};
use super::sync::hold_exit;
use super::terminal;
use crate::api::access::authorization;
use crate::api::request::error::{ApiError, from_runtime};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_program};
use crate::api::server::stream_guard::StreamGuard;

/// Exit status if the program does not exist.
const NOT_FOUND: i32 = 127;
/// Exit status if the program cannot be executed.
const NOT_EXECUTABLE: i32 = 126;

/// Runs a program inside a grain.
#[utoipa::path(post, path = "/v1/grains/{name}/exec", tag = "grains",
    request_body(content = ExecBody, description = "One line of JSON. The rest of the body is the input of the program"),
    responses((status = 200, description = "Frames: kind (1 byte: 1 stdout, 2 stderr, 3 end), length (4 bytes, big endian), payload. The payload of the end is an ExecEnd as JSON",
        content((ExecEnd = "application/octet-stream")))))]
pub(crate) async fn exec(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    QueryParams::of(request.uri(), &[])?;
    let (grain, name, request) = route_to_program(&api, &name, request).await?;
    let who = authorization::count_audited_action(&api, &request)?;
    let mut input = request.into_body().into_data_stream();
    let (line, rest) = first_line(&mut input).await?;
    closing.check_access(&name)?;
    let ExecBody { command, env, tty, window, user, service, rescue } = strict_json(&line)?;
    let faults = validate_program(&command, &env);
    if let Some(first) = faults.first() {
        let failure = ApiError::new(Code::BadRequest, first.detail.clone());
        return Err(failure.optional_hint(first.hint.clone()).errors(faults).into());
    }
    // Only the program is recorded, because arguments may be secrets.
    let program = command.first().map_or("nothing", String::as_str);
    api.audit(&who, &format!("run {program} in grain {name}"));
    let is_session = tty || user.is_some();
    let tty = tty.then(|| window.unwrap_or_default());
    let mut order = Exec { grain, command, env, tty, user };
    if api.read(|cluster| cluster.grains.get(&grain).is_some_and(|it| it.spec.app().is_some())) {
        order =
            in_service(order, if rescue { "rescue" } else { "exec" }, service.unwrap_or_default());
    } else if service.is_some() {
        let detail = format!("grain `{name}` is no application");
        return Err(ApiError::new(Code::BadRequest, detail).hint("leave out the service").into());
    }
    let started = api.daemon.host.runtime.exec(order).await;
    if is_session {
        let response = terminal::attach(&name, started, (rest, input), closing)?;
        return Ok(hold_exit(api, grain, response));
    }
    let body = match started {
        Ok(started) => {
            tracing::info!(grain = name, "exec started");
            return Ok(hold_exit(api, grain, running(started.child, rest, input, closing)));
        }
        // Return the exit status that a shell would return, so that clients need no special case.
        Err(RuntimeError { cause: RuntimeCause::Program { program, source }, .. }) => {
            let (status, why) = match source.kind() {
                std::io::ErrorKind::NotFound => (NOT_FOUND, "does not exist".to_owned()),
                _ => (NOT_EXECUTABLE, format!("cannot be executed: {source}")),
            };
            let error = format!("the program `{program}` of grain `{name}` {why}");
            Body::from(end_frame(Some(status), Some(error)))
        }
        Err(error) => return Err(from_runtime(&error, &name).into()),
    };
    Ok(frames_response(body))
}

/// Returns the order that lets the supervisor of an application run a program in one of its services.
fn in_service(order: Exec, verb: &str, service: String) -> Exec {
    let mut command = [app::PROGRAM, "service", verb].map(str::to_owned).to_vec();
    command.extend(order.user.into_iter().flat_map(|user| ["--user".to_owned(), user]));
    // The values stay in the environment, because all users of the node can read arguments.
    command.extend(order.env.keys().flat_map(|name| ["--env".to_owned(), name.clone()]));
    command.extend([service, "--".to_owned()].into_iter().chain(order.command));
    Exec { command, user: None, ..order }
}
