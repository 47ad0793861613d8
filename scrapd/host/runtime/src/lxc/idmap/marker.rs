//! The file beside a tree that states which ids its files have. Every copy of the data contains it, whenever the copy
//! was made. So it can name another grain, or describe a change of owners that was in progress.

use std::path::Path;

use scrap_host_os::ids::{IDS_FILE, IdRange};
use scrap_schema::id::GrainId;
use serde::{Deserialize, Serialize};

use super::{IdmapResult, TEMPLATE_IDS, io_at, read, write_as_json};

/// The ids of the files in a tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The range to which the last complete change has mapped all files.
    #[serde(flatten)]
    pub(super) ids: IdRange,
    /// The grain for which the files were changed. `None` for a template, and in files of the first version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) grain: Option<GrainId>,
    /// The ranges of changes that are not complete. Some files can have ids of these ranges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unfinished: Vec<IdRange>,
}

impl Marker {
    /// Returns the marker for files with the ids of a template.
    pub(super) fn of_template() -> Self {
        Self { ids: TEMPLATE_IDS, grain: None, unfinished: Vec::new() }
    }

    /// Returns `None` if the files have the ids of a template.
    pub(super) fn read(data: &Path) -> IdmapResult<Option<Self>> {
        let path = data.join(IDS_FILE);
        let Some(text) = read(&path)? else { return Ok(None) };
        serde_json::from_slice(&text).map(Some).map_err(io_at(&path))
    }

    pub(super) fn write(&self, data: &Path) -> IdmapResult<()> {
        write_as_json(&data.join(IDS_FILE), self)
    }

    /// Returns whether all files have these ids, and were changed for this grain.
    pub(super) fn is_complete(&self, grain: GrainId, ids: IdRange) -> bool {
        self.ids == ids && self.unfinished.is_empty() && self.grain.is_none_or(|of| of == grain)
    }

    /// Returns whether all files have the ids that a mount maps to those of any grain.
    pub(super) fn is_shared(&self) -> bool {
        self.ids.base == IdRange::SHARED.base && self.unfinished.is_empty()
    }

    /// Returns all ranges of which the files can have ids.
    pub(super) fn ranges(&self) -> impl Iterator<Item = IdRange> {
        [self.ids].into_iter().chain(self.unfinished.iter().copied())
    }

    /// Returns whether an id of these files can also be another one of `ids`. Then the owner of a file does not show
    /// whether the file is done.
    pub(super) fn is_ambiguous(&self, ids: IdRange) -> bool {
        self.ranges().any(|range| range.base != ids.base && range.overlaps(ids))
    }
}
