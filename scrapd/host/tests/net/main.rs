//! Tests the network of grains on real interfaces. Network namespaces represent the LAN, the nodes and the grains.
//! Needs root.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(target_os = "linux")]
mod allow_rules;
#[cfg(target_os = "linux")]
mod drops;
#[cfg(target_os = "linux")]
mod frames;
#[cfg(target_os = "freebsd")]
mod freebsd;
#[cfg(target_os = "linux")]
mod held;
#[cfg(target_os = "linux")]
mod isolation;
#[cfg(target_os = "linux")]
mod lab;
#[cfg(target_os = "linux")]
mod lifecycle;
#[cfg(target_os = "linux")]
mod link_options;
#[cfg(target_os = "linux")]
mod lxc;
#[cfg(target_os = "linux")]
mod moves;
#[cfg(target_os = "linux")]
mod other_programs;
#[cfg(target_os = "linux")]
mod probe;
#[cfg(target_os = "linux")]
mod second_network;
