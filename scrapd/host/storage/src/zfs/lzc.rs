//! Calls OpenZFS through its library libzfs_core: atomic snapshots of several datasets, streams through file
//! descriptors, and errors that are numbers instead of texts. The programs do what the library has no call for.
//!
//! `list` and `calls` contain the `unsafe` code, each block with its reason. This module makes no decisions. Every call
//! blocks, a stream for hours, so each runs on a thread of its own, and the number of threads is limited. A stream ends
//! when the other end of its pipe is closed, so dropping its future leaves no thread behind.

mod calls;
mod error;
mod list;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::pipe::{PipeFlags, pipe_with};
use tokio::net::unix::pipe;
use tokio::sync::{Semaphore, oneshot};

use calls::LibzfsCore;
pub use error::{LzcError, LzcErrorCode, Result};
pub use list::NvlistValue;
pub use token::ResumeToken;

/// Maximum number of short calls at once.
const CALLS_MAX: usize = 8;
/// Maximum number of streams at once, in each direction. They wait for other machines, but never for each other.
const STREAMS_MAX: usize = 64;
/// Size of a stream's pipe.
const PIPE_BYTES: usize = 1 << 20;

/// The open library. Every error contains the rejected name and the reason.
#[derive(Debug, Clone)]
pub struct Lzc {
    library: Arc<LibzfsCore>,
    calls: Arc<Semaphore>,
    sends: Arc<Semaphore>,
    receives: Arc<Semaphore>,
}

/// A stream to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    /// `pool/dataset@snapshot`.
    pub snapshot: String,
    /// Snapshot or bookmark at which it begins; `None` for a full stream.
    pub from: Option<String>,
    /// Format of its blocks.
    pub flags: LzcSendFlags,
    /// Object and offset of a [`ResumeToken`], to resume a stream there.
    pub at: Option<(u64, u64)>,
}

/// Format of the blocks in a stream. The receiver must support it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LzcSendFlags {
    /// Keeps blocks of more than 128 KiB whole.
    pub large: bool,
    /// Keeps compressed blocks compressed.
    pub compressed: bool,
    /// Keeps tiny blocks embedded in their pointers.
    pub embedded: bool,
    /// Keeps encrypted blocks encrypted.
    pub raw: bool,
}

/// A stream to receive. Never overwrites the target's own data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReceiveRequest {
    /// Snapshot that it creates, `pool/dataset@snapshot`.
    pub snapshot: String,
    /// Snapshot that the target is a clone of, if it is one.
    pub origin: Option<String>,
    /// Keeps the received part if the stream is interrupted, so that it can be resumed by its token.
    pub resumable: bool,
    /// Whether the stream has encrypted blocks.
    pub raw: bool,
    /// Properties to set on the target, such as `readonly` with the number 1.
    pub properties: Vec<(String, NvlistValue)>,
}

/// Result of a running stream.
#[derive(Debug)]
pub struct StreamCompletion(oneshot::Receiver<Result<()>>);

impl StreamCompletion {
    /// Waits for the result. It arrives soon after the pipe was closed.
    pub async fn end(self) -> Result<()> {
        wait_for_result(self.0).await
    }
}

impl Lzc {
    /// Returns true if the kernel supports the library.
    pub fn available() -> bool {
        LibzfsCore::open().is_some()
    }

    /// Opens the library; `None` if the kernel does not support it.
    pub fn open() -> Option<Self> {
        let turns = |count| Arc::new(Semaphore::new(count));
        LibzfsCore::open().map(|library| Self {
            library: Arc::new(library),
            calls: turns(CALLS_MAX),
            sends: turns(STREAMS_MAX),
            receives: turns(STREAMS_MAX),
        })
    }

    /// Returns true if there is a dataset or snapshot with this name, and false if it cannot be read.
    pub async fn exists(&self, name: String) -> Result<bool> {
        self.call(move |library| library.exists(&name)).await
    }

    /// Creates snapshots of datasets of one pool at one moment: all of them or none. Sets the properties on each of
    /// them.
    pub async fn snapshot(
        &self,
        names: Vec<String>,
        properties: Vec<(String, NvlistValue)>,
    ) -> Result<()> {
        self.call(move |library| library.snapshot(&names, &properties)).await
    }

    /// Destroys snapshots of one pool: all of them or none. Ignores missing ones.
    pub async fn destroy_snapshots(&self, names: Vec<String>) -> Result<()> {
        self.call(move |library| library.destroy_snapshots(&names)).await
    }

    /// Creates bookmarks from pairs of a bookmark and its snapshot: all of them or none.
    pub async fn bookmark(&self, pairs: Vec<(String, String)>) -> Result<()> {
        self.call(move |library| library.bookmark(&pairs)).await
    }

    /// Destroys bookmarks of one pool: all of them or none. Ignores missing ones.
    pub async fn destroy_bookmarks(&self, names: Vec<String>) -> Result<()> {
        self.call(move |library| library.destroy_bookmarks(&names)).await
    }

    /// Holds snapshots of one pool, from pairs of a snapshot and a tag: all of them or none.
    pub async fn hold(&self, pairs: Vec<(String, String)>) -> Result<()> {
        self.call(move |library| library.hold(&pairs)).await
    }

    /// Releases tags of snapshots of one pool: all of them or none.
    pub async fn release(&self, pairs: Vec<(String, String)>) -> Result<()> {
        self.call(move |library| library.release(&pairs)).await
    }

    /// Returns the tags of a snapshot and when each was set, in seconds since 1970.
    pub async fn holds(&self, snapshot: String) -> Result<BTreeMap<String, u64>> {
        self.call(move |library| library.holds(&snapshot)).await
    }

    /// Estimates the length of a stream in bytes. For a resumed stream, returns the length of the whole.
    pub async fn estimate(&self, outgoing: Outgoing) -> Result<u64> {
        self.call(move |library| library.send_space(&outgoing)).await
    }

    /// Parses the token that an interrupted receive has left.
    pub async fn token(&self, text: String) -> Result<ResumeToken> {
        self.call(move |_| ResumeToken::parse(&text)).await
    }

    /// Starts to send a stream, which the caller reads from the pipe. Dropping the pipe before its end stops the
    /// stream.
    pub async fn send(&self, outgoing: Outgoing) -> Result<(pipe::Receiver, StreamCompletion)> {
        let work = "send";
        let (reader, writer) = open_pipe(work, &outgoing.snapshot)?;
        let reader = pipe::Receiver::from_owned_fd(reader);
        let reader = reader.map_err(|error| LzcError::system(work, &outgoing.snapshot, &error))?;
        let library = Arc::clone(&self.library);
        let sent = start_on_thread(&self.sends, move || library.send(&outgoing, &writer)).await?;
        Ok((reader, StreamCompletion(sent)))
    }

    /// Starts to receive a stream, which the caller writes into the pipe. Only the [`StreamCompletion`] shows whether
    /// it is complete. Dropping the pipe before that stops the stream. If it is resumable, the received part stays for
    /// its token.
    ///
    /// The kernel reads no further than the end of the stream or the first error. If the pipe breaks, the
    /// [`StreamCompletion`] contains the reason.
    pub async fn receive(
        &self,
        request: ReceiveRequest,
    ) -> Result<(pipe::Sender, StreamCompletion)> {
        let work = "receive";
        let (reader, writer) = open_pipe(work, &request.snapshot)?;
        let writer = pipe::Sender::from_owned_fd(writer);
        let writer = writer.map_err(|error| LzcError::system(work, &request.snapshot, &error))?;
        let library = Arc::clone(&self.library);
        let received =
            start_on_thread(&self.receives, move || library.receive(&request, &reader)).await?;
        Ok((writer, StreamCompletion(received)))
    }

    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LibzfsCore) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let library = Arc::clone(&self.library);
        wait_for_result(start_on_thread(&self.calls, move || work(&library)).await?).await
    }
}

/// Runs blocking work on a thread of its own once a permit is free. The permit is released with the end of the work,
/// even if the caller stops waiting.
async fn start_on_thread<T: Send + 'static>(
    turns: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<oneshot::Receiver<Result<T>>> {
    let (done, result) = oneshot::channel();
    let turn = Arc::clone(turns).acquire_owned().await;
    let thread = std::thread::Builder::new().name("lzc".to_owned()).spawn(move || {
        // The caller may have stopped waiting.
        let _ignored = done.send(work());
        drop(turn);
    });
    thread.map_err(|error| LzcError::system("start a thread for", "libzfs_core", &error))?;
    Ok(result)
}

/// Waits for the result of a thread. A thread that ends without one has a bug.
async fn wait_for_result<T>(result: oneshot::Receiver<Result<T>>) -> Result<T> {
    let lost = |_| LzcError::new("call", "libzfs_core", LzcErrorCode::Lost);
    result.await.map_err(lost)?
}

/// Creates a pipe whose ends both block.
fn open_pipe(work: &'static str, on: &str) -> Result<(OwnedFd, OwnedFd)> {
    let pipe = pipe_with(PipeFlags::CLOEXEC);
    let (reader, writer) = pipe.map_err(|error| LzcError::system(work, on, &error.into()))?;
    // A larger pipe is faster.
    scrap_host_os::sys::files::enlarge_pipe(&writer, PIPE_BYTES);
    Ok((reader, writer))
}
