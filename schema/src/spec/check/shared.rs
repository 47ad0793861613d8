//! Validates volumes, their mounts, and the devices of a grain.

use std::path::Path;

use super::DISK_MIN;
use crate::problem::FieldError;
use crate::spec::app::MountKind;
use crate::spec::{
    GrainDevice, GrainDocument, GrainSpec, IDS_DEFAULT, Template, VolumeMount, VolumeSpec,
    is_plain_path,
};
use crate::strict::{Faults, Validate, truncate};

/// Maximum number of the volumes of a grain, and of its devices.
const ENTRIES_MAX: usize = 32;
/// Folders that a container or its services need for themselves.
const SYSTEM_FOLDERS: [&str; 4] = ["/dev", "/proc", "/run", "/sys"];
/// The entries of `/dev` that every grain has.
const SYSTEM_DEVICES: &str = ".node bus console core fd full log lxc mqueue null ptmx pts random shm stderr stdin stdout \
    tty tty1 tty2 tty3 tty4 urandom zero";

impl Validate for VolumeSpec {
    fn find_faults(&self, faults: &mut Faults) {
        faults.part("/placement", &self.placement);
        if let Some(size) = self.size.filter(|size| *size < DISK_MIN) {
            let hint = "raise it, or remove it for a volume without a limit";
            faults.add_with_hint("/size", format!("{size} are less than {DISK_MIN}"), hint);
        }
        let is_dataset = |name: &str| {
            let is_letter = |it: char| it.is_ascii_alphanumeric() || "-_.: ".contains(it);
            let is_part = |part: &str| !part.is_empty() && part.chars().all(is_letter);
            name.starts_with(|it: char| it.is_ascii_alphabetic())
                && (name.len() < 256 && name.contains('/') && name.split('/').all(is_part))
        };
        if let Some(adopt) = self.adopt.as_ref().filter(|it| !is_dataset(&it.dataset)) {
            let detail = format!("`{}` is not a dataset below a pool", truncate(&adopt.dataset));
            let hint = "write its name as `zfs list` prints it, such as `tank/photos`; for a path or the top of a pool, see docs/volumes.md#directories-of-a-node";
            faults.add_with_hint("/adopt/dataset", detail, hint);
        }
    }
}

impl GrainDocument {
    /// Adds the errors in the stored form of a volume.
    pub(super) fn stored_volume(&self, faults: &mut Faults) {
        let hint = "write a manifest with `kind: Volume`";
        if self.template != Template::Volume {
            return faults.add_with_hint("/adopt", "only a volume adopts a dataset", hint);
        }
        let volume = VolumeSpec::from(&GrainSpec::from(self.clone()));
        if Self::from(GrainSpec::from(volume.clone())) == *self {
            return volume.find_faults(faults);
        }
        let detail = "a volume has no program, and no other resources than its size";
        faults.add_with_hint("", detail, hint);
    }

    /// Adds the errors in `volumes` and `devices`.
    pub(super) fn shared(&self, faults: &mut Faults) {
        for (key, count) in [("volumes", self.volumes.len()), ("devices", self.devices.len())] {
            if count > ENTRIES_MAX {
                let detail = format!("a grain can have at most {ENTRIES_MAX} {key}");
                return faults.add(format!("/{key}"), detail);
            }
        }
        for (at, mount) in self.volumes.iter().enumerate() {
            let earlier = self.volumes.get(..at).unwrap_or_default();
            faults.add_below(&format!("/volumes/{at}"), self.mount_fault(mount, earlier));
        }
        self.device_faults(faults);
        for (name, service) in self.app.iter().flat_map(|app| &app.services) {
            let shared = service.mounts.iter().enumerate();
            for (at, mount) in shared.filter(|(_, it)| it.kind == MountKind::Shared) {
                let source = mount.source.split('/').next().unwrap_or_default();
                if !self.volumes.iter().any(|it| it.source() == source) {
                    let pointer = format!("/app/services/{name}/mounts/{at}/source");
                    let detail = format!("`{}` is not among the volumes", truncate(source));
                    faults.add_with_hint(pointer, detail, "add it to `volumes`");
                }
            }
        }
    }

    fn mount_fault(&self, mount: &VolumeMount, earlier: &[VolumeMount]) -> Option<FieldError> {
        let fault =
            |at, detail: &str, hint: &str| Some(FieldError::new(at, detail).with_hint(hint));
        if mount.name.is_some() == mount.directory.is_some() {
            let hint = "write `name` for a volume, or `directory` for a directory of the node";
            return fault("", "a mount has either `name` or `directory`", hint);
        }
        if earlier.iter().any(|it| it.source() == mount.source()) {
            return fault("", &format!("`{}` is listed twice", mount.source()), "remove one");
        }
        let ids = mount.user.max(mount.group);
        if !self.template.is_isolated() {
            let detail =
                "a program of the template `process` uses the files where the node has them";
            let hint = "keep only the name: the program finds the path in the variable `SCRAP_VOLUME_<NAME>`";
            let has_options = mount.path.is_some() || mount.read_only || ids.is_some();
            return fault("", detail, hint).filter(|_| has_options);
        }
        if ids >= Some(IDS_DEFAULT) {
            let hint = format!("use ids below {IDS_DEFAULT}");
            return fault("", "`user` or `group` is too large", &hint);
        }
        let Some(path) = &mount.path else {
            let missing = fault("", "the key `path` is missing here", "add it: `path: /photos`");
            return missing.filter(|_| self.template != Template::Oci);
        };
        if !is_plain_path(path) {
            let hint = "write an absolute path of ASCII letters, digits and `._-+@:`, without `/` at its end";
            return fault("/path", &format!("`{}` is not a valid path", truncate(path)), hint);
        }
        let taken = earlier.iter().filter_map(|it| it.path.as_deref()).chain(SYSTEM_FOLDERS);
        let other = taken.into_iter().find(|other| overlap(path, other))?;
        fault("/path", &format!("`{path}` overlaps `{other}`"), "choose another path")
    }

    fn device_faults(&self, faults: &mut Faults) {
        for (at, device) in self.devices.iter().enumerate() {
            let fault = if device.path.is_some() && !self.template.is_isolated() {
                let detail = "a program of the template `process` opens the devices of its node";
                Some(FieldError::new("", detail).with_hint("remove `path`"))
            } else {
                device.path_fault(self.devices.get(..at).unwrap_or_default())
            };
            faults.add_below(&format!("/devices/{at}"), fault);
        }
    }
}

impl GrainDevice {
    /// Returns why it cannot have its path in a grain that has the other devices.
    #[must_use]
    pub fn path_fault(&self, others: &[Self]) -> Option<FieldError> {
        let target = self.target();
        let top = target.strip_prefix("/dev/").and_then(|rest| rest.split('/').next());
        let is_free = |top| SYSTEM_DEVICES.split_whitespace().all(|it| it != top);
        let (detail, hint) = if !is_plain_path(&target) || !top.is_some_and(is_free) {
            let detail = format!("a device cannot have the path `{}`", truncate(&target));
            (detail, "choose an unused path below /dev, such as `/dev/zigbee`")
        } else if others.iter().any(|it| overlap(&it.target(), &target)) {
            let hint = "remove one of them, or give it another path";
            (format!("`{target}` overlaps the path of another device"), hint)
        } else {
            return None;
        };
        Some(FieldError::new("", detail).with_hint(hint))
    }
}

fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}
