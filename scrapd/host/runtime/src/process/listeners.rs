//! Determines whether a program of a grain listens on a port. These programs share the network of their node, so
//! another program can use the port.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Mutex;

use scrap_host_os::processes::{Process, listening_sockets, open_sockets};
use scrap_host_os::sync::lock;
use scrap_schema::id::GrainId;

use super::Processes;
use crate::keepers::blocking_step;
use crate::{CauseResult, Listener};

/// The inodes of listening sockets, by grain and port.
type Sockets = BTreeMap<(GrainId, u16), BTreeSet<u64>>;

/// Listening sockets that programs of grains had open at the last search. A socket keeps its inode, so regular checks
/// do not have to search all processes again.
#[derive(Debug, Default)]
pub(super) struct KnownSockets(Mutex<Sockets>);

impl KnownSockets {
    /// Forgets the sockets of a grain that has left this node.
    pub(super) fn forget(&self, grain: GrainId) {
        lock(&self.0).retain(|(of, _), _| *of != grain);
    }
}

impl Processes {
    /// See [`crate::Runtime::listener`].
    pub(super) async fn find_listener(
        &self,
        grain: GrainId,
        port: u16,
        destination: Option<IpAddr>,
    ) -> CauseResult<Listener> {
        let grain_processes = self.keepers.running_record(grain).await?.grain_processes();
        let known = lock(&self.known_sockets.0).get(&(grain, port)).cloned().unwrap_or_default();
        let search = move || -> io::Result<(Listener, BTreeSet<u64>)> {
            let sockets = listening_sockets(Process::current().pid, port, destination)?;
            if sockets.is_empty() {
                return Ok((Listener::NoProgram, known));
            }
            if !sockets.is_disjoint(&known) {
                return Ok((Listener::Grain, known));
            }
            let own = open_sockets(&grain_processes.members()?, &sockets);
            let listener = if own.is_empty() { Listener::OtherProgram } else { Listener::Grain };
            Ok((listener, own))
        };
        let (listener, own) =
            blocking_step("cannot read the sockets of this machine", search).await?;
        lock(&self.known_sockets.0).insert((grain, port), own);
        Ok(listener)
    }
}
