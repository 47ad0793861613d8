//! Findings and views about volumes and devices.

use scrap_schema::api::{GrainDeviceView, NodeDeviceView};
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::command::{ApplyItem, GrainDefinition};
use scrap_schema::node::NodeDevice;
use scrap_schema::spec::app::Version;
use scrap_schema::spec::{ChildVolume, GrainDevice, GrainSpec, Policy, VolumeMount};

use super::input::ViewInput;
use super::text::{about_grain, by_message};
use crate::state::cluster::{Cluster, Grain, Node};
use crate::state::rules::{NodeDevices, failover_delay_note, failover_obstacle};

/// Returns the devices of a grain, each with the reason why its node does not provide it.
#[must_use]
pub fn device_views(cluster: &Cluster, grain: &Grain) -> Vec<GrainDeviceView> {
    let view = |wanted: &GrainDevice| {
        let problem = match grain.owner.and_then(|owner| NodeDevices::of(cluster, owner)) {
            None => Some("the grain has no node yet".to_owned()),
            Some(devices) => {
                let why = devices.find(Some(grain), wanted).err();
                why.map(|why| format!("node {} {why}", cluster.owner_name(grain)))
            }
        };
        GrainDeviceView {
            source: wanted.source.clone(),
            path: wanted.target(),
            optional: wanted.optional,
            problem,
        }
    };
    grain.program().devices.iter().map(view).collect()
}

/// Returns the devices of a node, each with the grains that have it.
#[must_use]
pub fn node_device_views(cluster: &Cluster, node: &Node) -> Vec<NodeDeviceView> {
    let devices = NodeDevices { cluster, node: node.id, offer: &node.offer };
    let view = |device: &NodeDevice| NodeDeviceView {
        source: device.source(),
        device: device.clone(),
        grains: devices.holders(device).iter().map(|it| it.name.clone()).collect(),
    };
    node.offer.devices.iter().map(view).collect()
}

/// Describes a running grain whose required device is gone.
pub(super) fn missing_device(input: &ViewInput<'_>, grain: &Grain) -> Option<Finding> {
    input
        .run_report(grain)
        .filter(|_| grain.should_run() && !grain.program().devices.is_empty())?;
    let mut required = device_views(input.cluster, grain).into_iter().filter(|it| !it.optional);
    let problem = required.find_map(|it| it.problem)?;
    let text = format!("grain {} runs without a device: {problem}; plug it in again", grain.name);
    Some(about_grain(FindingCode::DeviceMissing, grain, text))
}

/// Returns a finding for each grain with copies that cannot fail over because of a volume, a device or a directory.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let grains =
        input.cluster.grains.values().filter(|it| it.is_wanted() && !it.standbys.is_empty());
    let describe = |grain: &Grain| {
        let why = failover_obstacle(input.cluster, grain)?;
        let text = format!("grain {}: no failover, because {why}", grain.name);
        Some(about_grain(FindingCode::NoOtherNodeCanRun, grain, text))
    };
    by_message(grains.filter_map(describe))
}

/// Describes what the volumes of a grain would lose with its node, as the continuation of a sentence.
pub(super) fn losses_of_volumes(input: &ViewInput<'_>, grain: &Grain) -> String {
    let describe = |volume: &Grain| match input.best_lag(volume) {
        Some(lag) => format!("; of {}, the last {}", volume.title(), lag.rounded_up()),
        None => format!("; of {}, everything", volume.title()),
    };
    input
        .cluster
        .volumes_of(&grain.spec)
        .filter(|it| !input.has_sync_copy(it))
        .map(describe)
        .collect()
}

/// Returns the warnings about the volumes and devices in an applied manifest.
pub(super) fn apply_notes(
    before: &Cluster,
    items: &[ApplyItem],
    definition: &GrainDefinition,
) -> Vec<String> {
    let GrainDefinition { name, spec, .. } = definition;
    let mut notes = Vec::new();
    for source in spec.program().devices.iter().map(|it| &it.source).filter(|it| !it.is_portable())
    {
        let mut known = before.nodes.values().flat_map(|node| &node.offer.devices);
        let better = known.find(|it| it.matches(source) && it.usb.is_some());
        notes.extend(better.map(|it| format!(
            "{source} can be another device after a restart or on another node; grain {name} keeps and follows it as `{}`",
            it.source()
        )));
    }
    let held = before.grain_named(name);
    let volumes: Vec<&Grain> = before.volumes_of(spec).collect();
    let mut nodes = volumes.iter().copied().chain(held).filter_map(|it| it.owner);
    if nodes.next().is_some_and(|first| nodes.any(|node| node != first)) {
        notes.push(format!(
            "grain {name} and its volumes are on different nodes: it starts after all have moved to that of the largest volume, and their other grains move along"
        ));
    }
    notes.extend(sync_notes(before, items, definition));
    let is_update = held.is_some_and(|it| Version::of(&it.spec).is_some_and(|it| !it.is_in(spec)));
    notes.extend(
        held.filter(|_| is_update)
            .and_then(|it| unchanged_volumes(&it.spec, "an update that is undone")),
    );
    notes
}

/// Warns of volumes that limit the promise of a synchronous grain. `items` can define them and their policies.
fn sync_notes(before: &Cluster, items: &[ApplyItem], grain: &GrainDefinition) -> Vec<String> {
    let policy_of = |spec: &GrainSpec| {
        let applied = items.iter().find_map(|item| {
            let ApplyItem::Policy { name, policy, .. } = item else { return None };
            (*name == spec.policy).then(|| Policy::clone(policy))
        });
        applied.unwrap_or_else(|| before.policy_of_spec(spec).into_owned())
    };
    let (own, mut notes) = (policy_of(&grain.spec), Vec::new());
    for volume in
        before.with_children(grain.spec.volume_names()).filter(|_| own.replicate.is_sync())
    {
        let applied = items.iter().find_map(|item| {
            let ApplyItem::Grain { definition, .. } = item else { return None };
            (definition.name == *volume).then_some(&definition.spec)
        });
        let spec = applied.or_else(|| Some(&before.volume_named(volume)?.spec));
        let Some(policy) = spec.map(policy_of) else { continue };
        if !policy.replicate.is_sync()
            && before.with_children(grain.spec.written_volumes()).any(|it| it == volume)
        {
            notes.push(format!(
                "the answers of grain {} do not wait for the copies of volume {volume}, so a failover can lose its last writes there; set `policy: {}` with `scrapctl edit volume {volume}`",
                grain.name, grain.spec.policy
            ));
        }
        notes.extend(failover_delay_note(&own, volume, &policy));
    }
    notes
}

/// States that some work on a grain does not change its volumes. `work` is the subject of the sentence.
#[must_use]
pub fn unchanged_volumes(spec: &GrainSpec, work: &str) -> Option<String> {
    let names: Vec<&str> = spec.program().volumes.iter().map(VolumeMount::source).collect();
    (!names.is_empty())
        .then(|| format!("{work} does not change the shared files in {}", names.join(", ")))
}

/// States that the restore of a volume leaves out its children.
#[must_use]
pub fn unrestored_children(children: &[ChildVolume]) -> Option<String> {
    let names: Vec<&str> = children.iter().map(|it| it.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "this does not restore its children, which are volumes of their own: {}",
            names.join(", ")
        )
    })
}
