//! Tests real clusters of real processes, as operators and clients see them when machines, daemons and disks fail. No
//! test measures speed, so the time limits are generous.

mod addresses;
mod arm;
mod availability;
mod backups;
mod battery;
mod connection_flood;
mod demo;
mod encryption;
mod fail_over;
mod files;
mod forecast;
mod grafana;
mod harness;
mod idle;
mod leader;
mod lease;
mod lifecycle;
mod logs;
mod many;
mod members;
mod migrate;
mod notify;
mod overload;
mod power;
mod recover;
mod registries;
mod restarts;
mod secrets;
mod shutdown;
mod snapshots;
mod soak;
mod starts;
mod systemd;
mod two_nodes;
