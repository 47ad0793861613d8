//! Streams between the pool and this process. A stream may take any time, but must make progress: if no byte moves
//! within the time limit of a command, the stream is killed and the error names it. Time that this process or the
//! network spends on a piece does not count.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{ReceiveControl, Result, output};
use crate::datasets::Cause;

/// Maximum number of bytes that are kept of a program's stderr.
const STDERR_MAX: u64 = 64 << 10;
/// Number of bytes that are copied from one stream to another at once.
const PIECE: usize = 128 << 10;
/// Factor for the time limit at the end of a receive. A receive that has all data is silent until the pool has
/// committed it. That takes up to three transaction groups: the one being written, the one that waits, and its own.
/// Each may take as long as a command.
const MAX_TRANSACTION_GROUPS: u32 = 3;
/// Time within which a killed program ends, unless the kernel blocks it.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A running stream. Dropping it kills it.
pub(super) struct ZfsStream {
    /// `None` once the stream has ended.
    engine: Option<Engine>,
    /// The command, for errors.
    program: String,
    input: Option<ChildStdin>,
    output: Option<ChildStdout>,
    limit: Duration,
    /// Time limit for its end, once all data was transferred.
    limit_at_end: Duration,
    /// Kept until the stream has ended, even if it cannot be killed at once.
    registration: Option<watch::Receiver<ReceiveControl>>,
}

/// The program that runs a stream.
struct Engine {
    child: Box<Child>,
    message: tokio::task::JoinHandle<String>,
    root: String,
}

impl Engine {
    /// Waits for the end of the stream and returns its result.
    async fn wait(&mut self, program: &str) -> Result<()> {
        let Self { child, message, root } = self;
        let status = child
            .wait()
            .await
            .map_err(|source| Cause::Io { what: format!("cannot wait for `{program}`"), source })?;
        if status.success() {
            return Ok(());
        }
        let message = message.await.unwrap_or_default();
        tracing::debug!(command = program, %message, "command failed");
        Err(output::parse_error(program, &message, root))
    }

    /// Kills the stream and waits for its end, however long that takes.
    async fn kill(&mut self, program: &str) {
        if let Err(error) = self.child.kill().await {
            tracing::debug!(
                command = program,
                %error,
                "a stream that was stopped returned an error"
            );
        }
    }
}

impl ZfsStream {
    /// Returns the stream of a program that was started with a pipe on one side.
    pub(super) fn from_child(
        mut child: Child,
        program: String,
        root: &str,
        limit: Duration,
    ) -> Self {
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let stderr = child.stderr.take();
        let message = tokio::spawn(async move {
            let mut message = Vec::new();
            if let Some(stderr) = stderr {
                let mut start = stderr.take(STDERR_MAX);
                start.read_to_end(&mut message).await.ok();
                // The program would block on a full pipe.
                tokio::io::copy(&mut start.into_inner(), &mut tokio::io::sink()).await.ok();
            }
            String::from_utf8_lossy(&message).into_owned()
        });
        let engine = Some(Engine { child: Box::new(child), message, root: root.to_owned() });
        let limit_at_end =
            limit.saturating_mul(if input.is_some() { MAX_TRANSACTION_GROUPS } else { 1 });
        Self { engine, program, input, output, limit, limit_at_end, registration: None }
    }

    /// Keeps a receive registered until this stream has ended.
    pub(super) fn set_registration(&mut self, registration: watch::Receiver<ReceiveControl>) {
        self.registration = Some(registration);
    }

    fn stall_error(&self, limit: Duration) -> Cause {
        Cause::Hanging { program: self.program.clone(), seconds: limit.as_secs() }
    }

    /// Reads until the buffer is full or the stream ends. Returns 0 at the end.
    pub(super) async fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            let Some(output) = &mut self.output else { break };
            let Ok(read) = timeout(self.limit, output.read(rest)).await else {
                return Err(self.stall_error(self.limit));
            };
            let read = read
                .map_err(|source| Cause::Io { what: "cannot read a stream".to_owned(), source })?;
            if read == 0 {
                break;
            }
            filled += read;
        }
        Ok(filled)
    }

    /// Writes all bytes. Returns false if the stream accepts no more; [`Self::end`] then returns the reason.
    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<bool> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let Some(input) = &mut self.input else { return Ok(false) };
            match timeout(self.limit, input.write(rest)).await {
                Err(_) => return Err(self.stall_error(self.limit)),
                Ok(Err(_) | Ok(0)) => return Ok(false),
                Ok(Ok(written)) => rest = rest.get(written..).unwrap_or_default(),
            }
        }
        Ok(true)
    }

    /// Closes this side of the stream, waits for its end and returns its result. Kills the stream if it does not end in
    /// time.
    pub(super) async fn end(mut self) -> Result<()> {
        (self.input, self.output) = (None, None);
        let Some(engine) = &mut self.engine else { return Ok(()) };
        if let Ok(ended) = timeout(self.limit_at_end, engine.wait(&self.program)).await {
            self.engine = None;
            return ended;
        }
        self.stop().await;
        Err(self.stall_error(self.limit_at_end))
    }

    /// Kills the stream and waits a limited time for its end. If it cannot be killed, it stays registered.
    pub(super) async fn kill(mut self) {
        self.stop().await;
    }

    async fn stop(&mut self) {
        (self.input, self.output) = (None, None);
        let Some(engine) = &mut self.engine else { return };
        if timeout(KILL_TIMEOUT, engine.kill(&self.program)).await.is_ok() {
            self.engine = None;
        } else {
            tracing::warn!(
                program = self.program,
                "a stream is still running after it was stopped"
            );
        }
    }
}

impl Drop for ZfsStream {
    fn drop(&mut self) {
        (self.input, self.output) = (None, None);
        let registration = self.registration.take();
        // Without a runtime no task can wait for the end. Dropping the engine kills a program, too.
        let (Some(mut engine), Ok(runtime)) = (self.engine.take(), Handle::try_current()) else {
            return;
        };
        let program = std::mem::take(&mut self.program);
        runtime.spawn(async move {
            engine.kill(&program).await;
            drop(registration);
        });
    }
}

/// Copies one stream to another until either of them ends.
pub(super) async fn relay(from: &mut ZfsStream, to: &mut ZfsStream) -> Result<()> {
    let mut piece = vec![0; PIECE];
    loop {
        let read = from.read(&mut piece).await?;
        if read == 0 || !to.write(piece.get(..read).unwrap_or_default()).await? {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests;
