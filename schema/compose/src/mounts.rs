//! Translates volumes, binds and `tmpfs`.
//!
//! **Invariant:** the source of a mount depends only on its own entry, so data stay in place when a project changes.
//!
//! **Never:** pass a path of the node to a service.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use scrap_schema::api::FileRole;
use scrap_schema::spec::app::{
    MountKind, ServiceMount, is_service_name, is_tmpfs_option, is_volume_path,
};

use crate::bound::{COPIED_ONCE, EXCHANGE, InSecret};
use crate::load::join;
use crate::private::NOT_SHARED;
use crate::service::{NO_DOCKER, RUN_DOCKER};
use crate::shared::SHARE;
use crate::values::{is_among, locate, size};
use crate::yaml::Node;
use crate::{Entry, Reader};

/// Paths of the host, with all below them, without which applications usually work.
const LEFT_OUT: &str = "/dev/log /dev/random /dev/shm /dev/urandom /etc/ca-certificates /etc/group \
    /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release /etc/passwd \
    /etc/resolv.conf /etc/timezone /lib/modules /opt/vc /run/dbus /run/udev /sys/fs/cgroup \
    /tmp/.X11-unix /usr/lib/modules /usr/share/ca-certificates /usr/src /var/lib/dbus";
/// Folders of the host that are left out, although files in them can be bound.
const LEFT_OUT_FOLDERS: &str = "/etc/ssl/certs /usr/share/fonts /usr/share/zoneinfo";
/// Paths of the host, with all below them, that an empty volume cannot replace.
const SYSTEM: &str = "/bin /boot /etc/shadow /proc /run/containerd /run/log /run/systemd /run/user \
    /sbin /sys /usr/bin /usr/sbin /var/lib/docker /var/log/journal";
const SYSTEM_FOLDERS: &str = "/ /etc /lib /run /usr /usr/lib /var /var/lib /var/log";
/// Endings by which a path that does not exist counts as a file.
const FILE_ENDINGS: &str = "cer cfg cnf conf config crt css db env exs hcl htaccess html htpasswd \
    ico ini jar jpg js json key log lua pem php png properties pub py rb sh sql sqlite sqlite3 svg \
    template toml ts txt xml yaml yml";
/// The default of Docker for a `tmpfs` of a service.
const NO_PROGRAMS: &str = "noexec";
/// Options of the short syntax that change nothing in a grain.
const NEUTRAL_OPTIONS: &str = "rw z Z cached delegated consistent private rprivate";

/// Begins the hints about data that only Docker has.
pub(crate) const IMPORT: &str =
    "to bring the data along, run `scrapctl import` on the Docker host instead";

/// Returns whether a bound path belongs to the system of the host, and not to an application.
pub(crate) fn is_of_system(path: &str) -> bool {
    [LEFT_OUT, SYSTEM, "/dev /run /var/run"].iter().any(|it| is_below(path, it))
        || [LEFT_OUT_FOLDERS, SYSTEM_FOLDERS].iter().any(|it| is_among(path, it))
}

fn is_below(path: &str, table: &str) -> bool {
    let mut rests = table.split_whitespace().filter_map(|start| path.strip_prefix(start));
    rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_like_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    let has_ending = name.rsplit_once('.').is_some_and(|(_, it)| is_among(it, FILE_ENDINGS));
    has_ending && name != ".config" || is_among(name, "Caddyfile Corefile")
}

/// Returns the place below `/volumes` for a bound path. Names of volumes cannot begin with `_`.
fn source_of(path: &str) -> String {
    let levels = path.split('/').take_while(|part| *part == "..").count();
    let (area, rest) = match path.split_at_checked(1) {
        Some(("/", rest)) => ("_host".to_owned(), rest),
        Some(("~", rest)) => ("_home".to_owned(), rest),
        _ if levels == 0 => ("_project".to_owned(), path),
        _ => (format!("_parent{levels}"), path.get(levels * 3..).unwrap_or_default()),
    };
    join(&area, rest.trim_start_matches('/'))
}

/// Splits the place of a bound path into the beginning of this path, such as `../`, and the rest.
#[must_use]
pub fn split_place(place: &str) -> Option<(String, &str)> {
    let (area, rest) = place.split_once('/').unwrap_or((place, ""));
    let start = match area {
        "_host" => "/".to_owned(),
        "_home" => "~/".to_owned(),
        "_project" => String::new(),
        _ => "../".repeat(area.strip_prefix("_parent")?.parse::<u8>().ok()?.into()),
    };
    Some((start, rest))
}

pub(crate) fn mount(kind: MountKind, source: &str, target: &str) -> ServiceMount {
    ServiceMount::new(kind, source.to_owned(), join("/", target))
}

impl Reader<'_> {
    /// Returns the mounts of a service, each after those above it.
    pub(crate) fn mounts(&mut self, root: &Node, node: &Node) -> Vec<ServiceMount> {
        // An override file can replace an entry that would be refused.
        let mut written = BTreeMap::new();
        for item in self.items(node, "volumes") {
            let entry = if item.is_map() { self.long_mount(item) } else { self.short_mount(item) };
            written.extend(entry.map(|(mount, at)| (mount.target.clone(), (mount, at))));
        }
        let mut mounts = Vec::new();
        for (mount, at) in written.into_values() {
            let mount = self.shared_mount(&mount, at).unwrap_or(mount);
            let mount = match mount.kind {
                MountKind::Folder => self.bind(mount, at),
                MountKind::Volume => self.volume(root, mount, at),
                MountKind::Shared | MountKind::Tmpfs | MountKind::Project | MountKind::TimeZone => {
                    Some(mount)
                }
            };
            mounts.extend(mount.inspect(|mount| self.compare_mount(mount, at)));
        }
        for (text, at) in self.strings(node, "tmpfs") {
            let (target, options) = text.split_once(':').unwrap_or((&text, ""));
            mounts.push(self.tmpfs(target, &format!("{NO_PROGRAMS},{options}"), at));
        }
        for section in ["configs", "secrets"] {
            let items = self.items(node, section).iter();
            mounts.extend(items.filter_map(|item| self.named_file(root, section, item)));
        }
        by_target(mounts)
    }

    /// Gives the present service the volumes and binds of another one.
    pub(crate) fn share_volumes(&mut self, other: &str, read_only: bool) {
        let services = &mut self.state.app.services;
        let mut mounts = services.get(other).map(|it| it.mounts.clone()).unwrap_or_default();
        let is_named_file = |it: &ServiceMount| is_below(&it.source, "_secrets _configs");
        mounts.retain(|it| it.kind != MountKind::Tmpfs && !is_named_file(it));
        mounts.iter_mut().for_each(|it| it.read_only |= read_only);
        let own = services.entry(self.state.service.clone()).or_default();
        mounts.append(&mut own.mounts);
        own.mounts = by_target(mounts);
    }

    /// Parses `[SOURCE:]TARGET[:OPTIONS]`. A bind gets the kind `Folder`, and keeps its source as written.
    fn short_mount<'n>(&mut self, item: &'n Node) -> Option<(ServiceMount, &'n Node)> {
        let text = self.text(item)?.plain();
        let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] => ("", target, ""),
            [drive, path, _, ..] if drive.len() == 1 && path.starts_with('\\') => ("", "", ""),
            [source, target] if !source.is_empty() => (source, target, ""),
            [source, target, options] if !source.is_empty() => (source, target, options),
            _ => ("", "", ""),
        };
        if target.is_empty() {
            let message = format!("`{text}` is not a mount");
            self.invalid(item, &message, "write for example `./data:/data` or `data:/data:ro`");
            return None;
        }
        let is_bind = source.starts_with(['.', '/', '~']);
        let mut mount =
            mount(if is_bind { MountKind::Folder } else { MountKind::Volume }, source, target);
        for option in
            options.split(',').filter(|it| !it.is_empty() && !is_among(it, NEUTRAL_OPTIONS))
        {
            match option {
                "ro" => mount.read_only = true,
                _ => self.unused_option(item, option),
            }
        }
        Some((mount, item))
    }

    fn unused_option(&mut self, at: &Node, option: &str) {
        self.note_item(at, "these options of mounts have no effect", option, "");
    }

    fn long_mount<'n>(&mut self, item: &'n Node) -> Option<(ServiceMount, &'n Node)> {
        self.check_keys(item, "type source target read_only bind volume tmpfs image consistency");
        self.block(item, "bind", "create_host_path selinux", "propagation recursive");
        let volume = self.block(item, "volume", "subpath", "labels nocopy");
        let tmpfs = self.block(item, "tmpfs", "size mode", "");
        let (Some(kind), Some(target)) = (item.get("type"), item.get("target")) else {
            self.refuse(item, "a mount needs `type` and `target`", "add the missing key");
            return None;
        };
        let kind =
            self.parsed(Some(kind), ("a supported type of mount", "volume"), |it| match it {
                "volume" => Some(MountKind::Volume),
                "bind" => Some(MountKind::Folder),
                "tmpfs" => Some(MountKind::Tmpfs),
                _ => None,
            })?;
        let at = item.get("source").unwrap_or(item);
        let mut source = self.string(item, "source").filter(|_| kind != MountKind::Tmpfs);
        if kind == MountKind::Folder && source.is_none() {
            self.invalid(at, "a bind needs `source`", "add the path of a folder or a file");
            return None;
        }
        if let Some((name, below)) =
            source.as_ref().zip(volume.and_then(|it| self.string(it, "subpath")))
        {
            source = Some(format!("{name}{}", join("/", &below).trim_end_matches('/')));
        }
        let mode = tmpfs.and_then(|it| self.mode(it, "mode")).map(|mode| format!("mode={mode:o}"));
        let options = [NO_PROGRAMS.to_owned()].into_iter().chain(mode);
        let mount = ServiceMount {
            options: options.filter(|_| kind == MountKind::Tmpfs).collect(),
            read_only: self.is_on(item, "read_only"),
            size: tmpfs.and_then(|tmpfs| self.size(tmpfs, "size")),
            ..mount(kind, &source.unwrap_or_default(), &self.text(target)?.plain())
        };
        if mount.target == "/" {
            self.invalid(target, "`target` names no folder", "write for example `/data`");
            return None;
        }
        Some((mount, at))
    }

    /// Returns a `tmpfs` with the options of `mount`. A later option replaces an earlier one.
    fn tmpfs(&mut self, target: &str, options: &str, at: &Node) -> ServiceMount {
        let mut mount = mount(MountKind::Tmpfs, "", target);
        for option in options.split(',').filter(|it| !["", "nosuid", "nodev"].contains(it)) {
            match (option, option.strip_prefix("size=").and_then(size)) {
                (_, Some(size)) => mount.size = Some(size).filter(|size| size.0 > 0),
                ("ro" | "rw", _) => mount.read_only = option == "ro",
                ("exec", _) => mount.options.retain(|it| it != NO_PROGRAMS),
                _ if mount.options.iter().any(|it| it == option) => (),
                _ if is_tmpfs_option(option) => mount.options.push(option.to_owned()),
                _ => self.unused_option(at, option),
            }
        }
        mount
    }

    fn volume(&mut self, root: &Node, mut mount: ServiceMount, at: &Node) -> Option<ServiceMount> {
        if mount.source.is_empty() {
            let name = mount.target.trim_start_matches('/').replace('%', "%25").replace('/', "%2F");
            mount.source = format!("_anonymous/{}/{name}", self.state.service);
            return Some(mount);
        }
        // Only `subpath` may name a folder in a volume. In the short syntax, `./` was forgotten.
        let is_short = self.scalar(at).is_some_and(|text| text.contains(':'));
        let name = mount.source.split('/').next().filter(|_| !is_short).unwrap_or(&mount.source);
        if name.contains('/') {
            self.invalid(at, &format!("`{name}` is not a volume"), &format!("write `./{name}`"));
            return None;
        }
        let definition = self.declared(root, "volumes", name, at)?;
        if !is_service_name(name) {
            let hint = "use at most 63 letters, digits, `_`, `.` and `-`, and begin with a letter";
            self.refuse(definition, &format!("`{name}` is not a name for a volume"), hint);
        }
        self.unused(definition, "volumes.", "labels");
        let hint = &format!("{IMPORT}; {SHARE}");
        let given = self.string(definition, "name");
        let folder = given
            .as_ref()
            .and_then(|it| self.folder_of_volume(root, it))
            .unwrap_or(name.to_owned());
        let given = given.filter(|it| *it != self.default_name(&folder));
        let options = definition.get("driver_opts").unwrap_or(definition);
        let [kind, device, flags] =
            ["type", "device", "o"].map(|key| self.string(options, key).unwrap_or_default());
        if !self.has_volume(&folder) && kind != "tmpfs" {
            let message =
                "these volumes are created in the grain, without the data that they have in Docker";
            self.note_item(definition, message, name, hint);
        }
        let is_local = self.string(definition, "driver").is_none_or(|driver| driver == "local");
        if is_local && kind == "tmpfs" {
            let service = self.state.service.clone();
            if *self.state.in_memory.entry(name.to_owned()).or_insert(service) != self.state.service
            {
                let message = format!("services cannot share the volume `{name}` in memory");
                let hint = "remove its `driver_opts` if its files may be on disk, or give each service a `tmpfs`";
                self.refuse(at, &message, hint);
            }
            let tmpfs = self.tmpfs(&mount.target, &flags, options);
            return Some(ServiceMount { read_only: mount.read_only, ..tmpfs });
        } else if !is_local || !(device.is_empty() || flags.contains("bind")) {
            let message =
                format!("the volume `{name}` is on other storage, which a grain cannot mount");
            let hint = format!(
                "mount it on this machine and bind this path, so that it is copied; {SHARE}"
            );
            self.refuse(definition, &message, &hint);
        } else if device.is_empty() {
            self.unused(definition, "volumes.", "driver_opts");
        } else {
            let message = "these volumes are in the grain, and not at their `device`";
            self.note_item(options, message, name, hint);
        }
        Some(ServiceMount { source: mount.source.replacen(name, &folder, 1), name: given, ..mount })
    }

    fn bind(&mut self, mut mount: ServiceMount, at: &Node) -> Option<ServiceMount> {
        let path = locate(at, &mount.source);
        let known = path.strip_prefix("/var").filter(|it| is_below(it, "/run")).unwrap_or(&path);
        let zone = "/etc/localtime /etc/timezone";
        if is_among(known, zone) && is_among(&mount.target, zone) {
            let kind = MountKind::TimeZone;
            return Some(ServiceMount { kind, source: String::new(), read_only: true, ..mount });
        }
        mount.source = source_of(&path);
        if known == "/dev/null" {
            self.add_file(at, &mount.source, 0o666, &[]);
            return Some(ServiceMount { kind: MountKind::Project, ..mount });
        }
        if !self.is_replaceable(known, &mount.target, at) {
            return None;
        }
        if !is_volume_path(&mount.source) {
            let message = format!("`{path}` cannot be bound");
            self.invalid(at, &message, "use a shorter and plainer path");
            return None;
        }
        self.bind_content(mount, &path, at)
    }

    /// Returns whether data of the grain can stand for a path of the host. Records the reason if not.
    fn is_replaceable(&mut self, path: &str, target: &str, at: &Node) -> bool {
        if path.ends_with("docker.sock") || path.ends_with("podman.sock") {
            self.refuse(at, NO_DOCKER, RUN_DOCKER);
        } else if is_below(path, LEFT_OUT) || is_among(path, LEFT_OUT_FOLDERS) {
            self.note_item(at, "these files of the host are left out", path, "");
        } else if is_below(path, "/dev") {
            self.device(at, path, target);
        } else if is_below(path, SYSTEM)
            || is_among(path, SYSTEM_FOLDERS)
            || path.ends_with(".sock")
        {
            let hint =
                "remove the mount, or install the program on the node if it monitors the node";
            self.invalid(at, &format!("services cannot access `{path}` of the node"), hint);
        } else {
            return true;
        }
        false
    }

    fn bind_content(&mut self, mount: ServiceMount, path: &str, at: &Node) -> Option<ServiceMount> {
        let is_like_file = is_like_file(path) || is_like_file(&mount.target);
        let is_in_project = !path.starts_with(['/', '~']);
        let entry = self.files.read(&self.expand_home(path));
        if entry.is_err()
            && let Some(source) = self.hashed_copy_for(&mount)
        {
            self.note_item(at, "these paths cannot be read, so the grain keeps its copy", path, "");
            return Some(ServiceMount { source, ..mount });
        }
        match entry {
            Ok(Entry::File { content, .. }) if !self.fits(&mount.source, &content) => {
                return Some(self.bind_later(mount, path, at));
            }
            Ok(Entry::File { mode, content }) => {
                self.add_file(at, &mount.source, mode, &content);
                self.record(&self.expand_home(path), FileRole::Bound, mode, &content);
                if mount.read_only {
                    self.note_item(at, "these files belong to the user of their service", path, "");
                } else {
                    let message = "these files are copied to the grain for the user of their service, and follow your edits until a service writes to them";
                    self.note_item(at, message, path, "add `:ro` to a file that only you edit");
                }
            }
            // The user can delete the original of a large file.
            Err(_) if is_like_file && self.has_copy(&mount.source) => return Some(mount),
            Err(error) if is_like_file => self.lack(at, path, &error),
            Err(error) if is_in_project && error.kind() == ErrorKind::NotFound => {
                if mount.read_only && !self.has_volume(&mount.source) {
                    let message = "these paths do not exist, so they become empty folders";
                    self.note_item(at, message, path, "if one is a file, add it to the project");
                } else if !mount.read_only {
                    self.note_item(at, NOT_SHARED, path, EXCHANGE);
                }
                return Some(mount);
            }
            _ if is_in_project => return Some(self.bind_later(mount, path, at)),
            Err(_) if self.has_copy(&mount.source) => return Some(mount),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let message = "these folders of the host become empty volumes";
                self.note_item(at, message, path, &format!("{IMPORT}; {SHARE}"));
                return Some(mount);
            }
            _ => {
                self.note_item(at, COPIED_ONCE, path, EXCHANGE);
                self.copy_later(at, path, &mount.source, InSecret::Outside);
                return Some(mount);
            }
        }
        Some(ServiceMount { kind: MountKind::Project, ..mount })
    }

    /// Leaves a directory or a large file to `fill_folders`, because its copy depends on the mounts of all services.
    fn bind_later(&mut self, mount: ServiceMount, path: &str, at: &Node) -> ServiceMount {
        let place = (path.to_owned(), Node::at(&at.source, at.line));
        self.state.folders.entry(mount.source.clone()).or_insert(place);
        mount
    }
}

/// Sorts mounts, and keeps the last one for each target.
fn by_target(mounts: Vec<ServiceMount>) -> Vec<ServiceMount> {
    let mounts = mounts.into_iter().map(|mount| (mount.target.clone(), mount));
    mounts.collect::<BTreeMap<_, _>>().into_values().collect()
}
