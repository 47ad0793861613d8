//! Problems: the error responses of the API (RFC 9457), and the fixed list of their codes, each with the exit status of
//! `scrapctl`.
//!
//! Programs can rely on [`Code`]. All other fields are for people.
//!
//! **Invariant:** new versions only add to the fields and the codes. Clients ignore unknown fields in responses.
//!
//! **Never:** expose internal data by accident, or choose the HTTP status. The API chooses it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};

use crate::id::{Name, OperationId};
use crate::text::serde_as_text;

/// An error response, as `application/problem+json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Problem {
    /// URI that identifies the code. `docs/reference/problems.md` explains all codes.
    #[serde(rename = "type")]
    pub type_uri: String,
    /// Title of the code. It is the same for every problem with this code.
    pub title: String,
    /// HTTP status of the response.
    pub status: u16,
    /// The code, on which programs can act. Unknown codes of newer versions are read as `internal`; title and detail
    /// still describe the problem.
    #[serde(deserialize_with = "known_or_internal")]
    pub code: Code,
    /// Description of this case, with names and numbers.
    pub detail: String,
    /// Advice for the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The operation that the problem is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub operation: Option<OperationId>,
    /// Id of the request, by which it can be found in the logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// All errors in a rejected body, in the order of the text. If a node cannot be removed, the other reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
    /// Why each node was rejected, for `no-placement` and `no-replica`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<Candidate>,
    /// For `gone`: the oldest index for which events are available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<u64>,
}

/// An error in a text that a client has sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FieldError {
    /// JSON pointer to the error (RFC 6901). Empty means the whole document.
    pub pointer: String,
    /// Line in the text, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// Column in this line in characters, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<u32>,
    /// Description of the error in one sentence.
    pub detail: String,
    /// Suggested correction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// A node that was considered and rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Candidate {
    /// Name of the node.
    pub node: Name,
    /// All reasons for the rejection.
    pub reasons: Vec<String>,
}

impl FieldError {
    /// Creates an error at a pointer. Its line is not known yet.
    #[must_use]
    pub fn new(pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        let (pointer, detail) = (pointer.into(), detail.into());
        Self { pointer, line: None, column: None, detail, hint: None }
    }

    /// Adds advice to the error.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl Problem {
    /// Creates a problem with a code and a description. The API chooses the status.
    #[must_use]
    pub fn new(code: Code, status: u16, detail: impl Into<String>) -> Self {
        Self {
            type_uri: code.type_uri(),
            title: code.title().to_owned(),
            status,
            code,
            detail: detail.into(),
            hint: None,
            operation: None,
            request_id: None,
            errors: Vec::new(),
            candidates: Vec::new(),
            oldest: None,
        }
    }

    /// Adds advice to the problem.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Problem {}

/// Exit status of `scrapctl`. The values are documented and tested, and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Exit {
    /// Completed, or there was nothing to do.
    Ok = 0,
    /// Failed. For `diff`: there are differences. For `status`: the cluster is in a critical state.
    Failed = 1,
    /// The command line or the file is invalid.
    Usage = 2,
    /// The object does not exist.
    NotFound = 3,
    /// Not permitted.
    Denied = 4,
    /// Another request or operation has changed the object, or is using it.
    Conflict = 5,
    /// No node answers, or the cluster has no leader or no majority.
    Unreachable = 6,
    /// No node can run the grain.
    NoPlacement = 7,
    /// The operation was accepted, but failed.
    OperationFailed = 8,
    /// `--timeout` has expired. The operation continues.
    Timeout = 124,
    /// Interrupted. The operation continues.
    Interrupted = 130,
}

impl Exit {
    /// Returns the number that the shell receives.
    #[must_use]
    pub const fn code(self) -> u8 {
        self as u8
    }
}

/// Declares [`Code`]: for each code its meaning (the doc comment), slug, title, exit status and remedy.
macro_rules! codes {
    ($($(#[doc = $meaning:literal])+ $code:ident: $slug:literal, $title:literal, $exit:ident, $remedy:literal;)+) => {
        /// Code of a problem. The list is fixed; newer versions only add codes. `scrapctl` and the
        /// documents call `changed` `precondition-failed`, `who-are-you` `unauthenticated`, and `not-trusted` `forbidden`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
        pub enum Code {
            $($(#[doc = $meaning])+ #[schema(rename = $slug)] $code,)+
        }

        impl Code {
            /// All codes, in the order of the reference page.
            pub const ALL: &'static [Self] = &[$(Self::$code),+];

            /// Returns the code as it is written in JSON.
            #[must_use]
            pub const fn slug(self) -> &'static str {
                match self { $(Self::$code => $slug,)+ }
            }

            /// Returns the title of the code.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self { $(Self::$code => $title,)+ }
            }

            /// Returns the exit status of `scrapctl` for this code.
            #[must_use]
            pub const fn exit_code(self) -> Exit {
                match self { $(Self::$code => Exit::$exit,)+ }
            }

            /// Returns the meaning of the code, for the reference page.
            #[must_use]
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$code => concat!($($meaning),+),)+ }
            }

            /// Returns what the user can do about the problem.
            #[must_use]
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$code => $remedy,)+ }
            }
        }
    };
}

codes! {
    /// The request is invalid: a wrong path, query or header.
    BadRequest: "bad-request", "The request is invalid", Usage,
        "Read `detail`. The API reference describes every request.";
    /// The body is not JSON, or does not have the expected structure.
    BadJson: "bad-json", "The body is not the expected JSON", Usage,
        "`errors` contains the line, column and JSON pointer of each error.";
    /// A manifest or spec is invalid. Nothing was changed.
    BadManifest: "bad-manifest", "The manifest is invalid", Usage,
        "`errors` contains the line, column and JSON pointer of each error. `scrapctl explain grain.spec` lists the allowed keys.";
    /// A key does not exist. Unknown keys are never ignored, because a misspelt key would silently have no effect.
    UnknownField: "unknown-field", "A key does not exist", Usage,
        "The hint contains the most similar key, or all allowed keys.";
    /// A size, a time span or a number of cores is invalid, or has no unit.
    BadQuantity: "bad-quantity", "A quantity is invalid", Usage,
        "Write sizes as `256MiB`, spans as `30s` or `5m`, cores as `1.5`.";
    /// The object does not exist.
    NotFound: "not-found", "The object does not exist", NotFound,
        "List the existing objects: `scrapctl ls`, `scrapctl node ls`.";
    /// The endpoint exists, but does not support this method.
    MethodNotAllowed: "method-not-allowed", "The method is not allowed here", Usage,
        "The header `Allow` lists the methods. If `scrapctl` sent the request, its version differs from that of the node.";
    /// The body is larger than this endpoint accepts.
    PayloadTooLarge: "payload-too-large", "The body is too large", Usage,
        "Split the manifests into several files.";
    /// The header `Content-Type` names a format that this endpoint does not support.
    UnsupportedMediaType: "unsupported-media-type", "The format of the body is not supported", Usage,
        "Send `application/json`, or `application/yaml` for manifests.";
    /// Another object has this name or address.
    Conflict: "conflict", "The name or address is already in use", Conflict,
        "Choose another name or address, or change the existing object.";
    /// The object has changed since it was read (`If-Match` does not match). Nothing was changed.
    Changed: "changed", "The object has changed meanwhile", Conflict,
        "Read the object again, check the change, and repeat the request.";
    /// The header `If-Match` is missing. Only a client that has read an existing object can change it.
    PreconditionRequired: "precondition-required", "The header `If-Match` is required", Usage,
        "Send the `ETag` of the last read as `If-Match`, or use `?force=true` to overwrite any later change.";
    /// The same `Idempotency-Key` was used for another request.
    IdempotencyMismatch: "idempotency-mismatch", "The idempotency key was used for another request", Conflict,
        "Use a new key for every new request. Repeat a key only with the identical request.";
    /// Another operation is working on the object.
    Busy: "busy", "Another operation uses the object", Conflict,
        "Wait for the operation: `scrapctl op attach ID`. A move, a drain or a failover can be cancelled: `scrapctl op cancel ID`. `operation` contains the id.";
    /// The grain is not running, but the request needs a running grain.
    NotRunning: "not-running", "The grain is not running", Failed,
        "Start it with `scrapctl start GRAIN`, or check with `scrapctl info GRAIN` why it does not run.";
    /// The state of the object does not allow the request: it is in the trash, is moving, or already has the requested
    /// state.
    WrongState: "wrong-state", "The state of the object does not allow this", Conflict,
        "`detail` contains the state. `scrapctl info GRAIN` shows more.";
    /// No node can run the grain. `candidates` contains the reason for each node.
    NoPlacement: "no-placement", "No node can run this grain", NoPlacement,
        "Reduce the requirements of the grain, undrain a node, or add a node.";
    /// No complete copy of the grain's data is reachable.
    NoReplica: "no-replica", "No usable copy of the data is reachable", Failed,
        "Start a node that has a copy. `candidates` contains the reason for each node.";
    /// The newest copy is older than `maxDataLoss` in the policy: a failover would lose more data than the policy
    /// allows.
    LossTooLarge: "loss-too-large", "A failover would lose too much data", Failed,
        "Start the old owner again, or accept the loss: `scrapctl failover GRAIN --accept-loss TIME`.";
    /// The owner of the grain is online, so a failover would lose data unnecessarily.
    OwnerAlive: "owner-alive", "The owner is online", Failed,
        "Move the grain without data loss: `scrapctl migrate GRAIN`.";
    /// The object is still in use, so it cannot be removed.
    InUse: "in-use", "The object is still in use", Failed,
        "`detail` names the objects that use it. Change or remove them first.";
    /// All addresses of a network, or all ranges of user ids, are allocated to grains.
    Exhausted: "exhausted", "No addresses or user ids are free", Failed,
        "`detail` names what is exhausted. Purge grains that are in the trash, or enlarge the pool.";
    /// The node is the only one that can vote, and the cluster needs a voter.
    LastNode: "last-node", "The last node that can vote cannot be removed", Failed,
        "First add another node that is not a worker.";
    /// No leader is known: an election is in progress, or this node is cut off. Nothing was changed.
    NoLeader: "no-leader", "The cluster has no leader", Unreachable,
        "Wait a few seconds and repeat the request. Reads with `?stale=true` work without a leader.";
    /// No majority of the voters is reachable. Nothing was changed.
    NoQuorum: "no-quorum", "The cluster has no majority", Unreachable,
        "Start enough voters for a majority. `scrapctl cluster --stale` lists them. Reads with `?stale=true` still work.";
    /// The node is starting or stopping, or cannot reach the node that handles the request. Nothing was changed.
    Unavailable: "unavailable", "The node is temporarily unavailable", Unreachable,
        "Repeat the request in a few seconds, or send it to another node.";
    /// The time limit of the request has expired. An operation that was accepted continues.
    Timeout: "timeout", "The time limit has expired", Timeout,
        "Follow the operation: `scrapctl op attach ID`.";
    /// The leader was lost while the change was being written. The change may or may not have been made.
    UnknownOutcome: "unknown-outcome", "It is unknown whether the change was made", Failed,
        "Repeat the request with the same `Idempotency-Key` (it takes effect only once), or check whether the change was made.";
    /// The operation has ended, or has passed the point after which it cannot be undone.
    NotCancellable: "not-cancellable", "The operation can no longer be cancelled", Failed,
        "Wait for its end: `scrapctl op attach ID`.";
    /// The operation was accepted, but failed later.
    OperationFailed: "operation-failed", "The operation failed", OperationFailed,
        "`scrapctl op attach ID` shows the phase in which it failed and why.";
    /// This node belongs to no cluster.
    NotAMember: "not-a-member", "The node belongs to no cluster", Unreachable,
        "Create a cluster with `scrapd init`, or join one with `scrapd join`.";
    /// The client is not authenticated. Its token is missing, unknown, revoked or expired.
    Unauthenticated: "who-are-you", "The client is not authenticated", Denied,
        "Use a token: `scrapctl token create NAME` prints the command that stores it. On a node of the cluster, `scrapctl` needs no token.";
    /// The client is not permitted to do this.
    Forbidden: "not-trusted", "The client is not permitted to do this", Denied,
        "`detail` names the missing permission. An admin can create a token that has it: `scrapctl token create NAME --role ROLE`.";
    /// The requested events are no longer available. `oldest` is the first index that is.
    Gone: "gone", "These events are no longer available", Failed,
        "Read the present state, then follow the events from `oldest` on.";
    /// The client sends too many requests.
    TooManyRequests: "too-many-requests", "Too many requests", Unreachable,
        "Wait for the time in the header `Retry-After`.";
    /// The runtime or the storage of this node does not support this.
    Unsupported: "unsupported", "This node does not support this", Failed,
        "`detail` names what is missing.";
    /// An error in SCRAP itself, or a code that this version of `scrapctl` does not support.
    Internal: "internal", "Internal error", Failed,
        "Report the error with the log lines that contain `request_id`.";
}

impl Code {
    /// Returns the name of the code for people. JSON and logs contain [`Self::slug`], which programs compare.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Changed => "precondition-failed",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            // All other codes have one name.
            other => other.slug(),
        }
    }

    /// Returns the URI that identifies the code.
    #[must_use]
    pub fn type_uri(self) -> String {
        format!("urn:scrap:problems/{}", self.slug())
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.slug())
    }
}

/// Error for a text that is not a problem code of this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a problem code of this version")]
pub struct UnknownCode(pub String);

impl FromStr for Code {
    type Err = UnknownCode;
    fn from_str(text: &str) -> Result<Self, UnknownCode> {
        let known = Self::ALL.iter().find(|code| code.slug() == text);
        known.copied().ok_or_else(|| UnknownCode(text.chars().take(80).collect()))
    }
}

serde_as_text!(Code);

/// Reads unknown codes of newer nodes as `internal`, so that the user still sees title and detail.
fn known_or_internal<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Code, D::Error> {
    Ok(String::deserialize(deserializer)?.parse().unwrap_or(Code::Internal))
}

/// Does the same for a code that can be absent.
pub(crate) fn optional_known_or_internal<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Code>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.map(|text| text.parse().unwrap_or(Code::Internal)))
}

#[cfg(test)]
mod tests;
