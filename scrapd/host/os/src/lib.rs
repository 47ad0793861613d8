//! The operating system of a node: clocks, processes, cgroups, jails of the kernel, priorities and power. The other
//! host packages build on it.
//!
//! **Invariant:** `sys` has one interface for Linux and FreeBSD, and only `clock` reads the clocks.

pub mod allocator;
#[cfg_attr(target_os = "freebsd", allow(dead_code, reason = "only containers use most of it"))]
pub mod cgroups;
pub mod checks;
pub mod clevis;
pub mod clock;
pub mod devices;
pub mod disks;
pub mod fence;
pub mod files;
mod forward;
pub mod ids;
pub mod jail_kernel;
pub mod lan;
pub mod machine;
pub mod priority;
pub mod processes;
pub mod run;
pub mod shutdown;
pub mod sync;
pub mod sys;
pub mod terminal;
pub mod tmpfs;
pub mod users;
pub mod wake;
