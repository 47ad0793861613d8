//! Runs the services of an application. The supervisor is the first process of the grain's container, and starts each
//! service with crun. Its code is part of the program `scrap-keeper`.
//!
//! The node calls [`stage`]. Everything else happens inside the container, so the keeper can start it again without the
//! daemon:
//!
//! | command | task |
//! |---|---|
//! | `supervise` | sets up roots, volumes, networks and cgroups; starts, checks, restarts and stops the services |
//! | `service exec [--user USER] [--env K=V]… NAME -- COMMAND…` | runs a program in a service |
//! | `service rescue …` | the same, but in place of the service if that is down |
//! | `service start NAME`, `service stop NAME`, `service restart NAME` | changes one service, and waits for the result |
//! | `service pause`, `service resume` | stops the services that an update touches, and starts those of the new plan |
//! | `service run NAME`, `service check NAME`, `service convert NAME` | started by the supervisor |
//! | `service init COMMAND…`, `service link DEV NAME…` | started by crun |
//!
//! **Invariant:** the files of images and volumes are only read with the rights of the grain.
//!
//! **Never:** write the value of a secret to a disk, or pass it to crun as an argument.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use scrap_schema::id::Name;
use scrap_schema::spec::VolumeMount;
use scrap_schema::spec::app::{App, Service, ServiceMount, is_volume_path};
use scrap_schema::strict::Validate as _;
use serde::{Deserialize, Serialize};

#[cfg(target_os = "linux")]
mod linux;

/// Where the container has the folder of [`stage`].
pub const INSIDE: &str = "/run/app";
/// Where the container has the unpacked images, read-only.
pub const IMAGES: &str = "/run/images";
/// Where the container has the file system for the caches and temporary files of its services.
pub const SCRATCH: &str = "/run/layers";
/// Where the container has its devices. A service has its own at the same path.
pub const DEVICES: &str = "/dev/.node";
/// The directory in [`DEVICES`] with a directory for each service. Without it, all services get all devices.
pub const OWN_DEVICES: &str = ".services";
/// Where the container has the volumes and directories that it shares with other grains, by their names.
pub const SHARED: &str = "/run/shared";
/// The path of `scrap-keeper` in the container.
pub const PROGRAM: &str = "/run/app/scrap-keeper";
/// The file in that folder with further lines for `/etc/hosts` of the services. The node can replace it at any time.
pub const NAMES: &str = "names";

/// Name of the plan in [`INSIDE`].
const PLAN: &str = "plan.json";
/// Name of the plan of an update. It exists from the beginning of a pause until its end, or until the next start.
const NEXT_PLAN: &str = "next.json";

#[cfg(not(target_os = "linux"))]
const NEEDS_LINUX: &str = "applications from OCI images run only on Linux";

/// What the supervisor runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The application.
    pub app: App,
    /// The image of each service, by the name of the service.
    pub images: BTreeMap<String, PlannedImage>,
    /// Changes when the data of the grain are replaced, or come from another node. This discards the temporary files.
    #[serde(default)]
    pub generation: String,
    /// Changes with the settings that the container gets only at its start.
    #[serde(default)]
    pub container: String,
    /// Whether this is the first start of a new version, in which all ports must open.
    #[serde(default)]
    pub is_on_trial: bool,
    /// Folders of the container that the services can read at the same path.
    #[serde(default)]
    pub shared: Vec<String>,
    /// JSON files that a service overwrites in place, as paths below the volumes. Its start restores an incomplete one.
    #[serde(default)]
    pub guarded: Vec<String>,
    /// The service that writes no data outside of its volumes. Its whole layer stays on the node.
    #[serde(default)]
    pub stateless: Option<String>,
    /// The volumes of the grain, which the container has below [`SHARED`].
    #[serde(default)]
    pub volumes: Vec<VolumeMount>,
    /// The paths of the devices in [`DEVICES`].
    #[serde(default)]
    pub devices: Vec<String>,
    /// Secrets of the grain that services get as files of their user.
    #[serde(default)]
    pub secrets: Vec<String>,
    /// Variables of all services, each with the secret of the grain that has its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_variables: BTreeMap<String, Name>,
    /// The services whose data of PostgreSQL have another major version, each in a form that can read these data.
    #[serde(default)]
    pub conversions: BTreeMap<String, Service>,
}

/// Returns the key in [`Plan::images`] for an entry of [`Plan::conversions`]. It is no valid name of a service.
#[must_use]
pub fn previous_image(service: &str) -> String {
    format!("{service} before")
}

/// Returns the mount that contains a path of a service, and the path below the sources of such mounts. The outer mounts
/// must come first.
#[must_use]
pub fn locate<'a>(mounts: &'a [ServiceMount], path: &Path) -> Option<(&'a ServiceMount, PathBuf)> {
    let rest = |it: &'a ServiceMount| Some((it, path.strip_prefix(&it.target).ok()?));
    let (mount, rest) = mounts.iter().rev().find_map(rest)?;
    let is_plain = rest.iter().all(|it| it != "..");
    is_plain.then(|| (mount, Path::new(&mount.source).iter().chain(rest).collect()))
}

/// An unpacked image.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedImage {
    /// The name of its directory in [`IMAGES`].
    pub root: String,
    /// The OCI image configuration.
    pub config: serde_json::Value,
}

/// Writes the plan, the program `keeper` and the time zone of the node into `folder`, and gives the group `base` access
/// to it. Creates what is missing of the container's own root in `data`. Runs as root, before `Runtime::prepare`. Never
/// follows a link of the grain. Blocks.
///
/// # Errors
/// If the plan is invalid, a file cannot be written, or the system is not Linux.
pub fn stage(folder: &Path, data: &Path, keeper: &Path, plan: &Plan, base: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return linux::stage(folder, data, keeper, plan, base).map_err(io::Error::other);
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (folder, data, keeper, plan, base);
        Err(io::Error::new(io::ErrorKind::Unsupported, NEEDS_LINUX))
    }
}

/// Returns the directories of the node that the container needs at the same path. `/usr/local` can contain scripts with
/// passwords, so it is among them only if it has a program that the supervisor runs.
#[must_use]
pub fn program_directories() -> Vec<String> {
    cfg_select! {
        target_os = "linux" => linux::program_directories(),
        _ => Vec::new(),
    }
}

/// Writes the plan that `service pause` compares with the present one. Blocks.
///
/// # Errors
/// If the plan is invalid, or cannot be written.
pub fn write_next_plan(folder: &Path, plan: &Plan) -> io::Result<()> {
    plan.write(&folder.join(NEXT_PLAN))
}

/// Replaces the plan of a paused application, which `service resume` then runs. Blocks.
///
/// # Errors
/// If the plan is invalid, or cannot be written.
pub fn write_plan(folder: &Path, plan: &Plan) -> io::Result<()> {
    plan.write(&folder.join(PLAN))
}

/// Returns whether a pause has begun since the last start, and has not ended.
#[must_use]
pub fn has_next_plan(folder: &Path) -> bool {
    folder.join(NEXT_PLAN).exists()
}

/// Records the end of a pause.
///
/// # Errors
/// Returns the error of the file system.
pub fn remove_next_plan(folder: &Path) -> io::Result<()> {
    scrap_host_os::files::ignore_not_found(fs::remove_file(folder.join(NEXT_PLAN)))
}

impl Plan {
    fn write(&self, path: &Path) -> io::Result<()> {
        if let Some(fault) = self.app.validate().first() {
            return Err(io::Error::other(format!("the application is invalid: {}", fault.detail)));
        }
        for name in self.app.services.keys() {
            let root = self.images.get(name).map(|image| image.root.as_str()).unwrap_or_default();
            if !is_volume_path(root) || root.contains('/') {
                return Err(io::Error::other(format!("service `{name}` has no unpacked image")));
            }
        }
        put(path, &serde_json::to_vec(self)?)
    }
}

/// Replaces a file in one step.
fn put(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_file_name(".new");
    scrap_host_os::files::ignore_not_found(fs::remove_file(&new))?;
    let mut file = fs::File::create_new(&new)?;
    file.write_all(content)?;
    file.set_permissions(fs::Permissions::from_mode(0o644))?;
    fs::rename(&new, path)
}

/// Removes a folder that a grain has written to, if it exists. `rm` handles any depth of folders, unlike the standard
/// library, which could overflow the stack of the daemon. Blocks.
///
/// # Errors
/// Returns the message of `rm`.
#[expect(clippy::disallowed_methods, reason = "a fixed program of the node, which ends by itself")]
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let output = std::process::Command::new("/bin/rm").args(["-rf", "--"]).arg(path).output()?;
    let message = String::from_utf8_lossy(&output.stderr).chars().take(300).collect::<String>();
    output.status.success().then_some(()).ok_or_else(|| io::Error::other(message))
}

/// Returns why this node cannot run applications, with the packages to install.
#[must_use]
pub fn missing_programs() -> Option<String> {
    #[cfg(target_os = "linux")]
    return linux::missing_programs();
    #[cfg(not(target_os = "linux"))]
    Some(NEEDS_LINUX.to_owned())
}

/// Runs the commands `supervise` and `service` of `scrap-keeper`. Returns `None` for all others.
#[must_use]
pub fn main() -> Option<ExitCode> {
    #[cfg(target_os = "linux")]
    return linux::main();
    #[cfg(not(target_os = "linux"))]
    None
}
