//! Provides request bodies from files, directories and terminals. A body is created for each attempt and read while it
//! is sent.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use futures_util::stream::{self, Stream, StreamExt as _, try_unfold, unfold};
use scrap_archive::{IdMap, Packer, Packing};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, mpsc, oneshot};

/// Maximum number of bytes that are sent at once.
const PIECE: usize = 256 << 10;
/// Maximum number of bytes of stdin that are sent at once.
const STDIN_PIECE: usize = 16 << 10;
/// Maximum number of pieces in the queue.
const QUEUE: usize = 4;

/// Creates a new body for each attempt.
#[derive(Clone)]
pub(crate) struct BodySource(Arc<dyn Fn() -> reqwest::Body + Send + Sync>);

impl std::fmt::Debug for BodySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BodySource")
    }
}

impl BodySource {
    pub(super) fn new(make: impl Fn() -> reqwest::Body + Send + Sync + 'static) -> Self {
        Self(Arc::new(make))
    }

    pub(super) fn body(&self) -> reqwest::Body {
        (self.0)()
    }
}

/// Returns a source of the unchanged content of a file.
pub(crate) fn file(path: PathBuf, sent: Arc<AtomicU64>) -> BodySource {
    BodySource::new(move || {
        let is_used_up = !path.is_file() && sent.load(Ordering::Relaxed) > 0;
        if !is_used_up {
            sent.store(0, Ordering::Relaxed);
        }
        let state = (None::<tokio::fs::File>, path.clone(), sent.clone());
        let pieces = try_unfold(state, move |(file, path, sent)| async move {
            let mut file = match file {
                Some(file) => file,
                None if is_used_up => {
                    return Err(std::io::Error::other("a pipe cannot be sent again"));
                }
                None => tokio::fs::File::open(&path).await?,
            };
            let mut piece = vec![0; PIECE];
            let length = file.read(&mut piece).await?;
            piece.truncate(length);
            sent.fetch_add(length as u64, Ordering::Relaxed);
            Ok::<_, std::io::Error>((length > 0).then_some((piece, (Some(file), path, sent))))
        });
        reqwest::Body::wrap_stream(pieces)
    })
}

/// The form of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Packed {
    /// A whole system, with its owners and modes.
    System,
    /// Only the content of the directory. All files belong to root, because the users of this machine are unknown in a
    /// grain.
    Content,
    /// The directory and its content, with their owners.
    Exact,
}

/// Returns a source that packs a directory as a tar archive while it is sent.
pub(crate) fn folder(path: PathBuf, packed: Packed, sent: Arc<AtomicU64>) -> BodySource {
    written(sent, move |out| pack(&path, packed, out))
}

/// Returns a source of what a function writes on a thread of its own.
pub(crate) fn written(
    sent: Arc<AtomicU64>,
    write: impl Fn(Pipe) -> std::io::Result<()> + Send + Sync + 'static,
) -> BodySource {
    let write = Arc::new(write);
    BodySource::new(move || {
        sent.store(0, Ordering::Relaxed);
        let (pieces, queue) = mpsc::channel(QUEUE);
        let (write, sent) = (write.clone(), sent.clone());
        std::thread::spawn(move || {
            let pipe = Pipe { pieces: pieces.clone(), sent };
            if let Err(error) = write(pipe) {
                // Ignored: if the request has ended, no one needs the error.
                drop(pieces.blocking_send(Err(error)));
            }
        });
        reqwest::Body::wrap_stream(received(queue))
    })
}

/// Returns a source of these bytes, followed by the pieces from a queue. All attempts share the queue, so only one of
/// them may send its body.
pub(crate) fn queue(first: Vec<u8>, queue: mpsc::Receiver<std::io::Result<Vec<u8>>>) -> BodySource {
    let queue = Arc::new(Mutex::new(queue));
    BodySource::new(move || {
        let pieces = unfold(queue.clone(), |queue| async move {
            let piece = queue.lock().await.recv().await?;
            Some((piece, queue))
        });
        body_of(first.clone(), pieces)
    })
}

/// Returns a source of the body of a response. All attempts share the response, so only one of them may send its body.
pub(crate) fn response_once(response: reqwest::Response) -> BodySource {
    let response = Arc::new(Mutex::new(response));
    BodySource::new(move || {
        let pieces = unfold(response.clone(), |response| async move {
            let piece = response.lock().await.chunk().await.transpose()?;
            Some((piece, response))
        });
        reqwest::Body::wrap_stream(pieces)
    })
}

/// Pieces of a body that are created while it is sent.
type Pieces = mpsc::Receiver<std::io::Result<Vec<u8>>>;

/// The second part of a body. It is sent only after a node has accepted the request, so a rejected attempt loses none
/// of it.
#[derive(Clone, Default)]
pub(crate) struct HeldInput(Arc<std::sync::Mutex<Option<oneshot::Sender<Pieces>>>>);

impl HeldInput {
    /// Sends these pieces in the last attempt, which a node has accepted.
    pub(crate) fn release(&self, pieces: Pieces) {
        let accepted = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(accepted) = accepted {
            // Ignored: if the request has ended, its input is not needed.
            drop(accepted.send(pieces));
        }
    }
}

/// Returns a source of these bytes, followed by input that the caller releases when a node has accepted the request.
pub(crate) fn held(first: Vec<u8>) -> (BodySource, HeldInput) {
    let input = HeldInput::default();
    let latest = input.clone();
    let source = BodySource::new(move || {
        let (accepted, held) = oneshot::channel();
        // This also ends the body of the previous attempt.
        *latest.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(accepted);
        body_of(first.clone(), stream::once(held).flat_map(stream::iter).flat_map(received))
    });
    (source, input)
}

/// Begins to read stdin, and returns its content.
pub(crate) fn stdin() -> Pieces {
    let (pieces, queue) = mpsc::channel(QUEUE);
    tokio::spawn(async move {
        let mut stdin = tokio::io::stdin();
        loop {
            let mut piece = vec![0; STDIN_PIECE];
            let read = match stdin.read(&mut piece).await {
                Ok(0) => return,
                Ok(length) => {
                    piece.truncate(length);
                    Ok(piece)
                }
                Err(error) => Err(error),
            };
            let has_failed = read.is_err();
            if pieces.send(read).await.is_err() || has_failed {
                return;
            }
        }
    });
    queue
}

/// Returns a source of stdin for a request that a node answers only after the whole body. Stdin can be read only once,
/// so a second attempt fails instead of sending the rest.
pub(crate) fn stdin_once() -> BodySource {
    let is_read = Arc::new(AtomicBool::new(false));
    BodySource::new(move || {
        let pieces = unfold((is_read.clone(), None::<Pieces>), |(is_read, pieces)| async move {
            let mut pieces = match pieces {
                Some(pieces) => pieces,
                None if !is_read.swap(true, Ordering::Relaxed) => stdin(),
                None => {
                    let why = "an earlier attempt has already read stdin; run the command again";
                    return Some((Err(std::io::Error::other(why)), (is_read, None)));
                }
            };
            let piece = pieces.recv().await?;
            Some((piece, (is_read, Some(pieces))))
        });
        reqwest::Body::wrap_stream(pieces)
    })
}

/// Returns a body of these bytes, followed by a stream.
fn body_of(
    first: Vec<u8>,
    rest: impl Stream<Item = std::io::Result<Vec<u8>>> + Send + 'static,
) -> reqwest::Body {
    let first = (!first.is_empty()).then_some(Ok::<_, std::io::Error>(first));
    reqwest::Body::wrap_stream(stream::iter(first).chain(rest))
}

fn received(mut pieces: Pieces) -> impl Stream<Item = std::io::Result<Vec<u8>>> {
    stream::poll_fn(move |context| pieces.poll_recv(context))
}

/// Writer that puts pieces into a queue.
pub(crate) struct Pipe {
    pieces: mpsc::Sender<std::io::Result<Vec<u8>>>,
    sent: Arc<AtomicU64>,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let piece = bytes.get(..bytes.len().min(PIECE)).unwrap_or_default().to_vec();
        let length = piece.len();
        let gone = |_| std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        self.pieces.blocking_send(Ok(piece)).map_err(gone)?;
        self.sent.fetch_add(length as u64, Ordering::Relaxed);
        Ok(length)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn pack(folder: &Path, packed: Packed, pipe: Pipe) -> std::io::Result<()> {
    let ids: Option<IdMap<'_>> = match packed {
        Packed::System => {
            let mut archive = tar::Builder::new(std::io::BufWriter::with_capacity(PIECE, pipe));
            archive.follow_symlinks(false);
            archive.mode(tar::HeaderMode::Complete);
            add(&mut archive, folder, Path::new("."))?;
            return archive.into_inner()?.flush();
        }
        Packed::Content => None,
        Packed::Exact => Some(&Some),
    };
    let (mut archive, folder) =
        (Packer::new(pipe, ids, Packing::Live), std::fs::File::open(folder)?);
    if packed == Packed::Exact {
        archive.add_file(&folder, Path::new("."))?;
    }
    archive.add_content(&folder, Path::new(""))?;
    archive.finish()
}

/// Returns the names in a directory, sorted, so that equal directories give equal archives.
fn names(folder: &Path) -> std::io::Result<Vec<OsString>> {
    let names = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.file_name()));
    let mut names: Vec<OsString> = names.collect::<Result<_, _>>()?;
    names.sort();
    Ok(names)
}

/// Adds a directory with its content. Skips sockets, which do not work without the process that created them.
fn add<W: Write>(
    archive: &mut tar::Builder<W>,
    folder: &Path,
    inside: &Path,
) -> std::io::Result<()> {
    use std::os::unix::fs::FileTypeExt as _;
    archive.append_dir(inside, folder)?;
    for name in names(folder)? {
        let (path, inside) = (folder.join(&name), inside.join(&name));
        let kind = std::fs::symlink_metadata(&path)?.file_type();
        let named = |error: std::io::Error| {
            std::io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        };
        if kind.is_dir() {
            add(archive, &path, &inside).map_err(named)?;
        } else if !kind.is_socket() {
            archive.append_path_with_name(&path, &inside).map_err(named)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Packs a directory. Returns the names, the link targets and the modes in the archive.
    fn packed(folder: &Path, packed: Packed) -> Vec<(String, Option<String>, u32)> {
        let (pieces, mut queue) = mpsc::channel(64);
        pack(folder, packed, Pipe { pieces, sent: Arc::default() }).unwrap();
        let mut bytes = Vec::new();
        while let Some(piece) = queue.blocking_recv() {
            bytes.extend(piece.unwrap());
        }
        let mut archive = tar::Archive::new(bytes.as_slice());
        let entries = archive.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            let link = entry.link_name().unwrap().map(|link| link.display().to_string());
            let name = entry.path().unwrap().display().to_string();
            (name.trim_end_matches('/').to_owned(), link, entry.header().mode().unwrap())
        });
        entries.collect()
    }

    #[test]
    fn upload_packs_whole_folder_without_following_links() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/hostname"), "web\n").unwrap();
        let setuid = std::fs::Permissions::from_mode(0o4750);
        std::fs::set_permissions(dir.path().join("etc/hostname"), setuid).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("etc/link")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
        let whole = [".", "etc", "etc/hostname", "etc/link"];
        for (form, expected, mode) in
            [(Packed::System, &whole[..], 0o4750), (Packed::Content, &whole[1..], 0o750)]
        {
            let entries = packed(dir.path(), form);
            let names: Vec<&str> = entries.iter().map(|(name, ..)| name.as_str()).collect();
            assert_eq!(names, expected);
            let [.., file, link] = entries.as_slice() else { panic!("{entries:?}") };
            assert_eq!(link.1.as_deref(), Some("/etc/passwd"));
            assert_eq!(file.2 & 0o7777, mode);
        }
    }
}
