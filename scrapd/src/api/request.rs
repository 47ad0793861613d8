//! What every handler works with: the input of a request, the daemon and its state, the commit of a change, and errors.

pub(super) mod changes;
pub(super) mod daemon;
pub(super) mod error;
pub(super) mod forecast_cache;
pub(super) mod input;
pub(super) mod state;
