//! Stops and restarts the containers of an import, and records this on the disk of the Docker host.
//!
//! **Invariant:** the record is durable before the step that it describes, so a repetition can undo each step.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use scrap_compose::docker::Container;
use scrap_schema::api::GrainView;
use serde::{Deserialize, Serialize};

use super::docker;
use crate::failure::{CommandFailure, Result};

const RECORD: &str = "journal.json";

/// Returns the directory for the import of a project.
pub(super) fn directory(project: &str) -> PathBuf {
    Path::new("/var/lib/scrap-import").join(project.replace(['/', '.'], "+"))
}

/// The record of one project. Only one process can have it.
pub(super) struct Journal {
    path: PathBuf,
    lock: File,
    record: Record,
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// The grain for which the containers are stopped.
    grain: Option<String>,
    /// Whether the cluster can have received the request to start its services.
    may_run: bool,
    /// The last start of each container whose data the grain has got.
    starts: Vec<String>,
    /// The containers as they were, in the order of their start.
    containers: Vec<Before>,
}

#[derive(Serialize, Deserialize)]
struct Before {
    id: String,
    name: String,
    restart: String,
    was_running: bool,
}

/// Ids of grains repeat in other clusters.
fn identity(grain: &GrainView) -> Option<String> {
    Some(format!("{} {}", grain.metadata.id.as_ref()?, grain.metadata.created?))
}

fn read(path: &Path) -> io::Result<Record> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
        read => Ok(serde_json::from_slice(&read?)?),
    }
}

/// Returns whether an import has stopped a container for a grain, and it has not run since.
pub(super) fn is_handed_over(container: &Container) -> bool {
    read(&directory(container.project()).join(RECORD))
        .is_ok_and(|it| it.starts.contains(&container.last_start()))
}

impl Journal {
    pub(super) fn open(project: &str) -> Result<Self> {
        let (folder, path) = (directory(project), directory(project).join(RECORD));
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        let lock = created
            .and_then(|()| File::open(&folder))
            .map_err(|it| CommandFailure::unwritable(&folder, it))?;
        lock.try_lock().map_err(|_| {
            CommandFailure::local_with_hint(
                format!("another import of {project} runs"),
                "wait until it has ended",
            )
        })?;
        let record = read(&path);
        Ok(Self { record: record.map_err(|it| CommandFailure::unreadable(&path, it))?, path, lock })
    }

    fn store(&self) -> Result<()> {
        let new = self.path.with_extension("new");
        let stored = File::create(&new).and_then(|mut file| {
            file.write_all(&serde_json::to_vec(&self.record)?)?;
            file.sync_all()?;
            fs::rename(&new, &self.path)?;
            self.lock.sync_all()
        });
        stored.map_err(|error| CommandFailure::unwritable(&self.path, error))
    }

    /// Returns whether the containers are stopped for this grain.
    pub(super) fn is_for(&self, grain: &GrainView) -> bool {
        self.record.grain.is_some() && self.record.grain == identity(grain)
    }

    /// Ignores a record of another grain, which can still run.
    pub(super) fn forget(&mut self) {
        self.record = Record::default();
    }

    /// Returns whether an imported container has been started or replaced since its data were copied.
    pub(super) fn has_run_again(&self, container: &Container) -> bool {
        let Record { containers, starts, .. } = &self.record;
        containers.iter().any(|it| it.name == container.name())
            && !starts.contains(&container.last_start())
    }

    pub(super) fn may_run(&self) -> bool {
        self.record.may_run
    }

    /// Removes the restart policies of containers, which would start them at the next boot.
    pub(super) fn disarm(&mut self, grain: &GrainView, containers: &[Container]) -> Result<()> {
        let before = |it: &Container| Before {
            id: it.id.clone(),
            name: it.name().to_owned(),
            restart: it.restart(),
            was_running: it.is_running(),
        };
        let all = containers.iter().map(before).collect();
        self.record = Record { grain: identity(grain), containers: all, ..Record::default() };
        self.store()?;
        docker::run("update --restart=no", &Vec::from_iter(containers.iter().map(|it| &*it.id)))
            .map(drop)
    }

    /// Stops each container before those that it depends on.
    pub(super) fn stop(&self) -> Result<()> {
        let mut running = self.record.containers.iter().rev().filter(|it| it.was_running);
        running.try_for_each(|it| docker::run("stop", &[&it.id]).map(drop))
    }

    pub(super) fn permit_start(&mut self, stopped: &[Container]) -> Result<()> {
        self.record.may_run = true;
        self.record.starts = stopped.iter().map(Container::last_start).collect();
        self.store()
    }

    /// Gives the containers their policies and their state back. Returns whether there were any.
    pub(super) fn restore(&mut self) -> Result<bool> {
        if self.record.containers.is_empty() {
            return Ok(false);
        }
        let existing = docker::run("ps --all --quiet --no-trunc", &[])?;
        self.record.containers.retain(|it| existing.contains(&it.id));
        // The stop of a killed import can still be in progress.
        let mut result = self.stop();
        for Before { id, restart, was_running, .. } in &self.record.containers {
            result = result.and(docker::run("update --restart", &[restart, id]).map(drop));
            if *was_running {
                result = result.and(docker::run("start", &[id]).map(drop));
            }
        }
        result?;
        self.forget();
        self.store().map(|()| true)
    }

    /// Returns the commands that do the same as [`Journal::restore`].
    pub(super) fn way_back(&self) -> Vec<String> {
        let all = self.record.containers.iter();
        let running: Vec<&str> =
            all.clone().filter(|it| it.was_running).map(|it| &*it.name).collect();
        let policies = all
            .filter(|it| it.restart != "no")
            .map(|it| format!("docker update --restart={} {}", it.restart, it.name));
        policies
            .chain(running.first().map(|_| format!("docker start {}", running.join(" "))))
            .collect()
    }
}
