//! Reads single files and folders of backups, for users. Never changes a grain.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scrap_host::storage::file_tree::{FolderEntry, FoundFile};
use scrap_schema::backup::BackupError;
use scrap_schema::id::Name;
use tokio::sync::{mpsc, oneshot};

use super::access::{OpenTarget, local_error};
use crate::local::LocalNode;

/// Maximum number of bytes that are sent at once, and of such pieces in the queue of a download.
const QUEUE: (usize, usize) = (64 << 10, 8);
/// How long a download waits for its client. Meanwhile no job can use a ZFS target.
const CLIENT_LIMIT: Duration = Duration::from_secs(600);

/// A path in a backup.
#[derive(Debug, Clone)]
pub struct BackupPath {
    /// The target.
    pub target: Name,
    /// Name of the backup on the target.
    pub location: String,
    /// Whether it is the backup of a container.
    pub is_container: bool,
    /// The path as the grain sees it.
    pub path: String,
}

/// Why a path in a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The backup does not contain it, or it leads to something that cannot be read.
    #[error(transparent)]
    Path(io::Error),
    /// The target cannot be read.
    #[error(transparent)]
    Target(#[from] BackupError),
}

fn flatten<T>(
    open: &OpenTarget,
    read: scrap_host::backup::Result<io::Result<T>>,
) -> Result<T, FilesError> {
    read.map_err(|error| open.explain(error))?.map_err(FilesError::Path)
}

/// Lists a folder by name, at most `limit` entries. Also returns whether there are more.
///
/// # Errors
/// Returns an error if there is no such folder, or if the target cannot be read.
pub async fn list(
    local: Arc<LocalNode>,
    wanted: BackupPath,
    limit: usize,
) -> Result<(Vec<FolderEntry>, bool), FilesError> {
    // In its own task, so that the target is also closed if the client disconnects.
    let listing = tokio::spawn(async move {
        let open = OpenTarget::open(&local, &wanted.target, false).await?;
        let path = (wanted.path.as_str(), wanted.is_container);
        let listed = flatten(&open, open.target.list_folder(&wanted.location, path, limit).await);
        open.close(Ok(())).await?;
        listed
    });
    listing.await.map_err(local_error)?
}

/// A file or a folder that is being read.
pub struct Download {
    /// The permission bits of a file. `None`: it is a folder.
    pub mode: Option<u32>,
    /// The content. The last piece is empty. If it is missing, the content is incomplete.
    pub pieces: mpsc::Receiver<io::Result<Bytes>>,
}

/// What a download contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The content of a file, or a folder as a tar archive.
    Plain,
    /// A file or a folder as a tar archive.
    Archive,
    /// A tar archive with a symbolic link instead of its target.
    Link,
}

/// Reads a path.
///
/// # Errors
/// Returns an error if there is no such path, or if the target cannot be read.
pub async fn download(
    local: Arc<LocalNode>,
    wanted: BackupPath,
    form: Form,
) -> Result<Download, FilesError> {
    let (begun, download) = oneshot::channel();
    tokio::spawn(async move {
        let open = match OpenTarget::open(&local, &wanted.target, false).await {
            Ok(open) => open,
            Err(error) => return drop(begun.send(Err(error.into()))),
        };
        send(&local, &open, &wanted, form, begun).await;
        if let Err(error) = open.close(Ok(())).await {
            tracing::warn!(%error, "cannot close a backup target");
        }
    });
    download.await.map_err(local_error)?
}

async fn send(
    local: &LocalNode,
    open: &OpenTarget,
    wanted: &BackupPath,
    form: Form,
    mut begun: oneshot::Sender<Result<Download, FilesError>>,
) {
    let path = (wanted.path.as_str(), wanted.is_container);
    let (datasets, location) = (&local.host.datasets, &wanted.location);
    let find = async {
        match form {
            Form::Link => open.target.find_link(datasets, location, path).await,
            Form::Plain | Form::Archive => open.target.find(datasets, location, path).await,
        }
    };
    let found = tokio::select! {
        found = find => found,
        () = begun.closed() => return,
    };
    let (found, files) = match flatten(open, found) {
        Ok(found) => found,
        Err(error) => return drop(begun.send(Err(error))),
    };
    stream(found, form != Form::Plain, begun).await;
    if let Err(error) = files.remove().await {
        tracing::warn!(%error, "cannot remove the files of a backup");
    }
}

async fn stream(
    found: FoundFile,
    as_archive: bool,
    begun: oneshot::Sender<Result<Download, FilesError>>,
) {
    let (queue, pieces) = mpsc::channel(QUEUE.1);
    let mode = (!found.is_folder()).then(|| found.mode());
    // These sends fail only if the client has disconnected.
    drop(begun.send(Ok(Download { mode, pieces })));
    let mut out = Pieces { queue: queue.clone(), runtime: tokio::runtime::Handle::current() };
    let write = move || found.write(as_archive, &mut out);
    let written =
        tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
    drop(queue.send_timeout(written.map(|()| Bytes::new()), CLIENT_LIMIT).await);
}

/// Writer to the queue of a download.
struct Pieces {
    queue: mpsc::Sender<io::Result<Bytes>>,
    runtime: tokio::runtime::Handle,
}

impl io::Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes.get(..QUEUE.0).unwrap_or(bytes));
        let length = piece.len();
        if length > 0 {
            let sent = self
                .runtime
                .block_on(async { self.queue.send_timeout(Ok(piece), CLIENT_LIMIT).await });
            sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
