//! Streams the input and output of a program inside a grain. The output consists of frames.

use std::collections::VecDeque;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::unfold;
use futures_util::{FutureExt, StreamExt};
use scrap_schema::api::ExecEnd;
use scrap_schema::api::terminal::encode_frame;
use scrap_schema::problem::Code;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout};

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::server::stream_guard::StreamGuard;

/// Media type of the frames.
const FRAMES: &str = "application/octet-stream";
/// Maximum length of the first line of a request body, in bytes.
const LINE_MAX: usize = 64 << 10;
/// Time limit for the first line.
const LINE_TIME: Duration = Duration::from_secs(30);
/// Maximum payload of an output frame, in bytes.
pub(crate) const PAYLOAD: usize = 32 << 10;
/// The output of a terminal ends when the program has ended and no more output arrives for this long. Other processes
/// may keep the terminal open.
const DRAIN: Duration = Duration::from_millis(500);
pub(crate) const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const END: u8 = 3;

pub(crate) fn frames_response(body: Body) -> Response {
    ([(header::CONTENT_TYPE, FRAMES)], body).into_response()
}

/// Returns a response that streams the output of a program with pipes.
pub(crate) fn running(
    mut child: Child,
    rest: Bytes,
    input: BodyDataStream,
    closing: StreamGuard,
) -> Response {
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let feed = child.stdin.take().map(|stdin| write_input(stdin, rest, input).boxed());
    let piped = PipedProgram { program: StreamedProgram::new(child, closing), out, err, feed };
    frames_response(Body::from_stream(unfold(piped, |mut piped| async move {
        let frame = piped.frame().await?;
        Some((Ok::<_, std::convert::Infallible>(frame), piped))
    })))
}

/// Returns the last frame of a response.
pub(crate) fn end_frame(status: Option<i32>, error: Option<String>) -> Bytes {
    encode_frame(END, &serde_json::to_vec(&ExecEnd { status, error }).unwrap_or_default()).into()
}

/// Returns whether a frame is the last one.
pub(crate) fn is_end_frame(frame: &[u8]) -> bool {
    frame.first() == Some(&END)
}

/// Reads the first line of a body. Also returns the input that arrived together with it.
pub(crate) async fn first_line(input: &mut BodyDataStream) -> ApiResult<(Vec<u8>, Bytes)> {
    let mut line = Vec::new();
    let reading = async {
        while let Some(piece) = input.next().await {
            let piece = piece
                .map_err(|_| ApiError::new(Code::BadRequest, "the request body is incomplete"))?;
            if let Some(end) = piece.iter().position(|byte| *byte == b'\n') {
                line.extend_from_slice(piece.get(..end).unwrap_or_default());
                return Ok((std::mem::take(&mut line), piece.slice(end.saturating_add(1)..)));
            }
            line.extend_from_slice(&piece);
            if line.len() > LINE_MAX {
                let detail = format!("the first line of the body is longer than {LINE_MAX} bytes");
                return Err(ApiError::new(Code::PayloadTooLarge, detail));
            }
        }
        Ok((std::mem::take(&mut line), Bytes::new()))
    };
    tokio::time::timeout(LINE_TIME, reading).await.map_err(|_| {
        let detail =
            format!("the first line of the body did not arrive within {} s", LINE_TIME.as_secs());
        ApiError::slow_request(detail)
    })?
}

/// A running program, and the frames that were not sent yet. If the client disconnects, this is dropped and the program
/// ends.
pub(crate) struct StreamedProgram {
    child: Child,
    exit: Option<std::io::Result<ExitStatus>>,
    frames: VecDeque<Bytes>,
    /// Whether the last frame was added.
    over: bool,
    closing: StreamGuard,
}

impl StreamedProgram {
    pub(crate) fn new(child: Child, closing: StreamGuard) -> Self {
        Self { child, exit: None, frames: VecDeque::new(), over: false, closing }
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.exit.is_some()
    }

    /// Returns whether there is no frame to send yet, but another one will follow.
    pub(crate) fn awaits_frame(&self) -> bool {
        self.frames.is_empty() && !self.over
    }

    /// Removes and returns the next frame. Returns `None` after the last one.
    pub(crate) fn next_frame(&mut self) -> Option<Bytes> {
        self.frames.pop_front()
    }

    /// Adds a frame with output.
    pub(crate) fn push(&mut self, kind: u8, payload: Option<&[u8]>) {
        self.frames.push_back(encode_frame(kind, payload.unwrap_or_default()).into());
    }

    /// Waits until the program exits or the response has to end, and returns `false`. After the exit of a
    /// program with a terminal, waits for [`DRAIN`] and returns `true`: no more output is expected. It can be cancelled
    /// and called again without losing data.
    pub(crate) async fn wait_for_exit(&mut self, has_terminal: bool) -> bool {
        let exited = self.has_exited();
        tokio::select! {
            exit = self.child.wait(), if !exited => self.exit = Some(exit),
            () = tokio::time::sleep(DRAIN), if exited && has_terminal => return true,
            () = self.closing.cancelled() => {
                let why = self.closing.end_reason();
                self.end(None, Some(why));
            }
        }
        false
    }

    /// Adds the last frame, with the exit status of the program.
    pub(crate) fn finish(&mut self) {
        match self.exit.take() {
            Some(Ok(status)) => {
                let signal = status.signal().map(|signal| signal.saturating_add(128));
                self.end(status.code().or(signal), None);
            }
            Some(Err(error)) => {
                self.end(None, Some(format!("cannot read the exit status of the program: {error}")))
            }
            None => (),
        }
    }

    /// Adds the last frame.
    pub(crate) fn end(&mut self, status: Option<i32>, error: Option<String>) {
        self.frames.push_back(end_frame(status, error));
        self.over = true;
    }
}

/// A program with pipes. As with ssh, the response ends when all processes have closed them, because a program in the
/// background would be killed by its next output.
struct PipedProgram {
    program: StreamedProgram,
    out: Option<ChildStdout>,
    err: Option<ChildStderr>,
    feed: Option<BoxFuture<'static, ()>>,
}

impl PipedProgram {
    /// Returns the next frame, or `None` after the last one.
    async fn frame(&mut self) -> Option<Bytes> {
        let (mut out_piece, mut err_piece) = (vec![0; PAYLOAD], vec![0; PAYLOAD]);
        while self.program.awaits_frame() {
            let (out, err) = (self.out.is_some(), self.err.is_some());
            if !out && !err && self.program.has_exited() {
                self.program.finish();
                break;
            }
            tokio::select! {
                read = read(&mut self.out, &mut out_piece), if out => match read {
                    Ok(read @ 1..) => self.program.push(STDOUT, out_piece.get(..read)),
                    Ok(_) | Err(_) => self.out = None,
                },
                read = read(&mut self.err, &mut err_piece), if err => match read {
                    Ok(read @ 1..) => self.program.push(STDERR, err_piece.get(..read)),
                    Ok(_) | Err(_) => self.err = None,
                },
                Some(()) = OptionFuture::from(self.feed.as_mut()) => self.feed = None,
                _ = self.program.wait_for_exit(false) => if self.program.has_exited() {
                    // A program in the background would wait for the end of its input.
                    self.feed = None;
                },
            }
        }
        self.program.next_frame()
    }
}

/// Reads from a pipe or a terminal. Returns 0 at the end of the output.
pub(crate) async fn read<R: tokio::io::AsyncRead + Unpin>(
    pipe: &mut Option<R>,
    piece: &mut [u8],
) -> std::io::Result<usize> {
    match pipe {
        Some(pipe) => pipe.read(piece).await,
        None => Ok(0),
    }
}

/// Writes the client's input to the program and closes the pipe when the input ends. Stops early if the program closes
/// the pipe.
async fn write_input(mut stdin: ChildStdin, rest: Bytes, mut input: BodyDataStream) {
    if stdin.write_all(&rest).await.is_err() {
        return;
    }
    while let Some(Ok(piece)) = input.next().await {
        if stdin.write_all(&piece).await.is_err() || stdin.flush().await.is_err() {
            return;
        }
    }
}
