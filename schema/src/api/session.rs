//! Bodies for the sessions of browsers.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::Role;
use crate::spec::Labels;
use crate::time::Timestamp;
use crate::unit::Span;

/// Response of `GET /v1/session`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionView {
    /// The client. Absent if it is not signed in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<SessionUser>,
    /// Whether users can log in with an identity provider.
    pub provider: bool,
    /// The host names of the dashboard that have a trusted certificate, which browsers require for passkeys.
    #[serde(default)]
    pub passkey_hosts: Vec<String>,
    /// The address of the dashboard under the first of these names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passkey_url: Option<String>,
}

/// A client that is signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionUser {
    /// Its name in the audit log, such as `token laptop`.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// It is limited to grains with all of these labels. Empty: no limit.
    pub grains: Labels,
    /// The name of its device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// Whether it can add a passkey.
    #[serde(default)]
    pub may_add_passkey: bool,
    /// Whether it has signed in with a passkey, or has added one.
    #[serde(default)]
    pub has_passkey: bool,
}

/// Body of `POST /v1/session`. It has one of `token`, `code` and `passkey`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionBody {
    /// A token: `scrap_…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The code of a one-time link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The response of a passkey to a challenge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passkey: Option<PasskeyResponse>,
    /// A name for the device, unless its link has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
}

/// Body of `POST /v1/session/challenges`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChallengeBody {
    /// The host name at which the browser has opened the dashboard.
    pub host: String,
    /// Whether the challenge is for a new passkey, instead of a sign-in.
    #[serde(default)]
    pub register: bool,
}

/// Response of `POST /v1/session/challenges`. A challenge can be used once, within 5 minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ChallengeView {
    /// Identifies the challenge in the response.
    pub id: String,
    /// The options `publicKey` of WebAuthn, in their JSON form.
    #[schema(value_type = Object)]
    pub options: serde_json::Value,
}

/// The response of a passkey to a challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasskeyResponse {
    /// The `id` of the challenge.
    pub id: String,
    /// The `PublicKeyCredential` of WebAuthn, in its JSON form.
    #[schema(value_type = Object)]
    pub credential: serde_json::Value,
}

/// Body of `POST /v1/session/passkeys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasskeyBody {
    /// The `id` of the challenge.
    pub id: String,
    /// The new `PublicKeyCredential` of WebAuthn, in its JSON form.
    #[schema(value_type = Object)]
    pub credential: serde_json::Value,
    /// A name for the device that keeps the passkey.
    pub device: String,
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
    /// How long it has access, also with a passkey. By default it stays signed in for 30 days, and its passkeys are
    /// valid for 10 years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Span>,
    /// A name for the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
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
