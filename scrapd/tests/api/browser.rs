//! Tests what the API offers to browsers. `scrapd/ui/tests` uses it with a real one.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Request};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use scrap_schema::codes::FindingCode;
use scrapd::api::MANUAL;
use scrapd::config::DashboardConfig;
use scrapd::trust::{BrowserCertificate, Caller};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

use super::access::token;
use super::lab::{Lab, Node, wait_for};

pub(crate) const OWN: (&str, &str) = ("origin", "https://ada:7272");

/// Sends a request as a browser on the network. Returns the status, the headers and the body.
pub(crate) async fn send(
    node: &Node,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Value,
) -> (u16, HeaderMap, Vec<u8>) {
    let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
    let usual = [("host", "ada:7272"), ("content-type", "application/json")];
    let request =
        usual.iter().chain(headers).fold(request, |it, (name, value)| it.header(*name, *value));
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let (parts, body) =
        node.router.clone().oneshot(request.body(body).unwrap()).await.unwrap().into_parts();
    (
        parts.status.as_u16(),
        parts.headers,
        axum::body::to_bytes(body, 4 << 20).await.unwrap().into(),
    )
}

/// Returns the cookie, or the status of the refusal.
pub(crate) async fn sign_in(node: &Node, body: Value) -> Result<String, u16> {
    let (status, headers, _) = send(node, "POST", "/v1/session", &[OWN], body).await;
    let cookie = headers.get("set-cookie").ok_or(status)?.to_str().unwrap();
    assert!(cookie.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    Ok(cookie.split(';').next().unwrap().to_owned())
}

pub(crate) async fn user(node: &Node, cookie: &str) -> Value {
    let (_, _, body) = send(node, "GET", "/v1/session", &[("cookie", cookie)], Value::Null).await;
    serde_json::from_slice::<Value>(&body).unwrap()["user"].take()
}

fn unpacked(bytes: &[u8]) -> String {
    let mut text = String::new();
    flate2::read::GzDecoder::new(bytes).read_to_string(&mut text).unwrap();
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn cookie_has_the_role_of_its_token_and_works_only_for_the_own_page() {
    let lab = Lab::one().await;
    let node = &lab.nodes[0];
    lab.grain("web").await;
    assert_eq!(sign_in(node, json!({"token": "scrap_wrong"})).await, Err(401));
    let cookie = sign_in(node, json!({"token": token(&lab, "ana", "operator", json!({})).await}))
        .await
        .unwrap();
    let cookie = ("cookie", cookie.as_str());
    send(node, "GET", "/v1/session", &[cookie], Value::Null).await;
    let has_last_use = async || lab.get("/v1/tokens").await.json()[0]["lastUse"].is_string();
    wait_for("the use of the token is recorded", has_last_use).await;
    let index = lab.index();
    let grain = ("origin", "https://ada:8080");
    for (method, path, headers, status) in [
        ("GET", "/v1/grains", &[cookie][..], 200),
        ("GET", "/v1/tokens", &[cookie], 403),
        ("GET", "/v1/grains", &[cookie, ("sec-fetch-site", "same-site")], 403),
        ("POST", "/v1/grains/web/stop", &[cookie], 403),
        ("POST", "/v1/grains/web/stop", &[cookie, grain], 403),
        ("GET", "/v1/grains/web/exec", &[cookie, grain, ("upgrade", "websocket")], 403),
        ("POST", "/v1/grains/nothing/stop", &[cookie, OWN], 404),
    ] {
        assert_eq!(
            send(node, method, path, headers, Value::Null).await.0,
            status,
            "{method} {path} {headers:?}"
        );
    }
    assert_eq!(lab.index(), index);
}

#[tokio::test(flavor = "multi_thread")]
async fn link_signs_one_browser_in_on_any_node_until_it_signs_out() {
    let lab = Lab::three().await;
    let (follower, other) = (&lab.nodes[1], &lab.nodes[2]);
    let body = json!({"role": "owner", "grains": {"owner": "ana"}}).to_string();
    let link = lab.post("/v1/session/links", &body).await.ok(201).json();
    let code = json!({"code": link["code"]});
    let cookie = sign_in(follower, code.clone()).await.unwrap();
    assert_eq!(sign_in(other, code).await, Err(401));
    wait_for("the token on every node", async || {
        user(other, &cookie).await["grains"] == json!({"owner": "ana"})
    })
    .await;
    let (status, headers, _) =
        send(other, "DELETE", "/v1/session", &[OWN, ("cookie", &cookie)], Value::Null).await;
    assert_eq!(status, 204);
    assert!(headers["set-cookie"].to_str().unwrap().contains("=; Max-Age=0"));
    assert_eq!(user(&lab.nodes[0], &cookie).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn link_ends_with_the_token_that_has_created_it() {
    let lab = Lab::one().await;
    let bearer = format!("Bearer {}", token(&lab, "stolen", "admin", json!({})).await);
    let headers = [("authorization", bearer.as_str())];
    let (_, _, link) =
        send(&lab.nodes[0], "POST", "/v1/session/links", &headers, json!({"role": "admin"})).await;
    let code = serde_json::from_slice::<Value>(&link).unwrap()["code"].take();
    lab.send("DELETE", "/v1/tokens/stolen", &[], "").await.ok(204);
    assert_eq!(sign_in(&lab.nodes[0], json!({"code": code})).await, Err(401));
}

#[tokio::test(flavor = "multi_thread")]
async fn link_ends_with_the_removal_of_its_family_member() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let give = async |owner: Value| {
        let patch = json!({"metadata": {"labels": {"owner": owner}}}).to_string();
        lab.send("PATCH", "/v1/grains/web?force=true", &[crate::lab::JSON], &patch).await.ok(200);
    };
    let link = async |owner: &str| {
        let body = json!({"role": "owner", "grains": {"owner": owner}}).to_string();
        json!({"code": lab.post("/v1/session/links", &body).await.ok(201).json()["code"]})
    };
    give(json!("ana")).await;
    token(&lab, "bens-phone", "owner", json!({"owner": "ben"})).await;
    let (ana, ben, new) = (link("ana").await, link("ben").await, link("new").await);
    give(Value::Null).await;
    lab.send("DELETE", "/v1/tokens/bens-phone", &[], "").await.ok(204);
    // Another person can get the name.
    give(json!("ana")).await;
    for code in [ana, ben] {
        assert_eq!(sign_in(&lab.nodes[0], code).await, Err(401));
    }
    sign_in(&lab.nodes[0], new).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn hint_for_a_new_link_names_the_role() {
    let lab = Lab::one().await;
    for body in [json!({}), json!({"code": "unknown"})] {
        let (_, _, problem) = send(&lab.nodes[0], "POST", "/v1/session", &[OWN], body).await;
        let problem = String::from_utf8(problem).unwrap();
        assert!(problem.contains("`scrapctl ui --link --role admin`"), "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_has_the_anchors_of_hints_and_only_links_that_work() {
    MANUAL.get_or_init(|| include_dir::include_dir!("$CARGO_MANIFEST_DIR/../docs"));
    let lab = Lab::one().await;
    let read = async |page: &str| {
        let path = format!("/ui/docs/{page}");
        let (status, _, body) = send(&lab.nodes[0], "GET", &path, &[], Value::Null).await;
        assert_eq!(status, 200, "{page}");
        String::from_utf8_lossy(&body).into_owned()
    };
    let words = FindingCode::TABLE.iter().flat_map(|row| row.3.split([' ', ';']));
    let links = Vec::from_iter(words.filter_map(|it| it.strip_prefix("docs/")?.split_once('#')));
    assert!(!links.is_empty());
    for (page, anchor) in links {
        assert!(read(page).await.contains(&format!("id=\"{anchor}\"")), "{page}#{anchor}");
    }
    let page = read("upgrade.md").await;
    assert!(page.contains(r#"<a href="backup.md">"#) && page.contains("Read the changelog"));
}

#[tokio::test(flavor = "multi_thread")]
async fn page_needs_no_token_and_large_responses_are_compressed() {
    let lab = Lab::one().await;
    let node = &lab.nodes[0];
    let (status, headers, page) = send(node, "GET", "/ui/grains/web", &[], Value::Null).await;
    assert!(status == 200 && unpacked(&page).contains("/ui/assets/"));
    assert!(
        headers["content-security-policy"].to_str().unwrap().contains("frame-ancestors 'none'")
    );
    let plain =
        scrap_wire::plain_client().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let redirect = plain
        .get(format!("http://{}/", node.api))
        .header("accept", "text/html")
        .send()
        .await
        .unwrap();
    assert_eq!(redirect.headers()["location"], format!("https://{}/ui/", node.api));

    let bearer = format!("Bearer {}", token(&lab, "ana", "viewer", json!({})).await);
    let headers = [("authorization", bearer.as_str()), ("accept-encoding", "br, gzip")];
    let (_, _, packed) = send(node, "GET", "/v1/openapi.json", &headers, Value::Null).await;
    assert_eq!(unpacked(&packed), lab.get("/v1/openapi.json").await.text);
}

/// Returns whether a client that trusts only this certificate can connect.
async fn connects(
    node: &Node,
    name: &str,
    trusted: &rcgen::Certificate,
    version: &'static SupportedProtocolVersion,
) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let config = ClientConfig::builder_with_provider(scrap_wire::crypto_provider())
        .with_protocol_versions(&[version]);
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect(node.api).await.unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect(name.to_owned().try_into().unwrap(), stream)
        .await
        .is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_the_operator_is_used_for_its_name_with_tls_1_3_and_can_be_renewed() {
    const NAME: &str = "scrap.example.org";
    let (lab, folder) = (Lab::one().await, tempfile::tempdir().unwrap());
    let (node, [certificate, key]) =
        (&lab.nodes[0], ["chain.pem", "key.pem"].map(|it| folder.path().join(it)));
    let config = DashboardConfig {
        name: NAME.to_owned(),
        certificate: certificate.clone(),
        key: key.clone(),
    };
    node.daemon.consensus.trust().add_browser_certificate(BrowserCertificate::new(config));
    for _renewal in 0..2 {
        let new =
            rcgen::generate_simple_self_signed([NAME, "other.example.org"].map(str::to_owned))
                .unwrap();
        assert!(!connects(node, NAME, &new.cert, &version::TLS13).await);
        std::fs::write(&certificate, new.cert.pem()).unwrap();
        std::fs::write(&key, new.signing_key.serialize_pem()).unwrap();
        assert!(connects(node, NAME, &new.cert, &version::TLS13).await);
        assert!(!connects(node, "other.example.org", &new.cert, &version::TLS13).await);
        assert!(!connects(node, NAME, &new.cert, &version::TLS12).await);
    }
}

#[test]
fn bundle_was_built_from_the_present_sources() {
    let ui = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui");
    let list = std::fs::read_to_string(ui.join("dist/sources.sha256")).unwrap();
    assert!(list.lines().count() > 10);
    for (stored, path) in list.lines().map(|line| line.split_once("  ").unwrap()) {
        let hash =
            ring::digest::digest(&ring::digest::SHA256, &std::fs::read(ui.join(path)).unwrap());
        let hash: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hash, stored, "{path} has changed: run `make ui`");
    }
}
