//! Tests the HTTP API on a real consensus: one or more nodes in this process, with in-memory backends.
#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod apply;
mod browser;
mod catalogue;
mod clones;
mod contract;
mod document;
mod files;
mod flows;
mod forward;
mod joins;
mod lab;
mod maintenance;
mod metrics;
mod names;
mod notifiers;
mod pacing;
mod passkeys;
mod probes;
mod proxy;
mod refusals;
mod removal;
mod services;
mod snapshots;
mod source;
mod starts;
mod streams;
mod transfers;
mod trust;
