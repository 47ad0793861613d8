//! Thaws the cgroups that a grain has frozen itself, as `docker pause` does. With cgroup v1, a frozen process does not
//! end after SIGKILL until it is thawed.
//!
//! **Never:** allocate memory, or visit an unlimited number of cgroups.

use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{CWD, FileType, Mode, OFlags, RawDir, openat};
use scrap_host_os::cgroups::Hierarchy;

/// Limits of the search. A process that stays frozen does not run, but the guard never attests its end.
const DEPTH_MAX: u32 = 16;
const CGROUPS_MAX: u32 = 1024;

/// Thaws the cgroup of a grain and those below it.
pub(super) fn thaw_all(hierarchies: &[Hierarchy], group: &str) {
    let mut left = CGROUPS_MAX;
    for freezer in hierarchies.iter().filter(|it| it.controllers.contains("freezer")) {
        if let Some(folder) = enter(CWD, &freezer.base).and_then(|base| enter(base, group)) {
            thaw(&folder, 0, &mut left);
        }
    }
}

fn enter(parent: impl AsFd, name: impl rustix::path::Arg) -> Option<OwnedFd> {
    openat(parent, name, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()
}

fn thaw(folder: &OwnedFd, depth: u32, left: &mut u32) {
    let state = openat(folder, c"freezer.state", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
    let _may_be_removed = state.and_then(|file| rustix::io::write(file, b"THAWED"));
    let mut names = [MaybeUninit::uninit(); 1024];
    let mut entries = RawDir::new(folder, &mut names);
    while let Some(Ok(entry)) = entries.next().filter(|_| depth < DEPTH_MAX && *left > 0) {
        let name = entry.file_name();
        if entry.file_type() == FileType::Directory
            && ![c".", c".."].contains(&name)
            && let Some(below) = enter(folder, name)
        {
            *left -= 1;
            thaw(&below, depth + 1, left);
        }
    }
}
