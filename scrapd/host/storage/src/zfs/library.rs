//! Uses libzfs_core instead of the programs where it can: if it is built in, and if the root exists in the ZFS of the
//! kernel. Otherwise every method of [`ZfsLibrary`] returns `None`, and a program does the work.

use super::names::POOL_TAG;
use super::{Result, ZfsBackend};
use crate::datasets::Cause;

#[cfg(not(feature = "libzfs"))]
mod absent;
#[cfg(feature = "libzfs")]
mod linked;

#[cfg(not(feature = "libzfs"))]
pub(super) use absent::ZfsLibrary;
#[cfg(feature = "libzfs")]
pub(super) use linked::ZfsLibrary;

/// Base and snapshot of a stream, by their full names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StreamRange {
    pub(super) from: Option<String>,
    pub(super) to: String,
    /// Resume token of an interrupted stream. With it, only the rest is sent.
    pub(super) token: Option<String>,
}

/// Target of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReceiveDestination {
    /// Full name of the snapshot that it creates.
    pub(super) to: String,
    /// Full name of the snapshot that it is a clone of.
    pub(super) origin: Option<String>,
    pub(super) properties: Vec<(String, String)>,
}

impl ZfsBackend {
    /// Creates snapshots at one moment, each with a property.
    pub(super) async fn make_snapshots(
        &self,
        full: Vec<String>,
        property: (&str, String),
    ) -> Result<()> {
        if let Some(result) = self.library.snapshot(&full, &property).await {
            return result;
        }
        let property = format!("{}={}", property.0, property.1);
        let snapshot = ["snapshot", "-o", &property].map(str::to_owned);
        let arguments: Vec<String> = snapshot.into_iter().chain(full).collect();
        self.tools.zfs_list(&arguments).await.map(|_| ())
    }

    /// Puts SCRAP's `zfs hold` on a snapshot. Ignores an existing one.
    pub(super) async fn hold_in_pool(&self, full: &str) -> Result<()> {
        let result = match self.library.hold(full).await {
            Some(result) => result,
            None => self.tools.zfs(&["hold", POOL_TAG, full]).await.map(|_| ()),
        };
        match result {
            Err(Cause::Exists) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("tag already exists") => Ok(()),
            result => result,
        }
    }

    /// Creates a bookmark of a snapshot. Ignores an existing one.
    pub(super) async fn bookmark_in_pool(&self, full: &str, bookmark: &str) -> Result<()> {
        let result = match self.library.bookmark(full, bookmark).await {
            Some(result) => result,
            None => self.tools.zfs(&["bookmark", full, bookmark]).await.map(|_| ()),
        };
        match result {
            Err(Cause::Exists) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("bookmark exists") => Ok(()),
            result => result,
        }
    }

    /// Destroys a bookmark. Ignores a missing one.
    pub(super) async fn destroy_bookmark(&self, bookmark: &str) -> Result<()> {
        let result = match self.library.destroy_bookmark(bookmark).await {
            Some(result) => result,
            None => self.tools.zfs(&["destroy", bookmark]).await.map(|_| ()),
        };
        match result {
            Err(Cause::Missing) => Ok(()),
            result => result,
        }
    }

    /// Releases SCRAP's `zfs hold` on a snapshot. Ignores a missing one.
    pub(super) async fn release_in_pool(&self, full: &str) -> Result<()> {
        let result = match self.library.release(full).await {
            Some(result) => result,
            None => self.tools.zfs(&["release", POOL_TAG, full]).await.map(|_| ()),
        };
        match result {
            Err(Cause::Missing) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("no such tag") => Ok(()),
            result => result,
        }
    }
}
