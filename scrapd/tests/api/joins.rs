//! Tests that one invitation admits only one machine, however many use it and however often.

use axum::body::Body;
use axum::http::Request;
use futures_util::future::join_all;
use scrap_host::os::clock;
use scrap_schema::unit::Span;
use scrap_schema::version::DaemonVersion;
use scrapd::trust::{Caller, NodeKey};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::lab::{Lab, wait_for};
use super::maintenance::register;

/// Number of machines that use one invitation at the same time.
const AT_ONCE: usize = 50;
/// Number of rejected attempts of each kind, unless `SCRAP_REJECTED_JOINS` sets it.
const EACH: usize = 20;
/// Validity of the invitation that expires during the test. The daemon rejects one that expires before it is stored.
const SHORT: Span = Span::from_secs(5);

/// Creates an invitation and returns its token.
async fn invite(lab: &Lab, name: &str, node: Value, expires: &str) -> String {
    let body = json!({"name": name, "role": "join", "node": node, "expires": expires});
    let token = lab.post("/v1/tokens", &body.to_string()).await.ok(201).json();
    token["bearer"].as_str().unwrap().to_owned()
}

/// Sends the request of a machine that joins.
async fn join(lab: &Lab, token: &str, name: &str, role: &str, request: &str) -> (u16, Value) {
    let body = json!({
        "name": name, "role": role, "labels": {},
        "addresses": {"api": "127.0.0.1:1", "peer": "127.0.0.1:2"},
        "facts": {"cpu": 4, "memory": "8GiB", "disk": "100GiB", "arch": "x86_64", "os": "linux", "templates": ["process"], "version": DaemonVersion::OLDEST_PEER.to_string()},
        "request": request,
    });
    let request = Request::builder().method("POST").uri("/v1/nodes").extension(Caller::Anonymous);
    let request = request
        .header("content-type", "application/json")
        .header("idempotency-key", format!("{name}-{}", &token[..token.len() - 64]))
        .header("authorization", format!("Bearer {token}"));
    let request = request.body(Body::from(body.to_string())).unwrap();
    let answer = lab.nodes[0].router.clone().oneshot(request).await.unwrap();
    let status = answer.status().as_u16();
    let body = axum::body::to_bytes(answer.into_body(), 1 << 20).await.unwrap();
    (status, serde_json::from_slice(&body).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn join_requires_invitation_and_admits_one_machine() {
    let lab = Lab::one().await;
    let members = || lab.nodes[0].daemon.consensus.read(|cluster| cluster.nodes.len());
    let request = NodeKey::generate().unwrap().request().unwrap();
    let any = json!({"role": "data"});
    let short = invite(&lab, "short", any.clone(), &SHORT.to_string()).await;
    let created_at = clock::wall();
    let invitation = invite(&lab, "door", any.clone(), "1h").await;
    let names: Vec<String> = (0..AT_ONCE).map(|number| format!("m{number}")).collect();
    let asked = names.iter().map(|name| join(&lab, &invitation, name, "data", &request));
    let taken = join_all(asked).await.iter().filter(|(status, _)| *status == 201).count();
    assert_eq!((taken, members()), (1, 2), "one of {AT_ONCE}");

    let witness = invite(&lab, "eye", json!({"role": "witness"}), "1h").await;
    let named = invite(&lab, "eve", json!({"role": "data", "name": "eve"}), "1h").await;
    wait_for("an invitation to expire", async || clock::wall() > created_at + SHORT).await;
    let each = std::env::var("SCRAP_REJECTED_JOINS").map_or(EACH, |each| each.parse().unwrap());
    let mut refused = 0;
    for number in 0..each {
        let name = format!("x{number}");
        let guessed = invite(&lab, &format!("g{number}"), any.clone(), "1h").await;
        let flipped = if guessed.ends_with('0') { "1" } else { "0" };
        let guessed = format!("{}{flipped}", &guessed[..guessed.len() - 1]);
        for (why, token) in [
            ("used", &invitation),
            ("of another role", &witness),
            ("for another machine", &named),
            ("expired", &short),
            ("guessed", &guessed),
        ] {
            let (status, output) = join(&lab, token, &name, "data", &request).await;
            assert!(matches!(status, 401 | 403 | 409), "{why}: {status} {output}");
            assert!(!output.to_string().contains(&invitation[invitation.len() - 64..]), "{output}");
            refused += 1;
        }
    }
    assert_eq!(members(), 2);
    println!("figure: {AT_ONCE} machines with one invitation at once: {taken} joined");
    println!(
        "figure: {refused} attempts with used, expired, guessed and wrong invitations: 0 joined"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_with_an_older_version_than_all_nodes_cannot_join() {
    let lab = Lab::one().await;
    let request = NodeKey::generate().unwrap().request().unwrap();
    let invitation = invite(&lab, "door", json!({"role": "data"}), "1h").await;
    register(&lab).await;
    let (status, refused) = join(&lab, &invitation, "old", "data", &request).await;
    assert_eq!((status, &refused["code"]), (409, &json!("wrong-state")), "{refused}");
    assert_eq!(lab.nodes[0].daemon.consensus.read(|cluster| cluster.nodes.len()), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn invited_machine_can_read_its_name_and_role() {
    let lab = Lab::one().await;
    let token = invite(&lab, "door", json!({"role": "witness", "name": "pi"}), "1h").await;
    let (status, body) =
        crate::access::send_as_client(&lab.nodes[0], "GET", "/v1/invitation", Some(&token)).await;
    let expected = json!({"name": "pi", "role": "witness", "zfs": false, "containers": false});
    assert_eq!((status, serde_json::from_str::<Value>(&body).unwrap()), (200, expected));
}
