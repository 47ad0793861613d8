//! Reads single paths of backups. A path means the same as in a snapshot, and causes the same errors. The outer error
//! of each result is one of the target, and the inner error is one of the path.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;
use scrap_host_storage::any::AnyDatasets;
use scrap_host_storage::file_tree::{CONTAINER_FILES, FolderEntry, FoundFile};
use scrap_schema::api::FileKind;

use super::scratch::{blocking, path_in_data};
use super::{Kind, Progress, Result, Scratch, Target, TargetErrorKind};

impl Target {
    /// Provides a file or a folder of a backup. The caller removes the temporary folder when it has closed the file.
    ///
    /// # Errors
    /// Returns an error if the backup cannot be read completely, or if the storage of this node is full.
    pub async fn find(
        &self,
        datasets: &AnyDatasets,
        location: &str,
        (path, is_container): (&str, bool),
    ) -> Result<io::Result<(FoundFile, Scratch)>> {
        let check_out = async |only: &str| {
            self.check_out(datasets, location, Some(only), &Progress::default()).await
        };
        let Kind::Restic(restic) = &self.0 else {
            let files = check_out("/").await?;
            let found = files.file_tree(is_container).and_then(|tree| tree.find(path));
            return with_folder(found, files).await;
        };
        // Most paths have no links. To resolve one takes a call of restic for each of its names.
        if !has_parent_name(path) {
            let files = check_out(&path_in_data(path, is_container)).await?;
            let plain = Path::new(path.trim_start_matches('/'));
            let tree = files.file_tree(is_container).ok();
            match tree
                .filter(|tree| tree.open_plain(plain, OFlags::PATH).is_ok())
                .map(|it| it.find(path))
            {
                Some(found) => return with_folder(found, files).await,
                None => files.remove().await?,
            }
        }
        let (shown, real) = match restic.resolve(location, path, is_container).await? {
            Ok(resolved) => (resolved.path, Path::new("/").join(resolved.real)),
            Err(error) => return Ok(Err(error)),
        };
        let in_data =
            PathBuf::from_iter(["/"].into_iter().chain(is_container.then_some(CONTAINER_FILES)));
        let in_data: PathBuf = in_data.iter().chain(real.iter().skip(1)).collect();
        // The patterns of restic are text.
        let files = check_out(in_data.ancestors().find_map(Path::to_str).unwrap_or("/")).await?;
        let found = files.file_tree(is_container).and_then(|tree| tree.find_as(&real, &shown));
        with_folder(found, files).await
    }

    /// Like [`Self::find`], but provides a symbolic link itself.
    ///
    /// # Errors
    /// Returns an error if the backup cannot be read, or if the storage of this node is full.
    pub async fn find_link(
        &self,
        datasets: &AnyDatasets,
        location: &str,
        (path, is_container): (&str, bool),
    ) -> Result<io::Result<(FoundFile, Scratch)>> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let folder = match &self.0 {
            Kind::Pool(_) => Path::new("/").join(folder),
            Kind::Restic(restic) => match restic.resolve(location, folder, is_container).await? {
                Ok(resolved) => Path::new("/").join(resolved.real),
                Err(error) => return Ok(Err(error)),
            },
        };
        let only = path_in_data(&folder.join(name).to_string_lossy(), is_container);
        let files = self.check_out(datasets, location, Some(&only), &Progress::default()).await?;
        let found =
            files.file_tree(is_container).and_then(|it| it.find_link(&folder, name.as_ref()));
        with_folder(found, files).await
    }

    /// Lists a folder in a backup by name, at most `limit` entries. Also returns whether there are more.
    ///
    /// # Errors
    /// Returns an error if the backup cannot be read.
    pub async fn list_folder(
        &self,
        location: &str,
        (path, is_container): (&str, bool),
        limit: usize,
    ) -> Result<io::Result<(Vec<FolderEntry>, bool)>> {
        let restic = match &self.0 {
            Kind::Restic(restic) => restic,
            Kind::Pool(pool) => {
                let (files, path) =
                    (pool.mount(location, &Progress::default()).await?, path.to_owned());
                let tree = files.file_tree(is_container);
                let listed =
                    blocking(move || match tree.and_then(|it| it.find(&path)?.list(limit)) {
                        Err(error) if is_caused_by_path(&error) => Ok(Err(error)),
                        listed => listed.map(Ok),
                    });
                let listed = pool.examine(location, listed.await).await;
                return files.remove().await.and(listed);
            }
        };
        if !has_parent_name(path) {
            // `restic ls` needs one call, but prints neither the targets of links nor names that are not text.
            let is_exact = |entry: &FolderEntry| {
                let name = String::from_utf8_lossy(&entry.name);
                entry.kind != FileKind::Link && !name.contains(char::REPLACEMENT_CHARACTER)
            };
            match restic.list_folder(location, &path_in_data(path, is_container), limit).await {
                Ok(listed) if listed.0.iter().all(is_exact) => return Ok(Ok(listed)),
                Err(error) if error.kind != TargetErrorKind::NoSuchPath => return Err(error),
                Ok(_) | Err(_) => (),
            }
        }
        restic.list_exactly(location, path, is_container, limit).await
    }
}

fn is_caused_by_path(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, InvalidInput, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory | InvalidInput | InvalidFilename)
        || Errno::from_io_error(error) == Some(Errno::LOOP)
}

/// Returns whether a path contains `..`, whose meaning depends on the links before it.
fn has_parent_name(path: &str) -> bool {
    path.split('/').any(|name| name == "..")
}

async fn with_folder(
    found: io::Result<FoundFile>,
    files: Scratch,
) -> Result<io::Result<(FoundFile, Scratch)>> {
    match found {
        Ok(found) => Ok(Ok((found, files))),
        Err(error) => files.remove().await.map(|()| Err(error)),
    }
}
