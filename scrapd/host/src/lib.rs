//! Host backends: storage, runtimes, network and fencing of one node.
//!
//! [`datasets::Datasets`] stores the data of grains and [`runtime::Runtime`] runs their programs. Each trait has real
//! backends and an in-memory implementation, and one contract test suite runs against all of them.
//!
//! **Invariant:** only this package starts programs for grains.
//!
//! **Never:** make decisions, or read policies or the state of the cluster.

pub mod allocator;
pub mod any;
pub mod archive;
pub mod backup;
#[cfg_attr(target_os = "freebsd", allow(dead_code, reason = "only containers use most of it"))]
mod cgroups;
pub mod clock;
pub mod datasets;
pub mod dir;
mod etc_files;
pub mod fence;
pub mod file_copy;
pub mod file_tree;
pub mod guard;
pub mod jail;
mod jail_kernel;
pub mod keeper;
mod keepers;
pub mod log;
#[cfg(target_os = "linux")]
pub mod lxc;
pub mod machine;
pub mod mem;
pub mod net;
pub mod os;
pub mod priority;
pub mod process;
mod processes;
mod run;
pub mod runtime;
pub mod secrets;
pub mod shutdown;
pub mod template;
mod terminal;
mod tmpfs;
pub mod users;
pub mod wake;
pub mod zfs;
