//! Marks a copy whose first stream is being received.

use scrap_schema::id::GrainId;

use super::handle::Handle;

/// Reports that this node receives the first copy of a grain, until this is dropped. Without this report, the leader
/// could stop a migrating grain before this node has reported that the copy is not prepared.
pub(crate) struct ExpectedCopy {
    agent: Handle,
    grain: GrainId,
}

impl ExpectedCopy {
    /// Returns `None` if this node has data of the grain already, or does not prepare copies.
    pub(crate) fn announce(agent: &Handle, grain: GrainId) -> Option<Self> {
        let is_first = agent.with(|state| {
            let has_data = state.facts.data.contains_key(&grain);
            let copies = state.prepared_copies.as_mut().filter(|_| !has_data);
            copies.is_some_and(|copies| copies.expected.insert(grain))
        });
        if !is_first {
            return None;
        }
        agent.wake();
        Some(Self { agent: agent.clone(), grain })
    }
}

impl Drop for ExpectedCopy {
    fn drop(&mut self) {
        self.agent.with(|state| {
            if let Some(copies) = &mut state.prepared_copies {
                copies.expected.remove(&self.grain);
            }
        });
    }
}
