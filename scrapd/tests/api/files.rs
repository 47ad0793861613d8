//! Tests copies of files into grains and out of them.

use std::fs;
use std::os::unix::fs::symlink;

use scrap_decide::node::ActionLock;
use scrap_host::os::clock;
use scrap_host::storage::datasets::{DatasetId, DatasetOptions, Datasets};
use scrap_schema::id::{Epoch, GrainId};
use scrap_schema::unit::Span;
use scrapd::local::agent_state::update::Update;

use super::lab::Lab;
use super::streams::run;

#[tokio::test(flavor = "multi_thread")]
async fn files_are_copied_into_a_grain_and_out_of_it() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let upload = async |query: String, body: &str| {
        lab.send("POST", &format!("/v1/grains/web/upload?path={query}"), &[], body).await
    };
    let download =
        async |path: String| lab.get(&format!("/v1/grains/web/download?path={path}")).await;
    let refused = upload(path("page"), "hello").await.ok(409);
    assert_eq!(refused.json()["code"], "not-running");
    let hint = refused.json()["hint"].to_string();
    assert!(hint.contains("`scrapctl start web`"), "{hint}");

    run(&lab.nodes[0], grain).await;
    symlink("page", path("link")).unwrap();
    let (page, kind) = (path("page"), "application/octet-stream; mode=750");
    let upload_page = format!("/v1/grains/web/upload?path={page}");
    lab.send("POST", &upload_page, &[("content-type", kind)], "hello").await.ok(204);
    for page in [page, path("link")] {
        let page = download(page).await.ok(200);
        assert_eq!((page.text.as_str(), page.header("content-type")), ("hello", kind));
    }
    upload(path("empty"), "").await.ok(204);
    assert_eq!(download(path("empty")).await.ok(200).text, "");

    fs::create_dir(path("site")).unwrap();
    upload(path("site&basename=index"), "a page").await.ok(204);
    let site = download(path("site")).await.ok(200);
    assert_eq!(site.header("content-type"), "application/x-tar");
    upload(path("copy&unpack=true"), &site.text).await.ok(204);
    assert_eq!(fs::read_to_string(path("copy/site/index")).unwrap(), "a page");
}

/// Lets the first node have the data of a grain, and a lease for one minute.
async fn add_data(lab: &Lab, grain: GrainId) {
    let (datasets, agent) = (lab.nodes[0].datasets(), &lab.nodes[0].daemon.agent);
    datasets.create(grain, Epoch(1), DatasetOptions::default()).await.unwrap();
    let data = datasets.get(DatasetId::Grain(grain)).await.unwrap();
    agent.update(vec![Update::Data(grain, data)]);
    let granted = clock::boot_time() + Span::from_secs(60);
    agent.with(|state| state.facts.lease.granted = Some(granted));
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_program_is_copied_into_a_grain_that_does_not_run() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    add_data(&lab, grain).await;
    let agent = &lab.nodes[0].daemon.agent;
    let (start, missing) = (ActionLock::Run(grain), "no such program".to_owned());
    agent.with(|state| state.record_failure(start, missing, clock::boot_time()));
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("serve");
    let upload = format!("/v1/grains/web/upload?path={}", program.display());
    lab.send("POST", &upload, &[], "#!/bin/sh").await.ok(204);
    assert_eq!(fs::read_to_string(&program).unwrap(), "#!/bin/sh");
    // The next start does not wait.
    agent.with(|state| assert!(state.facts.failed.is_empty() && state.facts.busy.is_empty()));

    lab.send("POST", "/v1/grains/web/start", &[], "").await.ok(202);
    let busy = lab.send("POST", &upload, &[], "").await.ok(409).json();
    assert_eq!(busy["code"], "busy", "{busy}");
    agent.with(|state| state.facts.lease.granted = None);
    let refused = lab.send("POST", &upload, &[], "").await.ok(409).json();
    assert_eq!(refused["code"], "not-running", "{refused}");
    assert_eq!(fs::read_to_string(&program).unwrap(), "#!/bin/sh");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_mode_of_a_file_is_rejected() {
    let lab = Lab::one().await;
    lab.grain("web").await;
    let kind = ("content-type", "application/octet-stream; mode=rw");
    let path = "/v1/grains/web/upload?path=/no/such/file";
    let refused = lab.send("POST", path, &[kind], "").await.ok(400).json();
    assert!(refused["detail"].as_str().unwrap().contains("`rw`"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_that_fails_returns_the_reason() {
    let lab = Lab::one().await;
    let grain = lab.grain("web").await;
    run(&lab.nodes[0], grain).await;
    for (method, request, status, reason) in [
        ("GET", "download?path=/no/such/file", 404, "No such file or directory"),
        ("GET", "download?path=etc/hosts", 400, "begins with `/`"),
        ("POST", "upload?path=/no/such/file", 404, "No such file or directory"),
        ("POST", "upload?path=/no/such/folder&unpack=true", 404, "No such file or directory"),
        ("POST", "upload?path=/tmp&basename=a/b", 400, "contains no `/`"),
        ("POST", "upload?path=/tmp&unpack=true&basename=..", 400, "is not empty"),
        ("POST", "upload", 400, "begins with `/`"),
    ] {
        let reply =
            lab.send(method, &format!("/v1/grains/web/{request}"), &[], "").await.ok(status);
        let detail = reply.json()["detail"].as_str().unwrap().to_owned();
        assert!(detail.contains(reason), "{request}: {detail}");
    }
}
