//! Tests with small registries on the loopback interface.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use rcgen::{CertifiedKey, KeyPair};
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional,
};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;
use crate::store::Image;
use crate::store::tests::{Blobs, hash, name, partial_files, store};

const LAYER: &str = "linux/amd64";
/// The header for the login `ana:se:cret`.
const BASIC: &str = "authorization: Basic YW5hOnNlOmNyZXQ=";

struct Server {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn count(&self, text: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|it| it.contains(text)).count()
    }
}

/// Starts a server. It closes a connection after a response with `connection: close`, and stalls after any other.
async fn serve(answer: impl Fn(&str) -> String + Send + Sync + 'static) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = Server { url, requests: Arc::default() };
    let shared = Arc::new((answer, Arc::clone(&server.requests)));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (shared, mut stream, mut head) =
                (shared.clone(), BufReader::new(stream), String::new());
            tokio::spawn(async move {
                while stream.read_line(&mut head).await? > 2 {}
                shared.1.lock().unwrap().push(head.clone());
                let response = shared.0(&head);
                stream.write_all(response.as_bytes()).await?;
                if !response.contains("connection: close") {
                    stream.read_u8().await?;
                }
                io::Result::Ok(())
            });
        }
    });
    server
}

fn reply(status: u16, header: &str, body: &str) -> String {
    let header = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{header}\r\n{body}")
}

fn path(request: &str) -> &str {
    request.split(' ').nth(1).unwrap()
}

/// Answers like a registry that has an index with the tag `1`, and a single manifest with the tag `arm`.
fn content(request: &str) -> String {
    let mut blobs = Blobs::default();
    let index = blobs.index(&[LAYER, "linux/arm64", "unknown/unknown"]);
    let single = blobs.image("linux/arm/v6", &["layer"]);
    let digest = match path(request).rsplit('/').next().unwrap() {
        "1" if request.contains("image.index.v1+json") => name(&index),
        "arm" => name(&single),
        other => other.parse().unwrap_or(hash(b"")),
    };
    let data = blobs.all.get(&digest).map(|it| str::from_utf8(it).unwrap());
    let header = format!("docker-content-digest: {digest}");
    data.map_or(reply(404, "", ""), |data| reply(200, &header, data))
}

/// The only certificate that the client trusts.
static TRUSTED: LazyLock<CertifiedKey<KeyPair>> = LazyLock::new(|| certificate("trusted"));

fn certificate(issuer: &str) -> CertifiedKey<KeyPair> {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, issuer);
    let signing_key = KeyPair::generate().unwrap();
    CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key }
}

/// Starts a proxy that adds TLS to a server. Returns its URL.
#[expect(deprecated, reason = "`ring` is the only provider")]
async fn with_tls(server: &Server, key: &CertifiedKey<KeyPair>) -> String {
    let private = key.signing_key.serialize_der().try_into().unwrap();
    let config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    );
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![key.cert.der().clone()], private).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let target = server.url.replace("http://", "");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (outer, inner) = (acceptor.accept(stream), TcpStream::connect(target.clone()));
            tokio::spawn(async { copy_bidirectional(&mut outer.await?, &mut inner.await?).await });
        }
    });
    url
}

#[expect(deprecated, reason = "`ring` is the only provider")]
fn registry(tag: &str, endpoints: &[&str], login: Option<&str>) -> Registry {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(TRUSTED.cert.der().clone()).unwrap();
    let tls = rustls::ClientConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    );
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let client = Client::builder().tls_backend_preconfigured(tls.with_no_client_auth());
    let client = client.no_proxy().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let reference = format!("registry.test/team/app{tag}").parse().unwrap();
    let endpoints = endpoints.iter().map(|it| (*it).to_owned()).collect();
    Registry::new(client, &reference, endpoints, &login.and_then(Logins::parse).unwrap_or_default())
}

async fn pull(endpoints: &[&str], login: Option<&str>) -> Result<Image> {
    let ((_folder, store), registry) = (store(), registry(":1", endpoints, login));
    let pulled = tokio::spawn({
        let store = store.clone();
        async move {
            store.fetch(&registry, &registry.resolve().await?.0, "x86_64", &|_, _, _| ()).await
        }
    });
    let pulled = pulled.await.unwrap();
    assert_eq!(partial_files(&store), 0);
    assert_eq!(store.blob(&hash(LAYER.as_bytes())).is_ok(), pulled.is_ok());
    pulled
}

#[tokio::test]
async fn resolve_returns_the_digest_and_the_architectures() {
    let server = serve(content).await;
    let resolve = async |tag: &str| registry(tag, &[&server.url], None).resolve().await.unwrap();
    let (digest, machines) = resolve(":1").await;
    assert_eq!(machines, ["aarch64", "x86_64"]);
    assert_eq!(resolve(&format!(":other@{digest}")).await, (digest, machines));
    assert_eq!(resolve(":arm").await.1, ["armv6l", "armv7l"]);
    assert_eq!(
        Registry::default_endpoint(&"redis".parse().unwrap()),
        "https://registry-1.docker.io"
    );
}

#[tokio::test]
async fn token_is_reused_until_the_registry_rejects_it() {
    let issued = AtomicUsize::new(0);
    let tokens = serve(move |request| match request.contains(BASIC) {
        true => {
            let number = issued.fetch_add(1, Ordering::Relaxed);
            reply(200, "", &format!(r#"{{"access_token":"t{number}"}}"#))
        }
        false => reply(401, "", ""),
    })
    .await;
    let challenge = format!(
        r#"www-authenticate: Basic realm="a,b", Bearer realm="{}/t?a=b",service=s,scope="r:x:pull,push""#,
        tokens.url
    );
    let server = serve(move |request| {
        let valid = if request.contains("/blobs/") { "Bearer t1" } else { "Bearer t0" };
        if request.contains(valid) { content(request) } else { reply(401, &challenge, "") }
    })
    .await;
    pull(&[&server.url], Some("ana:se:cret")).await.unwrap();
    assert_eq!(tokens.count("/t?a=b&service=s&scope=r%3Ax%3Apull%2Cpush "), 2);
    assert_eq!((server.count(BASIC), server.count("/manifests/sha256")), (0, 1));
    let error = pull(&[&server.url], Some("ana:wrong")).await.unwrap_err();
    assert!(error.hint.unwrap().contains("password") && !error.what.contains("wrong"));
}

#[tokio::test]
async fn login_reaches_neither_mirrors_nor_targets_of_redirects() {
    let tokens = serve(|_| reply(200, "", r#"{"token":"anonymous"}"#)).await;
    let challenge = format!(r#"www-authenticate: Bearer realm="{}""#, tokens.url);
    let storage = serve(move |request| match path(request).strip_prefix("/first") {
        Some(rest) => reply(302, &format!("location: {rest}"), ""),
        None if request.contains("Bearer anonymous") => content(request),
        None => reply(401, &challenge, ""),
    })
    .await;
    let mirror = serve(|_| reply(401, "www-authenticate: Basic", "")).await;
    let target = storage.url.clone();
    let server = serve(move |request| match request.contains(BASIC) {
        true => reply(307, &format!("location: {target}/first{}", path(request)), ""),
        false => reply(401, r#"www-authenticate: basic realm="x""#, ""),
    })
    .await;
    pull(&[&mirror.url, &server.url], Some("ana:se:cret")).await.unwrap();
    assert_eq!([&mirror, &storage, &tokens].map(|it| it.count(BASIC)), [0; 3]);
    assert_eq!(tokens.count("scope=repository%3Ateam%2Fapp%3Apull"), 1);
}

#[tokio::test]
async fn each_address_gets_only_the_login_for_its_host() {
    let private = |it: &str| match it.contains("authorization") {
        true if it.contains(BASIC) => content(it),
        true => reply(404, "", ""),
        false => reply(401, "www-authenticate: Basic", ""),
    };
    let (mirror, server, other) =
        (serve(private).await, serve(private).await, serve(private).await);
    let config = serde_json::json!({"auths": {
        &mirror.url: {"username": "bob", "password": "x"},
        &server.url: {"username": "ana", "password": "se:cret"},
    }});
    pull(&[&mirror.url, &server.url], Some(&config.to_string())).await.unwrap();
    assert!(mirror.count("Basic Ym9iOng=") > 0);
    assert_eq!((mirror.count(BASIC), server.count("Ym9iOng=")), (0, 0));
    let error = pull(&[&other.url], Some(&config.to_string())).await.unwrap_err();
    assert!(error.hint.unwrap().contains(&other.url.replace("http://", "")));
    assert_eq!(other.count("authorization"), 0);
}

#[tokio::test]
async fn only_temporary_faults_are_repeated() {
    let closed = "connection: close".to_owned();
    for (fault, times, requests, succeeds) in [
        (reply(503, "", ""), 4, 5, true),
        (closed, 1, 2, true),
        (reply(200, "content-length: 99", "{"), 1, 2, true),
        (reply(502, "", ""), 9, 5, false),
        (reply(404, "", ""), 1, 1, false),
        (reply(429, "", ""), 2, 3, true),
        (reply(429, "retry-after: 1", ""), 1, 2, true),
        (reply(429, "retry-after: 3600", ""), 1, 1, false),
    ] {
        let (count, text) = (AtomicUsize::new(0), fault.clone());
        let is_due = move || count.fetch_add(1, Ordering::Relaxed) < times;
        let server = serve(move |it| if is_due() { text.clone() } else { content(it) }).await;
        let result = (pull(&[&server.url], None).await.is_ok(), server.count("/manifests/1 "));
        assert_eq!(result, (succeeds, requests), "{fault}");
    }
}

#[tokio::test]
async fn download_continues_at_its_offset_or_begins_again() {
    let layer = hash(LAYER.as_bytes()).to_string();
    for has_ranges in [true, false] {
        let (name, count) = (layer.clone(), AtomicUsize::new(0));
        let server = serve(move |it| {
            let range = it.split_once("range: bytes=").and_then(|(_, it)| it.split_once('-'));
            let offset = range.map_or(0, |(offset, _)| offset.parse().unwrap());
            match (path(it).contains(&name), has_ranges) {
                (false, _) => content(it),
                // Progress permits more attempts than failures do.
                (true, true) => {
                    reply(if offset > 0 { 206 } else { 200 }, "", &LAYER[offset..][..1])
                }
                (true, false) if count.fetch_add(1, Ordering::Relaxed) < 2 => reply(200, "", "lin"),
                (true, false) => reply(200, "", LAYER),
            }
        })
        .await;
        pull(&[&server.url], None).await.unwrap();
        assert_eq!(server.count(&layer), if has_ranges { LAYER.len() } else { 3 });
    }
}

#[tokio::test]
async fn check_of_a_tag_uses_get_only_if_head_returns_no_digest() {
    for (head, gets) in [(None, 0), (Some(200), 1), (Some(405), 1)] {
        let server = serve(move |it| match head.filter(|_| it.starts_with("HEAD")) {
            Some(status) => reply(status, "", ""),
            None => content(it),
        })
        .await;
        let registry = registry(":1", &[&server.url], None);
        let digest = registry.current_digest().await.unwrap();
        assert_eq!((server.count("HEAD "), server.count("GET ")), (1, gets));
        assert_eq!(digest, registry.resolve().await.unwrap().0);
    }
}

#[tokio::test]
async fn next_page_of_tags_is_the_one_that_link_names() {
    let server = serve(|it| {
        let (links, tag) = match path(it).strip_prefix("/v2/team/app/tags/") {
            Some("list?n=1000") => (r#"<?a>; rel="prev", <list?last=T%2B1>; rel="next""#, "1.0.1"),
            Some("list?last=T%2B1") => {
                ("<https://inside.test/v2/team/app/tags/3>; rel=next", "1.1.0")
            }
            Some("3") => (r#"<list?n=1000>; rel="first""#, "2.0.0"),
            _ => return reply(400, "", ""),
        };
        reply(200, &format!("link: {links}"), &format!(r#"{{"tags":["{tag}"]}}"#))
    })
    .await;
    let tags = registry(":1.0.0", &[&server.url], None).newer_tags().await.unwrap();
    assert_eq!(tags, ["1.0.1", "1.1.0", "2.0.0"]);
    assert_eq!(server.count("GET"), 3);
}

#[tokio::test]
async fn list_of_tags_is_read_to_its_end_or_fails() {
    for (pages, expected) in [(55, Some(vec!["1.55".to_owned()])), (usize::MAX, None)] {
        let count = AtomicUsize::new(1);
        let server = serve(move |_| {
            let page = count.fetch_add(1, Ordering::Relaxed);
            let link = if page < pages { "link: <list>; rel=next" } else { "" };
            reply(200, link, &format!(r#"{{"tags":["1.{page}"]}}"#))
        })
        .await;
        assert_eq!(registry(":1.0", &[&server.url], None).newer_tags().await.ok(), expected);
    }
}

#[tokio::test]
async fn path_of_a_mirror_comes_before_or_after_the_version() {
    for (base, expected) in [("/hub/", "/hub/v2/team/app/"), ("/v2/hub", "/v2/hub/team/app/")] {
        let server = serve(content).await;
        pull(&[&format!("{}{base}", server.url)], None).await.unwrap();
        assert_eq!(server.count(&format!("GET {expected}")), server.count("GET "), "{base}");
    }
}

#[tokio::test]
async fn pull_passes_over_broken_mirrors_and_waits_only_once() {
    let stalled = serve(|_| String::new()).await;
    let portal =
        serve(|it| reply(if it.contains("/blobs/") { 404 } else { 200 }, "", "<html>")).await;
    let server = serve(content).await;
    pull(&[&stalled.url, &portal.url, &server.url], None).await.unwrap();
    assert_eq!(stalled.count("GET"), 1);
}

#[tokio::test]
async fn fault_has_a_message_and_a_hint_unless_another_endpoint_works() {
    let layer = hash(LAYER.as_bytes()).to_string();
    let wrong = format!("docker-content-digest: {layer}");
    let limit = r#"{"errors":[{"message":"slow\u001b down"}]}"#;
    let cases = [
        ("/1", reply(401, "", ""), "a private image needs a login"),
        ("/1", reply(404, "", ""), "is missing (status 404)"),
        ("/1", reply(429, "retry-after: 7", limit), "429: slow\\u{1b} down) try again in 7 s"),
        ("/1", reply(503, "", ""), "status 503"),
        ("/1", reply(200, &wrong, r#"{"manifests":[]}"#), "does not match"),
        ("/1", reply(200, &wrong, r#"{"fsLayers":[]}"#), "schema 2"),
        ("/1", reply(200, "", &" ".repeat(5 << 20)), "has more than"),
        ("/1", reply(302, "location: 1", ""), "redirects more than 10 times"),
        ("/1", String::new(), "no response from"),
        ("/manifests/sha256", reply(200, "", "{}"), "does not match"),
        (&layer, reply(401, "", ""), "access is denied"),
        (&layer, reply(429, "", ""), "limits the number of pulls"),
        (&layer, reply(200, "", "linux/wrong"), "does not match the digest"),
        (&layer, reply(200, "", "linux/amd64 and more"), "sent more than 11 bytes"),
        (&layer, reply(200, "", "linux"), "ended after 5 of 11 bytes"),
        (&layer, reply(200, "content-length: 11", "linux"), "the transfer broke off"),
        (&layer, "HTTP/1.1 200 X\r\n\r\nlinux".to_owned(), "only 5 bytes arrived"),
    ];
    let check = async |(part, fault, expected): (&str, String, &str)| {
        let part = part.to_owned();
        let server =
            serve(move |it| if path(it).contains(&part) { fault.clone() } else { content(it) });
        let (faulty, good) = (server.await.url, serve(content).await.url);
        let error = pull(&[&faulty], None).await.unwrap_err();
        let text = format!("{error} {}", error.hint.as_ref().unwrap());
        assert!(text.contains(expected) && text.contains(&faulty), "{expected}: {text}");
        pull(&[&faulty, &good], None).await.expect(expected);
    };
    futures_util::future::join_all(cases.map(check)).await;
}

#[tokio::test]
async fn registry_that_is_off_is_named() {
    // A socket that does not listen reserves the port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    let error = pull(&[&url], None).await.unwrap_err();
    assert!(error.what.contains(&url) && error.what.contains("refused"), "{error}");
}

#[tokio::test]
async fn registry_with_tls_needs_a_trusted_certificate() {
    let server = serve(content).await;
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let without_tls = format!("https://{}", plain.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut stream, _) = plain.accept().await?;
        stream.write_all(reply(400, "", "").as_bytes()).await?;
        stream.read_to_end(&mut Vec::new()).await
    });
    let stranger = with_tls(&server, &certificate("other")).await;
    for (url, hint) in [(stranger, "update-ca-certificates"), (without_tls, "[registries]")] {
        let error = pull(&[&url], None).await.unwrap_err();
        assert!(error.hint.as_ref().unwrap().contains(hint), "{error}");
    }
    assert_eq!(server.count("GET"), 0);
    pull(&[&with_tls(&server, &TRUSTED).await], None).await.unwrap();
}

#[test]
fn https_never_leads_to_another_scheme() {
    let from = "https://registry.test/v2/".parse().unwrap();
    for (target, is_allowed) in [
        ("/a", true),
        ("https://b.test", true),
        ("http://registry.test", false),
        ("file:///a", false),
    ] {
        assert_eq!(endpoint::next_url(&from, target).is_ok(), is_allowed, "{target}");
    }
}
