//! Ensures that a volume exists while grains mount it, and records the devices and directories of nodes.

use scrap_schema::codes::EventCode;
use scrap_schema::id::{NodeId, TemplateId};
use scrap_schema::node::{NodeDevice, NodeOffer};
use scrap_schema::spec::{DeviceSource, GrainSpec};
use scrap_schema::strict::nearest;

use super::change::{EventSubject, StateChange};
use crate::state::cluster::{Cluster, Grain, Outcome};
use crate::state::refusal::Refusal;
use crate::state::rules::{adopting_node, may_run};

/// Refuses a spec with a volume that does not exist, or with options that its runtime lacks.
pub(super) fn require_available(
    cluster: &Cluster,
    template: Option<TemplateId>,
    spec: &GrainSpec,
) -> Result<(), Refusal> {
    if let Some(name) = spec.volume_names().find(|name| cluster.volume_named(name).is_none()) {
        let volumes = || cluster.grains.values().filter(|it| it.is_volume());
        let hint = if cluster.grain_named(name).is_some() {
            format!("{name} is a grain; `scrapctl volume ls` lists the volumes")
        } else if volumes().any(|it| it.name == *name) {
            format!("it is in the trash: scrapctl undelete {name}")
        } else if let Some(near) = nearest(name.as_str(), volumes().map(|it| it.name.as_str())) {
            format!("did you mean `{near}`? Otherwise create it: scrapctl volume create {name}")
        } else {
            format!("create it: `scrapctl volume create {name}`, or restore its backup")
        };
        return Err(Refusal::Impossible { why: format!("there is no volume `{name}`"), hint });
    }
    let maps_ids = spec.program().volumes.iter().any(|it| it.user.or(it.group).is_some());
    let has_other_path =
        spec.program().devices.iter().any(|it| DeviceSource::Path(it.target()) != it.source);
    if is_jail(cluster, template) && (maps_ids || has_other_path) {
        return Err(Refusal::Impossible {
            why: "a jail has the user ids of its volumes, and the paths of the devices on its node"
                .to_owned(),
            hint: "remove `user` and `group` from `volumes`, and name each device only by its path"
                .to_owned(),
        });
    }
    Ok(())
}

pub(super) fn is_jail(cluster: &Cluster, template: Option<TemplateId>) -> bool {
    template.and_then(|id| cluster.templates.get(&id)).is_some_and(|it| it.os == "freebsd")
}

/// Refuses a new volume whose dataset is on an unknown node, or belongs to another volume.
pub(super) fn require_adoptable(cluster: &Cluster, spec: &GrainSpec) -> Result<(), Refusal> {
    let Some(adopt) = spec.adoption() else { return Ok(()) };
    cluster.node_named(&adopt.node).ok_or_else(|| Refusal::no_node(&adopt.node))?;
    match cluster.grains.values().find(|it| it.spec.adoption() == Some(adopt)) {
        Some(other) => Err(Refusal::in_use("dataset", &adopt.dataset, other.display_name())),
        None => Ok(()),
    }
}

/// Returns the new spec of a grain or a volume, with what only its creation can set.
pub(super) fn with_origin(held: &Grain, spec: &GrainSpec) -> Result<GrainSpec, Refusal> {
    let name = &held.name;
    if held.is_volume() != spec.is_volume() {
        return Err(Refusal::Impossible {
            why: format!(
                "there is a {} `{name}`, and grains and volumes share their names",
                held.noun()
            ),
            hint: "choose another name".to_owned(),
        });
    }
    if spec.adoption().is_some() && spec.adoption() != held.spec.adoption() {
        return Err(Refusal::Impossible {
            why: format!("volume `{name}` has its data already, so it cannot adopt this dataset"),
            hint: "remove `adopt`, or choose another name".to_owned(),
        });
    }
    let mut spec = spec.clone();
    spec.replace_adoption(held.spec.adoption().cloned());
    Ok(spec)
}

/// Refuses an update whose trial could not start, because a volume is on another node.
pub(super) fn require_beside(
    cluster: &Cluster,
    held: &Grain,
    spec: &GrainSpec,
) -> Result<(), Refusal> {
    let Some(volume) =
        cluster.volumes_of(spec).find(|it| it.owner.is_some() && it.owner != held.owner)
    else {
        return Ok(());
    };
    let (name, node) = (&held.name, cluster.owner_name(volume));
    Err(Refusal::Impossible {
        why: format!(
            "the new version of grain {name} needs {}, which is on node {node}",
            volume.title()
        ),
        hint: format!("move the grain first: scrapctl migrate {name} --to {node}"),
    })
}

/// Checks that something can be started, stopped or entered.
///
/// # Errors
/// If it is a volume.
pub fn require_program(grain: &Grain) -> Result<(), Refusal> {
    let (why, hint) = (
        format!("`{}` is a volume, which has no program", grain.name),
        format!("name a grain; these mount it: scrapctl volume info {}", grain.name),
    );
    if grain.is_volume() { Err(Refusal::Impossible { why, hint }) } else { Ok(()) }
}

/// Checks that a volume can be removed or renamed.
///
/// # Errors
/// If a grain has it in its spec, or may still have it mounted.
pub fn require_unused(cluster: &Cluster, volume: &Grain) -> Result<(), Refusal> {
    let uses =
        |it: &&Grain| it.trashed_until.is_none() && it.mounts(&volume.name) || may_run(cluster, it);
    // Grains that mount only its parent count in the check of the parent.
    let names_it =
        |it: &&Grain| it.mounts(&volume.name) || it.former_volumes.contains(&volume.name);
    let users: Vec<_> =
        cluster.users_of(volume).filter(names_it).filter(uses).map(Grain::display_name).collect();
    if users.is_empty() {
        return Ok(());
    }
    Err(Refusal::Impossible {
        why: format!("volume `{}` is still used by {}", volume.name, users.join(", ")),
        hint: "remove these grains, or the volume from their `volumes`, and wait until they have stopped".to_owned(),
    })
}

/// Checks that a volume can be removed or renamed on its own.
///
/// # Errors
/// If it is the child of another one.
pub fn require_no_parent(cluster: &Cluster, volume: &Grain) -> Result<(), Refusal> {
    let Some(parent) = cluster.parent_of(volume) else { return Ok(()) };
    Err(Refusal::Impossible {
        why: format!("volume `{}` is a part of volume `{}`", volume.name, parent.name),
        hint: format!("repeat the command for the whole volume: {}", parent.name),
    })
}

/// Refuses the removal of an adopted volume whose dataset would come back without the newest files.
pub(super) fn require_at_home(cluster: &Cluster, volume: &Grain) -> Result<(), Refusal> {
    let is_away = |home: &NodeId| volume.owner.is_some_and(|owner| owner != *home);
    let Some(home) = adopting_node(cluster, volume).filter(is_away) else { return Ok(()) };
    let (name, home) = (&volume.name, cluster.node_name(home));
    Err(Refusal::Impossible {
        why: format!(
            "volume `{name}` is on node {}, so its dataset on node {home} may lack files",
            cluster.owner_name(volume)
        ),
        hint: format!(
            "move it back first: `scrapctl migrate {name} --to {home}`; or remove that node if it is gone"
        ),
    })
}

pub(super) fn record_offer(
    change: &mut StateChange<'_>,
    id: NodeId,
    offer: &NodeOffer,
) -> Result<Outcome, Refusal> {
    let node = change.node(id)?;
    if node.offer == *offer {
        return Ok(Outcome::Unchanged);
    }
    let mut messages = Vec::new();
    let only_in = |one: &NodeOffer, other: &NodeOffer| -> Vec<String> {
        let is_new = |source: &String| other.devices.iter().all(|it| it.source() != *source);
        let exclusive = one.devices.iter().filter(|it| it.is_exclusive() && it.refused.is_none());
        exclusive.map(NodeDevice::source).filter(is_new).collect()
    };
    for (devices, verb) in
        [(only_in(offer, &node.offer), "has"), (only_in(&node.offer, offer), "has lost")]
    {
        messages.extend(devices.iter().map(|it| format!("node {} {verb} device {it}", node.name)));
    }
    let at = change.at;
    let node = change.node_mut(id)?;
    (node.offer, node.offer_changed) = (offer.clone(), Some(at));
    for message in messages {
        change.emit_info(EventCode::NodeDevicesChanged, EventSubject::node(id), message);
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;
    use scrap_schema::spec::{Adoption, Workload};
    use scrap_schema::time::Timestamp;

    use crate::fixture::{TestCluster, WEB};

    #[test]
    fn adopted_volume_is_removed_only_on_the_node_of_its_dataset() {
        let mut state = TestCluster::web(&[2]);
        let trash = || Command::TrashGrain { grain: WEB, if_index: None, keep_until: Timestamp(1) };
        let adopt_on = |state: &mut TestCluster, node: &str| {
            let spec = &mut state.cluster.grains.get_mut(&WEB).unwrap().spec;
            let adoption = Adoption { node: node.parse().unwrap(), dataset: "tank/a".to_owned() };
            spec.workload = Workload::Volume { pool: None, adopt: Some(adoption) };
        };
        adopt_on(&mut state, "n2");
        let refusal = state.apply_refused(trash()).to_string();
        assert!(refusal.contains("is on node n1, so its dataset on node n2 may lack"), "{refusal}");
        adopt_on(&mut state, "n1");
        let cluster = &state.cluster;
        assert_eq!(super::require_at_home(cluster, &cluster.grains[&WEB]), Ok(()));
    }
}
