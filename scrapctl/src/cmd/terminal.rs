//! Connects the local terminal to a terminal inside a grain. Input and output are passed on unchanged. Always restores
//! the settings of the local terminal.

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use scrap_schema::api::{Window, terminal};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::Ctx;
use super::exec::print_output;
use crate::client::call::ApiCall;
use crate::client::upload;
use crate::failure::Result;

/// Maximum number of frames in the queue.
const QUEUE: usize = 64;
/// Maximum number of bytes that are read from the keyboard at once.
const PIECE: usize = 4 << 10;
/// Ctrl-D, which ends the input.
const END_OF_INPUT: u8 = 4;
/// Ctrl-], which detaches from a console, because a console does not end by itself.
const DETACH: u8 = 0x1d;

/// Returns the size of the local terminal.
pub(crate) fn window() -> Window {
    match tcgetwinsize(rustix::stdio::stdout()) {
        Ok(size) if size.ws_row > 0 && size.ws_col > 0 => {
            Window { rows: size.ws_row, columns: size.ws_col }
        }
        Ok(_) | Err(_) => Window::default(),
    }
}

/// The local terminal in raw mode. Restores the previous settings when dropped.
struct RawMode(Termios);

impl RawMode {
    /// Switches to raw mode. Returns `None` if this is not possible.
    fn enter() -> Option<Self> {
        let before = tcgetattr(rustix::stdio::stdin()).ok()?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Ignored: the error cannot be reported anywhere.
        let _ = tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Runs an interactive session and returns the exit status of the program. If `leaves` is set, Ctrl-] ends the session.
pub(crate) async fn run_interactive(
    ctx: &Ctx,
    call: ApiCall,
    first: Vec<u8>,
    leaves: bool,
) -> Result<u8> {
    let (frames, queue) = mpsc::channel(QUEUE);
    let call = call.streamed(upload::queue(first, queue)).send_at_most_once();
    let response = ctx.client.open(&call).await?;
    if leaves {
        ctx.print.note("Ctrl-] detaches from the console");
    }
    let raw = if ctx.settings.environment.stdin_tty { RawMode::enter() } else { None };
    let typing = send_input(frames, leaves, ctx.settings.environment.stdin_tty);
    let status = tokio::select! {
        status = print_output(ctx, response) => status,
        () = typing => Ok(0),
    };
    drop(raw);
    status
}

/// Sends the input and the size of the window. Returns when the user detaches.
async fn send_input(
    frames: mpsc::Sender<std::io::Result<Vec<u8>>>,
    leaves: bool,
    is_terminal: bool,
) {
    let mut stdin = tokio::io::stdin();
    let mut piece = vec![0; PIECE];
    let mut resized = signal(SignalKind::window_change()).ok();
    loop {
        let resize = async {
            match &mut resized {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        let next = tokio::select! {
            read = stdin.read(&mut piece) => match read.map(|length| piece.get(..length)) {
                Ok(Some([])) | Ok(None) | Err(_) => break,
                Ok(Some(typed)) if leaves && typed.contains(&DETACH) => return,
                Ok(Some(typed)) => terminal::encode_frame(terminal::INPUT, typed),
            },
            _ = resize => {
                let Window { rows, columns } = window();
                let size = [rows.to_be_bytes(), columns.to_be_bytes()].concat();
                terminal::encode_frame(terminal::RESIZE, &size)
            }
        };
        if frames.send(Ok(next)).await.is_err() {
            break;
        }
    }
    // If stdin is a file, its end is the end of the input. If it is a terminal, it was closed, and the session ends.
    let last = match is_terminal {
        true => terminal::encode_frame(terminal::END, &[]),
        false => terminal::encode_frame(terminal::INPUT, &[END_OF_INPUT]),
    };
    drop(frames.send(Ok(last)).await);
    // Keep the queue open: closing it would end the request.
    std::future::pending::<()>().await;
    drop(frames);
}
