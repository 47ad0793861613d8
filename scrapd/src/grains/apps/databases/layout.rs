//! Finds the data of a service through its mounts, and compares this between two of its versions. Blocks.
//!
//! A *path* is a directory as the service sees it, and its *place* is the same directory in the grain.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use scrap_host::app::{SHARED, locate};
use scrap_host::storage::file_tree::{FileTree, FolderEntry};
use scrap_schema::api::FileKind;
use scrap_schema::spec::VolumeMount;
use scrap_schema::spec::app::{
    LAYER_FILES, LAYERS, MountKind, PrivateValues, Service, ServiceMount,
};
use serde_json::Value;

use super::{MARIADB, POSTGRESQL, Release, is_data, server_in, variables_of};

pub(super) const VOLUMES: &str = "/volumes";
/// A search visits this many folders, the outer ones first, and lists this many entries of each.
const FOLDERS_MAX: usize = 5_000;
const ENTRIES_MAX: usize = 1_000;
/// The data directory in the official images of MariaDB and MySQL.
const MYSQL_DIRECTORY: &str = "/var/lib/mysql";

/// Where one version of a service has its data.
#[derive(Debug, PartialEq)]
pub(super) struct Layout {
    release: Option<Release>,
    /// The place of its writable layer.
    layer: PathBuf,
    /// All its mounts, outer ones first.
    mounts: Vec<ServiceMount>,
    /// The mounts that only its image declares.
    image_volumes: Vec<ServiceMount>,
    /// The path of the database according to the settings. An entrypoint can choose another one.
    directory: Option<PathBuf>,
    /// Whether MariaDB converts older data.
    upgrades_itself: bool,
}

/// The data of a server.
#[derive(Debug)]
pub(super) struct Database {
    pub(super) path: PathBuf,
    place: PathBuf,
    pub(super) written_by: Release,
}

/// Why a new version of a service could not use the data.
#[derive(Debug)]
pub(super) enum Conflict {
    Database(Mismatch),
    /// The database at this path is in the writable layer, which the update discards.
    InLayer(PathBuf),
    /// The image declares another path in place of one that has files.
    MovedVolume {
        old: String,
        new: String,
    },
}

/// A database that its new server could not read, or would not find.
#[derive(Debug)]
pub(super) struct Mismatch {
    pub(super) data: Database,
    /// The new server.
    pub(super) release: Release,
    /// Whether it would create a database instead.
    starts_empty: bool,
    /// Whether it would do so in a volume that the user has added.
    pub(super) has_new_volume: bool,
    /// Whether a dump with the old image can move the data to the new directory.
    pub(super) can_convert: bool,
}

impl Mismatch {
    pub(super) fn is_downgrade(&self) -> bool {
        self.data.written_by.is_newer_than(&self.release)
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InLayer(path) => {
                write!(f, "would lose its database in {path:?}, which is in no volume")
            }
            Self::MovedVolume { old, new } => {
                write!(f, "would start without its files in {old}, because its image uses {new}")
            }
            Self::Database(Mismatch { data, release, starts_empty: true, .. }) => write!(
                f,
                "would start {release} on an empty database, without the data of {} in {:?}",
                data.written_by, data.path
            ),
            Self::Database(Mismatch { data, release, .. }) => {
                write!(f, "would run {release} with data of {}", data.written_by)
            }
        }
    }
}

impl Layout {
    /// `config` is that of the image, and `shared` are the volumes of the grain.
    pub(super) fn new(
        name: &str,
        service: &Service,
        config: &Value,
        values: &PrivateValues,
        shared: &[VolumeMount],
    ) -> Self {
        let expand = |text: &String| values.expand(text).unwrap_or_else(|_| text.clone());
        let variable = |name: &str| {
            let of_image = || Some(variables_of(config).find(|it| it.0 == name)?.1.to_owned());
            service.env.get(name).map(expand).or_else(of_image)
        };
        let declared = config.pointer("/config/Volumes").and_then(Value::as_object);
        let declared: Vec<_> = declared.into_iter().flat_map(|it| it.keys()).collect();
        let mounts = service.all_mounts(name, declared.iter().copied(), shared);
        let release = server_in(&service.image, config);
        let directory = release.as_ref().and_then(|it| {
            if *it.server == POSTGRESQL {
                return variable("PGDATA");
            }
            let words: Vec<_> = service.command.iter().flatten().map(expand).collect();
            let option = words.iter().rev().find_map(|it| it.strip_prefix("--datadir="));
            let is_official = declared.iter().any(|it| Path::new(it) == MYSQL_DIRECTORY);
            option.or(is_official.then_some(MYSQL_DIRECTORY)).map(str::to_owned)
        });
        let is_of_image = |it: &&ServiceMount| is_data(it) && !service.mounts.contains(it);
        let upgrade = variable("MARIADB_AUTO_UPGRADE").unwrap_or_default();
        Self {
            image_volumes: mounts.iter().filter(is_of_image).cloned().collect(),
            mounts,
            layer: Path::new(LAYERS).join(name),
            directory: directory.map(PathBuf::from),
            upgrades_itself: !["", "0"].contains(&upgrade.as_str())
                && release.as_ref().is_some_and(|it| *it.server == MARIADB),
            release,
        }
    }

    /// Returns why this version could not use the data that are there. A new service has no `old` version.
    pub(super) fn conflict(
        &self,
        old: Option<&Self>,
        tree: &FileTree,
    ) -> io::Result<Option<Conflict>> {
        if let Some(path) = old.map(|it| it.database_in_layer(tree)).transpose()?.flatten()
            && locate(&self.mounts, path).is_none()
        {
            return Ok(Some(Conflict::InLayer(path.to_owned())));
        }
        match (&self.release, old) {
            (Some(release), _) => Ok(self.mismatch(release, old, tree)?.map(Conflict::Database)),
            (None, Some(old)) => self.moved_volume(old, tree),
            (None, None) => Ok(None),
        }
    }

    /// Returns whether its data directory is outside of all mounts.
    pub(super) fn lacks_volume(&self) -> bool {
        self.directory.as_ref().is_some_and(|it| locate(&self.mounts, it).is_none())
    }

    /// Returns the path of its database, if it has created one in its writable layer.
    fn database_in_layer(&self, tree: &FileTree) -> io::Result<Option<&Path>> {
        let Some((release, path)) =
            self.release.as_ref().zip(self.directory.as_deref()).filter(|_| self.lacks_volume())
        else {
            return Ok(None);
        };
        let inner = path.strip_prefix("/").unwrap_or(path);
        let places = LAYER_FILES.map(|it| self.layer.join(it).join(inner));
        Ok((!search(tree, places, release.server.marker)?.is_empty()).then_some(path))
    }

    fn mismatch(
        &self,
        release: &Release,
        old: Option<&Self>,
        tree: &FileTree,
    ) -> io::Result<Option<Mismatch>> {
        let unreadable = |data: Database| {
            let is_upgraded = self.upgrades_itself && !data.written_by.is_newer_than(release);
            (data.written_by != *release && !is_upgraded).then(|| Mismatch {
                data,
                release: release.clone(),
                starts_empty: false,
                has_new_volume: false,
                can_convert: false,
            })
        };
        let found = self.database(release, tree)?;
        let before = old.map(|it| it.database(release, tree)).transpose()?.flatten();
        let Some((old, data)) = old.zip(before).filter(|(old, data)| old.has_used(data)) else {
            return Ok(found.and_then(unreadable));
        };
        let place = self.directory.as_ref().and_then(|it| self.place_of(it));
        let can_convert = *release.server == POSTGRESQL
            && !data.written_by.is_newer_than(release)
            && data.place.starts_with(VOLUMES)
            && place.is_some_and(|it| it.starts_with(VOLUMES));
        if self.finds(&data, old) {
            return Ok(unreadable(data).map(|it| Mismatch { can_convert, ..it }));
        }
        // The user has prepared another database, or a conversion has ended.
        if let Some(other) = found.filter(|it| Some(&it.path) == self.directory.as_ref()) {
            let is_stale = data.written_by.is_newer_than(release);
            return Ok(unreadable(if is_stale { data } else { other }));
        }
        let mount = locate(&self.mounts, self.directory.as_ref().unwrap_or(&data.path));
        let has_new_volume = mount.is_some_and(|(it, _)| {
            !self.image_volumes.contains(it) && old.mounts.iter().all(|old| old.source != it.source)
        });
        let release = release.clone();
        Ok(Some(Mismatch { data, release, starts_empty: true, has_new_volume, can_convert }))
    }

    /// Returns `false` for data of another version that only lie in one of its volumes.
    fn has_used(&self, data: &Database) -> bool {
        Some(&data.path) == self.directory.as_ref()
            || self.release.as_ref().is_none_or(|it| *it == data.written_by)
    }

    /// Returns whether the server would open the database of its old version.
    fn finds(&self, data: &Database, old: &Self) -> bool {
        let leads_to_it = |path: &Path| self.place_of(path).as_ref() == Some(&data.place);
        match &self.directory {
            Some(directory) if leads_to_it(directory) => true,
            Some(_) => self.directory == old.directory && leads_to_it(&data.path),
            None => self.path_of(&data.place).is_some(),
        }
    }

    /// Returns the database that it most likely uses, among those with the format of `wanted`.
    fn database(&self, wanted: &Release, tree: &FileTree) -> io::Result<Option<Database>> {
        let marker = wanted.server.marker;
        let own = self.release.as_ref().filter(|it| it.server.marker == marker);
        let place = self.directory.as_ref().and_then(|it| self.place_of(it));
        let mut found = BTreeMap::new();
        match place {
            // Another node can have these files.
            Some(place) if place.starts_with(SHARED) => drop(found.insert(place, String::new())),
            place => {
                let volumes =
                    self.mounts.iter().filter(|it| is_data(it)).filter_map(place_of_mount);
                found = search(tree, place.into_iter().chain(volumes), marker)?;
            }
        }
        let all = found.into_iter().filter_map(|(place, version)| {
            // Only the marker of PostgreSQL contains the version.
            let written_by = Release::parse(wanted.server, &version).or(own.cloned())?;
            Some(Database { path: self.path_of(&place)?, place, written_by })
        });
        Ok(all.min_by_key(|it| {
            let is_inside = self.directory.as_ref().is_some_and(|own| it.path.starts_with(own));
            let is_directory = Some(&it.path) == self.directory.as_ref();
            (!is_directory, Some(&it.written_by) != own, !is_inside, it.path.iter().count())
        }))
    }

    /// Finds a volume of the old image that has files, if the new image has replaced it.
    fn moved_volume(&self, old: &Self, tree: &FileTree) -> io::Result<Option<Conflict>> {
        let is_outside = |volume: &ServiceMount, layout: &Self| {
            let path = Path::new(&volume.target);
            let targets = || layout.mounts.iter().map(|it| Path::new(&it.target));
            !targets().any(|it| it.starts_with(path) || path.starts_with(it))
        };
        let Some(new) = self.image_volumes.iter().find(|it| is_outside(it, old)) else {
            return Ok(None);
        };
        for volume in old.image_volumes.iter().filter(|it| is_outside(it, self)) {
            if !entries(tree, &Path::new(VOLUMES).join(&volume.source))?.is_empty() {
                let (old, new) = (volume.target.clone(), new.target.clone());
                return Ok(Some(Conflict::MovedVolume { old, new }));
            }
        }
        Ok(None)
    }

    fn place_of(&self, path: &Path) -> Option<PathBuf> {
        let (mount, rest) = locate(&self.mounts, path)?;
        Some(sources_of(mount.kind)?.join(rest))
    }

    /// Returns the path at which no other mount covers a place.
    fn path_of(&self, place: &Path) -> Option<PathBuf> {
        let through = |it: &ServiceMount| {
            let rest = place.strip_prefix(place_of_mount(it)?).ok()?;
            Some(Path::new(&it.target).iter().chain(rest).collect::<PathBuf>())
        };
        let paths = self.mounts.iter().filter_map(through);
        let visible = paths.filter(|it| self.place_of(it).as_deref() == Some(place));
        visible.min_by_key(|it| Some(it) != self.directory.as_ref())
    }
}

/// Returns the directory with the sources of the mounts that can contain a database.
fn sources_of(kind: MountKind) -> Option<&'static Path> {
    match kind {
        MountKind::Volume | MountKind::Folder => Some(Path::new(VOLUMES)),
        MountKind::Shared => Some(Path::new(SHARED)),
        MountKind::Project | MountKind::Tmpfs | MountKind::TimeZone => None,
    }
}

fn place_of_mount(mount: &ServiceMount) -> Option<PathBuf> {
    Some(sources_of(mount.kind)?.join(&mount.source))
}

fn entries(tree: &FileTree, folder: &Path) -> io::Result<Vec<FolderEntry>> {
    match tree.find(&folder.to_string_lossy()).and_then(|it| it.list(ENTRIES_MAX)) {
        // The volume is new or a single file, or the services have removed the folder meanwhile.
        Err(error) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => {
            Ok(Vec::new())
        }
        listed => Ok(listed?.0),
    }
}

/// Searches folders of a grain for files with a name. Returns their folders, each with the content of the file if that is
/// only a version.
pub(super) fn search(
    tree: &FileTree,
    folders: impl IntoIterator<Item = PathBuf>,
    marker: &str,
) -> io::Result<BTreeMap<PathBuf, String>> {
    let (mut folders, mut found) = (VecDeque::from_iter(folders), BTreeMap::new());
    for _ in 0..FOLDERS_MAX {
        let Some(folder) = folders.pop_front() else { break };
        let entries = entries(tree, &folder)?;
        if entries.iter().any(|it| it.kind == FileKind::File && it.name == marker.as_bytes()) {
            // A longer file fills the buffer, and then fails.
            let mut start = [0; 8];
            let file = tree.find(&folder.join(marker).to_string_lossy())?;
            let is_short = file.write_to(&mut start.as_mut_slice()).is_ok();
            let text = start.iter().filter(|it| is_short && (it.is_ascii_digit() || **it == b'.'));
            found.insert(folder, text.map(|it| char::from(*it)).collect());
            continue;
        }
        let inner = entries
            .iter()
            .filter(|it| it.kind == FileKind::Folder)
            .take(FOLDERS_MAX - folders.len().min(FOLDERS_MAX));
        folders.extend(inner.filter_map(|it| Some(folder.join(str::from_utf8(&it.name).ok()?))));
    }
    Ok(found)
}
