//! Copies files between a client and a running grain, with `scrap-keeper` as a process of the grain. So the copy ends
//! with the grain, before its data are handed over. It reaches only its files, and needs none of its programs.
//!
//! In a container or a jail, the process has the rights of the root there. For an ordinary program, it resolves each
//! path with the data of the grain as the root. It can also copy files while such a grain or an application does not
//! run. Meanwhile, `api` of the daemon reserves its data, so that no other node takes them over.
//!
//! **Invariant:** names and links come from the grain and are not trusted. Each path is resolved with the files of the
//! grain as the root, so no link leads out of them.
//!
//! **Never:** access the files of a running container with the rights of the host.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustix::fs::{Mode, OFlags, fchmod, mkdirat};
use scrap_archive::{Destination, Outcome, copy_with_holes, look, mirror, open_folder};
use scrap_host_os::files::if_present;
use serde::{Deserialize, Serialize};

use scrap_host_os::processes::Process;
use scrap_host_os::sys;
use scrap_host_storage::file_tree::FileTree;

/// First argument of `scrap-keeper` for a copy.
pub(crate) const PROGRAM_MODE: &str = "files";
/// Last argument for a copy into a volume, which runs as the owner of its target.
pub(crate) const AS_OWNER: &str = "as-owner";
/// Last argument for a copy in the data of a container that does not run.
#[cfg(target_os = "linux")]
pub(crate) const AT_REST: &str = "at-rest";

/// Begins the first line of the output of [`FileCopy::Read`] before the content of a file. The permission bits of the
/// file follow, such as `600`.
pub const IS_FILE: &str = "file";
/// First line of the output of [`FileCopy::Read`] before a folder as a tar archive.
pub const IS_FOLDER: &str = "folder";
/// First line of the output of [`FileCopy::Read`] before a file in a tar archive.
pub const IS_PACKED_FILE: &str = "packed";
/// Precedes the path of a copied entry in the output of [`FileCopy::UnpackMissing`].
pub const COPIED: u8 = b'+';
/// Precedes the path of an entry that differs from that in the grain.
pub const DIFFERENT: u8 = b'!';

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY);

/// A copy of files out of a running grain or into it. Paths begin at the root of its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileCopy {
    /// Writes a line that states what follows to stdout, and then a file or a folder.
    Read {
        /// The file or folder.
        path: String,
        /// Whether a file is packed, too.
        packed: bool,
    },
    /// Writes stdin to a file. The file gets these permission bits. `None`: it keeps its own, or gets the default.
    Write(CopyTarget, Option<u32>),
    /// Unpacks a tar archive from stdin into a folder. If it does not exist, it is created with these permission bits.
    Unpack(CopyTarget, Option<u32>),
    /// Unpacks the entries of an archive that a folder lacks. Writes a sign, the path and a zero byte to stdout for
    /// each entry that is copied or differs.
    UnpackMissing {
        /// The folder.
        path: String,
        /// Whether nothing is changed.
        dry_run: bool,
    },
    /// Writes a line like that for a file to stdout, and then the index of this path for a mirror.
    Index(String),
    /// Applies the changes of a mirror from stdin to this folder, and makes them durable.
    Mirror(String),
    /// Removes this path with all below it.
    Remove(String),
}

/// The place of a copy in a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyTarget {
    /// The path of the copy, or of an existing folder that gets it.
    pub path: String,
    /// Name of the copy in an existing folder. `None`: the copy replaces the content of this folder.
    pub name: Option<String>,
}

impl FileCopy {
    /// Returns the path in the grain.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Read { path, .. }
            | Self::UnpackMissing { path, .. }
            | Self::Index(path)
            | Self::Mirror(path)
            | Self::Remove(path) => path,
            Self::Write(target, _) | Self::Unpack(target, _) => &target.path,
        }
    }

    /// Returns the command that enters the container of `init`. Without one, it has to run in the data of the grain.
    pub(crate) fn command(&self, keeper: &Path, init: Option<Process>) -> Vec<String> {
        // Cannot fail: these types contain no maps.
        let order = serde_json::to_string(&(self, init)).unwrap_or_default();
        vec![keeper.to_string_lossy().into_owned(), PROGRAM_MODE.to_owned(), order]
    }

    /// Performs the copy in a container or a jail with this root. `enter` makes this process one of the grain.
    pub(crate) fn run_in_system(
        &self,
        root: &Path,
        enter: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let root = File::open(root)?;
        enter()?;
        Files { tree: FileTree::of_running(root), is_system: true }.copy(self)
    }
}

/// Entry point of `scrap-keeper files`.
pub(crate) fn run(mut arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let order = arguments.next().unwrap_or_default();
    let (copy, init): (FileCopy, Option<Process>) = serde_json::from_slice(order.as_bytes())?;
    let mode = arguments.next().unwrap_or_default();
    match init {
        #[cfg(target_os = "linux")]
        None if mode == AT_REST => {
            let root = Path::new(scrap_host_storage::file_tree::CONTAINER_FILES);
            copy.run_in_system(root, crate::lxc::enter_at_rest)
        }
        None => {
            let files = Files { tree: FileTree::of_running(File::open(".")?), is_system: false };
            if mode == AS_OWNER {
                files.become_owner(&copy)?;
            }
            files.copy(&copy)
        }
        #[cfg(target_os = "linux")]
        Some(init) => {
            let root = format!("/proc/{}/root", init.pid);
            copy.run_in_system(Path::new(&root), || crate::lxc::enter(init))
        }
        #[cfg(not(target_os = "linux"))]
        Some(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Reports the result of a copy to the daemon.
pub(crate) fn exit_code(result: io::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    // Ignored: the exit status also shows the failure.
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

/// The files of the grain.
struct Files {
    tree: FileTree,
    /// Whether the grain has devices and files of the kernel of its own, so that a copy can use them.
    is_system: bool,
}

impl Files {
    fn copy(&self, copy: &FileCopy) -> io::Result<()> {
        let warning = match copy {
            FileCopy::Read { path, packed } => return self.read(path, *packed),
            FileCopy::Write(target, mode) => return self.write(&self.target(target), *mode),
            FileCopy::Unpack(target, mode) => self.unpack(&self.target(target), *mode)?,
            FileCopy::UnpackMissing { path, dry_run } => self.unpack_missing(path, *dry_run)?,
            FileCopy::Index(path) => return self.index(path),
            FileCopy::Mirror(path) => self.mirror(path)?,
            FileCopy::Remove(path) => {
                let (parent, name) = self.entry(path)?;
                return mirror::remove_tree(&parent, name);
            }
        };
        warning.map_or(Ok(()), |warning| writeln!(io::stderr(), "{warning}"))
    }

    /// Continues as the owner of the target, or of its folder if it does not exist. An archive that comes without a mode
    /// has owners of its own.
    fn become_owner(&self, copy: &FileCopy) -> io::Result<()> {
        let path = match copy {
            FileCopy::Write(target, _) | FileCopy::Unpack(target, Some(_)) => self.target(target),
            FileCopy::Unpack(_, None)
            | FileCopy::Read { .. }
            | FileCopy::UnpackMissing { .. }
            | FileCopy::Index(_)
            | FileCopy::Mirror(_)
            | FileCopy::Remove(_) => {
                return Ok(());
            }
        };
        let found = path.ancestors().find_map(|path| self.tree.identify(path.to_str()?).ok());
        if let Some((_, about)) = found.filter(|_| rustix::process::geteuid().is_root()) {
            nix::unistd::setgid(about.gid().into())?;
            nix::unistd::setuid(about.uid().into())?;
        }
        Ok(())
    }

    /// Returns the path of a copy.
    fn target(&self, target: &CopyTarget) -> PathBuf {
        match (self.tree.identify(&target.path), &target.name) {
            (Ok((path, about)), Some(name)) if about.is_dir() => path.join(name),
            (Ok((path, _)), _) => path,
            (Err(_), _) => PathBuf::from(&target.path),
        }
    }

    fn open(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        self.tree.open_path(path, flags, Mode::empty())
    }

    /// Returns the folder and the name of an entry.
    fn entry<'p>(&self, path: &'p str) -> io::Result<(File, &'p OsStr)> {
        let parts = Path::new(path).parent().zip(Path::new(path).file_name());
        let (parent, name) = parts.ok_or_else(|| io::Error::other("the path ends with no name"))?;
        Ok((self.open(parent, FOLDER)?, name))
    }

    fn index(&self, path: &str) -> io::Result<()> {
        writeln!(io::stdout(), "{IS_FILE}")?;
        let Some((parent, name)) = if_present(self.entry(path))? else { return Ok(()) };
        mirror::write_index(&parent, name, io::stdout().lock())
    }

    fn mirror(&self, path: &str) -> io::Result<Option<String>> {
        let folder = self.open(Path::new(path), FOLDER)?;
        let input = io::BufReader::with_capacity(256 << 10, io::stdin().lock());
        let warning = mirror::unpack_changes(input, folder.try_clone()?)?;
        sys::files::sync_tree(&folder)?;
        Ok(warning)
    }

    fn read(&self, path: &str, packed: bool) -> io::Result<()> {
        // Without the buffer for lines that `io::stdout` has.
        let mut out = File::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdout(), 3)?);
        let ((path, about), (_, root)) = (self.tree.identify(path)?, self.tree.identify("/")?);
        if self.is_system && (about.dev(), about.ino()) == (root.dev(), root.ino()) {
            return Err(io::Error::other(
                "cannot copy the root of a running system: use a snapshot",
            ));
        }
        // The size of devices and of the files of the kernel is not that of their content.
        let is_stream = !about.is_file() || about.dev() != root.dev() && about.blocks() == 0;
        if self.is_system && !about.is_dir() && is_stream {
            let mut file = self.open(&path, OFlags::RDONLY | OFlags::NOCTTY)?;
            writeln!(out, "{IS_FILE} {:o}", scrap_archive::safe_mode(&file)?)?;
            return io::copy(&mut file, &mut out).map(drop);
        }
        let found = self.tree.find_as(&path, &path)?;
        if found.is_folder() || packed {
            writeln!(out, "{}", if found.is_folder() { IS_FOLDER } else { IS_PACKED_FILE })?;
            return found.write_archive(&mut out);
        }
        writeln!(out, "{IS_FILE} {:o}", found.mode())?;
        found.write_to(&mut out)
    }

    fn write(&self, path: &Path, mode: Option<u32>) -> io::Result<()> {
        let mut flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::NOCTTY;
        flags.set(OFlags::NONBLOCK, !self.is_system);
        // A private file is never readable by others.
        let created = Mode::from(if mode.is_some() { 0o600 } else { 0o666 });
        let (mut file, mut input) =
            (self.tree.open_path(path, flags, created)?, io::stdin().lock());
        match (file.metadata()?.is_file(), self.is_system) {
            (true, _) => (),
            (false, true) => return io::copy(&mut input, &mut file).map(drop),
            (false, false) => {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
            }
        }
        let Some(mode) = mode else { return copy_with_holes(&mut input, &mut file).map(drop) };
        // An incomplete program cannot be started.
        fchmod(&file, sys::permissions(mode & 0o666))?;
        copy_with_holes(&mut input, &mut file)?;
        Ok(fchmod(&file, sys::permissions(mode))?)
    }

    fn unpack(&self, path: &Path, mode: Option<u32>) -> io::Result<Option<String>> {
        let (folder, new_mode) =
            match (self.open(path, FOLDER), path.parent().zip(path.file_name())) {
                (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
                    let parent = self.open(parent, FOLDER)?;
                    mkdirat(
                        &parent,
                        name,
                        sys::permissions(mode.map_or(0o777, |mode| mode | 0o700)),
                    )?;
                    (open_folder(parent, name)?, mode)
                }
                (opened, _) => (opened?, None),
            };
        let top = |name: &OsStr| self.behind_link(&folder, path, name);
        let (input, root) = (io::stdin().lock(), folder.try_clone()?);
        let copied = scrap_archive::unpack_over(input, root, Destination::Grain, &top)?;
        if let Some(mode) = new_mode {
            fchmod(&folder, sys::permissions(folder.metadata()?.mode() & !0o777 | mode))?;
        }
        Ok(copied.warning)
    }

    /// Returns the folder and the name to which a link leads, so that a restored `/var/mail` does not replace a link
    /// to `/srv/mail`. Ignores the links of other users, who could direct the copy to any file of the grain.
    fn behind_link(&self, folder: &File, path: &Path, name: &OsStr) -> Option<(File, OsString)> {
        let user = rustix::process::geteuid().as_raw();
        look(folder, name).ok().filter(|about| about.is_symlink() && about.uid() == user)?;
        let target = self.tree.resolve(&path.join(name)).ok()?;
        Some((self.tree.open_plain(target.parent()?, FOLDER).ok()?, target.file_name()?.to_owned()))
    }

    fn unpack_missing(&self, path: &str, dry_run: bool) -> io::Result<Option<String>> {
        let folder = self.open(&self.tree.identify(path)?.0, FOLDER)?;
        let (mut out, mut reported) = (BufWriter::new(io::stdout().lock()), Ok(()));
        let report = |entry: &Path, outcome| {
            let (sign, end) = match outcome {
                Outcome::Copied => (COPIED, "\0"),
                Outcome::CopiedFolder => (COPIED, "/\0"),
                Outcome::Different => (DIFFERENT, "\0"),
                Outcome::Present => return,
            };
            let entry = Path::new(path).join(entry);
            let line = [&[sign], entry.as_os_str().as_bytes(), end.as_bytes()].concat();
            if reported.is_ok() {
                reported = out.write_all(&line);
            }
        };
        let warning = scrap_archive::unpack_missing(io::stdin().lock(), &folder, dry_run, report)?;
        // The user may discard the orphan next.
        if !dry_run {
            sys::files::sync_tree(&folder)?;
        }
        reported.and_then(|()| out.flush()).map(|()| warning)
    }
}
