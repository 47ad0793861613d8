//! Makes `scrap-keeper` a process of a container, to copy its files. It gets the cgroups of the container and the
//! rights of its root, so the kernel converts all ids. It stays outside of the PID namespace, so no program of the
//! grain can address it, and it starts no program.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;

use rustix::process::{DumpableBehavior, Gid, Uid, set_dumpable_behavior};
use rustix::thread::{
    LinkNameSpaceType, move_into_link_name_space, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};
use scrap_host_os::cgroups::programs;
use scrap_host_os::ids::{IDS_FILE, IdRange};
use scrap_host_os::processes::{Process, TAG};
use scrap_schema::id::GrainId;

use super::Containers;
use crate::file_copy::FileCopy;
use crate::keepers::{exec, io_cause};
use crate::{CauseResult, ExecChild};

impl Containers {
    pub(super) async fn run_copy(&self, grain: GrainId, copy: &FileCopy) -> CauseResult<ExecChild> {
        let (record, init) = self.unfrozen_init(grain).await?;
        let command = copy.command(&self.keepers.keeper, Some(init));
        let spawned = exec::spawn(&self.keepers, &command, None, |command| {
            command.env(TAG, &record.tag).current_dir("/");
        });
        spawned.await.map_err(|source| io_cause("cannot start scrap-keeper", source))
    }
}

/// Makes this process the root of a new user namespace with the ids of the data in its working directory.
pub(crate) fn enter_at_rest() -> io::Result<()> {
    let ids: IdRange = serde_json::from_slice(&std::fs::read(IDS_FILE)?)?;
    become_root(&super::stage::owners::namespace(ids, 0, (0, None), (0, None))?)
}

fn become_root(users: &File) -> io::Result<()> {
    set_thread_groups(&[])?;
    move_into_link_name_space(users.as_fd(), Some(LinkNameSpaceType::User))?;
    set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Moves this process, which must have only one thread, into the container of `init`.
pub(crate) fn enter(init: Process) -> io::Result<()> {
    let users = File::open(format!("/proc/{}/ns/user", init.pid))?;
    programs::enter(&programs::groups_of(init.pid)?, Process::current().pid)?;
    become_root(&users)?;
    // If the init still runs, then its pid was not reused, and the end of the container kills this process.
    match init.is_alive() {
        true => Ok(()),
        false => Err(io::Error::other("the container has ended")),
    }
}
