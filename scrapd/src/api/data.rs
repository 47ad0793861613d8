//! Handlers for the earlier states of grains.

pub(super) mod backups;
pub(super) mod orphans;
pub(super) mod snapshots;
