//! Both sides of the child process that unpacks layers: `PROGRAM unpack-image TREE COUNT LAYER…`.
//!
//! The child opens its files, enters a user namespace, and writes one byte to stdout. The parent maps the ids, and
//! writes one byte to its stdin. The child reports an error on stderr, with the hint in the second line.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{Gid, Mode, Uid};
use rustix::process::{Resource, Rlimit};
use rustix::thread::{self, UnshareFlags};

use super::{COMMAND, Job, layer};
use crate::archive::ArchiveLimits;
use crate::error::{ImageError, Result};
use crate::paths::remove;

const MEMORY_MAX: u64 = 1 << 30;
/// Maximum number of bytes of the messages of the child.
const MESSAGE_MAX: u64 = 4096;

/// The locked folder beside a root in which this root is unpacked. It is removed when this value is dropped.
struct Staging {
    path: PathBuf,
    lock: File,
}

impl Staging {
    /// Waits until no other call uses the folder.
    fn lock(root: &Path) -> io::Result<Self> {
        let mut name = std::ffi::OsString::from(".unpacking-");
        name.push(root.file_name().ok_or(io::ErrorKind::InvalidFilename)?);
        let path = root.with_file_name(name);
        loop {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            let lock = match File::open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            lock.lock()?;
            // The call that had the lock has removed its folder.
            let locked = lock.metadata()?.ino();
            if fs::metadata(&path).is_ok_and(|present| present.ino() == locked) {
                return Ok(Self { path, lock });
            }
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove an incomplete root");
        }
    }
}

/// Creates the root. `input` becomes the stdin of the child, and `start` writes to it. Blocks.
pub(super) fn create(job: &Job, input: PipeReader, start: PipeWriter) -> Result<()> {
    let staging = Staging::lock(&job.root).map_err(ImageError::of_disk)?;
    if fs::symlink_metadata(&job.root).is_ok() {
        return Err(ImageError::new(format!("`{}` exists already", job.root.display())));
    }
    let tree = staging.path.join("root");
    remove(&tree)
        .and_then(|()| fs::create_dir(&tree))
        .and_then(|()| fs::set_permissions(&tree, Permissions::from_mode(0o755)))
        .and_then(|()| chown(&tree, Some(job.base), Some(job.base)))
        .map_err(ImageError::of_disk)?;
    run(job, &tree, input, start)?;
    rustix::fs::syncfs(&staging.lock).map_err(ImageError::of_disk)?;
    fs::rename(&tree, &job.root)
        .and_then(|()| File::open(staging.path.join(".."))?.sync_all())
        .map_err(ImageError::of_disk)
}

fn run(job: &Job, tree: &Path, input: PipeReader, start: PipeWriter) -> Result<()> {
    let failed =
        |error| ImageError::caused(&format!("cannot run `{}`", job.program.display()), &error);
    #[expect(clippy::disallowed_methods, reason = "this package cannot use `scrap-host-os`")]
    let mut child = Command::new(&job.program)
        .arg(COMMAND)
        .arg(tree)
        .arg(job.count.to_string())
        .args(&job.layers)
        .env_clear()
        .stdin(input)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    let mapped = map_ids(&mut child, job, start);
    if mapped.is_err() {
        let _has_ended = child.kill();
    }
    let mut message = Vec::new();
    let read = child.stderr.take().map(|it| it.take(MESSAGE_MAX).read_to_end(&mut message));
    let status = child.wait().map_err(failed)?;
    read.transpose().map_err(failed)?;
    mapped.map_err(|error| no_namespace(&error))?;
    let message = String::from_utf8_lossy(&message);
    let mut lines = message.lines().filter(|line| !line.is_empty()).map(str::to_owned);
    match (status.code(), lines.next()) {
        (Some(0), None) => Ok(()),
        (Some(0), Some(warning)) => {
            tracing::warn!(root = %job.root.display(), "{warning}");
            Ok(())
        }
        (Some(1), Some(what)) => Err(ImageError { what, hint: lines.next() }),
        _ => Err(ImageError::new(format!("the process that unpacks it ended with {status}"))
            .with_hint("check the free memory of this node; the process can use at most 1 GiB")),
    }
}

fn map_ids(child: &mut Child, job: &Job, mut start: PipeWriter) -> io::Result<()> {
    // A child that ends before this byte has reported its own error.
    if child.stdout.take().map(|mut it| it.read(&mut [0])).transpose()? == Some(1) {
        for map in ["uid_map", "gid_map"] {
            fs::write(
                format!("/proc/{}/{map}", child.id()),
                format!("0 {} {}", job.base, job.count),
            )?;
        }
        start.write_all(b"\n")?;
    }
    Ok(())
}

fn no_namespace(error: &io::Error) -> ImageError {
    ImageError::caused("cannot enter a user namespace", error)
        .with_hint("run the daemon as root, and set `user.max_user_namespaces` above 0 with sysctl")
}

/// Does the work of the child.
pub(super) fn unpack() -> Result<()> {
    let mut args = std::env::args_os().skip(2);
    let (tree, count) = (args.next(), args.next().and_then(|it| it.to_str()?.parse().ok()));
    let usage = || ImageError::new(format!("only the daemon can run `{COMMAND}`"));
    let (tree, count) = tree.zip(count).ok_or_else(usage)?;
    let layers = args.map(File::open).collect::<io::Result<Vec<File>>>().map_err(|error| {
        ImageError::caused("cannot open a layer", &error).with_hint("pull the image again")
    })?;
    rustix::process::chdir(tree).map_err(ImageError::of_disk)?;
    confine().map_err(|error| no_namespace(&error))?;
    layer::apply_all(layers, Path::new("/"), count, ArchiveLimits::default())
}

/// Makes the working directory the root of the file system, and this process the root of a new user namespace.
fn confine() -> io::Result<()> {
    let limit = |value| Rlimit { current: Some(value), maximum: Some(value) };
    let memory = rustix::process::getrlimit(Resource::Data).current.unwrap_or(u64::MAX);
    rustix::process::setrlimit(Resource::Data, limit(memory.min(MEMORY_MAX)))?;
    rustix::process::setrlimit(Resource::Core, limit(0))?;
    rustix::process::umask(Mode::from(0o022));
    #[expect(unsafe_code, reason = "rustix has no safe function for a new namespace")]
    // SAFETY: only the flag `FILES` can invalidate descriptors of other threads.
    unsafe { thread::unshare_unsafe(UnshareFlags::NEWUSER) }?;
    io::stdout().write_all(b"\n")?;
    io::stdin().read_exact(&mut [0])?;
    rustix::process::chroot(".")?;
    // These change only one thread, but `unshare` has proved that there is no other.
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    // Without the capability for another `chroot`, the process cannot leave the folder.
    let mut sets = thread::capabilities(None)?;
    sets.permitted.remove(thread::CapabilitySet::SYS_CHROOT | thread::CapabilitySet::SYS_ADMIN);
    sets.effective = sets.permitted;
    thread::set_capabilities(None, sets)?;
    let watch = || {
        let _has_ended = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(1)
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}
