//! Stores the data of grains, with their snapshots and streams. [`datasets::Datasets`] is the interface, which `zfs`,
//! `dir` and the test double `mem` implement. A witness uses `off`. `file_tree` reads single files.
//!
//! **Invariant:** one contract test suite runs against all backends that store data.

pub mod any;
pub mod datasets;
pub mod dir;
pub mod file_tree;
#[cfg(feature = "testing")]
pub mod mem;
pub mod off;
pub mod zfs;
