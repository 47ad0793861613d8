//! Ends long responses when the server stops or the client loses access.

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::state::cluster::Cluster;
use scrap_host::os::clock;
use scrap_schema::time::Timestamp;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::api::access::authentication::token_expiry;
use crate::api::access::principal::{GrainScope, Principal, PrincipalSource};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::Api;

/// Maximum time between two checks whether a token has expired.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Ends long responses when the server stops or the client loses access: its token was revoked or has expired, the
/// grain got another owner label, or the node that forwarded the request was removed.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamGuard {
    server: CancellationToken,
    _held: Option<Arc<DropGuard>>,
    ends: CancellationToken,
}

impl StreamGuard {
    /// Creates a guard that ends only with the server.
    pub(crate) fn with(server: CancellationToken) -> Self {
        Self { ends: server.clone(), server, _held: None }
    }

    /// Waits until the response has to end.
    pub(crate) async fn cancelled(&self) {
        self.ends.cancelled().await;
    }

    /// Returns whether the response has to end.
    pub(crate) fn has_ended(&self) -> bool {
        self.ends.is_cancelled()
    }

    /// Checks that the client still has access to a grain. The client may have sent the first part of its body slowly.
    ///
    /// # Errors
    /// If the server stops, or if the client lost access. In the second case the error is the same as for a grain that
    /// does not exist.
    pub(crate) fn check_access(&self, grain: &str) -> ApiResult<()> {
        match (self.server.is_cancelled(), self.has_ended()) {
            (true, _) => Err(ApiError::unavailable(self.end_reason())),
            (false, true) => Err(ApiError::not_found("grain", grain)),
            (false, false) => Ok(()),
        }
    }

    /// Returns why the response ends.
    pub(crate) fn end_reason(&self) -> String {
        match self.server.is_cancelled() {
            true => "the node is stopping".to_owned(),
            false => {
                "access has ended: the token was revoked or has expired, the labels of the grain have changed, or the node that forwarded the request was removed"
                    .to_owned()
            }
        }
    }

    /// Returns a guard that also ends when `held` returns `None`. Otherwise `held` returns the time when the access
    /// expires.
    fn with_condition(
        self,
        api: &Api,
        held: impl Fn(&Cluster) -> Option<Timestamp> + Send + 'static,
    ) -> Self {
        let ends = self.server.child_token();
        let (consensus, ended) = (api.daemon.consensus.clone(), ends.clone());
        tokio::spawn(async move {
            let mut changes = consensus.applied_index();
            loop {
                let until = consensus.read(&held);
                let Some(until) = until else { break };
                let left = Duration::from_millis(until.since(clock::wall()).ms());
                tokio::select! {
                    () = ended.cancelled() => return,
                    changed = changes.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep(left.min(TOKEN_CHECK_INTERVAL)) => (),
                }
            }
            ended.cancel();
        });
        Self { _held: Some(Arc::new(ends.clone().drop_guard())), ends, ..self }
    }
}

impl<S: Send + Sync> axum::extract::FromRequestParts<S> for StreamGuard {
    type Rejection = std::convert::Infallible;
    async fn from_request_parts(
        parts: &mut axum::http::request::Parts,
        _: &S,
    ) -> Result<Self, Self::Rejection> {
        let closing = parts.extensions.get::<Self>().cloned().unwrap_or_default();
        let source = parts.extensions.get::<Principal>().map(|principal| &principal.source);
        Ok(match (source, parts.extensions.get::<Api>()) {
            (Some(PrincipalSource::Token(name, digest)), Some(api)) => {
                let (name, digest) = (name.clone(), digest.clone());
                let scope = parts.extensions.get::<GrainScope>().cloned();
                let scope = scope.map(|scope| api.read(|cluster| scope.still_valid(cluster)));
                closing.with_condition(api, move |cluster| {
                    let is_in_scope = scope.as_ref().is_none_or(|is_valid| is_valid(cluster));
                    token_expiry(cluster, &name, &digest).filter(|_| is_in_scope)
                })
            }
            (Some(PrincipalSource::UserElsewhere(node)), Some(api)) => {
                let node = *node;
                closing.with_condition(api, move |cluster| {
                    (!cluster.was_removed(node)).then_some(Timestamp(i64::MAX))
                })
            }
            _ => closing,
        })
    }
}
