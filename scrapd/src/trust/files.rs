//! The keys and certificates in the data folder of a node. Only the user of the daemon can read them. A node with a
//! disk key encrypts its private keys.

mod derived;
mod encrypted;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, KeyPair};
use scrap_host::os::files::if_present;
use scrap_schema::id::Name;
use scrap_schema::time::Timestamp;

use super::authority::{Authority, CertificateSubject, new_key};
use super::disk_key::DiskKey;
use super::error::TrustError;
use super::tls::{Trust, parse_certified_key, since_1970, validity};
use crate::data_dir::write_whole;

/// The root certificates that this node trusts. The one of the cluster's present authority is the first.
const ROOTS: &str = "ca.pem";
/// The CA key. Exists only on nodes that must be able to sign certificates.
pub(crate) const AUTHORITY_KEY: &str = "ca.key";
/// The certificate of this node.
const CERTIFICATE: &str = "node.pem";
/// The key of this node. It never leaves the machine.
const KEY: &str = "node.key";
/// The prefix of the folders with earlier identities of this machine.
pub(crate) const FORMER: &str = "former-";
/// The disk key, encrypted with the recovery key.
pub(super) const RECOVERY_SLOT: &str = "disk-key.recovery";

/// Returns whether a file in the data folder is one of these.
#[must_use]
pub fn is_trust_file(name: &str) -> bool {
    let name = name.strip_suffix(".new").unwrap_or(name);
    [ROOTS, AUTHORITY_KEY, CERTIFICATE, KEY].contains(&name)
}

/// The key of a node.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Creates a new key.
    ///
    /// # Errors
    /// Returns an error if the machine provides no random numbers.
    pub fn generate() -> Result<Self, TrustError> {
        new_key().map(Self).map_err(key_error)
    }

    /// Returns a certificate request for this key, as PEM. The request proves that its sender has the key.
    ///
    /// # Errors
    /// Returns an error if the request cannot be created.
    pub fn request(&self) -> Result<String, TrustError> {
        let request = CertificateParams::default().serialize_request(&self.0).map_err(key_error)?;
        request.pem().map_err(key_error)
    }

    /// Combines this key with its certificate and the trusted root certificates.
    ///
    /// # Errors
    /// Returns an error if the key does not match the certificate, or if a certificate is invalid.
    pub fn trust(&self, certificate: &str, roots: &str) -> Result<Trust, TrustError> {
        Trust::new(roots, certificate, &self.0.serialize_pem())
    }

    /// Returns a certificate for this key, signed by an authority on this machine.
    ///
    /// # Errors
    /// Returns an error if the certificate cannot be signed.
    pub fn signed(
        &self,
        authority: &Authority,
        subject: &CertificateSubject,
        now: Timestamp,
    ) -> Result<String, TrustError> {
        authority.sign(&self.request()?.parse()?, subject, now)
    }
}

fn key_error(source: rcgen::Error) -> TrustError {
    TrustError::Certificate { what: "the key of this node cannot be used", source: source.into() }
}

/// The keys and certificates in a data folder.
#[derive(Debug, Clone)]
pub struct Files {
    dir: PathBuf,
    disk_key: Option<DiskKey>,
}

impl Files {
    /// Returns the keys and certificates in this data folder.
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Self { dir: data_dir.to_owned(), disk_key: None }
    }

    /// Returns the keys and certificates in a subfolder, which have the same disk key.
    #[must_use]
    pub fn below(&self, name: &str) -> Self {
        Self { dir: self.dir.join(name), ..self.clone() }
    }

    /// Returns the data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.dir
    }

    fn file_error(&self, name: &str, why: impl ToString) -> TrustError {
        TrustError::File { path: self.dir.join(name), why: why.to_string() }
    }

    pub(super) fn find(&self, name: &str) -> Result<Option<String>, TrustError> {
        self.find_stored(name)?.map(|text| self.decrypt(name, text)).transpose()
    }

    /// Returns the text of a file as it is on the disk.
    fn find_stored(&self, name: &str) -> Result<Option<String>, TrustError> {
        let bytes = if_present(std::fs::read(self.dir.join(name)));
        let bytes = bytes.map_err(|error| self.file_error(name, error))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn read(&self, name: &str) -> Result<String, TrustError> {
        self.find(name)?.ok_or_else(|| self.file_error(name, "it is missing"))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), TrustError> {
        write_whole(&self.dir, name, &self.encrypt(name, text)?)
            .map_err(|error| self.file_error(name, crate::logging::chain(&error)))
    }

    /// Creates the authority of a new cluster, or a new authority if a recovered cluster has lost its CA key.
    /// Certificates of the old authority stay valid.
    ///
    /// # Errors
    /// Returns an error if the authority cannot be created or written.
    pub fn create_authority(&self, cluster: &Name) -> Result<Authority, TrustError> {
        let (certificate, key) = Authority::generate(cluster)?;
        let before = self.find(ROOTS)?.unwrap_or_default();
        // The root certificate comes first. Otherwise an interruption could leave a key without its certificate, and no
        // node would accept what it signs.
        self.write(ROOTS, &format!("{certificate}{before}"))?;
        self.write(AUTHORITY_KEY, &key)?;
        Authority::open(&certificate, &key)
    }

    /// Returns the authority, or `None` if this node does not have the CA key.
    ///
    /// # Errors
    /// Returns an error if its files are damaged or cannot be read.
    pub fn authority(&self) -> Result<Option<Authority>, TrustError> {
        let Some(key) = self.find(AUTHORITY_KEY)? else { return Ok(None) };
        Authority::open(&self.read(ROOTS)?, &key).map(Some)
    }

    /// Writes the key, the certificate and the trusted root certificates of a new node.
    ///
    /// # Errors
    /// Returns an error if the key does not match the certificate, or if a file cannot be written.
    pub fn create(
        &self,
        key: &NodeKey,
        certificate: &str,
        roots: &str,
    ) -> Result<Trust, TrustError> {
        let trust = key.trust(certificate, roots)?;
        self.write(KEY, &key.0.serialize_pem())?;
        self.write(CERTIFICATE, certificate)?;
        self.write(ROOTS, roots)?;
        Ok(trust)
    }

    /// Replaces all keys and certificates by those of another folder.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or written.
    pub fn replace_by(&self, other: &Self) -> Result<(), TrustError> {
        let mut names = [KEY, CERTIFICATE, ROOTS, AUTHORITY_KEY].into_iter();
        names.try_for_each(|name| self.write(name, &other.read(name)?))
    }

    /// Returns the key of this node.
    ///
    /// # Errors
    /// Returns an error if the key is missing or damaged.
    pub fn key(&self) -> Result<NodeKey, TrustError> {
        let key =
            KeyPair::from_pem(&self.read(KEY)?).map_err(|error| self.file_error(KEY, error))?;
        Ok(NodeKey(key))
    }

    /// Replaces the certificate of this node by a new one for the same key.
    ///
    /// # Errors
    /// Returns an error if the certificate is for another key, is not valid at present, or cannot be written.
    pub fn renew(
        &self,
        trust: &Trust,
        certificate: &str,
        now: Timestamp,
    ) -> Result<(), TrustError> {
        let certified = parse_certified_key(certificate, &self.read(KEY)?)?;
        let now = since_1970(now);
        if !validity(&certified).is_some_and(|(from, until)| from <= now && now < until) {
            let why = "the new certificate is not valid now: compare the clocks of the nodes";
            return Err(TrustError::Request(why.to_owned()));
        }
        self.write(CERTIFICATE, certificate)?;
        trust.use_certificate(certified);
        Ok(())
    }

    /// Records the present time as the modification time of the certificate's file.
    ///
    /// # Errors
    /// Returns an error if the time cannot be written.
    pub fn record_time(&self, now: Timestamp) -> std::io::Result<()> {
        let file = std::fs::File::options().append(true).open(self.dir.join(CERTIFICATE))?;
        file.set_modified(SystemTime::UNIX_EPOCH + since_1970(now))
    }

    /// Returns the last recorded time, since 1970.
    fn last_recorded_time(&self) -> Duration {
        let noted = std::fs::metadata(self.dir.join(CERTIFICATE)).and_then(|file| file.modified());
        let noted = noted.ok().and_then(|noted| noted.duration_since(SystemTime::UNIX_EPOCH).ok());
        noted.unwrap_or_default()
    }

    /// Returns the certificate of this node.
    ///
    /// # Errors
    /// Returns an error if it cannot be read.
    pub fn certificate(&self) -> Result<String, TrustError> {
        self.read(CERTIFICATE)
    }

    /// Returns the trusted root certificates.
    ///
    /// # Errors
    /// Returns an error if they cannot be read.
    pub fn roots(&self) -> Result<String, TrustError> {
        self.read(ROOTS)
    }

    /// Returns the CA key, to send it to another voter, or `None` if this node does not have it.
    ///
    /// # Errors
    /// Returns an error if it cannot be read.
    pub fn authority_key(&self) -> Result<Option<String>, TrustError> {
        self.find(AUTHORITY_KEY)
    }

    /// Writes the CA key, so that this node can sign certificates.
    ///
    /// # Errors
    /// Returns an error if the key does not belong to the authority, or if it cannot be written.
    pub fn keep_authority(&self, key: &str) -> Result<(), TrustError> {
        Authority::open(&self.read(ROOTS)?, key)?;
        self.write(AUTHORITY_KEY, key)
    }

    /// Deletes the CA key. Call this only if other nodes have a copy of it.
    ///
    /// # Errors
    /// Returns an error if it cannot be deleted.
    pub fn forget_authority(&self) -> Result<(), TrustError> {
        let removed = std::fs::remove_file(self.dir.join(AUTHORITY_KEY));
        removed.map_err(|error| self.file_error(AUTHORITY_KEY, error))
    }

    /// Reads the key, the certificate and the trusted root certificates of this node.
    ///
    /// # Errors
    /// Returns an error if one of them is missing or damaged.
    pub fn open(&self) -> Result<Trust, TrustError> {
        let trust = Trust::new(&self.read(ROOTS)?, &self.read(CERTIFICATE)?, &self.read(KEY)?)?;
        Ok(trust.with_last_recorded(self.last_recorded_time()))
    }
}
