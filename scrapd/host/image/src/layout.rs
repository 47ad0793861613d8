//! Finds the system in an unpacked archive: at its top, in a single folder, or in the folder of a Bastille or iocage
//! jail. Completes a thin jail with the release that is packed beside it.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use super::paths::{below, children, is_folder, open_file, remove};
use super::{Result, cannot_write, detect, unusable};

/// Number of bytes that identify the format of a file.
pub(super) const HEAD: u64 = 16;
/// The number at byte 8 of a ZFS stream.
const ZFS_MAGIC: u64 = 0x2_f5ba_cbac;
/// Maximum number of folders that are searched for the streams of an iocage export.
const DEPTH_MAX: usize = 8;
/// Files that Bastille and iocage keep beside the folder `root` of a jail.
const JAIL_FILES: [&str; 3] = ["jail.conf", "config.json", "fstab"];
/// The folder of a thin Bastille jail on which its release is mounted.
pub(super) const BASTILLE_BASE: &str = ".bastille";
/// The folders that a thin jail takes from its release. Bastille links to them, iocage mounts them on empty folders.
const SHARED: [&str; 15] = [
    "bin",
    "boot",
    "lib",
    "libexec",
    "rescue",
    "sbin",
    "usr/bin",
    "usr/include",
    "usr/lib",
    "usr/lib32",
    "usr/libdata",
    "usr/libexec",
    "usr/sbin",
    "usr/share",
    "usr/src",
];

const PACK_JAIL: &str = "stop the jail and pack its folder: `tar -cJf web.txz -C /usr/local/bastille/jails web`; see docs/freebsd-templates.md";
const PACK_RELEASE: &str = "pack the release beside the jail: `tar -cJf web.txz -C /usr/local/bastille/jails web -C ../releases 14.3-RELEASE`; see docs/freebsd-templates.md";

/// Rejects the exports of Bastille and iocage that are not tar archives.
pub(super) fn reject_other_format(head: &[u8]) -> Result<()> {
    if head.starts_with(b"PK\x03\x04") {
        return Err(unusable("it is a zip file, such as an export of iocage", PACK_JAIL));
    }
    match is_zfs_stream(head) {
        true => {
            Err(unusable("it is a ZFS stream, such as an export of Bastille on ZFS", PACK_JAIL))
        }
        false => Ok(()),
    }
}

fn is_zfs_stream(head: &[u8]) -> bool {
    let magic = head.get(8..16);
    magic.is_some_and(|it| it == ZFS_MAGIC.to_le_bytes() || it == ZFS_MAGIC.to_be_bytes())
}

/// Returns the folder that is the root of the system.
pub(super) fn find_system(archive: &Path) -> Result<PathBuf> {
    if is_folder(&archive.join("etc")) || has_programs(archive) {
        return complete(archive.to_owned(), None);
    }
    if is_jail(archive) {
        return complete(archive.join("root"), None);
    }
    let entries = children(archive).map_err(cannot_write(archive))?;
    let folders = entries.iter().filter(|entry| is_folder(entry));
    let (jails, others): (Vec<&PathBuf>, Vec<&PathBuf>) = folders.partition(|it| is_jail(it));
    // A release of iocage has its system in `root`, one of Bastille at its top.
    let roots = others.iter().flat_map(|folder| [(*folder).clone(), folder.join("root")]);
    let systems: Vec<PathBuf> = roots.filter(|root| is_system(root)).collect();
    match (jails.as_slice(), systems.as_slice()) {
        ([jail], []) => complete(jail.join("root"), None),
        ([jail], [release]) => complete(jail.join("root"), Some(release)),
        ([], [system]) if others.len() == 1 => complete(system.clone(), None),
        ([], []) => reject_other_contents(archive).map(|()| archive.to_owned()),
        _ => Err(unusable("it contains several systems or jails", "pack only one of them")),
    }
}

fn has_programs(root: &Path) -> bool {
    detect(root).arch.is_some()
}

fn is_system(root: &Path) -> bool {
    is_folder(root) && is_folder(&root.join("etc")) && detect(root).os.is_some()
}

fn is_jail(folder: &Path) -> bool {
    below(folder, "root/etc").is_some_and(|etc| is_folder(&etc))
        && JAIL_FILES.iter().any(|name| open_file(folder, name).is_some())
}

/// Returns whether a system is a thin jail without its release.
fn is_thin(root: &Path) -> bool {
    let is_empty = |name| children(&root.join(name)).is_ok_and(|entries| entries.is_empty());
    let is_linked = links_to_release(&root.join("bin"));
    // A system for static programs has empty folders, too, but no start script.
    let is_mounted = open_file(root, "etc/rc.subr").is_some() && is_empty("bin") && is_empty("lib");
    !has_programs(root) && (is_linked || is_mounted)
}

fn links_to_release(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target.starts_with(Path::new("/").join(BASTILLE_BASE)))
}

/// Moves the shared folders of the release into a thin jail. Returns `root`.
fn complete(root: PathBuf, release: Option<&PathBuf>) -> Result<PathBuf> {
    if let Some(release) = release.filter(|_| is_thin(&root)) {
        for name in SHARED {
            let Some(target) = below(&root, name) else { continue };
            let source = below(release, name).filter(|source| is_folder(source));
            let is_empty = is_folder(&target) && children(&target).is_ok_and(|all| all.is_empty());
            if links_to_release(&target) || is_empty && source.is_some() {
                remove(&target).map_err(cannot_write(&target))?;
                source
                    .map_or(Ok(()), |it| fs::rename(it, &target))
                    .map_err(cannot_write(&target))?;
            }
        }
    }
    match is_thin(&root) {
        true => {
            Err(unusable("it is a thin jail without the programs of its release", PACK_RELEASE))
        }
        false => Ok(root),
    }
}

/// Rejects known archives that contain no system. Others are imported as they are.
fn reject_other_contents(archive: &Path) -> Result<()> {
    if open_file(archive, "manifest.json").is_some() {
        let hint = "save the image with `podman save --format oci-archive`";
        return Err(unusable("it is an image in the old format of Docker", hint));
    }
    let mut path = archive.to_owned();
    for _ in 0..DEPTH_MAX {
        let entries = children(&path).map_err(cannot_write(&path))?;
        let Some(first) = entries.into_iter().next() else { break };
        let mut head = Vec::new();
        let file = first.file_name().and_then(|name| open_file(&path, name));
        if file.is_some_and(|it| it.take(HEAD).read_to_end(&mut head).is_ok())
            && is_zfs_stream(&head)
        {
            return Err(unusable(
                "it contains ZFS streams, such as an export of iocage",
                PACK_JAIL,
            ));
        }
        path = first;
    }
    Ok(())
}
