//! The state of the names that the proxy serves.
//!
//! **Invariant:** all times of one check come from the clock of the proxy's node.

use serde::{Deserialize, Serialize};

use crate::id::Name;
use crate::spec::{HostName, Scheme};
use crate::time::Timestamp;
use crate::unit::Span;

/// The result of a request for a name, which the node of the proxy has sent through it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteCheck {
    /// When it was sent.
    pub at: Timestamp,
    /// The HTTP status for the path `/`. Absent after an error, and for other protocols.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why there was no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Since when all checks have received no response, or one of the statuses 502 to 504.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Timestamp>,
    /// The last certificate that the proxy has presented, if it is for this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<RouteCertificate>,
    /// Since when the proxy has presented no certificate for this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_certificate_since: Option<Timestamp>,
    /// Whether the proxy has just ordered the missing certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// When the proxy orders the missing certificate again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_order: Option<Timestamp>,
}

/// The certificate of a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteCertificate {
    /// The end of its validity.
    pub expires: Timestamp,
    /// The whole length of its validity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub validity: Option<Span>,
    /// The name of the authority that has signed it.
    pub issuer: String,
}

impl RouteCertificate {
    /// Returns how long before its end it is reported: a ninth of its validity, at most ten days. The proxy renews its
    /// own certificates earlier.
    #[must_use]
    pub fn warning_period(&self) -> Span {
        let longest = Span::from_secs(10 * 24 * 3600);
        self.validity.map_or(longest, |it| Span::from_ms(it.ms() / 9).min(longest))
    }
}

/// A name of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteView {
    /// The name.
    pub host: HostName,
    /// The link for a browser. Absent for other protocols than HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The grain.
    pub grain: Name,
    /// Its port.
    pub port: u16,
    /// How the proxy connects to it.
    pub scheme: Scheme,
    /// Whether it is reachable from the internet.
    pub public: bool,
    /// The name of the login service in front of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<HostName>,
    /// The last check. Absent while the proxy does not run, and for the scheme `acme`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<RouteCheck>,
    /// Why the name does not work, or its certificate needs attention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
