//! Receives streams. A new dataset is received in `incoming` and appears by a rename. An increment is received into its
//! dataset. The pool gets the last bytes only under the dataset's lock, after all checks were repeated. Until then the
//! lock is free, so that a stalled sender never blocks a promotion, which ends the receive.

use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use scrap_zfs::ReceiveDestination;
use tokio::io::AsyncRead;
use tokio::sync::watch;

use super::dataset::ZfsDataset;
use super::flow::ZfsStream;
use super::names::{self, CREATED, EPOCH, LIMIT, ORIGIN};
use super::rejection::ReceivedStream;
use super::role::{STANDBY_PROPERTIES, pairs, role_properties};
use super::stream::{EnvelopeReader, ZfsStreamHeader, features};
use super::{ReceiveControl, Result, ZfsBackend, output};
use crate::datasets::{
    Cause, DatasetId, DatasetRole, Incoming, check, invalid_stream, template_name,
};

/// Property of a dataset in `incoming` that is complete and only has to be moved to its place.
pub(super) const READY: &str = "scrap:ready";

/// Target of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ReceiveTarget {
    /// The existing dataset.
    Existing,
    /// A new dataset in `incoming`. For a clone, with the full name of the snapshot that it begins at.
    Incoming { origin: Option<String> },
}

impl ZfsBackend {
    /// See `Datasets::receive` and `Datasets::receive_template`.
    pub(super) async fn receive(
        &self,
        id: DatasetId,
        incoming: Incoming,
        input: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<ZfsDataset> {
        let Incoming { epoch, from, resumed, is_final_increment } = incoming;
        let (mut reader, header) = EnvelopeReader::begin(input).await?;
        let (target, mut orders, cached, received) = {
            let mut held = self.lock(id).await;
            if !is_final_increment {
                // Reads the dataset again, so that a manual change is reported even if the pool would accept the
                // stream.
                held.invalidate();
            }
            let found = held.find(self).await?;
            let target = self.check_stream(id, found.as_ref(), from, &header).await?;
            if header.rest != resumed {
                return Err(invalid_stream(
                    "it resumes an interrupted receive although a new stream was requested, or the reverse",
                ));
            }
            let later_before =
                found.as_ref().and_then(ZfsDataset::later_snapshot).map(str::to_owned);
            let received = ReceivedStream { from, resumed, later_before };
            let orders = self.register_receive(id)?;
            let target = self.prepare_target(id, found.as_ref(), target, &header).await?;
            let cached = found.filter(|found| !found.is_unfinished());
            (target, orders, cached.map(|found| held.release_with_cache(found)), received)
        };
        // If the stream is interrupted, only a new read shows what it left behind.
        let invalidate_guard = self.tools.invalidate_on_drop();
        // A receive into `incoming` adds a dataset from here on.
        let _topology_change = matches!(target, ReceiveTarget::Incoming { .. })
            .then(|| self.tools.begin_topology_change());
        let mut stream = self.open_stream(id, &target, &header)?;
        stream.set_registration(orders.clone());
        let held = match copy_to_pool(&mut reader, &header, &mut stream, &mut orders).await {
            Ok(held) => held,
            Err(problem) => {
                let cause = self.failure_cause(stream, problem).await;
                return Err(self.explain_early_rejection(id, &received, cause).await);
            }
        };
        let mut lock = tokio::select! {
            lock = self.lock(id) => lock,
            cause = wait_for_stop(&mut orders) => {
                stream.kill().await;
                return Err(cause);
            }
        };
        match cached.filter(|_| is_final_increment) {
            Some(cached) => lock.reuse_cache(cached),
            None => lock.invalidate(),
        }
        let found = lock.find(self).await?;
        if let Err(cause) = self.check_stream(id, found.as_ref(), from, &header).await {
            stream.kill().await;
            return Err(cause);
        }
        if let Err(cause) = self.finish_stream(stream, &held).await {
            return Err(self.explain_rejection(id, &received, cause).await);
        }
        let found = self.add_received_snapshot(id, found, &target, &header, epoch).await?;
        lock.cache(found.clone());
        invalidate_guard.disarm();
        Ok(found)
    }

    /// Begins to receive a stream into its target.
    fn open_stream(
        &self,
        id: DatasetId,
        target: &ReceiveTarget,
        header: &ZfsStreamHeader,
    ) -> Result<ZfsStream> {
        let to = format!("{}@{}", self.target_name(id, target), header.snapshot.name);
        let (origin, properties) = match target {
            ReceiveTarget::Incoming { origin } if !header.rest => {
                (origin.clone(), pairs(&STANDBY_PROPERTIES))
            }
            ReceiveTarget::Incoming { .. } | ReceiveTarget::Existing => (None, Vec::new()),
        };
        let destination = ReceiveDestination { to, origin, properties };
        let arguments = self.receive_arguments(&destination);
        self.library
            .receive(destination)
            .unwrap_or_else(|| self.tools.start_input_stream(&arguments))
    }

    /// Checks a stream against the existing datasets.
    async fn check_stream(
        &self,
        id: DatasetId,
        found: Option<&ZfsDataset>,
        from: Option<Guid>,
        header: &ZfsStreamHeader,
    ) -> Result<ReceiveTarget> {
        if found.is_some_and(|found| found.find_snapshot(header.snapshot.guid).is_ok()) {
            return Err(Cause::Exists);
        }
        if !header.rest || header.from.is_some() {
            check::base(header.from, from)?;
        }
        if matches!(id, DatasetId::Template(_)) {
            let is_sealed = found.is_some_and(|found| found.newest().is_some());
            check::template(is_sealed, header.from, &header.snapshot)?;
            return Ok(ReceiveTarget::Incoming { origin: None });
        }
        let Some(found) = found else {
            let origin = match from {
                Some(from) => Some(self.template_snapshot(from).await?.ok_or(Cause::Missing)?),
                None => None,
            };
            return Ok(ReceiveTarget::Incoming { origin });
        };
        check::increment(found.role()?, found.newest_guid(), from)?;
        match found.newest().filter(|_| header.clone) {
            // The stream of a clone can only become a dataset of its own, which then replaces this one.
            Some(newest) => Ok(ReceiveTarget::Incoming { origin: Some(newest.full.clone()) }),
            None => Ok(ReceiveTarget::Existing),
        }
    }

    /// Discards an unfinished receive, or finds the one to resume.
    async fn prepare_target(
        &self,
        id: DatasetId,
        found: Option<&ZfsDataset>,
        target: ReceiveTarget,
        header: &ZfsStreamHeader,
    ) -> Result<ReceiveTarget> {
        if !header.rest {
            if let Some(found) = found {
                self.discard_unfinished(found).await?;
            }
            // Answers wait for a round. The next regular snapshot does this.
            if target != ReceiveTarget::Existing || !header.snapshot.is_round() {
                self.finish_or_discard_incoming(id).await?;
            }
            return Ok(target);
        }
        // Its target and origin were determined when it began.
        if self.read_resume_token(&self.names.of(id)).await?.is_some() {
            return Ok(ReceiveTarget::Existing);
        }
        match self.read_resume_token(&self.names.incoming(id)).await? {
            Some(_) => Ok(ReceiveTarget::Incoming { origin: None }),
            None => Err(invalid_stream("there is no interrupted receive to resume")),
        }
    }

    /// Returns the command that replaces the library.
    fn receive_arguments(&self, destination: &ReceiveDestination) -> Vec<String> {
        let mut arguments = vec!["receive".to_owned(), "-u".to_owned()];
        if self.capabilities.resume {
            arguments.push("-s".to_owned());
        }
        if self.capabilities.receive_properties {
            let origin = destination.origin.clone().map(|origin| ("origin".to_owned(), origin));
            for (property, value) in destination.properties.iter().chain(&origin) {
                arguments.extend(["-o".to_owned(), format!("{property}={value}")]);
            }
        }
        arguments.push(destination.to.clone());
        arguments
    }

    fn target_name(&self, id: DatasetId, target: &ReceiveTarget) -> String {
        match target {
            ReceiveTarget::Existing => self.names.of(id),
            ReceiveTarget::Incoming { .. } => self.names.incoming(id),
        }
    }

    /// Writes the last bytes and waits until the pool has committed the stream.
    async fn finish_stream(&self, mut stream: ZfsStream, held: &[u8]) -> Result<()> {
        match stream.write(held).await {
            Ok(given) => {
                stream.end().await?;
                given
                    .then_some(())
                    .ok_or_else(|| invalid_stream("the pool did not accept all of it"))
            }
            Err(cause) => {
                stream.kill().await;
                Err(cause)
            }
        }
    }

    /// Ends a failed receive and returns the cause. An error of the pool is the cause only if the pool stopped first.
    async fn failure_cause(&self, stream: ZfsStream, problem: ReceiveFailure) -> Cause {
        match problem {
            ReceiveFailure::Stream(cause) => {
                // Without the end of the stream, the pool creates no snapshot, but keeps what can be resumed.
                if let Err(cause @ Cause::Hanging { .. }) = stream.end().await {
                    tracing::warn!(%cause, "an interrupted receive does not end");
                }
                cause
            }
            ReceiveFailure::Aborted(cause) => {
                stream.kill().await;
                cause
            }
            ReceiveFailure::Pool => match stream.end().await {
                Ok(()) => invalid_stream("it contains data after its end"),
                Err(cause) => cause,
            },
        }
    }

    /// Adds the received snapshot to its dataset, and returns the dataset.
    async fn add_received_snapshot(
        &self,
        id: DatasetId,
        found: Option<ZfsDataset>,
        target: &ReceiveTarget,
        header: &ZfsStreamHeader,
        epoch: Epoch,
    ) -> Result<ZfsDataset> {
        let name = self.target_name(id, target);
        let full = format!("{name}@{}", header.snapshot.name);
        let created = [(CREATED.to_owned(), header.snapshot.created.0.to_string())];
        // Answers wait for a round, and the property costs a transaction. The time of the pool is exact enough.
        let created = if header.snapshot.is_round() { &[] } else { &created[..] };
        self.set(&full, created).await?;
        match (target, found) {
            (ReceiveTarget::Existing, Some(mut found)) => {
                if epoch > found.epoch() {
                    let newer = [(EPOCH.to_owned(), epoch.to_string())];
                    self.set(&name, &newer).await?;
                    found.record_properties(&newer);
                }
                found.record_received_snapshot(header.snapshot.clone());
                return Ok(found);
            }
            // The dataset that the stream belongs to does not exist.
            (ReceiveTarget::Existing, None) => return Err(Cause::Missing),
            (ReceiveTarget::Incoming { .. }, Some(found))
                if !matches!(id, DatasetId::Template(_)) =>
            {
                self.replace_with_clone(&found, header, epoch).await?;
            }
            (ReceiveTarget::Incoming { .. }, found) => {
                if let Some(begun) = found {
                    // Removes a template that was begun and never sealed.
                    self.remove(begun.id).await?;
                }
                self.set_received_properties(id, header, epoch).await?;
                self.rename(&name, &self.names.of(id)).await?;
            }
        }
        self.get_existing(id).await
    }

    /// Sets all properties of a received dataset before it appears.
    async fn set_received_properties(
        &self,
        id: DatasetId,
        header: &ZfsStreamHeader,
        epoch: Epoch,
    ) -> Result<()> {
        let received = self.get_named(id, &self.names.incoming(id)).await?;
        self.enforce_properties(&received, &pairs(&STANDBY_PROPERTIES)).await?;
        let role = match id {
            DatasetId::Template(_) => DatasetRole::Template,
            DatasetId::Grain(_) | DatasetId::Orphan(..) => DatasetRole::Standby,
        };
        let mut properties = role_properties(role, epoch);
        if let Some(from) = header.from.filter(|_| received.clone_of().is_some()) {
            properties.push((ORIGIN.to_owned(), from.to_string()));
        }
        self.set(&received.name, &properties).await
    }

    /// Replaces a dataset by a received clone of its newest snapshot. The old one contains nothing beyond that
    /// snapshot.
    async fn replace_with_clone(
        &self,
        found: &ZfsDataset,
        header: &ZfsStreamHeader,
        epoch: Epoch,
    ) -> Result<()> {
        let name = self.names.incoming(found.id);
        self.set_received_properties(found.id, header, found.epoch().max(epoch)).await?;
        let inherited = self.preserved_properties(found, |_| true);
        self.set(&name, &inherited).await?;
        if !found.snaps.permanent.is_empty() {
            self.tools.zfs(&["promote", &name]).await?;
        }
        // If this is interrupted from here on, the next start completes it.
        self.set(&name, &[(READY.to_owned(), "yes".to_owned())]).await?;
        self.move_into_place(found.id).await
    }

    /// Returns the properties that a successor of the dataset keeps: limits, texts, the origin, and holds on the
    /// snapshots that `keeps` selects.
    pub(super) fn preserved_properties(
        &self,
        found: &ZfsDataset,
        keeps: impl Fn(Guid) -> bool,
    ) -> Vec<(String, String)> {
        let mut properties = Vec::new();
        properties.push((LIMIT.to_owned(), found.quota().0.to_string()));
        for limit in ["reservation", "recordsize", names::SHARED] {
            if let Some(value) = found.value(limit).filter(|value| *value != "0") {
                properties.push((limit.to_owned(), value.to_owned()));
            }
        }
        for (key, value) in found.custom_properties() {
            properties.extend(names::encode_text(&key, &value));
        }
        let holds = found.holds();
        for (tag, guid) in holds.into_iter().filter(|(_, guid)| keeps(*guid)) {
            let name = if tag == crate::datasets::ORIGIN_TAG {
                ORIGIN.to_owned()
            } else {
                names::hold_property(&tag)
            };
            properties.push((name, guid.to_string()));
        }
        properties
    }

    /// Moves a ready dataset to its place and removes the old one.
    pub(super) async fn move_into_place(&self, id: DatasetId) -> Result<()> {
        let (incoming, place) = (self.names.incoming(id), self.names.of(id));
        let trash = self.names.trash(id, super::random()?);
        if self.find(id).await?.is_some() {
            self.rename(&place, &trash).await?;
        }
        self.rename(&incoming, &place).await?;
        self.unset(&place, READY).await?;
        self.remove_named(&trash).await
    }

    /// Returns the full name of the template snapshot with this guid, if the template is sealed.
    pub(super) async fn template_snapshot(&self, guid: Guid) -> Result<Option<String>> {
        let parent = self.names.parent("templates");
        let get = ["get", "-Hp", "-r", "-o", "name,property,value,source", "guid", &parent];
        let table = output::parse_properties(&self.tools.zfs(&get).await?);
        let guid_text = guid.0.to_string();
        let name = template_name().to_string();
        let mut found = table.into_iter().filter(|(full, values)| {
            full.ends_with(&format!("@{name}"))
                && values.get("guid").is_some_and(|value| value.value == guid_text)
        });
        Ok(found.next().map(|(full, _)| full))
    }
}

/// Reason why a stream ended before its last piece.
enum ReceiveFailure {
    /// The stream is damaged or truncated.
    Stream(Cause),
    /// The pool accepts no more data.
    Pool,
    /// The pool made no progress within the time limit, or another operation needs the dataset.
    Aborted(Cause),
}

/// Waits until the receive must stop, and returns its error.
async fn wait_for_stop(orders: &mut watch::Receiver<ReceiveControl>) -> Cause {
    orders.wait_for(|order| *order == ReceiveControl::Stop).await.ok();
    invalid_stream("another operation changed the dataset during the receive")
}

/// Passes a stream to the pool, except for its last piece, which it returns.
async fn copy_to_pool(
    reader: &mut EnvelopeReader<'_>,
    header: &ZfsStreamHeader,
    stream: &mut ZfsStream,
    orders: &mut watch::Receiver<ReceiveControl>,
) -> std::result::Result<Vec<u8>, ReceiveFailure> {
    let mut held: Vec<u8> = Vec::new();
    loop {
        let piece = tokio::select! {
            piece = reader.read_piece() => piece.map_err(ReceiveFailure::Stream)?,
            cause = wait_for_stop(orders) => return Err(ReceiveFailure::Aborted(cause)),
        };
        let Some(piece) = piece else { return Ok(held) };
        let announced = header.snapshot.guid;
        if held.is_empty() && features::guid(&piece) != Some(announced) {
            let why = format!("it does not contain snapshot {announced}");
            return Err(ReceiveFailure::Stream(invalid_stream(why)));
        }
        let taken = tokio::select! {
            taken = stream.write(&held) => taken.map_err(ReceiveFailure::Aborted)?,
            cause = wait_for_stop(orders) => return Err(ReceiveFailure::Aborted(cause)),
        };
        if !taken {
            return Err(ReceiveFailure::Pool);
        }
        held = piece;
    }
}
