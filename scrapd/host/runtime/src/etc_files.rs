//! Writes the host name, the name servers and a setting for `/tmp` into `/etc` of a container or jail before every
//! start. Also keeps the names of other grains in its `hosts`.
//!
//! **Invariant:** a file that was changed inside the grain stays as it is, except for the marked lines of `hosts`.
//!
//! **Never:** follow a symbolic link.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{
    AtFlags, Gid, Mode, OFlags, RawMode, Uid, fchmod, fchown, fstat, mkdirat, open, openat,
    renameat, unlinkat,
};
use rustix::io::Errno;
use scrap_host_os::ids::IdRange;

use crate::System;
use crate::keepers::blocking;

/// File beside the root file system with the texts that SCRAP has written, by file name. A clone gets it with the data.
const RECORD: &str = ".scrap-etc";
/// Maximum size of a file that is read. A larger one is not changed.
const SIZE_MAX: u64 = 1 << 20;

const HOSTNAME: &str = "hostname";
const HOSTS: &str = "hosts";
/// End of the lines in `hosts` that [`set_names`] replaces.
const NAME_MARK: &str = " # SCRAP updates this line";
const RESOLVER: &str = "resolv.conf";
/// A drop-in of systemd's unit `tmp.mount`.
const TMP: &str = "scrap-on-disk.conf";
const OPEN_FOLDER: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Text of `hosts` if the template has none.
const LOCALHOST: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost\n";
/// Begin of `resolv.conf`.
const RESOLVER_NOTE: &str =
    "# SCRAP updates this file at every start of the grain, until you change it.\n";
/// Rest of `resolv.conf` if there are no name servers. Programs then report immediately that they find no host.
const NO_SERVERS: &str = "\
# The grain can reach none of the name servers of its node. Allow the internet or one of them
# in `egress`, or write another one here.
";
/// Text of [`TMP`]. Without it, systemd of Debian 13 mounts a tmpfs with half of the memory of the node, and the kernel
/// kills the container when the files reach its memory limit. Unlike a mask, it keeps a mount that the administrator
/// has configured.
const TMP_ON_DISK: &str = "\
# SCRAP keeps /tmp on disk, because files in a tmpfs count as memory of the grain.
# An entry for /tmp in /etc/fstab still works.
[Unit]
ConditionPathExists=|/run/systemd/generator/tmp.mount
ConditionPathExists=|/etc/systemd/system/tmp.mount
";

/// Texts by file name. For `hosts`, the line with the host name.
type WrittenTexts = BTreeMap<String, String>;

/// The folder `/etc` of a container, or a folder below it.
struct EtcFolder(OwnedFd);

/// Updates the files. Only logs errors, because the container also starts without them.
pub(crate) async fn update(data: &Path, system: &System) {
    let (folder, system) = (data.to_owned(), system.clone());
    if let Err(error) = blocking(move || update_files(&folder, &system)).await {
        let data = data.display();
        tracing::warn!(%data, %error, "cannot update the files in /etc of the container");
    }
}

/// Replaces the marked lines of `hosts` by these, and keeps all others. The container may run. Blocks.
///
/// # Errors
/// If the file cannot be written.
pub fn set_names(data: &Path, lines: &[String]) -> io::Result<()> {
    // A link or a special file belongs to a service of the container.
    let Ok(etc) = EtcFolder::open(data) else { return Ok(()) };
    let Ok(present) = etc.read(HOSTS) else { return Ok(()) };
    let (marked, own): (Vec<&str>, Vec<&str>) =
        present.as_deref().unwrap_or(LOCALHOST).lines().partition(|line| line.ends_with(NAME_MARK));
    let required: Vec<String> = lines.iter().map(|line| format!("{line}{NAME_MARK}")).collect();
    if marked == required {
        return Ok(());
    }
    let all = own.into_iter().chain(required.iter().map(String::as_str));
    etc.write(HOSTS, &all.flat_map(|line| [line, "\n"]).collect::<String>())
}

fn update_files(data: &Path, system: &System) -> io::Result<()> {
    // The folder may be a link or missing. Then the container needs no files in it.
    let Ok(etc) = EtcFolder::open(data) else { return Ok(()) };
    let before = read_record(data);
    let mut texts = before.clone();
    etc.replace(&mut texts, HOSTNAME, format!("{}\n", system.hostname))?;
    // The loopback interface of a jail has only one IPv4 address.
    let address = if system.ids == IdRange::UNMAPPED { "127.0.0.1" } else { "127.0.1.1" };
    etc.add_to_hosts(&mut texts, address, &system.hostname)?;
    if let Some(interface) = &system.interface {
        let servers = &interface.name_servers;
        // The node may have lost its name servers for a moment only.
        if !servers.is_empty() || !texts.contains_key(RESOLVER) {
            etc.replace(&mut texts, RESOLVER, resolver_text(servers))?;
        }
    }
    let on_disk = etc.keep_tmp_on_disk(&mut texts);
    if texts == before { on_disk } else { write_record(data, &texts).and(on_disk) }
}

/// Returns the texts that SCRAP has written. Without a record, it writes only to files that are empty or missing.
fn read_record(data: &Path) -> WrittenTexts {
    let text = fs::read(data.join(RECORD)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

fn write_record(data: &Path, texts: &WrittenTexts) -> io::Result<()> {
    let path = data.join(RECORD);
    let temporary = path.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(texts)?)?;
    fs::rename(&temporary, &path)
}

fn resolver_text(servers: &[IpAddr]) -> String {
    let mut text = RESOLVER_NOTE.to_owned();
    if servers.is_empty() {
        text.push_str(NO_SERVERS);
    }
    for server in servers {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "nameserver {server}");
    }
    text
}

/// Returns whether a file is as SCRAP has written it, or as in a template.
fn is_untouched(present: Option<&str>, written: Option<&str>) -> bool {
    match written {
        Some(_) => present == written,
        None => present.is_none_or(|text| text.trim().is_empty()),
    }
}

/// Returns whether a text in the format of `hosts` contains a name.
fn contains_name(hosts: &str, name: &str) -> bool {
    hosts.lines().any(|line| {
        let entry = line.split('#').next().unwrap_or_default();
        entry.split_ascii_whitespace().skip(1).any(|found| found == name)
    })
}

/// Returns the text of `hosts` with a line for the host name, or `None` if it needs no change. `written` is the line
/// that SCRAP has added before.
fn hosts_with_name(hosts: &str, written: Option<&str>, name: &str, line: &str) -> Option<String> {
    match written {
        // The container is a clone, and has the line of its source.
        Some(written) if written != line && hosts.split('\n').any(|found| found == written) => {
            let lines = hosts.split('\n').map(|found| if found == written { line } else { found });
            Some(lines.collect::<Vec<_>>().join("\n"))
        }
        // The administrator may have removed the line.
        Some(_) => None,
        None if contains_name(hosts, name) => None,
        None => {
            let end = if hosts.is_empty() || hosts.ends_with('\n') { "" } else { "\n" };
            Some(format!("{hosts}{end}{line}\n"))
        }
    }
}

impl EtcFolder {
    fn open(data: &Path) -> io::Result<Self> {
        Self(open(data.join("rootfs"), OPEN_FOLDER, Mode::empty())?).enter("etc")
    }

    fn enter(&self, name: &str) -> io::Result<Self> {
        let folder = openat(&self.0, name, OPEN_FOLDER, Mode::empty())?;
        if fstat(&folder)?.st_dev != fstat(&self.0)?.st_dev {
            return Err(Errno::XDEV.into());
        }
        Ok(Self(folder))
    }

    /// Writes [`TMP`] once, if the container has systemd.
    fn keep_tmp_on_disk(&self, texts: &mut WrittenTexts) -> io::Result<()> {
        const DROP_INS: &str = "tmp.mount.d";
        let units = self.enter("systemd").and_then(|folder| folder.enter("system"));
        let Some(units) = units.ok().filter(|_| !texts.contains_key(TMP)) else { return Ok(()) };
        match mkdirat(&units.0, DROP_INS, Mode::RWXU) {
            Ok(()) => units.set_owner_and_mode(&units.enter(DROP_INS)?.0, 0o755)?,
            Err(Errno::EXIST) => (),
            Err(error) => return Err(error.into()),
        }
        let Ok(drop_ins) = units.enter(DROP_INS) else { return Ok(()) };
        drop_ins.replace(texts, TMP, TMP_ON_DISK.to_owned())
    }

    /// Gives a new entry the owner of the folder, which is root of the container, and a mode without the umask of the
    /// daemon.
    fn set_owner_and_mode(&self, entry: impl AsFd, mode: RawMode) -> io::Result<()> {
        let folder = fstat(&self.0)?;
        fchown(&entry, Some(Uid::from_raw(folder.st_uid)), Some(Gid::from_raw(folder.st_gid)))?;
        Ok(fchmod(&entry, Mode::from_raw_mode(mode))?)
    }

    /// Replaces a file unless the container has changed it.
    fn replace(&self, texts: &mut WrittenTexts, name: &str, text: String) -> io::Result<()> {
        // A link or a special file belongs to a service of the container.
        let Ok(present) = self.read(name) else { return Ok(()) };
        let present = present.as_deref();
        if present != Some(text.as_str()) {
            if !is_untouched(present, texts.get(name).map(String::as_str)) {
                return Ok(());
            }
            self.write(name, &text)?;
        }
        texts.insert(name.to_owned(), text);
        Ok(())
    }

    /// Adds a line with the host name to `hosts`, as Debian does. Keeps all other lines.
    fn add_to_hosts(&self, texts: &mut WrittenTexts, address: &str, name: &str) -> io::Result<()> {
        let Ok(present) = self.read(HOSTS) else { return Ok(()) };
        let present = present.as_deref().unwrap_or(LOCALHOST);
        let line = format!("{address}\t{name}");
        let written = texts.get(HOSTS).map(String::as_str);
        if let Some(text) = hosts_with_name(present, written, name, &line) {
            self.write(HOSTS, &text)?;
            texts.insert(HOSTS.to_owned(), line);
        }
        Ok(())
    }

    /// Returns the text of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns an error if the name is a link or not a regular file, or if the file is too large or not UTF-8.
    fn read(&self, name: &str) -> io::Result<Option<String>> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match openat(&self.0, name, flags, Mode::empty()) {
            Ok(file) => File::from(file),
            Err(Errno::NOENT) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > SIZE_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        io::read_to_string(file).map(Some)
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let temporary = format!(".{name}.scrap");
        let temporary = temporary.as_str();
        match unlinkat(&self.0, temporary, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => (),
            Err(error) => return Err(error.into()),
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(&self.0, temporary, flags, Mode::empty())?);
        file.write_all(text.as_bytes())?;
        self.set_owner_and_mode(&file, 0o644)?;
        // Otherwise the file could be empty after a power failure, which looks like a change by the administrator.
        file.sync_all()?;
        Ok(renameat(&self.0, temporary, &self.0, name)?)
    }
}

#[cfg(test)]
mod tests;
