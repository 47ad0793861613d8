//! Stores the data of grains, with their snapshots and streams. [`datasets::Datasets`] is the interface, which `zfs`,
//! `dir` and `mem` implement. `file_tree` reads single files.
//!
//! **Invariant:** one contract test suite runs against all backends.

pub mod any;
pub mod datasets;
pub mod dir;
pub mod file_tree;
pub mod mem;
pub mod zfs;
