//! Tests what operators read: a session of `scrapctl` with a real cluster, and all errors. The exit status, stdout and
//! stderr of each command are in one file. Values that differ between runs are replaced by their kind in brackets.

mod first_steps;
mod redact;
mod refusals;
mod session;
mod terminal;
mod workloads;
