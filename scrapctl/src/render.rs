//! Formats responses and errors as text for the user. Never sends requests, reads a clock or writes output.
//!
//! Text from the cluster is not trusted: [`text::clean`] escapes it before it is printed.

pub(crate) mod audit;
pub(crate) mod availability;
pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod devices;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod failure;
pub(crate) mod forecast;
pub(crate) mod grain_details;
pub(crate) mod grains;
pub(crate) mod grid;
pub(crate) mod log_times;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod operations;
pub(crate) mod orphans;
pub(crate) mod place;
pub(crate) mod plan;
pub(crate) mod policies;
pub(crate) mod quorum;
pub(crate) mod routes;
pub(crate) mod secrets;
pub(crate) mod services;
pub(crate) mod snapshots;
pub(crate) mod status;
mod sync;
pub(crate) mod targets;
pub(crate) mod templates;
pub(crate) mod text;
pub(crate) mod tokens;
pub(crate) mod top;
pub(crate) mod volumes;

#[cfg(test)]
mod tests;
