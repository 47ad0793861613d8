//! Authenticates nodes: the cluster's certificate authority (CA), the certificate of this node, and TLS 1.3 with both.
//!
//! Trusts only the cluster's own root certificates. Identifies callers; other modules decide what a caller may do.
//! **Invariant:** no private key leaves its machine, except the CA key, which is sent only to nodes that must be able to
//! sign certificates.

mod authority;
mod caller;
mod error;
mod files;
mod name;
mod recovery;
mod seal;
mod tls;
mod verifier;

pub use authority::{Authority, CertificateSigningRequest, CertificateSubject, ip_addresses};
pub use caller::Caller;
pub use error::TrustError;
pub(crate) use files::AUTHORITY_KEY;
pub use files::{Files, NodeKey, is_trust_file};
pub use recovery::RecoveryKey;
pub use seal::SecretCipher;
pub use tls::{ClusterTlsAcceptor, Trust, certified_generation, certified_node, feed, since_1970};

#[cfg(test)]
mod tests;
