//! Tests the stored compose project of an application, and its edits.

use scrap_host::os::clock;
use scrap_schema::command::Command;
use serde_json::{Value, json};

use super::lab::{JSON, Lab};

const PATH: &str = "/v1/grains/site/source";
const VARIABLES: &str = "TZ=UTC\nPASSWORD=hidden-1\n";
const COMPOSE: &str =
    "# Our site\nservices:\n  web:\n    image: nginx:1\n    environment: [TZ, PASSWORD]\n";

/// Adds what a pull of the image finds.
fn pulled(mut manifests: Value) -> Value {
    let app = &mut manifests[0]["spec"]["app"];
    app["architecture"] = json!("x86_64");
    app["services"]["web"]["digest"] = json!(format!("sha256:{}", "a".repeat(64)));
    manifests
}

/// Applies prepared manifests. The grain has no node, so it gets a new version at once.
async fn apply(lab: &Lab, manifests: Value) {
    let applied = lab.post("/v1/apply", &pulled(manifests).to_string()).await.ok(200).json();
    if let Some(operation) = applied["items"][0]["operation"].as_str() {
        lab.finish(operation.parse().unwrap()).await;
    }
}

async fn create(lab: &Lab) {
    create_with(lab, VARIABLES).await;
}

async fn create_with(lab: &Lab, variables: &str) {
    let files = json!({".env": variables});
    let body = json!({"text": COMPOSE, "name": "site", "files": files}).to_string();
    let mut new = lab.post("/v1/apply/prepare", &body).await.ok(200).json();
    let path = format!("/v1/secrets/{}", new["secret"]["name"].as_str().unwrap());
    lab.send("PUT", &path, &[], new["secret"]["value"].as_str().unwrap()).await.ok(200);
    let manifest = pulled(new["manifests"].take())[0].to_string();
    let operation = lab.post("/v1/grains", &manifest).await.ok(202).json();
    lab.finish(operation["id"].as_str().unwrap().parse().unwrap()).await;
    lab.send("PUT", PATH, &[JSON], &new["source"].to_string()).await.ok(204);
}

async fn read(lab: &Lab) -> Value {
    let view = lab.get(PATH).await.ok(200).json();
    assert!(!view.to_string().contains("hidden"), "{view}");
    view
}

/// Stores an edit of the present project, and returns its manifests.
async fn edit(lab: &Lab, mut edit: Value) -> Value {
    edit["revision"] = read(lab).await["revision"].take();
    let mut prepared = lab.post(PATH, &edit.to_string()).await.ok(200).json();
    assert!(!prepared.to_string().contains("hidden"), "{prepared}");
    prepared["manifests"].take()
}

fn zone(value: &str) -> Value {
    json!({"variables": [{"file": ".env", "name": "TZ", "value": value}]})
}

async fn app(lab: &Lab) -> Value {
    lab.get("/v1/grains/site").await.json()["spec"]["app"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_changes_one_variable_and_undo_returns_to_the_same_application() {
    let lab = Lab::one().await;
    create(&lab).await;
    let (first, before) = (read(&lab).await, app(&lab).await);
    assert_eq!((&first["files"][0]["text"], &first["canUndo"]), (&json!(COMPOSE), &json!(false)));

    let manifests = edit(&lab, zone("Europe/Oslo")).await;
    assert_eq!(read(&lab).await["variables"], first["variables"], "it is not applied yet");
    apply(&lab, manifests).await;
    let second = read(&lab).await;
    assert_eq!(second["variables"][0]["value"], "Europe/Oslo");
    assert_eq!((&second["edited"], &second["current"]), (&json!(true), &json!(true)));
    let diff = format!("/v1/secrets/{}/diff", app(&lab).await["secret"].as_str().unwrap());
    let values = json!({"variables": {"TZ": "Europe/Oslo", "PASSWORD": "hidden-1"}});
    assert_eq!(lab.post(&diff, &values.to_string()).await.ok(200).json(), json!([]));

    lab.post(PATH, &json!({"revision": first["revision"]}).to_string()).await.ok(409);
    let undo = json!({"revision": second["revision"], "undo": true}).to_string();
    let notices = lab.post(&format!("{PATH}?dryRun=true"), &undo).await.json()["notices"].take();
    assert!(notices.to_string().contains("previous state: `.env`, `TZ`"), "{notices}");
    apply(&lab, edit(&lab, json!({"undo": true})).await).await;
    assert_eq!(app(&lab).await, before);
    assert_eq!(read(&lab).await["variables"], first["variables"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_keeps_the_image_of_an_update_unless_it_names_another() {
    let lab = Lab::one().await;
    create(&lab).await;
    let image = |manifests: &Value| manifests[0]["spec"]["app"]["services"]["web"]["image"].clone();
    let updated = edit(&lab, json!({})).await.to_string().replace("nginx:1", "nginx:2");
    apply(&lab, serde_json::from_str(&updated).unwrap()).await;
    assert_eq!(read(&lab).await["images"], json!({"web": "docker.io/library/nginx:2"}));
    assert_eq!(image(&edit(&lab, zone("CET")).await), "docker.io/library/nginx:2");
    let files = json!({"files": {"compose.yaml": COMPOSE.replace("nginx:1", "nginx:3")}});
    let newest = edit(&lab, files).await;
    assert_eq!(image(&newest), "docker.io/library/nginx:3");
    apply(&lab, newest).await;
    let undo = json!({"revision": read(&lab).await["revision"], "undo": true}).to_string();
    let refused = lab.post(PATH, &undo).await.ok(409).json();
    assert!(refused["hint"].as_str().unwrap().contains("update site --undo"), "{refused}");
}

/// Prepares files like `scrapctl apply`, and returns the response.
async fn prepare(lab: &Lab, compose: &str, variables: Option<&str>, status: u16) -> Value {
    let files = variables.map_or(json!({}), |it| json!({".env": it}));
    let body = json!({"text": compose, "name": "site", "files": files}).to_string();
    lab.post("/v1/apply/prepare", &body).await.ok(status).json()
}

/// Applies and stores files. Returns the notices.
async fn apply_files(lab: &Lab, compose: &str, variables: &str) -> String {
    let mut prepared = prepare(lab, compose, Some(variables), 200).await;
    if let Some(name) = prepared["secret"]["name"].as_str() {
        let value = prepared["secret"]["value"].as_str().unwrap();
        lab.send("PUT", &format!("/v1/secrets/{name}"), &[], value).await.ok(200);
    }
    apply(lab, prepared["manifests"].take()).await;
    lab.send("PUT", PATH, &[JSON], &prepared["source"].to_string()).await.ok(204);
    prepared["notices"].to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_remove_their_owner_and_keep_the_image_of_an_update() {
    let lab = Lab::one().await;
    create(&lab).await;
    apply_files(&lab, &format!("{COMPOSE}x-scrap: {{labels: {{owner: ana}}}}"), VARIABLES).await;
    let mut updated = prepare(&lab, COMPOSE, Some(VARIABLES), 200).await["manifests"].take();
    updated[0]["metadata"]["labels"] = json!({"owner": "ana", "room": "cellar"});
    updated[0]["spec"]["app"]["services"]["web"]["image"] = json!("nginx:2");
    apply(&lab, updated).await;

    let notices = apply_files(&lab, COMPOSE, "TZ=CET\nPASSWORD=hidden-1").await;
    assert!(notices.contains("set elsewhere: the image nginx:2 of `web`"), "{notices}");
    let grain = lab.get("/v1/grains/site").await.json();
    assert_eq!(grain["metadata"]["labels"], json!({"room": "cellar"}));
    assert_eq!(grain["spec"]["app"]["services"]["web"]["image"], "nginx:2");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_whose_update_has_failed_are_tried_again_and_can_be_reverted() {
    let lab = Lab::one().await;
    create(&lab).await;
    let failing = COMPOSE.replace("nginx:1", "nginx:2") + "x-scrap: {labels: {owner: ana}}";
    let mut prepared = prepare(&lab, &failing, Some(VARIABLES), 200).await;
    // As after a failed update, the grain has the new settings and the old version.
    prepared["manifests"][0]["spec"]["app"] = app(&lab).await;
    apply(&lab, prepared["manifests"].take()).await;
    lab.send("PUT", PATH, &[JSON], &prepared["source"].to_string()).await.ok(204);
    let next = async |text| prepare(&lab, text, Some(VARIABLES), 200).await["manifests"][0].take();
    let retry = next(failing.as_str()).await;
    assert_eq!(retry["spec"]["app"]["services"]["web"]["image"], "docker.io/library/nginx:2");
    assert_eq!(next(COMPOSE).await["metadata"]["labels"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_keep_an_edit_or_name_the_conflict() {
    let lab = Lab::one().await;
    create(&lab).await;
    apply(&lab, edit(&lab, zone("CET")).await).await;
    let edited = app(&lab).await;
    let labelled = format!("{COMPOSE}x-scrap: {{labels: {{a: b}}}}");
    apply_files(&lab, &labelled, VARIABLES).await;
    assert_eq!(app(&lab).await, edited);

    let refused = prepare(&lab, &labelled, Some("TZ=UTC\nPASSWORD=hidden-2"), 409).await;
    assert!(refused["detail"].as_str().unwrap().ends_with("site: `TZ`"), "{refused}");
    apply_files(&lab, &labelled, "TZ=CET\nPASSWORD=hidden-2").await;
    assert_eq!(read(&lab).await["edited"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_another_project_or_without_their_variables_are_refused() {
    let lab = Lab::one().await;
    create(&lab).await;
    let other = prepare(&lab, &COMPOSE.replace("nginx", "chat"), Some(VARIABLES), 409).await;
    assert!(other["detail"].as_str().unwrap().contains("runs another project"), "{other}");
    let tagged = "services: {web: {image: 'nginx:${TAG:-latest}'}}";
    apply_files(&lab, tagged, "TAG=1").await;
    let lost = prepare(&lab, tagged, None, 409).await;
    assert!(lost["detail"].as_str().unwrap().ends_with("`TAG`"), "{lost}");
    lab.post("/v1/grains/site/merge", r#"{"source": {}}"#).await.ok(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_an_edit_count_when_they_are_applied_and_end_with_its_undo() {
    let lab = Lab::one().await;
    create(&lab).await;
    let grain = async || {
        let mut view = lab.get("/v1/grains/site").await.json();
        (view["metadata"]["labels"].take(), view["spec"].take())
    };
    let text = async || {
        let mut view = read(&lab).await;
        assert_eq!(view["current"], true);
        view["files"][0]["text"].take()
    };
    let before = grain().await;
    let settings = "x-scrap: {labels: {owner: ana}, policy: relaxed, resources: {memory: 1GiB}}";
    let edited = json!(format!("{COMPOSE}{settings}"));
    let manifests = edit(&lab, json!({"files": {"compose.yaml": edited}})).await;
    assert_eq!(text().await, COMPOSE);
    apply(&lab, manifests).await;
    assert_eq!((text().await, grain().await.0), (edited.clone(), json!({"owner": "ana"})));
    let manifests = edit(&lab, json!({"undo": true})).await;
    assert_eq!(text().await, edited);
    apply(&lab, manifests).await;
    assert_eq!((text().await, grain().await), (json!(COMPOSE), before));
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_of_a_variable_does_not_return_access_to_an_earlier_owner() {
    let lab = Lab::one().await;
    create(&lab).await;
    let owned = format!("{COMPOSE}x-scrap: {{labels: {{owner: ana}}}}");
    apply(&lab, edit(&lab, json!({"files": {"compose.yaml": owned}})).await).await;
    let patch = json!({"metadata": {"labels": {"owner": "ben"}}}).to_string();
    lab.send("PATCH", "/v1/grains/site?force=true", &[JSON], &patch).await.ok(200);
    assert_eq!(edit(&lab, zone("CET")).await[0]["metadata"]["labels"], json!({"owner": "ben"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn grain_that_takes_a_name_does_not_get_the_projects_of_another() {
    let lab = Lab::one().await;
    create(&lab).await;
    lab.send("DELETE", "/v1/secrets/compose-source-site", &[], "").await.ok(409);
    lab.post("/v1/grains/site/rename", r#"{"name": "old"}"#).await.ok(200);
    create_with(&lab, "TZ=CET\nPASSWORD=hidden-2\n").await;
    let new = read(&lab).await;
    assert_eq!((&new["variables"][0]["value"], &new["canUndo"]), (&json!("CET"), &json!(false)));
    let old = lab.get("/v1/grains/old/source").await.ok(200).json();
    assert_eq!((&old["variables"][0]["value"], &old["current"]), (&json!("UTC"), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn grain_with_a_new_id_and_the_same_services_keeps_its_projects() {
    let lab = Lab::one().await;
    create(&lab).await;
    let manifests = edit(&lab, zone("CET")).await;
    apply(&lab, manifests.clone()).await;
    lab.send("DELETE", "/v1/grains/site?force=true", &[], "").await.ok(200);
    let mut recovered = manifests;
    recovered[0]["metadata"] = json!({"name": "site"});
    apply(&lab, recovered).await;
    apply(&lab, edit(&lab, json!({"undo": true})).await).await;
    assert_eq!(read(&lab).await["variables"][0]["value"], "UTC");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_edit_names_its_file_and_stores_nothing() {
    let lab = Lab::one().await;
    create(&lab).await;
    let (revision, index) = (read(&lab).await["revision"].take(), lab.index());
    for (text, detail) in [
        (json!(format!("{COMPOSE}    prots: []")), "prots"),
        (json!(format!("name: other\n{COMPOSE}")), "name the project other"),
        (json!(format!("{COMPOSE}    env_file: /etc/hostname")), "does not exist"),
        (Value::Null, "needs a compose file"),
    ] {
        let body = json!({"revision": revision, "files": {"compose.yaml": text}});
        let error = lab.post(PATH, &body.to_string()).await.json()["errors"][0].take();
        assert_eq!(error["pointer"], "/files/compose.yaml");
        assert!(error["detail"].as_str().unwrap().contains(detail), "{error}");
    }
    let mut body = zone("CET");
    body["revision"] = revision;
    lab.post(&format!("{PATH}?dryRun=true"), &body.to_string()).await.ok(200);
    assert_eq!(lab.index(), index);
}

#[tokio::test(flavor = "multi_thread")]
async fn project_follows_a_new_name_and_is_purged_with_its_grain() {
    let lab = Lab::one().await;
    create(&lab).await;
    lab.post("/v1/grains/site/rename", r#"{"name": "blog"}"#).await.ok(200);
    assert_eq!(lab.get("/v1/grains/blog/source").await.ok(200).json()["current"], true);
    let id = lab.get("/v1/grains/blog").await.json()["metadata"]["id"].take();
    let (grain, if_index) = (id.as_str().unwrap().parse().unwrap(), None);
    lab.propose(Command::TrashGrain { grain, if_index, keep_until: clock::wall() }).await;
    lab.propose(Command::PurgeGrain { grain, if_index }).await;
    assert_eq!(lab.get("/v1/secrets").await.json(), json!([]));
}
