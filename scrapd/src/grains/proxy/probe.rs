//! Requests a name through the proxy, as a client does.
//!
//! **Never:** trust the answer. The connection accepts every certificate, because the check only describes it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use scrap_decide::state::routes::PROXY_PORTS;
use scrap_schema::route::RouteCertificate;
use scrap_schema::spec::HostName;
use scrap_schema::time::Timestamp;
use scrap_wire::crypto_provider;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const TIME_LIMIT: Duration = Duration::from_secs(10);
const ISSUER_MAX: usize = 64;

/// A name to check.
#[derive(Debug)]
pub(super) struct Request {
    /// The address of the proxy.
    pub(super) address: IpAddr,
    pub(super) host: HostName,
    pub(super) tls: bool,
    /// Whether to send a request after the handshake.
    pub(super) is_http: bool,
}

/// What a check has found.
#[derive(Debug)]
pub(super) struct Answer {
    /// After a handshake: the certificate, unless it is for other names.
    pub(super) certificate: Option<Option<RouteCertificate>>,
    /// The HTTP status if a request was sent, or the error.
    pub(super) result: Result<Option<u16>, String>,
}

/// Checks a name.
pub(super) async fn send(request: &Request) -> Answer {
    let mut certificate = None;
    let result = match tokio::time::timeout(TIME_LIMIT, exchange(request, &mut certificate)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the time limit of {} s has passed", TIME_LIMIT.as_secs())),
    };
    Answer { certificate, result }
}

async fn exchange(
    Request { address, host, tls, is_http }: &Request,
    certificate: &mut Option<Option<RouteCertificate>>,
) -> io::Result<Option<u16>> {
    let [http, https] = PROXY_PORTS;
    let stream = TcpStream::connect((*address, if *tls { https } else { http })).await?;
    if !tls {
        return get(stream, host).await.map(Some);
    }
    let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    let stream = TlsConnector::from(Arc::new(config)).connect(name.clone(), stream).await?;
    let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    *certificate = Some(presented.and_then(|it| describe(it, &name)));
    if *is_http { get(stream, host).await.map(Some) } else { Ok(None) }
}

/// Returns the status of the response.
async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin, host: &HostName) -> io::Result<u16> {
    let request = format!(
        "GET / HTTP/1.1\r\nHost: {host}\r\nUser-Agent: scrapd\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut start = *b"HTTP/1.1 200";
    stream.read_exact(&mut start).await?;
    let status = str::from_utf8(&start).ok().and_then(|text| text.split_once(' ')?.1.parse().ok());
    status.ok_or_else(|| io::Error::other("the response is not HTTP"))
}

/// Returns `None` unless the certificate is for this name.
fn describe(der: &CertificateDer<'_>, name: &ServerName<'_>) -> Option<RouteCertificate> {
    rustls::client::verify_server_name(&ParsedCertificate::try_from(der).ok()?, name).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    let issuer = parsed.issuer();
    let issuer = issuer.iter_organization().chain(issuer.iter_common_name()).next();
    let issuer = issuer.and_then(|it| it.as_str().ok()).unwrap_or_default().chars();
    let [begins, expires] = [parsed.validity().not_before, parsed.validity().not_after]
        .map(|it| Timestamp(it.timestamp().saturating_mul(1000)));
    Some(RouteCertificate {
        expires,
        validity: Some(expires.since(begins)),
        issuer: issuer.filter(|it| !it.is_control()).take(ISSUER_MAX).collect(),
    })
}

#[derive(Debug)]
struct AnyCertificate;

macro_rules! accept_signatures {
    ($($method:ident),+) => {$(
        fn $method(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Ok(HandshakeSignatureValid::assertion())
        }
    )+};
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    accept_signatures!(verify_tls12_signature, verify_tls13_signature);

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
