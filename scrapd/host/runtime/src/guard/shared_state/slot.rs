//! Slots of the shared state, one for each running grain. The keeper takes a slot before anything of the grain starts,
//! and releases it when no process is left.

use std::io;
use std::sync::atomic::Ordering;

use scrap_host_os::ids::IdRange;
use scrap_host_os::processes::{Process, ScopeKind, ScopeSelector};
use scrap_schema::time::BootTime;

use super::{HEAD_WORDS, SLOT_WORDS, SLOTS, SharedState, to_usize};

/// Maximum length of a tag, and of the name of a cgroup or jail.
pub(in crate::guard) const TAG_MAX: usize = 128;
pub(in crate::guard) const GROUP_MAX: usize = 256;

/// Offsets of the words in a slot.
mod word {
    /// 0 if the slot is free. Otherwise it contains the pid of the keeper, shifted by 8 bits, and `READY` when the
    /// other words are valid.
    pub(super) const STATE: usize = 0;
    pub(super) const STARTED: usize = 1;
    pub(super) const DEADLINE: usize = 2;
    pub(super) const LENGTHS: usize = 3;
    pub(super) const IDS: usize = 4;
    /// Set when the guard has begun to kill the grain.
    pub(super) const ENDING: usize = 5;
    pub(super) const TAG: usize = 8;
    pub(super) const GROUP: usize = 24;
}

const FREE: u64 = 0;
const READY: u64 = 1;
/// Set in the word with the lengths if the group is a jail.
const JAIL: u64 = 1 << 32;

/// Contents of a slot.
#[derive(Debug)]
pub(crate) struct SlotContents<'a> {
    pub(crate) keeper: Process,
    pub(crate) tag: &'a str,
    pub(crate) scope: Option<ScopeSelector<'a>>,
    pub(crate) deadline: Option<BootTime>,
}

/// A slot for one grain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GuardSlot<'a> {
    shared_state: &'a SharedState,
    at: usize,
}

/// Holder of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::guard) enum Holder {
    Free,
    /// The keeper with this pid is still writing the slot.
    Entering(i32),
    Keeper(Process),
}

impl GuardSlot<'_> {
    pub(in crate::guard) fn holder(&self) -> Holder {
        let state = self.shared_state.get(self.at + word::STATE);
        if state == FREE {
            return Holder::Free;
        }
        let pid = i32::try_from(state >> 8).unwrap_or(0);
        if state & READY == 0 {
            return Holder::Entering(pid);
        }
        Holder::Keeper(Process { pid, started: self.shared_state.get(self.at + word::STARTED) })
    }

    /// Returns the end of the grain's lease, or `None` if it needs none.
    pub(in crate::guard) fn deadline(&self) -> Option<BootTime> {
        Some(BootTime(self.shared_state.get(self.at + word::DEADLINE)))
            .filter(|deadline| deadline.0 != 0)
    }

    /// Sets the deadline of the grain.
    pub(crate) fn set_deadline(&self, deadline: Option<BootTime>) {
        // Zero stands for no deadline, so a deadline at boot time zero becomes 1.
        self.shared_state
            .set(self.at + word::DEADLINE, deadline.map_or(0, |deadline| deadline.0.max(1)));
    }

    pub(in crate::guard) fn tag<'b>(&self, into: &'b mut [u8; TAG_MAX]) -> &'b [u8] {
        let length = to_usize(self.shared_state.get(self.at + word::LENGTHS) & 0xffff);
        self.shared_state.read_bytes(self.at + word::TAG, length.min(TAG_MAX), into)
    }

    pub(in crate::guard) fn group<'b>(&self, into: &'b mut [u8; GROUP_MAX]) -> &'b [u8] {
        let length = to_usize((self.shared_state.get(self.at + word::LENGTHS) >> 16) & 0xffff);
        self.shared_state.read_bytes(self.at + word::GROUP, length.min(GROUP_MAX), into)
    }

    pub(in crate::guard) fn kind(&self) -> ScopeKind {
        let is_jail = self.shared_state.get(self.at + word::LENGTHS) & JAIL != 0;
        if is_jail { ScopeKind::Jail } else { ScopeKind::Cgroup }
    }

    pub(in crate::guard) fn ids(&self) -> Option<IdRange> {
        let word = self.shared_state.get(self.at + word::IDS);
        let (base, count) = (u32::try_from(word & 0xffff_ffff), u32::try_from(word >> 32));
        Some(IdRange { base: base.ok()?, count: count.ok()? }).filter(|ids| ids.count != 0)
    }

    /// Marks the grain as being killed by the guard. Returns whether this is the first time.
    pub(in crate::guard) fn mark_as_killed(&self) -> bool {
        let first = self.shared_state.get(self.at + word::ENDING) == 0;
        self.shared_state.set(self.at + word::ENDING, 1);
        first
    }

    /// Releases the slot. The keeper calls this when no process of the grain is left.
    pub(crate) fn release(&self) {
        self.shared_state.set(self.at + word::STATE, FREE);
    }

    /// Releases the slot on behalf of this holder. Has no effect if another keeper has taken the slot meanwhile.
    pub(in crate::guard) fn release_for(&self, holder: Holder) {
        let (Holder::Entering(pid) | Holder::Keeper(Process { pid, .. })) = holder else { return };
        let ready = if matches!(holder, Holder::Keeper(_)) { READY } else { 0 };
        let state = u64::from(pid.unsigned_abs()) << 8 | ready;
        if let Some(word) = self.shared_state.word(self.at + word::STATE) {
            let _ = word.compare_exchange(state, FREE, Ordering::SeqCst, Ordering::SeqCst);
        }
    }
}

impl SharedState {
    /// Returns all slots in order.
    pub(in crate::guard) fn slots(&self) -> impl Iterator<Item = GuardSlot<'_>> {
        (0..SLOTS)
            .map(|index| GuardSlot { shared_state: self, at: HEAD_WORDS + index * SLOT_WORDS })
    }

    /// Returns whether a grain may be running: a live keeper has a slot, or is taking one.
    pub(in crate::guard) fn has_live_keeper(&self) -> bool {
        self.slots().any(|slot| match slot.holder() {
            Holder::Free => false,
            Holder::Entering(_) => true,
            Holder::Keeper(keeper) => keeper.is_alive(),
        })
    }

    /// Takes a free slot for a grain. The keeper calls this before anything of the grain starts.
    ///
    /// # Errors
    /// If there is no free slot, or if a name is too long.
    pub(crate) fn claim(&self, entry: &SlotContents<'_>) -> io::Result<GuardSlot<'_>> {
        let group = entry.scope.map_or("", |scope| scope.name).as_bytes();
        let tag = entry.tag.as_bytes();
        if tag.len() > TAG_MAX || group.len() > GROUP_MAX {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let claimed = u64::from(entry.keeper.pid.unsigned_abs()) << 8;
        let slot = self.slots().find(|slot| {
            self.word(slot.at).is_some_and(|state| {
                let taken =
                    state.compare_exchange(FREE, claimed, Ordering::SeqCst, Ordering::SeqCst);
                taken.is_ok()
            })
        });
        let slot = slot.ok_or_else(|| {
            let full = format!("the limit of {SLOTS} running grains on this node is reached");
            io::Error::new(io::ErrorKind::StorageFull, full)
        })?;
        self.set(slot.at + word::STARTED, entry.keeper.started);
        slot.set_deadline(entry.deadline);
        let ids = entry.scope.and_then(|scope| scope.ids);
        let ids = ids.map_or(0, |ids| u64::from(ids.base) | (u64::from(ids.count) << 32));
        self.set(slot.at + word::IDS, ids);
        self.set(slot.at + word::ENDING, 0);
        let kind = entry.scope.filter(|scope| scope.kind == ScopeKind::Jail).map_or(0, |_| JAIL);
        self.set(slot.at + word::LENGTHS, tag.len() as u64 | ((group.len() as u64) << 16) | kind);
        self.write_bytes(slot.at + word::TAG, tag);
        self.write_bytes(slot.at + word::GROUP, group);
        self.set(slot.at + word::STATE, claimed | READY);
        Ok(slot)
    }
}
