//! The TLS alert with which a locked node refuses connections. Such a node cannot read its own key, so the alert proves
//! nothing, and is only used for messages.

use std::error::Error;

use rustls::AlertDescription;

/// The record of the fatal alert `certificate_unobtainable`, which no handshake of an unlocked node causes.
pub(crate) const LOCKED_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 111];

/// Returns whether a call has failed because the other node is locked.
pub(crate) fn is_locked_alert(error: &(dyn Error + 'static)) -> bool {
    tls_error(error)
        == Some(&rustls::Error::AlertReceived(AlertDescription::CertificateUnobtainable))
}

/// Returns the error of TLS among the causes of an error.
pub(crate) fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // `source()` of an I/O error skips the error that it contains.
    let carried = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    error.downcast_ref().or_else(|| match carried {
        Some(carried) => tls_error(carried),
        None => tls_error(error.source()?),
    })
}
