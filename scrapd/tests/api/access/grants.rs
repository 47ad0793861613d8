//! Tests who may give a grain a part of a node, or make it public.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use super::{Caller, send_request, token};
use crate::lab::Lab;

fn manifest(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "scrap/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

async fn send_as(lab: &Lab, token: &str, method: &str, path: &str, body: &Value) -> (u16, String) {
    let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
    let request = request
        .header("authorization", format!("Bearer {token}"))
        .header("content-type", "application/json");
    send_request(&lab.nodes[0], request.body(Body::from(body.to_string())).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_keeps_but_cannot_add_parts_of_a_node() {
    let lab = Lab::one().await;
    let operator = token(&lab, "ops", "operator", json!({})).await;
    let send =
        async |method, path, body: &Value| send_as(&lab, &operator, method, path, body).await;
    lab.grain("web").await;
    let device = json!({"command": ["a"], "devices": [{"source": "/dev/fuse"}]});
    let directory = json!({"command": ["a"], "volumes": [{"directory": "nas"}]});
    let adopt =
        manifest("Volume", "new", &json!({"adopt": {"node": "n1", "dataset": "tank/home"}}));
    let mut requests = vec![("POST", "/v1/volumes", adopt.clone()), ("POST", "/v1/apply", adopt)];
    for spec in [&device, &directory] {
        let (new, web) = (manifest("Grain", "new", spec), manifest("Grain", "web", spec));
        requests.extend([
            ("POST", "/v1/grains", new),
            ("POST", "/v1/apply", web.clone()),
            ("PUT", "/v1/grains/web?force=true", web),
        ]);
    }
    let dashboard = json!({
        "network": {"name": "lan"}, "proxy": {"domains": ["home.test"]},
        "app": {"services": {"traefik": {"image": "traefik", "network": {"mode": "grain"}}}},
        "ingress": [{"port": 7272, "scheme": "https", "host": "scrap.home.test"}],
    });
    requests.push(("POST", "/v1/grains", manifest("Grain", "proxy", &dashboard)));
    for (method, path, body) in requests {
        let (status, text) = send(method, path, &body).await;
        assert!(status == 403 && text.contains("only an admin can grant"), "{path} {body}: {text}");
    }
    let mut granted = manifest("Grain", "web", &device);
    lab.post("/v1/apply", &granted.to_string()).await.ok(200);
    granted["spec"]["command"] = json!(["b"]);
    assert_eq!(send("PUT", "/v1/grains/web?force=true", &granted).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_token_cannot_add_a_tunnel() {
    let lab = Lab::one().await;
    let limited = token(&lab, "ana", "operator", json!({"owner": "ana"})).await;
    let tunnel = json!({"endpoint": "vps.test", "ports": [25]});
    let spec = json!({"template": "debian", "network": {"name": "lan"}, "tunnel": tunnel});
    let mut grain = manifest("Grain", "mail", &spec);
    grain["metadata"]["labels"] = json!({"owner": "ana"});
    let (status, text) = send_as(&lab, &limited, "POST", "/v1/grains", &grain).await;
    assert!(status == 403 && text.contains("may not set `tunnel`"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_gives_away_the_name_of_a_login_service() {
    let lab = Lab::one().await;
    let operator = token(&lab, "ops", "operator", json!({})).await;
    let apply = async |body: &Value| send_as(&lab, &operator, "POST", "/v1/apply", body).await;
    let grain = |name, rule: Value| {
        let web = json!({"image": "web", "digest": format!("sha256:{}", "0".repeat(64)), "network": {"mode": "grain"}});
        let app = json!({"architecture": "x86_64", "services": {"web": web}});
        manifest("Grain", name, &json!({"app": app, "network": {"name": "lan"}, "ingress": [rule]}))
    };
    let network = manifest("Network", "lan", &json!({"v4": "10.9.0.1-10.9.0.9"}));
    lab.post("/v1/apply", &network.to_string()).await.ok(200);
    let guarded = grain("web", json!({"port": 80, "host": "web.test", "auth": "login.test"}));
    let (status, text) = apply(&guarded).await;
    assert_eq!(status, 200, "{text}");
    let mut login = grain("login", json!({"port": 80, "host": "login.test", "authPath": "/a"}));
    let (status, text) = apply(&login).await;
    assert!(status == 403 && text.contains("login.test is reserved"), "{text}");
    lab.post("/v1/apply", &login.to_string()).await.ok(200);
    login["spec"]["ingress"][0]["authPath"] = json!("/b");
    assert_eq!(apply(&login).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_gives_a_grain_the_secret_of_a_notifier() {
    let lab = Lab::one().await;
    crate::maintenance::register(&lab).await;
    let operator = token(&lab, "ops", "operator", json!({})).await;
    let apply = async |body: &Value| send_as(&lab, &operator, "POST", "/v1/apply", body).await;
    let (status, text) = send_as(&lab, &operator, "PUT", "/v1/secrets/hook", &json!("url")).await;
    assert_eq!(status, 200, "{text}");
    let notifier = manifest("Notifier", "phone", &json!({"service": "webhook", "secret": "hook"}));
    lab.post("/v1/apply", &notifier.to_string()).await.ok(200);
    let spec = json!({"template": "process", "command": ["true"], "secrets": ["hook"]});
    let mut grain = manifest("Grain", "web", &spec);
    let (status, text) = apply(&grain).await;
    assert!(status == 403 && text.contains("uses the secret hook"), "{text}");
    lab.post("/v1/apply", &grain.to_string()).await.ok(200);
    grain["spec"]["command"] = json!(["false"]);
    assert_eq!(apply(&grain).await.0, 200);
}
