//! Translates what a project shares with its node: the devices, and the mounts that `x-scrap` maps to volumes.
//!
//! **Invariant:** only an entry of `volumes` in `x-scrap` makes a mount shared, so no data move without the user's word.

use std::path::Path;

use scrap_schema::spec::app::{MountKind, ServiceMount};
use scrap_schema::spec::{DeviceSource, GrainDevice, VolumeMount};
use serde::de::DeserializeOwned;

use crate::Reader;
use crate::load::join;
use crate::project::json;
use crate::values::locate;
use crate::yaml::Node;

pub(crate) const SHARE: &str =
    "to mount a shared volume instead, see docs/volumes.md#compose-files";

/// An entry of `volumes` in `x-scrap`.
pub(crate) struct Mapping {
    pub(crate) mount: VolumeMount,
    /// The name of the project's volume, or the bound path, that it stands for.
    replaces: String,
    /// Whether a service writes to it. `None`: no service mounts it.
    is_written: Option<bool>,
}

impl Reader<'_> {
    /// Reads `volumes` and `devices` of `x-scrap`.
    pub(crate) fn read_shared(&mut self, root: &Node) {
        let Some(block) = root.get("x-scrap") else { return };
        for item in self.items(block, "volumes") {
            let written = item.get("replaces").and_then(|at| Some((at, self.scalar(at)?)));
            let Some(mount) = self.entry::<VolumeMount>(item, "replaces") else { continue };
            let replaces = match written {
                Some((at, path)) if path.starts_with(['.', '/', '~']) => bound(&locate(at, &path)),
                Some((_, name)) => name,
                None => mount.source().to_owned(),
            };
            self.state.volumes.push(Mapping { mount, replaces, is_written: None });
        }
        for item in self.items(block, "devices") {
            let device = self.entry(item, "");
            self.state.devices.extend(device);
        }
        self.state.own_devices = self.state.devices.len();
    }

    /// Returns the paths that the devices of `x-scrap` have in the grain.
    pub(crate) fn own_device_paths(&self) -> Vec<String> {
        self.state.devices.iter().take(self.state.own_devices).map(GrainDevice::target).collect()
    }

    /// Parses an entry in the form of a manifest, apart from one key.
    fn entry<T: DeserializeOwned>(&mut self, item: &Node, without: &str) -> Option<T> {
        let mut value = json(item);
        value.as_object_mut().and_then(|it| it.remove(without));
        let hint = "`scrapctl explain grain.spec` describes `volumes` and `devices`";
        serde_json::from_value(value)
            .map_err(|error| self.invalid(item, &format!("`x-scrap`: {error}"), hint))
            .ok()
    }

    /// Returns the shared mount that stands for a volume of the project or for a bind.
    pub(crate) fn shared_mount(&mut self, mount: &ServiceMount, at: &Node) -> Option<ServiceMount> {
        let source = match mount.kind {
            MountKind::Folder => bound(&locate(at, &mount.source)),
            MountKind::Volume => mount.source.clone(),
            MountKind::Shared | MountKind::Project | MountKind::Tmpfs | MountKind::TimeZone => {
                return None;
            }
        };
        let above =
            self.state.volumes.iter_mut().filter(|it| Path::new(&source).starts_with(&it.replaces));
        let mapping =
            above.filter(|it| !it.replaces.is_empty()).max_by_key(|it| it.replaces.len())?;
        let below = source.strip_prefix(&mapping.replaces)?.trim_matches('/');
        let read_only = mount.read_only || mapping.mount.read_only;
        *mapping.is_written.get_or_insert(false) |= !read_only;
        let source = join(mapping.mount.source(), below);
        Some(ServiceMount { kind: MountKind::Shared, source, read_only, ..mount.clone() })
    }

    /// Makes the volumes read-only that no service writes to, and refuses those that no service would see.
    pub(crate) fn finish_shared(&mut self, root: &Node) {
        let mut unused = Vec::new();
        for mapping in self.state.volumes.iter_mut().filter(|it| it.mount.path.is_none()) {
            mapping.mount.read_only |= mapping.is_written == Some(false);
            unused.extend(mapping.is_written.is_none().then(|| mapping.mount.source().to_owned()));
        }
        for name in unused {
            let at = root.get("x-scrap").and_then(|it| it.get("volumes")).unwrap_or(root);
            let hint = "write the bound path, or the name of the project's volume, as `replaces` in its entry";
            self.invalid(at, &format!("`x-scrap`: no service mounts `{name}`"), hint);
        }
        if let Some(block) = root.get("x-scrap").filter(|_| self.state.app.services.len() > 1) {
            self.note_unnamed(block);
        }
    }

    /// Records the devices and the secrets in `x-scrap` that all services get, because none names them.
    fn note_unnamed(&mut self, block: &Node) {
        let services = self.state.app.services.clone();
        for path in self.own_device_paths() {
            let mut named = services.values().flat_map(|it| &it.devices);
            if !named.any(|it| Path::new(it).starts_with(&path)) {
                let hint = "write the path in `devices` of the service that needs it";
                let message = "all services get these devices";
                self.note_item(block.get("devices").unwrap_or(block), message, &path, hint);
            }
        }
        for (name, at) in self.strings(block, "secrets") {
            if !services.values().flat_map(|it| &it.secrets).any(|it| it.as_str() == name) {
                let hint = "declare it with `external: true`, and write it in `secrets` of the service that needs it";
                self.note_item(at, "all services get these secrets", &name, hint);
            }
        }
    }

    /// Reads `devices` of a service: `SOURCE[:TARGET[:PERMISSIONS]]`, or a block with these keys.
    pub(crate) fn devices(&mut self, node: &Node) {
        for item in self.items(node, "devices") {
            let text = if item.is_map() {
                self.check_keys(item, "source target permissions");
                ["source", "target", "permissions"]
                    .map(|key| self.string(item, key).unwrap_or_default())
            } else {
                let text = self.scalar(item).unwrap_or_default();
                let mut parts = text.splitn(3, ':');
                [(); 3].map(|()| parts.next().unwrap_or_default().to_owned())
            };
            let [source, target, permissions] = text;
            let (target, permissions) = match target.starts_with('/') {
                true => (target, permissions),
                false => (source.clone(), target),
            };
            if !permissions.is_empty() && !permissions.contains('w') {
                let message = format!("SCRAP cannot prevent writes to `{source}`");
                let hint = "remove the device, or its permissions if the service may write to it";
                self.refuse(item, &message, hint);
            }
            self.device(item, &source, &target);
        }
    }

    /// Adds a device, unless `x-scrap` or another service has one at this path.
    pub(crate) fn device(&mut self, at: &Node, source: &str, target: &str) {
        let target = join("/", target);
        let (own, known) = self.state.devices.split_at(self.state.own_devices);
        let is_above = |it: &GrainDevice| Path::new(&target).starts_with(it.target());
        // All that is below `/dev/bus/usb` comes with the devices that `x-scrap` names.
        let is_usb = |it: &GrainDevice| {
            target.starts_with("/dev/bus/usb") && matches!(it.source, DeviceSource::Usb(_))
        };
        let is_same =
            |it: &GrainDevice| is_above(it) && Path::new(source).starts_with(it.source.to_string());
        let buses = own.iter().filter(|it| is_usb(it)).map(GrainDevice::target);
        self.state.named.0.extend(buses.chain([target.clone()]));
        if own.iter().any(|it| is_above(it) || is_usb(it)) || known.iter().any(is_same) {
            return;
        }
        let source = match source.parse::<DeviceSource>() {
            Ok(path @ DeviceSource::Path(_)) => path,
            parsed => {
                let message = parsed.map_or_else(
                    |it| it.to_string(),
                    |it| format!("`{it}` is not the path of a device"),
                );
                let hint =
                    "remove it, or name the device in `x-scrap`: docs/devices.md#compose-files";
                return self.refuse(at, &message, hint);
            }
        };
        if !source.is_portable() {
            let hint = "name the device itself in `x-scrap`: docs/devices.md#compose-files";
            let message =
                "these ports can mean another device after replugging, or on another node";
            self.note_item(at, message, &source.to_string(), hint);
        }
        let path = Some(target).filter(|it| *it != source.to_string());
        let device = GrainDevice { source, path, optional: false };
        // A folder includes the devices in it.
        let is_below = |it: &GrainDevice| {
            it.path.is_none()
                && device.path.is_none()
                && Path::new(&it.target()).starts_with(device.target())
        };
        let mut known = self.state.devices.split_off(self.state.own_devices);
        known.retain(|it| !is_below(it));
        self.state.devices.append(&mut known);
        if let Some(fault) = device.path_fault(&self.state.devices) {
            return self.invalid(at, &fault.detail, &fault.hint.unwrap_or_default());
        }
        let hint =
            "`optional: true` in `x-scrap` allows other nodes: docs/devices.md#compose-files";
        let message = "the grain runs only on a node that has these devices";
        self.note_item(at, message, &device.target(), hint);
        self.state.devices.push(device);
    }
}

/// Returns a bound path in a form that no name of a volume has.
fn bound(path: &str) -> String {
    if path.starts_with(['/', '~']) { path.to_owned() } else { format!("./{path}") }
}
