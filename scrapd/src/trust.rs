//! Authenticates nodes: the cluster's certificate authority (CA), the keys and certificates of this node, and TLS 1.3
//! with both (`docs/decisions/0035-node-certificates.md`).
//!
//! Trusts only the cluster's own root certificates. Identifies callers; other modules decide what a caller may do.
//!
//! **Invariant:** a node is identified by its certificate. A certificate that is not valid yet is accepted, because the
//! clock of this machine can be slow.
//!
//! **Never:** send a private key to another machine, except the CA key to nodes that must be able to sign. No key is in
//! the log. A node with a disk key writes no key to its disk in plain text.

mod authority;
mod browser_certificate;
mod caller;
mod disk_key;
mod error;
mod files;
mod key_slots;
mod locked;
mod name;
mod recovery;
mod seal;
mod tls;
mod tunnel;
mod verifier;

pub use authority::{Authority, CertificateSigningRequest, CertificateSubject, ip_addresses};
pub use browser_certificate::BrowserCertificate;
pub use caller::Caller;
pub use disk_key::DiskKey;
pub use error::TrustError;
pub(crate) use files::{AUTHORITY_KEY, FORMER};
pub use files::{Files, NodeKey, is_trust_file};
pub use key_slots::{KeySlots, KeySource, is_disk_key_file};
pub(crate) use locked::{LOCKED_ALERT, is_locked_alert, tls_error};
pub use recovery::RecoveryKey;
pub use seal::SecretCipher;
pub use tls::{ClusterTlsAcceptor, Trust, certified_generation, certified_node, feed, since_1970};
pub use tunnel::TunnelKey;

#[cfg(test)]
mod tests;
