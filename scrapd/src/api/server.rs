//! Carries requests to the handlers: connections, limits, the log of requests, and forwarding to other nodes.

pub(super) mod connection_limit;
pub(super) mod keyed_semaphore;
pub(super) mod leader_routing;
pub(crate) mod limits;
pub(super) mod linger;
pub(super) mod owner_proxy;
pub(super) mod proxy;
pub(super) mod request_log;
pub(super) mod serve;
pub(super) mod stream_guard;
