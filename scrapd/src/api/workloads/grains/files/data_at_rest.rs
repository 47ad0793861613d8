//! Reserves the data of an ordinary program or an application that does not run, so that files can be copied. A user
//! can add a missing program in this way, or repair a volume.
//!
//! **Invariant:** until the copy has ended, the agent neither starts the grain nor measures, moves, restores or removes
//! its data. So every later snapshot contains the copied files, also the one for a hand-over.

use std::time::Duration;

use scrap_decide::node::{ActionLock, HostFacts, accepts_files_at_rest, has_present_data};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::refusal::Refusal;
use scrap_host::os::clock;
use scrap_host::runtime::file_copy::FileCopy;
use scrap_host::runtime::{ExecChild, Runtime};
use scrap_host::storage::datasets::Datasets;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::problem::Code;
use scrap_schema::time::Now;
use tokio::time::{sleep, timeout};

use crate::api::request::error::{ApiError, ApiResult, from_runtime};
use crate::api::request::state::Api;
use crate::local::agent_state::handle::Reserved;
use crate::logging::chain;

/// Limit for the wait until the actions in progress have ended, and the pause between two checks.
const ACTIONS_END: (Duration, Duration) = (Duration::from_secs(3), Duration::from_millis(20));

/// The reserved data of a grain that does not run. Dropping this ends the reservation.
pub(super) struct DataAtRest {
    api: Api,
    grain: GrainId,
    _locks: Vec<Reserved>,
}

impl DataAtRest {
    /// Reserves the data of a grain if they can be written safely.
    ///
    /// # Errors
    /// Returns `not_running` if they cannot, and another error while an operation or an action works on the grain.
    pub(super) async fn reserve(
        api: &Api,
        grain: GrainId,
        not_running: ApiError,
    ) -> ApiResult<Self> {
        let locks = take_locks(api, grain).await?;
        let known = api.read(|cluster| cluster.grains.get(&grain).cloned());
        let known = known.filter(|_| check(api, accepts_files_at_rest, grain));
        let Some(Grain { name, operation, .. }) = known else { return Err(not_running) };
        if let Some(operation) = operation {
            let (what, operation) = ("grain".to_owned(), operation.to_string());
            return Err(Refusal::Busy { what, name, operation }.into());
        }
        let mounted = api.daemon.host.datasets.ensure_head_mounted(grain).await;
        mounted.map_err(|error| ApiError::unavailable(chain(&error)))?;
        Ok(Self { api: api.clone(), grain, _locks: locks })
    }

    /// Starts the program that copies files.
    pub(super) async fn start_copy(&self, name: &str, copy: &FileCopy) -> ApiResult<ExecChild> {
        let host = &self.api.daemon.host;
        let data = host.datasets.path(self.grain);
        let started = host.runtime.copy_at_rest(self.grain, &data, copy).await;
        started.map_err(|error| from_runtime(&error, name))
    }

    /// Checks that no other node has taken over the grain during the copy.
    pub(super) fn check_present(&self) -> ApiResult<()> {
        if check(&self.api, has_present_data, self.grain) {
            return Ok(());
        }
        let detail = "the node has lost its lease during the copy, so the grain may continue on another node without the copied files";
        Err(ApiError::new(Code::UnknownOutcome, detail).hint("repeat the copy"))
    }
}

impl Drop for DataAtRest {
    fn drop(&mut self) {
        self.api.daemon.agent.with(|state| {
            // The last check for writes did not find the copied files.
            if let Some(data) = state.facts.data.get_mut(&self.grain) {
                data.dirty = None;
            }
            // The next start does not wait, because the copy may have added the missing program.
            state.record_success(ActionLock::Run(self.grain), true);
        });
    }
}

/// Returns the file in `/run/secrets` that a copy reads, if its application does not run. `scrapctl export` needs it,
/// and its user could also start the grain.
pub(super) async fn secret(
    api: &Api,
    grain: GrainId,
    copy: &FileCopy,
) -> ApiResult<Option<Vec<u8>>> {
    let name = api.read(|cluster| {
        let FileCopy::Read { path, .. } = copy else { return None };
        let grain = cluster.grains.get(&grain).filter(|it| it.trashed_until.is_none())?;
        let name = path.strip_prefix("/run/secrets/")?.parse().ok()?;
        (grain.spec.app().is_some()
            && grain.started.is_none()
            && grain.program().secrets.contains(&name))
        .then_some(name)
    });
    let Some(name) = name else { return Ok(None) };
    let all = crate::peer::secrets::fetch(&api.daemon.certificates, grain).await;
    Ok(all.map_err(ApiError::unavailable)?.remove(&name))
}

/// Takes the locks of all actions that start the grain or use its present files.
async fn take_locks(api: &Api, grain: GrainId) -> ApiResult<Vec<Reserved>> {
    let (limit, pause) = ACTIONS_END;
    let take = async {
        let mut taken = Vec::new();
        let locks =
            [ActionLock::Run(grain), ActionLock::Dataset(grain), ActionLock::Snapshots(grain)];
        // A volume is in use anyway, so its snapshots continue. The first lock prevents its hand-over.
        for lock in
            locks.into_iter().take(if super::is_volume(api, grain) { 1 } else { locks.len() })
        {
            taken.push(loop {
                match api.daemon.agent.reserve(lock) {
                    Some(reserved) => break reserved,
                    None => sleep(pause).await,
                }
            });
        }
        taken
    };
    timeout(limit, take).await.map_err(|_| {
        let name = api.read(|cluster| cluster.grain_name(grain));
        let detail = format!("grain `{name}` is being started, or its data is in use");
        ApiError::new(Code::Busy, detail).hint("repeat the copy in a moment")
    })
}

/// A rule about a grain and its data on this node.
type Rule = fn(NodeId, &Cluster, &HostFacts, Now, GrainId) -> bool;

fn check(api: &Api, rule: Rule, grain: GrainId) -> bool {
    let (me, now) = (api.daemon.me, clock::now());
    api.read(|cluster| api.daemon.agent.with(|state| rule(me, cluster, &state.facts, now, grain)))
}
