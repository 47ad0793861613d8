//! The host backends of one node. Each job is a package in a folder beside this one. This package gives them one name,
//! and contains the test suites that need real ZFS, LXC and networks.
//!
//! **Invariant:** only these packages start programs for grains.
//!
//! **Never:** make decisions, or read policies or the state of the cluster.

pub use scrap_host_app as app;
pub use scrap_host_backup as backup;
pub use scrap_host_image as image;
pub use scrap_host_net as net;
pub use scrap_host_os as os;
pub use scrap_host_runtime as runtime;
pub use scrap_host_storage as storage;
