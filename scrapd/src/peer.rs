//! Communication between nodes: lease renewals, queries about copies, and streams. Contains the client and the
//! messages. [`peer_routes`](crate::peer_routes) answers the calls.
//!
//! HTTP/1.1 over TLS, with the certificates of both nodes. Each stream has its own connection; streams are never
//! multiplexed. Statements of a call about its sender count only if the sender's certificate confirms them.

pub mod client;
pub mod messages;
pub(crate) mod relocation;
