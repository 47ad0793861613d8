//! Errors of a login through an identity provider.

use thiserror::Error;

/// Why a user could not be identified.
#[derive(Debug, Error)]
pub enum LoginError {
    /// The provider cannot be reached, or its response is invalid. Contains the cause.
    #[error("the identity provider sent no valid answer: {0}")]
    Silent(String),
    /// The login configuration of this cluster is invalid, or does not match the one of the provider. Contains the
    /// reason.
    #[error("the login configuration does not work with the identity provider: {0}")]
    Wrong(String),
    /// The provider rejected the login. Contains its reason.
    #[error("the identity provider rejected the login: {0}")]
    Refused(String),
    /// The request of the client is invalid. Contains the reason.
    #[error("{0}")]
    Strange(&'static str),
}
