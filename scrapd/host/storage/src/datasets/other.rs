//! Datasets in the storage that are not one of a grain, an orphan or a template.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::GrainId;
use scrap_schema::node::ChildDatasets;

/// What the storage contains besides the datasets that [`Datasets::list`](super::Datasets::list) returns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtherDatasets {
    /// Datasets that administrators have created below those of a grain and its orphans. They are never copied and
    /// never destroyed.
    pub children: BTreeMap<GrainId, ChildDatasets>,
    /// Grains with an incomplete first copy, whose stream is in progress or was interrupted.
    pub incomplete: BTreeSet<GrainId>,
}
