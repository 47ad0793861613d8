//! Tests `POST /v1/apply`.

use scrap_schema::id::OperationId;
use serde_json::{Value, json};

use super::lab::{JSON, Lab, YAML, manifest};

#[tokio::test(flavor = "multi_thread")]
async fn apply_names_the_changes_that_restart_a_grain() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let changed = manifest("web").replace("1000", "2000");
    for (text, expected) in [
        (manifest("web"), Value::Null),
        (manifest("web").replace("\"app\":", "\"tier\":"), Value::Null),
        (changed, json!(["/spec/command"])),
    ] {
        for path in ["/v1/apply?dryRun=true", "/v1/apply"] {
            let reply = lab.post(path, &text).await.ok(200).json();
            assert_eq!(reply["items"][0]["restart"], expected, "{path} {text}");
        }
    }
}

/// Returns the name and the action of each item in the result of an apply.
fn actions(reply: &Value) -> Vec<String> {
    let text = |item: &Value, field: &str| item[field].as_str().unwrap().to_owned();
    let items = reply["items"].as_array().unwrap().iter();
    items.map(|item| format!("{} {}", text(item, "name"), text(item, "action"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn manifest_set_is_applied_atomically() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let set = "apiVersion: scrap/v1\nkind: Policy\nmetadata: {name: mine}\nspec: {replicate: {copies: 1}}\n---\n\
               apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: web, labels: {app: web}}\nspec: {command: [sleep, '5'], protect: mine}\n---\n\
               apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: mail, labels: {app: web}}\nspec: {command: [x]}\n";
    let before = lab.index();
    let dry = lab.send("POST", "/v1/apply?dryRun=true", &[YAML], set).await.ok(200).json();
    assert_eq!(lab.index(), before, "a dry run changes nothing");
    assert_eq!(dry["changed"], true);
    assert_eq!(actions(&dry), ["mine created", "web updated", "mail created"]);
    assert_eq!(dry["items"][2]["operation"], Value::Null);
    let pointers: Vec<_> = dry["items"][1]["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|change| change["pointer"].clone())
        .collect();
    assert_eq!(pointers, [json!("/spec/command"), json!("/spec/protect")]);

    let path = format!("/v1/apply?checkIndex={}", dry["index"]);
    let done = lab.send("POST", &path, &[YAML], set).await.ok(200).json();
    assert_eq!(actions(&done), actions(&dry));
    assert_eq!(done["items"][1]["changes"], dry["items"][1]["changes"]);
    let operation: OperationId = done["items"][2]["operation"].as_str().unwrap().parse().unwrap();
    lab.get(&format!("/v1/operations/{operation}")).await.ok(200);
    lab.send("POST", &path, &[YAML], set).await.ok(409);

    let again = lab.send("POST", "/v1/apply", &[YAML], set).await.ok(200).json();
    assert_eq!(again["changed"], false, "{again}");

    let bad = format!(
        "[{},{}]",
        manifest("new"),
        manifest("other").replace("\"spec\":{", "\"spec\":{\"protect\":\"missing\",")
    );
    lab.send("POST", "/v1/apply", &[JSON], &bad).await.ok(400);
    lab.get("/v1/grains/new").await.ok(404);

    let unknown = set
        .replace("metadata: {name: mail", "metadata: {name: chat")
        .replace("command: [x]", "command: [x], protect: missing");
    let unknown = lab.send("POST", "/v1/apply", &[YAML], &unknown).await.ok(400).json();
    assert_eq!(
        (&unknown["code"], &unknown["errors"][0]["line"]),
        (&json!("bad-manifest"), &json!(11))
    );
    lab.get("/v1/grains/chat").await.ok(404);

    lab.finish(operation).await;
    let policy = r#"{"apiVersion":"scrap/v1","kind":"Policy","metadata":{"name":"more"},"spec":{"replicate":{"copies":2}}}"#;
    let one = lab.post("/v1/apply", policy).await.ok(200).json();
    assert_eq!(actions(&one), ["more created"]);
    let node =
        r#"{"apiVersion":"scrap/v1","kind":"Node","metadata":{"name":"n1","labels":{"a":"b"}}}"#;
    let both = lab.post("/v1/apply", &format!("[{policy},{node}]")).await.ok(200).json();
    assert_eq!(actions(&both), ["more unchanged", "n1 updated"]);

    let gone = lab.send("DELETE", "/v1/grains/mail?dryRun=true", &[], "").await.ok(200).json();
    assert_eq!(gone["refused"], Value::Null, "{gone}");
    for (set, reason) in
        [(manifest("post"), "creates the empty grain post"), (policy.to_owned(), "all grains")]
    {
        let refused = lab.post("/v1/apply?prune=app=web", &set).await.ok(409).json();
        assert!(refused["detail"].as_str().unwrap().contains(reason), "{refused}");
    }
    let pruned =
        lab.send("POST", "/v1/apply?prune=app=web", &[JSON], &manifest("web")).await.ok(200).json();
    assert_eq!(actions(&pruned), ["web updated", "mail pruned"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_names_policies_that_need_more_nodes() {
    let mut lab = Lab::one().await;
    let notes = async |lab: &Lab, copies: u32| {
        let policy = json!({
            "apiVersion": "scrap/v1", "kind": "Policy", "metadata": {"name": "mine"},
            "spec": {"replicate": {"copies": copies}},
        });
        let set = format!("[{policy},{}]", manifest("web"));
        lab.post("/v1/apply?dryRun=true", &set).await.ok(200).json()["notes"].clone()
    };
    let note = |policy: &str, nodes: &str| {
        format!(
            "policy {policy} of a grain, but {nodes} can keep one; add nodes with: scrapctl node add NAME"
        )
    };
    let (mine, standard) = ("mine requires 1 copy", "standard requires 2 copies");
    let expected = [note(mine, "no other node"), note(standard, "no other node")];
    assert_eq!(notes(&lab, 1).await, json!(expected));
    assert_eq!(notes(&lab, 0).await, json!(expected[1..]));
    lab.more(2).await;
    assert_eq!(notes(&lab, 1).await, json!([note(standard, "only 1 other node")]));
    lab.more(3).await;
    assert_eq!(notes(&lab, 1).await, Value::Null);
}

async fn prepare(lab: &Lab, body: &Value, status: u16) -> Value {
    lab.post("/v1/apply/prepare", &body.to_string()).await.ok(status).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_project_has_its_values_only_in_the_secret_and_keeps_its_digests() {
    let lab = Lab::one().await;
    let text = "services:\n  web:\n    image: nginx:1\n    env_file: ./conf/web.env\n    environment: {A: $A}\n";
    let files = json!({".env": "A=first", "conf/web.env": "B=second"});
    let mut body = json!({"text": text, "name": "site", "files": files});
    let mut new = prepare(&lab, &body, 200).await;
    let (manifests, secret) = (new["manifests"].to_string(), new["secret"].take());
    for value in ["first", "second"] {
        assert!(!manifests.contains(value) && secret["value"].to_string().contains(value));
    }

    let digest = json!(format!("sha256:{}", "a".repeat(64)));
    let app = &mut new["manifests"][0]["spec"]["app"];
    (app["architecture"], app["services"]["web"]["digest"]) = (json!("x86_64"), digest.clone());
    let path = format!("/v1/secrets/{}", secret["name"].as_str().unwrap());
    lab.send("PUT", &path, &[], secret["value"].as_str().unwrap()).await.ok(200);
    lab.post("/v1/apply", &new["manifests"].to_string()).await.ok(200);
    let edited =
        json!({"files": {"a/b": {"mode": 420, "base64": ""}}, "variables": {"A": "other"}});
    let changes = lab.post(&format!("{path}/diff"), &edited.to_string()).await.ok(200).json();
    assert_eq!(changes[0], json!({"pointer": "/variables/A", "before": "old", "after": "new"}));
    assert_eq!(changes[2], json!({"pointer": "/files/a~1b", "after": "new"}), "{changes}");
    let digest_in =
        |view: &Value| view["manifests"][0]["spec"]["app"]["services"]["web"]["digest"].clone();
    let again = prepare(&lab, &body, 200).await;
    assert_eq!((digest_in(&again), &again["secret"]), (digest, &Value::Null));
    body["text"] = json!(text.replace("nginx:1", "nginx:2"));
    let edited = json!({"text": new["manifests"][0].to_string().replace("nginx:1", "nginx:2")});
    for body in [body, edited] {
        assert_eq!(digest_in(&prepare(&lab, &body, 200).await), Value::Null, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_a_project_name_their_file_and_files_of_the_node_do_not_exist() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let own = tempfile::NamedTempFile::new().unwrap();
    let of_the_node = format!("env_file: {}", own.path().display());
    for (name, key, env, place, detail) in [
        ("site", "prots: []", "", ("", json!(4)), "prots"),
        ("site", &of_the_node, "", ("", json!(4)), "does not exist"),
        ("site", "user: ${PATH:?}", "", ("", json!(4)), "PATH"),
        ("site", "init: true", "A=1\nB='open", ("/files/.env", json!(2)), "quotation"),
        ("web", "init: true", "", ("", Value::Null), "is no application"),
    ] {
        let text = format!("services:\n  web:\n    image: nginx\n    {key}\n");
        let body = json!({"text": text, "name": name, "files": {".env": env}});
        let error = prepare(&lab, &body, 400).await["errors"][0].take();
        assert_eq!((error["pointer"].as_str().unwrap(), error["line"].clone()), place, "{error}");
        assert!(error["detail"].as_str().unwrap().contains(detail), "{error}");
    }
}
