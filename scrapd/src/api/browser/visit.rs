//! What a node does for the requests of a browser that is signed in: it records the use of the token, and lets moves go
//! first.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::Response;
use scrap_decide::state::cluster::{Cluster, Stage};
use scrap_host::os::clock;
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::unit::Span;
use tokio::sync::Semaphore;

use crate::api::access::principal::{Principal, PrincipalSource};
use crate::api::request::state::Api;

/// The last use of a token is written to the log at most this often, and for one token at a time.
const USE_INTERVAL: Span = Span::from_secs(3_600);
static RECORDING_USE: Semaphore = Semaphore::const_new(1);
/// How long a read waits for the downtime of a move to end. Beside a longer downtime, its cost is small.
const MOVE_WAIT: Duration = Duration::from_millis(300);

/// Middleware behind the authentication.
pub(crate) async fn attend(State(api): State<Api>, request: Request, next: Next) -> Response {
    let source = Principal::of(request.extensions()).ok().map(|it| &it.source);
    if let Some(PrincipalSource::Token(name, _)) = source
        && request.headers().contains_key(header::COOKIE)
    {
        record_use(&api, name);
        if request.method() == Method::GET {
            let mut changes = api.daemon.consensus.changes();
            let has_ended =
                async { while api.read(has_downtime) && changes.changed().await.is_ok() {} };
            // Ignored: the read continues beside the move.
            drop(tokio::time::timeout(MOVE_WAIT, has_ended).await);
        }
    }
    next.run(request).await
}

/// Returns whether a move has stopped a grain. Its steps need the same locks and cores as the lists of dashboards.
fn has_downtime(cluster: &Cluster) -> bool {
    cluster.grains.values().any(|it| {
        matches!(
            it.stage,
            Stage::Quiescing { .. } | Stage::Released { .. } | Stage::Starting { .. }
        )
    })
}

/// Records the use of a token, unless the last record is recent. The request does not wait for it.
fn record_use(api: &Api, name: &Name) {
    let is_due = api.read(|cluster| {
        let last = cluster.tokens.get(name).and_then(|token| token.last_use);
        last.is_none_or(|last| last + USE_INTERVAL < clock::wall())
    });
    let Some(permit) = is_due.then(|| RECORDING_USE.try_acquire().ok()).flatten() else { return };
    let consensus = api.daemon.consensus.clone();
    let command = Command::RecordTokenUse { name: name.clone(), credential: None };
    tokio::spawn(async move {
        let _permit = permit;
        if let Err(error) = consensus.propose_own(command).await {
            tracing::debug!(%error, "cannot record the use of a token");
        }
    });
}
