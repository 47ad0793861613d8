//! Continues streams to a store that were interrupted. The store keeps the received part, and this node holds the
//! snapshot.

use scrap_schema::snapshot::{Guid, RESUME_HOLD, Snapshot};
use scrap_schema::unit::Bytes;

use super::{Destination, Sent, ZfsStore};
use crate::datasets::{Cause, DatasetId, Datasets as _};
use crate::zfs::dataset::TOKEN;
use crate::zfs::{Result, output};

/// The received part of a stream.
pub struct Part {
    /// The dataset that receives it, relative to the root.
    pub chain: String,
    token: String,
}

impl ZfsStore {
    /// Returns the parts that the store has. Returns `None` if it or this node cannot resume streams.
    pub async fn parts(&self) -> Result<Option<Vec<Part>>> {
        if !self.local.inner.capabilities.resume {
            return Ok(None);
        }
        let parts = self.chains_with(TOKEN).await?;
        Ok(parts.map(|all| all.into_iter().map(|(chain, token)| Part { chain, token }).collect()))
    }

    /// Sends the rest of a snapshot of this dataset, and returns its guid. Discards the part and returns `None` if this
    /// node cannot complete it.
    pub async fn resume(
        &self,
        id: DatasetId,
        Part { chain, token }: &Part,
        destination: impl Fn(&Snapshot) -> Destination,
    ) -> Result<Option<(Guid, Sent)>> {
        let local = &self.local.inner;
        let (from, to) = match local.tools.zfs(&["send", "-n", "-v", "-P", "-t", token]).await {
            Ok(out) => output::parse_token_guids(&out),
            Err(cause @ (Cause::Hanging { .. } | Cause::Io { .. })) => return Err(cause),
            // Another node has begun the stream, or one of its snapshots is gone.
            Err(_) => (None, None),
        };
        // The token comes from the store, and could name any snapshot of this node.
        let found = local.get_existing(id).await?;
        if let Some(source) = to.and_then(|to| found.find_snapshot(Guid(to)).ok()) {
            let to = destination(&source.snapshot);
            match self.receive(&["send", "-t", token], chain, from.is_none(), &to).await {
                Ok((name, length)) => {
                    return Ok(Some((
                        source.snapshot.guid,
                        (name, Bytes(source.referenced), length),
                    )));
                }
                Err(
                    Cause::BadStream(_) | Cause::Diverged { .. } | Cause::Exists | Cause::Missing,
                ) => (),
                Err(cause) => return Err(cause),
            }
        }
        self.discard_part(chain).await.map(|()| None)
    }

    /// Discards the part of a chain, if it has one. A chain without backups disappears with it.
    pub async fn discard_part(&self, chain: &str) -> Result<()> {
        if self.parts().await?.iter().flatten().any(|part| part.chain == chain) {
            self.tools.zfs(&["receive", "-A", &self.below(chain)]).await?;
        }
        Ok(())
    }

    /// Discards the part of a chain that has no backups.
    pub async fn discard_first_part(&self, chain: &str) -> Result<()> {
        let prefix = format!("{chain}@");
        match self.snapshots().await?.iter().any(|name| name.starts_with(&prefix)) {
            true => Ok(()),
            false => self.discard_part(chain).await,
        }
    }

    /// Keeps the snapshot of a stream to the store with this key until [`Self::release_source`]. Templates keep their
    /// snapshots anyway.
    pub async fn hold_source(&self, id: DatasetId, guid: Guid, key: &str) -> Result<()> {
        let DatasetId::Grain(grain) = id else { return Ok(()) };
        let held = self.local.hold(grain, guid, &format!("{RESUME_HOLD}{key}")).await;
        held.map(drop).map_err(|error| error.cause)
    }

    pub async fn release_source(&self, id: DatasetId, key: &str) -> Result<()> {
        let DatasetId::Grain(grain) = id else { return Ok(()) };
        let released = self.local.release(grain, &format!("{RESUME_HOLD}{key}")).await;
        released.map_err(|error| error.cause)
    }
}
