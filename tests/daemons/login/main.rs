//! Tests logins with a real identity provider, which `tests/daemons/login/setup` starts: from the login page to the
//! rights of the user.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context as _;
use reqwest::Method;
use scrap_schema::access::Role;
use scrap_schema::api::{AuditView, LoginStarted, LoginView, TokenMade};
use scrap_schema::problem::{Code, Problem};
use scrap_tests::cluster::api::{ApiRequest, ApiResponse, ClusterApi};
use scrap_tests::cluster::grain::idle_grain;

use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, program, wait_for};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// Address to which the provider redirects browsers.
const REDIRECT: &str = "https://scrap.example.org/login";

/// Starts a cluster that is registered with the provider.
async fn cluster() -> anyhow::Result<LocalCluster> {
    cluster_with(&std::env::var("SCRAP_LOGIN_SECRET").unwrap_or_default()).await
}

/// Starts a cluster that reads its client secret from this file.
async fn cluster_with(secret: &str) -> anyhow::Result<LocalCluster> {
    let issuer = std::env::var("SCRAP_LOGIN_PROVIDER").context("start the test with tests/run")?;
    let extra_config = format!(
        "[login]\nissuer = \"{issuer}\"\nclient = \"scrap\"\nsecret = \"{secret}\"\nowner = \"family\"\nadmin = \"keepers\"\n",
    );
    LocalCluster::start(LocalClusterSpec { extra_config, ..LocalClusterSpec::new(3) }).await
}

/// Opens a page in a browser, logs in with this name and accepts everything. Returns the title or the address of the
/// last page.
async fn log_in_with_browser(url: &str, name: &str) -> anyhow::Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("daemons/login/person.mjs");
    let output = Command::new("node").arg(script).args([url, name]).output().await?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns a client of the API that is not logged in.
async fn anonymous_client(cluster: &LocalCluster) -> anyhow::Result<ClusterApi> {
    let login: LoginView = cluster.api.get("/v1/login").await?;
    let servers = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.api));
    Ok(ClusterApi::with_connection_string(servers.collect(), &login.pass)?.with_timeout(SOON))
}

/// Starts a login.
async fn start_login(api: &ClusterApi, body: serde_json::Value) -> anyhow::Result<LoginStarted> {
    api.send(&ApiRequest::post("/v1/login", &body)).await?.json()
}

/// Ends a login. Waits until the user has approved it.
async fn finish_login(api: &ClusterApi, body: &serde_json::Value) -> anyhow::Result<ApiResponse> {
    loop {
        let response = api.send(&ApiRequest::post("/v1/login/token", body)).await?;
        if response.status != 202 {
            return Ok(response);
        }
    }
}

/// Logs a user in who approves the login on another device.
async fn log_in_on_device(api: &ClusterApi, name: &str) -> anyhow::Result<ApiResponse> {
    let login = start_login(api, json!({})).await?;
    assert!(
        login.code.is_some_and(|code| !code.is_empty()),
        "the login has no code for the user to compare"
    );
    assert_eq!(log_in_with_browser(&login.url, name).await?, "Sign-in Success");
    finish_login(api, &json!({"ask": login.ask})).await
}

/// Returns the status of an answer.
async fn status(api: &ClusterApi, method: Method, path: &str) -> anyhow::Result<u16> {
    Ok(api.send(&ApiRequest::new(method, path)).await?.status)
}

#[tokio::test]
#[ignore = "needs setup"]
async fn groups_of_the_provider_determine_roles() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    for (name, owner) in [("hers", "ana"), ("his", "bo")] {
        let owned = format!("{{owner: {owner}, app");
        let manifest = idle_grain(name, "relaxed").replace("{app", &owned);
        cluster.api.apply(&manifest).await?;
    }
    let api = anonymous_client(&cluster).await?;
    assert_eq!(status(&api, Method::GET, "/v1/grains").await?, 401);

    let token: TokenMade = log_in_on_device(&api, "ana").await?.json()?;
    assert_eq!((token.token.role, token.token.grains["owner"].as_str()), (Role::Owner, "ana"));
    let servers = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.api)).collect();
    let ana = ClusterApi::with_connection_string(servers, &token.pass)?;
    let grains = ana.send(&ApiRequest::get("/v1/grains")).await?;
    assert!(grains.body.contains("\"hers\"") && !grains.body.contains("\"his\""), "{grains:?}");
    assert_eq!(status(&ana, Method::GET, "/v1/tokens").await?, 403);
    // She can end her own login, but no other one.
    assert_eq!(status(&ana, Method::DELETE, "/v1/login/login-bo-1").await?, 404);
    let own_login = format!("/v1/login/{}", token.token.name);
    assert_eq!(status(&ana, Method::DELETE, &own_login).await?, 204);
    assert_eq!(status(&ana, Method::GET, "/v1/grains").await?, 401);

    let token: TokenMade = log_in_on_device(&api, "root").await?.json()?;
    assert_eq!((token.token.role, token.token.grains.len()), (Role::Admin, 0));
    let refused = log_in_on_device(&api, "eve").await?;
    let problem: Problem = serde_json::from_str(&refused.body)?;
    assert!(problem.code == Code::Forbidden && problem.detail.contains("eve"), "{problem:?}");
    wait_for(SOON, "the rejected login is in the audit log", async || {
        let audit: AuditView = cluster.api.get("/v1/audit").await?;
        let is_of_eve = |it: &scrap_schema::audit::AuditEntry| it.by.starts_with("eve of http");
        Ok(audit.entries.iter().any(is_of_eve).then_some(()))
    })
    .await?;
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs setup"]
async fn login_code_is_valid_once_and_only_for_its_login() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    let api = anonymous_client(&cluster).await?;
    let login = start_login(&api, json!({"redirect": REDIRECT})).await?;
    let redirect = log_in_with_browser(&login.url, "ana").await?;
    assert!(redirect.starts_with(REDIRECT), "{redirect}");
    let redirect = reqwest::Url::parse(&redirect)?;
    let query_value =
        |key: &str| redirect.query_pairs().find(|(it, _)| it == key).map(|(_, it)| it.into_owned());
    let (code, state) = (
        query_value("code").context("the redirect has no code")?,
        query_value("state").context("the redirect has no state")?,
    );

    // The code of another login must be rejected.
    let other = start_login(&api, json!({"redirect": REDIRECT})).await?;
    let rejected =
        finish_login(&api, &json!({"ask": other.ask, "code": code, "state": state})).await?;
    assert!(rejected.status == 400 && rejected.body.contains("another login"), "{rejected:?}");
    let body = json!({"ask": login.ask, "code": code, "state": state});
    let token: TokenMade = finish_login(&api, &body).await?.json()?;
    assert_eq!(token.token.role, Role::Owner);
    let again = finish_login(&api, &body).await?;
    assert_eq!(again.status, 403, "{again:?}");
    cluster.end().await
}

/// Returns a `scrapctl` command with a home directory of its own.
fn scrapctl(home: &Path, arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(program("scrapctl")?);
    command.args(arguments).env_clear().env("HOME", home).env("PATH", "/usr/bin:/bin");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

/// Runs `scrapctl` to its end. Returns whether it succeeded, and its output.
async fn run_scrapctl(home: &Path, arguments: &[&str]) -> anyhow::Result<(bool, String)> {
    let output = scrapctl(home, arguments)?.output().await?;
    let text = [output.stdout, output.stderr].concat();
    Ok((output.status.success(), String::from_utf8_lossy(&text).into_owned()))
}

#[tokio::test]
#[ignore = "needs setup"]
async fn scrapctl_logs_in_and_out() -> anyhow::Result<()> {
    let cluster = cluster().await?;
    let home: PathBuf = cluster.root().join("home");
    std::fs::create_dir(&home)?;
    let login: LoginView = cluster.api.get("/v1/login").await?;
    let (ok, text) = run_scrapctl(&home, &["context", "add", "home", &login.pass]).await?;
    assert!(ok, "{text}");
    let (ok, text) = run_scrapctl(&home, &["ls"]).await?;
    assert!(!ok && text.contains("scrapctl login"), "{text}");

    let mut running = scrapctl(&home, &["login"])?.spawn()?;
    let stderr = running.stderr.take().context("scrapctl has no stderr")?;
    let mut lines = BufReader::new(stderr).lines();
    let url = loop {
        let line = lines.next_line().await?.context("scrapctl login has printed no URL")?;
        if line.trim().starts_with("http") {
            break line.trim().to_owned();
        }
    };
    log_in_with_browser(&url, "root").await?;
    let mut rest = String::new();
    while let Some(line) = lines.next_line().await? {
        rest.push_str(&line);
    }
    assert!(running.wait().await?.success() && rest.contains("logged in as admin"), "{rest}");
    let (ok, text) = run_scrapctl(&home, &["token", "ls"]).await?;
    assert!(ok && text.contains("login-root-"), "{text}");
    let (ok, text) = run_scrapctl(&home, &["logout"]).await?;
    assert!(ok, "{text}");
    let (ok, text) = run_scrapctl(&home, &["ls"]).await?;
    assert!(!ok && text.contains("scrapctl login"), "{text}");
    cluster.end().await
}

#[tokio::test]
#[ignore = "needs setup"]
async fn provider_errors_are_logged_but_not_returned() -> anyhow::Result<()> {
    let cluster = cluster_with("/etc/hostname").await?;
    let response =
        anonymous_client(&cluster).await?.send(&ApiRequest::post("/v1/login", &json!({}))).await?;
    let problem: Problem = serde_json::from_str(&response.body)?;
    assert!(
        problem.code == Code::Unsupported && problem.detail.contains("log of node"),
        "{response:?}"
    );
    let log = std::fs::read_to_string(cluster.node(&cluster.leader().await?)?.log())?;
    assert!(log.contains("invalid_client"), "{response:?}");
    cluster.end().await
}
