//! Unpacks a folder that a node sends as a tar archive. The grain chose the names and links, so they are not trusted.

use std::ffi::OsString;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use tar::EntryType;
use tokio::sync::mpsc;

use super::{PullError, temporary_path, write_error};

/// Maximum number of pieces in the queue between the connection and the disk.
const QUEUE: usize = 16;

/// A folder for an incomplete copy, which other users cannot read. Dropping it removes what is still in it.
struct PartialFolder(PathBuf);

impl Drop for PartialFolder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Unpacks the archive in a response to a new folder, which appears only when it is complete. `target` must not exist.
pub(super) async fn unpack(mut answer: reqwest::Response, target: &Path) -> Result<(), PullError> {
    let partial = PartialFolder(temporary_path(target));
    let copy = partial.0.join("copy");
    let created = std::fs::DirBuilder::new().mode(0o700).create(&partial.0);
    let created = created.and_then(|()| std::fs::create_dir(&copy));
    created.map_err(|source| write_error(target, source))?;
    let folder = copy.clone();
    let (pieces, queue) = mpsc::channel(QUEUE);
    let unpacking = tokio::task::spawn_blocking(move || unpack_pieces(queue, &folder));
    let received = send_pieces(&mut answer, pieces).await;
    let unpacked = unpacking.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    received?;
    let top = unpacked.map_err(|source| write_error(target, source))?;
    let complete = top.map_or_else(|| copy.clone(), |top| copy.join(top));
    move_folder(&complete, target).map_err(|source| write_error(target, source).into())
}

/// Moves a folder to another one. Ordinary users can do this only with a folder that they can write, and some systems
/// forbid to write `/root`.
fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    let about = std::fs::symlink_metadata(from)?;
    if !about.is_dir() {
        return Err(io::Error::other("the archive does not begin with a folder"));
    }
    let mut writable = about.permissions();
    writable.set_mode(writable.mode() | 0o200);
    std::fs::set_permissions(from, writable)?;
    std::fs::rename(from, to)?;
    std::fs::set_permissions(to, about.permissions())
}

/// Passes the content of a response on. Ends early if the archive cannot be unpacked.
async fn send_pieces(
    answer: &mut reqwest::Response,
    pieces: mpsc::Sender<Vec<u8>>,
) -> Result<(), PullError> {
    let cut = |error| PullError::Cut(crate::client::retry::describe(&error));
    while let Some(bytes) = answer.chunk().await.map_err(cut)? {
        if pieces.send(bytes.to_vec()).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Unpacks an archive with one folder. Returns the name of this folder; `None`: the archive has only its content.
fn unpack_pieces(queue: mpsc::Receiver<Vec<u8>>, folder: &Path) -> io::Result<Option<OsString>> {
    let mut archive = tar::Archive::new(Pieces { queue, piece: Cursor::default() });
    let (mut top, mut folders) = (None, Vec::new());
    let mut root_mode = None;
    for (number, entry) in archive.entries()?.enumerate() {
        let mut entry = entry?;
        let first = first_name(&entry.path()?);
        if number == 0 {
            root_mode = entry.header().mode().ok().filter(|_| first.is_none());
            top = first;
        } else if top.is_some() && first != top {
            return Err(io::Error::other("the archive contains more than one folder"));
        }
        match entry.header().entry_type() {
            // Last, because a folder can forbid to create files in it.
            EntryType::Directory => folders.push(entry),
            EntryType::Fifo | EntryType::Char | EntryType::Block => (),
            // Refuses names that lead out of the folder, also through links in the archive.
            _ => {
                entry.unpack_in(folder)?;
            }
        }
    }
    // The deepest first.
    folders.sort_by(|one, other| other.path_bytes().cmp(&one.path_bytes()));
    for mut entry in folders {
        entry.unpack_in(folder)?;
    }
    // `unpack_in` ignores the entry of the root.
    if let Some(mode) = root_mode {
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode & 0o777))?;
    }
    // The node reports after the end of the archive that files are missing in it, so the response is read to its end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(top)
}

/// Returns the first name in a path. The root of a grain, `.`, has none.
fn first_name(path: &Path) -> Option<OsString> {
    let mut names = path.components().filter(|part| matches!(part, Component::Normal(_)));
    names.next().map(|name| name.as_os_str().to_owned())
}

/// Reads the pieces of a response.
struct Pieces {
    queue: mpsc::Receiver<Vec<u8>>,
    piece: Cursor<Vec<u8>>,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.piece.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            match self.queue.blocking_recv() {
                Some(piece) => self.piece = Cursor::new(piece),
                None => return Ok(0),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_folder_is_moved() {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (folder.path().join("part/root"), folder.path().join("root"));
        std::fs::create_dir_all(&from).unwrap();
        let read_only = std::fs::Permissions::from_mode(0o550);
        std::fs::set_permissions(&from, read_only).unwrap();
        move_folder(&from, &to).unwrap();
        assert_eq!(std::fs::metadata(&to).unwrap().permissions().mode() & 0o777, 0o550);
    }

    #[test]
    fn response_is_read_to_its_end() {
        let folder = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_dir("site", folder.path()).unwrap();
        let archive = archive.into_inner().unwrap();
        let (pieces, queue) = mpsc::channel(1);
        let sending = std::thread::spawn(move || {
            let mut rest = [archive, vec![0; 512], vec![0; 512], vec![0; 512]].into_iter();
            rest.all(|piece| pieces.blocking_send(piece).is_ok())
        });
        let top = unpack_pieces(queue, folder.path()).unwrap();
        assert_eq!(top, Some("site".into()));
        assert!(sending.join().unwrap(), "an error at the end would be ignored");
    }

    #[test]
    fn no_folder_of_an_archive_is_left_out() {
        for (names, expected) in [
            ([".", "./data", "./etc"], Some(None)),
            (["site", "site/data", "site/etc"], Some(Some("site".into()))),
            (["site", "site/data", "etc"], None),
        ] {
            let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let mut archive = tar::Builder::new(Vec::new());
            names.iter().for_each(|name| archive.append_dir(name, source.path()).unwrap());
            let (pieces, queue) = mpsc::channel(1);
            pieces.blocking_send(archive.into_inner().unwrap()).unwrap();
            drop(pieces);
            assert_eq!(unpack_pieces(queue, target.path()).ok(), expected, "{names:?}");
        }
    }
}
