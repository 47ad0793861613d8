//! HTTP clients for connections to nodes and other servers. They connect to nodes with TLS 1.3, and identify them by
//! the names in their certificates. Only services outside the cluster can use TLS 1.2 (module `external`).
//!
//! The module `name` encodes the address of a node in a host name, for which its certificate is valid
//! (`docs/decisions/0035-node-certificates.md`). The module `connection_string` contains tokens, and the connection
//! string with which a user connects another machine to the cluster.
//!
//! **Invariant:** this package alone selects the cryptography for TLS. Debug output contains no secrets.
//!
//! **Never:** define requests or permissions.
#![forbid(unsafe_code)]

pub mod catalogue;
mod connection_string;
pub mod dashboard;
mod external;
mod name;

use std::sync::Arc;

use reqwest::ClientBuilder;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore, version};

pub use connection_string::{ConnectionString, InvalidConnectionString, Token, client_for_server};
pub use external::external_client;
pub use name::{certificate_names, node_url};

/// Returns the cryptography provider for all TLS connections of SCRAP.
#[must_use]
#[expect(
    deprecated,
    reason = "docs/decisions/0035: traffic of today has no value when quantum computers can decrypt it"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    let ring = rustls::crypto::ring::default_provider();
    // A client sends a key for the first group at once. The library would begin with P-384, which costs a small machine
    // more than the rest of the connection.
    Arc::new(CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..ring })
}

/// Creates an HTTP client for nodes. `config` verifies their certificates. The URLs begin with [`node_url`]. The client
/// uses no proxy: nodes are close to each other, and a proxy from the environment would send their traffic through
/// another machine.
pub fn client(config: ClientConfig) -> ClientBuilder {
    let client = reqwest::Client::builder().tls_backend_preconfigured(config);
    client
        .https_only(true)
        .tls_info(true)
        .dns_resolver(name::EncodedAddressResolver)
        .no_proxy()
        .http1_only()
}

/// Creates an HTTP client for grains and other servers that are not nodes. It trusts no CA, so it cannot use `https`.
pub fn plain_client() -> ClientBuilder {
    let client = reqwest::Client::builder().no_proxy();
    match tls_config(RootCertStore::empty()) {
        Ok(config) => client.tls_backend_preconfigured(config),
        // The provider supports TLS 1.3. If it ever does not, building the client returns the error.
        Err(_) => client,
    }
}

/// Error: there is no CA to trust, or TLS cannot be set up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsSetupError(&'static str);

/// Creates an HTTP client for the nodes of another cluster, which has these CA certificates (PEM).
///
/// # Errors
/// Returns an error if the text contains no certificate.
pub fn other_cluster_client(authorities: &[u8]) -> Result<ClientBuilder, TlsSetupError> {
    let roots = roots(certificates(Some(authorities)), Some(authorities))?;
    tls_config(roots).map(client).map_err(|_| TlsSetupError("TLS 1.3 cannot be set up"))
}

/// Returns the certificates in `authorities` (PEM), or those that this machine trusts.
fn certificates(authorities: Option<&[u8]>) -> Vec<CertificateDer<'static>> {
    match authorities {
        Some(pem) => CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect(),
        None => rustls_native_certs::load_native_certs().certs,
    }
}

fn roots(
    found: Vec<CertificateDer<'_>>,
    authorities: Option<&[u8]>,
) -> Result<RootCertStore, TlsSetupError> {
    let mut roots = RootCertStore::empty();
    let (known, _) = roots.add_parsable_certificates(found);
    if known == 0 {
        return Err(TlsSetupError(match authorities {
            Some(_) => "the file contains no valid certificate",
            None => {
                "this machine has no trusted CA certificates: install the package `ca-certificates`"
            }
        }));
    }
    Ok(roots)
}

fn tls_config(roots: RootCertStore) -> Result<ClientConfig, rustls::Error> {
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&version::TLS13])?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}
