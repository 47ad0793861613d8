//! Verifies JSON Web Tokens of the identity provider: ID tokens and signed user information.

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::{Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation};
use serde_json::{Map, Value};
use thiserror::Error;

use super::signature;

/// Reason for rejecting a token.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum TokenError {
    /// It uses an algorithm that the provider does not list.
    #[error("it is signed with {0:?}, which the provider does not list in its metadata")]
    Algorithm(Algorithm),
    /// It is signed with the client secret, but this node has none.
    #[error("it is signed with the client secret, but `secret` is not configured")]
    NoSecret,
    /// No published key can have signed it.
    #[error("the provider does not publish the key that signed it")]
    NoKey,
    /// The signature is wrong.
    #[error("its signature is invalid")]
    Signature,
    /// It has expired.
    #[error("it has expired; compare the clocks of this node and of the provider")]
    Expired,
    /// It comes from another issuer.
    #[error("it names another issuer")]
    Issuer,
    /// It is for another client.
    #[error("it is for another client")]
    Audience,
    /// It is invalid for another reason.
    #[error("{0}")]
    Invalid(String),
}

impl From<Error> for TokenError {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidSignature => Self::Signature,
            ErrorKind::ExpiredSignature => Self::Expired,
            ErrorKind::InvalidIssuer => Self::Issuer,
            ErrorKind::InvalidAudience => Self::Audience,
            _ => Self::Invalid(error.to_string()),
        }
    }
}

/// Verifies the tokens of one provider for one client.
pub(super) struct TokenVerifier {
    /// Issuer: the address of the provider.
    pub(super) issuer: String,
    /// Client ID of this cluster.
    pub(super) client: String,
    /// Client secret of this cluster.
    pub(super) secret: Option<String>,
    /// Algorithms that the provider uses.
    pub(super) algorithms: Vec<Algorithm>,
    /// Public keys of the provider.
    pub(super) keys: Vec<Jwk>,
}

impl TokenVerifier {
    /// Verifies a token that must contain the `required` claims. Returns all claims.
    ///
    /// A token can name other audiences in addition to this cluster. This is safe, because the cluster receives it
    /// directly from the provider.
    pub(super) fn claims(
        &self,
        token: &str,
        required: &[&str],
    ) -> Result<Map<String, Value>, TokenError> {
        // Fails if it is already installed.
        let _ = signature::PROVIDER.install_default();
        let header = jsonwebtoken::decode_header(token)?;
        let kind = header.typ.as_deref().unwrap_or("jwt").to_ascii_lowercase();
        let is_jwt = ["jwt", "jose"].contains(&kind.trim_start_matches("application/"));
        if !is_jwt || header.cty.is_some() {
            let why = format!("its header names the type `{kind}`");
            return Err(TokenError::Invalid(why));
        }
        if !self.algorithms.contains(&header.alg) {
            return Err(TokenError::Algorithm(header.alg));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[&self.client]);
        validation.set_required_spec_claims(required);
        let mut failure = TokenError::NoKey;
        for key in self.possible_keys(&header)? {
            match jsonwebtoken::decode(token, &key, &validation) {
                Ok(verified) => return Ok(verified.claims),
                Err(error) => match TokenError::from(error) {
                    TokenError::Signature => failure = TokenError::Signature,
                    other => return Err(other),
                },
            }
        }
        Err(failure)
    }

    /// Returns the keys that can have signed a token with this header.
    fn possible_keys(&self, header: &Header) -> Result<Vec<DecodingKey>, TokenError> {
        if header.alg.family() == AlgorithmFamily::Hmac {
            let secret = self.secret.as_ref().ok_or(TokenError::NoSecret)?;
            return Ok(vec![DecodingKey::from_secret(secret.as_bytes())?]);
        }
        let keys = self.keys.iter().filter(|key| {
            let for_signatures =
                matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature));
            let for_algorithm =
                key.common.key_algorithm.is_none_or(|it| it == KeyAlgorithm::from(header.alg));
            let is_named = header.kid.is_none() || key.common.key_id == header.kid;
            for_signatures && for_algorithm && is_named
        });
        let keys = keys.filter_map(|key| DecodingKey::from_jwk(key).ok());
        Ok(keys.filter(|key| key.family() == header.alg.family()).collect())
    }
}

#[cfg(test)]
mod tests;
