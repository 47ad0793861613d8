//! Terminals inside grains: `/v1/grains/{name}/console`, and `exec` with a terminal or another user. Input and output
//! consist of frames.
//!
//! **Invariant:** no shell of the machine is involved. A terminal session ends with its connection, and the program
//! ends when its session is dropped.

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use scrap_host::runtime::{ExecChild, Runtime, RuntimeCause, RuntimeError, Terminal};
use scrap_schema::api::{ConsoleBody, ExecEnd, Window, terminal};
use scrap_schema::problem::Code;
use scrap_schema::strict::strict_json;
use tokio::io::AsyncWriteExt;

use super::exec_stream::{
    PAYLOAD, STDOUT, StreamedProgram, first_line, frames_response, read, running,
};
use crate::api::access::authorization;
use crate::api::request::error::{ApiError, ApiResult, NO_PROGRAM, NO_USER, from_runtime};
use crate::api::request::input::{Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::server::owner_proxy::{RoutedResult, route_to_program};
use crate::api::server::stream_guard::StreamGuard;
use crate::logging::chain;

/// Opens the console of a grain's system.
#[utoipa::path(post, path = "/v1/grains/{name}/console", tag = "grains",
    request_body(content = ConsoleBody, description = "One line of JSON; frames follow it: kind (1 byte: 1 input, 2 rows and columns of the window in 2 bytes each, 3 end of input), length (4 bytes, big endian), payload"),
    responses((status = 200, description = "Frames: kind (1 byte: 1 output, 3 end), length (4 bytes, big endian), payload. The payload of the end is an ExecEnd as JSON",
        content((ExecEnd = "application/octet-stream")))))]
pub(crate) async fn console(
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
    let ConsoleBody { window } =
        if line.is_empty() { ConsoleBody::default() } else { strict_json(&line)? };
    api.audit(&who, &format!("console of grain {name}"));
    let started = api.daemon.host.runtime.console(grain, window).await;
    Ok(attach(&name, started, (rest, input), closing)?)
}

/// Returns a response that streams a session, or the reason why the runtime could not start it.
pub(crate) fn attach(
    name: &str,
    started: Result<ExecChild, RuntimeError>,
    (rest, input): (Bytes, BodyDataStream),
    closing: StreamGuard,
) -> ApiResult {
    let ExecChild { child, terminal } = started.map_err(|error| session_error(&error, name))?;
    tracing::info!(grain = name, "session started");
    let Some(terminal) = terminal else {
        return Ok(running(child, rest, input, closing));
    };
    let session = TerminalSession {
        program: StreamedProgram::new(child, closing),
        terminal: Some(terminal),
        typed: InputFrames { rest: rest.to_vec(), input },
        out: vec![0; PAYLOAD],
    };
    Ok(frames_response(Body::from_stream(unfold(session, |mut session| async move {
        let frame = session.frame().await?;
        Some((Ok::<_, std::convert::Infallible>(frame), session))
    }))))
}

/// Input from the client.
#[derive(Debug, PartialEq, Eq)]
enum TerminalInput {
    Input(Vec<u8>),
    Resize(Window),
    End,
}

/// Reads the frames that the client sends.
struct InputFrames {
    rest: Vec<u8>,
    input: BodyDataStream,
}

impl InputFrames {
    /// Returns the next input. It can be cancelled and called again without losing data.
    async fn next(&mut self) -> TerminalInput {
        loop {
            match first(&self.rest) {
                Ok(Some((deed, length))) => {
                    self.rest.drain(..length);
                    return deed;
                }
                Ok(None) => match self.input.next().await {
                    Some(Ok(piece)) => self.rest.extend_from_slice(&piece),
                    // The client has disconnected, which ends the session.
                    Some(Err(_)) | None => return TerminalInput::End,
                },
                Err(()) => return TerminalInput::End,
            }
        }
    }
}

/// Returns the first complete frame and its length. Fails if the data are not a valid frame.
fn first(bytes: &[u8]) -> Result<Option<(TerminalInput, usize)>, ()> {
    let Some((head, rest)) = bytes.split_first_chunk::<5>() else { return Ok(None) };
    let [kind, length @ ..] = *head;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > terminal::PAYLOAD_MAX {
        return Err(());
    }
    let Some(payload) = rest.get(..length) else { return Ok(None) };
    let input = match (kind, payload) {
        (terminal::INPUT, typed) => TerminalInput::Input(typed.to_vec()),
        (terminal::RESIZE, [r0, r1, c0, c1]) => TerminalInput::Resize(Window {
            rows: u16::from_be_bytes([*r0, *r1]),
            columns: u16::from_be_bytes([*c0, *c1]),
        }),
        (terminal::END, []) => TerminalInput::End,
        (_, _) => return Err(()),
    };
    Ok(Some((input, length.saturating_add(5))))
}

/// A program with a terminal.
struct TerminalSession {
    program: StreamedProgram,
    terminal: Option<Terminal>,
    typed: InputFrames,
    out: Vec<u8>,
}

impl TerminalSession {
    /// Returns the next frame, or `None` after the last one.
    async fn frame(&mut self) -> Option<Bytes> {
        while self.program.awaits_frame() {
            let (reads, exited) = (self.terminal.is_some(), self.program.has_exited());
            if !reads && exited {
                self.program.finish();
                break;
            }
            tokio::select! {
                read = read(&mut self.terminal, &mut self.out), if reads => match read {
                    Ok(read @ 1..) => self.program.push(STDOUT, self.out.get(..read)),
                    // A terminal returns an error after its other side was closed.
                    Ok(_) | Err(_) => self.terminal = None,
                },
                input = self.typed.next(), if !exited => self.handle_input(input).await,
                drained = self.program.wait_for_exit(true) => if drained {
                    self.terminal = None;
                },
            }
        }
        self.program.next_frame()
    }

    async fn handle_input(&mut self, input: TerminalInput) {
        match (input, &mut self.terminal) {
            // A program that accepts no more input has ended or will end soon.
            (TerminalInput::Input(typed), Some(it)) => drop(it.write_all(&typed).await),
            (TerminalInput::Resize(window), Some(it)) => drop(it.resize(window)),
            (TerminalInput::Input(_) | TerminalInput::Resize(_), None) => (),
            (TerminalInput::End, _) => {
                self.program.end(None, Some("the client has ended the session".to_owned()));
            }
        }
    }
}

/// Returns the error for a session that cannot be opened.
fn session_error(error: &RuntimeError, name: &str) -> ApiError {
    match &error.cause {
        RuntimeCause::NotRunning | RuntimeCause::NotReady { .. } => from_runtime(error, name),
        RuntimeCause::Program { program, source } => {
            let why = chain(source);
            let detail = format!("the program `{program}` of grain `{name}` cannot be run: {why}");
            ApiError::new(Code::BadRequest, detail).hint(NO_PROGRAM)
        }
        RuntimeCause::NoUser { user, why } => {
            let detail = format!("grain `{name}` has no user {user:?}: {why}");
            ApiError::new(Code::BadRequest, detail).hint(NO_USER)
        }
        RuntimeCause::NotPossible { what, hint } => {
            let detail = format!("grain `{name}` does not support this: {what}");
            ApiError::new(Code::Unsupported, detail).hint(hint.replace("GRAIN", name))
        }
        RuntimeCause::Stale { .. } | RuntimeCause::StillAlive { .. } | RuntimeCause::Io { .. } => {
            ApiError::internal(format!("cannot open a session in grain `{name}`: {}", chain(error)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_whole_and_strictly() {
        let input = [&[1, 0, 0, 0, 2][..], b"ls", &[9]].concat();
        assert_eq!(first(&input), Ok(Some((TerminalInput::Input(b"ls".to_vec()), 7))));
        assert_eq!(first(&input[..6]), Ok(None));
        let window = Window { rows: 50, columns: 300 };
        assert_eq!(
            first(&[2, 0, 0, 0, 4, 0, 50, 1, 44]),
            Ok(Some((TerminalInput::Resize(window), 9)))
        );
        assert_eq!(first(&[2, 0, 0, 0, 1, 0]), Err(()));
        assert_eq!(first(&[3, 0, 0, 0, 0]), Ok(Some((TerminalInput::End, 5))));
        assert_eq!(first(&[4, 0, 0, 0, 0]), Err(()));
        assert_eq!(first(&[1, 255, 255, 255, 255]), Err(()));
    }
}
