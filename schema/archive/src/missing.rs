//! Unpacks only the files that a folder lacks. Never changes an existing entry, not even its attributes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::attributes::modified;
use crate::read::{Item, Kind, read_entries};
use crate::target::{Existing, Target};
use crate::{ArchiveError, ArchiveLimits, Destination, cannot_write, look, names, open_folder};

/// The folders of a Maildir with mails, in the order in which a mail passes them.
const MAIL_FOLDERS: [&str; 2] = ["new", "cur"];
/// Separates the unique name of a mail from its flags.
const MAIL_FLAGS: &[u8] = b":2,";

/// The result for an entry of the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is created.
    Copied,
    /// It is a folder, and is created.
    CopiedFolder,
    /// The folder has it already: with the same time, or as the same mail with other flags.
    Present,
    /// The folder has something else in its place.
    Different,
}

/// Unpacks the entries that a folder of a grain lacks, and calls `report` for each entry. With `dry_run`, writes
/// nothing. Returns a warning if attributes are lost.
///
/// # Errors
/// Returns an error if the archive is invalid, or if the file system fails. The files that were unpacked before the
/// error are complete, and stay.
pub fn unpack_missing(
    input: impl Read,
    folder: &File,
    dry_run: bool,
    mut report: impl FnMut(&Path, Outcome),
) -> Result<Option<String>, ArchiveError> {
    let root = folder.try_clone().map_err(cannot_write(Path::new("")))?;
    let mut target = Target::new(root, Destination::Grain, Existing::Keep);
    let (mut mailbox, mut created) = (Mailbox::default(), BTreeMap::<_, PathBuf>::new());
    read_entries(input, ArchiveLimits::NONE, |mut item, data| {
        let path = item.path.clone();
        let mut outcome = compare(folder, &item, &mut mailbox).map_err(cannot_write(&path))?;
        if !dry_run && [Outcome::Copied, Outcome::CopiedFolder].contains(&outcome) {
            let same_file = item.same_file.take();
            // A mail server can have moved the first name already.
            let first = same_file.as_ref().and_then(|file| created.get(file));
            if let Some(first) = first.filter(|it| matches!(find(folder, it), Ok(Some(_)))) {
                item.kind = Kind::Link(first.clone());
            }
            match target.write(item, data)? {
                true => created.extend(same_file.map(|file| (file, path.clone()))),
                false => outcome = Outcome::Different,
            }
        }
        report(&path, outcome);
        Ok(())
    })?;
    target.finish()
}

/// Returns what has to happen to an entry.
fn compare(root: &File, item: &Item, mailbox: &mut Mailbox) -> io::Result<Outcome> {
    let is_folder = matches!(item.kind, Kind::Folder);
    Ok(match find(root, &item.path) {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Outcome::Different,
        Err(error) => return Err(error),
        Ok(Some(about)) if about.is_dir() != is_folder => Outcome::Different,
        Ok(Some(about)) if is_folder || modified(&about) == item.attributes.modified => {
            Outcome::Present
        }
        Ok(Some(_)) => Outcome::Different,
        Ok(None) if is_folder => Outcome::CopiedFolder,
        Ok(None) if mailbox.contains(root, &item.path)? => Outcome::Present,
        Ok(None) => Outcome::Copied,
    })
}

/// Opens a folder without following links. Returns `None` if it is missing.
fn open_below(root: &File, path: &Path) -> io::Result<Option<File>> {
    let mut folder = root.try_clone()?;
    for name in path {
        folder = match open_folder(&folder, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(_) if !look(&folder, name)?.is_dir() => {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            opened => opened?,
        };
    }
    Ok(Some(folder))
}

fn find(root: &File, path: &Path) -> io::Result<Option<Metadata>> {
    let Some(folder) = open_below(root, path.parent().unwrap_or(path))? else { return Ok(None) };
    match look(folder, path.file_name().unwrap_or(OsStr::new("."))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// The Maildir that was read last. A mail server renames a mail when a user reads or marks it.
#[derive(Default)]
struct Mailbox {
    path: Option<PathBuf>,
    mails: BTreeSet<Vec<u8>>,
}

impl Mailbox {
    /// Returns whether a path is a mail that its Maildir has under any name.
    fn contains(&mut self, root: &File, path: &Path) -> io::Result<bool> {
        let folder = path.parent().filter(|it| MAIL_FOLDERS.iter().any(|name| it.ends_with(name)));
        let Some((maildir, name)) = folder.and_then(Path::parent).zip(path.file_name()) else {
            return Ok(false);
        };
        if self.path.as_deref() != Some(maildir) {
            *self = Self { path: Some(maildir.to_owned()), mails: BTreeSet::new() };
            for name in MAIL_FOLDERS {
                match open_below(root, &maildir.join(name)) {
                    Ok(Some(it)) => self.mails.extend(names(it)?.iter().map(|it| unique_name(it))),
                    Err(error) if error.kind() != io::ErrorKind::NotADirectory => {
                        return Err(error);
                    }
                    Ok(None) | Err(_) => (),
                }
            }
        }
        Ok(self.mails.contains(&unique_name(name)))
    }
}

fn unique_name(mail: &OsStr) -> Vec<u8> {
    let name = mail.as_bytes();
    let flags = name.windows(MAIL_FLAGS.len()).position(|part| part == MAIL_FLAGS);
    name.iter().copied().take(flags.unwrap_or(usize::MAX)).collect()
}
