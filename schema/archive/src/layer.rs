//! Converts what a container has written outside of its volumes. It has three forms:
//!
//! | form | a deleted file is |
//! |---|---|
//! | the upper directory of an overlay | a whiteout: the character device 0:0 |
//! | an archive for [`crate::mirror::unpack_changes`] | a removal |
//! | a layer of an OCI image | an empty file with the prefix `.wh.` |

use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use scrap_schema::spec::app::TEMPORARY_DIRECTORIES;
use tar::{Archive, Builder, Entry, EntryType, Header};

use crate::pack::{append_removal, empty_header};
use crate::pax::{self, Records};
use crate::{Packer, Packing, look, open_folder, walk, xattr};

/// The attribute of a directory that hides the one of the image.
const OPAQUE: &[u8] = b"user.overlay.opaque";

pub(crate) fn is_whiteout(about: &Metadata) -> bool {
    about.file_type().is_char_device() && about.rdev() == 0
}

/// Returns whether an absolute path of a container is in a directory for temporary files.
#[must_use]
pub fn is_temporary(path: &Path) -> bool {
    TEMPORARY_DIRECTORIES.iter().any(|it| path.starts_with(it))
}

/// Packs an upper directory as changes, without its temporary files.
///
/// # Errors
/// Returns the error of the file system or of `out`.
pub fn pack_upper(upper: &File, out: impl Write) -> io::Result<()> {
    let mut archive = Packer::new(out, Some(&Some), Packing::Mirror);
    walk(upper, Path::new(""), |parent, name, path| {
        if is_temporary(&Path::new("/").join(path)) {
            return Ok(None);
        }
        let is_opaque = |folder| xattr::get(folder, OPAQUE).is_ok_and(|value| value == b"y");
        if !look(parent, name)?.is_dir() || is_opaque(open_folder(parent, name)?) {
            archive.add_removal(path)?;
        }
        archive.add_entry(parent, name, path)
    })?;
    archive.finish()
}

/// Writes an archive of changes.
pub struct Changes<W: Write>(Builder<W>);

impl<W: Write> Changes<W> {
    /// Begins an archive.
    pub fn new(out: W) -> Self {
        Self(Builder::new(out))
    }

    /// Adds the removal of a relative path.
    ///
    /// # Errors
    /// Returns the error of the output.
    pub fn remove(&mut self, path: &Path) -> io::Result<()> {
        append_removal(&mut self.0, path)
    }

    /// Adds the first `count` entries of an archive of one file or directory, which is at the relative `path`. Returns
    /// their number.
    ///
    /// # Errors
    /// Returns an error if the archive is damaged, or the error of the output.
    pub fn add(&mut self, path: &Path, archive: impl Read, count: usize) -> io::Result<usize> {
        let rename = |name: &Path| path.iter().chain(name.iter().skip(1)).collect::<PathBuf>();
        let mut added = 0;
        for entry in Archive::new(archive).entries()?.take(count) {
            let mut entry = entry?;
            // The image can have a directory there.
            if added == 0 && !entry.header().entry_type().is_dir() {
                self.remove(path)?;
            }
            let records = attribute_records(&mut entry)?;
            append_renamed(&mut self.0, entry, &records, rename)?;
            added += 1;
        }
        Ok(added)
    }

    /// Ends the archive.
    ///
    /// # Errors
    /// Returns the error of the output.
    pub fn finish(self) -> io::Result<()> {
        self.0.into_inner()?.flush()
    }
}

/// Converts the archive of a service's directory in `/layers` to a layer of an image. Leaves out the empty files for
/// which `is_mount_point` returns true. Returns whether the service has changed a file.
///
/// # Errors
/// Returns an error if the archive is damaged, or the error of `out`.
pub fn to_image_layer(
    archive: impl Read,
    is_mount_point: impl Fn(&Path) -> bool,
    out: impl Write,
) -> io::Result<bool> {
    let (mut layer, mut has_changes) = (Builder::new(out), false);
    let inner = |name: &Path| name.iter().skip(2).collect::<PathBuf>();
    for entry in Archive::new(archive).entries()? {
        let mut entry = entry?;
        let (name, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        let (part, path) = (name.iter().nth(1).unwrap_or_default(), inner(&name));
        let is_stub = entry.size() == 0 && !kind.is_dir() && is_mount_point(&path);
        if part != "upper" && part != "copy" || is_stub {
            continue;
        }
        let mut records = attribute_records(&mut entry)?;
        let is_opaque = records.iter().any(|(key, value)| key.ends_with(OPAQUE) && value == b"y");
        records.retain(|key, _| !key.starts_with(b"SCHILY.xattr.user.overlay."));
        match path.file_name() {
            Some(name) if kind.is_character_special() => {
                let mut whiteout = OsString::from(".wh.");
                whiteout.push(name);
                append_empty(&mut layer, &path.with_file_name(whiteout))?;
            }
            Some(_) => append_renamed(&mut layer, entry, &records, inner)?,
            None => (),
        }
        if is_opaque || part == "copy" && kind.is_dir() {
            append_empty(&mut layer, &path.join(".wh..wh..opq"))?;
        }
        has_changes |= is_opaque || !kind.is_dir();
    }
    layer.into_inner()?.flush().map(|()| has_changes)
}

fn append_empty(archive: &mut Builder<impl Write>, path: &Path) -> io::Result<()> {
    archive.append_data(&mut empty_header(EntryType::Regular), path, io::empty())
}

/// Returns the records of an entry, except those with its names and its size.
fn attribute_records(entry: &mut Entry<'_, impl Read>) -> io::Result<Records> {
    let all = entry.pax_extensions()?.into_iter().flatten().flatten();
    let all = all.map(|it| (it.key_bytes().to_vec(), it.value_bytes().to_vec()));
    Ok(all.filter(|(key, _)| ![&b"path"[..], b"linkpath", b"size"].contains(&&**key)).collect())
}

fn append_renamed(
    archive: &mut Builder<impl Write>,
    entry: Entry<'_, impl Read>,
    records: &Records,
    rename: impl Fn(&Path) -> PathBuf,
) -> io::Result<()> {
    let (old, mut header, mut records) = (entry.header(), Header::new_gnu(), records.clone());
    header.set_entry_type(old.entry_type());
    header.set_mode(old.mode()?);
    header.set_uid(old.uid()?);
    header.set_gid(old.gid()?);
    header.set_mtime(old.mtime()?);
    header.set_size(entry.size());
    if let Some(target) = entry.link_name()?.filter(|_| !old.entry_type().is_file()) {
        let target = if old.entry_type().is_hard_link() { rename(&target) } else { target.into() };
        records.insert(b"linkpath".into(), target.as_os_str().as_bytes().into());
    }
    pax::append(archive, &records)?;
    archive.append_data(&mut header, rename(&entry.path()?), entry)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::fs;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[test]
    fn image_layer_has_the_changes_of_an_upper_directory() {
        let top = tempfile::tempdir().unwrap();
        let upper = top.path().join("web/upper");
        let convert = || {
            let (mut packed, mut layer) = (Vec::new(), Vec::new());
            let mut archive = Packer::new(&mut packed, Some(&Some), Packing::Snapshot);
            archive.add_content(&File::open(top.path()).unwrap(), Path::new("")).unwrap();
            archive.finish().unwrap();
            let is_stub = |path: &Path| path.ends_with("hosts");
            let has_changes = to_image_layer(&*packed, is_stub, &mut layer).unwrap();
            let name = |entry: io::Result<Entry<'_, _>>| {
                entry.unwrap().path().unwrap().display().to_string()
            };
            let names = Vec::from_iter(Archive::new(&*layer).entries().unwrap().map(name));
            (has_changes, names.join(" "))
        };
        fs::create_dir_all(upper.join("etc")).unwrap();
        fs::write(upper.join("etc/hosts"), "").unwrap();
        fs::write(upper.with_file_name("definition.json"), "{}").unwrap();
        assert_eq!(convert(), (false, "etc".to_owned()));
        mknodat(CWD, upper.join("etc/motd"), FileType::CharacterDevice, Mode::empty(), 0).unwrap();
        fs::create_dir(upper.join("www")).unwrap();
        fs::write(upper.join("www/page"), "").unwrap();
        xattr::set(File::open(upper.join("www")).unwrap(), OPAQUE, b"y").unwrap();
        assert_eq!(convert(), (true, "etc etc/.wh.motd www www/.wh..wh..opq www/page".to_owned()));
    }
}
