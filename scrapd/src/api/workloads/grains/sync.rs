//! Lets responses that tell a client about a write wait for the synchronous copy, like the packets of the grain.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt as _;
use scrap_schema::id::GrainId;

use super::exec_stream::{end_frame, is_end_frame};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::state::Api;

/// Interval in which a response that waits checks whether a copy can be reached.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Waits until the synchronous copy has what the grain has made durable, or with `all_writes` everything. Returns at
/// once for a grain without one.
///
/// # Errors
/// Returns an error if the grain is silent or has stopped.
pub(super) async fn wait_for_copy(api: &Api, grain: GrainId, all_writes: bool) -> ApiResult<()> {
    let is_gated =
        || api.read(|cluster| cluster.grains.get(&grain).is_some_and(|it| cluster.is_gated(it)));
    let silent = || {
        api.read(|cluster| Some(cluster.silenced_by(cluster.grains.get(&grain)?)?.name.to_string()))
    };
    if !is_gated() {
        return Ok(());
    }
    let gates = api.daemon.agent.gates();
    let held = tokio::task::spawn_blocking(move || gates.hold_response(grain, all_writes)).await;
    api.daemon.agent.wake();
    let is_silent = async {
        tokio::time::sleep(CHECK_EVERY).await;
        while silent().is_none() {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    };
    let is_released = tokio::select! {
        biased;
        released = async { held.ok()?.await.ok() } => released.is_some(),
        () = is_silent => false,
    };
    if is_released || !is_gated() {
        return Ok(());
    }
    let name = api.read(|cluster| cluster.grain_name(grain));
    let detail =
        format!("what grain `{name}` has written is on its node, but not on its synchronous copy");
    let name = silent().unwrap_or(name);
    Err(ApiError::unavailable(detail).hint(format!("`scrapctl info {name}` shows its copies")))
}

/// Lets the exit status of a program wait for the synchronous copy. Its output does not wait, so that an operator can
/// work in a grain that is silent.
pub(super) fn hold_exit(api: Api, grain: GrainId, response: Response) -> Response {
    response.map(|body| {
        Body::from_stream(body.into_data_stream().then(move |frame| {
            let api = api.clone();
            async move {
                if frame.as_ref().is_ok_and(|frame| is_end_frame(frame))
                    && let Err(error) = wait_for_copy(&api, grain, true).await
                {
                    let (detail, hint) = (&error.problem.detail, error.problem.hint.as_deref());
                    let text = format!(
                        "the program has ended, and {detail}; {}",
                        hint.unwrap_or_default()
                    );
                    return Ok(end_frame(None, Some(text)));
                }
                frame
            }
        }))
    })
}
