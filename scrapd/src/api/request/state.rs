//! Gives handlers access to the daemon and to the replicated state.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_schema::api::{HEADER_INDEX, TRASH_KEPT};
use scrap_schema::id::{GrainId, Name, NodeId, OperationId};
use scrap_schema::problem::Code;
use scrap_schema::unit::Span;
use serde::Serialize;

use super::daemon::Daemon;
use super::error::{ApiError, ApiResult};
use super::forecast_cache::ForecastCache;
use crate::api::access::challenges::Challenges;
use crate::api::access::links::Links;
use crate::api::view::ViewInput;

/// The state of every handler.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) forecasts: Arc<ForecastCache>,
    pub(crate) links: Arc<Links>,
    pub(crate) challenges: Arc<Challenges>,
}

impl FromRequestParts<Api> for Api {
    type Rejection = Infallible;
    async fn from_request_parts(_: &mut Parts, api: &Api) -> Result<Self, Infallible> {
        Ok(api.clone())
    }
}

/// If there is no leader for longer than this, a majority of the voters cannot be reached.
const ELECTION_LIMIT: Span = Span::from_secs(10);
/// A state of this age can lack a failover.
const OUTDATED_AFTER: Span = Span::from_secs(3);
/// How long a request waits for the entries that this node has missed, and the interval of its checks.
const CATCH_UP: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(20));

impl Api {
    /// Calls `f` with the complete input of views. `f` must be short, because it blocks changes.
    pub(crate) fn with_view_input<R>(&self, f: impl FnOnce(&ViewInput<'_>) -> R) -> R {
        self.daemon.leader.with_view_input(&self.daemon.consensus, f)
    }

    /// Returns a JSON response with the result of `f`, and the log index of its input. `f` must be short, too.
    pub(crate) fn respond<T: Serialize>(
        &self,
        f: impl FnOnce(&ViewInput<'_>) -> ApiResult<T>,
    ) -> ApiResult {
        self.with_view_input(|input| Ok(json_response(input.cluster.index, f(input)?)))
    }

    /// Like [`Self::respond`], for one object. `f` also returns its modify index, which is the ETag.
    pub(crate) fn respond_with_etag<T: Serialize>(
        &self,
        f: impl FnOnce(&ViewInput<'_>) -> ApiResult<(u64, T)>,
    ) -> ApiResult {
        self.with_view_input(|input| {
            let (modified, view) = f(input)?;
            let etag = [(header::ETAG, format!("\"{modified}\""))];
            Ok((etag, json_response(input.cluster.index, view)).into_response())
        })
    }

    /// Returns a JSON response with the newest log index of this node. Do not call this inside of [`Self::read`].
    pub(crate) fn json(&self, body: impl Serialize) -> Response {
        json_response(self.read(|cluster| cluster.index), body)
    }

    /// Calls `f` with the replicated state.
    pub(crate) fn read<R>(&self, f: impl FnOnce(&Cluster) -> R) -> R {
        self.daemon.consensus.read(f)
    }

    /// Records an action of a client that changes no state in the audit log.
    pub(crate) fn audit(&self, client: &str, action: &str) {
        self.daemon.audit_buffer.record(client, action, None);
    }

    /// Returns the name of this node. Do not call this inside of [`Self::read`].
    pub(crate) fn node_name(&self) -> Name {
        let name = |cluster: &Cluster| Some(cluster.nodes.get(&self.daemon.me)?.name.clone());
        self.read(name).unwrap_or_else(|| self.daemon.name.clone())
    }

    /// Returns whether another node is known to be offline: it is fenced or has shut down, or there is no leader and
    /// the node does not answer.
    pub(crate) fn is_offline(&self, node: NodeId) -> bool {
        let is_stopped = |cluster: &Cluster| {
            cluster.nodes.get(&node).is_some_and(|node| node.liveness.is_surely_stopped())
        };
        node != self.daemon.me
            && (self.read(is_stopped)
                || self.daemon.consensus.unreachable_nodes().contains_key(&node))
    }

    /// Waits a short time for the entries that this node has missed while it was off or cut off. Without a majority,
    /// none will arrive.
    pub(crate) async fn catch_up(&self) {
        let is_outdated = || self.daemon.consensus.staleness().is_none_or(|it| it > OUTDATED_AFTER);
        let (limit, pause) = CATCH_UP;
        let waiting = async {
            while is_outdated() && !self.has_lost_majority() {
                tokio::time::sleep(pause).await;
            }
        };
        // Ignored: the local state is then the best that is known.
        drop(tokio::time::timeout(limit, waiting).await);
    }

    /// Ensures that subsequent reads are not older than this call. Works only on the leader.
    pub(crate) async fn ensure_linearizable(&self) -> ApiResult<()> {
        match self.daemon.consensus.confirm_leadership().await {
            Ok(_) => Ok(()),
            Err(_) if self.daemon.consensus.leadership().borrow().is_leader => {
                let why = "no majority of the voters can be reached from the leader";
                Err(self.no_quorum_error(why))
            }
            Err(_) => Err(ApiError::no_leader("the leader changed during the request")),
        }
    }

    /// Returns the error for a missing leader.
    pub(crate) fn no_leader_error(&self) -> ApiError {
        match self.daemon.consensus.silence() {
            Some(silence) if silence > ELECTION_LIMIT => self.no_quorum_error(&format!(
                "no majority of the voters can be reached: there has been no leader for {}",
                silence.rounded()
            )),
            None if self.has_lost_majority() => self.no_quorum_error(
                "no majority of the voters can be reached since this node was started",
            ),
            Some(_) | None => ApiError::no_leader(
                "this node has no contact with a leader: an election is in progress, or no majority of the voters can be reached",
            ),
        }
    }

    /// Returns whether at least half of the voters did not answer when this node searched for them.
    fn has_lost_majority(&self) -> bool {
        let consensus = &self.daemon.consensus;
        let (voters, unreachable) = (consensus.members().voters, consensus.unreachable_nodes());
        let silent = voters.iter().filter(|voter| unreachable.contains_key(voter)).count();
        silent > 0 && silent * 2 >= voters.len()
    }

    /// Returns the error for a missing majority, with the nodes that do not answer.
    pub(crate) fn no_quorum_error(&self, why: &str) -> ApiError {
        let consensus = &self.daemon.consensus;
        let describe = |(node, address): (NodeId, String)| {
            let name = consensus.read(|it| it.node_name(node));
            match consensus.locked_nodes().contains(&node) {
                true => format!("; {name} is locked"),
                false => format!("; {name} does not answer at {address}"),
            }
        };
        let nodes: String = consensus.unreachable_nodes().into_iter().map(describe).collect();
        let error = ApiError::no_quorum(&format!("{why}{nodes}"));
        match self.absent_voter().filter(|_| !self.daemon.agent.with(|state| state.is_voter_off)) {
            Some(voter) => error.hint(absent_voter_hint(&self.read(|it| it.node_name(voter)))),
            None => error,
        }
    }

    /// Returns the only voter, if it does not answer and has not registered this start of the daemon.
    pub(crate) fn absent_voter(&self) -> Option<NodeId> {
        let consensus = &self.daemon.consensus;
        let voters = consensus.members().voters;
        let voter = *voters.first().filter(|_| voters.len() == 1)?;
        let is_absent = consensus.live_leader().is_none()
            && consensus.unreachable_nodes().contains_key(&voter)
            && self.daemon.agent.with(|state| state.registered.is_none());
        is_absent.then_some(voter)
    }
}

fn absent_voter_hint(voter: &str) -> String {
    format!(
        "start node {voter}. If you have checked that it is off, this node can run its own grains meanwhile: read `scrapctl node confirm-off {voter} --dry-run`, then run `scrapctl node confirm-off {voter} --yes {voter}`"
    )
}

/// Returns a JSON response with the log index of its content.
pub(crate) fn json_response(index: u64, body: impl Serialize) -> Response {
    // The buffer of `axum::Json` is slow for the many small writes of a long list.
    match serde_json::to_vec(&body) {
        Ok(json) => {
            let kind = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
            ([(HEADER_INDEX, HeaderValue::from(index))], kind, json).into_response()
        }
        Err(error) => {
            ApiError::internal(format!("cannot encode the response: {error}")).into_response()
        }
    }
}

/// Returns a new id. Newer ids are greater.
pub(crate) fn new_id() -> u128 {
    uuid::Uuid::now_v7().as_u128()
}

/// Returns a new id for an operation.
pub(crate) fn fresh_operation() -> OperationId {
    OperationId(new_id())
}

/// Finds a grain by name or id. In the trash it searches only by id.
pub(crate) fn find_grain<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<&'a Grain> {
    if let Some(grain) = text.parse::<Name>().ok().and_then(|name| cluster.grain_named(&name)) {
        return Ok(grain);
    }
    if let Some(grain) = text.parse::<GrainId>().ok().and_then(|id| cluster.grains.get(&id)) {
        return Ok(grain);
    }
    let name: Name = text.parse()?;
    let trashed = cluster.grains.values().filter(|grain| grain.name.as_str() == text);
    let mut missing = ApiError::not_found("grain", text);
    if let Some(renamed) = cluster.grain_formerly_named(&name) {
        missing.problem.detail = format!("grain `{name}` is called `{}` now", renamed.name);
    }
    Err(match trashed.max_by_key(|grain| grain.trashed_until) {
        Some(grain) => missing.hint(format!(
            "a grain with this name is in the trash: restore it with `scrapctl undelete {}`",
            grain.id
        )),
        None => missing,
    })
}

/// Finds a grain by name or id, also in the trash. Fails if several grains in the trash have the name.
pub(crate) fn find_grain_anywhere<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<&'a Grain> {
    find_grain(cluster, text).or_else(|missing| find_trashed(cluster, text)?.ok_or(missing))
}

/// Finds a grain that a client wants to restore. The trash is searched first, because another grain can have the same
/// name by now.
pub(crate) fn find_grain_to_undelete<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<&'a Grain> {
    let Some(trashed) = find_trashed(cluster, text)? else { return find_grain(cluster, text) };
    if cluster.grain_named(&trashed.name).is_none() {
        return Ok(trashed);
    }
    let (name, id) = (&trashed.name, trashed.id);
    let detail = format!("there is a grain `{name}` already; the one in the trash has the id {id}");
    let hint = format!(
        "rename the one in the trash first: `scrapctl rename {id} NEW-NAME`, then `scrapctl undelete {id}`"
    );
    Err(ApiError::new(Code::Conflict, detail).hint(hint))
}

/// Finds a grain in the trash by its name.
fn find_trashed<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<Option<&'a Grain>> {
    let called = |grain: &&Grain| grain.trashed_until.is_some() && grain.name.as_str() == text;
    let trashed: Vec<&Grain> = cluster.grains.values().filter(called).collect();
    match trashed.as_slice() {
        [] => Ok(None),
        [only] => Ok(Some(only)),
        several => {
            let ids: Vec<_> = several.iter().copied().map(id_with_removal).collect();
            let detail = format!("several grains `{text}` are in the trash");
            let hint = format!("use the id of one of them: {}", ids.join(", "));
            Err(ApiError::new(Code::Conflict, detail).hint(hint))
        }
    }
}

/// Returns the id of a grain in the trash, and when it was removed.
fn id_with_removal(grain: &Grain) -> String {
    let removed = grain.trashed_until.map(|until| format!(" (removed {})", until - TRASH_KEPT));
    format!("{}{}", grain.id, removed.unwrap_or_default())
}

/// Finds a node by its name.
pub(crate) fn find_node<'a>(
    cluster: &'a Cluster,
    text: &str,
) -> ApiResult<&'a scrap_decide::state::cluster::Node> {
    let name: Name = text.parse()?;
    cluster.node_named(&name).ok_or_else(|| ApiError::not_found("node", name))
}
