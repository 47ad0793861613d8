//! Test helpers of the in-memory pool: change and read files as a running grain would, and read snapshots and views.

use std::path::Path;
use std::sync::Arc;

use scrap_schema::id::{GrainId, TemplateId};
use scrap_schema::node::ChildDatasets;

use super::stored::{MemTree, size};
use super::{MemDatasets, lock};
use crate::datasets::{Cause, DatasetId, DatasetRole, Result};

impl MemDatasets {
    /// For tests: sets the datasets that an administrator has created below that of a grain. `None`: there are none.
    pub fn set_children(&self, grain: GrainId, children: Option<ChildDatasets>) {
        let all = &mut lock(&self.state).children;
        match children {
            Some(children) => all.insert(grain, children),
            None => all.remove(&grain),
        };
    }

    /// For tests: writes a file into the head, as the running grain would.
    ///
    /// # Errors
    /// Returns an error if the dataset does not exist, if this node does not own it, or if the file would exceed its
    /// quota.
    pub fn write(&self, grain: GrainId, path: &str, contents: impl Into<Vec<u8>>) -> Result<()> {
        self.with_head(grain, "write into", |head| {
            head.insert(path.to_owned(), Arc::new(contents.into()));
        })
    }

    /// For tests: removes a file from the head.
    ///
    /// # Errors
    /// Returns an error if the dataset does not exist, or if this node does not own it.
    pub fn remove(&self, grain: GrainId, path: &str) -> Result<()> {
        self.with_head(grain, "remove from", |head| {
            head.remove(path);
        })
    }

    /// For tests: returns a file of the head, or of the newest snapshot if there is no head. `None` if there is no such
    /// file.
    #[must_use]
    pub fn read(&self, grain: GrainId, path: &str) -> Option<Vec<u8>> {
        let state = lock(&self.state);
        let stored = state.stored.get(&DatasetId::Grain(grain))?;
        let tree = stored.head.as_ref().or_else(|| stored.line.last().map(|(_, tree)| tree))?;
        tree.get(path).map(|contents| contents.to_vec())
    }

    /// For tests: writes a file into an unsealed template, as unpacking an archive would.
    ///
    /// # Errors
    /// Returns an error if the template was not begun or is sealed.
    pub fn unpack(
        &self,
        template: TemplateId,
        path: &str,
        contents: impl Into<Vec<u8>>,
    ) -> Result<()> {
        self.with(DatasetId::Template(template), "write into", |state, id| {
            let stored = state.find(id)?;
            let head =
                stored.head.as_mut().ok_or(Cause::WrongRole { is: DatasetRole::Template })?;
            head.insert(path.to_owned(), Arc::new(contents.into()));
            Ok(())
        })
    }

    /// For tests: returns a file of a view.
    #[must_use]
    pub fn read_view(&self, view: &Path, path: &str) -> Option<Vec<u8>> {
        let state = lock(&self.state);
        let (_, tree) = state.views.get(view)?;
        tree.get(path).map(|contents| contents.to_vec())
    }

    fn with_head(
        &self,
        grain: GrainId,
        work: &'static str,
        change: impl FnOnce(&mut MemTree),
    ) -> Result<()> {
        self.with(DatasetId::Grain(grain), work, |state, id| {
            let stored = state.find(id)?;
            let (is, quota) = (stored.role, stored.options.quota);
            let head = stored.head.as_mut().ok_or(Cause::WrongRole { is })?;
            let mut changed = head.clone();
            change(&mut changed);
            if quota.0 > 0 && size(&changed) > quota.0.max(size(head)) {
                return Err(Cause::NoSpace);
            }
            *head = changed;
            Ok(())
        })
    }
}
