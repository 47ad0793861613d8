//! Communication between nodes: lease renewals, queries about copies, streams, secrets, logs and certificates, and the
//! reason why a node is not ready. `peer::client` sends the calls, and `peer::messages` contains their bodies.
//! [`peer_api`](crate::peer_api) answers them. `peer::relocation` moves a connection off the thread of the
//! consensus, unless it is for the consensus or a lease.
//!
//! HTTP/1.1 over TLS, with the certificates of both nodes. Each stream has its own connection; streams are never
//! multiplexed. `peer::pacer` keeps them from filling the queue of a slow link.
//!
//! **Invariant:** the certificate of a node identifies it.
//!
//! **Never:** trust what a call states about its sender, unless the certificate confirms it.

pub mod certificates;
pub mod client;
mod link;
pub mod messages;
pub mod pacer;
mod recovery_slot;
pub(crate) mod relocation;
pub mod secrets;
pub mod traffic;
pub mod tunnel_keys;
