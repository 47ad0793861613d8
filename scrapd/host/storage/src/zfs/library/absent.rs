//! Replaces the library in builds without the cargo feature `libzfs`: every method returns `None`.

use super::{ReceiveDestination, Result, StreamRange};
use crate::zfs::command::ZfsCommand;
use crate::zfs::flow::ZfsStream;

/// Placeholder for the library.
#[derive(Debug, Clone, Default)]
pub(in crate::zfs) struct ZfsLibrary(());

#[expect(clippy::unused_async, reason = "the signature is the same as with the library")]
impl ZfsLibrary {
    pub(in crate::zfs) async fn open(_tools: &ZfsCommand) -> Self {
        Self(())
    }

    pub(in crate::zfs) async fn snapshot(
        &self,
        _full: &[String],
        _property: &(&str, String),
    ) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn destroy(&self, _full: &[String]) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn hold(&self, _full: &str) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn release(&self, _full: &str) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn bookmark(
        &self,
        _full: &str,
        _bookmark: &str,
    ) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn destroy_bookmark(&self, _bookmark: &str) -> Option<Result<()>> {
        None
    }

    pub(in crate::zfs) async fn estimate(&self, _ends: &StreamRange) -> Option<Result<u64>> {
        None
    }

    pub(in crate::zfs) async fn send(&self, _ends: &StreamRange) -> Option<Result<ZfsStream>> {
        None
    }

    pub(in crate::zfs) async fn receive(
        &self,
        _place: &ReceiveDestination,
    ) -> Option<Result<ZfsStream>> {
        None
    }
}
