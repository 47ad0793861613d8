//! Sends snapshots as ZFS streams in an envelope. The pool itself protects a snapshot while it is being sent.

use std::collections::BTreeSet;

use scrap_schema::snapshot::Guid;
use scrap_zfs::{StreamRange, ZfsRequest};
use tokio::io::AsyncWrite;

use super::command::owned;
use super::dataset::ZfsDataset;
use super::flow::ZfsStream;
use super::stream::features::{self, Compatibility};
use super::stream::{self, EnvelopeWriter, PIECE, ZfsStreamHeader};
use super::{Result, ZfsBackend, ZfsDatasets, output};
use crate::datasets::{self, Cause, DatasetError, DatasetId};

/// The option of `zfs send` that keeps blocks compressed.
const COMPRESSED: &str = "-c";

/// A stream that can be generated.
pub(super) struct ZfsSendPlan {
    arguments: Vec<String>,
    ends: StreamRange,
    header: ZfsStreamHeader,
}

impl ZfsDatasets {
    /// Returns the features for streams that the pool has, by their names in `zpool-features(7)`. `None`: they cannot
    /// be read.
    pub async fn stream_features(&self) -> Option<BTreeSet<String>> {
        let out = self.inner.tools.zpool(&["get", "all", self.inner.names.pool()]).await;
        features::parse_pool(&out.ok()?)
    }

    /// Works like `Datasets::send`, for a pool with these [`Self::stream_features`], if they are known.
    ///
    /// # Errors
    /// Also returns [`Cause::Io`] with [`std::io::ErrorKind::Unsupported`] if that pool cannot store the snapshot. Then
    /// nothing was written.
    pub async fn send_to_pool(
        &self,
        id: DatasetId,
        (from, to): (Option<Guid>, Guid),
        receiver: Option<&BTreeSet<String>>,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> datasets::Result<u64> {
        let plan = self.plan(id, from, to, "send").await?;
        let sent = self.inner.write_stream(&plan, receiver, out).await;
        if let Err(Cause::Missing) = sent {
            // The plan may be based on cached data. Planning again after a new read returns the error that names what
            // is missing.
            drop(self.inner.lock(id).await);
            self.plan(id, from, to, "send").await?;
        }
        sent.map_err(DatasetError::of("send", id))
    }

    /// Plans a stream while holding the lock of its dataset.
    pub(super) async fn plan(
        &self,
        id: DatasetId,
        from: Option<Guid>,
        to: Guid,
        work: &'static str,
    ) -> datasets::Result<ZfsSendPlan> {
        self.locked_with_cache(id, work, async move |inner, mut held| {
            let found = held.get_existing(&inner).await?;
            let plan = inner.plan(&found, from, to)?;
            held.cache(found);
            Ok(plan)
        })
        .await
    }
}

/// Reads the next piece of a stream into the buffer. It is empty at the end.
async fn read_piece(stream: &mut ZfsStream, buffer: &mut Vec<u8>) -> Result<()> {
    buffer.resize(PIECE, 0);
    let read = stream.read(buffer).await?;
    buffer.truncate(read);
    Ok(())
}

impl ZfsBackend {
    /// Returns the command that generates a stream, from the full names of its base and its snapshot.
    pub(super) fn send_arguments<'a>(&self, from: Option<&'a str>, to: &'a str) -> Vec<&'a str> {
        let mut arguments = vec!["send"];
        if self.capabilities.compressed {
            arguments.extend(["-L", COMPRESSED]);
        }
        arguments.extend(from.into_iter().flat_map(|from| ["-i", from]).chain([to]));
        arguments
    }

    /// Plans a stream by the snapshots that exist now.
    fn plan(&self, found: &ZfsDataset, from: Option<Guid>, to: Guid) -> Result<ZfsSendPlan> {
        let to = found.find_snapshot(to)?;
        if let Some(guid) = from {
            let base = found.base(guid)?;
            let at = |guid| found.all_snapshots().position(|snap| snap.snapshot.guid == guid);
            let comes_before = match at(guid) {
                Some(at_base) => Some(at_base) < at(to.snapshot.guid),
                None => base.order() < to.order(),
            };
            if !comes_before {
                return Err(Cause::Diverged { newest: Some(to.snapshot.guid), from });
            }
        }
        let from = from.map(|from| found.base(from)).transpose()?;
        let dataset = |full: &str| full.split(['@', '#']).next().unwrap_or_default().to_owned();
        let clone = from.is_some_and(|from| dataset(&from.full) != dataset(&to.full));
        let begin = from.map(|from| from.full.as_str());
        let arguments = owned(&self.send_arguments(begin, &to.full));
        let ends = StreamRange { from: begin.map(str::to_owned), to: to.full.clone(), token: None };
        let from = from.map(|from| from.snapshot.guid);
        let header = ZfsStreamHeader { from, snapshot: to.snapshot.clone(), clone, rest: false };
        Ok(ZfsSendPlan { arguments, ends, header })
    }

    /// See `Datasets::estimate`. If the tools cannot estimate, generates the stream and counts its bytes.
    pub(super) async fn estimate(&self, plan: &ZfsSendPlan) -> Result<u64> {
        if let Some(inside) = self.announced_length(plan).await? {
            return Ok(stream::length(inside));
        }
        Ok(stream::length(self.count_stream_bytes(&plan.arguments).await?))
    }

    /// See `Datasets::estimate_cheaply`. If the tools cannot estimate, returns the size of the snapshot for a full
    /// stream.
    pub(super) async fn estimate_cheaply(&self, plan: &ZfsSendPlan) -> Result<Option<u64>> {
        let inside = match self.announced_length(plan).await? {
            None if plan.ends.from.is_none() => {
                output::parse_number(&self.tools.get("referenced", &plan.ends.to).await?)
            }
            announced => announced,
        };
        Ok(inside.map(stream::length))
    }

    /// Returns the length that the pool announces, if it can.
    async fn announced_length(&self, plan: &ZfsSendPlan) -> Result<Option<u64>> {
        if plan.ends.token.is_none()
            && let Some(bytes) = self.library.run(ZfsRequest::Estimate(plan.ends.clone())).await
        {
            return Ok(output::parse_number(bytes?.trim()));
        }
        if !self.capabilities.estimate {
            return Ok(None);
        }
        let (send, rest) = plan.arguments.split_at(1);
        let dry = ["-n", "-v", "-P"].map(str::to_owned);
        let out = self.tools.zfs(&[send, &dry, rest].concat()).await?;
        let invalid =
            || Cause::program("zfs send -nvP", format!("`{}` contains no size", out.trim()));
        output::parse_estimate(&out).map(Some).ok_or_else(invalid)
    }

    /// Generates a stream that a pool with these features can receive, and writes it. Only its first record shows which
    /// features it needs. Returns its length.
    pub(super) async fn write_stream(
        &self,
        plan: &ZfsSendPlan,
        receiver: Option<&BTreeSet<String>>,
        out: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        let mut stream = match self.library.send(plan.ends.clone()) {
            Some(stream) => stream?,
            None => self.tools.start_output_stream(&plan.arguments)?,
        };
        let mut piece = Vec::new();
        read_piece(&mut stream, &mut piece).await?;
        match receiver.map_or(Compatibility::Full, |pool| features::compare(&piece, pool)) {
            Compatibility::Full => (),
            Compatibility::Uncompressed => {
                stream.kill().await;
                let plain = plan.arguments.iter().filter(|it| *it != COMPRESSED).cloned();
                stream = self.tools.start_output_stream(&plain.collect::<Vec<_>>())?;
                read_piece(&mut stream, &mut piece).await?;
            }
            Compatibility::Lacks(missing) => {
                stream.kill().await;
                return Err(features::unsupported(&missing));
            }
        }
        let mut writer = EnvelopeWriter::begin(out, &plan.header).await?;
        while !piece.is_empty() {
            writer.write_piece(&piece).await?;
            read_piece(&mut stream, &mut piece).await?;
        }
        // The envelope ends only if the stream itself has ended without an error.
        stream.end().await?;
        writer.end().await
    }

    /// Plans the rest of a stream of which another pool has received a part.
    pub(super) async fn plan_resume(
        &self,
        id: DatasetId,
        token: &str,
        to: Guid,
    ) -> Result<ZfsSendPlan> {
        let found = self.get_existing(id).await?;
        let plain = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !self.capabilities.resume || !plain || !token.starts_with("1-") {
            return Err(Cause::NoSnapshot(to));
        }
        let message = match self.tools.zfs(&["send", "-n", "-v", "-P", "-t", token]).await {
            Ok(message) => message,
            Err(cause @ (Cause::Hanging { .. } | Cause::ProgramMissing { .. })) => {
                return Err(cause);
            }
            // The token is damaged, or its snapshot does not exist here any more.
            Err(_) => return Err(Cause::NoSnapshot(to)),
        };
        let (from, of) = output::parse_token_guids(&message);
        let snap = match of {
            Some(of) if of == to.0 => found.find_snapshot(to)?,
            Some(_) | None => return Err(Cause::NoSnapshot(to)),
        };
        let begin = from.map(|from| found.base(Guid(from))).transpose()?;
        let ends = StreamRange {
            from: begin.map(|snap| snap.full.clone()),
            to: snap.full.clone(),
            token: Some(token.to_owned()),
        };
        let snapshot = snap.snapshot.clone();
        let arguments = ["send", "-t", token].map(str::to_owned).to_vec();
        let header = ZfsStreamHeader { from: from.map(Guid), snapshot, clone: false, rest: true };
        Ok(ZfsSendPlan { arguments, ends, header })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use scrap_schema::time::Timestamp;

    use super::*;
    use crate::zfs::ZfsSettings;

    /// Replaces `zfs send` of a dataset with large dnodes. With `-c`, the stream also has the flag of zstd.
    const ZFS: &str = r"#!/bin/sh
printf '\0\0\0\0\0\0\0\0\254\313\272\365\2\0\0\0\1\0\0'
case $* in *-c*) printf '\12\0\0\0\0compressed' ;; *) printf '\2\0\0\0\0plain' ;; esac
";

    #[tokio::test]
    async fn stream_uses_only_features_of_the_receiver() {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = ZfsSettings::new("tank/scrap", folder.path().join("mounts"));
        settings.zfs = folder.path().join("zfs").into();
        std::fs::write(&settings.zfs, ZFS).unwrap();
        std::fs::set_permissions(&settings.zfs, std::fs::Permissions::from_mode(0o755)).unwrap();
        let backend = ZfsBackend::new(&settings).unwrap();
        let name = datasets::template_name();
        let snapshot =
            scrap_schema::snapshot::Snapshot { name, guid: Guid(1), created: Timestamp(0) };
        let plan = ZfsSendPlan {
            arguments: ["send", "-L", COMPRESSED, "tank@a"].map(str::to_owned).into(),
            ends: StreamRange { from: None, to: "tank@a".to_owned(), token: None },
            header: ZfsStreamHeader { from: None, snapshot, clone: false, rest: false },
        };
        for (receiver, expected) in [
            (None, "compressed"),
            (Some("large_dnode zstd_compress"), "compressed"),
            (Some("large_dnode"), "plain"),
            (Some("zstd_compress"), "`zpool set feature@large_dnode=enabled POOL`"),
        ] {
            let features = receiver.map(|it| it.split(' ').map(str::to_owned).collect());
            let mut out = Vec::new();
            let found = match backend.write_stream(&plan, features.as_ref(), &mut out).await {
                Ok(_) => String::from_utf8_lossy(&out).into_owned(),
                Err(Cause::Io { source, .. }) if out.is_empty() => source.to_string(),
                Err(other) => panic!("{receiver:?}: {other}"),
            };
            assert!(found.contains(expected), "{receiver:?}: {found}");
        }
    }
}
