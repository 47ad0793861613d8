//! Tests that only an admin gives a grain a part of a node.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};

use super::{Caller, send_request, token};
use crate::lab::Lab;

fn manifest(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "scrap/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_keeps_but_cannot_add_devices_directories_and_datasets() {
    let lab = Lab::one().await;
    let operator = token(&lab, "ops", "operator", json!({})).await;
    let send = async |method: &str, path: &str, body: &Value| {
        let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
        let request = request
            .header("authorization", format!("Bearer {operator}"))
            .header("content-type", "application/json");
        send_request(&lab.nodes[0], request.body(Body::from(body.to_string())).unwrap()).await
    };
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
    for (method, path, body) in requests {
        let (status, text) = send(method, path, &body).await;
        assert!(status == 403 && text.contains("only an admin can grant"), "{path} {body}: {text}");
    }
    let mut granted = manifest("Grain", "web", &device);
    lab.post("/v1/apply", &granted.to_string()).await.ok(200);
    granted["spec"]["command"] = json!(["b"]);
    assert_eq!(send("PUT", "/v1/grains/web?force=true", &granted).await.0, 200);
}
