//! Sends every request of the API with every role. No client exceeds its role or its grains, and no rejected request
//! changes anything.

use axum::body::Body;
use axum::http::Request;
use scrap_schema::id::NodeId;
use scrap_wire::ConnectionString;
use scrapd::api::{ApiLimits, ApiListener};
use scrapd::trust::Caller;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tower::ServiceExt;

use super::document::operations;
use super::lab::{LIMIT, Lab, Node};

mod grants;
mod scope;
mod streams;

/// Roles from the least to the most privileged.
const ROLES: [&str; 6] = ["nobody", "integration", "viewer", "owner", "operator", "admin"];
const ADMIN: usize = 5;

/// Paths that the role `integration` can read.
const INTEGRATION_PATHS: &[&str] = &[
    "/metrics",
    "/v1",
    "/v1/openapi.json",
    "/v1/cluster",
    "/v1/grains",
    "/v1/grains/{name}",
    "/v1/volumes",
    "/v1/volumes/{name}",
    "/v1/availability",
    "/v1/grains/{name}/availability",
    "/v1/routes",
    "/v1/integrations/traefik",
    "/v1/nodes",
    "/v1/nodes/{name}",
];
/// Actions that an owner can run on a grain.
const OWNER_ACTIONS: &[&str] = &[
    "exec",
    "console",
    "forward",
    "logs",
    "files",
    "download",
    "upload",
    "tree",
    "image",
    "start",
    "stop",
    "restart",
    "maintenance",
    "snapshots",
    "restore",
];
/// Prefixes of the paths that need an admin: nodes, networks, policies, templates, tokens, targets and settings of the
/// whole cluster.
const ADMINS: &[&str] = &[
    "/v1/nodes",
    "/v1/policies",
    "/v1/networks",
    "/v1/notifiers",
    "/v1/templates",
    "/v1/images/prune",
    "/v1/cluster",
    "/v1/tokens",
    "/v1/targets",
];

/// Returns the least privileged of [`ROLES`] that is allowed to send this request. Does not use the code under test.
fn least_role(method: &str, path: &str) -> usize {
    let last = path.rsplit('/').next().unwrap_or_default();
    let of_a_grain = path.starts_with("/v1/grains/{name}/");
    match method {
        _ if path.ends_with('z') || path == "/v1/authority" || path == "/v1/session" => 0,
        _ if path == "/v1/session/challenges" => 0,
        _ if path == "/v1/session/passkeys" => 2,
        _ if last == "source" => 4,
        _ if path == "/v1/session/links" || last == "release" => ADMIN,
        "POST" if path.starts_with("/v1/login") => 0,
        // Ends the login of the client itself.
        "DELETE" if path.starts_with("/v1/login") => 1,
        "GET" if path == "/v1/grains/{name}/snapshots" => 2,
        _ if of_a_grain && OWNER_ACTIONS.contains(&last) => 3,
        "GET" if INTEGRATION_PATHS.contains(&path) => 1,
        "GET" if path.starts_with("/v1/orphans/{id}/") || path == "/v1/secrets" => 4,
        "GET"
            if ["/v1/tokens", "/v1/audit", "/v1/nodes/{name}/logs", "/v1/nodes/{name}/checks"]
                .contains(&path) =>
        {
            ADMIN
        }
        "GET" if path == "/v1/invitation" || last == "tunnel" => ADMIN,
        _ if path.starts_with("/v1/recover") => ADMIN,
        _ if ["/v1/backups/discard", "/v1/backups/keep"].contains(&path) => ADMIN,
        _ if path == "/v1/targets/{name}/verify" => 4,
        _ if path == "/v1/cluster/git" => 4,
        _ if path.starts_with("/v1/backups/{id}") => 4,
        "GET" if last == "updates" || last == "catalogue" => 4,
        "GET" => 2,
        "POST" if ["power", "wake"].contains(&last) => 4,
        "POST" if path == "/v1/place" => 2,
        "DELETE" if path == "/v1/operations/{id}" => 3,
        _ if ADMINS.iter().any(|prefix| path.starts_with(prefix)) => ADMIN,
        _ => 4,
    }
}

/// Sends a request as a client on the network, with this token.
pub(crate) async fn send_as_client(
    node: &Node,
    method: &str,
    path: &str,
    token: Option<&str>,
) -> (u16, String) {
    let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
    let request = match token {
        Some(token) => request.header("authorization", format!("Bearer {token}")),
        None => request,
    };
    send_request(node, request.body(Body::empty()).unwrap()).await
}

async fn send_request(node: &Node, request: Request<Body>) -> (u16, String) {
    sent_to(node.router.clone(), request).await
}

async fn sent_to(router: axum::Router, request: Request<Body>) -> (u16, String) {
    let answer = router.oneshot(request);
    let answer = tokio::time::timeout(LIMIT, answer).await.expect("no response in time").unwrap();
    let status = answer.status().as_u16();
    let body = axum::body::to_bytes(answer.into_body(), 4 << 20);
    let body =
        tokio::time::timeout(LIMIT, body).await.expect("no end of the response in time").unwrap();
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Creates a token and returns it as it is sent in `Authorization`.
pub(crate) async fn token(lab: &Lab, name: &str, role: &str, grains: Value) -> String {
    let body = json!({"name": name, "role": role, "grains": grains});
    let token = lab.post("/v1/tokens", &body.to_string()).await.ok(201).json();
    token["bearer"].as_str().unwrap().to_owned()
}

/// Creates a token and returns the connection string with it.
pub(crate) async fn create_token(lab: &Lab, name: &str, role: &str) -> ConnectionString {
    let body = json!({"name": name, "role": role});
    let token = lab.post("/v1/tokens", &body.to_string()).await.ok(201).json();
    token["pass"].as_str().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_role_are_rejected() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let (mut asked_for, mut refusals) = (0, 0);
    for (role, called) in ROLES.iter().enumerate() {
        let grains = if *called == "owner" { json!({"app": "web"}) } else { json!({}) };
        let token = match role {
            0 => None,
            _ => Some(token(&lab, called, called, grains).await),
        };
        for (method, path) in operations() {
            let (index, takes) = (lab.index(), least_role(&method, &path));
            let filled = path.replace("{name}", "web").replace("{id}", "nothing");
            // Tokens for some grains are tested below.
            let concerns_all_grains = *called != "owner"
                || path.starts_with("/v1/grains/{name}") && !path.ends_with("placement");
            if role >= takes && (role == ADMIN && method != "GET" || !concerns_all_grains) {
                continue;
            }
            let (status, text) =
                send_as_client(&lab.nodes[0], &method, &filled, token.as_deref()).await;
            let refused = matches!(status, 401 | 403);
            (asked_for, refusals) = (asked_for + 1, refusals + usize::from(refused));
            assert_eq!(refused, role < takes, "{called} sends {method} {path}: {status} {text}");
            if refused {
                let code = if role == 0 { "who-are-you" } else { "not-trusted" };
                assert!(text.contains(code) && text.contains("hint"), "{text}");
                assert_eq!(lab.index(), index, "{method} {path} changed something");
            }
        }
    }
    let operations = operations().len();
    println!(
        "figure: {operations} operations, asked {asked_for} times in {} roles: {refusals} rejected, no forbidden request accepted",
        ROLES.len()
    );
    let integration = token(&lab, "reader", "integration", json!({})).await;
    for (token, [there, method]) in [(None, [401, 401]), (Some(&integration), [404, 405])] {
        let token = token.map(String::as_str);
        assert_eq!(send_as_client(&lab.nodes[0], "GET", "/v1/secret-door", token).await.0, there);
        assert_eq!(send_as_client(&lab.nodes[0], "TRACE", "/v1/grains", token).await.0, method);
    }
}

/// An invitation allows a machine to join, and no other request.
#[tokio::test(flavor = "multi_thread")]
async fn invitation_only_allows_join() {
    let lab = Lab::one().await;
    let invitation = json!({"name": "door", "role": "join", "node": {"role": "data"}}).to_string();
    let invitation = lab.post("/v1/tokens", &invitation).await.ok(201).json();
    let invitation = invitation["bearer"].as_str().unwrap();
    for (method, path) in operations() {
        let for_joining = [("POST", "/v1/nodes"), ("GET", "/v1/invitation")];
        let may = least_role(&method, &path) == 0 || for_joining.contains(&(&*method, &*path));
        let filled = path.replace("{name}", "web").replace("{id}", "nothing");
        let (status, output) =
            send_as_client(&lab.nodes[0], &method, &filled, Some(invitation)).await;
        assert_eq!(status == 403, !may, "{method} {path}: {status} {output}");
    }
}

/// Every rejected request is written to the audit log once, no matter which part of the server rejects it.
#[tokio::test(flavor = "multi_thread")]
async fn every_rejection_is_audited_once() {
    let lab = Lab::one().await;
    let node = &lab.nodes[0];
    let bearer = token(&lab, "ana", "operator", json!({})).await;
    let policy = json!({"apiVersion": "scrap/v1", "kind": "Policy", "metadata": {"name": "mine"}, "spec": {}});
    let request = Request::builder().method("POST").uri("/v1/apply").extension(Caller::Anonymous);
    let request = request.header("content-type", "application/json");
    let request = request.header("authorization", format!("Bearer {bearer}"));
    let (status, output) =
        send_request(node, request.body(Body::from(policy.to_string())).unwrap()).await;
    assert_eq!(status, 403, "{output}");
    assert_eq!(send_as_client(node, "GET", "/v1/tokens", Some(&bearer)).await.0, 403);
    let (shutdown, consensus) =
        (tokio_util::sync::CancellationToken::new(), &node.daemon.consensus);
    shutdown.cancel();
    node.daemon
        .audit_buffer
        .clone()
        .report_entries(node.daemon.me, consensus.clone(), shutdown)
        .await;
    let entries = lab.get("/v1/audit").await.ok(200).json()["entries"].clone();
    let refused = entries.as_array().unwrap().iter().filter(|entry| !entry["refused"].is_null());
    let output = |it: &Value| (it["what"].as_str().unwrap().to_owned(), it["times"].as_u64());
    let mut refused: Vec<_> = refused.map(output).collect();
    refused.sort_unstable();
    let once = |request: &str| (request.to_owned(), None);
    assert_eq!(refused, [once("GET /v1/tokens"), once("POST /v1/apply")], "{entries:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_revoked_and_join_tokens_are_rejected() {
    let lab = Lab::one().await;
    let good = token(&lab, "laptop", "viewer", json!({})).await;
    let status_with =
        async |token: &str| send_as_client(&lab.nodes[0], "GET", "/v1/grains", Some(token)).await;
    assert_eq!(status_with(&good).await.0, 200);
    let (rest, last) = good.split_at(good.len() - 1);
    let other = if last == "0" { "1" } else { "0" };
    // The role in the text of a token has no effect.
    let admin = good.replace("scrap_viewer", "scrap_admin");
    assert_eq!(send_as_client(&lab.nodes[0], "GET", "/v1/tokens", Some(&admin)).await.0, 403);
    for bad in [format!("{rest}{other}"), rest.to_owned(), String::new(), "x".repeat(9_000)] {
        let (status, output) = status_with(&bad).await;
        assert_eq!(status, 401, "{output}");
        assert!(bad.is_empty() || !output.contains(&bad), "{output}");
    }
    let listed = lab.get("/v1/tokens").await.ok(200).text;
    assert!(listed.contains("laptop") && !listed.contains(good.rsplit('_').next().unwrap()));
    lab.send("DELETE", "/v1/tokens/laptop", &[], "").await.ok(204);
    assert_eq!(status_with(&good).await.0, 401);
    let invited = json!({"name": "door", "role": "join", "node": {"role": "data"}}).to_string();
    let invited = lab.post("/v1/tokens", &invited).await.ok(201).json();
    let invitation = invited["bearer"].as_str().unwrap();
    assert_eq!(status_with(invitation).await.0, 403);
    // The invitation is revoked after five wrong secrets.
    let wrong = format!(
        "{}{}",
        &invitation[..invitation.len() - 1],
        if invitation.ends_with('0') { 1 } else { 0 }
    );
    for _ in 0..5 {
        assert_eq!(status_with(&wrong).await.0, 401);
    }
    super::lab::wait_for("the invitation to be revoked", async || {
        status_with(invitation).await.0 == 401
    })
    .await;
}

/// A node forwards the requests of its users with their role. If the node cannot sign certificates, its users are at
/// most viewers.
#[tokio::test(flavor = "multi_thread")]
async fn node_forwards_role_of_its_users() {
    let mut lab = Lab::three().await;
    lab.more(4).await;
    let status_for = async |caller: Caller, hop: bool, credential: &str, path: &str| {
        let request =
            Request::builder().uri(path).extension(caller).header("x-scrap-as", credential);
        let request = if hop { request.header("x-scrap-hop", "1") } else { request };
        send_request(&lab.nodes[0], request.body(Body::empty()).unwrap()).await.0
    };
    let (voter, other) = (Caller::Node(NodeId(2), 0), Caller::Node(NodeId(4), 0));
    assert_eq!(status_for(voter, true, "admin 0", "/v1/tokens").await, 200);
    assert_eq!(status_for(voter, true, "viewer 7", "/v1/tokens").await, 403);
    assert_eq!(status_for(voter, true, "root", "/v1/grains").await, 401);
    assert_eq!(status_for(voter, false, "admin 0", "/v1/grains").await, 401);
    assert_eq!(status_for(other, true, "admin 0", "/v1/tokens").await, 403);
    assert_eq!(status_for(other, true, "admin 0", "/v1/grains").await, 200);
    assert_eq!(status_for(Caller::Node(NodeId(9), 0), true, "admin 0", "/v1/grains").await, 401);
    // Requests that another node has authenticated by a token.
    drop(token(&lab, "ana", "operator", json!({})).await);
    let hash = lab.nodes[0].daemon.consensus.read(|cluster| {
        let (_, token) = cluster.tokens.first_key_value().unwrap();
        token.digest.clone()
    });
    let (right, wrong) = (format!("token ana {hash}"), format!("token ana {}", "5f".repeat(32)));
    assert_eq!(status_for(voter, true, &right, "/v1/grains").await, 200);
    assert_eq!(status_for(voter, true, &right, "/v1/tokens").await, 403);
    assert_eq!(status_for(voter, true, &wrong, "/v1/grains").await, 401);
    assert_eq!(status_for(other, true, &right, "/v1/grains").await, 401);
    // No node can add a member on behalf of another client.
    for caller in [voter, other] {
        let request = Request::builder().method("POST").uri("/v1/nodes").extension(caller);
        let request = request.header("x-scrap-hop", "1").header("x-scrap-as", "join 0");
        let (status, output) =
            send_request(&lab.nodes[0], request.body(Body::empty()).unwrap()).await;
        assert_eq!(status, 401, "{output}");
    }
    let unknown_user = Caller::User { user: 4_242_424, group: 4_242_424 };
    for caller in [Caller::Anonymous, Caller::Plaintext, unknown_user] {
        assert!(matches!(status_for(caller, true, "admin 0", "/v1/grains").await, 401 | 403));
        assert!(matches!(status_for(caller, true, &right, "/v1/grains").await, 401 | 403));
    }
}

/// Connects over the network with the output of `scrapctl token create`, to any node, and only with TLS.
#[tokio::test(flavor = "multi_thread")]
async fn connection_string_works_on_every_node() {
    let lab = Lab::three().await;
    let pass = create_token(&lab, "phone", "viewer").await;
    assert_eq!(pass.servers.len(), 3);
    let client = pass.client().unwrap().build().unwrap();
    for server in &pass.servers {
        let invitation = scrap_wire::node_url(None, server).unwrap();
        // The response comes from the leader, whichever node receives the request.
        let grains = client.get(format!("{invitation}/v1/grains")).send().await.unwrap();
        assert_eq!(grains.status().as_u16(), 200);
        let tokens = client.get(format!("{invitation}/v1/tokens")).send().await.unwrap();
        assert_eq!(tokens.status().as_u16(), 403);
        let plain = scrap_wire::plain_client().build().unwrap();
        let response = plain.get(format!("http://{server}/livez")).send().await.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        let clear = plain.get(format!("http://{server}/v1/grains")).bearer_auth("scrap_x");
        let clear = clear.send().await.unwrap();
        assert_eq!(clear.status().as_u16(), 401);
        assert!(clear.text().await.unwrap().contains("https://"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_user_has_full_access_through_socket() {
    let lab = Lab::one().await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("scrapd.sock");
    let api_listener = ApiListener::Local(UnixListener::bind(&path).unwrap(), ApiLimits::default());
    let node = &lab.nodes[0];
    tokio::spawn(scrapd::api::serve(
        api_listener,
        node.router.clone(),
        node.daemon.shutdown.clone(),
    ));
    let client = scrap_wire::plain_client().unix_socket(path).build().unwrap();
    let manifest = super::lab::manifest("web");
    let request =
        client.post("http://localhost/v1/grains").header("content-type", "application/json");
    assert_eq!(request.body(manifest).send().await.unwrap().status().as_u16(), 202);
}
