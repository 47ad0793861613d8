//! Tests of joining against a minimal server, and of data folders that are refused.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use scrap_schema::access::Role;
use scrap_schema::api::{JoinBody, Joined};
use scrap_schema::problem::{Code, Exit, Problem};
use scrap_wire::{ConnectionString, Token};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::api::{self, ApiLimits, ApiListener};
use crate::trust::{Authority, CertificateSubject};

const LIMIT: Duration = Duration::from_secs(20);

fn config(dir: &Path) -> Config {
    let dir = dir.display();
    Config::parse(&format!("data_dir = \"{dir}/data\"\nrun_dir = \"/run/s\"\nname = \"bob\""))
        .unwrap()
}

/// The certificate of the cluster's authority, and its key.
fn cluster_authority() -> &'static (String, String) {
    static HOUSE: OnceLock<(String, String)> = OnceLock::new();
    HOUSE.get_or_init(|| Authority::generate(&"home".parse().unwrap()).unwrap())
}

fn subject(node: u64, name: &Name) -> CertificateSubject {
    let (node, name, ip_addresses) = (NodeId(node), name.clone(), Vec::new());
    CertificateSubject { cluster: ClusterId(9), generation: 0, node, name, ip_addresses }
}

/// Returns the invitation that an operator passes to `scrapd join`.
fn invitation(servers: &[SocketAddr]) -> ConnectionString {
    let token = Token::generate(Role::Join, "door".parse().unwrap()).unwrap();
    let servers = servers.iter().map(ToString::to_string).collect();
    ConnectionString::new("home".parse().unwrap(), servers, &cluster_authority().0, Some(token))
        .unwrap()
}

/// Serves `app` with the certificate of a node of the cluster.
async fn serve(app: Router) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let ((roots, key), own) = (cluster_authority(), NodeKey::generate().unwrap());
    let authority = Authority::open(roots, key).unwrap();
    let signed = own.signed(&authority, &subject(1, &"ada".parse().unwrap()), clock::wall());
    let acceptor = own.trust(&signed.unwrap(), roots).unwrap().acceptor().unwrap();
    tokio::spawn(api::serve(
        ApiListener::Tls(listener, acceptor, ApiLimits::default()),
        app,
        CancellationToken::new(),
    ));
    address
}

fn joined(body: &JoinBody) -> Joined {
    let (cluster, now): (Name, _) = ("home".parse().unwrap(), clock::wall());
    let (roots, key) = cluster_authority();
    let subject = subject(4, &body.name);
    let authority = Authority::open(roots, key).unwrap();
    Joined {
        node: NodeId(4),
        cluster,
        cluster_id: ClusterId(9).to_string(),
        certificate: authority.sign(&body.request.parse().unwrap(), &subject, now).unwrap(),
        authority: roots.clone(),
        generation: 0,
        members: std::collections::BTreeMap::new(),
        storage: None,
    }
}

/// Starts a server that answers a join depending on the number of the request, which starts at 0.
async fn server(
    answer: impl Fn(usize, JoinBody) -> Result<Joined, Box<Refusal>> + Send + Sync + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let asked = Arc::new(AtomicUsize::new(0));
    let (count, answer) = (asked.clone(), Arc::new(answer));
    let handler = post(move |Json(body): Json<JoinBody>| async move {
        answer(count.fetch_add(1, Ordering::SeqCst), body)
            .map(|joined| (StatusCode::CREATED, Json(joined)))
            .map_err(|refusal| *refusal)
    });
    (serve(Router::new().route("/v1/nodes", handler)).await, asked)
}

type Refusal = (StatusCode, Json<Problem>);

fn problem(status: StatusCode, code: Code, detail: &str) -> Box<Refusal> {
    Box::new((status, Json(Problem::new(code, status.as_u16(), detail))))
}

#[tokio::test]
async fn join_retries_until_a_leader_answers() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let (address, asked) = server(|number, body| match number {
        0 => Err(problem(StatusCode::SERVICE_UNAVAILABLE, Code::NoLeader, "no leader")),
        _ if body.name.as_str() == "bob" => Ok(joined(&body)),
        _ => Err(problem(StatusCode::BAD_REQUEST, Code::BadRequest, "not bob")),
    })
    .await;
    // No server listens at the first address.
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    join(&config, &invitation(&[closed, address]), LIMIT, false, None).await.unwrap();
    assert_eq!(asked.load(Ordering::SeqCst), 2);
    let identity = NodeIdentity::find(&config.data_dir).unwrap().unwrap();
    assert_eq!((identity.node, identity.cluster_id), (NodeId(4), ClusterId(9)));
    let refused = join(&config, &invitation(&[address]), LIMIT, false, None).await.unwrap_err();
    let again = refused.to_string();
    assert!(again.ends_with("already belongs to node `bob` of cluster `home`"), "{again}");
    let hint = refused.downcast::<CommandRefusal>().unwrap().hint;
    assert!(hint.contains("`scrapd join --again INVITATION`"), "{hint}");
    let init = async || {
        init(&config, "home".parse().unwrap(), None, None).await.err().unwrap().to_string()
    };
    assert_eq!(init().await, again);
    let _daemon = crate::data_dir::DataDir::lock(&config.data_dir).unwrap();
    assert_eq!(init().await, "this machine already runs as node `bob` of cluster `home`");
}

#[tokio::test]
async fn rejected_join_is_not_retried_and_leaves_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let (address, asked) = server(|number, body| match number {
        0 => Err(problem(StatusCode::CONFLICT, Code::Conflict, "there is a node `bob` already")),
        _ => Ok(joined(&body)),
    })
    .await;
    let error = join(&config, &invitation(&[address]), LIMIT, false, None).await.unwrap_err();
    assert!(error.to_string().ends_with("rejected node `bob`: there is a node `bob` already"));
    assert!(error.downcast::<CommandRefusal>().unwrap().hint.contains("another `name`"));
    assert_eq!(asked.load(Ordering::SeqCst), 1);
    join(&config, &invitation(&[address]), LIMIT, false, None).await.unwrap();
}

#[tokio::test]
async fn unanswered_request_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let error =
        join(&config(dir.path()), &invitation(&[closed]), Duration::from_millis(50), false, None)
            .await
            .unwrap_err();
    assert!(error.to_string().contains(&format!("last: {closed}: ")), "{error}");
    assert!(!error.to_string().contains("error sending"), "{error}");
    assert_eq!(error.downcast::<CommandRefusal>().unwrap().exit, Exit::Unreachable);
}

#[tokio::test]
async fn join_fails_immediately_at_a_wrong_port() {
    let dir = tempfile::tempdir().unwrap();
    let address = serve(Router::new()).await;
    let error =
        join(&config(dir.path()), &invitation(&[address]), LIMIT, false, None).await.unwrap_err();
    assert!(error.to_string().contains(&format!("{address}: it answered 404")), "{error}");
    assert!(error.downcast::<CommandRefusal>().unwrap().hint.contains("another program"));
}

#[test]
fn join_warns_if_the_leader_has_another_storage_backend() {
    let parse = |more: &str| {
        let text = format!("data_dir = \"/var/s\"\nrun_dir = \"/run/s\"\nname = \"bob\"\n{more}");
        Config::parse(&text).unwrap()
    };
    for (more, of_leader, warns) in [
        ("", Some("zfs"), true),
        ("", Some("dir"), false),
        ("", None, false),
        ("role = \"witness\"", Some("zfs"), false),
    ] {
        let warning = super::join::storage_warning(&parse(more), of_leader);
        assert_eq!(warning.is_some(), warns, "{more} {of_leader:?}: {warning:?}");
    }
}

#[test]
fn init_rejects_a_foreign_folder() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    std::fs::create_dir_all(&config.data_dir).unwrap();
    std::fs::write(config.data_dir.join("photo.jpg"), "").unwrap();
    let error = fresh_data_dir(&config).unwrap_err().to_string();
    assert!(error.ends_with("is not empty: `photo.jpg`"), "{error}");
    assert!(config.data_dir.join("photo.jpg").exists());
}

#[test]
fn init_cleans_up_after_an_interrupted_init() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    std::fs::create_dir_all(config.data_dir.join("snapshots/1")).unwrap();
    std::fs::write(config.raft_db_path(), "half").unwrap();
    std::fs::write(config.data_dir.join(UNFINISHED), "").unwrap();
    let data_dir = fresh_data_dir(&config).unwrap();
    assert!(data_dir.entries().unwrap().is_empty());
}

/// Regardless of how the mark got there.
#[test]
fn folder_with_grain_data_is_never_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    std::fs::create_dir_all(config.data_dir.join("pool/web")).unwrap();
    std::fs::write(config.data_dir.join(UNFINISHED), "").unwrap();
    let error = fresh_data_dir(&config).unwrap_err();
    assert!(error.to_string().contains("is not empty"), "{error}");
    let hint = error.downcast::<CommandRefusal>().unwrap().hint;
    assert!(hint.contains("`scrapd join --again INVITATION`"), "{hint}");
    assert!(config.data_dir.join("pool/web").exists());
}

/// Another server has taken the address, with a certificate of another authority.
#[tokio::test]
async fn join_sends_nothing_to_a_server_of_another_authority() {
    let dir = tempfile::tempdir().unwrap();
    let (address, asked) = server(|_, body| Ok(joined(&body))).await;
    let (roots, _) = Authority::generate(&"home".parse().unwrap()).unwrap();
    let token = Token::generate(Role::Join, "door".parse().unwrap()).unwrap();
    let other = ConnectionString::new(
        "home".parse().unwrap(),
        vec![address.to_string()],
        &roots,
        Some(token),
    );
    let limit = Duration::from_secs(30);
    let error = join(&config(dir.path()), &other.unwrap(), limit, false, None).await.unwrap_err();
    assert!(
        error.to_string().contains("was not signed by the cluster of the invitation"),
        "{error}"
    );
    assert_eq!(asked.load(Ordering::SeqCst), 0);
}
