//! Starts a container: writes its configuration, starts the keeper, and waits until the init runs.

use std::fs;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::io::Errno;
use scrap_host_os::processes::{ContainerScope, Process};
use scrap_schema::api::LayerUsage;
use scrap_schema::id::GrainId;
use scrap_schema::text::shell_word;
use scrap_schema::unit::Span;
use tokio::time::{Instant, sleep};

use super::config::{Description, is_in_run};
use super::stage::{Stage, can_clear_nodev};
use super::{Containers, idmap, machine, rootfs, seccomp, supervisor};
use crate::keeper::protocol::{InstanceRecord, KeeperRequest, KeeperStatus, SystemOrder};
use crate::keepers::{blocking_step, call, io_cause};
use crate::{
    CauseResult, InstanceState, Mount, RuntimeCause, SharedOwners, Start, System, etc_files, mounts,
};

/// Time limit for the start of an init.
const BEGIN: Duration = Duration::from_secs(30);
/// Longest pause between two checks whether the init runs. Until it is found, the grain cannot be reached.
const LONGEST_PAUSE: Duration = Duration::from_millis(5);
/// Program that is started if the order contains none.
const INIT: &str = "/sbin/init";

/// Writes a file that only the daemon's user can read.
pub(super) fn write(path: &Path, text: &str) -> std::io::Result<()> {
    use std::io::Write as _;
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(text.as_bytes())
}

fn path_text(path: &Path) -> CauseResult<String> {
    path.to_str().map(str::to_owned).ok_or_else(|| RuntimeCause::NotReady {
        what: format!("the path {} is not valid UTF-8", path.display()),
        hint: "choose another directory".to_owned(),
    })
}

/// Checks that a grain's root, which has no rights on the host, can traverse all folders of a path.
fn is_traversable(path: &Path) -> CauseResult<()> {
    for folder in path.ancestors() {
        let message = || format!("cannot read the mode of {}", folder.display());
        let mode = fs::metadata(folder).map_err(|error| io_cause(message(), error))?.mode();
        if mode & 0o001 == 0 {
            let folder = shell_word(folder.display());
            return Err(RuntimeCause::NotReady {
                what: format!("the root user of the grain cannot access {folder}"),
                hint: format!("run `chmod o+x {folder}`, which does not let other users list it"),
            });
        }
    }
    Ok(())
}

impl Containers {
    /// Returns the folder in which LXC looks for containers.
    pub(super) fn lxc_folder(&self) -> PathBuf {
        self.keepers.run.join("lxc")
    }

    /// Returns the command line of one of LXC's programs.
    pub(super) fn tool_command(
        &self,
        tool: &Path,
        grain: GrainId,
        more: &[&str],
    ) -> CauseResult<Vec<String>> {
        let folder = path_text(&self.lxc_folder())?;
        let mut command = vec![path_text(tool)?, "-n".to_owned(), grain.to_string()];
        command.extend(["-P".to_owned(), folder]);
        command.extend(more.iter().map(|word| (*word).to_owned()));
        Ok(command)
    }

    fn scope(&self, grain: GrainId) -> CauseResult<ContainerScope> {
        let missing = || io_cause("this runtime has no cgroups", std::io::ErrorKind::Other.into());
        self.keepers.scope(grain).ok_or_else(missing)
    }

    /// Writes the files that LXC reads.
    fn write_config(&self, start: &Start, system: &System, root: &Path) -> CauseResult<()> {
        let folder = self.lxc_folder().join(start.grain.to_string());
        let created = fs::DirBuilder::new().recursive(true).mode(0o711).create(&folder);
        created.map_err(|error| io_cause(format!("cannot create {}", folder.display()), error))?;
        let profile = folder.join("seccomp");
        let init = start.command.first().map_or(INIT, String::as_str);
        let description = Description {
            rootfs: root,
            seccomp: &profile,
            devices: &self.stage(start.grain).devices(),
            group: &self.scope(start.grain)?.group,
            env: &start.env,
            memory: start.memory,
            cpu: start.cpu,
            processors: &self.processors.assign(start.grain, start.cpu),
            system,
            machine: &self.machine,
            lxcfs: machine::has_lxcfs(),
            // systemd mounts them itself. Recent versions do not start if they find those of cgroup v1.
            mounts_cgroups: !rootfs::is_systemd(root, init),
        };
        let text = description.text().map_err(|invalid| RuntimeCause::NotReady {
            what: invalid.to_string(),
            hint: self
                .machine
                .missing_controllers()
                .unwrap_or_else(|| "the grain is not started".to_owned()),
        })?;
        let config = folder.join("config");
        for (path, text) in [(&config, text.as_str()), (&profile, seccomp::PROFILE)] {
            let message = || format!("cannot write {}", path.display());
            write(path, text).map_err(|error| io_cause(message(), error))?;
        }
        Ok(())
    }

    /// Returns an error if the grain cannot run, before anything changes. Otherwise returns its root file system.
    fn check(&self, start: &Start, system: &System) -> CauseResult<Mount> {
        machine::check_ids(system.ids)?;
        mounts::check(system)?;
        // The data folder itself is made accessible below, for this grain only.
        start.data.parent().map_or(Ok(()), is_traversable)?;
        is_traversable(&self.keepers.run)?;
        let root = start.data.join("rootfs");
        if !root.is_dir() {
            return Err(RuntimeCause::NotReady {
                what: format!("the root file system {} does not exist", root.display()),
                hint: "create the grain from a template".to_owned(),
            });
        }
        let first = idmap::check(&start.data, start.grain, system.ids)?.base;
        let owners = SharedOwners { is_required: true, root: first, ..SharedOwners::default() };
        let is_app = start.command.first().is_some_and(|it| it == supervisor::PROGRAM);
        let is_staged = first != system.ids.base || !is_app && can_clear_nodev(&root);
        let shared = is_staged.then_some(owners);
        Ok(Mount { is_writable: true, shared, ..Mount::read_only(root, "/") })
    }

    /// Starts the container unless it is running already. The caller must hold the slot of the grain.
    pub(super) async fn start_container(&self, mut start: Start) -> CauseResult<()> {
        let grain = start.grain;
        let Some(mut system) = start.system.take() else {
            return Err(RuntimeCause::NotPossible {
                what: "this node runs only containers, but the grain has `template: process`",
                hint: "create the grain from an imported template",
            });
        };
        if !self.keepers.prepare_start(&start).await? {
            return Ok(());
        }
        let mut root = self.check(&start, &system)?;
        let owner = root.shared.map_or(system.ids.base, |owners| owners.root);
        etc_files::update(&start.data, &system).await;
        for Mount { target, .. } in system.mounts.iter().filter(|it| !is_in_run(&it.target)) {
            mounts::create_mountpoint(&root.source, target, owner)
                .map_err(|error| io_cause(format!("cannot mount {target}"), error))?;
        }
        let stage = self.stage(grain);
        let create = move || Ok(stage.create(&mut system, &mut root).map(|()| (system, root)));
        let started = match blocking_step("cannot prepare its mounts", create).await? {
            Ok((system, root)) => self.start_staged(start, &system, &root.source).await,
            Err(cause) => Err(cause),
        };
        if started.is_err() {
            self.unstage_if_ended(grain).await?;
        }
        started
    }

    /// Returns the folder with the shared files and the devices of a container.
    pub(super) fn stage(&self, grain: GrainId) -> Stage {
        Stage(self.lxc_folder().join(format!("{grain}.node")))
    }

    pub(crate) fn scratch_usage(&self, grain: GrainId) -> Option<LayerUsage> {
        self.stage(grain).scratch_usage()
    }

    /// Releases the volumes and devices of a container that does not run. The caller must hold the slot of the grain.
    pub(super) async fn unstage_if_ended(&self, grain: GrainId) -> CauseResult<()> {
        let stage = self.stage(grain);
        if !stage.0.exists() || !self.keepers.has_ended(grain).await? {
            return Ok(());
        }
        blocking_step("cannot unmount its volumes", move || stage.remove()).await
    }

    async fn start_staged(
        &self,
        mut start: Start,
        system: &System,
        root: &Path,
    ) -> CauseResult<()> {
        let grain = start.grain;
        self.write_config(&start, system, root)?;
        let program = start.command.first().cloned().unwrap_or_else(|| INIT.to_owned());
        let mut command =
            self.tool_command(&self.tools.start, grain, &["-F", "-C", "-q", "-l", "INFO"])?;
        command.extend(["-o", "/proc/self/fd/2", "--"].map(str::to_owned));
        command.push(program.clone());
        command.extend(start.command.drain(..).skip(1));
        let order = SystemOrder {
            scope: ContainerScope { ids: Some(system.ids), ..self.scope(grain)? },
            halt: self.tool_command(&self.tools.stop, grain, &["--nowait", "--nokill"])?,
            inside: self.tool_command(&self.tools.attach, grain, &["--clear-env", "--"])?,
        };
        start.command = command;
        // The environment is for the grain, and must not influence `lxc-start`. Its `PATH` has no programs, because LXC
        // would run `newuidmap` and `newgidmap` through a shell. Root does not need them, and `check` has read the same
        // files.
        start.env = [("PATH".to_owned(), path_text(&self.lxc_folder())?)].into();
        self.keepers.start_keeper(start, Some(order), Vec::new()).await?;
        self.wait_for_init(grain, &program).await?;
        if let Err(error) = self.scope(grain)?.group().reduce_share(false) {
            tracing::warn!(%grain, %error, "cannot lower its CPU and I/O weight");
        }
        Ok(())
    }

    /// Waits until the init runs. If the container cannot be created, ends its keeper, which would try again.
    async fn wait_for_init(&self, grain: GrainId, program: &str) -> CauseResult<()> {
        let limit = Instant::now() + BEGIN;
        let mut pause = Duration::from_millis(2);
        let folder = self.keepers.folder(grain);
        let record = self.keepers.running_record(grain).await?;
        let why = loop {
            if self.init(&record).await?.is_some() {
                return Ok(());
            }
            match self.keepers.request::<KeeperStatus>(grain, KeeperRequest::Status).await {
                Ok(status) if status.state != InstanceState::Running => {
                    let end = status.last_exit.unwrap_or_default();
                    match end.strip_prefix("cannot be started: ") {
                        // The init was started and has ended already.
                        None => return Ok(()),
                        Some(complaint) => break complaint.to_owned(),
                    }
                }
                Ok(_) => (),
                // The keeper may have ended with its grain, if the deadline was near.
                Err(_) => match self.keepers.running_record(grain).await {
                    Err(RuntimeCause::NotRunning) => return Ok(()),
                    Err(cause) => return Err(cause),
                    Ok(_) => (),
                },
            }
            if Instant::now() >= limit {
                break format!("it did not start within {} s", BEGIN.as_secs());
            }
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        };
        call::stop_instance(&folder, record, Span::ZERO).await?;
        let kind = match why.contains("exec") {
            true if why.contains("No such file") => Errno::NOENT.into(),
            true if why.contains("Permission denied") => Errno::ACCESS.into(),
            true | false => std::io::Error::other(why),
        };
        Err(RuntimeCause::Program { program: program.to_owned(), source: kind })
    }

    /// Returns the init of a grain once it runs. Until then, its process still executes `lxc-start`.
    pub(super) async fn init(&self, record: &InstanceRecord) -> CauseResult<Option<Process>> {
        let (grain_processes, maker) = (record.grain_processes(), self.tools.start.clone());
        let found = blocking_step("cannot list the processes of the grain", move || {
            let init = grain_processes.init()?;
            Ok(init.filter(|init| rootfs::has_executed_init(*init, &maker)))
        });
        found.await
    }
}
