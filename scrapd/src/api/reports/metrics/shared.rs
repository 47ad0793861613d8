//! The metrics of volumes and devices. Those of copies, failovers and backups have a volume in the label `grain`. Pure.

use scrap_decide::explain::health::ViewInput;
use scrap_schema::api::GrainView;

use super::exposition::{Exposition, Sample, sample};

pub(super) fn add(
    metrics: &mut Exposition,
    input: &ViewInput<'_>,
    volumes: &[&GrainView],
    grains: &[&GrainView],
) {
    let of_volumes = |value: fn(&GrainView) -> Option<u64>| -> Vec<Sample> {
        let to_sample = |it: &&GrainView| {
            let node = it.status.node.as_ref().map_or("", |node| node.as_str());
            Some(sample([("volume", it.metadata.name.as_str()), ("node", node)], value(it)?))
        };
        volumes.iter().filter_map(to_sample).collect()
    };
    let used = of_volumes(|it| Some(it.status.usage.as_ref()?.disk.0));
    metrics.gauge("scrap_volume_used_bytes", "Space of the files in the volume", used);
    let size = of_volumes(|it| Some(it.spec.resources.disk.0).filter(|size| *size > 0));
    metrics.gauge("scrap_volume_size_bytes", "Limit of the volume, if it has one", size);
    let users = of_volumes(|it| it.status.used_by.len().try_into().ok());
    metrics.gauge("scrap_volume_grains", "Number of grains that mount the volume", users);
    let present = grains.iter().filter(|it| it.spec.program().running).flat_map(|grain| {
        grain.status.devices.iter().map(|it| {
            let (source, optional) = (it.source.to_string(), it.optional.to_string());
            let labels = [
                ("grain", grain.metadata.name.as_str()),
                ("device", &source),
                ("path", &it.path),
                ("optional", &optional),
            ];
            sample(labels, u8::from(it.problem.is_none()))
        })
    });
    metrics.gauge("scrap_grain_device_present", "Whether the grain has the device", present);
    let nodes = input.cluster.nodes.values().map(|node| {
        let usable = node.offer.devices.iter().filter(|it| it.refused.is_none());
        sample([("node", node.name.as_str())], usable.count())
    });
    let help = "Number of devices that grains can have on the node";
    metrics.gauge("scrap_node_devices", help, nodes);
}
