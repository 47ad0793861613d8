//! The client for services outside the cluster, such as registries, identity providers and webhooks. It accepts TLS
//! 1.2, and a self-signed certificate that the machine trusts.
//!
//! **Never:** use this client for a node.

use std::sync::Arc;

use reqwest::ClientBuilder;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme, version,
};

use crate::{TlsSetupError, certificates, crypto_provider, roots};

/// Creates an HTTP client for services outside the cluster. It trusts the CAs that this machine trusts, or only these
/// ones (PEM).
///
/// # Errors
/// Returns an error if there is no CA to trust, or if TLS cannot be set up.
pub fn external_client(authorities: Option<&[u8]>) -> Result<ClientBuilder, TlsSetupError> {
    Ok(reqwest::Client::builder().tls_backend_preconfigured(config(authorities)?))
}

fn config(authorities: Option<&[u8]>) -> Result<ClientConfig, TlsSetupError> {
    const FAILED: TlsSetupError = TlsSetupError("TLS cannot be set up");
    let trusted = certificates(authorities);
    let roots = Arc::new(roots(trusted.clone(), authorities)?);
    let chains = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider());
    let verifier = Verifier { chains: chains.build().map_err(|_| FAILED)?, trusted };
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&version::TLS13, &version::TLS12])
        .map_err(|_| FAILED)?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    Ok(config.with_no_client_auth())
}

/// Verifies like `rustls`, but lets a server present a trusted certificate that is marked as a CA. `openssl req -x509`
/// marks all its certificates in this way.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // `rustls` has no variant for this error. It occurs only after the dates have passed their check.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if format!("{why:?}").contains("CaUsedAsEndEntity")
                    && self.trusted.iter().any(|it| it == certificate) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedKey, IsCa, KeyPair, date_time_ymd};
    use rustls::version::{TLS12, TLS13};
    use rustls::{
        ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion,
    };

    use super::*;

    const NAME: &str = "registry.test";
    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    fn self_signed(name: &str, is_ca: IsCa, until: i32) -> CertifiedKey<KeyPair> {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        (params.is_ca, params.not_after) = (is_ca, date_time_ymd(until, 1, 1));
        let signing_key = KeyPair::generate().unwrap();
        CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key }
    }

    fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }
        Ok(())
    }

    fn handshake(
        client: ClientConfig,
        key: &CertifiedKey<KeyPair>,
        version: &'static SupportedProtocolVersion,
    ) -> Result<(), Error> {
        let private = key.signing_key.serialize_der().try_into().unwrap();
        let server = ServerConfig::builder_with_provider(crypto_provider())
            .with_protocol_versions(&[version])?
            .with_no_client_auth()
            .with_single_cert(vec![key.cert.der().clone()], private)?;
        let mut server = ServerConnection::new(server.into())?.into();
        let mut client = ClientConnection::new(client.into(), NAME.try_into().unwrap())?.into();
        for _ in 0..3 {
            transfer(&mut client, &mut server)?;
            transfer(&mut server, &mut client)?;
        }
        assert!(!client.is_handshaking());
        Ok(())
    }

    fn trusting(key: &CertifiedKey<KeyPair>) -> ClientConfig {
        config(Some(key.cert.pem().as_bytes())).unwrap()
    }

    #[test]
    fn only_the_external_client_accepts_tls_12() {
        let key = self_signed(NAME, IsCa::NoCa, 4000);
        handshake(trusting(&key), &key, &TLS12).unwrap();
        let for_nodes = crate::tls_config(roots(vec![key.cert.der().clone()], None).unwrap());
        let for_nodes = for_nodes.unwrap();
        handshake(for_nodes.clone(), &key, &TLS13).unwrap();
        handshake(for_nodes, &key, &TLS12).unwrap_err();
    }

    #[test]
    fn certificate_of_a_ca_is_accepted_when_it_is_trusted_and_valid_for_the_server() {
        for version in [&TLS12, &TLS13] {
            let key = self_signed(NAME, CA, 4000);
            handshake(trusting(&key), &key, version).unwrap();
            let [foreign, expired, untrusted] = [("other.test", 4000), (NAME, 2001), (NAME, 4000)]
                .map(|(name, until)| self_signed(name, CA, until));
            for (trusted, presented, expected) in [
                (&foreign, &foreign, "NotValidForName"),
                (&expired, &expired, "Expired"),
                (&key, &untrusted, "CaUsedAsEndEntity"),
            ] {
                let error = handshake(trusting(trusted), presented, version).unwrap_err();
                assert!(format!("{error:?}").contains(expected), "{expected}: {error:?}");
            }
        }
    }
}
