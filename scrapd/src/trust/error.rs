//! The errors of keys, certificates and TLS, with hints for operators.

use thiserror::Error;

use crate::logging::BoxError;

/// An error of keys, certificates or TLS.
#[derive(Debug, Error)]
pub enum TrustError {
    /// A file with keys or certificates is missing, damaged or unreadable.
    #[error("`{path}`: {why}")]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// The error.
        why: String,
    },
    /// A key or certificate cannot be created or parsed, or TLS rejects it.
    #[error("{what}")]
    Certificate {
        /// The operation that failed.
        what: &'static str,
        /// The cause.
        #[source]
        source: BoxError,
    },
    /// The HTTP client cannot be created.
    #[error("cannot create an HTTP client")]
    Client(#[source] reqwest::Error),
    /// A request for a certificate is invalid.
    #[error("cannot use a key or certificate: {0}")]
    Request(String),
    /// No source has provided the disk key.
    #[error("this node is locked: {0}")]
    Locked(String),
    /// `scrapd encrypt --new-key` was interrupted.
    #[error("the replacement of the disk key of this node is incomplete")]
    Replacing,
    /// A key was copied from another encrypted node.
    #[error("`{0}` is encrypted with the disk key of another node")]
    OtherDiskKey(std::path::PathBuf),
    /// A source does not accept the disk key.
    #[error("cannot protect the disk key with `{name}`: {why}")]
    KeySource {
        /// The source.
        name: String,
        /// The error of Clevis.
        why: String,
    },
}

impl TrustError {
    /// Returns what the operator can do, if anything.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::File { .. } => Some(
                "restore the file from a backup, or join again with `scrapd join --again INVITATION`, which keeps the data of grains",
            ),
            Self::Locked(_) | Self::OtherDiskKey(_) => Some("run `scrapd unlock` on this node"),
            Self::Replacing => {
                Some("run `service scrapd stop`, and repeat `scrapd encrypt --new-key SOURCE`")
            }
            Self::KeySource { .. } => Some(
                "install `clevis` and `curl`, and for a TPM also `clevis-tpm2`. A Tang server must answer `curl URL/adv`, and a TPM must exist as /dev/tpmrm0",
            ),
            Self::Certificate { .. } | Self::Client(_) | Self::Request(_) => None,
        }
    }
}
