//! Keeps the device files of one container equal to the devices that it has now.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, major, mknodat};
use rustix::mount::{UnmountFlags, mount_bind, unmount};

use crate::Device;

/// The major numbers of pseudo terminals. Only the file of the kernel opens one, so it is mounted instead of copied.
const PSEUDO_TERMINALS: std::ops::RangeInclusive<u32> = 136..=143;
/// The group `dialout`.
const DIALOUT: u32 = 20;

pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

/// Makes `wanted` the only devices in a folder that the grain cannot change. `root` is the id of its root.
pub(super) fn set(folder: &Path, wanted: &[Device], root: u32) -> io::Result<()> {
    let present = wanted.iter().filter_map(|device| {
        let source = device.source.as_deref()?;
        let about = fs::metadata(source).ok().filter(|it| it.file_type().is_char_device())?;
        Some((folder.join(&device.name), source, about))
    });
    let present: Vec<_> = present.collect();
    // A pseudo terminal that was closed has no links, although its number can be in use again.
    let is_current = |path: &Path, file: &Metadata| {
        present
            .iter()
            .any(|(at, _, about)| at == path && about.rdev() == file.rdev() && file.nlink() > 0)
    };
    remove_others(folder, &is_current)?;
    // Also for absent devices, because a service mounts the directory in which its devices appear.
    for path in wanted.iter().map(|device| folder.join(&device.name)) {
        let missing: Vec<&Path> = path.ancestors().skip(1).take_while(|it| !it.exists()).collect();
        missing.into_iter().rev().try_for_each(create_folder)?;
    }
    for (path, source, about) in present.iter().filter(|(path, ..)| !path.exists()) {
        let is_terminal = PSEUDO_TERMINALS.contains(&major(about.rdev()));
        if is_terminal {
            fs::write(path, "")?;
            mount_bind(*source, path)?;
        } else {
            mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), about.rdev())?;
        }
        chown(path, Some(root), Some(root + DIALOUT))?;
        // The users of the node can reach a terminal through its own path.
        fs::set_permissions(path, Permissions::from_mode(if is_terminal { 0o660 } else { 0o666 }))?;
    }
    Ok(())
}

/// Removes the files that are not current. The grain loses access even if it has mounted one elsewhere, because the
/// kernel gives the number to the next device.
fn remove_others(folder: &Path, is_current: &dyn Fn(&Path, &Metadata) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let about = fs::metadata(&path)?;
        if about.is_dir() {
            remove_others(&path, is_current)?;
        } else if !is_current(&path, &about) {
            chown(&path, Some(0), Some(0))?;
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            if PSEUDO_TERMINALS.contains(&major(about.rdev())) {
                unmount(&path, UnmountFlags::DETACH)?;
            }
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}
