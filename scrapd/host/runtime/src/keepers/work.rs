//! Operations that are the same for all runtimes with keepers: listing, starting, stopping, and requests to keepers.

use std::time::Duration;

use futures_util::future::join_all;
use scrap_host_os::files::{if_present, ignore_not_found};
use scrap_host_os::processes::ContainerScope;
use scrap_schema::id::GrainId;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::{
    ABORTED, GrainRunState, Keepers, StoredRecord, blocking_step, call, io_cause, runtime_error,
};
use crate::keeper::protocol::{InstanceRecord, KeeperRequest, KeeperStatus};
use crate::{
    CauseResult, Instance, InstanceState, Listing, LogChunk, RuntimeCause, RuntimeError, Start,
    StopOutcome, log,
};

/// Timeout for extending a deadline. It is far shorter than a lease, because the next extension of the other grains has
/// to wait for it.
const EXTEND_TIMEOUT: Duration = Duration::from_secs(1);

fn to_instance(record: &InstanceRecord, status: KeeperStatus) -> Instance {
    Instance {
        grain: record.grain,
        epoch: record.epoch,
        state: status.state,
        restarts: status.restarts,
        oom_kills: status.oom_kills,
        unstable: status.unstable,
        last_exit: status.last_exit,
        deadline: status.deadline,
    }
}

/// Returns the status that the keeper reports, or `None` if it does not answer.
async fn query_status(inner: &Keepers, grain: GrainId) -> Option<KeeperStatus> {
    let status = call::send_request(&inner.folder(grain), &KeeperRequest::Status).await;
    status.inspect_err(|error| tracing::debug!(%grain, %error, "the keeper does not answer")).ok()
}

impl Keepers {
    /// See [`crate::Runtime::list`].
    pub(crate) async fn list(&self) -> CauseResult<Listing> {
        let mut listing = Listing::default();
        let records = self.read_all_records().await?.into_iter();
        let query = async |(grain, stored)| (grain, self.get_instance(grain, stored).await);
        for (grain, instance) in join_all(records.map(query)).await {
            match instance {
                Ok(found) => listing.instances.extend(found),
                Err(cause) => {
                    listing.unclear.push(runtime_error("read the state of", grain)(cause))
                }
            }
        }
        Ok(listing)
    }

    /// See [`crate::Runtime::extend`].
    pub(crate) async fn extend(&self, deadline: BootTime) -> CauseResult<Vec<RuntimeError>> {
        // Concurrently, so that a keeper that does not answer delays no other grain.
        let extend = async |grain| {
            let extended = self.extend_one(grain, deadline).await;
            extended.map_err(runtime_error("extend the lease of", grain)).err()
        };
        let errors = join_all(self.grains().await?.into_iter().map(extend)).await;
        Ok(errors.into_iter().flatten().collect())
    }

    /// Returns the state of a grain, and cleans up first if its keeper was killed.
    async fn get_instance(
        &self,
        grain: GrainId,
        stored: CauseResult<StoredRecord>,
    ) -> CauseResult<Option<Instance>> {
        let stored = stored?;
        // An answer shows that the keeper is alive, so its process is only looked up without one.
        if let StoredRecord::Record(record) = &stored
            && record.boot == self.boot
            && record.status.state != InstanceState::Stopped
            && let Some(status) = query_status(self, grain).await
        {
            return Ok(Some(to_instance(record, status)));
        }
        let record = match self.check_record(grain, stored).await? {
            GrainRunState::Nothing => return Ok(None),
            GrainRunState::Live(record) | GrainRunState::Ended(record) => record,
            GrainRunState::KeeperDied(mut record) => {
                match self.grain_lock(grain).try_lock_owned() {
                    Ok(_guard) => match self.run_state(grain).await? {
                        GrainRunState::KeeperDied(record) => {
                            self.clean_up_dead_keeper(record).await?
                        }
                        // Another task has cleaned up or started the grain meanwhile.
                        GrainRunState::Live(record) | GrainRunState::Ended(record) => record,
                        GrainRunState::Nothing => return Ok(None),
                    },
                    // The task that holds the lock is about to clean up.
                    Err(_) => {
                        record.status.state = InstanceState::Stopping;
                        record
                    }
                }
            }
        };
        let status = record.status.clone();
        Ok(Some(to_instance(&record, status)))
    }

    async fn clean_up_dead_keeper(&self, record: InstanceRecord) -> CauseResult<InstanceRecord> {
        tracing::warn!(
            grain = %record.grain,
            why = record.keeper_death_reason(),
            "killing its remaining processes"
        );
        call::clean_up_dead_keeper(&self.folder(record.grain), record).await
    }

    /// Prepares a start: stops an older instance and cleans up after a dead keeper. Returns `false` if the grain
    /// already runs in this epoch. The caller must hold the slot of the grain.
    pub(crate) async fn prepare_start(&self, order: &Start) -> CauseResult<bool> {
        match self.run_state(order.grain).await? {
            GrainRunState::Nothing | GrainRunState::Ended(_) => (),
            GrainRunState::KeeperDied(record) => {
                self.clean_up_dead_keeper(record).await?;
            }
            GrainRunState::Live(record) => {
                if order.epoch < record.epoch {
                    return Err(RuntimeCause::Stale { offered: order.epoch, held: record.epoch });
                }
                let status = query_status(self, order.grain).await;
                let state = status.map_or(record.status.state, |status| status.state);
                let same = order.epoch == record.epoch;
                match state {
                    InstanceState::Running | InstanceState::BackingOff if same => return Ok(false),
                    InstanceState::Running
                    | InstanceState::BackingOff
                    | InstanceState::Stopping
                    | InstanceState::Stopped => {
                        call::stop_instance(&self.folder(order.grain), record, order.grace).await?;
                    }
                }
            }
        }
        Ok(true)
    }

    /// Runs work in a separate task that holds the slot of the grain, after other work on the grain has ended. So it
    /// completes under the lock even if the caller is cancelled.
    pub(crate) async fn run_detached<T: Send + 'static>(
        &self,
        grain: GrainId,
        work: impl Future<Output = CauseResult<T>> + Send + 'static,
    ) -> CauseResult<T> {
        let guard = self.grain_lock(grain).lock_owned().await;
        let task = tokio::spawn(async move {
            let _guard = guard;
            work.await
        });
        task.await.map_err(|error| io_cause(ABORTED, std::io::Error::other(error)))?
    }

    /// Sends a request to the keeper of a grain and returns its answer.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        grain: GrainId,
        request: KeeperRequest,
    ) -> CauseResult<T> {
        let response = call::send_request(&self.folder(grain), &request).await;
        response.map_err(|error| io_cause("its keeper does not answer", error))
    }

    /// Stops the grain. The caller must hold its slot.
    pub(crate) async fn stop(&self, grain: GrainId, grace: Span) -> CauseResult<StopOutcome> {
        match self.run_state(grain).await? {
            GrainRunState::Live(record) => {
                return call::stop_instance(&self.folder(grain), record, grace).await;
            }
            // Search for processes again, because a stop must be verified.
            GrainRunState::Ended(record) if record.boot == self.boot => {
                call::kill_remaining(&record).await?;
            }
            GrainRunState::KeeperDied(record) => {
                self.clean_up_dead_keeper(record).await?;
            }
            GrainRunState::Nothing | GrainRunState::Ended(_) => (),
        }
        Ok(StopOutcome::Ended)
    }

    async fn extend_one(&self, grain: GrainId, deadline: BootTime) -> CauseResult<()> {
        let mut last = std::io::Error::from(std::io::ErrorKind::TimedOut);
        let (folder, request) = (self.folder(grain), KeeperRequest::Extend { deadline });
        let tries = async {
            loop {
                match call::send_request::<KeeperStatus>(&folder, &request).await {
                    Ok(_) => return Ok(()),
                    // The keeper may be starting or ending.
                    Err(error) => last = error,
                }
                // Reads the record only if there is no answer, because the deadlines are extended every second.
                let GrainRunState::Live(_) = self.run_state(grain).await? else { return Ok(()) };
                sleep(Duration::from_millis(10)).await;
            }
        };
        let tried = timeout(EXTEND_TIMEOUT, tries).await;
        tried.unwrap_or_else(|_| Err(io_cause("its keeper does not answer", last)))
    }

    /// See [`crate::Runtime::arm`].
    pub(crate) async fn arm(&self, grain: GrainId, deadline: BootTime) -> CauseResult<()> {
        self.running_record(grain).await?;
        let status: KeeperStatus = self.request(grain, KeeperRequest::Arm { deadline }).await?;
        // Without a deadline in the answer the keeper has refused: the deadline has passed, or the guard has closed the
        // registration.
        status.deadline.map(|_| ()).ok_or_else(crate::deadline_passed)
    }

    /// See [`crate::Runtime::disarm`].
    pub(crate) async fn disarm(&self, grain: GrainId) -> CauseResult<()> {
        self.running_record(grain).await?;
        let status: KeeperStatus = self.request(grain, KeeperRequest::Disarm).await?;
        // The keeper has kept the deadline, because it had already passed.
        if status.deadline.is_some() { Err(RuntimeCause::NotRunning) } else { Ok(()) }
    }

    /// Returns the record of a running grain.
    pub(crate) async fn running_record(&self, grain: GrainId) -> CauseResult<InstanceRecord> {
        match self.run_state(grain).await? {
            GrainRunState::Live(record) => Ok(record),
            GrainRunState::Nothing | GrainRunState::KeeperDied(_) | GrainRunState::Ended(_) => {
                Err(RuntimeCause::NotRunning)
            }
        }
    }

    /// Returns the cgroup or jail of a running grain.
    pub(crate) async fn running_scope(&self, grain: GrainId) -> CauseResult<ContainerScope> {
        self.running_record(grain).await?.scope.ok_or(RuntimeCause::NotRunning)
    }

    /// Returns whether a grain has no processes on this node.
    pub(crate) async fn has_ended(&self, grain: GrainId) -> CauseResult<bool> {
        Ok(match self.run_state(grain).await? {
            GrainRunState::Nothing | GrainRunState::Ended(_) => true,
            GrainRunState::Live(_) | GrainRunState::KeeperDied(_) => false,
        })
    }

    /// See [`crate::Runtime::logs`].
    pub(crate) async fn logs(
        &self,
        grain: GrainId,
        from: u64,
        tail: Option<u32>,
        limit: usize,
    ) -> CauseResult<LogChunk> {
        let folder = self.log_folder(grain).await?;
        let what = format!("cannot read the log in {}", folder.display());
        let read = move || if_present(log::read(&folder, from, tail, limit));
        blocking_step(&what, read).await?.ok_or(RuntimeCause::NotRunning)
    }

    /// See [`crate::Runtime::forget`]. The caller must hold the slot of the grain.
    pub(crate) async fn forget(&self, grain: GrainId) -> CauseResult<()> {
        match self.run_state(grain).await? {
            GrainRunState::Nothing | GrainRunState::Ended(_) => (),
            GrainRunState::Live(record) | GrainRunState::KeeperDied(record) => {
                let left = call::members(&record).await?.len().max(1);
                return Err(RuntimeCause::StillAlive { left });
            }
        }
        for folder in [self.logs.join(grain.to_string()), self.folder(grain)] {
            ignore_not_found(tokio::fs::remove_dir_all(&folder).await)
                .map_err(|error| io_cause(format!("cannot remove {}", folder.display()), error))?;
        }
        Ok(())
    }
}
