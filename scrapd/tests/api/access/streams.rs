//! Tests open streams: they end with the rights of their client, contain only its grains, and are limited in number.

use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt as _;
use scrapd::api::ApiLimits;
use scrapd::trust::Caller;
use serde_json::json;
use tower::ServiceExt;

use super::{send_as_client, sent_to, token};
use crate::lab::{self, LIMIT, Lab, Node};

/// Revoking a token also ends its open streams.
#[tokio::test(flavor = "multi_thread")]
async fn revoking_token_closes_its_streams() {
    let lab = Lab::one().await;
    let bearer = token(&lab, "phone", "viewer", json!({})).await;
    let (status, stream) = follow(&lab.nodes[0], &bearer).await;
    assert_eq!(status, 200);
    let reading = tokio::spawn(axum::body::to_bytes(stream, 4 << 20));
    assert!(!reading.is_finished());
    lab.send("DELETE", "/v1/tokens/phone", &[], "").await.ok(204);
    tokio::time::timeout(LIMIT, reading).await.expect("the stream is still open").unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_receives_events_of_own_grains_only() {
    let lab = Lab::one().await;
    let hers = token(&lab, "ana", "owner", json!({"app": "web"})).await;
    let all = token(&lab, "bo", "viewer", json!({})).await;
    let (mut hers, mut all) =
        (follow(&lab.nodes[0], &hers).await.1, follow(&lab.nodes[0], &all).await.1);
    let mailbox = lab.grain("mailbox").await.to_string();
    let web = lab.grain("web").await.to_string();
    let everything = read_until(&mut all, &web).await;
    assert!(everything.contains(&mailbox), "{everything}");
    let received = read_until(&mut hers, &web).await;
    assert!(!received.contains("mailbox") && !received.contains(&mailbox), "{received}");
}

/// When a grain gets another owner, open requests of the previous owner end.
#[tokio::test(flavor = "multi_thread")]
async fn changing_owner_label_closes_sessions_of_previous_owner() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    crate::streams::run(&lab.nodes[0], grain).await;
    let hers = token(&lab, "ana", "owner", json!({"app": "web"})).await;
    let request = |method: &str, path: &str, body| {
        let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
        request.header("authorization", format!("Bearer {hers}")).body(body).unwrap()
    };
    let node = &lab.nodes[0];
    let logs = request("GET", "/v1/grains/web/logs?follow=true", Body::empty());
    let logs = node.router.clone().oneshot(logs).await.unwrap();
    assert_eq!(logs.status().as_u16(), 200);
    let logs = tokio::spawn(axum::body::to_bytes(logs.into_body(), 4 << 20));
    let (rest, body) = tokio::sync::mpsc::channel::<Result<&str, std::io::Error>>(1);
    let body = futures_util::stream::unfold(body, |mut body| async {
        let piece = body.recv().await?;
        Some((piece, body))
    });
    let stop = request("POST", "/v1/grains/web/stop", Body::from_stream(body));
    let stop = tokio::spawn(sent_to(node.router.clone(), stop));
    rest.send(Ok("{")).await.unwrap();
    // The server takes the second piece only after the first one. By then it has checked the owner of the grain.
    rest.send(Ok(" ")).await.unwrap();
    assert!(!logs.is_finished() && !stop.is_finished());

    let given = lab::manifest("web").replace(r#""app":"web""#, r#""app":"bo""#);
    lab.send("PUT", "/v1/grains/web", &[lab::JSON, ("if-match", "*")], &given).await.ok(200);
    rest.send(Ok("}")).await.unwrap();
    drop(rest);
    let (status, output) = stop.await.unwrap();
    assert_eq!(status, 404, "{output}");
    tokio::time::timeout(LIMIT, logs).await.expect("the log is still open").unwrap().unwrap();
}

/// Streams stay open as long as the client reads them. Without a limit, one token could open them until memory is
/// exhausted.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_per_token_are_limited() {
    let lab = Lab::one().await;
    let node = &lab.nodes[0];
    let [greedy, other] = [
        token(&lab, "greedy", "viewer", json!({})).await,
        token(&lab, "other", "viewer", json!({})).await,
    ];
    let most = ApiLimits::default().at_once;
    let mut streams = Vec::new();
    for _ in 0..most {
        let (status, stream) = follow(node, &greedy).await;
        assert_eq!(status, 200);
        streams.push(stream);
    }
    let (status, output) = send_as_client(node, "GET", "/v1/grains", Some(&greedy)).await;
    assert!(status == 429 && output.contains("at_once"), "{status} {output}");
    assert_eq!(send_as_client(node, "GET", "/v1/grains", Some(&other)).await.0, 200);
    streams.pop();
    assert_eq!(send_as_client(node, "GET", "/v1/grains", Some(&greedy)).await.0, 200);
    assert_eq!(follow(node, &greedy).await.0, 200);
}

/// Opens a stream of events.
async fn follow(node: &Node, token: &str) -> (u16, Body) {
    let request = Request::builder().uri("/v1/events").extension(Caller::Anonymous);
    let request = request.header("accept", "text/event-stream");
    let request = request.header("authorization", format!("Bearer {token}"));
    let answer = node.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    (answer.status().as_u16(), answer.into_body())
}

/// Reads a stream until it contains this text. Returns everything that was read.
async fn read_until(stream: &mut Body, last: &str) -> String {
    let mut received = String::new();
    while !received.contains(last) {
        let frame = tokio::time::timeout(LIMIT, stream.frame()).await;
        let frame =
            frame.unwrap_or_else(|_| panic!("the stream does not contain `{last}`: {received}"));
        received += std::str::from_utf8(&frame.unwrap().unwrap().into_data().unwrap()).unwrap();
    }
    received
}
