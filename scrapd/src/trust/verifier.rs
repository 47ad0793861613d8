//! Verifies the certificates of other nodes with the standard verifiers of the TLS library, but also accepts
//! certificates that are not valid yet.
//!
//! A machine without a clock battery starts with the time at which it was shut down. If it was off for days, the
//! certificates that other nodes have renewed since are not valid yet by its clock. The start of the validity protects
//! against nothing here, because only an authority of the cluster can sign a certificate. Signature, issuer, names and
//! expiry are checked as always.

use std::sync::{Arc, Once};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use scrap_schema::unit::Span;

/// Accepts what the standard verifier accepts, and certificates that are not valid yet.
#[derive(Debug)]
pub(super) struct NodeVerifier<V: ?Sized>(pub(super) Arc<V>);

/// Calls `verify` with the present time. If the certificate is not valid yet, calls it with the start of its validity.
fn verify_at<T>(now: UnixTime, verify: impl Fn(UnixTime) -> Result<T, Error>) -> Result<T, Error> {
    match verify(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before, ..
        })) => {
            let verified = verify(not_before)?;
            warn_about_clock(now, not_before);
            Ok(verified)
        }
        result => result,
    }
}

/// Logs once that a clock is wrong. It can be that of this machine, or that of the node which signed the certificate.
fn warn_about_clock(now: UnixTime, not_before: UnixTime) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        let behind = Span::from_secs(not_before.as_secs().saturating_sub(now.as_secs())).rounded();
        tracing::warn!(
            behind,
            "accepted a certificate of another node that is not valid yet: the clock of this machine is behind by more than this time, or the clock of the node that signed the certificate was ahead; compare the clocks with `date -u`"
        );
    });
}

/// Implements the methods for signatures, which the verifiers for servers and clients both have.
macro_rules! verify_signatures_as_standard {
    ($($method:ident),+) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.$method(message, certificate, signature)
        })+

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_verify_schemes()
        }
    };
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for NodeVerifier<V> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_at(now, |at| {
            self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at)
        })
    }

    verify_signatures_as_standard!(verify_tls12_signature, verify_tls13_signature);
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for NodeVerifier<V> {
    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_at(now, |at| self.0.verify_client_cert(end_entity, intermediates, at))
    }

    verify_signatures_as_standard!(verify_tls12_signature, verify_tls13_signature);
}
