//! Tests tokens for some grains: a client with such a token learns nothing about other grains and cannot change them.

use axum::body::Body;
use axum::http::Request;
use scrapd::trust::Caller;
use serde_json::json;

use super::{send_as_client, send_request, token};
use crate::document::operations;
use crate::lab::{self, Lab};

/// A token for some grains gives no information about other grains, in any request.
#[tokio::test(flavor = "multi_thread")]
async fn token_scope_hides_other_grains() {
    let lab = Lab::one().await;
    let (_, mail) = (lab.grain("web").await, lab.grain("mail").await);
    let work = lab.get("/v1/operations").await.json();
    let work = work.as_array().unwrap().iter().find(|it| it["target"] == "grains/mail").unwrap();
    let work = work["id"].as_str().unwrap().to_owned();
    for role in ["integration", "viewer", "owner", "operator"] {
        let bearer = token(&lab, role, role, json!({"app": "web"})).await;
        // Skip the API document, because it contains examples.
        let all = operations().into_iter().filter(|(_, path)| path != "/v1/openapi.json");
        for (method, path) in all {
            let about = [mail.to_string(), "mail".to_owned()];
            for name in &about {
                let index = lab.index();
                let filled = path.replace("{name}", name).replace("{id}", &work);
                let (status, text) =
                    send_as_client(&lab.nodes[0], &method, &filled, Some(&bearer)).await;
                let description = format!("{role} sends {method} {filled}: {status} {text}");
                if path.contains('{') && !path.starts_with("/v1/nodes") {
                    assert!(matches!(status, 403 | 404), "{description}");
                }
                let reported = text.replace(&format!("no grain `{name}`"), "").replace(&work, "");
                assert!(!about.iter().any(|it| reported.contains(it.as_str())), "{description}");
                assert_eq!(lab.index(), index, "{description}");
            }
        }
        let (_, own) = send_as_client(&lab.nodes[0], "GET", "/v1/grains", Some(&bearer)).await;
        assert!(own.contains("\"web\""), "{own}");
    }
    // If several removed grains had the same name, the response must not reveal that they existed.
    let banks = [lab.grain("bank").await, lab.grain("bank-2").await];
    for bank in &banks {
        lab.send("DELETE", &format!("/v1/grains/{bank}?force=true"), &[], "").await.ok(200);
    }
    let bearer = token(&lab, "curious", "owner", json!({"app": "web"})).await;
    for bank in ["bank", "bank-2", "nothing"] {
        let path = format!("/v1/events?grain={bank}");
        let (status, text) = send_as_client(&lab.nodes[0], "GET", &path, Some(&bearer)).await;
        assert_eq!(status, 404, "{text}");
        assert!(!banks.iter().any(|it| text.contains(&it.to_string())), "{text}");
    }
    // The token can neither create grains with other labels nor change existing ones.
    let bearer = token(&lab, "maker", "operator", json!({"app": "web"})).await;
    for (name, status) in [("other", 403), ("web2", 202)] {
        let manifest = lab::manifest(name).replace("\"app\":\"web2\"", "\"app\":\"web\"");
        let request = Request::builder().method("POST").uri("/v1/grains");
        let request =
            request.header("content-type", "application/json").extension(Caller::Anonymous);
        let request = request.header("authorization", format!("Bearer {bearer}"));
        let output = send_request(&lab.nodes[0], request.body(Body::from(manifest)).unwrap()).await;
        assert_eq!(output.0, status, "{}", output.1);
    }
}

/// Secrets have no labels. A client that is limited to some grains could read every secret inside one of its grains.
#[tokio::test(flavor = "multi_thread")]
async fn scoped_token_cannot_add_secrets() {
    let lab = Lab::one().await;
    lab.send("PUT", "/v1/secrets/db", &[], "hunter2").await.ok(200);
    let bearer = token(&lab, "ana", "operator", json!({"app": "web"})).await;
    let with = |name: &str| {
        lab::manifest("web").replace("\"spec\":{", &format!("\"spec\":{{\"secrets\":[\"{name}\"],"))
    };
    let send = async |method: &str, path: &str, body: String| {
        let request = Request::builder().method(method).uri(path).extension(Caller::Anonymous);
        let request = request.header("content-type", "application/json").header("if-match", "*");
        let request = request.header("authorization", format!("Bearer {bearer}"));
        send_request(&lab.nodes[0], request.body(Body::from(body)).unwrap()).await
    };
    // The response is the same whether the secret exists or not.
    for name in ["db", "none"] {
        let (status, output) = send("POST", "/v1/grains", with(name)).await;
        assert!(status == 403 && output.contains("may not add the secret"), "{status} {output}");
    }
    lab.grain("web").await;
    assert_eq!(send("PUT", "/v1/grains/web", with("db")).await.0, 403);
    lab.send("PUT", "/v1/grains/web", &[lab::JSON, ("if-match", "*")], &with("db")).await.ok(200);
    // The grain keeps a secret that another user has added.
    let (status, output) = send("PUT", "/v1/grains/web", with("db").replace("1000", "2000")).await;
    assert_eq!(status, 200, "{output}");
}

/// Images have no labels either, and nodes contact their registries.
#[tokio::test(flavor = "multi_thread")]
async fn scoped_token_cannot_add_images() {
    let lab = Lab::one().await;
    let bearer = token(&lab, "ana", "operator", json!({"app": "web"})).await;
    let service =
        json!({"image": "localhost/web:1", "digest": format!("sha256:{}", "0".repeat(64))});
    let app = json!({"architecture": "x86_64", "services": {"web": service}});
    let spec = json!({"app": app, "resources": {"cpu": 1, "memory": "1GiB", "disk": "1GiB"}});
    let metadata = json!({"name": "web", "labels": {"app": "web"}});
    let manifest =
        json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": metadata, "spec": spec});
    let request = Request::builder().method("POST").uri("/v1/grains").extension(Caller::Anonymous);
    let request = request.header("content-type", "application/json");
    let request = request.header("authorization", format!("Bearer {bearer}"));
    let request = request.body(Body::from(manifest.to_string())).unwrap();
    let (status, output) = send_request(&lab.nodes[0], request).await;
    assert!(status == 403 && output.contains("may not add images"), "{status} {output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_and_monitoring_read_no_value_of_a_spec() {
    let lab = Lab::one().await;
    let words = json!(["run", "hush"]);
    let service = json!({"image": "web:1", "digest": format!("sha256:{}", "0".repeat(64)), "user": "hush",
        "env": {"A": "hush"}, "entrypoint": words, "command": words, "health": {"command": words}});
    let spec = json!({"app": {"architecture": "x86_64", "services": {"web": service}}, "env": {"B": "hush"},
        "health": {"exec": {"command": words}}, "backup": {"preSnapshot": {"command": words}},
        "resources": {"cpu": 1, "memory": "1GiB", "disk": "1GiB"}});
    let manifest = |spec: &serde_json::Value| {
        json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": {"name": "web"}, "spec": spec}).to_string()
    };
    let work = lab.post("/v1/grains", &manifest(&spec)).await.ok(202).json();
    let work = work["id"].as_str().unwrap();
    lab.finish(work.parse().unwrap()).await;
    let replace =
        async |text: &str| lab.send("PUT", "/v1/grains/web?force=true", &[lab::JSON], text).await;
    replace(&manifest(&spec).replace("hush", "hush2")).await.ok(200);
    for role in ["integration", "viewer"] {
        let bearer = token(&lab, role, role, json!({})).await;
        let read =
            async |path: &str| send_as_client(&lab.nodes[0], "GET", path, Some(&bearer)).await.1;
        for (_, path) in operations().into_iter().filter(|(method, _)| method == "GET") {
            let text = read(&path.replace("{name}", "web").replace("{id}", work)).await;
            assert!(!text.contains("hush"), "{role} reads {path}: {text}");
        }
        let seen: serde_json::Value = serde_json::from_str(&read("/v1/grains/web").await).unwrap();
        let refusal = replace(&manifest(&seen["spec"])).await.ok(400).json().to_string();
        assert!(refusal.contains("hidden from viewers"), "{refusal}");
    }
    assert!(lab.get("/v1/grains/web").await.ok(200).json().to_string().contains("hush"));
}
