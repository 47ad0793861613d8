//! The certificate of the operator for browsers. Other programs renew it, so its files are read again when they change.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use rustls::sign::CertifiedKey;
use scrap_host::os::sync::lock;

use super::error::TrustError;
use super::tls::parse_certified_key;
use crate::config::DashboardConfig;
use crate::logging::chain;

/// When the two files were modified.
type Versions = [Option<SystemTime>; 2];

/// A certificate for one host name.
#[derive(Debug)]
pub struct BrowserCertificate {
    config: DashboardConfig,
    /// The files that were read last, and the newest valid certificate.
    loaded: Mutex<(Option<Versions>, Option<Arc<CertifiedKey>>)>,
}

impl BrowserCertificate {
    /// Reads the files. If they are invalid, this logs a warning, because a node must start without them.
    #[must_use]
    pub fn new(config: DashboardConfig) -> Self {
        let certificate = Self { config, loaded: Mutex::default() };
        certificate.for_name(&certificate.config.name);
        certificate
    }

    /// Returns the certificate if it is the one for this name.
    pub(super) fn for_name(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        if !name.eq_ignore_ascii_case(&self.config.name) {
            return None;
        }
        let files = [&self.config.certificate, &self.config.key];
        let versions = files.map(|file| file.metadata().and_then(|it| it.modified()).ok());
        let (read, valid) = &mut *lock(&self.loaded);
        if read.replace(versions) != Some(versions) {
            match self.read() {
                Ok(certified) => *valid = Some(Arc::new(certified)),
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot use the files of [dashboard]")
                }
            }
        }
        valid.clone()
    }

    fn read(&self) -> Result<CertifiedKey, TrustError> {
        let read = |path: &Path| {
            std::fs::read_to_string(path)
                .map_err(|error| TrustError::File { path: path.to_owned(), why: error.to_string() })
        };
        parse_certified_key(&read(&self.config.certificate)?, &read(&self.config.key)?)
    }
}
