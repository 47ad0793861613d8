//! Finds the pool of a node that has the data of a grain, or would get it.
//!
//! **Invariant:** the leader and the node use the same rule. The pool that has the data wins over the preferred one.

use scrap_schema::id::{GrainId, Name};
use scrap_schema::node::{VolumePool, VolumePools};

/// Returns that pool, or `None` for the main one. `preferred` is `None` if the node has data of the grain already,
/// because data never changes its pool.
pub(crate) fn volume_pool<'a>(
    pools: &'a VolumePools,
    grain: Option<GrainId>,
    preferred: Option<&Name>,
) -> Option<(&'a Name, &'a VolumePool)> {
    let present = pools.iter().find(|(_, it)| grain.is_some_and(|id| it.volumes.contains(&id)));
    present.or_else(|| pools.get_key_value(preferred?))
}

/// Names a pool in a sentence. `None` is the main pool.
pub(crate) fn describe(pool: Option<&Name>) -> String {
    pool.map_or_else(|| "the storage".to_owned(), |name| format!("pool {name}"))
}
