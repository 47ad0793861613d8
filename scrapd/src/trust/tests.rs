//! Tests which callers are accepted and how they are identified, with real handshakes on loopback.

use std::net::SocketAddr;
use std::time::Duration;

use axum::routing::get;
use axum::{Extension, Router};
use scrap_host::os::clock;
use scrap_schema::id::{ClusterId, NodeId};
use scrap_schema::time::Timestamp;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::api::serve;
use crate::api::{ApiLimits, ApiListener};

const DAY_MS: i64 = 24 * 3_600_000;

/// A cluster's authority, which signs certificates for the tests.
struct TestAuthority {
    roots: String,
    key: String,
}

impl TestAuthority {
    fn new() -> Self {
        let (roots, key) = Authority::generate(&"home".parse().unwrap()).unwrap();
        Self { roots, key }
    }

    fn signed(&self, key: &NodeKey, node: u64, at: Timestamp) -> String {
        let subject = CertificateSubject {
            cluster: ClusterId(7),
            generation: 0,
            node: NodeId(node),
            name: "ada".parse().unwrap(),
            ip_addresses: vec!["10.0.0.7".parse().unwrap()],
        };
        key.signed(&Authority::open(&self.roots, &self.key).unwrap(), &subject, at).unwrap()
    }

    fn node(&self, node: u64, at: Timestamp) -> Trust {
        let key = NodeKey::generate().unwrap();
        key.trust(&self.signed(&key, node, at), &self.roots).unwrap()
    }
}

fn ago(days: i64) -> Timestamp {
    Timestamp(clock::wall().0 - days * DAY_MS)
}

/// Starts a server that returns the node id of its caller.
async fn open(trust: &Trust) -> SocketAddr {
    open_telling(trust, |_| ()).await
}

/// The same. Calls `notify` with the reason of each rejected handshake.
async fn open_telling(trust: &Trust, notify: impl Fn(&str) + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let who = |Extension(caller): Extension<Caller>| async move {
        caller.node().map_or_else(|| "nobody".to_owned(), |node| node.to_string())
    };
    let router = Router::new().route("/", get(who));
    let acceptor = trust.acceptor().unwrap().on_distrust(move |_, why| notify(why));
    let api_listener = ApiListener::Tls(listener, acceptor, ApiLimits::default());
    tokio::spawn(serve(api_listener, router, CancellationToken::new()));
    address
}

/// Connects to the server at `at`, which should be node `expected`. Returns the identity that the server assigns to the
/// client.
async fn ask(client: reqwest::ClientBuilder, at: SocketAddr, expected: u64) -> Option<String> {
    let url = scrap_wire::node_url(Some(NodeId(expected)), &at.to_string()).unwrap();
    let answer = client.build().unwrap().get(url).send().await.ok()?;
    answer.text().await.ok()
}

#[tokio::test]
async fn only_nodes_of_the_cluster_are_authenticated() {
    let (test_authority, other, now) = (TestAuthority::new(), TestAuthority::new(), ago(0));
    let (ada, bob) = (test_authority.node(1, now), test_authority.node(2, now));
    let (reported, mut received) = tokio::sync::mpsc::unbounded_channel();
    let at = open_telling(&ada, move |why| drop(reported.send(why.to_owned()))).await;
    assert_eq!(ask(bob.client().unwrap(), at, 1).await.as_deref(), Some("2"));
    assert_eq!(ask(bob.anonymous_client().unwrap(), at, 1).await.as_deref(), Some("nobody"));
    // The server is another node than the expected one.
    assert_eq!(ask(bob.client().unwrap(), at, 3).await, None);
    assert!(received.is_empty());
    // A node of another cluster is neither accepted as a client nor trusted as a server.
    let eve = other.node(1, now);
    assert_eq!(ask(eve.client().unwrap(), at, 1).await, None);
    assert!(received.recv().await.unwrap().contains("does not trust this cluster"));
    assert_eq!(ask(bob.client().unwrap(), open(&eve).await, 1).await, None);
    // This client trusts the cluster, but another authority has signed its certificate.
    let key = NodeKey::generate().unwrap();
    let forged = key.trust(&other.signed(&key, 2, now), &test_authority.roots).unwrap();
    assert_eq!(ask(forged.client().unwrap(), at, 1).await, None);
    assert!(received.recv().await.unwrap().contains("has not signed its certificate"));
}

#[tokio::test]
async fn expired_certificate_is_rejected_until_renewed() {
    let test_authority = TestAuthority::new();
    let ada = test_authority.node(1, ago(0));
    let at = open(&ada).await;
    let key = NodeKey::generate().unwrap();
    let old = test_authority.signed(&key, 2, ago(40));
    let bob = key.trust(&old, &test_authority.roots).unwrap();
    assert_eq!(ask(bob.client().unwrap(), at, 1).await, None);

    // The node still has the key, so it can get a new certificate.
    let request: CertificateSigningRequest = key.request().unwrap().parse().unwrap();
    assert_eq!(ada.verify_certificate_request(&old, &request).unwrap(), NodeId(2));
    let folder = tempfile::tempdir().unwrap();
    let files = Files::of(folder.path());
    files.create(&key, &old, &test_authority.roots).unwrap();
    files.renew(&bob, &test_authority.signed(&key, 2, ago(0)), ago(0)).unwrap();
    // A certificate that is not valid at present does not replace the old one.
    for at in [ago(-900), ago(40)] {
        assert!(files.renew(&bob, &test_authority.signed(&key, 2, at), ago(0)).is_err());
    }
    assert_eq!(ask(bob.client().unwrap(), at, 1).await.as_deref(), Some("2"));
    assert_eq!(ask(files.open().unwrap().client().unwrap(), at, 1).await.as_deref(), Some("2"));
}

#[test]
fn renewal_requires_the_key_of_the_certificate() {
    let (test_authority, other) = (TestAuthority::new(), TestAuthority::new());
    let (ada, key) = (test_authority.node(1, ago(0)), NodeKey::generate().unwrap());
    let shown = test_authority.signed(&key, 2, ago(0));
    let request =
        |key: &NodeKey| key.request().unwrap().parse::<CertificateSigningRequest>().unwrap();
    let other_key = NodeKey::generate().unwrap();
    assert!(ada.verify_certificate_request(&shown, &request(&other_key)).is_err(), "another key");
    assert!(
        ada.verify_certificate_request(&other.signed(&other_key, 2, ago(0)), &request(&other_key))
            .is_err()
    );
    assert!(ada.verify_certificate_request("", &request(&other_key)).is_err());
    assert!("-----BEGIN NONSENSE-----".parse::<CertificateSigningRequest>().is_err());
}

/// A machine without a clock battery can start in 1970, or at any other time before the certificates became valid. The
/// certificates were signed on different days.
#[tokio::test]
async fn nodes_with_slow_clocks_can_connect() {
    let (test_authority, cut) = (TestAuthority::new(), since_1970(ago(-1_000)));
    let ada = test_authority.node(1, ago(-999)).with_last_recorded(cut);
    let bob = test_authority.node(2, ago(-985)).with_last_recorded(cut);
    for (from, to, node) in [(&ada, &bob, 2), (&bob, &ada, 1)] {
        let received = ask(from.client().unwrap(), open(to).await, node).await;
        assert_eq!(received, Some((3 - node).to_string()));
    }
    // The first certificate of a cluster, signed in 1970.
    let first = test_authority.node(1, Timestamp(5_000));
    assert_eq!(first.validity().unwrap().0, Duration::ZERO);
}

/// By the clock of a machine that was off for days, renewed certificates are not valid yet.
#[tokio::test]
async fn certificates_that_are_not_valid_yet_are_accepted() {
    let (test_authority, other) = (TestAuthority::new(), TestAuthority::new());
    let (ada, bob) = (test_authority.node(1, ago(0)), test_authority.node(2, ago(-5)));
    let at = open(&ada).await;
    assert_eq!(ask(bob.client().unwrap(), at, 1).await.as_deref(), Some("2"));
    assert_eq!(ask(ada.client().unwrap(), open(&bob).await, 2).await.as_deref(), Some("1"));
    // Everything else is still checked: the node, and the authority that has signed the certificate.
    assert_eq!(ask(ada.client().unwrap(), open(&bob).await, 3).await, None);
    let eve = other.node(2, ago(-5));
    assert_eq!(ask(ada.client().unwrap(), open(&eve).await, 2).await, None);
    let key = NodeKey::generate().unwrap();
    let forged = key.trust(&other.signed(&key, 2, ago(-5)), &test_authority.roots).unwrap();
    assert_eq!(ask(forged.client().unwrap(), at, 1).await, None);
}

#[test]
fn keys_are_readable_by_the_owner_only() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().unwrap();
    let files = Files::of(folder.path());
    files.create_authority(&"home".parse().unwrap()).unwrap();
    let mode = std::fs::metadata(folder.path().join("ca.key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    // A new authority after the key was lost. Certificates that the old one has signed stay valid.
    let before = files.roots().unwrap();
    std::fs::remove_file(folder.path().join("ca.key")).unwrap();
    files.create_authority(&"home".parse().unwrap()).unwrap();
    assert!(files.roots().unwrap().ends_with(&before));
    assert!(files.authority().unwrap().is_some());
}
