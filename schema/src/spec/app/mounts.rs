//! Combines the mounts of a service with those of its image and of its grain.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{MountKind, Service, ServiceMount, is_volume_path};
use crate::spec::VolumeMount;

/// The directory below `/volumes` for the read-only paths of a project that exceed its secret. Each copy has the hash of
/// its content in its name. So an edit is a new version of the application, which can be undone.
pub const HASHED_COPIES: &str = "_files";

/// Returns whether the source of a mount is in [`HASHED_COPIES`].
#[must_use]
pub fn is_hashed_copy(source: &str) -> bool {
    Path::new(source).starts_with(HASHED_COPIES)
}

/// Returns the volume for a path that the image of a service declares, unless the path is invalid.
#[must_use]
pub fn image_volume(service: &str, path: &str) -> Option<ServiceMount> {
    let parts: Vec<_> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    let path = Some(parts.join("/")).filter(|path| is_volume_path(path))?;
    Some(ServiceMount::new(
        MountKind::Volume,
        format!(".image/{service}/{path}"),
        format!("/{path}"),
    ))
}

impl Service {
    /// Returns its mounts, outer ones first. Its own replace the shared volumes of the grain, and both replace the
    /// volumes that its image declares.
    pub fn all_mounts<'a>(
        &self,
        name: &str,
        declared: impl Iterator<Item = &'a String>,
        shared: &[VolumeMount],
    ) -> Vec<ServiceMount> {
        let shared = shared.iter().filter_map(|it| {
            Some(ServiceMount::new(MountKind::Shared, it.source().to_owned(), it.path.clone()?))
        });
        let all = declared
            .filter_map(|it| image_volume(name, it))
            .chain(shared)
            .chain(self.mounts.iter().cloned());
        let by_target = all.map(|mount| (PathBuf::from(&mount.target), mount));
        by_target.collect::<BTreeMap<_, _>>().into_values().collect()
    }
}
