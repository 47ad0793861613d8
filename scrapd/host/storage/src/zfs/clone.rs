//! Creates grains from existing datasets. A clone of a template shares its blocks. A clone of anything else is a copy
//! that does not depend on its source.

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_schema::unit::Bytes;

use super::command::owned;
use super::dataset::{PoolSnapshot, ZfsDataset};
use super::flow::relay;
use super::names::{CREATED, ORIGIN};
use super::receive::READY;
use super::role::owner_limits;
use super::{Result, ZfsBackend};
use crate::datasets::{Cause, DatasetId, DatasetOptions};

impl ZfsBackend {
    /// See `Datasets::clone_from`.
    pub(super) async fn make_clone(
        &self,
        (pool, from): (&Self, DatasetId),
        guid: Guid,
        id: DatasetId,
        epoch: Epoch,
        options: DatasetOptions,
    ) -> Result<()> {
        let begun = pool.lock(from).await;
        let guard = if id == from { None } else { Some(self.lock(id).await) };
        // In parallel, because a new grain waits for this. The answer about `incoming` is cached.
        let incoming = self.names.incoming(id);
        let (source, existing, _) =
            tokio::join!(pool.get_existing(from), self.find(id), self.dataset_exists(&incoming));
        let source = source?;
        let snap = source.find_snapshot(guid)?;
        let mut properties = self.owner_properties(id, epoch, options)?;
        // A clone is created at once, under the lock of its source. A copy takes long, and the pool protects what is
        // being sent.
        let cloned = self.is_template_snapshot(&snap.full);
        let begun = cloned.then_some(begun);
        if existing?.is_some() {
            return Err(Cause::Exists);
        }
        self.stop_receives(id).await?;
        self.finish_or_discard_incoming(id).await?;
        if cloned {
            properties.push((ORIGIN.to_owned(), guid.to_string()));
            properties.extend(owner_limits(options.quota, snap.referenced));
            self.create_in_place(&["clone", &snap.full], &properties, id).await?;
        } else {
            self.copy_to_incoming(&source, snap, id, options.quota, properties).await?;
            self.move_into_place(id).await?;
        }
        self.mount(&self.names.of(id)).await?;
        drop((guard, begun));
        Ok(())
    }

    pub(super) fn is_template_snapshot(&self, full: &str) -> bool {
        full.starts_with(&self.names.parent("templates/"))
    }

    /// Copies a snapshot into a new dataset in `incoming`. The copy shares what the source shares with its template.
    async fn copy_to_incoming(
        &self,
        source: &ZfsDataset,
        snap: &PoolSnapshot,
        id: DatasetId,
        limit: Bytes,
        mut properties: Vec<(String, String)>,
    ) -> Result<()> {
        let shared = source.before.last().filter(|origin| {
            source.snaps.permanent.contains(snap) && self.is_template_snapshot(&origin.full)
        });
        let incoming = self.names.incoming(id);
        let full = format!("{incoming}@{}", snap.snapshot.name);
        let origin = shared.map(|origin| origin.full.as_str());
        let send = owned(&self.send_arguments(origin, &snap.full));
        let mut receive = owned(&["receive", "-u"]);
        if let Some(origin) = origin.filter(|_| self.capabilities.receive_properties) {
            receive.extend(["-o".to_owned(), format!("origin={origin}")]);
        }
        receive.push(full.clone());
        let _topology_change = self.tools.begin_topology_change();
        self.pipe_stream(&send, &receive).await?;
        let created = (CREATED.to_owned(), snap.snapshot.created.0.to_string());
        self.set(&full, &[created]).await?;
        let first = shared.unwrap_or(snap).snapshot.guid;
        properties.push((ORIGIN.to_owned(), first.to_string()));
        let copy = self.get_named(id, &incoming).await?;
        self.enforce_properties(&copy, &properties).await?;
        self.enforce_properties(&copy, &owner_limits(limit, copy.shared_size())).await?;
        self.set(&incoming, &[(READY.to_owned(), "yes".to_owned())]).await
    }

    /// Runs two commands and passes the stream of the first one to the second one.
    pub(super) async fn pipe_stream(&self, send: &[String], receive: &[String]) -> Result<()> {
        let mut sending = self.tools.start_output_stream(send)?;
        let mut receiving = self.tools.start_input_stream(receive)?;
        if let Err(cause) = relay(&mut sending, &mut receiving).await {
            tokio::join!(sending.kill(), receiving.kill());
            return Err(cause);
        }
        let (sent, received) = tokio::join!(sending.end(), receiving.end());
        received?;
        sent
    }
}
