//! Calls libzfs_core, in builds with the cargo feature `libzfs`.

use tokio::time::timeout;

use super::{POOL_TAG, ReceiveDestination, Result, StreamRange};
use crate::datasets::Cause;
use crate::zfs::command::ZfsCommand;
use crate::zfs::flow::{self, ZfsStream};
use crate::zfs::lzc::{
    self, Lzc, LzcError, LzcErrorCode, LzcSendFlags, NvlistValue, Outgoing, ReceiveRequest,
    StreamCompletion,
};

/// The library, if the kernel supports it.
#[derive(Debug, Clone, Default)]
pub(in crate::zfs) struct ZfsLibrary(Option<OpenLibrary>);

#[derive(Debug, Clone)]
struct OpenLibrary {
    lzc: Lzc,
    tools: ZfsCommand,
}

/// The format of `zfs send -L -c`.
const FLAGS: LzcSendFlags =
    LzcSendFlags { large: true, compressed: true, embedded: false, raw: false };

impl ZfsLibrary {
    /// Opens the library. If the root does not exist in the ZFS of the kernel, its datasets belong to another ZFS on
    /// this machine, and the library is not used.
    pub(in crate::zfs) async fn open(tools: &ZfsCommand) -> Self {
        let Some(lzc) = Lzc::open() else { return Self(None) };
        let root_exists = lzc.exists(tools.root.clone()).await;
        if !matches!(root_exists, Ok(true)) {
            return Self(None);
        }
        tracing::info!(root = tools.root, "using libzfs_core to access the pool");
        Self(Some(OpenLibrary { lzc, tools: tools.clone() }))
    }

    pub(in crate::zfs) async fn snapshot(
        &self,
        full: &[String],
        property: &(&str, String),
    ) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let property = (property.0.to_owned(), NvlistValue::Text(property.1.clone()));
        let call = || library.lzc.snapshot(full.to_vec(), vec![property.clone()]);
        Some(library.retry_while_busy(ZfsOperation::Other, full, call).await)
    }

    pub(in crate::zfs) async fn destroy(&self, full: &[String]) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let call = || library.lzc.destroy_snapshots(full.to_vec());
        Some(library.retry_while_busy(ZfsOperation::Destroy, full, call).await)
    }

    pub(in crate::zfs) async fn hold(&self, full: &str) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let pair = (full.to_owned(), POOL_TAG.to_owned());
        let call = || library.lzc.hold(vec![pair.clone()]);
        Some(library.retry_while_busy(ZfsOperation::Other, &[], call).await)
    }

    pub(in crate::zfs) async fn release(&self, full: &str) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let pair = (full.to_owned(), POOL_TAG.to_owned());
        let call = || library.lzc.release(vec![pair.clone()]);
        Some(library.retry_while_busy(ZfsOperation::Other, &[], call).await)
    }

    pub(in crate::zfs) async fn bookmark(&self, full: &str, bookmark: &str) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let pair = (bookmark.to_owned(), full.to_owned());
        let call = || library.lzc.bookmark(vec![pair.clone()]);
        Some(library.retry_while_busy(ZfsOperation::Other, &[], call).await)
    }

    pub(in crate::zfs) async fn destroy_bookmark(&self, bookmark: &str) -> Option<Result<()>> {
        let library = self.0.as_ref()?;
        let call = || library.lzc.destroy_bookmarks(vec![bookmark.to_owned()]);
        Some(library.retry_while_busy(ZfsOperation::Other, &[], call).await)
    }

    pub(in crate::zfs) async fn estimate(&self, ends: &StreamRange) -> Option<Result<u64>> {
        let library = self.0.as_ref().filter(|_| ends.token.is_none())?;
        let call = || library.lzc.estimate(full_stream(ends));
        Some(library.retry_while_busy(ZfsOperation::Other, &[], call).await)
    }

    pub(in crate::zfs) async fn send(&self, ends: &StreamRange) -> Option<Result<ZfsStream>> {
        let library = self.0.as_ref()?;
        Some(library.begin_send(ends).await)
    }

    pub(in crate::zfs) async fn receive(
        &self,
        place: &ReceiveDestination,
    ) -> Option<Result<ZfsStream>> {
        let library = self.0.as_ref()?;
        Some(library.begin_receive(place).await)
    }
}

impl OpenLibrary {
    /// Calls the library with the time limit of a command. Retries for a while if something is busy.
    async fn retry_while_busy<T, F>(
        &self,
        work: ZfsOperation,
        full: &[String],
        call: impl Fn() -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send,
        F: Future<Output = lzc::Result<T>> + Send,
    {
        let limit = self.tools.limit;
        self.tools
            .retry_while_busy(|| async {
                match timeout(limit, call()).await {
                    Ok(Ok(done)) => Ok(done),
                    Ok(Err(error)) => Err(self.cause(work, full, &error).await),
                    Err(_) => Err(Cause::Hanging {
                        program: "libzfs_core".to_owned(),
                        seconds: limit.as_secs(),
                    }),
                }
            })
            .await
    }

    async fn begin_send(&self, ends: &StreamRange) -> Result<ZfsStream> {
        let outgoing = match &ends.token {
            None => full_stream(ends),
            Some(token) => {
                let call = || self.lzc.token(token.clone());
                let token = self.retry_while_busy(ZfsOperation::Other, &[], call).await?;
                token.remaining_stream(ends.to.clone(), ends.from.clone())
            }
        };
        match self.lzc.send(outgoing).await {
            Ok((pipe, outcome)) => {
                let ended = self.clone().completion(outcome);
                Ok(ZfsStream::from_reader(Box::new(pipe), ended, self.tools.limit))
            }
            Err(error) => Err(self.cause(ZfsOperation::Other, &[], &error).await),
        }
    }

    async fn begin_receive(&self, place: &ReceiveDestination) -> Result<ZfsStream> {
        let value = |(name, value): &(String, String)| (name.clone(), to_nvlist_value(name, value));
        let request = ReceiveRequest {
            snapshot: place.to.clone(),
            origin: place.origin.clone(),
            resumable: true,
            raw: false,
            properties: place.properties.iter().map(value).collect(),
        };
        match self.lzc.receive(request).await {
            Ok((pipe, outcome)) => {
                let ended = self.clone().completion(outcome);
                Ok(ZfsStream::from_writer(Box::new(pipe), ended, self.tools.limit))
            }
            Err(error) => Err(self.cause(ZfsOperation::Other, &[], &error).await),
        }
    }

    fn completion(self, outcome: StreamCompletion) -> flow::StreamFuture {
        Box::pin(async move {
            match outcome.end().await {
                Ok(()) => Ok(()),
                Err(error) => Err(self.cause(ZfsOperation::Other, &[], &error).await),
            }
        })
    }

    /// Converts an error of the library to a cause. Reads the pool if the error number is ambiguous.
    async fn cause(&self, work: ZfsOperation, full: &[String], error: &LzcError) -> Cause {
        let context = match (work, error.code) {
            (ZfsOperation::Destroy, LzcErrorCode::Busy) => self.holders(full).await,
            (ZfsOperation::Destroy | ZfsOperation::Other, LzcErrorCode::Again) => {
                self.suspended().await
            }
            (ZfsOperation::Destroy | ZfsOperation::Other, _) => PoolErrorContext::Nothing,
        };
        to_cause(work, error, context)
    }

    /// Returns the first of these snapshots that is held, and its tags.
    async fn holders(&self, full: &[String]) -> PoolErrorContext {
        for name in full {
            let held = timeout(self.tools.limit, self.lzc.holds(name.clone())).await;
            let tags: Vec<String> =
                held.ok().and_then(lzc::Result::ok).unwrap_or_default().into_keys().collect();
            if !tags.is_empty() {
                return PoolErrorContext::Held(format!(
                    "snapshot {name} is held by `{}`",
                    tags.join("`, `")
                ));
            }
        }
        PoolErrorContext::Nothing
    }

    /// Checks whether the pool is suspended. A pool that cannot be read counts as suspended.
    async fn suspended(&self) -> PoolErrorContext {
        let pool = self.tools.root.split('/').next().unwrap_or_default();
        match self.tools.zpool(&["list", "-H", "-o", "health", pool]).await {
            Ok(health) if health.trim() != "SUSPENDED" => PoolErrorContext::Nothing,
            Ok(_) | Err(_) => PoolErrorContext::Suspended,
        }
    }
}

/// Type of an operation, because some error numbers depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ZfsOperation {
    /// Destroying snapshots.
    Destroy,
    Other,
}

/// Facts read from the pool after an error.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PoolErrorContext {
    Nothing,
    /// The held snapshot and its tags.
    Held(String),
    Suspended,
}

fn full_stream(ends: &StreamRange) -> Outgoing {
    Outgoing { snapshot: ends.to.clone(), from: ends.from.clone(), flags: FLAGS, at: None }
}

/// Converts the text of a property to the value that the library expects. Fixed words are numbers, and `noauto` is one
/// of `canmount` only. Sharing properties are texts, even if they are `off`.
fn to_nvlist_value(name: &str, value: &str) -> NvlistValue {
    match (name, value) {
        ("sharenfs" | "sharesmb", text) => NvlistValue::Text(text.to_owned()),
        (_, "off") => NvlistValue::Number(0),
        (_, "on") => NvlistValue::Number(1),
        (_, "noauto") => NvlistValue::Number(2),
        (_, text) => NvlistValue::Text(text.to_owned()),
    }
}

/// Converts an error to a cause, given what was read from the pool since.
fn to_cause(work: ZfsOperation, error: &LzcError, context: PoolErrorContext) -> Cause {
    let message = error.to_string();
    match error.code {
        LzcErrorCode::Missing => Cause::Missing,
        LzcErrorCode::Exists => match work {
            // The existing dataset is a clone of the snapshot.
            ZfsOperation::Destroy => {
                Cause::Held(format!("a clone depends on the snapshot ({message})"))
            }
            ZfsOperation::Other => Cause::Exists,
        },
        LzcErrorCode::Busy | LzcErrorCode::Again => match context {
            PoolErrorContext::Held(what) => Cause::Held(what),
            PoolErrorContext::Suspended => Cause::Suspended(message),
            PoolErrorContext::Nothing => Cause::Busy(message),
        },
        LzcErrorCode::Denied => Cause::Permission(message),
        LzcErrorCode::NoSpace | LzcErrorCode::OverQuota => Cause::NoSpace,
        // The caller adds the snapshots to the error.
        LzcErrorCode::Modified | LzcErrorCode::NoBase => {
            Cause::Diverged { newest: None, from: None }
        }
        LzcErrorCode::Truncated
        | LzcErrorCode::Damaged
        | LzcErrorCode::UnknownFeature
        | LzcErrorCode::LargeBlocks
        | LzcErrorCode::NoToken
        | LzcErrorCode::ResumeExists => Cause::BadStream(message),
        LzcErrorCode::PoolFails => Cause::Suspended(message),
        LzcErrorCode::OtherLine
        | LzcErrorCode::Stopped
        | LzcErrorCode::BadProperty
        | LzcErrorCode::Unsupported
        | LzcErrorCode::Invalid
        | LzcErrorCode::TooLong
        | LzcErrorCode::NoText
        | LzcErrorCode::Lost
        | LzcErrorCode::OpenZfs { .. }
        | LzcErrorCode::System(_) => Cause::Program { program: "libzfs_core".to_owned(), message },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(errno: rustix::io::Errno) -> LzcError {
        LzcError::new("destroy", "tank/a@s", LzcErrorCode::of(errno.raw_os_error()))
    }

    #[test]
    fn busy_is_reported_as_held_only_with_holds() {
        let busy = refusal(rustix::io::Errno::BUSY);
        for work in [ZfsOperation::Destroy, ZfsOperation::Other] {
            let cause = to_cause(work, &busy, PoolErrorContext::Nothing);
            assert!(matches!(cause, Cause::Busy(_)), "it must be retried: {cause:?}");
        }
        let seen = PoolErrorContext::Held("snapshot tank/a@s is held by `by-me`".to_owned());
        let cause = to_cause(ZfsOperation::Destroy, &busy, seen);
        assert!(matches!(&cause, Cause::Held(why) if why.contains("by-me")), "{cause:?}");
        let cloned = refusal(rustix::io::Errno::EXIST);
        let cause = to_cause(ZfsOperation::Destroy, &cloned, PoolErrorContext::Nothing);
        assert!(matches!(&cause, Cause::Held(why) if why.contains("clone")), "{cause:?}");
        assert!(matches!(
            to_cause(ZfsOperation::Other, &cloned, PoolErrorContext::Nothing),
            Cause::Exists
        ));
    }

    #[test]
    fn property_values_are_converted_for_the_library() {
        for (name, value) in crate::zfs::role::STANDBY_PROPERTIES {
            let text = ["mountpoint", "sharenfs", "sharesmb"].contains(&name);
            let value = to_nvlist_value(name, value);
            assert_eq!(matches!(value, NvlistValue::Text(_)), text, "{name}: {value:?}");
            assert_eq!(matches!(value, NvlistValue::Number(_)), !text, "{name}: {value:?}");
        }
    }

    #[test]
    fn again_is_reported_as_suspended_only_for_a_suspended_pool() {
        let again = refusal(rustix::io::Errno::AGAIN);
        for (seen, suspended) in
            [(PoolErrorContext::Nothing, false), (PoolErrorContext::Suspended, true)]
        {
            let cause = to_cause(ZfsOperation::Other, &again, seen);
            assert_eq!(matches!(cause, Cause::Suspended(_)), suspended, "{cause:?}");
            assert_eq!(matches!(cause, Cause::Busy(_)), !suspended, "{cause:?}");
        }
        let failed = to_cause(
            ZfsOperation::Other,
            &refusal(rustix::io::Errno::IO),
            PoolErrorContext::Nothing,
        );
        assert!(matches!(failed, Cause::Suspended(_)), "{failed:?}");
    }
}
