//! The limits for clients of the API, with their defaults.

use std::fmt::Display;
use std::num::{NonZeroU32, NonZeroUsize};
use std::str::FromStr;

use scrap_schema::unit::{Bytes, Span};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::fault::Faults;

/// Limits for what clients can ask of a node, and for their connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiLimits {
    /// Requests per second and account of a token. Twice as many are accepted in a burst.
    #[serde(deserialize_with = "parsed")]
    pub requests: NonZeroU32,
    /// Requests of an account that run at the same time. Event streams, logs, consoles and waits for operations count
    /// until they end.
    #[serde(deserialize_with = "count")]
    pub at_once: usize,
    /// Changes per hour of one token or local user, including sessions inside grains. All of these are in the audit
    /// log, and must not push out the entries of other clients. Admins are not limited. The same number of refusals per
    /// client is recorded.
    #[serde(deserialize_with = "parsed")]
    pub changes: NonZeroU32,
    /// Requests without a valid token, per minute and address.
    #[serde(rename = "strangers", deserialize_with = "parsed")]
    pub anonymous: NonZeroU32,
    /// Logins per hour and person. Each one is in the audit log.
    #[serde(deserialize_with = "parsed")]
    pub logins: NonZeroU32,
    /// Maximum number of connections. At the limit, the server closes the oldest connection that is unauthenticated or
    /// exceeds the share of its account.
    #[serde(deserialize_with = "count")]
    pub connections: usize,
    /// Maximum number of connections from one address or local user that are unauthenticated or exceed the share of
    /// their account.
    #[serde(deserialize_with = "count")]
    pub connections_of_one: usize,
    /// Maximum size of the head of a request.
    pub head: Bytes,
    /// Time limit for the head of a request. It also ends idle connections.
    pub head_within: Span,
    /// Maximum size of a request body. It does not apply to templates and to data for grains.
    pub body: Bytes,
    /// Time limit for a request body.
    pub body_within: Span,
}

impl Default for ApiLimits {
    fn default() -> Self {
        Self {
            requests: const { NonZeroU32::new(100).unwrap() },
            at_once: 100,
            changes: const { NonZeroU32::new(1_000).unwrap() },
            anonymous: const { NonZeroU32::new(20).unwrap() },
            logins: const { NonZeroU32::new(30).unwrap() },
            connections: 1_000,
            connections_of_one: 250,
            head: Bytes(32 << 10),
            head_within: Span::from_secs(15),
            body: Bytes(1 << 20),
            body_within: Span::from_secs(30),
        }
    }
}

impl ApiLimits {
    /// Checks sizes and times. Smaller values would lock out all clients, and larger requests are never read.
    pub(super) fn check(&self, faults: &mut Faults<'_>) {
        let (min_size, min_time) = (Bytes(16 << 10), Span::from_secs(1));
        for (key, size, max, within) in [
            ("head", self.head, Bytes(256 << 10), self.head_within),
            ("body", self.body, Bytes(1 << 20), self.body_within),
        ] {
            if !(min_size..=max).contains(&size) {
                let message = format!("`{size}` is not between {min_size} and {max}");
                faults.add(&format!("/limits/{key}"), message, "");
            }
            if within < min_time {
                let message = format!("`{within}` is less than {min_time}");
                faults.add(&format!("/limits/{key}_within"), message, "");
            }
        }
    }
}

/// Reads a whole number, with or without quotes.
fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}

/// Reads a number that is not zero.
fn count<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
    let count = NonZeroUsize::try_from(parsed::<D, NonZeroU32>(from)?);
    count.map(NonZeroUsize::get).map_err(D::Error::custom)
}

/// Reads the number of a key that can be missing.
pub(super) fn number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    parsed(from).map(Some)
}
