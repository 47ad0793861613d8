//! Turns an archive into the files of a template, and detects its operating system and architecture. The archive can
//! contain a system, an OCI image, or the folder of a Bastille or iocage jail. The module finds the system in it,
//! applies the layers of an image, and completes a thin jail with its release.
//!
//! For applications, [`registry`] pulls OCI images, [`store`] keeps their blobs, and [`root`] unpacks them.
//!
//! **Invariant:** the archive is not trusted. A path in the unpacked archive is used only after its parents were found
//! to be folders, or its links were resolved inside the template. A template does not depend on the operating system of
//! the node.
//!
//! **Never:** start a program of the archive, or apply file flags such as `schg`.

use std::fs::{self, Permissions};
use std::io::{self, Cursor, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use thiserror::Error;

use archive::{ArchiveError, ArchiveLimits};

pub mod archive;
mod error;
mod layout;
mod manifest;
mod oci;
mod paths;
mod platform;
pub mod registry;
pub mod root;
pub mod store;
mod tar_entry;

pub use error::ImageError;
pub use platform::{Platform, architecture_name, detect};
pub use store::{Image, Reader, Source, Store};

/// The folder in a template that contains the root file system, as the runtimes expect it.
pub const SYSTEM: &str = "rootfs";
/// The folder beside it into which the archive is unpacked first.
const STAGING: &str = "archive";
/// Number of bytes after the end of an archive that are read to reach the checksum of its compression.
const PADDING_MAX: u64 = 16 << 20;

/// Reason why an archive does not become a template.
#[derive(Debug, Error)]
pub enum TemplateError {
    /// The archive cannot be unpacked.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The archive contains something else than a complete system.
    #[error("{why}")]
    Unusable {
        /// What it contains.
        why: String,
        /// How to get an archive that can be imported.
        hint: &'static str,
    },
}

type Result<T> = std::result::Result<T, TemplateError>;

fn unusable(why: impl Into<String>, hint: &'static str) -> TemplateError {
    TemplateError::Unusable { why: why.into(), hint }
}

/// Returns a function that converts an error of the file system.
fn cannot_write(path: &Path) -> impl Fn(io::Error) -> TemplateError {
    let path = path.file_name().unwrap_or_default().to_string_lossy().escape_debug().to_string();
    move |source| ArchiveError::Write { path: path.clone(), source }.into()
}

/// Unpacks an archive into [`SYSTEM`] below the empty `folder`. `arch` selects one of several images in an OCI archive.
/// Blocks: call it on a thread of its own.
///
/// # Errors
/// Returns an error if the archive is invalid or contains no usable system, or if the file system fails. The caller
/// must remove the folder then.
pub fn unpack(input: impl Read + Send + 'static, folder: &Path, arch: &str) -> Result<Platform> {
    // Files of an archive can have setuid bits, so no user of this machine may reach them. The runtime gives the users
    // of a grain access when the files of its clone belong to them.
    fs::set_permissions(folder, Permissions::from_mode(0o700)).map_err(cannot_write(folder))?;
    let (staging, tree) = (folder.join(STAGING), folder.join(SYSTEM));
    create_root(&staging)?;
    let mut plain = archive::decompress(input).map_err(ArchiveError::Damaged)?;
    let mut head = Vec::new();
    plain.by_ref().take(layout::HEAD).read_to_end(&mut head).map_err(ArchiveError::Damaged)?;
    layout::reject_other_format(&head)?;
    let limits = ArchiveLimits::default();
    let unpacked = archive::unpack(Cursor::new(head).chain(&mut plain), &staging, limits)?;
    verify_compression(plain)?;
    tracing::info!(entries = unpacked.entries, bytes = unpacked.bytes.0, "archive unpacked");
    let mut stated = Platform::default();
    if oci::is_image(&staging) {
        create_root(&tree)?;
        stated = oci::unpack(&staging, &tree, arch, limits)?;
    } else {
        fs::rename(layout::find_system(&staging)?, &tree).map_err(cannot_write(&tree))?;
    }
    paths::remove(&staging).map_err(cannot_write(&staging))?;
    let found = detect(&tree);
    Ok(Platform { os: found.os.or(stated.os), arch: found.arch.or(stated.arch) })
}

/// Creates the root folder of a system. Not every archive has an entry with its mode.
fn create_root(path: &Path) -> Result<()> {
    let created = fs::create_dir(path);
    created
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))
        .map_err(cannot_write(path))
}

/// Reads what follows the last entry, because a decoder checks its checksum only at the end.
fn verify_compression(rest: impl Read) -> Result<()> {
    // bsdtar appends zeros when it writes to a pipe. The decoders of gzip and zstd read them as another stream.
    let is_padding = |error: &io::Error| {
        let message = error.to_string();
        error.kind() == io::ErrorKind::UnexpectedEof
            || ["invalid gzip header", "Unknown frame descriptor"].contains(&message.as_str())
    };
    match io::copy(&mut rest.take(PADDING_MAX), &mut io::sink()) {
        Err(error) if !is_padding(&error) => Err(ArchiveError::Damaged(error).into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
