//! Tests pulls from the real `docker-registry`, with a login and a self-signed certificate.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use reqwest::Method;
use scrap_schema::api::NewerImagesView;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

/// The login `ana:secret`. All registries accept it, so a pull succeeds exactly if the node has sent it.
const HTPASSWD: &str = "ana:$2b$04$ee78alzyCY5AZB.GCkC3EOuUiQ.lhxXpCz5ds9zl2MfU5BkHwMuDK";
const CONFIG: &str = r#"{"os":"linux","architecture":"amd64"}"#;
const CONFIG_DIGEST: &str =
    "sha256:9cd31762e7050165195c9469ccea41a23c079f2d0f51b5e9bf0c9d7842618b72";

/// A registry with the image `app`, tagged `1.0` and `1.1`.
struct PrivateRegistry {
    host: String,
    log: PathBuf,
    _server: Child,
}

impl PrivateRegistry {
    async fn start(cluster: &mut LocalCluster) -> anyhow::Result<Self> {
        let (port, root) = (cluster.port()?, cluster.root());
        let (host, log) = (format!("127.0.0.1:{port}"), root.join(format!("{port}.log")));
        let settings = json!({
            "version": "0.1",
            "storage": {"inmemory": {}},
            "auth": {"htpasswd": {"realm": "test", "path": "htpasswd"}},
            "http": {"addr": host, "tls": {"certificate": "cert.pem", "key": "key.pem"}},
        });
        fs::write(root.join(format!("{port}.yaml")), settings.to_string())?;
        let (mut command, output) = (Command::new("docker-registry"), File::create(&log)?);
        command.args(["serve", &format!("{port}.yaml")]).current_dir(root).kill_on_drop(true);
        let server = command.stdout(output.try_clone()?).stderr(output).spawn()?;
        let listens = async || Ok(tokio::net::TcpStream::connect(&host).await.ok());
        wait_for(SOON, "the registry listens", listens).await?;
        push(&host, &fs::read(root.join("cert.pem"))?).await?;
        Ok(Self { host, log, _server: server })
    }

    fn image(&self) -> String {
        format!("{}/app:1.0", self.host)
    }

    fn requests(&self, start: &str) -> anyhow::Result<usize> {
        Ok(fs::read_to_string(&self.log)?.matches(&format!("\"{start}")).count())
    }
}

async fn push(host: &str, certificate: &[u8]) -> anyhow::Result<()> {
    let http = scrap_wire::external_client(Some(certificate))?.no_proxy().build()?;
    let request = |method, url: String| http.request(method, url).basic_auth("ana", Some("secret"));
    let base = format!("https://{host}/v2/app");
    let begun = request(Method::POST, format!("{base}/blobs/uploads/")).send().await?;
    let upload = begun.headers().get("location").context("the upload has no address")?.to_str()?;
    let blob = request(Method::PUT, format!("{upload}&digest={CONFIG_DIGEST}")).body(CONFIG);
    blob.send().await?.error_for_status()?;
    let kind = "application/vnd.oci.image";
    let blob = |media: &str| json!({"mediaType": format!("{kind}.{media}"), "digest": CONFIG_DIGEST, "size": CONFIG.len()});
    let manifest = json!({"schemaVersion": 2, "config": blob("config.v1+json"), "layers": [blob("layer.v1.tar")]});
    for tag in ["1.0", "1.1"] {
        let put = request(Method::PUT, format!("{base}/manifests/{tag}"));
        let put = put.header("content-type", format!("{kind}.manifest.v1+json"));
        put.body(manifest.to_string()).send().await?.error_for_status()?;
    }
    Ok(())
}

/// Starts a node that trusts a certificate as `openssl req -x509` makes it, and two registries with this certificate.
async fn start() -> anyhow::Result<(LocalCluster, [PrivateRegistry; 2])> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(1)).await?;
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()])?;
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (key, certificate) = (rcgen::KeyPair::generate()?, cluster.root().join("cert.pem"));
    fs::write(&certificate, params.self_signed(&key)?.pem())?;
    fs::write(cluster.root().join("key.pem"), key.serialize_pem())?;
    fs::write(cluster.root().join("htpasswd"), HTPASSWD)?;
    let node = cluster.node_mut("ada")?;
    node.stop().await?;
    node.start_with_env(&[("SSL_CERT_FILE", &certificate.to_string_lossy()), ("NO_PROXY", "*")])?;
    cluster.wait_for_all_nodes().await?;
    let first = PrivateRegistry::start(&mut cluster).await?;
    let second = PrivateRegistry::start(&mut cluster).await?;
    Ok((cluster, [first, second]))
}

async fn set_secret(cluster: &LocalCluster, text: &str) -> anyhow::Result<()> {
    let put = ApiRequest::new(Method::PUT, "/v1/secrets/login").bytes(text);
    ensure!(cluster.api.send(&put).await?.status == 200);
    Ok(())
}

/// Returns whether the node has sent the login with a pull.
async fn pulls(
    cluster: &LocalCluster,
    from: &PrivateRegistry,
    is_one_of_several: bool,
) -> anyhow::Result<bool> {
    let body = json!({"image": from.image(), "architectures": ["x86_64"], "secret": "login",
        "severalRegistries": is_one_of_several});
    let events = cluster.api.send(&ApiRequest::post("/v1/images/pull", &body)).await?.body;
    let is_denied = events.contains("access is denied") && events.contains("auths");
    ensure!(is_denied || events.contains("\"pulled\""), "{events}");
    Ok(!is_denied)
}

/// Creates an application with one service for each registry, and checks it for updates.
async fn check_updates(
    cluster: &LocalCluster,
    name: &str,
    registries: &[PrivateRegistry],
) -> anyhow::Result<Vec<NewerImagesView>> {
    let service = |(number, it): (usize, &PrivateRegistry)| {
        (format!("s{number}"), json!({"image": it.image(), "digest": CONFIG_DIGEST}))
    };
    let services: Value = registries.iter().enumerate().map(service).collect();
    let app = json!({"architecture": "x86_64", "pullSecret": "login", "services": services});
    let grain = json!({"apiVersion": "scrap/v1", "kind": "Grain", "metadata": {"name": name}, "spec": {"app": app}});
    cluster.api.apply(&grain.to_string()).await?;
    cluster.api.get(&format!("/v1/grains/{name}/updates")).await
}

fn successes(views: &[NewerImagesView]) -> Vec<bool> {
    views
        .iter()
        .map(|it| it.error.is_none() && it.new_digest.is_some() && it.newer_tags == ["1.1"])
        .collect()
}

#[tokio::test]
async fn login_without_a_host_goes_only_to_the_one_registry_of_an_application() -> anyhow::Result<()>
{
    let (cluster, all) = start().await?;
    let [own, other] = &all;
    set_secret(&cluster, "ana:secret").await?;
    assert!(!pulls(&cluster, own, true).await?);
    assert!(pulls(&cluster, own, false).await?);
    assert_eq!(successes(&check_updates(&cluster, "single", &all[..1]).await?), [true]);
    // The request of an application whose image has moved.
    assert!(!pulls(&cluster, other, false).await?);
    assert!(pulls(&cluster, own, false).await?);
    let mixed = check_updates(&cluster, "mixed", &all).await?;
    let has_hint =
        |it: &NewerImagesView| it.error.as_ref().is_some_and(|it| it.contains("names no host"));
    assert!(mixed.iter().all(has_hint), "{mixed:?}");
    cluster.end().await
}

#[tokio::test]
async fn docker_config_has_a_login_for_each_registry() -> anyhow::Result<()> {
    let (cluster, all) = start().await?;
    let ([first, second], login) = (&all, json!({"auth": "YW5hOnNlY3JldA=="}));
    set_secret(&cluster, &json!({"auths": {&first.host: login}}).to_string()).await?;
    assert_eq!(successes(&check_updates(&cluster, "mixed", &all).await?), [true, false]);
    let has_head = async || Ok((first.requests("HEAD /v2/app/manifests/")? > 0).then_some(()));
    wait_for(SOON, "the registry logs the check", has_head).await?;
    assert_eq!(first.requests("GET /v2/app/manifests/")?, 0);
    assert!(!pulls(&cluster, second, false).await?);
    let both = json!({"auths": {&first.host: login, &second.host: login}});
    set_secret(&cluster, &both.to_string()).await?;
    assert!(pulls(&cluster, first, true).await? && pulls(&cluster, second, true).await?);
    cluster.end().await
}
