//! Commits the changes that clients request, and waits for the operations that they start. Handlers propose changes
//! only with [`Api::propose`], [`Api::try_propose`] and [`Api::propose_next`].

use std::ops::Deref;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use scrap_decide::apply::proposal_policy::{require_platform, require_versions};
use scrap_decide::state::cluster::{Cluster, Outcome};
use scrap_decide::state::refusal::Refusal;
use scrap_decide::state::rules::cancellable;
use scrap_host::os::clock;
use scrap_schema::api::OperationView;
use scrap_schema::command::{Command, IdempotencyKey, Proposal};
use scrap_schema::id::OperationId;
use scrap_schema::problem::Code;
use tokio::time::Instant;

use super::error::{ApiError, ApiResult};
use super::input::{ApiRequest, wait};
use super::state::{Api, json_response};
use crate::api::access::grants::check_grants;
use crate::api::server::stream_guard::StreamGuard;
use crate::api::view;

/// How long a request waits until its entry is applied on this node. On the leader it already is.
const APPLY_LIMIT: Duration = Duration::from_secs(5);

/// Returns whether a command is exempt from the limit for changes. This is so if it ends something that was counted
/// when it was created. Commands that would have no effect are counted.
fn is_exempt_from_rate_limit(cluster: &Cluster, command: &Command) -> bool {
    if let Command::CancelOperation { operation } = command {
        let found = cluster.operations.get(operation).filter(|it| !it.cancel_requested);
        return found.is_some_and(|it| cancellable(cluster, it).is_ok());
    }
    if let Command::PurgeGrain { grain, if_index: None } = command {
        let found = cluster.grains.get(grain).filter(|it| it.trashed_until.is_some());
        return found.is_some_and(|it| it.operation.is_none());
    }
    matches!(command, Command::RevokeToken { .. } | Command::SignOut { .. })
}

impl Api {
    /// Commits a change to the log. This is one atomic step, even if the client disconnects.
    pub(crate) async fn propose(
        &self,
        request: &ApiRequest,
        command: Command,
    ) -> ApiResult<Outcome> {
        Ok(self.try_propose(request, command).await??)
    }

    /// Commits a change with [`Self::propose`], and returns a response without content.
    pub(crate) async fn propose_and_confirm(
        &self,
        request: &ApiRequest,
        command: Command,
    ) -> ApiResult {
        self.propose(request, command).await?;
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    /// Commits a change like [`Self::propose`], but returns a refusal as a value.
    pub(crate) async fn try_propose(
        &self,
        request: &ApiRequest,
        command: Command,
    ) -> ApiResult<Result<Outcome, Refusal>> {
        self.commit(request, request.key()?, command).await
    }

    /// Commits a further change for a request. The idempotency key of the request identifies only the first one.
    pub(crate) async fn propose_next(
        &self,
        request: &ApiRequest,
        command: Command,
    ) -> ApiResult<Result<Outcome, Refusal>> {
        self.commit(request, None, command).await
    }

    async fn commit(
        &self,
        request: &ApiRequest,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> ApiResult<Result<Outcome, Refusal>> {
        let login = self.daemon.login.as_ref();
        self.read(|cluster| check_grants(cluster, login, &request.principal, &command))?;
        if !self.read(|cluster| is_exempt_from_rate_limit(cluster, &command)) {
            self.daemon.limits.count_change(&request.principal)?;
        }
        // Before the command is in the log, because an older daemon could not read the log any further.
        let supported = self.read(|cluster| require_versions(cluster, &command));
        let supported = supported.and_then(|()| self.read(|it| require_platform(it, &command)));
        if let Err(refusal) = supported {
            return Ok(Err(request.principal.redact(refusal)));
        }
        let message = self.read(|cluster| cluster.with_names(&command.to_string()));
        let by = Some(request.principal.who.clone());
        let proposal = Proposal { at: clock::wall(), key, by, command };
        let committed = self.daemon.consensus.propose(proposal).await.map_err(|error| {
            tracing::warn!(command = message, %error, "change was not confirmed");
            match (ApiError::from(error), self.daemon.consensus.leadership().borrow().is_leader) {
                (failure, true) if failure.problem.code == Code::NoLeader => self.no_quorum_error(
                    "nothing was changed: the leader can reach no majority of the voters",
                ),
                (failure, _) => failure,
            }
        })?;
        match &committed.outcome {
            Ok(_) => tracing::info!(
                command = message,
                index = committed.index,
                repeated = committed.repeated,
                "change committed"
            ),
            Err(refusal) => tracing::info!(command = message, %refusal, "change refused"),
        }
        // After the limit, a read may return the previous state. The change itself is committed.
        self.daemon.consensus.wait_applied(committed.index, APPLY_LIMIT).await;
        self.read(|cluster| self.links.follow(cluster));
        Ok(committed.outcome.map_err(|refusal| request.principal.redact(refusal)))
    }

    /// Waits until an operation has ended, `wait` has passed or the response has to end. Returns the operation with the
    /// log index.
    pub(crate) async fn operation_after(
        &self,
        id: OperationId,
        wait: Option<Duration>,
        closing: &StreamGuard,
    ) -> ApiResult<(u64, OperationView)> {
        let deadline = Instant::now() + wait.unwrap_or_default();
        let mut changes = self.daemon.consensus.applied_index();
        loop {
            changes.borrow_and_update();
            let (index, view) = self.with_view_input(|input| {
                let operation = input.cluster.operations.get(&id);
                (input.cluster.index, operation.map(|operation| view::operation(input, operation)))
            });
            let view = view.ok_or_else(|| ApiError::not_found("operation", id))?;
            if view.state.is_final() || Instant::now() >= deadline {
                return Ok((index, view));
            }
            tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() {
                        return Ok((index, view));
                    }
                }
                () = tokio::time::sleep_until(deadline) => (),
                () = closing.cancelled() => return Ok((index, view)),
            }
        }
    }
}

/// A request whose client can wait for an operation.
pub(crate) struct OperationRequest {
    request: ApiRequest,
    closing: StreamGuard,
}

impl FromRequest<Api> for OperationRequest {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &Api) -> ApiResult<Self> {
        let (mut parts, body) = request.into_parts();
        let Ok(closing) = StreamGuard::from_request_parts(&mut parts, api).await;
        let request = ApiRequest::from_request(Request::from_parts(parts, body), api).await?;
        Ok(Self { request, closing })
    }
}

impl Deref for OperationRequest {
    type Target = ApiRequest;

    fn deref(&self) -> &ApiRequest {
        &self.request
    }
}

impl OperationRequest {
    /// Returns how long the client waits. Fails if the query has another parameter than `wait`. Call this before a
    /// proposal, so that an invalid request changes nothing.
    pub(crate) fn validate_wait(&self) -> ApiResult<Option<Duration>> {
        wait(&self.headers, &self.query(&["wait"])?)
    }

    /// Returns the response with the operation that this request has started.
    pub(crate) async fn started(&self, api: &Api, outcome: Outcome) -> ApiResult {
        let (Outcome::Operation { operation } | Outcome::Grain { operation: Some(operation), .. }) =
            outcome
        else {
            return Err(ApiError::internal("the change was committed but started no operation"));
        };
        self.respond(api, operation).await
    }

    /// Waits for an operation, and returns it as a response: 202 while it runs, 200 if it has ended.
    pub(crate) async fn respond(&self, api: &Api, id: OperationId) -> ApiResult {
        let (index, view) = api.operation_after(id, self.validate_wait()?, &self.closing).await?;
        let location = [(header::LOCATION, format!("/v1/operations/{}", view.id))];
        let response = (location, json_response(index, &view)).into_response();
        if view.state.is_final() {
            return Ok(response);
        }
        Ok((StatusCode::ACCEPTED, [(header::RETRY_AFTER, "1")], response).into_response())
    }
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::GrainId;

    use super::*;

    #[test]
    fn cancelling_nothing_counts_towards_the_rate_limit() {
        let cluster = Cluster::default();
        let (operation, grain, if_index) = (OperationId(1), GrainId(1), None);
        assert!(!is_exempt_from_rate_limit(&cluster, &Command::CancelOperation { operation }));
        assert!(!is_exempt_from_rate_limit(&cluster, &Command::PurgeGrain { grain, if_index }));
        assert!(is_exempt_from_rate_limit(
            &cluster,
            &Command::RevokeToken { name: "ana".parse().unwrap() }
        ));
    }
}
