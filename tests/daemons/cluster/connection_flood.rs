//! Opens thousands of unauthenticated connections to all nodes. They must not disturb leases, migrations or grains.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Resource, getrlimit, setrlimit};
use scrap_schema::api::OperationView;
use scrap_schema::operation::OperationState;
use scrap_tests::cluster::writer::Writer;
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, wait_for};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::migrate::epochs;

const CLIENTS: usize = 10_000;
/// Clients with the address of the nodes. At each listener they are more than one address may have.
const LOCAL_CLIENTS: usize = 2_400;
/// Smallest number of connections that are open at the same time. The other clients wait in a full queue.
const MIN_CONNECTIONS: usize = 4_000;
/// Data that a client sends: nothing, half of a TLS handshake, or half of a request.
const PAYLOADS: [&[u8]; 3] =
    [b"", b"\x16\x03\x01\x02\x00\x01", b"GET /v1/grains HTTP/1.1\r\nhost: "];

/// Keeps a connection open, from the address of the nodes or from one that few clients have. Connects again when the
/// server closes the connection.
async fn hold_connection(number: usize, url: SocketAddr, open_count: Arc<AtomicUsize>) {
    let subnet = u8::try_from(number / 100 + 1).unwrap_or(u8::MAX);
    let is_local = number < LOCAL_CLIENTS;
    let from = if is_local { Ipv4Addr::LOCALHOST } else { Ipv4Addr::new(127, 0, subnet, 9) };
    let from = SocketAddr::new(from.into(), 0);
    loop {
        if let Ok(socket) = TcpSocket::new_v4()
            && socket.bind(from).is_ok()
            && let Ok(mut stream) = socket.connect(url).await
        {
            open_count.fetch_add(1, Ordering::Relaxed);
            let payload = PAYLOADS.get(number % PAYLOADS.len()).copied().unwrap_or_default();
            if stream.write_all(payload).await.is_ok() {
                // Waits until the server closes the connection.
                let _ = stream.read(&mut [0; 64]).await;
            }
            open_count.fetch_sub(1, Ordering::Relaxed);
        }
        // Without this pause the test would measure how fast this machine opens connections.
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs priority"]
async fn connection_flood_disturbs_neither_migrations_nor_leases() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(LocalClusterSpec::new(3).default_timing()).await?;
    let book = cluster.create_guestbook("ada", 2).await?;
    // Applies to this process only. The nodes are already running, with the default limit.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, rustix::process::Rlimit { current: files.maximum, ..files })?;
    let (watch, writer) = (cluster.watch(), Writer::start(&book));
    let ports = cluster.nodes.iter().flat_map(|node| [node.api, node.peer]);
    let addresses: Vec<SocketAddr> = ports.map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect();
    let (open_count, mut clients) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    for number in 0..CLIENTS {
        let url =
            addresses.get(number % addresses.len()).copied().context("no addresses of nodes")?;
        clients.spawn(hold_connection(number, url, Arc::clone(&open_count)));
    }
    let is_full = async || Ok((open_count.load(Ordering::Relaxed) > MIN_CONNECTIONS).then_some(()));
    for to in ["bob", "ada"] {
        wait_for(SOON, "the connections are open", is_full).await?;
        writer.wait_for_writes(50, SOON).await?;
        let operation: OperationView =
            cluster.api.post("/v1/grains/book/migrate", &json!({"to": to})).await?;
        let moved = cluster.api.wait_for_operation(operation.id, SOON).await?;
        assert_eq!(moved.state, OperationState::Succeeded, "{moved:#?}");
        let downtime = moved.summary.downtime_ms.unwrap_or_default();
        eprintln!(
            "migration to {to} with {} open connections: downtime {downtime} ms",
            open_count.load(Ordering::Relaxed)
        );
    }
    writer.wait_for_writes(50, SOON).await?;
    clients.shutdown().await;
    let report = writer.end().await?;
    let entries = book.entries().await?;
    assert!(report.missing(&entries).is_empty(), "grain book has lost acknowledged entries");
    // If a lease had expired, there would be another epoch.
    let owners: Vec<String> = epochs(&entries)?.into_iter().map(|(_, node)| node).collect();
    assert_eq!(owners, ["ada", "bob", "ada"]);
    watch.end()?;
    cluster.end().await
}
