//! Determines which grain has which device, and what a grain lacks to start on its owner.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::{NodeDevice, NodeOffer};
use scrap_schema::spec::{GrainDevice, GrainSpec};

use crate::state::cluster::{Cluster, EpochRejection, Grain};

/// The devices of a node, with the grains that it owns.
#[derive(Debug, Clone, Copy)]
pub struct NodeDevices<'a> {
    /// The replicated state.
    pub cluster: &'a Cluster,
    /// The node.
    pub node: NodeId,
    /// What it offers. The node itself can know this before the replicated state does.
    pub offer: &'a NodeOffer,
}

impl<'a> NodeDevices<'a> {
    /// Returns the devices that a node has reported.
    #[must_use]
    pub fn of(cluster: &'a Cluster, node: NodeId) -> Option<Self> {
        Some(Self { cluster, node, offer: &cluster.nodes.get(&node)?.offer })
    }

    /// Returns the grains that have a device. Of those that request an exclusive one, it is the one that has run longest.
    #[must_use]
    pub fn holders(self, device: &NodeDevice) -> Vec<&'a Grain> {
        let requests = |grain: &&Grain| {
            grain.program().devices.iter().any(|it| device.matches(&it.source))
                && grain.owner == Some(self.node)
                && (grain.is_wanted() || grain.started.is_some())
                && device.refused.is_none()
        };
        let mut holders: Vec<&Grain> = self.cluster.grains.values().filter(requests).collect();
        if device.is_exclusive() {
            holders.sort_by_key(|it| (it.started.is_none(), it.started, it.created));
            holders.truncate(1);
        }
        holders
    }

    /// Returns the device that a grain gets here for a request.
    ///
    /// # Errors
    /// Returns why it gets none, as a predicate for the node.
    pub fn find(
        self,
        grain: Option<&Grain>,
        wanted: &GrainDevice,
    ) -> Result<&'a NodeDevice, String> {
        let source = &wanted.source;
        let owner = grain.and_then(|grain| grain.owner);
        if !source.is_portable() && owner.is_some_and(|owner| owner != self.node) {
            return Err(format!(
                "cannot take over {source}, which means a port of the present node"
            ));
        }
        let mut why = format!("lacks device {source}");
        let id: Option<GrainId> = grain.map(|grain| grain.id);
        for device in self.offer.devices.iter().filter(|it| it.matches(source)) {
            let is_taken = device.is_exclusive()
                && self.holders(device).iter().any(|holder| Some(holder.id) != id);
            why = match &device.refused {
                Some(refused) => format!("gives device {source} to no grain, because {refused}"),
                None if is_taken => format!("has given device {source} to another grain"),
                None => return Ok(device),
            };
        }
        Err(why)
    }

    /// Returns the first device or directory that a grain requires and does not get here, as a predicate for the node.
    pub(crate) fn lacks(self, grain: Option<&Grain>, spec: &GrainSpec) -> Option<String> {
        let mut required = spec.program().devices.iter().filter(|it| !it.optional);
        let directory = spec.directories().find(|name| !self.offer.directories.contains(name));
        let is_mapped = spec.is_isolated()
            && spec.program().volumes.iter().any(|it| it.name.is_some() && it.needs_idmap());
        (required.find_map(|wanted| self.find(grain, wanted).err()))
            .or_else(|| directory.map(|name| format!("lacks directory {name}")))
            .or_else(|| self.offer.lacks_idmap.clone().filter(|_| is_mapped))
    }
}

/// Returns the device, the directory or the ability that a node lacks to run a grain, as a predicate for the node.
pub(crate) fn lacks_offer(cluster: &Cluster, grain: &Grain, node: NodeId) -> Option<String> {
    NodeDevices::of(cluster, node)?.lacks(Some(grain), &grain.spec)
}

/// Describes the first volume that a grain cannot mount on its owner now.
fn volume_obstacle(cluster: &Cluster, grain: &Grain) -> Option<String> {
    cluster.with_children(grain.spec.volume_names()).find_map(|name| {
        let is = match cluster.volume_named(name) {
            None => format!("does not exist: run `scrapctl backup restore {name}`, or create it"),
            Some(it) if it.owner.is_none() => "has no node yet".to_owned(),
            Some(it) if it.owner != grain.owner => format!("is on node {}", cluster.owner_name(it)),
            Some(it) if !it.has_dataset => "has no data yet".to_owned(),
            Some(it) if it.epoch_rejection != EpochRejection::No => "has no usable data".to_owned(),
            Some(it) if it.stage.allows_running() => return None,
            Some(it) if it.stage.is_migrating() => "is moving".to_owned(),
            Some(_) => "is being restored".to_owned(),
        };
        Some(format!("volume {name} {is}"))
    })
}

/// Describes what the owner of a grain has to wait for before it can start it.
pub(crate) fn start_obstacle(cluster: &Cluster, grain: &Grain) -> Option<String> {
    volume_obstacle(cluster, grain).or_else(|| {
        let lacks = lacks_offer(cluster, grain, grain.owner?)?;
        Some(format!("node {} {lacks}", cluster.owner_name(grain)))
    })
}

/// Describes why the group of a grain has no other node to go to, however long it waits.
pub(crate) fn failover_obstacle(cluster: &Cluster, grain: &Grain) -> Option<String> {
    cluster.group_of(grain).into_iter().find_map(|member| {
        if member.id != grain.id && cluster.policy_of(member).replicate.copies == 0 {
            return Some(format!("{} has no copies", member.title()));
        }
        let others = cluster.present_nodes().filter(|node| Some(node.id) != member.owner);
        let others = others.filter(|node| !node.facts.runtimes.is_empty());
        let lacks: Option<Vec<_>> = others
            .map(|node| Some(format!("{} {}", node.name, lacks_offer(cluster, member, node.id)?)))
            .collect();
        let first = lacks?.into_iter().next()?;
        let blocked = if member.id == grain.id { "it".to_owned() } else { member.title() };
        Some(format!("no other node can run {blocked}: {first}"))
    })
}

/// Returns how to give a grain the device or the directory that no node has for it.
pub(crate) fn offer_hint(cluster: &Cluster, grain: &Grain) -> Option<String> {
    let has = |wanted: &GrainDevice| {
        let mut nodes = cluster.online_nodes().filter_map(|it| NodeDevices::of(cluster, it.id));
        nodes.any(|it| it.find(Some(grain), wanted).is_ok())
    };
    if let Some(wanted) = grain.program().devices.iter().find(|it| !it.optional && !has(it)) {
        let source = &wanted.source;
        return Some(format!(
            "plug {source} into a node, or stop the grain that has it; `scrapctl node devices` lists the devices, and their names that hold on every node"
        ));
    }
    let is_offered = |name| cluster.online_nodes().any(|it| it.offer.directories.contains(name));
    let name = grain.spec.directories().find(|name| !is_offered(*name))?;
    Some(format!(
        "a node has to mount it, and to name it: `{name} = \"PATH\"` under `[directories]` in its scrapd.toml"
    ))
}
