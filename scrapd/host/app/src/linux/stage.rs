//! Prepares the files of an application on the node.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Gid, Mode, OFlags, Uid, chownat, fchmod, fchown, mkdirat, openat};
use rustix::io::Errno;
use scrap_host_os::ids::IDS_FILE;
use scrap_host_os::run::find_program;

use super::{Context as _, PATH, Result, remove};
use crate::{Plan, put, remove_next_plan, write_plan};

const FOLDERS: [&str; 8] = ["dev", "etc", "proc", "run", "sys", "tmp", "usr", "volumes"];
/// Links to the folders of these names in `/usr`.
const LINKS: [&str; 4] = ["bin", "lib", "lib64", "sbin"];
/// The directories of `/usr` that belong to the packages of the node.
const PACKAGED: [&str; 6] = ["bin", "lib", "lib64", "libexec", "sbin", "share"];
/// The programs of the node that the supervisor runs, and their packages.
const PROGRAMS: [(&str, &str); 3] = [("crun", "crun"), ("ip", "iproute2"), ("nft", "nftables")];
const OPEN_FOLDER: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

pub(crate) fn missing_programs() -> Option<String> {
    let missing = PROGRAMS.into_iter().filter(|(name, _)| find(name).is_none());
    let (programs, packages): (Vec<_>, Vec<_>) = missing.unzip();
    let (names, packages) = (programs.join("`, `"), packages.join(" "));
    (!programs.is_empty())
        .then(|| format!("cannot find `{names}` in /usr: run `apt install {packages}` on the node"))
}

pub(crate) fn program_directories() -> Vec<String> {
    let needs_local =
        PROGRAMS.iter().filter_map(|(name, _)| find(name)).any(|it| it.starts_with("/usr/local"));
    let names = PACKAGED.into_iter().chain(needs_local.then_some("local"));
    names.map(|name| format!("/usr/{name}")).filter(|it| Path::new(it).is_dir()).collect()
}

fn find(program: &str) -> Option<PathBuf> {
    find_program(program.as_ref(), PATH.as_ref())
}

pub(crate) fn stage(
    folder: &Path,
    data: &Path,
    keeper: &Path,
    plan: &Plan,
    base: u32,
) -> Result<()> {
    let created = fs::create_dir_all(folder)
        .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o750)))
        .and_then(|()| chown(folder, Some(0), Some(base)));
    created.cannot(format_args!("create {}", folder.display()))?;
    write_plan(folder, plan).and_then(|()| remove_next_plan(folder)).cannot("write the plan")?;
    let (rules, zone) = time_zone();
    for (name, content) in [("localtime", rules), ("timezone", zone.map(String::into_bytes))] {
        let path = folder.join(name);
        content.map_or_else(
            || remove(&path),
            |content| put(&path, &content).cannot(format_args!("write {name}")),
        )?;
    }
    put_program(keeper, &folder.join("scrap-keeper"))?;
    create_root(data, base).cannot(format_args!("create the root folder in {}", data.display()))
}

/// Returns the contents for `/etc/localtime` and `/etc/timezone`.
fn time_zone() -> (Option<Vec<u8>>, Option<String>) {
    let link = fs::read_link("/etc/localtime").unwrap_or_default();
    let name = link.to_str().and_then(|path| path.split_once("zoneinfo/"));
    let name = name.map(|(_, name)| format!("{name}\n"));
    (fs::read("/etc/localtime").ok(), name.or_else(|| fs::read_to_string("/etc/timezone").ok()))
}

/// Links the program if possible, so that all supervisors share its memory with the keepers.
fn put_program(keeper: &Path, path: &Path) -> Result<()> {
    let work = format!("copy {} to {}", keeper.display(), path.display());
    let keeper = fs::canonicalize(keeper).cannot(&work)?;
    let source = fs::metadata(&keeper).cannot(&work)?;
    let identity = |file: &fs::Metadata| (file.dev(), file.ino());
    if fs::metadata(path).is_ok_and(|present| identity(&present) == identity(&source)) {
        return Ok(());
    }
    let new = path.with_file_name(".new");
    remove(&new)?;
    if source.mode() & 0o7 != 0o5 || fs::hard_link(&keeper, &new).is_err() {
        fs::copy(&keeper, &new).cannot(&work)?;
        fs::set_permissions(&new, Permissions::from_mode(0o755)).cannot(&work)?;
    }
    fs::rename(&new, path).cannot(&work)
}

/// Creates the entries of the container's root that are missing. They get the owner of the root, so that all files have
/// the ids that the marker beside them names.
fn create_root(data: &Path, base: u32) -> io::Result<()> {
    let first = if data.join(IDS_FILE).exists() { base } else { 0 };
    let data = File::open(data)?;
    create_folder(&data, "rootfs", (Uid::from_raw(first), Gid::from_raw(first)))?;
    let root = File::from(openat(&data, "rootfs", OPEN_FOLDER, Mode::empty())?);
    let about = root.metadata()?;
    let (user, group) = (Uid::from_raw(about.uid()), Gid::from_raw(about.gid()));
    for name in FOLDERS {
        create_folder(&root, name, (user, group))?;
    }
    let usr = File::from(openat(&root, "usr", OPEN_FOLDER, Mode::empty())?);
    for name in PACKAGED.into_iter().chain(["local"]) {
        create_folder(&usr, name, (user, group))?;
    }
    for name in LINKS {
        match rustix::fs::symlinkat(format!("usr/{name}"), &root, name) {
            Ok(()) => chownat(&root, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?,
            Err(Errno::EXIST) => (),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn create_folder(parent: &File, name: &str, (user, group): (Uid, Gid)) -> rustix::io::Result<()> {
    match mkdirat(parent, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => (),
        Err(error) => return Err(error),
    }
    let folder = match openat(parent, name, OPEN_FOLDER, Mode::empty()) {
        // The grain has replaced the folder.
        Err(Errno::NOTDIR | Errno::LOOP) => return Ok(()),
        folder => folder?,
    };
    // This also completes a folder whose creation was interrupted.
    let about = rustix::fs::fstat(&folder)?;
    if (about.st_uid, about.st_mode & 0o777) == (0, 0o700) {
        fchmod(&folder, Mode::from_raw_mode(0o755))?;
        fchown(&folder, Some(user), Some(group))?;
    }
    Ok(())
}
