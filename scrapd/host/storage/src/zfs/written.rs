//! Measures what was written to a head since its newest snapshot, and between its snapshots. Returns zero for a head
//! only if the pool itself confirms it, after everything has reached the pool.

use std::collections::BTreeMap;
use std::time::Instant;

use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::dataset::ZfsDataset;
use super::names::TEMPORARY;
use super::{DatasetLockGuard, Result, ZfsBackend, blocking, output, path_error, random};
use crate::datasets::{DatasetId, DatasetRole, Written};

/// Length of an empty increment: one record for its begin and one for its end.
const EMPTY_STREAM: u64 = 2 * 312;
/// So few bytes may come from the pool itself: a mount that finds an empty intent log writes a block that no stream
/// contains.
const SMALL_CHANGE: u64 = 64 << 10;
/// Overhead of a stream besides its blocks: at most their size again, plus this.
const OVERHEAD: u64 = 64 << 10;

impl ZfsBackend {
    /// See `Datasets::written`.
    pub(super) async fn written(&self, held: &mut DatasetLockGuard) -> Result<Written> {
        let mut found = held.get_existing(self).await?;
        let role = found.role()?;
        let bytes = match role {
            DatasetRole::Owner => self.increment_bound(&found).await?,
            DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => 0,
        };
        let size = self.tools.get("referenced", &found.name).await?;
        let head = Bytes(output::parse_number(&size).unwrap_or(0));
        if role == DatasetRole::Owner {
            self.enforce_pending_limit(&mut found, head).await;
        }
        held.cache(found);
        Ok(Written { bytes: Bytes(bytes), head })
    }

    /// See `Datasets::snapshot_sizes`.
    pub(super) async fn snapshot_sizes(&self, id: DatasetId) -> Result<BTreeMap<Guid, Bytes>> {
        if !self.capabilities.written {
            return Ok(BTreeMap::new());
        }
        let (columns, name) = ("name,property,value,source", self.names.of(id));
        let get = ["get", "-Hp", "-r", "-d", "1", "-o", columns, "guid,written", &name];
        Ok(parse_sizes(&name, &self.tools.zfs(&get).await?))
    }

    /// Returns an upper bound for the size of an increment from the newest snapshot; zero if and only if nothing
    /// changed.
    ///
    /// The property `written@` counts what has reached the pool, so a zero is accepted only after a sync of the pool,
    /// which idle grains share. If the property is very small or not supported, a temporary snapshot is taken, and its
    /// increment is generated and counted. That costs a snapshot, and reading everything that changed.
    pub(super) async fn increment_bound(&self, found: &ZfsDataset) -> Result<u64> {
        self.flush(found).await?;
        let Some(newest) = found.newest() else {
            return self.head_size_bound(found).await;
        };
        if !self.capabilities.written {
            return self.measure_trial_stream(found, &newest.full).await;
        }
        let mut bytes = self.written_since(found, &newest.full).await?;
        if bytes == 0 {
            self.sync_pool().await?;
            bytes = self.written_since(found, &newest.full).await?;
        }
        if bytes == 0 {
            return Ok(0);
        }
        if bytes <= SMALL_CHANGE {
            return self.measure_trial_stream(found, &newest.full).await;
        }
        Ok(bytes.saturating_mul(2).saturating_add(OVERHEAD))
    }

    async fn written_since(&self, found: &ZfsDataset, snapshot: &str) -> Result<u64> {
        let out = self.tools.get(&format!("written@{snapshot}"), &found.name).await?;
        output::parse_value("zfs get written@", &out, "a number of bytes")
    }

    /// Returns the bound for a head without snapshots: zero if it is empty, otherwise all its data.
    async fn head_size_bound(&self, found: &ZfsDataset) -> Result<u64> {
        let path = self.names.mountpoint(found.id);
        let empty = blocking(move || {
            let mut entries = std::fs::read_dir(&path).map_err(path_error("list", &path))?;
            Ok(entries.next().is_none())
        });
        let bound = found.referenced().0.saturating_mul(2).saturating_add(OVERHEAD);
        Ok(if found.is_mounted() && empty.await? { 0 } else { bound })
    }

    async fn measure_trial_stream(&self, found: &ZfsDataset, newest: &str) -> Result<u64> {
        let trial = format!("{}@{TEMPORARY}{:016x}", found.name, random()?);
        self.tools.zfs(&["snapshot", &trial]).await?;
        let counted = self.count_stream_bytes(&["send", "-i", newest, &trial]).await;
        let destroyed = self.tools.zfs(&["destroy", &trial]).await;
        // If the stream hangs, the snapshot may be in use. The stream's error is then the cause, and the next start
        // destroys the snapshot.
        let bytes = counted?;
        destroyed?;
        Ok(if bytes <= EMPTY_STREAM { 0 } else { bytes.saturating_add(OVERHEAD) })
    }

    /// Generates a stream and counts its bytes.
    pub(super) async fn count_stream_bytes(&self, arguments: &[impl AsRef<str>]) -> Result<u64> {
        let mut stream = self.tools.start_output_stream(arguments)?;
        let (mut buffer, mut bytes) = (vec![0; 128 << 10], 0_u64);
        loop {
            match stream.read(&mut buffer).await {
                Ok(0) => break,
                Ok(read) => bytes = bytes.saturating_add(read as u64),
                Err(cause) => {
                    // Waits for its end, because the caller destroys the snapshot that it reads.
                    stream.kill().await;
                    return Err(cause);
                }
            }
        }
        stream.end().await?;
        Ok(bytes)
    }

    /// Syncs the pool, so that it contains everything written before the call. Calls that arrive during a sync share
    /// the next one.
    async fn sync_pool(&self) -> Result<()> {
        let requested_at = Instant::now();
        let mut last = self.synced.lock().await;
        if last.is_some_and(|began| began > requested_at) {
            return Ok(());
        }
        let began = Instant::now();
        self.tools.zpool(&["sync", self.names.pool()]).await?;
        *last = Some(began);
        Ok(())
    }
}

/// Returns what was written before each snapshot of a dataset.
fn parse_sizes(dataset: &str, out: &str) -> BTreeMap<Guid, Bytes> {
    let table = output::parse_properties(out);
    let is_snapshot =
        |name: &str| name.strip_prefix(dataset).is_some_and(|rest| rest.starts_with('@'));
    let sizes = table.iter().filter(|(name, _)| is_snapshot(name)).filter_map(|(_, found)| {
        let number = |name: &str| output::parse_number(&found.get(name)?.value);
        Some((Guid(number("guid")?), Bytes(number("written")?)))
    });
    sizes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_of_snapshots_are_read_by_guid() {
        let out = "p/g/1\tguid\t5\t-\np/g/1\twritten\t9\t-\n\
                   p/g/1@scrap.a\tguid\t6\t-\np/g/1@scrap.a\twritten\t4096\t-\n\
                   p/g/1@other\tguid\t7\t-\np/g/1@other\twritten\t-\t-\n";
        assert_eq!(parse_sizes("p/g/1", out), BTreeMap::from([(Guid(6), Bytes(4096))]));
    }
}
