//! Stores the secrets of grains and the disk key of the node as files in memory. Each grain can read only its own. The
//! contents are never printed.
//!
//! **Invariant:** the secrets of a grain exist only while it runs or is being started. No file reaches a disk except
//! for swap space.
//!
//! **Never:** pass a secret as an argument or an environment variable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};

use scrap_schema::id::{GrainId, Name};

use scrap_host_os::files::ignore_not_found;
use scrap_host_os::tmpfs::{HOMES, is_tmpfs, random_name};

/// Directory of the secrets inside a container.
pub const INSIDE: &str = "/run/secrets";

/// The secrets of all grains of a node.
#[derive(Debug, Clone)]
pub struct SecretsDir {
    /// Symbolic link to the directory in memory.
    link: PathBuf,
}

/// Keeps the disk key of an unlocked node in memory, so that only a reboot locks the node again.
#[derive(Debug, Clone)]
pub struct DiskKeyCache(SecretsDir);

impl DiskKeyCache {
    const FILE: &str = "key";

    /// Returns the cache of the node with this run directory.
    #[must_use]
    pub fn of(run_dir: &Path) -> Self {
        Self(SecretsDir { link: run_dir.join("disk-key") })
    }

    /// Returns the key, if the node was unlocked since the machine started.
    #[must_use]
    pub fn read(&self) -> Option<String> {
        fs::read_to_string(self.0.existing_dir()?.join(Self::FILE)).ok()
    }

    /// Replaces the key.
    ///
    /// # Errors
    /// If this machine has no memory file system, or if it is full.
    pub fn write(&self, key: &str) -> io::Result<()> {
        if let Some(run_dir) = self.0.link.parent().filter(|it| !it.exists()) {
            fs::create_dir_all(run_dir)?;
            // All users must reach the socket of the daemon there, whatever the umask of the operator is.
            fs::set_permissions(run_dir, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        }
        let folder = self.0.open_or_create_dir()?;
        let new = folder.join(random_name()?);
        let mut options = fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o400).open(&new)?.write_all(key.as_bytes())?;
        fs::rename(new, folder.join(Self::FILE))
    }

    /// Deletes the key, as a reboot does.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn remove(&self) -> io::Result<()> {
        self.0.remove_all()
    }
}

impl SecretsDir {
    /// Returns the secrets of the node with this run directory.
    #[must_use]
    pub fn of(run_dir: &Path) -> Self {
        Self { link: run_dir.join("secrets") }
    }

    /// Returns the directory in memory, if it exists.
    fn existing_dir(&self) -> Option<PathBuf> {
        let folder = fs::read_link(&self.link).ok()?;
        let about = fs::symlink_metadata(&folder).ok()?;
        // Other users can write to the parent directory, so accept only a directory that belongs to this user.
        let is_own_folder = about.is_dir() && about.uid() == rustix::process::geteuid().as_raw();
        is_own_folder.then_some(folder)
    }

    fn open_or_create_dir(&self) -> io::Result<PathBuf> {
        if let Some(folder) = self.existing_dir() {
            return Ok(folder);
        }
        let name = format!("scrap-secrets.{}", random_name()?);
        // The users of a container need to pass through this directory to their own secrets, but must not list it.
        let make = |home: &Path| fs::DirBuilder::new().mode(0o711).create(home.join(&name));
        let mut homes = HOMES.iter().map(Path::new).filter(|home| is_tmpfs(home));
        let home = homes.find(|home| make(home).is_ok()).ok_or_else(|| {
            let homes = HOMES.join(" or ");
            let why = format!("this machine has no writable tmpfs at {homes} for secrets");
            io::Error::new(ErrorKind::Unsupported, why)
        })?;
        let folder = home.join(&name);
        ignore_not_found(fs::remove_file(&self.link))?;
        symlink(&folder, &self.link)?;
        Ok(folder)
    }

    /// Deletes the secrets of all grains, and their directory in memory. The node must not run.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn remove_all(&self) -> io::Result<()> {
        let Some(folder) = self.existing_dir() else { return Ok(()) };
        ignore_not_found(fs::remove_dir_all(folder))?;
        ignore_not_found(fs::remove_file(&self.link))
    }

    /// Writes the secrets of a grain and deletes its previous ones. `owner` is the user id on this machine that stands
    /// for root inside the container. Returns the directory of the secrets.
    ///
    /// # Errors
    /// If this machine has no memory file system, or if it is full.
    pub fn write_grain(
        &self,
        grain: GrainId,
        owner: Option<u32>,
        files: &BTreeMap<Name, Vec<u8>>,
    ) -> io::Result<PathBuf> {
        let folder = self.open_or_create_dir()?.join(grain.to_string());
        match fs::DirBuilder::new().mode(0o700).create(&folder) {
            // A running grain may have mounted the directory. Keep it, and delete only its contents.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => remove_contents(&folder)?,
            made => made?,
        }
        for (name, text) in files {
            let path = folder.join(name.as_str());
            let mut options = fs::OpenOptions::new();
            options.write(true).create_new(true).mode(0o400).open(&path)?.write_all(text)?;
            std::os::unix::fs::lchown(&path, owner, owner)?;
        }
        std::os::unix::fs::lchown(&folder, owner, owner)?;
        Ok(folder)
    }

    /// Deletes the secrets of a grain.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn remove(&self, grain: GrainId) -> io::Result<()> {
        let Some(folder) = self.existing_dir() else { return Ok(()) };
        ignore_not_found(fs::remove_dir_all(folder.join(grain.to_string())))
    }

    /// Deletes the secrets of all grains except for these.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn retain_grains(&self, grains: &BTreeSet<GrainId>) -> io::Result<()> {
        let Some(folder) = self.existing_dir() else { return Ok(()) };
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            let grain = entry.file_name().to_str().and_then(|name| name.parse::<GrainId>().ok());
            if !grain.is_some_and(|grain| grains.contains(&grain)) {
                ignore_not_found(fs::remove_dir_all(entry.path()))?;
            }
        }
        Ok(())
    }
}

/// Deletes everything in a directory, including what the grain has created there.
fn remove_contents(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_folder = entry.file_type()?.is_dir();
        ignore_not_found(match is_folder {
            true => fs::remove_dir_all(entry.path()),
            false => fs::remove_file(entry.path()),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_private_files_in_memory_and_are_deleted_with_their_grain() {
        let run = tempfile::tempdir().unwrap();
        let secrets = SecretsDir::of(run.path());
        let (web, mail) = (GrainId(1), GrainId(2));
        let secret = |text: &str| BTreeMap::from([("key".parse().unwrap(), text.into())]);
        let path = secrets.write_grain(web, None, &secret("first")).unwrap();
        assert!(is_tmpfs(&path));
        let same = |path: &Path| fs::metadata(path).unwrap().ino();
        let mounted = same(&path);
        fs::create_dir(path.join("planted")).unwrap();
        symlink("/etc/passwd", path.join("link")).unwrap();
        assert_eq!(secrets.write_grain(web, None, &secret("second")).unwrap(), path);
        assert_eq!(same(&path), mounted, "a grain that has mounted it must see the new files");
        let key = path.join("key");
        assert_eq!(fs::read_to_string(&key).unwrap(), "second");
        assert_eq!(fs::read_dir(&path).unwrap().count(), 1);
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!((mode(&key), mode(&path)), (0o400, 0o700));
        let other = secrets.write_grain(mail, None, &secret("x")).unwrap();
        secrets.retain_grains(&BTreeSet::from([mail])).unwrap();
        assert!(!path.exists() && other.exists());
        secrets.remove(mail).unwrap();
        secrets.remove(mail).unwrap();
        assert!(!other.exists());
        let home = fs::read_link(run.path().join("secrets")).unwrap();
        fs::remove_dir_all(home).unwrap();
        // The directory in memory is gone, as after a reboot.
        secrets.retain_grains(&BTreeSet::new()).unwrap();
        let again = secrets.write_grain(web, None, &secret("third")).unwrap();
        assert!(again.exists());
        fs::remove_dir_all(again.parent().unwrap()).unwrap();
    }
}
