//! Uses libzfs_core through the program `scrap-zfs` instead of `zfs`, if the node has both and the root exists in the
//! ZFS of the kernel. Otherwise the methods of [`ZfsLibrary`] return `None`, and `zfs` does the work.

use scrap_zfs::{ReceiveDestination, StreamRange, ZfsRequest};

use super::command::ZfsCommand;
use super::flow::ZfsStream;
use super::names::POOL_TAG;
use super::{Result, ZfsBackend, if_exists};
use crate::datasets::Cause;

/// The commands with `scrap-zfs` in place of `zfs`, if it works here.
#[derive(Debug, Clone, Default)]
pub(super) struct ZfsLibrary(Option<ZfsCommand>);

fn arguments(request: &ZfsRequest) -> [String; 1] {
    [serde_json::json!(request).to_string()]
}

impl ZfsLibrary {
    /// Tries the program in the directory of this one. It does not start without the library, and does not find the
    /// datasets of zfs-fuse.
    pub(super) async fn open(tools: &ZfsCommand) -> Self {
        let Ok(own) = std::env::current_exe() else { return Self(None) };
        let tools = ZfsCommand { zfs: own.with_file_name("scrap-zfs").into(), ..tools.clone() };
        if let Err(reason) = tools.zfs(&arguments(&ZfsRequest::Find(tools.root.clone()))).await {
            tracing::info!(%reason, "using the zfs command instead of libzfs_core");
            return Self(None);
        }
        tracing::info!(root = tools.root, "using libzfs_core to access the pool");
        Self(Some(tools))
    }

    /// Runs a request without a stream, and returns its output.
    pub(super) async fn run(&self, request: ZfsRequest) -> Option<Result<String>> {
        Some(self.0.as_ref()?.zfs(&arguments(&request)).await)
    }

    pub(super) fn send(&self, range: StreamRange) -> Option<Result<ZfsStream>> {
        Some(self.0.as_ref()?.start_output_stream(&arguments(&ZfsRequest::Send(range))))
    }

    pub(super) fn receive(&self, target: ReceiveDestination) -> Option<Result<ZfsStream>> {
        Some(self.0.as_ref()?.start_input_stream(&arguments(&ZfsRequest::Receive(target))))
    }
}

impl ZfsBackend {
    /// Runs a request, or without the library the equivalent command of `zfs`.
    pub(super) async fn request(&self, request: ZfsRequest, command: &[&str]) -> Result<()> {
        match self.library.run(request).await {
            Some(result) => result.map(drop),
            None => self.tools.zfs(command).await.map(drop),
        }
    }

    /// Creates snapshots at one moment, each with a property.
    pub(super) async fn make_snapshots(
        &self,
        full: Vec<String>,
        property: (&str, String),
    ) -> Result<()> {
        let option = format!("{}={}", property.0, property.1);
        let command =
            ["snapshot", "-o", &option].into_iter().chain(full.iter().map(String::as_str));
        let request = ZfsRequest::Snapshot(full.clone(), (property.0.to_owned(), property.1));
        self.request(request, &Vec::from_iter(command)).await
    }

    /// Puts SCRAP's `zfs hold` on a snapshot. Ignores an existing one.
    pub(super) async fn hold_in_pool(&self, full: &str) -> Result<()> {
        let request = ZfsRequest::Hold(full.into(), POOL_TAG.into());
        match self.request(request, &["hold", POOL_TAG, full]).await {
            Err(Cause::Exists) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("tag already exists") => Ok(()),
            result => result,
        }
    }

    /// Creates a bookmark of a snapshot. Ignores an existing one.
    pub(super) async fn bookmark_in_pool(&self, full: &str, bookmark: &str) -> Result<()> {
        let request = ZfsRequest::Bookmark(full.into(), bookmark.into());
        match self.request(request, &["bookmark", full, bookmark]).await {
            Err(Cause::Exists) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("bookmark exists") => Ok(()),
            result => result,
        }
    }

    /// Destroys a bookmark. Ignores a missing one.
    pub(super) async fn destroy_bookmark(&self, bookmark: &str) -> Result<()> {
        let request = ZfsRequest::DestroyBookmark(bookmark.into());
        if_exists(self.request(request, &["destroy", bookmark]).await).map(drop)
    }

    /// Releases SCRAP's `zfs hold` on a snapshot. Ignores a missing one.
    pub(super) async fn release_in_pool(&self, full: &str) -> Result<()> {
        let request = ZfsRequest::Release(full.into(), POOL_TAG.into());
        match self.request(request, &["release", POOL_TAG, full]).await {
            Err(Cause::Missing) => Ok(()),
            Err(Cause::Program { message, .. }) if message.contains("no such tag") => Ok(()),
            result => result,
        }
    }
}
