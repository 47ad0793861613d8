//! The routes for lease renewals, queries about copies, streams, templates, secrets, logs and certificates, and for the
//! reason why a node is not ready. The bodies are in `peer::messages`.
//!
//! **Invariant:** a node can renew only its own lease and send only streams of grains that it owns. Its certificate
//! identifies it.
//!
//! **Never:** trust what a call states about its sender.

mod backups;
pub mod trust;

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Query, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use scrap_decide::apply::proposal_policy::{may_read_log, may_read_secrets};
use scrap_decide::node::DatasetRole;
use scrap_decide::state::cluster::Cluster;
use scrap_host::runtime::RuntimeCause;
use scrap_host::storage::datasets::Datasets;
use scrap_schema::id::{GrainId, NodeId, TemplateId};
use scrap_schema::node::Renewal;
use scrap_schema::snapshot::Guid;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::agent::refresh_child_datasets;
use crate::consensus::require_cluster_node;
use crate::grains::transfer::{self, CATCH_UP, IDLE};
use crate::grains::{apps, grain_log, snapshots};
use crate::leader::{self, LeaderState};
use crate::local::LocalNode;
use crate::logging::chain;
use crate::peer::messages::{
    HEADER_FEATURES, HEADER_OFFER, HEADER_STREAM, LogQuery, OfferBody, PREFETCH, PoolFeatures,
};
use crate::peer::relocation::move_connection;
use crate::peer::traffic::{StreamId, new_stream_id};
use crate::peer::{secrets, tunnel_keys};
use crate::trust::Caller;

/// Maximum size of a renewal: a report about a few thousand grains.
const RENEWAL_MAX: usize = 16 << 20;
/// Maximum size of the reason why a node is not ready.
const REASON_MAX: usize = 16 << 10;
/// Longest time for which the query of a copy waits for a demotion. The caller waits longer.
const DEMOTION_WAIT: Duration = Duration::from_secs(2);

/// Returns the routes for other nodes, except those of the consensus and of certificates. Renewals and reports
/// stay on the runtime of the listener. All other requests move to the runtime that calls this function.
pub fn routes(local: Arc<LocalNode>, leader: LeaderState) -> Router {
    let cluster_guard = from_fn_with_state(local.consensus.clone(), require_cluster_node);
    Router::new()
        .route("/peer/copies/{grain}", get(copy))
        .route("/peer/snapshots/{grain}", get(snapshots_of))
        .route("/peer/snapshots/{grain}/{guid}", post(reserve_snapshot))
        .route("/peer/child-datasets", post(child_datasets))
        .route("/peer/left-out/{grain}", get(left_out))
        .route("/peer/unfinished/{grain}", get(resume_token))
        .route("/peer/pool-features", get(pool_features))
        .route("/peer/streams/{grain}", post(stream).layer(DefaultBodyLimit::disable()))
        .route("/peer/received/{stream}/{bytes}", get(received))
        .route("/peer/templates/{template}", get(template))
        .route("/peer/blobs/{digest}", get(blob))
        .route("/peer/prune-images/{known}", post(prune_images))
        .route("/peer/secrets/{grain}/{known}", get(secrets_of))
        .route("/peer/tunnels/{grain}/{known}", get(tunnel_keys_of))
        .route("/peer/logs/{grain}", get(log_of))
        .route("/peer/targets/{target}/{known}", get(backups::target_keys))
        .route("/peer/lock-owner", post(backups::lock_owner))
        .route("/peer/found-datasets", get(backups::found_datasets))
        .layer(from_fn_with_state(Handle::current(), move_connection))
        .route("/peer/renew", post(renew).layer(DefaultBodyLimit::max(RENEWAL_MAX)))
        .route("/peer/not-ready", post(not_ready).layer(DefaultBodyLimit::max(REASON_MAX)))
        .layer(Extension(leader))
        .layer(cluster_guard)
        .with_state(local)
}

/// Rejects a call for another node than its sender. Nodes may only make calls for themselves.
fn wrong_sender(local: &LocalNode, caller: Caller, resource: &str) -> Rejection {
    tracing::warn!(
        caller = local.consensus.describe_caller(caller),
        what = resource,
        "rejected a request that a node made for another node: check the software on that node"
    );
    reject(StatusCode::FORBIDDEN, format!("a node may not use {resource} of another node"))
}

async fn renew(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Extension(reports): Extension<LeaderState>,
    Json(renewal): Json<Renewal>,
) -> Answer {
    if caller.node() != Some(renewal.node) {
        return Err(wrong_sender(&local, caller, "the lease"));
    }
    let answer = leader::renew(&local.consensus, &reports, renewal).await;
    Ok(Json(answer.map_err(unavailable)?).into_response())
}

/// Records why the calling node is not ready.
async fn not_ready(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Extension(reports): Extension<LeaderState>,
    Json(why): Json<String>,
) -> Answer {
    let node = calling_node(caller, "report this")?;
    leader::record_not_ready(&local.consensus, &reports, node, why).map_err(unavailable)?;
    Ok(Json(()).into_response())
}

/// The status and the reason with which a call is rejected.
type Rejection = (StatusCode, String);

type Answer = Result<Response, Rejection>;

fn reject(status: StatusCode, why: impl Display) -> Rejection {
    (status, why.to_string())
}

fn unavailable(error: impl std::error::Error) -> Rejection {
    reject(StatusCode::SERVICE_UNAVAILABLE, chain(&error))
}

fn conflict(error: impl std::error::Error) -> Rejection {
    reject(StatusCode::CONFLICT, chain(&error))
}

/// Returns the calling node, and rejects other clients.
fn calling_node(caller: Caller, action: &str) -> Result<NodeId, Rejection> {
    let only_nodes = || reject(StatusCode::UNAUTHORIZED, format!("only nodes may {action}"));
    caller.node().ok_or_else(only_nodes)
}

/// Parses an id in the path of a call.
fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, Rejection> {
    text.parse::<T>().map_err(|error| reject(StatusCode::BAD_REQUEST, error))
}

async fn copy(State(local): State<Arc<LocalNode>>, Path(grain): Path<String>) -> Answer {
    let grain: GrainId = parse(&grain)?;
    wait_for_demotion(&local, grain).await;
    let copy: Result<Vec<Guid>, &str> =
        local.agent.with(|state| match state.facts.data.get(&grain) {
            // The first stream can be an increment from a template that this node has.
            None => Ok(state.facts.templates.values().copied().collect()),
            Some(data) => match data.role {
                DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template => {
                    Ok(data.snapshots.iter().map(|snapshot| snapshot.guid).collect())
                }
                DatasetRole::Owner => Err(
                    "the dataset is not a copy yet: this node was its owner and has to convert it first",
                ),
            },
        });
    Ok(Json(copy.map_err(|why| reject(StatusCode::CONFLICT, why))?).into_response())
}

/// Waits briefly until this node has converted its writable dataset to a copy. After a migration, the new owner queries
/// the copy at about the same time.
async fn wait_for_demotion(local: &LocalNode, grain: GrainId) {
    let is_writable = || {
        local.agent.with(|state| {
            state.facts.data.get(&grain).is_some_and(|data| data.role == DatasetRole::Owner)
        })
    };
    let limit = Instant::now() + DEMOTION_WAIT;
    while is_writable() && Instant::now() < limit {
        tokio::time::sleep(DEMOTION_WAIT / 50).await;
    }
}

async fn snapshots_of(State(local): State<Arc<LocalNode>>, Path(grain): Path<String>) -> Answer {
    let grain: GrainId = parse(&grain)?;
    Ok(Json(snapshots::list(&local.agent, &local.host, grain).await).into_response())
}

async fn reserve_snapshot(
    State(local): State<Arc<LocalNode>>,
    Path((grain, guid)): Path<(String, String)>,
) -> Answer {
    let grain: GrainId = parse(&grain)?;
    let guid: Guid = parse(&guid)?;
    let exists = snapshots::reserve(&local.agent, grain, guid).await.map_err(conflict)?;
    Ok(Json(exists).into_response())
}

/// Reports the child datasets on this node, and answers when the replicated state contains them.
async fn child_datasets(State(local): State<Arc<LocalNode>>) -> Answer {
    refresh_child_datasets(&local).await.map_err(conflict)?;
    Ok(Json(()).into_response())
}

/// Describes what snapshots of a grain on this node do not contain.
async fn left_out(State(local): State<Arc<LocalNode>>, Path(grain): Path<String>) -> Answer {
    let grain: GrainId = parse(&grain)?;
    Ok(Json(local.host.datasets.left_out(grain).await.map_err(conflict)?).into_response())
}

async fn resume_token(State(local): State<Arc<LocalNode>>, Path(grain): Path<String>) -> Answer {
    let grain: GrainId = parse(&grain)?;
    Ok(Json(local.host.datasets.resume_token(grain).await.map_err(conflict)?).into_response())
}

async fn pool_features(State(local): State<Arc<LocalNode>>) -> Json<PoolFeatures> {
    Json(transfer::pool_features(&local).await)
}

/// Returns the id of a grain if the caller may read its secrets.
async fn authorize_secrets(
    local: &LocalNode,
    caller: Caller,
    grain: &str,
    applied: u64,
) -> Result<GrainId, Rejection> {
    let grain: GrainId = parse(grain)?;
    let accepts = |cluster: &Cluster, node| may_read_secrets(cluster, node, grain);
    authorize(local, caller, applied, accepts, "secrets of a grain").await?;
    Ok(grain)
}

/// Returns the secrets of a grain to the node that owns it. They are at least as new as the log index `applied`, which
/// the caller has applied.
async fn secrets_of(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path((grain, applied)): Path<(String, u64)>,
) -> Answer {
    let grain = authorize_secrets(&local, caller, &grain, applied).await?;
    let opened = secrets::open(&local.certificates, grain)
        .map_err(|why| reject(StatusCode::CONFLICT, why))?;
    let no_key = "this node does not have the CA key, which decrypts secrets";
    Ok(Json(opened.ok_or_else(|| reject(StatusCode::CONFLICT, no_key))?).into_response())
}

/// Returns the keys for the tunnel of a grain to the node that owns it.
async fn tunnel_keys_of(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path((grain, applied)): Path<(String, u64)>,
) -> Answer {
    let grain = authorize_secrets(&local, caller, &grain, applied).await?;
    let keys = tunnel_keys::derive(&local.certificates, grain).map_err(conflict)?;
    let no_key = "the grain has no tunnel, or this node does not have the CA key";
    Ok(Json(keys.ok_or_else(|| reject(StatusCode::CONFLICT, no_key))?).into_response())
}

/// Returns what this node has written to the log of a grain to the node that owns the grain.
async fn log_of(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path(grain): Path<String>,
    Query(LogQuery { applied, tail }): Query<LogQuery>,
) -> Answer {
    let grain: GrainId = parse(&grain)?;
    let accepts = |cluster: &Cluster, node| may_read_log(cluster, node, grain);
    authorize(&local, caller, applied, accepts, "the log of a grain").await?;
    let body = match grain_log::find_range(&local.host, grain, tail).await {
        Ok(range) => Body::from_stream(grain_log::stamped_lines(local.host.clone(), grain, range)),
        Err(error) if matches!(error.cause, RuntimeCause::NotRunning) => Body::empty(),
        Err(error) => return Err(conflict(error)),
    };
    Ok(body.into_response())
}

/// Checks that the calling node may read a resource. Decides with a state that is at least as new as the log index
/// `applied`, which the caller has applied.
async fn authorize(
    local: &LocalNode,
    caller: Caller,
    applied: u64,
    accepts: impl Fn(&Cluster, NodeId) -> bool,
    resource: &str,
) -> Result<(), Rejection> {
    if !local.consensus.wait_applied(applied, CATCH_UP).await {
        let why = "this node has not applied all log entries that the caller has applied";
        return Err(reject(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    let accepted =
        caller.node().is_some_and(|node| local.consensus.read(|cluster| accepts(cluster, node)));
    if accepted { Ok(()) } else { Err(wrong_sender(local, caller, resource)) }
}

/// Returns the calling node, and the id of the stream from or to it.
fn stream_of(caller: Caller, headers: &HeaderMap) -> Result<(NodeId, StreamId), Rejection> {
    let id = headers.get(HEADER_STREAM).and_then(|id| id.to_str().ok()?.parse().ok());
    Ok((calling_node(caller, "use streams")?, id.unwrap_or_else(new_stream_id)))
}

/// Answers when a stream to this node has delivered a number of bytes.
async fn received(
    State(local): State<Arc<LocalNode>>,
    Path((id, bytes)): Path<(StreamId, u64)>,
) -> Answer {
    match local.peers.traffic().has_received(id, bytes).await {
        true => Ok(Json(()).into_response()),
        false => Err(reject(StatusCode::CONFLICT, "the data of the stream have not arrived")),
    }
}

async fn template(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Answer {
    let id: TemplateId = parse(&id)?;
    let to = stream_of(caller, &headers)?;
    let is_needed = query.as_deref() != Some(PREFETCH);
    let features = headers.get(HEADER_FEATURES);
    let features = features.and_then(|header| serde_json::from_slice(header.as_bytes()).ok());
    let body = transfer::offer_template(local, id, is_needed, features, to).await;
    Ok(body.map_err(|error| reject(StatusCode::CONFLICT, chain(error.as_ref())))?.into_response())
}

/// Returns a part of an image.
async fn blob(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path(digest): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let file = local.host.apps.store.blob(&parse(&digest)?).map_err(conflict)?;
    Ok(transfer::offer_blob(&local, file, stream_of(caller, &headers)?).into_response())
}

/// Removes unused images, according to a state that is at least as new as the log index `applied`.
async fn prune_images(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path(applied): Path<u64>,
) -> Answer {
    let is_leader = |_: &Cluster, node| local.consensus.leadership().borrow().leader == Some(node);
    authorize(&local, caller, applied, is_leader, "the images").await?;
    Ok(Json(apps::images::prune(&local).await.map_err(conflict)?).into_response())
}

async fn stream(
    State(local): State<Arc<LocalNode>>,
    Extension(caller): Extension<Caller>,
    Path(grain): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    let grain: GrainId = parse(&grain)?;
    let offer = headers.get(HEADER_OFFER).and_then(|header| header.to_str().ok());
    let offer: OfferBody = serde_json::from_str(offer.unwrap_or_default()).map_err(|error| {
        reject(StatusCode::BAD_REQUEST, format!("invalid offer of a stream: {error}"))
    })?;
    if caller.node() != Some(offer.sender) {
        return Err(wrong_sender(&local, caller, "a stream"));
    }
    let (sender, id) = stream_of(caller, &headers)?;
    let wire = local.peers.traffic().receive(sender, id, body.into_data_stream());
    // A separate task, because the request is cancelled if the sender fails. The received data must be recorded even
    // then. Otherwise a failover would consider this copy older than it is.
    let work =
        tokio::spawn(async move { transfer::receive(&local, grain, &offer, wire, IDLE).await });
    match work.await.map_err(|error| reject(StatusCode::INTERNAL_SERVER_ERROR, error))? {
        Ok(received) => Ok(Json(received).into_response()),
        Err(error) => {
            tracing::debug!(%grain, error = chain(&error), "stream not received");
            Err(conflict(error))
        }
    }
}
