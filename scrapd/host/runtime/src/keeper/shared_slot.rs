//! The keeper's slot in the state that it shares with the guard. It contains the deadline of the grain, so that the
//! guard can stop the grain if this keeper does not.

use std::io;

use scrap_host_os::files::if_present;
use scrap_host_os::processes::Process;
use scrap_schema::time::BootTime;

use super::protocol::KeeperOrder;
use crate::guard::{GuardSlot, SharedState, SlotContents};

/// The slot, or `None` if the run directory has no guard.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeeperSlot(Option<(&'static SharedState, GuardSlot<'static>)>);

impl KeeperSlot {
    pub(super) fn claim(order: &KeeperOrder, keeper: Process) -> io::Result<Self> {
        let run_dir = order.folder.parent().unwrap_or(&order.folder);
        let opened = if_present(SharedState::open(&SharedState::path(run_dir)))?;
        let Some(shared_state) = opened else { return Ok(Self(None)) };
        // The mapping is needed until this process ends.
        let shared_state: &'static SharedState = Box::leak(Box::new(shared_state));
        let slot = shared_state.claim(&SlotContents {
            keeper,
            tag: &order.tag,
            scope: order.system.as_ref().map(|system| system.scope.selector()),
            deadline: order.deadline,
        })?;
        Ok(Self(Some((shared_state, slot))))
    }

    pub(super) fn set_deadline(&self, deadline: Option<BootTime>) {
        if let Some((_, slot)) = &self.0 {
            slot.set_deadline(deadline);
        }
    }

    pub(super) fn is_registration_closed(&self) -> bool {
        self.0.as_ref().is_some_and(|(shared_state, _)| shared_state.is_registration_closed())
    }

    pub(super) fn release(&self) {
        if let Some((_, slot)) = &self.0 {
            slot.release();
        }
    }
}
