//! Datasets that exist only during a backup or a restore. Those in the pool of the node are below `views`, so the next
//! start removes what a crash has left.

use std::path::{Path, PathBuf};

use super::command::{ZfsCommand, creation};
use super::{Result, ZfsDatasets, if_exists, remove_mountpoint};

/// Properties of a temporary dataset. It contains files of a grain, which must not gain any rights on this machine.
pub(super) const RESTRICTED: [&str; 4] =
    ["canmount=noauto", "exec=off", "setuid=off", "devices=off"];

/// A mounted dataset that its user has to destroy.
pub struct TemporaryDataset {
    pub(super) tools: ZfsCommand,
    pub(super) name: String,
    pub(super) path: PathBuf,
}

impl TemporaryDataset {
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub async fn destroy(self) -> Result<()> {
        if_exists(self.tools.zfs(&["destroy", "-r", &self.name]).await)?;
        remove_mountpoint(self.path).await
    }
}

impl ZfsDatasets {
    /// Returns the description of a temporary dataset that does not exist yet.
    pub(super) fn temporary(&self, name: &str) -> TemporaryDataset {
        let (names, tools) = (&self.inner.names, self.inner.tools.clone());
        let path = names.mounts().join("views").join(name);
        TemporaryDataset { tools, name: format!("{}/{name}", names.parent("views")), path }
    }

    /// Creates an empty, writable dataset.
    pub async fn create_temporary(&self, name: &str) -> Result<TemporaryDataset> {
        let dataset = self.temporary(name);
        let mountpoint = format!("mountpoint={}", dataset.path.display());
        let properties =
            Vec::from_iter(RESTRICTED.into_iter().chain(["readonly=off", &mountpoint]));
        dataset.tools.zfs(&creation(&properties, &dataset.name)).await?;
        self.inner.mount(&dataset.name).await?;
        Ok(dataset)
    }
}
