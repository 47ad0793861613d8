//! Converts errors and refusals into problems (RFC 9457) with a code, an HTTP status and a hint. No other module maps
//! problem codes to HTTP statuses.
//!
//! It makes no decisions.

mod hints;

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use scrap_decide::state::refusal::{IS_DRAINED, IS_OUTDATED, ORPHANS, Refusal};
use scrap_host::runtime::{RuntimeCause, RuntimeError};
use scrap_schema::api::DryRun;
use scrap_schema::id::InvalidId;
use scrap_schema::manifest::ManifestErrors;
use scrap_schema::problem::{Code, FieldError, Problem};
use scrap_schema::strict::InvalidBody;
use tokio::task::JoinError;

use self::hints::{busy_hint, in_use_hint, list_hint};
use self::wrong_state::wrong_state;
use crate::consensus::ProposeError;

mod wrong_state;

/// Media type of problems.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";
/// Seconds after which a client should repeat a request that failed temporarily.
const RETRY_AFTER: u32 = 1;

/// Hint for a body that cannot be parsed.
pub(crate) const WHOLE_BODY: &str = "send one JSON object; `/v1/openapi.json` describes its keys";

/// The error of a failed request.
#[derive(Debug, Clone)]
pub(crate) struct ApiError {
    pub(crate) problem: Box<Problem>,
    pub(crate) retry_after: Option<u32>,
    /// Whether the audit log already contains it.
    noted: bool,
}

/// Marks a response whose failure is already in the audit log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AlreadyAudited;

/// Result of a handler.
pub(crate) type ApiResult<T = Response> = Result<T, ApiError>;

/// Returns the HTTP status of a problem code.
pub(crate) fn status(code: Code) -> StatusCode {
    match code {
        Code::BadRequest
        | Code::BadJson
        | Code::BadManifest
        | Code::UnknownField
        | Code::BadQuantity => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        Code::PayloadTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Code::Conflict
        | Code::Busy
        | Code::WrongState
        | Code::NotRunning
        | Code::NoPlacement
        | Code::NoReplica
        | Code::LossTooLarge
        | Code::OwnerAlive
        | Code::InUse
        | Code::Exhausted
        | Code::LastNode
        | Code::NotCancellable
        | Code::OperationFailed => StatusCode::CONFLICT,
        Code::Changed => StatusCode::PRECONDITION_FAILED,
        Code::PreconditionRequired => StatusCode::PRECONDITION_REQUIRED,
        Code::IdempotencyMismatch => StatusCode::UNPROCESSABLE_ENTITY,
        Code::NoLeader
        | Code::NoQuorum
        | Code::Unavailable
        | Code::UnknownOutcome
        | Code::NotAMember => StatusCode::SERVICE_UNAVAILABLE,
        Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Forbidden => StatusCode::FORBIDDEN,
        Code::Gone => StatusCode::GONE,
        Code::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
        Code::Unsupported => StatusCode::NOT_IMPLEMENTED,
        Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl ApiError {
    /// Creates a failure with a code and a description.
    pub(crate) fn new(code: Code, detail: impl Into<String>) -> Self {
        let problem = Problem::new(code, status(code).as_u16(), detail);
        Self { problem: Box::new(problem), retry_after: None, noted: false }
    }

    /// Adds a hint.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        self.optional_hint(Some(hint.into()))
    }

    /// Sets the hint of a source that does not always have one.
    pub(crate) fn optional_hint(mut self, hint: Option<String>) -> Self {
        self.problem.hint = hint;
        self
    }

    /// Adds the errors in individual fields.
    pub(crate) fn errors(mut self, errors: Vec<FieldError>) -> Self {
        self.problem.errors = errors;
        self
    }

    /// Names the field that causes the failure.
    pub(crate) fn at(self, pointer: impl Into<String>) -> Self {
        let fault = FieldError::new(pointer, self.problem.detail.clone());
        self.errors(vec![fault])
    }

    /// Returns the plan of a dry run whose request would be rejected with this failure.
    pub(crate) fn refuse(self, plan: DryRun) -> DryRun {
        DryRun { refused: Some(self.problem.detail), waits: false, hint: self.problem.hint, ..plan }
    }

    /// Adds the refusals that would follow if the user removed only the cause of this one. Each hint is added once.
    pub(crate) fn with_other_refusals(self, refusals: Vec<Refusal>) -> Self {
        let mut hints = vec![self.problem.hint.clone()];
        let mut errors = Vec::new();
        for problem in refusals.into_iter().map(|refusal| Self::from(refusal).problem) {
            if problem.detail == self.problem.detail {
                continue;
            }
            let mut error = FieldError::new("", problem.detail);
            if !hints.contains(&problem.hint) {
                hints.push(problem.hint.clone());
                error.hint = problem.hint;
            }
            errors.push(error);
        }
        self.errors(errors)
    }

    /// Creates a failure for a client that sent its request too slowly.
    pub(crate) fn slow_request(detail: impl Into<String>) -> Self {
        Self::new(Code::Timeout, detail).with_status(StatusCode::REQUEST_TIMEOUT)
    }

    /// Replaces the status 412 by 409 if an object in a set was changed. 412 is for the ETag of a single object.
    pub(crate) fn into_conflict(self) -> Self {
        if self.problem.code != Code::Changed {
            return self;
        }
        self.hint("check the differences again, then apply").with_status(StatusCode::CONFLICT)
    }

    /// Replaces the status that the code has by default.
    fn with_status(mut self, status: StatusCode) -> Self {
        self.problem.status = status.as_u16();
        self
    }

    /// Adds after how many seconds the client should repeat the request.
    pub(crate) fn retry_in(mut self, seconds: u32) -> Self {
        self.retry_after = Some(seconds);
        self
    }

    /// Marks the failure as present in the audit log.
    pub(crate) fn mark_audited(mut self) -> Self {
        self.noted = true;
        self
    }

    /// Creates a failure for an invalid value in the query or in a header.
    pub(crate) fn bad_value(code: Code, pointer: impl Into<String>, detail: &str) -> Self {
        Self::new(code, detail).at(pointer)
    }

    /// Like [`Self::bad_value`], with the usual code. The value can also be in the body.
    pub(crate) fn invalid(pointer: impl Into<String>, detail: &str) -> Self {
        Self::bad_value(Code::BadRequest, pointer, detail)
    }

    /// Creates a failure for an unknown query parameter. The hint contains the most similar known one.
    pub(crate) fn unknown_key(pointer: String, key: &str, allowed: &[&str]) -> Self {
        use scrap_schema::strict::{list, nearest};
        let detail = format!("unknown query parameter `{key:.60}`");
        let hint = match nearest(key, allowed.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None if allowed.is_empty() => "this endpoint has no query parameters".to_owned(),
            None => format!("allowed: {}", list(allowed.iter().copied())),
        };
        let fault = FieldError::new(pointer, detail.clone()).with_hint(hint.clone());
        Self::new(Code::UnknownField, detail).hint(hint).errors(vec![fault])
    }

    /// Creates a failure for an object that does not exist.
    pub(crate) fn not_found(kind: &str, name: impl std::fmt::Display) -> Self {
        Self::new(Code::NotFound, format!("there is no {kind} `{name}`")).hint(list_hint(kind))
    }

    /// Creates a failure for a missing leader, as far as this node knows.
    pub(crate) fn no_leader(why: &str) -> Self {
        Self::new(Code::NoLeader, why)
            .hint("retry in a moment; to read without a leader, add `--stale` to the command, or `?stale=true` in the API")
            .retry_in(RETRY_AFTER)
    }

    /// Creates a failure for a missing majority of the voters.
    pub(crate) fn no_quorum(why: &str) -> Self {
        Self::new(Code::NoQuorum, why)
            .hint("bring voters back online; to read without a majority, add `--stale` to the command, or `?stale=true` in the API")
            .retry_in(RETRY_AFTER)
    }

    /// Creates a failure for a temporary problem. Nothing was changed.
    pub(crate) fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, detail)
            .hint("retry in a moment, or use another node")
            .retry_in(RETRY_AFTER)
    }

    /// Creates a failure for a node that is not ready yet.
    pub(crate) fn not_ready(why: &str) -> Self {
        Self::new(Code::Unavailable, format!("this node is not ready yet: {why}"))
            .hint("run `scrapd doctor` on its machine, and fix the problem: the node retries automatically. Or use another node")
            .retry_in(RETRY_AFTER)
    }

    /// Creates a failure for a change that may or may not have been made.
    pub(crate) fn unknown_outcome(detail: impl Into<String>) -> Self {
        Self::new(Code::UnknownOutcome, detail)
            .hint("retry with the same Idempotency-Key: the change is then made at most once")
            .retry_in(RETRY_AFTER)
    }

    /// Creates a failure for an internal error. `request_log` logs it with the request id.
    pub(crate) fn internal(detail: impl Into<String>) -> Self {
        Self::new(Code::Internal, detail)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        // Other nodes can have the same data, because the cluster does not compare orphans with each other. Only the
        // response is corrected: all versions must store the same refusal.
        let detail = refusal.to_string().replace(ORPHANS, "orphans");
        let with = |code: Code, hint: &str| Self::new(code, detail.clone()).hint(hint);
        match refusal {
            Refusal::NotFound { what, .. } => with(Code::NotFound, list_hint(&what)),
            Refusal::NameTaken { .. } => {
                with(Code::Conflict, "choose another name, or change the one that exists")
            }
            Refusal::Changed { .. } => with(
                Code::Changed,
                "read it again, and repeat your change. In the API, `?force=true` overwrites every version",
            ),
            Refusal::Impossible { hint, .. } => with(Code::WrongState, &hint),
            Refusal::KeyReused => {
                with(Code::IdempotencyMismatch, "use a new key for every request")
            }
            Refusal::Busy { what, operation, .. } => {
                let id = operation.split_whitespace().next().unwrap_or_default();
                of_operation(with(Code::Busy, &busy_hint(&what, id)), id)
            }
            Refusal::WrongState { name, is } => wrong_state(detail, name.as_str(), &is),
            Refusal::InUse { what, name, by } => with(Code::InUse, &in_use_hint(&what, &name, &by)),
            Refusal::Stale { .. } | Refusal::OutOfDate { .. } => {
                with(Code::Changed, "the state has changed during the request; repeat it")
                    .with_status(StatusCode::CONFLICT)
            }
            Refusal::NotCancellable { operation, .. } => {
                let hint = format!("wait until it ends: `scrapctl op attach {operation}`");
                of_operation(with(Code::NotCancellable, &hint), &operation)
            }
            Refusal::OwnerAlive { name, .. } => with(
                Code::OwnerAlive,
                &format!("move it without data loss: `scrapctl migrate {name}`"),
            ),
            Refusal::OwnerGone { name, .. } => {
                let hint = format!(
                    "bring the node back, or see what a failover would lose: `scrapctl failover {name} --dry-run`"
                );
                with(Code::WrongState, &hint)
            }
            Refusal::NodeAlive { node, .. } => with(Code::WrongState, &node_alive_hint(&node)),
            Refusal::NodeUnfit { node, why } => with(Code::WrongState, &unfit_hint(&node, &why)),
            Refusal::LastNode { .. } => {
                with(Code::LastNode, "first add another node that is not a worker")
            }
            Refusal::StillOwns { grain, .. } => with(Code::InUse, &still_owns_hint(grain.as_str())),
            Refusal::NodeNeeded { .. } => with(
                Code::InUse,
                "bring the other nodes back online first: `scrapctl status` lists them",
            ),
            Refusal::LossTooLarge { again, .. } => {
                with(Code::LossTooLarge, &format!("to accept that loss: {again}"))
            }
            Refusal::NotInvited { .. } => with(Code::Forbidden, INVITE).mark_audited(),
            Refusal::Invalid { .. } => with(
                Code::BadManifest,
                "`scrapctl explain KIND` lists the fields of a manifest, such as `scrapctl explain grain`",
            ),
            Refusal::AddressTaken { .. }
            | Refusal::AddressUnfit { .. }
            | Refusal::NetworksOverlap { .. }
            | Refusal::Exhausted { .. } => {
                let (code, hint) = allocation_failure(&refusal);
                with(code, &hint)
            }
        }
    }
}

fn node_alive_hint(node: &impl std::fmt::Display) -> String {
    format!(
        "wait until the node is unresponsive (`scrapctl node info {node}`), or move the grains off the running node: `scrapctl node drain {node}`"
    )
}

fn unfit_hint(node: &str, why: &str) -> String {
    match why {
        IS_DRAINED => format!("allow grains on it again: `scrapctl node undrain {node}`"),
        IS_OUTDATED => format!("upgrade scrapd on node {node}, then repeat the request"),
        _ => "`scrapctl node ls` shows the nodes".to_owned(),
    }
}

fn of_operation(mut failure: ApiError, id: &str) -> ApiError {
    failure.problem.operation = id.parse().ok();
    failure
}

/// Returns the code and the hint for an address, a network or an id that cannot be assigned.
#[expect(clippy::wildcard_enum_match_arm, reason = "the caller passes only these variants")]
fn allocation_failure(refusal: &Refusal) -> (Code, String) {
    let (code, hint) = match refusal {
        Refusal::AddressTaken { .. } => {
            (Code::Conflict, "choose another address, or omit it to get the lowest free one")
        }
        Refusal::NetworksOverlap { .. } => {
            (Code::Conflict, "choose address ranges that do not overlap")
        }
        Refusal::AddressUnfit { network, .. } => {
            let hint = format!("`scrapctl network info {network}` shows its addresses");
            return (Code::BadManifest, hint);
        }
        _ => (
            Code::Exhausted,
            "purge grains that are in the trash (`scrapctl ls --trashed`), or make the pool larger",
        ),
    };
    (code, hint.to_owned())
}

/// Returns a hint for a node that cannot be removed because it still owns a grain.
fn still_owns_hint(grain: &str) -> String {
    format!(
        "bring the node back, or start the grain elsewhere: `scrapctl failover {grain} --dry-run`. If there is no copy, remove the grain with `scrapctl rm {grain}`"
    )
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NoLeader { .. } => {
                Self::no_leader(&format!("{error}; nothing was changed"))
            }
            ProposeError::Unknown { .. } => Self::unknown_outcome(error.to_string()),
            ProposeError::TooLarge { .. } => Self::new(Code::PayloadTooLarge, error.to_string())
                .hint("split the manifests into several files"),
            ProposeError::Closed => Self::unavailable("this node is stopping; nothing was changed"),
        }
    }
}

impl From<InvalidBody> for ApiError {
    fn from(body: InvalidBody) -> Self {
        let mut failure = Self::new(body.code, body.to_string());
        failure.problem.hint = body.errors.iter().find_map(|error| error.hint.clone());
        let concerns_whole_body = body.errors.iter().any(|error| error.pointer.is_empty());
        if failure.problem.hint.is_none() && (concerns_whole_body || body.code == Code::BadJson) {
            failure = failure.hint(WHOLE_BODY);
        }
        failure.errors(body.errors)
    }
}

impl From<JoinError> for ApiError {
    fn from(error: JoinError) -> Self {
        Self::internal(error.to_string())
    }
}

impl From<ManifestErrors> for ApiError {
    fn from(errors: ManifestErrors) -> Self {
        bad_manifest(errors.field_errors())
    }
}

/// Creates a failure for an invalid manifest. The first error is the description, and `errors` contains all.
pub(crate) fn bad_manifest(errors: Vec<FieldError>) -> ApiError {
    let detail = match errors.as_slice() {
        [] => "the manifest is invalid".to_owned(),
        [only] => only.detail.clone(),
        [first, rest @ ..] => format!("{} (and {} more)", first.detail, rest.len()),
    };
    let hint = errors.iter().find_map(|error| error.hint.clone());
    ApiError::new(Code::BadManifest, detail).optional_hint(hint).errors(errors)
}

impl From<InvalidId> for ApiError {
    fn from(error: InvalidId) -> Self {
        let hint = match error.what {
            "an operation id" => "`scrapctl op ls` lists operations with their ids",
            "a name" => "use a name as `scrapctl ls` shows it: a-z, 0-9 and -",
            _ => "copy the id from the output of `scrapctl`",
        };
        Self::new(Code::BadRequest, error.to_string()).hint(hint)
    }
}

/// Hint for a missing or invalid invitation.
const INVITE: &str = "ask an admin for a new invitation: `scrapctl node add NAME`";

/// Hint for a program that does not exist in the grain.
pub(crate) const NO_PROGRAM: &str =
    "the program must exist inside the grain; it is not run by a shell";

/// Hint for a user that does not exist in the grain.
pub(crate) const NO_USER: &str = "use a user from /etc/passwd of the grain, or a numeric `uid:gid`";

/// Converts an error of the runtime.
pub(crate) fn from_runtime(error: &RuntimeError, name: &str) -> ApiError {
    // The error contains the id of the grain, but users know its name.
    let causes = format!("grain `{name}`: {}", crate::logging::chain(&error.cause));
    match &error.cause {
        RuntimeCause::NotRunning => {
            let hint = format!(
                "start it with `scrapctl start {name}`, or see why it does not run: `scrapctl info {name}`"
            );
            ApiError::new(Code::NotRunning, format!("grain `{name}` is not running")).hint(hint)
        }
        RuntimeCause::Stale { .. } => ApiError::unavailable(causes),
        RuntimeCause::Program { .. } => ApiError::new(Code::BadRequest, causes).hint(NO_PROGRAM),
        RuntimeCause::NoUser { .. } => ApiError::new(Code::BadRequest, causes).hint(NO_USER),
        RuntimeCause::NotPossible { .. } => ApiError::new(Code::BadRequest, causes),
        RuntimeCause::NotReady { what, hint } => {
            ApiError::internal(format!("grain `{name}`: {what}")).hint(hint.replace("GRAIN", name))
        }
        RuntimeCause::StillAlive { .. } | RuntimeCause::Io { .. } => {
            tracing::error!(grain = name, error = %causes, "runtime failed");
            ApiError::internal(causes)
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(&*self.problem)).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if self.problem.code == Code::Unauthenticated {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(seconds) = self.retry_after {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.noted {
            response.extensions_mut().insert(AlreadyAudited);
        }
        // `request_log` adds the request id to it.
        response.extensions_mut().insert(*self.problem);
        response
    }
}

#[cfg(test)]
mod tests;
