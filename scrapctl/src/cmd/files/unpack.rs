//! Unpacks a file or folder that a node sends as a tar archive. Its names and links are not trusted.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use scrap_archive::{Destination, unpack_over};
use tokio::sync::mpsc;

use super::{Ctx, Download, temporary_path};
use crate::failure::{CommandFailure, Result};

/// Maximum number of pieces in the queue between the connection and the disk.
const QUEUE: usize = 16;

/// A folder for an incomplete copy, which other users cannot read. Dropping it removes what is still in it.
struct PartialFolder(PathBuf);

impl Drop for PartialFolder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// Unpacks the archive in a response to `target`, which appears only when it is complete.
pub(super) async fn unpack(
    ctx: &Ctx,
    mut download: Download<'_>,
    target: &Path,
    is_folder: bool,
    destination: Destination,
) -> Result<()> {
    let failed = |source| CommandFailure::unwritable(target, source);
    let partial = PartialFolder(temporary_path(target));
    let copy = partial.0.join("copy");
    let created = std::fs::DirBuilder::new().mode(0o700).create(&partial.0);
    let created = created.and_then(|()| std::fs::create_dir(&copy));
    created.map_err(failed)?;
    let folder = copy.clone();
    let (pieces, queue) = mpsc::channel(QUEUE);
    let unpacking = tokio::task::spawn_blocking(move || unpack_pieces(queue, &folder, destination));
    let received = send_pieces(&mut download, pieces).await;
    let unpacked = unpacking.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    received?;
    let (complete, warning) = unpacked.map_err(failed)?;
    let moved =
        if is_folder { move_folder(&complete, target) } else { move_file(&complete, target) };
    moved.map_err(failed)?;
    if let Some(warning) = warning {
        ctx.print.err(&format!("warning: {warning}"));
    }
    Ok(())
}

fn move_file(from: &Path, to: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(from)?.is_file() {
        true => std::fs::rename(from, to),
        false => Err(io::Error::other("the archive does not contain a file")),
    }
}

/// Moves a folder to another one. Ordinary users can do this only with a folder that they can write, and some systems
/// forbid to write `/root`.
fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    let about = std::fs::symlink_metadata(from)?;
    if !about.is_dir() {
        return Err(io::Error::other("the archive does not begin with a folder"));
    }
    if about.permissions().mode() & 0o200 != 0 {
        return std::fs::rename(from, to);
    }
    let mut writable = about.permissions();
    writable.set_mode(writable.mode() | 0o200);
    std::fs::set_permissions(from, writable)?;
    std::fs::rename(from, to)?;
    std::fs::set_permissions(to, about.permissions())
}

/// Passes the content of a response on. Ends early if the archive cannot be unpacked.
async fn send_pieces(download: &mut Download<'_>, pieces: mpsc::Sender<Vec<u8>>) -> Result<()> {
    while let Some(bytes) = download.next_piece().await? {
        if pieces.send(bytes.to_vec()).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Unpacks an archive with one file or folder, or with the content of a folder. Returns the path of the copy, and a
/// warning if it lacks attributes.
fn unpack_pieces(
    queue: mpsc::Receiver<Vec<u8>>,
    folder: &Path,
    destination: Destination,
) -> io::Result<(PathBuf, Option<String>)> {
    let mut input = Pieces { queue, piece: Cursor::default() };
    let copied = unpack_over(&mut input, File::open(folder)?, destination, &|_| None)?;
    // The node reports after the end of the archive that files are missing in it, so the response is read to its end.
    io::copy(&mut input, &mut io::sink())?;
    match copied.first.unwrap_or_default().iter().next() {
        None => Ok((folder.to_owned(), copied.warning)),
        Some(top) if std::fs::read_dir(folder)?.count() == 1 => {
            Ok((folder.join(top), copied.warning))
        }
        Some(_) => Err(io::Error::other("the archive contains more than one folder")),
    }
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
        let (top, _) = unpack_pieces(queue, folder.path(), Destination::Client).unwrap();
        assert_eq!(top, folder.path().join("site"));
        assert!(sending.join().unwrap(), "an error at the end would be ignored");
    }

    #[test]
    fn no_folder_of_an_archive_is_left_out() {
        for (names, expected) in [
            ([".", "./data", "./etc"], Some("")),
            (["site", "site/data", "site/etc"], Some("site")),
            (["site", "site/data", "etc"], None),
        ] {
            let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            let mut archive = tar::Builder::new(Vec::new());
            names.iter().for_each(|name| archive.append_dir(name, source.path()).unwrap());
            let (pieces, queue) = mpsc::channel(1);
            pieces.blocking_send(archive.into_inner().unwrap()).unwrap();
            drop(pieces);
            let top =
                unpack_pieces(queue, target.path(), Destination::Client).ok().map(|(top, _)| top);
            assert_eq!(top, expected.map(|name| target.path().join(name)), "{names:?}");
        }
    }
}
