//! Reacts to changes of files while the services run: to new names from the node, and to writes of guarded files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use super::output::log;
use super::{Context as _, Result, folder_of, guarded, volumes};
use crate::{INSIDE, NAMES, Plan};

pub(super) struct Watcher {
    /// `None` if the limit of the node is reached. Then names change only at a restart.
    events: Option<Inotify>,
    /// For each service, the lines of its `hosts` file for the application itself.
    hosts: BTreeMap<String, String>,
    names: String,
    guarded: Vec<PathBuf>,
}

impl Watcher {
    /// Begins to watch, and adds the present names. The `hosts` files and the volumes must exist.
    pub(super) fn new(plan: &Plan) -> Result<Self> {
        let guarded =
            plan.guarded.iter().map(|it| volumes::path_of(it)).collect::<Result<Vec<_>>>()?;
        let watch = || {
            let events = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
            events.add_watch(INSIDE, AddWatchFlags::IN_MOVED_TO)?;
            for folder in guarded.iter().filter_map(|it| it.parent()).filter(|it| it.exists()) {
                events.add_watch(folder, AddWatchFlags::IN_CLOSE_WRITE)?;
            }
            nix::Result::Ok(events)
        };
        let events = watch().cannot("watch for new names").inspect_err(|error| log(error)).ok();
        let read = |name: &String| {
            let path = folder_of(name).join("hosts");
            Ok((name.clone(), fs::read_to_string(path).cannot("read the names of a service")?))
        };
        let hosts = plan.app.services.keys().map(read).collect::<Result<_>>()?;
        let mut watcher = Self { events, hosts, names: String::new(), guarded };
        watcher.update_names();
        Ok(watcher)
    }

    /// Returns the file that becomes readable after a change.
    pub(super) fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.events.as_ref().map(AsFd::as_fd)
    }

    /// Handles the changes since the last call.
    pub(super) fn read(&mut self) {
        if self.events.as_ref().is_none_or(|events| events.read_events().is_err()) {
            return;
        }
        self.update_names();
        for path in &self.guarded {
            let saved = guarded::save(path).cannot(format_args!("copy {}", path.display()));
            saved.unwrap_or_else(log);
        }
    }

    fn update_names(&mut self) {
        let names = fs::read_to_string(Path::new(INSIDE).join(NAMES)).unwrap_or_default();
        if names == self.names {
            return;
        }
        self.names = names;
        self.hosts.keys().for_each(|service| self.write_hosts(service));
    }

    /// Writes the `hosts` file of a service again, without the lines that the service has added.
    pub(super) fn write_hosts(&self, service: &str) {
        let Some(own) = self.hosts.get(service) else { return };
        // The service has mounted this file. It keeps its first lines all the time.
        let (path, text) = (folder_of(service).join("hosts"), format!("{own}{}", self.names));
        let written = File::options().write(true).open(&path).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.set_len(text.len() as u64)
        });
        written.cannot(format_args!("write {}", path.display())).unwrap_or_else(log);
    }
}
