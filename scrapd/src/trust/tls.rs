//! TLS 1.3 for clients and servers, with the cluster's own root certificates.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use reqwest::ClientBuilder;
use rustls::client::{ResolvesClientCert, WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{
    AlertDescription, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, SignatureScheme,
    version,
};
use scrap_schema::id::NodeId;
use scrap_schema::time::Timestamp;
use scrap_wire::crypto_provider;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use super::authority::CertificateSigningRequest;
use super::browser_certificate::BrowserCertificate;
use super::caller::Caller;
use super::error::TrustError;
use super::name::Identifier;
use super::verifier::NodeVerifier;

/// Number of idle connections that stay open to each node. A new connection takes longer than most calls, and this node
/// forwards many requests of its clients to the leader.
const IDLE_CONNECTIONS: usize = 32;
/// By default, a node closes a connection that has been idle for 15 s. A request that is sent at this moment is lost.
const IDLE_MAX: Duration = Duration::from_secs(10);

fn tls_error(what: &'static str) -> impl Fn(rustls::Error) -> TrustError {
    move |source| TrustError::Certificate { what, source: source.into() }
}

/// The clock for checking certificates. It is the wall clock, except if that shows a time before the node's own
/// certificate became valid. Then it is the last recorded time: machines without a clock battery start in 1970, and
/// need connections to other nodes before they can get the time. `NodeVerifier` accepts certificates that are newer.
impl TimeProvider for Trust {
    fn current_time(&self) -> Option<UnixTime> {
        let now = since_1970(scrap_host::os::clock::wall());
        let (from, until) = self.validity().unwrap_or_default();
        let now = if now < from { self.last_recorded.clamp(from, until.max(from)) } else { now };
        Some(UnixTime::since_unix_epoch(now))
    }
}

/// Provides the certificate for browsers to clients that ask for its name, and the one of this node to all others.
impl ResolvesServerCert for Trust {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let for_browser = || self.for_browsers.get()?.for_name(hello.server_name()?);
        Some(for_browser().unwrap_or_else(|| self.certified_key.load_full()))
    }
}

/// Provides the present certificate of this node for each handshake.
impl ResolvesClientCert for Trust {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.certified_key.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns a certificate with its key, if they match. Both are PEM.
pub(super) fn parse_certified_key(
    certificate: &str,
    key: &str,
) -> Result<CertifiedKey, TrustError> {
    let fail = tls_error("the certificate of this node cannot be used");
    let other =
        |error: rustls::pki_types::pem::Error| fail(rustls::Error::General(error.to_string()));
    let chain =
        CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<Vec<_>, _>>();
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(other)?;
    let key = crypto_provider().key_provider.load_private_key(key).map_err(&fail)?;
    let certified = CertifiedKey::new(chain.map_err(other)?, key);
    certified.keys_match().map_err(&fail)?;
    Ok(certified)
}

/// Converts a wall clock time to the time since 1970, as used in certificates.
#[must_use]
pub fn since_1970(now: Timestamp) -> Duration {
    Duration::from_millis(u64::try_from(now.0).unwrap_or_default())
}

/// Returns the times at which the validity of a certificate begins and ends, since 1970.
pub(super) fn validity(certificate: &CertifiedKey) -> Option<(Duration, Duration)> {
    let (_, parsed) = parse_x509_certificate(certificate.cert.first()?).ok()?;
    let moment = |seconds: i64| Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    let validity = parsed.validity();
    Some((moment(validity.not_before.timestamp()), moment(validity.not_after.timestamp())))
}

/// Returns the node that a certificate identifies.
fn identifier_of(certificate: &[u8]) -> Option<Identifier> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    parse_identifier(&parsed)
}

/// Parses bytes as a certificate and as a certificate request. For tests with malformed input.
pub fn feed(bytes: &[u8]) {
    for certificate in CertificateDer::pem_slice_iter(bytes).flatten() {
        let _ = identifier_of(&certificate);
    }
    let _ = identifier_of(bytes);
    let _ = std::str::from_utf8(bytes).map(|text| text.parse::<CertificateSigningRequest>());
}

/// Returns the identity in the certificate of the server that has answered.
fn server_identifier(answer: &reqwest::Response) -> Option<Identifier> {
    let shown = answer.extensions().get::<reqwest::tls::TlsInfo>();
    shown.and_then(reqwest::tls::TlsInfo::peer_certificate).and_then(identifier_of)
}

/// Returns the generation in which the server's certificate was signed, or 0 if the certificate contains none.
#[must_use]
pub fn certified_generation(answer: &reqwest::Response) -> u64 {
    server_identifier(answer).map_or(0, |identifier| identifier.generation)
}

/// Returns the node that has answered, according to its certificate.
#[must_use]
pub fn certified_node(answer: &reqwest::Response) -> Option<NodeId> {
    server_identifier(answer).map(|identifier| identifier.node)
}

/// Returns the IP addresses in a certificate.
fn certificate_addresses(certificate: &[u8]) -> Vec<IpAddr> {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let place = |name: &GeneralName<'_>| match name {
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(IpAddr::from),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(IpAddr::from),
        },
        _ => None,
    };
    names.value.general_names.iter().filter_map(place).collect()
}

fn parse_identifier(parsed: &X509Certificate<'_>) -> Option<Identifier> {
    let names = parsed.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| {
        let GeneralName::URI(text) = name else { return None };
        text.parse().ok()
    })
}

/// The certificate of this node and the root certificates that it trusts. Cloning is cheap. Open connections are not
/// affected by a new certificate.
#[derive(Clone)]
pub struct Trust {
    roots: Arc<RootCertStore>,
    certified_key: Arc<ArcSwap<CertifiedKey>>,
    for_browsers: Arc<OnceLock<BrowserCertificate>>,
    /// The last time that was recorded on this machine, since 1970.
    last_recorded: Duration,
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trust").field("roots", &self.roots.len()).finish_non_exhaustive()
    }
}

impl Trust {
    /// Creates the trust settings from the root certificates, the certificate of this node and its key, all as PEM.
    ///
    /// # Errors
    /// Returns an error if one of them is invalid, or if the key does not match the certificate.
    pub fn new(roots: &str, certificate: &str, key: &str) -> Result<Self, TrustError> {
        let mut store = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(roots.as_bytes()) {
            let fail = tls_error("the CA certificate of the cluster cannot be used");
            let root = root.map_err(|error| fail(rustls::Error::General(error.to_string())))?;
            store.add(root).map_err(&fail)?;
        }
        let certified_key = Arc::new(ArcSwap::from_pointee(parse_certified_key(certificate, key)?));
        Ok(Self {
            roots: Arc::new(store),
            certified_key,
            for_browsers: Arc::default(),
            last_recorded: Duration::ZERO,
        })
    }

    /// Uses another certificate from the next handshake on. Open connections are not affected.
    pub(super) fn use_certificate(&self, certified: CertifiedKey) {
        self.certified_key.store(Arc::new(certified));
    }

    /// Adds the certificate for browsers. Only the first call has an effect.
    pub fn add_browser_certificate(&self, certificate: BrowserCertificate) {
        drop(self.for_browsers.set(certificate));
    }

    /// Returns the times at which the validity of this node's certificate begins and ends, since 1970.
    #[must_use]
    pub fn validity(&self) -> Option<(Duration, Duration)> {
        validity(&self.certified_key.load())
    }

    /// Returns whether the certificate of this node contains all these IP addresses.
    #[must_use]
    pub fn has_addresses(&self, ip_addresses: &[IpAddr]) -> bool {
        let certified_key = self.certified_key.load();
        let named =
            certified_key.cert.first().map_or_else(Vec::new, |it| certificate_addresses(it));
        ip_addresses.iter().all(|address| named.contains(address))
    }

    /// Returns the same settings with the last recorded time.
    pub(super) fn with_last_recorded(self, last_recorded: Duration) -> Self {
        Self { last_recorded, ..self }
    }

    /// Returns an HTTP client that accepts only nodes of this cluster as servers, and authenticates as this node. Its
    /// URLs begin with [`scrap_wire::node_url`].
    ///
    /// # Errors
    /// Returns an error if TLS cannot be set up.
    pub fn client(&self) -> Result<ClientBuilder, TrustError> {
        let config = self.client_config()?.with_client_cert_resolver(Arc::new(self.clone()));
        Ok(scrap_wire::client(config)
            .pool_max_idle_per_host(IDLE_CONNECTIONS)
            .pool_idle_timeout(IDLE_MAX))
    }

    /// Returns the same client without authentication, for a node whose certificate has expired.
    ///
    /// # Errors
    /// Returns an error if TLS cannot be set up.
    pub fn anonymous_client(&self) -> Result<ClientBuilder, TrustError> {
        let config = self.client_config()?.with_no_client_auth();
        Ok(scrap_wire::client(config))
    }

    /// Returns the node in a certificate of this cluster, if `request` is for the same key. Also accepts an expired
    /// certificate, because a machine can be off for longer than it is valid.
    ///
    /// # Errors
    /// Returns an error if this cluster has not signed the certificate, or if the request is for another key.
    pub fn verify_certificate_request(
        &self,
        certificate: &str,
        request: &CertificateSigningRequest,
    ) -> Result<NodeId, TrustError> {
        let strange = |why: &str| TrustError::Request(why.to_owned());
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes());
        let certificate = certificate.map_err(|error| strange(&error.to_string()))?;
        let parsed = parse_x509_certificate(&certificate);
        let (_, parsed) = parsed.map_err(|error| strange(&error.to_string()))?;
        let from = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or_default();
        let at = UnixTime::since_unix_epoch(Duration::from_secs(from));
        let verified = self.verifier()?.verify_client_cert(&certificate, &[], at);
        verified.map_err(tls_error("the previous certificate was not signed by this cluster"))?;
        if !request.has_key_of(&parsed) {
            return Err(strange("the request is for another key than the previous certificate"));
        }
        parse_identifier(&parsed)
            .map(|named| named.node)
            .ok_or_else(|| strange("the previous certificate does not identify a node"))
    }

    /// Returns the settings of a client that accepts only nodes of this cluster as servers.
    fn client_config(&self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TrustError> {
        let config = ClientConfig::builder_with_details(crypto_provider(), Arc::new(self.clone()))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(tls_error("TLS 1.3 is not available"))?;
        let fail = tls_error("cannot set up the verification of server certificates");
        let roots = Arc::clone(&self.roots);
        let standard = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider())
            .build()
            .map_err(|error| fail(rustls::Error::General(error.to_string())))?;
        Ok(config.dangerous().with_custom_certificate_verifier(Arc::new(NodeVerifier(standard))))
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, TrustError> {
        let fail = tls_error("cannot set up the verification of client certificates");
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), crypto_provider())
            .allow_unauthenticated()
            .build()
            .map_err(|error| fail(rustls::Error::General(error.to_string())))
    }

    /// Returns the acceptor for connections of clients. A client that shows a certificate must have it from this
    /// cluster. A client without one is anonymous.
    ///
    /// # Errors
    /// Returns an error if TLS cannot be set up.
    pub fn acceptor(&self) -> Result<ClusterTlsAcceptor, TrustError> {
        let config = ServerConfig::builder_with_details(crypto_provider(), Arc::new(self.clone()))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(tls_error("TLS 1.3 is not available"))?
            .with_client_cert_verifier(Arc::new(NodeVerifier(self.verifier()?)))
            .with_cert_resolver(Arc::new(self.clone()));
        Ok(ClusterTlsAcceptor {
            acceptor: TlsAcceptor::from(Arc::new(config)),
            is_out: Arc::new(|_| false),
            notify: Arc::new(|_, _| ()),
        })
    }
}

/// A function that receives the address of a rejected client, and the reason.
type RejectionCallback = dyn Fn(IpAddr, &str) + Send + Sync;

/// Accepts TLS connections and identifies their clients.
#[derive(Clone)]
pub struct ClusterTlsAcceptor {
    acceptor: TlsAcceptor,
    is_out: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
    notify: Arc<RejectionCallback>,
}

impl ClusterTlsAcceptor {
    /// Calls `notify` with the address and the reason when a handshake fails because one side does not trust the
    /// certificate of the other.
    #[must_use]
    pub fn on_distrust(self, notify: impl Fn(IpAddr, &str) + Send + Sync + 'static) -> Self {
        Self { notify: Arc::new(notify), ..self }
    }

    /// Reports a failed handshake if one side did not trust the certificate of the other. Ignores other errors.
    pub fn report_refusal(&self, from: IpAddr, error: &std::io::Error) {
        let failed = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
        let why = match failed {
            Some(rustls::Error::InvalidCertificate(_)) => {
                "this cluster has not signed its certificate, or the certificate has expired"
            }
            // `DecryptError` occurs if both authorities have the same name.
            Some(rustls::Error::AlertReceived(
                AlertDescription::UnknownCA | AlertDescription::DecryptError,
            )) => {
                "it does not trust this cluster: it expects another one, or has no connection string from `scrapctl token create NAME`"
            }
            Some(_) | None => return,
        };
        (self.notify)(from, why);
    }

    /// Sets the function that recognizes removed nodes. Their certificates can still be valid, so they can connect, but
    /// they have only the permissions of an anonymous client.
    #[must_use]
    pub fn reject_nodes(self, is_out: impl Fn(NodeId) -> bool + Send + Sync + 'static) -> Self {
        Self { is_out: Arc::new(is_out), ..self }
    }

    /// Returns whether a caller is a node that has not been removed.
    #[must_use]
    pub fn is_member(&self, caller: Caller) -> bool {
        caller.node().is_some_and(|node| !(self.is_out)(node))
    }

    /// Performs the handshake, and identifies the client.
    ///
    /// # Errors
    /// Returns an error if the client does not support TLS 1.3, or if its certificate was not signed by this cluster.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> std::io::Result<(TlsStream<S>, Caller)> {
        let stream = self.acceptor.accept(stream).await?;
        let certificates = stream.get_ref().1.peer_certificates();
        let shown = certificates.and_then(<[_]>::first).and_then(|shown| identifier_of(shown));
        let caller = shown.map(|shown| Caller::Node(shown.node, shown.generation));
        Ok((stream, caller.unwrap_or_default()))
    }
}
