//! `/v1/grains/{name}/snapshots`: lists the snapshots of a grain, and finds the one that a client means. Only the nodes
//! with the data know the automatic ones.

pub(crate) mod files;
pub(crate) mod removal;

use std::time::Duration;

use futures_util::future::join_all;
use scrap_decide::replication::snapshot_choice::{self, NotChosen, choose, is_usable};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_schema::api::{SnapshotPurpose, SnapshotView, SnapshotsView};
use scrap_schema::id::{GrainId, Name, NodeId};
use scrap_schema::problem::Code;
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};

use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{Head, Named};
use crate::api::request::state::{Api, find_grain, json_response};
use crate::api::server::owner_proxy::offline_owner_error;
use crate::grains::snapshots;
use crate::logging::chain;
use crate::peer::client::PeerError;
use crate::peer::messages::SnapshotReport;

/// How long a list of snapshots waits for the nodes of copies. Clients expect a list within three seconds.
const COPY_LIMIT: Duration = Duration::from_secs(2);

/// A node of a grain, with its snapshots of the grain. `None`: it does not answer.
type NodeSnapshots = (NodeId, Option<Vec<SnapshotReport>>);

/// Lists the snapshots from which a grain can be restored or cloned, including the automatic ones.
///
/// While the grain's node is unreachable, these are the snapshots of its copies.
#[utoipa::path(get, path = "/v1/grains/{name}/snapshots", tag = "grains",
    params(("snapshot" = Option<String>, Query, description = "Only the snapshot that this text selects: a name, a guid or the first digits of it, or a time")),
    responses((status = 200, description = "Oldest first", body = SnapshotsView)))]
pub(crate) async fn snapshots(api: Api, Named(name): Named, head: Head) -> ApiResult {
    let query = head.query(&["snapshot", "stale"])?;
    let (index, grain) = api
        .read(|cluster| Ok::<_, ApiError>((cluster.index, find_grain(cluster, &name)?.clone())))?;
    let copies = grain.standbys.iter().filter(|node| grain.owner != Some(**node));
    let copies = join_all(copies.map(|node| of_copy(&api, *node, grain.id)));
    let (owned, mut nodes) = tokio::join!(of_owner(&api, &grain), copies);
    let mut present = match &owned {
        Ok(reports) => reports.clone(),
        Err(error) => merge_copies(&grain, &nodes).ok_or_else(|| error.clone())?,
    };
    if let Some(owner) = grain.owner {
        nodes.insert(0, (owner, owned.ok()));
    }
    if let Some(text) = query.text("snapshot") {
        let all: Vec<Snapshot> = present.iter().map(|report| report.snapshot.clone()).collect();
        let guid = choose(&all, text).map_err(|why| not_chosen(&grain, text, why))?.guid;
        present.retain(|report| report.snapshot.guid == guid);
    }
    let view = api.read(|cluster| view(cluster, present, &nodes));
    Ok(json_response(index, view))
}

/// Returns the snapshots of a copy.
async fn of_copy(api: &Api, node: NodeId, grain: GrainId) -> NodeSnapshots {
    if !api.read(|cluster| cluster.is_online(node)) {
        return (node, None);
    }
    let reports = tokio::time::timeout(COPY_LIMIT, reports_of(api, node, grain)).await;
    (node, reports.ok().and_then(Result::ok))
}

/// Returns the snapshots that any copy of a grain has, oldest first. `None`: there are none.
fn merge_copies(grain: &Grain, copies: &[NodeSnapshots]) -> Option<Vec<SnapshotReport>> {
    let reports = copies.iter().filter_map(|(_, reports)| reports.as_ref()).flatten();
    let is_kept = |it: &&SnapshotReport| !grain.removed_snapshots.contains(&it.snapshot.guid);
    let mut found: Vec<SnapshotReport> = reports.filter(is_kept).cloned().collect();
    found.sort_by_key(|report| {
        let Snapshot { name, guid, .. } = &report.snapshot;
        (name.epoch, name.seq, *guid)
    });
    found.dedup_by_key(|report| report.snapshot.guid);
    (!found.is_empty()).then_some(found)
}

async fn reports_of(
    api: &Api,
    node: NodeId,
    grain: GrainId,
) -> Result<Vec<SnapshotReport>, PeerError> {
    if node == api.daemon.me {
        return Ok(snapshots::list(&api.daemon.agent, &api.daemon.host, grain).await);
    }
    api.daemon.peers.snapshots(node, grain).await
}

/// Returns the snapshots that the owner of a grain has, without those that users have removed.
async fn of_owner(api: &Api, grain: &Grain) -> ApiResult<Vec<SnapshotReport>> {
    let Some(owner) = grain.owner else { return Ok(Vec::new()) };
    if api.is_offline(owner) {
        return Err(offline_owner_error(api, grain.name.as_str(), owner));
    }
    let reports = reports_of(api, owner, grain.id).await;
    let mut reports = reports.map_err(|error| no_answer(api, owner, &error))?;
    // A round is pruned within seconds.
    let stays = |it: &Snapshot| !it.is_round() || grain.is_base(it.guid);
    reports
        .retain(|it| !grain.removed_snapshots.contains(&it.snapshot.guid) && stays(&it.snapshot));
    Ok(reports)
}

fn no_answer(api: &Api, owner: NodeId, error: &PeerError) -> ApiError {
    let node = api.read(|cluster| cluster.node_name(owner));
    match error {
        PeerError::Refused { why, .. } => ApiError::unavailable(why.clone()),
        PeerError::Unreachable { .. } | PeerError::Removed(_) | PeerError::Unknown(_) => {
            let detail = format!("node {node}, which has the grain, does not answer");
            tracing::debug!(node, error = chain(error), "cannot list snapshots");
            ApiError::unavailable(detail)
                .hint(format!("`scrapctl node info {node}` shows its state"))
        }
    }
}

/// Returns the view of the snapshots in `present`. `nodes` are all nodes of the grain.
fn view(cluster: &Cluster, present: Vec<SnapshotReport>, nodes: &[NodeSnapshots]) -> SnapshotsView {
    let name = |node: &NodeId| cluster.nodes.get(node).map(|node| node.name.clone());
    let view = |SnapshotReport { snapshot, written }: SnapshotReport| {
        let is_this = |other: &SnapshotReport| other.snapshot.guid == snapshot.guid;
        let has = |(_, reports): &&NodeSnapshots| {
            reports.as_ref().is_some_and(|reports| reports.iter().any(is_this))
        };
        let nodes = nodes.iter().filter(has);
        SnapshotView {
            guid: snapshot.guid,
            name: snapshot.user_name().cloned(),
            storage_name: Some(snapshot.name.clone()),
            purpose: purpose(&snapshot),
            created: snapshot.created,
            written,
            nodes: nodes.filter_map(|(node, _)| name(node)).collect(),
        }
    };
    let unanswered = nodes.iter().filter(|(_, reports)| reports.is_none());
    let unanswered: Vec<Name> = unanswered.filter_map(|(node, _)| name(node)).collect();
    SnapshotsView {
        snapshots: present.into_iter().filter(|it| is_usable(&it.snapshot)).map(view).collect(),
        unanswered,
    }
}

fn purpose(snapshot: &Snapshot) -> SnapshotPurpose {
    match &snapshot.name.purpose {
        Purpose::Replication | Purpose::Round | Purpose::Template => SnapshotPurpose::Automatic,
        Purpose::User(_) => SnapshotPurpose::User,
        Purpose::Final(_) => SnapshotPurpose::Operation,
        Purpose::Orphan => SnapshotPurpose::Orphan,
    }
}

/// Finds the snapshot that a client means.
pub(crate) async fn find(api: &Api, grain: &Grain, text: &str) -> ApiResult<Snapshot> {
    // The replicated state contains those that users have requested, also while the owner does not answer.
    if let Some(known) = snapshot_choice::exact(&grain.snapshots, text) {
        return Ok(known.clone());
    }
    let present = of_owner(api, grain).await?.into_iter().map(|report| report.snapshot);
    let present: Vec<Snapshot> = present.collect();
    choose(&present, text).cloned().map_err(|why| not_chosen(grain, text, why))
}

/// Finds the snapshot that a client means, and keeps it until an operation has begun.
pub(crate) async fn reserve(api: &Api, grain: &Grain, text: &str) -> ApiResult<Snapshot> {
    let chosen = find(api, grain, text).await?;
    let Some(owner) = grain.owner else { return Ok(chosen) };
    if grain.snapshots.iter().any(|known| known.guid == chosen.guid) {
        return Ok(chosen);
    }
    let exists = if owner == api.daemon.me {
        let reserved = snapshots::reserve(&api.daemon.agent, grain.id, chosen.guid).await;
        reserved.map_err(|busy| ApiError::unavailable(busy.to_string()))?
    } else {
        let reserved = api.daemon.peers.reserve_snapshot(owner, grain.id, chosen.guid).await;
        reserved.map_err(|error| no_answer(api, owner, &error))?
    };
    if exists {
        return Ok(chosen);
    }
    let detail = format!("snapshot {} of {} was just removed", chosen.guid, chosen.created);
    let nearest = find(api, grain, &chosen.created.to_string()).await;
    Err(ApiError::new(Code::NotFound, detail).hint(match nearest {
        Ok(nearest) => {
            format!("the newest one before it is {} of {}", nearest.guid, nearest.created)
        }
        Err(_) => format!("`scrapctl snapshots {}` lists the others", grain.name),
    }))
}

/// Returns the failure for a text that selects no snapshot.
pub(crate) fn not_chosen(grain: &Grain, text: &str, why: NotChosen) -> ApiError {
    let short: String = text.chars().take(80).collect();
    let list = format!("`scrapctl snapshots {}` lists its snapshots", grain.name);
    let (code, detail, hint) = match why {
        NotChosen::Unknown if text.parse::<Guid>().is_ok() => {
            let hint = format!(
                "the policy may have removed it: {list}, and a time selects the newest one before it"
            );
            (Code::NotFound, format!("there is no snapshot `{short}`"), hint)
        }
        NotChosen::Unknown => (Code::NotFound, format!("there is no snapshot `{short}`"), list),
        NotChosen::TooEarly { oldest } => {
            let detail = format!("there is no snapshot from before {short}");
            let hint = format!("the oldest one is {} of {}", oldest.guid, oldest.created);
            (Code::NotFound, detail, hint)
        }
        NotChosen::Ambiguous { guids } => {
            let guids: Vec<String> = guids.iter().take(4).map(ToString::to_string).collect();
            let detail = format!("several snapshots begin with `{short}`");
            (Code::Conflict, detail, format!("use more digits: {}", guids.join(", ")))
        }
    };
    ApiError::new(code, detail).hint(hint).at("/snapshot")
}
