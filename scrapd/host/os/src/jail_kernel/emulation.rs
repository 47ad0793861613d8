//! Emulates jails on Linux, for tests. A jail is a root folder with a UTS and a network namespace. Its id is the inode
//! of the UTS namespace. It does not protect the host: root inside is root outside.
//!
//! As on FreeBSD, a jail exists without processes, a removed jail is dying for a while, a process that is being forked
//! can survive the removal, and mounts and limits outlive the jail. Limits are stored, but not enforced. A cgroup
//! denies the forks in a removed jail.
//!
//! Files: `<STATE>/jails/<name>/{uts,net,root,dying}`, `<STATE>/limits/<name>/<resource>`,
//! `<STATE>/rulesets/<number>/<rule>`.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::move_into_link_name_space;

use super::{Jail, output};
use crate::cgroups;

mod programs;

pub use programs::run;

pub const IS_EMULATED: bool = true;
/// The state of the emulated kernel.
const STATE: &str = "/run/scrap-jail-emulation";
const NAMESPACES: [&str; 2] = ["uts", "net"];

fn folder(name: &str) -> PathBuf {
    Path::new(STATE).join("jails").join(name)
}

fn cgroup(name: &str) -> io::Result<PathBuf> {
    let hierarchy = cgroups::hierarchies()?.into_iter().find(|it| it.controllers.contains("pids"));
    let hierarchy = hierarchy.ok_or_else(|| io::Error::other("no cgroup controller for pids"))?;
    Ok(hierarchy.base.join(format!("jail-{name}")))
}

fn is_alive(name: &str) -> bool {
    folder(name).join("root").exists() && !folder(name).join("dying").exists()
}

/// Returns the argument of `nsenter` or `unshare` for a namespace of a jail.
fn namespace_option(name: &str, namespace: &str) -> String {
    format!("--{namespace}={}", folder(name).join(namespace).display())
}

fn create(name: &str, root: &str, hostname: &str) -> io::Result<()> {
    if is_alive(name) {
        return Err(io::Error::other(format!("jail: \"{name}\" already exists")));
    }
    remove_and_collect(name)?;
    fs::create_dir_all(Path::new(STATE).join("jails"))?;
    fs::create_dir(folder(name))?;
    fs::create_dir_all(cgroup(name)?)?;
    fs::write(cgroup(name)?.join("pids.max"), "max")?;
    for namespace in NAMESPACES {
        File::create(folder(name).join(namespace))?;
    }
    let [uts, net] = NAMESPACES.map(|namespace| namespace_option(name, namespace));
    output(&["unshare", &uts, &net, "hostname", hostname])?;
    std::os::unix::fs::symlink(root, folder(name).join("root"))
}

pub fn attach(name: &str) -> io::Result<()> {
    let root = fs::read_link(folder(name).join("root"))?;
    fs::write(cgroup(name)?.join("cgroup.procs"), std::process::id().to_string())?;
    for namespace in NAMESPACES {
        move_into_link_name_space(File::open(folder(name).join(namespace))?.as_fd(), None)?;
    }
    // This process can be found now, so a later removal kills it.
    if !is_alive(name) {
        return Err(Errno::NOENT.into());
    }
    rustix::process::chroot(root)?;
    std::env::set_current_dir("/")
}

pub fn remove(name: &str) -> Result<(), Errno> {
    match remove_and_collect(name) {
        // Another process has collected the jail meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO)),
    }
}

/// Removes a live jail. A dying jail ends with the first call that finds no process in it.
fn remove_and_collect(name: &str) -> io::Result<()> {
    let Ok(lock) = File::open(folder(name)) else { return Ok(()) };
    lock.lock()?;
    if is_alive(name) {
        fs::write(cgroup(name)?.join("pids.max"), "0")?;
        File::create(folder(name).join("dying"))?;
        for pid in members(name)? {
            let _ = kill_process(pid, Signal::KILL);
        }
    } else if members(name)?.is_empty() {
        for namespace in NAMESPACES {
            // It is not mounted if the creation was interrupted.
            let _ = output(&["umount", "-l", &folder(name).join(namespace).to_string_lossy()]);
        }
        // It stays if an exiting process is still in it. The next jail with this name uses it again.
        let _ = fs::remove_dir(cgroup(name)?);
        fs::remove_dir_all(folder(name))?;
    }
    Ok(())
}

fn members(name: &str) -> io::Result<Vec<Pid>> {
    let mut members = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let pid = entry.file_name().to_str().and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        let id = fs::metadata(entry.path().join("ns/uts")).map(|namespace| namespace.ino());
        members.extend(pid.filter(|_| id.is_ok_and(|id| has_name(id, name) == Ok(true))));
    }
    Ok(members)
}

/// Returns no jails, because Linux cannot unmount a dataset by force, which is the only purpose of the list.
pub fn list() -> io::Result<Vec<Jail>> {
    Ok(Vec::new())
}

pub fn has_name(id: u64, name: &str) -> Result<bool, Errno> {
    match rustix::fs::stat(folder(name).join("uts")) {
        Ok(namespace) => Ok(namespace.st_ino == id),
        Err(Errno::NOENT) => Ok(false),
        Err(error) => Err(error),
    }
}
