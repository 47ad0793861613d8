//! Mounts the head of one volume in that of another, where its child dataset used to be.
//!
//! **Invariant:** such a mount is removed before either head is unmounted, so nothing writes to a copy through it.
//!
//! **Never:** follow a link of a grain to the mount point.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, mkdirat};
use rustix::io::Errno;
use rustix::mount::{
    MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_change, move_mount,
    open_tree, unmount,
};
use scrap_archive::open_folder;

use super::names::DatasetNames;
use super::{Result, path_error};
use crate::datasets::{Cause, DatasetId};

/// Mounts the head `inner` at `path` in the head `outer`, unless it is there.
pub(super) fn mount(inner: &Path, outer: &Path, path: &Path) -> io::Result<()> {
    let (inner, mut point) = (open_head(inner)?, open_head(outer)?);
    for part in path.components() {
        let Component::Normal(name) = part else { return Err(io::ErrorKind::InvalidInput.into()) };
        match mkdirat(&point, name, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(Errno::EXIST) => point = open_folder(&point, name)?,
            Err(error) => return Err(error.into()),
        }
    }
    if point.metadata()?.dev() == inner.metadata()?.dev() {
        return Ok(());
    }
    let clone = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let tree =
        open_tree(&inner, "", clone | OpenTreeFlags::AT_EMPTY_PATH | OpenTreeFlags::AT_RECURSIVE)?;
    move_mount(
        &tree,
        "",
        &point,
        "",
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH,
    )?;
    // Mounts and unmounts pass from the head to here and on to other namespaces, but not back.
    for kind in [MountPropagationFlags::DOWNSTREAM, MountPropagationFlags::SHARED] {
        mount_change(
            format!("/proc/self/fd/{}", tree.as_raw_fd()),
            kind | MountPropagationFlags::REC,
        )?;
    }
    Ok(())
}

fn open_head(path: &Path) -> io::Result<File> {
    let head = open_folder(CWD, path.as_os_str())?;
    match head.metadata()?.dev() == fs::metadata(path.join(".."))?.dev() {
        true => Err(io::Error::other(format!("{} is not mounted", path.display()))),
        false => Ok(head),
    }
}

/// Removes the mounts of a dataset in other heads, and those of other heads in its own.
pub(super) fn unmount_all(names: &DatasetNames, id: DatasetId) -> Result<()> {
    let (Ok(head), table) =
        (fs::canonicalize(names.mountpoint(id)), Path::new("/proc/self/mounts"))
    else {
        return Ok(());
    };
    let table = fs::read(table).map_err(path_error("read", table))?;
    for point in nested(&String::from_utf8_lossy(&table), names, id, &head).iter().rev() {
        match unmount(point, UnmountFlags::NOFOLLOW) {
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => (),
            Err(Errno::BUSY) => return Err(Cause::Busy(format!("{} is in use", point.display()))),
            Err(error) => return Err(path_error("unmount", point)(error)),
        }
    }
    Ok(())
}

/// Returns these mount points with all that are below them, the outer ones first.
fn nested(table: &str, names: &DatasetNames, id: DatasetId, head: &Path) -> Vec<PathBuf> {
    let rows = table.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let source = names.parse(fields.next()?);
        Some((PathBuf::from(fields.next()?.replace("\\040", " ").replace("\\134", "\\")), source))
    });
    let mut rows: Vec<_> = rows
        .filter(|(point, _)| point.ancestors().skip(2).any(|it| Some(it) == head.parent()))
        .collect();
    rows.sort();
    let mut found = Vec::new();
    for (point, source) in rows {
        if source.is_some_and(|it| it == id || point.starts_with(head))
            || found.iter().any(|it| point.starts_with(it))
        {
            found.push(point);
        }
    }
    found
}
