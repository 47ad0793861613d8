//! Handlers that describe what has happened, and what would happen.

pub(super) mod availability;
pub(super) mod events;
pub(super) mod forecast;
pub(crate) mod metrics;
pub(super) mod usage;
