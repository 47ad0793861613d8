//! Starts the keeper of a jail, changes its limits, and removes what a stopped jail has left on the host.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use scrap_host_net;
use scrap_host_os::files::ignore_not_found;
use scrap_host_os::ids::{IDS_FILE, IdRange};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Limits;
use scrap_schema::unit::Span;
use tokio::time::{Instant, sleep};

use super::spec::{self, JailLimits, JailMount, JailSpec, SPEC, START_RESULT};
use super::{Jails, launcher, resources};
use crate::keeper::protocol::{StartReply, SystemOrder};
use crate::keepers::{blocking, blocking_step, io_cause, start_result};
use crate::sandbox::Sandbox as _;
use crate::{CauseResult, Device, Mount, RuntimeCause, Start, System, etc_files, mounts};

/// Time limit for the creation of a jail.
const BEGIN: Duration = Duration::from_secs(30);

/// Records that the files have the ids of the machine, and closes the data to the users of the host. They could run
/// the setuid programs of the jail, or own its files.
pub(super) fn prepare(data: &Path) -> io::Result<()> {
    if fs::metadata(data)?.permissions().mode() & 0o7777 != 0o700 {
        fs::set_permissions(data, fs::Permissions::from_mode(0o700))?;
    }
    match spec::read::<IdRange>(data, IDS_FILE) {
        Ok(IdRange::UNMAPPED) => Ok(()),
        Ok(ids) if ids.base != 0 => Err(io::Error::other("its files belong to a Linux container")),
        Ok(_) | Err(_) => {
            let mut file = fs::File::create(data.join(IDS_FILE))?;
            file.write_all(&serde_json::to_vec(&IdRange::UNMAPPED)?)?;
            file.sync_all()
        }
    }
}

/// Returns a path as the mount table lists it.
fn plain_path(path: &Path) -> CauseResult<String> {
    let is_folder = fs::symlink_metadata(path).is_ok_and(|found| found.is_dir());
    let Some(real) = fs::canonicalize(path).ok().filter(|_| is_folder) else {
        return Err(RuntimeCause::NotReady {
            what: format!("the folder {} does not exist", path.display()),
            hint: "create the grain from a template".to_owned(),
        });
    };
    let is_plain =
        |text: &&str| text.chars().all(|it| it.is_ascii_graphic() && !"\\,$\"'".contains(it));
    real.to_str().filter(is_plain).map(str::to_owned).ok_or_else(|| RuntimeCause::NotReady {
        what: format!("the path {} contains white space or special characters", real.display()),
        hint: "choose another directory for the data of this node".to_owned(),
    })
}

fn present_devices(devices: &[Device]) -> Vec<String> {
    devices.iter().filter(|it| it.source.is_some()).map(|it| it.name.clone()).collect()
}

fn describe(name: String, start: &Start, system: &System) -> CauseResult<JailSpec> {
    mounts::check(system)?;
    let mount = |it: &Mount| {
        let source = plain_path(&it.source)?;
        Ok(JailMount { source, target: it.target.clone(), is_writable: it.is_writable })
    };
    let interface = system.interface.as_ref();
    Ok(JailSpec {
        root: plain_path(&start.data.join("rootfs"))?,
        hostname: system.hostname.clone(),
        command: start.command.clone(),
        env: start.env.clone(),
        limits: JailLimits {
            memory_bytes: start.memory.0,
            cpu_millis: start.cpu.0,
            processes: system.pids,
        },
        mounts: system.mounts.iter().map(mount).collect::<CauseResult<_>>()?,
        devices: present_devices(&system.devices),
        connect: interface
            .map(|it| scrap_host_net::jail_connect_commands(it, &name))
            .unwrap_or_default(),
        disconnect: interface
            .map(|it| scrap_host_net::jail_disconnect_commands(it, &name))
            .unwrap_or_default(),
        name,
    })
}

impl Jails {
    /// Starts the jail unless it is running already. The caller must hold the slot of the grain.
    pub(super) async fn start_jail(&self, mut start: Start) -> CauseResult<()> {
        let (grain, folder) = (start.grain, self.keepers.folder(start.grain));
        let (Some(system), Some(scope)) = (start.system.take(), self.keepers.scope(grain)) else {
            return Err(RuntimeCause::NotPossible {
                what: "this node runs only jails, but the grain has `template: process`",
                hint: "create the grain from an imported template",
            });
        };
        if !self.keepers.prepare_start(&start).await? {
            return Ok(());
        }
        if let Some(hint) = self.missing_feature {
            return Err(RuntimeCause::NotPossible {
                what: "this machine cannot start jails",
                hint,
            });
        }
        self.clean_up(grain).await?;
        let spec = describe(scope.group.clone(), &start, &system)?;
        etc_files::update(&start.data, &system).await;
        let (to, what) = (folder.clone(), format!("cannot write to {}", folder.display()));
        let written = blocking_step(&what, move || {
            ignore_not_found(fs::remove_file(to.join(START_RESULT)))?;
            spec::write(&to, SPEC, &spec)
        });
        written.await?;
        let text = |path: &Path| path.to_string_lossy().into_owned();
        start.command = vec![text(&self.keepers.keeper), launcher::MODE.to_owned(), text(&folder)];
        // The environment is for the grain, and must not influence the launcher.
        start.env.clear();
        let order = SystemOrder { scope, halt: Vec::new(), inside: Vec::new() };
        self.keepers.start_keeper(start, Some(order), Vec::new()).await?;
        let started = self.wait_for_launcher(grain).await;
        if started.is_err() {
            // The keeper would try again.
            self.keepers.stop(grain, Span::ZERO).await?;
            self.clean_up(grain).await?;
        }
        started
    }

    async fn wait_for_launcher(&self, grain: GrainId) -> CauseResult<()> {
        let (folder, limit) = (self.keepers.folder(grain), Instant::now() + BEGIN);
        while Instant::now() < limit {
            let keeper = self.keepers.running_record(grain).await;
            if let Ok(reply) = spec::read::<StartReply>(&folder, START_RESULT) {
                return start_result(reply);
            }
            match keeper {
                // The keeper has ended with its grain, because the deadline was near.
                Err(RuntimeCause::NotRunning) => return Ok(()),
                Err(cause) => return Err(cause),
                Ok(_) => sleep(Duration::from_millis(5)).await,
            }
        }
        Err(io_cause("cannot create its jail", io::ErrorKind::TimedOut.into()))
    }

    /// Returns whether a jail may have mounts or limits.
    pub(super) fn has_resources(&self, grain: GrainId) -> bool {
        self.keepers.folder(grain).join(SPEC).exists()
    }

    /// Removes the mounts and limits of a stopped jail. The caller must hold the slot of the grain.
    pub(super) async fn clean_up(&self, grain: GrainId) -> CauseResult<()> {
        let folder = self.keepers.folder(grain);
        let removed = blocking_step("cannot remove the mounts and limits of its jail", move || {
            match spec::read(&folder, SPEC) {
                Ok(spec) => resources::tear_down(&spec)?,
                // Only a power failure damages the file, and nothing of a jail survives that.
                Err(error) if error.raw_os_error().is_none() => (),
                Err(error) => return ignore_not_found(Err(error)),
            }
            fs::remove_file(folder.join(SPEC))
        });
        removed.await
    }

    /// Shows devices that have appeared since the start. The caller must hold the slot of the grain.
    pub(super) async fn show_devices(&self, grain: GrainId, devices: &[Device]) -> CauseResult<()> {
        mounts::check_devices(devices)?;
        let (folder, devices) = (self.keepers.folder(grain), present_devices(devices));
        let shown = blocking(move || {
            ignore_not_found(spec::read(&folder, SPEC).and_then(|spec: JailSpec| {
                let spec = JailSpec { devices, ..spec };
                spec::write(&folder, SPEC, &spec)?;
                resources::run_all(&spec.unhide_devices())
            }))
        });
        shown.await.map_err(|error| io_cause("cannot show its devices", error))
    }

    /// See [`crate::Runtime::set_limits`]. The caller must hold the slot of the grain.
    pub(super) async fn change_limits(&self, grain: GrainId, limits: Limits) -> CauseResult<()> {
        let used = match self.usage(grain).await {
            Err(RuntimeCause::NotRunning) => return Ok(()),
            usage => usage?.memory,
        };
        let folder = self.keepers.folder(grain);
        let changed = blocking(move || {
            let mut spec: JailSpec = spec::read(&folder, SPEC)?;
            let old = spec.limits;
            let is_refused =
                limits.memory.0 != 0 && used > limits.memory && limits.memory.0 < old.memory_bytes;
            let keeps_memory = is_refused || limits.memory.0 == 0;
            spec.limits = JailLimits {
                memory_bytes: if keeps_memory { old.memory_bytes } else { limits.memory.0 },
                cpu_millis: if limits.cpu.0 == 0 { old.cpu_millis } else { limits.cpu.0 },
                processes: if limits.pids == 0 { old.processes } else { limits.pids },
            };
            spec::write(&folder, SPEC, &spec)?;
            resources::run_all(&spec.set_limits()).map(|()| is_refused)
        });
        match changed.await.map_err(|error| io_cause("cannot set its limits", error))? {
            true => Err(crate::memory_in_use(used, limits.memory)),
            false => Ok(()),
        }
    }
}
