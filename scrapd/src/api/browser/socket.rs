//! Carries a request that streams in both directions over a WebSocket, because browsers cannot send one.
//!
//! Binary messages contain the bytes of the two bodies. A refusal is one text message with the problem.

use std::convert::Infallible;
use std::future::ready;

use axum::body::Body;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{FromRequestParts as _, Request};
use axum::http::request::Parts;
use axum::http::{Method, header};
use axum::middleware::Next;
use futures_util::{SinkExt as _, StreamExt as _};
use scrap_schema::problem::Code;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::header_text::text;
use crate::api::request::error::{ApiError, ApiResult};

/// Ends of the paths that a WebSocket can carry.
const PATHS: [&str; 2] = ["/exec", "/console"];
/// Maximum size of a message of the client, and of a refusal, in bytes.
const MESSAGE_MAX: usize = 256 << 10;

/// Returns whether a request opens such a WebSocket.
pub(super) fn is_wanted(request: &Request) -> bool {
    text(request.headers(), header::UPGRADE).is_some_and(|it| it.eq_ignore_ascii_case("websocket"))
        && PATHS.iter().any(|end| request.uri().path().ends_with(end))
}

/// Accepts the WebSocket, and handles it as a `POST` to the same path.
pub(super) async fn bridge(request: Request, next: Next) -> ApiResult {
    let (mut parts, _) = request.into_parts();
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let upgrade = upgrade.map_err(|why| ApiError::new(Code::BadRequest, why.body_text()))?;
    parts.method = Method::POST;
    let upgrade =
        upgrade.read_buffer_size(4 << 10).max_frame_size(MESSAGE_MAX).max_message_size(MESSAGE_MAX);
    Ok(upgrade.on_upgrade(|socket| carry(socket, parts, next)))
}

/// Carries both bodies until the response ends or the client disconnects.
async fn carry(socket: WebSocket, parts: Parts, next: Next) {
    let (mut to_client, mut from_client) = socket.split();
    let (input, queue) = mpsc::channel(1);
    let receive = async {
        while let Some(Ok(message)) = from_client.next().await {
            if let Message::Binary(bytes) = message {
                // A program can close its input and continue.
                drop(input.send(Ok::<_, Infallible>(bytes)).await);
            }
        }
    };
    let send = async {
        let request = Request::from_parts(parts, Body::from_stream(ReceiverStream::new(queue)));
        let response = next.run(request).await;
        if response.status().is_success() {
            let pieces = response.into_body().into_data_stream().take_while(|it| ready(it.is_ok()));
            return pieces.map(|piece| piece.map(Message::Binary)).forward(to_client).await;
        }
        let problem = axum::body::to_bytes(response.into_body(), MESSAGE_MAX).await?;
        to_client.send(Message::text(String::from_utf8_lossy(&problem).into_owned())).await?;
        to_client.close().await
    };
    tokio::select! {
        () = receive => (),
        sent = send => if let Err(error) = sent {
            tracing::debug!(%error, "WebSocket failed");
        },
    }
}
