//! Scratch space with a size limit: an ext4 file system in a sparse file. Unlike a quota, this works on every file system
//! of the node.
//!
//! **Invariant:** a container starts even if the node cannot mount such a file. Its scratch space has no limit then.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, chown};
use std::path::Path;
use std::process::{Command, Stdio};

use scrap_host_os::files::ignore_not_found;
use scrap_schema::api::LayerUsage;
use scrap_schema::unit::Bytes;

const IMAGE: &str = "ext4";
/// The directory that replaces the file system.
const UNLIMITED: &str = "files";
const SIZE_MIN: u64 = 64 << 20;
/// Exists beside the mount point if the scratch space has a limit.
const LIMITED: &str = "limited";

/// Mounts the scratch space in `folder` at `path`, and creates it if it is missing. It gets at most half of the free
/// space of the node, and belongs to the id `root`.
pub(super) fn mount(folder: &Path, size: Bytes, root: u32, path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    fs::create_dir(path)?;
    let (image, unlimited) = (folder.join(IMAGE), folder.join(UNLIMITED));
    if !unlimited.exists() {
        let disk = rustix::fs::statvfs(folder)?;
        let size = size.0.min(disk.f_bavail.saturating_mul(disk.f_frsize) / 2).max(SIZE_MIN);
        let reused =
            image.exists() && grow(&image, size).and_then(|()| attach(&image, path)).is_ok();
        match if reused {
            Ok(())
        } else {
            create(&image, size, root).and_then(|()| attach(&image, path))
        } {
            Ok(()) => return fs::write(path.with_file_name(LIMITED), ""),
            Err(error) => {
                tracing::warn!(%error, folder = %folder.display(), "cannot limit the temporary files of a grain")
            }
        }
        ignore_not_found(fs::remove_file(&image))?;
        fs::create_dir(&unlimited)?;
    }
    chown(&unlimited, Some(root), Some(root))?;
    Ok(rustix::mount::mount_bind(unlimited, path)?)
}

/// Returns the size of the scratch space that is mounted at `path`, if it has a limit.
pub(super) fn usage(path: &Path) -> Option<LayerUsage> {
    let disk = rustix::fs::statvfs(path).ok().filter(|_| path.with_file_name(LIMITED).exists())?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let [used, limit] = [used, used.saturating_add(disk.f_bavail)]
        .map(|it| Bytes(it.saturating_mul(disk.f_frsize)));
    Some(LayerUsage { used, limit })
}

fn create(image: &Path, size: u64, root: u32) -> io::Result<()> {
    // A new file, because a container that is ending can still have the old one mounted.
    ignore_not_found(fs::remove_file(image))?;
    File::options().write(true).create_new(true).mode(0o600).open(image)?.set_len(size)?;
    // These options keep the file sparse, so its creation takes no time.
    let options =
        format!("lazy_itable_init=1,lazy_journal_init=1,num_backup_sb=0,root_owner={root}:{root}");
    let features = "sparse_super2,^resize_inode";
    run(
        "mkfs.ext4",
        &["-q", "-m", "0", "-b", "4096", "-i", "8192", "-O", features, "-E", &options],
        &[image],
    )
}

/// Enlarges a file system whose limit has been raised by half or more.
fn grow(image: &Path, size: u64) -> io::Result<()> {
    let present = fs::metadata(image)?.len();
    if size < present.saturating_add(present / 2) {
        return Ok(());
    }
    // Its exit status is also not 0 after a repair. `resize2fs` rejects a file system with errors.
    let _ = run("e2fsck", &["-f", "-y"], &[image]);
    File::options().write(true).open(image)?.set_len(size)?;
    run("resize2fs", &[], &[image])
}

/// `mount` reuses the loop device of a file that is still mounted, and releases the device with the last mount.
fn attach(image: &Path, path: &Path) -> io::Result<()> {
    run(
        "mount",
        &["-t", "ext4", "-o", "loop,discard,noatime,nodev,nosuid,noinit_itable"],
        &[image, path],
    )
}

#[expect(
    clippy::disallowed_methods,
    reason = "fixed programs of the node, which end by themselves"
)]
fn run(program: &str, options: &[&str], paths: &[&Path]) -> io::Result<()> {
    let mut command = Command::new(program);
    command
        .args(options)
        .args(paths)
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::null());
    let output =
        command.output().map_err(|error| io::Error::other(format!("`{program}`: {error}")))?;
    let message = || format!("`{program}`: {}", String::from_utf8_lossy(&output.stderr).trim());
    output.status.success().then_some(()).ok_or_else(|| io::Error::other(message()))
}
