//! The mounts of a service: the file systems of the kernel, its names, devices and secrets, and its volumes.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use scrap_schema::spec::app::{MountKind, ServiceMount};
use serde_json::{Value, json};

use super::{Bundle, is_privileged};
use crate::linux::network::{namespace_owner, sysfs_of};
use crate::linux::{
    Context as _, Result, SECRETS, folder_of, limits, project_files, remove, volumes,
};
use crate::{DEVICES, INSIDE, OWN_DEVICES};

impl Bundle<'_> {
    /// Returns the mounts, and writes the files in memory that they need.
    pub(super) fn mounts(&self) -> Result<Vec<Value>> {
        let mut all = self.kernel_mounts();
        let files = folder_of(self.name).join("files");
        remove(&files)?;
        // By target, so that a later one replaces an earlier one.
        let mut binds = BTreeMap::new();
        let names = folder_of(namespace_owner(self.name, self.service).unwrap_or(self.name));
        for name in ["hosts", "hostname", "resolv.conf"] {
            let target = format!("/etc/{name}");
            let mount = bind(&names.join(name), &target, self.service.process.read_only);
            binds.insert(target, Some(mount));
        }
        for path in &self.plan.shared {
            binds.insert(path.clone(), Some(bind(Path::new(path), path, true)));
        }
        for name in self.plan.secrets_of(self.service) {
            let owner = self.image.owner(self.service)?;
            let (path, copy) = (format!("{SECRETS}/{name}"), files.join("secrets").join(name));
            // Only root can read the secrets of the grain, and only the user of the service can read the copy.
            std::fs::read(&path)
                .and_then(|content| volumes::write_file(&copy, &content, 0o400, owner))
                .cannot(format_args!("copy the secret `{name}`"))?;
            binds.insert(path.clone(), Some(bind(&copy, &path, true)));
        }
        for (number, it) in
            self.plan.mounts(self.name, self.service, &self.image).iter().enumerate()
        {
            binds.insert(it.target.clone(), self.own_mount(it, &files.join(number.to_string()))?);
        }
        // Outer ones come first, also if a link leads to them, as `/var/run` does to the parent of `/run/secrets`.
        let mut binds = Vec::from_iter(binds);
        binds.sort_by_key(|(target, _)| Path::new(target).components().count());
        all.extend(binds.into_iter().filter_map(|(_, mount)| mount));
        Ok(all)
    }

    fn kernel_mounts(&self) -> Vec<Value> {
        let shared = self.service.process.shm_size.map_or(64 << 20, |size| size.0);
        let sysfs = sysfs_of(namespace_owner(self.name, self.service));
        let terminals = "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5";
        let mut all = vec![
            mount("proc", "proc", "/proc", "nosuid,nodev,noexec"),
            mount("tmpfs", "tmpfs", "/dev", "nosuid,mode=755,size=65536k"),
            mount("devpts", "devpts", "/dev/pts", terminals),
            mount(
                "tmpfs",
                "shm",
                "/dev/shm",
                &format!("nosuid,nodev,noexec,mode=1777,size={shared}"),
            ),
            mount("bind", &sysfs.to_string_lossy(), "/sys", "bind,nosuid,nodev,noexec,ro"),
        ];
        if std::fs::read_to_string("/proc/filesystems").is_ok_and(|text| text.contains("mqueue")) {
            all.push(mount("mqueue", "mqueue", "/dev/mqueue", "nosuid,nodev,noexec"));
        }
        // Runtimes such as Java read their limits there.
        let access = if is_privileged(&self.service.process) { "rw" } else { "ro" };
        let options = format!("nosuid,nodev,noexec,{access}");
        all.push(mount("cgroup", "cgroup", "/sys/fs/cgroup", &options));
        for file in limits::files_of_grain(self.name) {
            all.push(mount("bind", &file, &file, "bind,ro,nosuid,nodev,noexec"));
        }
        let (folder, devices) = self.devices();
        all.extend(devices.first().map(|_| mount("bind", &folder, DEVICES, "rbind,rslave")));
        all
    }

    /// Returns the directory of the grain with the devices of this service, and the entries in it.
    pub(super) fn devices(&self) -> (String, Vec<&str>) {
        let is_split = self.plan.devices.iter().any(|it| it.starts_with(OWN_DEVICES));
        let own = if is_split { format!("{OWN_DEVICES}/{}/", self.name) } else { String::new() };
        let names =
            self.plan.devices.iter().filter_map(|it| it.strip_prefix(&own)?.split('/').next());
        let mut names: Vec<&str> = names.collect();
        names.sort_unstable();
        names.dedup();
        (format!("{DEVICES}/{own}"), names)
    }

    /// Returns a mount of the spec. `spare` is a path in memory for its files.
    fn own_mount(&self, it: &ServiceMount, spare: &Path) -> Result<Option<Value>> {
        let ServiceMount { kind, source, target, read_only, .. } = it;
        let path = match kind {
            MountKind::Volume | MountKind::Folder => volumes::path_of(source)?,
            MountKind::Shared => volumes::shared_path(source)?,
            MountKind::Project if project_files::is_kept(self.plan, &self.values, source) => {
                volumes::path_of(source)?
            }
            MountKind::Project => {
                if !volumes::has_files(&self.values, source) {
                    return Err(format!("the secret has no file `{source}`: apply the file again"));
                }
                let owner = self.image.owner(self.service)?;
                let written = volumes::write_files(&self.values, source, spare, owner);
                written.cannot(format_args!("write the file `{source}`"))?;
                spare.to_owned()
            }
            MountKind::Tmpfs => return Ok(Some(self.tmpfs(it))),
            MountKind::TimeZone => {
                let name = if target.ends_with("/timezone") { "timezone" } else { "localtime" };
                let path = Path::new(INSIDE).join(name);
                return Ok(path.exists().then(|| bind(&path, target, true)));
            }
        };
        self.image.prepare_mount_point(target, path.is_dir());
        let mut mount = bind(&path, target, *read_only);
        // The container cannot remove these options from the mount that it has.
        if let Some(options) = mount.get_mut("options").and_then(Value::as_array_mut)
            && *kind == MountKind::Shared
            && *read_only
        {
            options.extend(["nosuid", "nodev"].map(Value::from));
        }
        Ok(Some(mount))
    }

    fn tmpfs(&self, it: &ServiceMount) -> Value {
        // As in Docker, it takes the mode of the directory that it covers. Specs of version 0.1.6 have no options, and
        // rely on the default in place of their `uid` or `mode`.
        let covered = self.image.resolve(&it.target).filter(|_| !it.options.is_empty());
        let mode =
            covered.and_then(|it| it.metadata().ok()).map_or(0o1777, |it| it.mode() & 0o7777);
        let size = it.size.map_or("50%".to_owned(), |size| size.0.to_string());
        let access = if it.read_only { "ro" } else { "rw" };
        let mut options = vec![format!("{access},nosuid,nodev,mode={mode:o},size={size}")];
        options.extend(it.options.iter().cloned());
        mount("tmpfs", "tmpfs", &it.target, &options.join(","))
    }
}

fn mount(kind: &str, source: &str, target: &str, options: &str) -> Value {
    let options: Vec<_> = options.split(',').collect();
    json!({"type": kind, "source": source, "destination": target, "options": options})
}

/// With `rro`, the file systems below a read-only mount are read-only, too. crun 1.8 rejects it for a file.
pub(super) fn bind(source: &Path, target: &str, read_only: bool) -> Value {
    let options = match read_only {
        true if source.is_dir() => "rbind,ro,rro",
        true => "rbind,ro",
        false => "rbind",
    };
    mount("bind", &source.to_string_lossy(), target, options)
}
