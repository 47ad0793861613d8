//! The cluster's certificate authority. `init` creates it, and the voters keep its key. It signs the certificates of
//! nodes and stores nothing about them.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType, date_time_ymd,
};
use scrap_schema::id::{ClusterId, Name, NodeId};
use scrap_schema::node::Addresses;
use scrap_schema::time::Timestamp;
use scrap_wire::certificate_names;
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::parse_x509_pem;

use super::error::TrustError;
use super::name::Identifier;

/// Validity of a node's certificate in days. The certificate is renewed after two thirds of this time.
const NODE_DAYS: i64 = 30;
/// A day in seconds. A certificate is valid from one day before its creation, because clocks differ.
const DAY: i64 = 24 * 3_600;

/// The node that a certificate identifies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSubject {
    /// The cluster.
    pub cluster: ClusterId,
    /// The generation of the cluster that the node belongs to.
    pub generation: u64,
    /// The id of the node.
    pub node: NodeId,
    /// The name of the node.
    pub name: Name,
    /// The IP addresses of the node, for clients that do not use the host names of SCRAP.
    pub ip_addresses: Vec<IpAddr>,
}

impl CertificateSubject {
    /// Returns the same subject with the IP addresses in `addresses`.
    #[must_use]
    pub fn with_addresses(self, addresses: &Addresses) -> Self {
        Self { ip_addresses: ip_addresses(addresses), ..self }
    }
}

/// Returns the IP addresses of a node, without ports.
#[must_use]
pub fn ip_addresses(addresses: &Addresses) -> Vec<IpAddr> {
    let both = [&addresses.api, &addresses.peer];
    let ip_addresses = both.into_iter().filter_map(|it| it.parse::<SocketAddr>().ok());
    let mut ip_addresses: Vec<IpAddr> = ip_addresses.map(|it| it.ip()).collect();
    ip_addresses.dedup();
    ip_addresses
}

/// A request for a certificate. It is signed with the key that the certificate is for.
pub struct CertificateSigningRequest(CertificateSigningRequestParams);

impl FromStr for CertificateSigningRequest {
    type Err = TrustError;

    fn from_str(text: &str) -> Result<Self, TrustError> {
        let request = CertificateSigningRequestParams::from_pem(text);
        request.map(Self).map_err(|error| TrustError::Request(error.to_string()))
    }
}

impl CertificateSigningRequest {
    /// Returns whether the request is for the same key as this certificate. Then the node in the certificate has sent
    /// it.
    pub(super) fn has_key_of(&self, certificate: &X509Certificate<'_>) -> bool {
        self.0.public_key.der_bytes() == &*certificate.public_key().subject_public_key.data
    }
}

/// A certificate authority with its key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

fn certificate_error(what: &'static str) -> impl Fn(rcgen::Error) -> TrustError {
    move |source| TrustError::Certificate { what, source: source.into() }
}

/// Creates a P-256 key. P-256 is widely supported and fast on small machines.
pub(super) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Sets the validity of a certificate. It begins one day before `now`, but never before 1970, because the certificate
/// checks cannot represent earlier times.
fn set_validity(params: &mut CertificateParams, now: Timestamp) -> Result<(), TrustError> {
    let seconds = now.0 / 1_000;
    let moment = |seconds: i64| {
        OffsetDateTime::from_unix_timestamp(seconds.max(0)).map_err(|_| {
            certificate_error("the clock of this machine shows an invalid time")(rcgen::Error::Time)
        })
    };
    params.not_before = moment(seconds.saturating_sub(DAY))?;
    params.not_after = moment(seconds.saturating_add(NODE_DAYS * DAY))?;
    Ok(())
}

fn distinguished_name(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

impl Authority {
    /// Creates an authority for a cluster. Returns its certificate and its key as PEM.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn generate(cluster: &Name) -> Result<(String, String), TrustError> {
        let fail = certificate_error("cannot create the certificate authority");
        let key = new_key().map_err(&fail)?;
        let mut params = CertificateParams::default();
        // Always valid, because nothing renews it, and the clock of the first node can be wrong.
        (params.not_before, params.not_after) =
            (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
        params.distinguished_name = distinguished_name(format!("SCRAP cluster {cluster}"));
        // The authority signs certificates of nodes, but not of other authorities.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(&fail)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Returns the authority with this certificate and key.
    ///
    /// # Errors
    /// Returns an error if one of them is invalid, or if they do not match.
    pub fn open(certificate: &str, key: &str) -> Result<Self, TrustError> {
        let fail = certificate_error("the CA key or the CA certificate is invalid");
        let key = KeyPair::from_pem(key).map_err(&fail)?;
        let (_, first) = parse_x509_pem(certificate.as_bytes())
            .map_err(|_| fail(rcgen::Error::CouldNotParseCertificate))?;
        let parsed =
            first.parse_x509().map_err(|_| fail(rcgen::Error::CouldNotParseCertificate))?;
        if key.der_bytes() != &*parsed.public_key().subject_public_key.data {
            return Err(TrustError::Request(
                "the CA key does not match the CA certificate".to_owned(),
            ));
        }
        Ok(Self { issuer: Issuer::from_ca_cert_pem(certificate, key).map_err(&fail)? })
    }

    /// Signs a certificate for `subject` with the key of the request. Ignores everything else in the request.
    ///
    /// # Errors
    /// Returns an error if the clock of this machine shows an invalid time.
    pub fn sign(
        &self,
        request: &CertificateSigningRequest,
        subject: &CertificateSubject,
        now: Timestamp,
    ) -> Result<String, TrustError> {
        let fail = certificate_error("the certificate cannot be signed");
        let CertificateSubject { cluster, generation, node, name, ip_addresses } = subject;
        let (cluster, generation, node) = (*cluster, *generation, *node);
        let ip_addresses = ip_addresses.iter().map(ToString::to_string).chain([name.to_string()]);
        let names: Vec<String> = certificate_names(node).into_iter().chain(ip_addresses).collect();
        let mut params = CertificateParams::new(names).map_err(&fail)?;
        let identifier = Identifier { cluster, generation, node }.to_string();
        let identifier = identifier.try_into().map_err(&fail)?;
        params.subject_alt_names.push(SanType::URI(identifier));
        params.distinguished_name = distinguished_name(name.to_string());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, now)?;
        let signed = params.signed_by(&request.0.public_key, &self.issuer).map_err(&fail)?;
        Ok(signed.pem())
    }
}
