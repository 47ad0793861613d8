//! Copies files between a client and a running grain, with a program that runs in the grain. So the copy ends with the
//! grain, and reaches only its files.
//!
//! In a container, this program is a fixed script. An ordinary program shares the file system of the machine. There, it
//! is `scrap-keeper`, which resolves each path with the data of the grain as the root. It can also copy files while the
//! grain does not run.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags, fchmod, mkdirat, open};

use crate::archive::{self, ArchiveError};
use crate::file_tree::FileTree;
use crate::os::files::open_in_root;
use crate::os::{self, Mounts};

/// First argument of `scrap-keeper` for a copy.
pub(crate) const PROGRAM_MODE: &str = "files";

/// Begins the first line of the output of [`FileCopy::Read`] before the content of a file. The permission bits of the
/// file follow, such as `600`, if they are known.
pub const IS_FILE: &str = "file";
/// First line of the output of [`FileCopy::Read`] before a folder as a tar archive.
pub const IS_FOLDER: &str = "folder";

/// Reads the file or folder `$1`. The archive begins with the folder itself, even if `$1` is a link to it. The second
/// form of `stat` is that of FreeBSD. Its tar would write files with holes in a format that `scrapctl` cannot read, and
/// takes a name that begins with `@` or `-C` for an option.
const READ: &str = r#"if [ -d "$1" ]; then
  cd -P -- "$1" || exit
  [ "$PWD" != / ] || { echo 'cannot copy the root of a running system: use a snapshot' >&2; exit 1; }
  echo folder; name=${PWD##*/}; format=
  case $(tar --version 2>/dev/null) in bsdtar*)
    format=--format=gnutar; case $name in [@-]*) name=./$name ;; esac
  esac
  cd .. && exec tar -c $format -f - -- "$name"
fi
mode=$(stat -L -c %a "$1" 2>/dev/null || stat -L -f %Lp "$1" 2>/dev/null) || mode=
echo "file $mode"; exec dd bs=65536 if="$1""#;
/// Writes the file `$1`, or the file `$2` in the folder `$1`. It gets the permission bits `$3` before any content. The
/// last program reports why a file cannot be created.
const WRITE: &str = r#"target=$1
if [ -d "$target" ] && [ -n "$2" ]; then target=${target%/}/$2; fi
if [ -n "$3" ]; then
  umask 077
  [ -e "$target" ] || dd if=/dev/null of="$target" 2>/dev/null
  if [ -f "$target" ]; then chmod "$3" "$target" || exit; fi
fi
exec dd bs=65536 of="$target""#;
/// Unpacks an archive into the folder `$1`. If this folder exists and `$2` is not empty, into its folder `$2`.
const UNPACK: &str = r#"target=$1
if [ -d "$target" ] && [ -n "$2" ]; then target=${target%/}/$2; fi
[ -d "$target" ] || mkdir -- "$target" || exit
exec tar -x -f - -C "$target""#;

/// A copy of files out of a running grain or into it. Paths begin at the root of its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileCopy {
    /// Writes [`IS_FILE`] and the content of a file to stdout, or [`IS_FOLDER`] and a tar archive.
    Read(String),
    /// Writes stdin to a file. The file gets these permission bits. `None`: it keeps its own, or gets the default.
    Write(CopyTarget, Option<u32>),
    /// Unpacks a tar archive from stdin into a folder, which is created if it does not exist.
    Unpack(CopyTarget),
}

/// The place of a copy in a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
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
            Self::Read(path) => path,
            Self::Write(target, _) | Self::Unpack(target) => &target.path,
        }
    }

    /// Returns the arguments of the script and of `scrap-keeper`.
    fn arguments(&self) -> [String; 3] {
        let (name, mode) = match self {
            Self::Read(_) => (None, None),
            Self::Write(target, mode) => (target.name.clone(), *mode),
            Self::Unpack(target) => (target.name.clone(), None),
        };
        let mode = mode.map(|mode| format!("{mode:o}"));
        [self.path().to_owned(), name.unwrap_or_default(), mode.unwrap_or_default()]
    }

    /// Returns the command for a container. Its paths are arguments, never a part of the script.
    pub(crate) fn command_in_container(&self) -> Vec<String> {
        let script = match self {
            Self::Read(_) => READ,
            Self::Write(..) => WRITE,
            Self::Unpack(_) => UNPACK,
        };
        let command = ["sh", "-c", script, "sh"].map(str::to_owned);
        command.into_iter().chain(self.arguments()).collect()
    }

    /// Returns the command for an ordinary program. It has to run in the data of the grain.
    pub(crate) fn command_on_host(&self, keeper: &Path) -> Vec<String> {
        let verb = match self {
            Self::Read(_) => "read",
            Self::Write(..) => "write",
            Self::Unpack(_) => "unpack",
        };
        let command = [keeper.to_string_lossy().into_owned(), PROGRAM_MODE.to_owned(), verb.into()];
        command.into_iter().chain(self.arguments()).collect()
    }
}

/// Entry point of `scrap-keeper files`. The working directory is the root of the grain's files.
pub(crate) fn run(arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let arguments: Vec<String> = arguments.filter_map(|word| word.into_string().ok()).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["read", path, ..] => read(path),
        ["write", path, name, mode] => write(path, name, mode),
        ["unpack", path, name, ..] => unpack(path, name),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "invalid arguments")),
    }
}

fn open_root() -> io::Result<OwnedFd> {
    Ok(open(".", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

fn open_folder(root: &OwnedFd, path: &str) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(open_in_root(root, path, flags, Mode::empty(), Mounts::Cross)?)
}

/// Returns the path of a copy, as the scripts determine it.
fn target(root: &OwnedFd, path: &str, name: &str) -> String {
    match !name.is_empty() && open_folder(root, path).is_ok() {
        true => format!("{}/{name}", path.trim_end_matches('/')),
        false => path.to_owned(),
    }
}

fn read(path: &str) -> io::Result<()> {
    let found = FileTree::of_running_program(Path::new("."))?.find(path)?;
    // Without the buffer for lines that `io::stdout` has.
    let mut out = File::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdout(), 3)?);
    match found.is_folder() {
        true => writeln!(out, "{IS_FOLDER}")?,
        false => writeln!(out, "{IS_FILE} {:o}", found.mode())?,
    }
    found.write_to(&mut out)
}

fn write(path: &str, name: &str, mode: &str) -> io::Result<()> {
    let root = open_root()?;
    let target = target(&root, path, name);
    let mode = (!mode.is_empty()).then(|| u32::from_str_radix(mode, 8)).transpose();
    let mode = mode.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    // The open neither waits for a pipe nor takes over a terminal.
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
    let flags = flags | OFlags::NONBLOCK | OFlags::NOCTTY;
    // A private file is never readable by others.
    let created = Mode::from(if mode.is_some() { 0o600 } else { 0o666 });
    let opened = open_in_root(&root, &target, flags, created, Mounts::Cross)?;
    let mut file = File::from(opened);
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a file"));
    }
    let Some(mode) = mode else { return io::copy(&mut io::stdin().lock(), &mut file).map(drop) };
    // An incomplete program cannot be started.
    fchmod(&file, os::permissions(mode & 0o666))?;
    io::copy(&mut io::stdin().lock(), &mut file)?;
    Ok(fchmod(&file, os::permissions(mode))?)
}

fn unpack(path: &str, name: &str) -> io::Result<()> {
    let root = open_root()?;
    let target = target(&root, path, name);
    let folder = match open_folder(&root, &target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            make_folder(&root, &target)?;
            open_folder(&root, &target)?
        }
        opened => opened?,
    };
    archive::unpack_over(io::stdin().lock(), folder).map_err(with_cause)
}

fn make_folder(root: &OwnedFd, path: &str) -> io::Result<()> {
    let path = path.trim_end_matches('/');
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let parent = open_folder(root, if parent.is_empty() { "/" } else { parent })?;
    Ok(mkdirat(&parent, name, Mode::from(0o777))?)
}

/// Adds the cause to the message of an error.
fn with_cause(error: ArchiveError) -> io::Error {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    io::Error::other(format!("{error}{}", cause.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs bsdtar"]
    async fn folder_from_bsdtar_contains_plain_files() {
        let bsdtar = Path::new("/usr/bin/bsdtar");
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(bsdtar, root.path().join("tar")).unwrap();
        let folder = root.path().join("@types");
        std::fs::create_dir(&folder).unwrap();
        File::create(folder.join("holes")).unwrap().set_len(1 << 20).unwrap();
        let command = FileCopy::Read(folder.display().to_string()).command_in_container();
        let mut shell = crate::run::command("/bin/sh".as_ref(), &command[1..]);
        shell.env("PATH", root.path()).stdout(std::process::Stdio::piped());
        let output = shell.output().await.unwrap().stdout;
        let mut archive = tar::Archive::new(output.strip_prefix(b"folder\n").unwrap());
        let file = archive.entries().unwrap().last().unwrap().unwrap();
        assert_eq!((&*file.path_bytes(), file.size()), (&b"./@types/holes"[..], 1 << 20));
    }

    #[test]
    fn paths_are_never_part_of_a_script() {
        let target = CopyTarget { path: "/a; b".to_owned(), name: Some("$(c)".to_owned()) };
        for copy in [FileCopy::Write(target.clone(), None), FileCopy::Unpack(target)] {
            let command = copy.command_in_container();
            assert!(!command[2].contains("a; b") && !command[2].contains("$(c)"), "{command:?}");
            assert_eq!(command[4..], ["/a; b", "$(c)", ""]);
            assert_eq!(copy.command_on_host(Path::new("/k"))[3..], ["/a; b", "$(c)", ""]);
        }
    }
}
