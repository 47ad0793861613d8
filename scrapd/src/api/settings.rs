//! Handlers for the objects that configure the cluster and its grains.

pub(super) mod kinds;
pub(super) mod networks;
pub(super) mod notifiers;
pub(super) mod policies;
pub(super) mod routes;
pub(super) mod secrets;
pub(super) mod tunnels;
