//! Bodies for the sessions of browsers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::Role;
use crate::spec::Labels;
use crate::time::Timestamp;
use crate::unit::Span;

/// Response of `GET /v1/session`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SessionView {
    /// The client. Absent if it is not signed in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<SessionUser>,
    /// Whether users can log in with an identity provider.
    pub provider: bool,
}

/// A client that is signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SessionUser {
    /// Its name in the audit log, such as `token laptop`.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// It is limited to grains with all of these labels. Empty: no limit.
    pub grains: Labels,
}

/// Body of `POST /v1/session`. It has one of the two fields.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionBody {
    /// A token: `scrap_…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The code of a one-time link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Body of `POST /v1/session/links`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkBody {
    /// Role of the browser that opens the link.
    pub role: Role,
    /// Limits it to grains with all of these labels.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub grains: Labels,
    /// How long it stays signed in. The default is 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Span>,
}

/// Response of `POST /v1/session/links`: a link that signs one browser in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LinkView {
    /// The code for `POST /v1/session`.
    pub code: String,
    /// The address of the dashboard, with the code.
    pub url: String,
    /// Until when the link can be opened.
    pub valid_until: Timestamp,
    /// Whether the address has a certificate of the operator. Otherwise browsers show a warning.
    pub has_certificate: bool,
}

impl fmt::Debug for SessionBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionBody").finish_non_exhaustive()
    }
}

impl fmt::Debug for LinkView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkView").field("valid_until", &self.valid_until).finish_non_exhaustive()
    }
}
