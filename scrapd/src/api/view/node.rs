//! The view of a node. Pure.

use scrap_decide::explain::health::{
    ViewInput, node_device_views, node_state, shutdown_waits_for, sorted_names,
};
use scrap_decide::placement::loads;
use scrap_decide::state::cluster::{Grain, Node};
use scrap_schema::api::{GrainUsage, MetadataView, NodeStatus, NodeView, VolumePoolView};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::manifest::API_VERSION;
use scrap_schema::node::VolumePool;
use scrap_schema::unit::Span;

/// Returns the view of a node.
pub(crate) fn node(input: &ViewInput<'_>, node: &Node) -> NodeView {
    NodeView {
        api_version: API_VERSION.to_owned(),
        kind: "Node".to_owned(),
        metadata: MetadataView {
            id: Some(node.id.to_string()),
            labels: node.labels.clone(),
            created: Some(node.created),
            ..MetadataView::plain(&node.name, node.modified)
        },
        spec: node.spec.clone(),
        status: status(input, node),
    }
}

fn status(input: &ViewInput<'_>, node: &Node) -> NodeStatus {
    let load = loads(input.cluster, input.observed, None).remove(&node.id).unwrap_or_default();
    let report = input.observed.nodes.get(&node.id);
    let silent = report.map(|report| input.now.boot.since(report.last));
    // A new leader has no report of a node that went offline before, but the replicated state has the time of the last.
    let silent = silent.or_else(|| Some(input.now.wall.since(node.liveness.last_contact()?)));
    let pool = |(name, pool): (&Name, &VolumePool)| VolumePoolView {
        name: name.clone(),
        dataset: pool.dataset.clone(),
        storage: pool.storage.clone(),
        volumes: names(input, |it| pool.volumes.contains(&it.id)),
    };
    NodeStatus {
        state: node_state(node),
        role: node.role,
        raft: raft(input, node.id).to_owned(),
        addresses: node.addresses.clone(),
        facts: node.facts.clone(),
        usage: report.filter(|_| node.liveness.is_online()).map(|report| report.usage),
        pool: report.and_then(|report| report.pool.clone()),
        pools: report.into_iter().flat_map(|it| &it.pools).map(pool).collect(),
        disks: report.map(|report| report.disks.clone()).unwrap_or_default(),
        encryption: report.and_then(|report| report.encryption.clone()),
        network: report.map(|report| report.network.clone()).unwrap_or_default(),
        runtime: report.and_then(|report| report.runtime.clone()),
        can_sync: report.is_some_and(|report| report.sync.is_none()),
        reserved: GrainUsage {
            cpu: load.cpu,
            memory: load.memory,
            disk: load.disk,
            ..GrainUsage::default()
        },
        silent_ms: silent.map(Span::ms),
        off: node.off.as_ref().map(|off| off.by.clone()),
        draining: node.drain.is_some(),
        battery: node.battery,
        shutdown_waits_for: shutdown_waits_for(input, node),
        grains: names(input, |it| it.owner == Some(node.id) && !it.is_volume()),
        volumes: names(input, |it| it.owner == Some(node.id) && it.is_volume()),
        devices: node_device_views(input.cluster, node),
        directories: node.offer.directories.iter().cloned().collect(),
        cannot_write_volumes: node.offer.lacks_idmap.as_ref().map(|why| format!("it {why}")),
        copies: names(input, |it| it.receives(node.id)),
    }
}

pub(super) fn raft(input: &ViewInput<'_>, node: NodeId) -> &'static str {
    if input.raft.leader == Some(node) {
        "leader"
    } else if input.raft.voters.contains(&node) {
        "voter"
    } else if input.cluster.nodes.get(&node).is_some_and(|node| node.worker) {
        "worker"
    } else {
        "learner"
    }
}

/// Returns the sorted names of some grains outside the trash.
fn names(input: &ViewInput<'_>, is_wanted: impl Fn(&Grain) -> bool) -> Vec<Name> {
    sorted_names(input, |it| it.trashed_until.is_none() && is_wanted(it))
}
