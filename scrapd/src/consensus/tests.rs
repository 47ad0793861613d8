//! Tests of the consensus: `openraft`'s own suite for storage, clusters over real HTTP, restarts, kills, and full
//! disks.

mod claims;
mod cluster;
mod crash;
mod golden;
mod lab;
mod network;
mod raw;
mod recover;
mod restart;
mod search;
mod suite;
