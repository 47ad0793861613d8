//! Tests replication streams whose other side stops responding, over real connections.

use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::Request;
use scrap_decide::node::ActionLock;
use scrap_decide::replication::StreamPriority;
use scrap_host::storage::datasets::{DatasetId, DatasetOptions, Datasets};
use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::{Guid, Purpose, SnapshotName};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use scrapd::api::{ApiLimits, ApiListener};
use scrapd::local::stream_limiter::{FULL_MAX, StreamPermit};
use scrapd::logging::BoxError;
use scrapd::peer::messages::{HEADER_OFFER, OfferBody};
use scrapd::trust::Caller;
use scrapd::{api, peer_api};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tower::ServiceExt;

use super::lab::{LIMIT, Lab, Node, wait_for};

/// Creates a grain on the first node with a copy on the second one.
async fn create_replicated_grain(lab: &Lab) -> GrainId {
    let grain = lab.grain("web").await;
    let standbys = [NodeId(2)].into();
    lab.propose(Command::SetStandbys { grain, epoch: Epoch(1), standbys }).await;
    grain
}

fn offer(lab: &Lab, to: u64) -> OfferBody {
    let (sender, epoch, line) = (NodeId(1), Epoch(1), vec![Guid(to)]);
    OfferBody { sender, epoch, from: None, to: Guid(to), index: lab.index(), line, resumed: false }
}

/// Connects a sender that transmits the length of its first frame and then nothing.
async fn silent_sender(node: &Node, grain: GrainId, offer: &OfferBody) -> TcpStream {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    // The identity from the certificate of the sender.
    let caller = Caller::Node(offer.sender, 0);
    let router = peer_api::routes(node.daemon.local_node(), node.daemon.leader.clone())
        .layer(Extension(caller));
    let api_listener = ApiListener::Tls(
        listener,
        node.daemon.consensus.trust().acceptor().unwrap(),
        ApiLimits::default(),
    );
    tokio::spawn(api::serve(api_listener, router, node.daemon.shutdown.clone()));
    let offer = serde_json::to_string(offer).unwrap();
    let cluster = node.daemon.certificates.cluster;
    let head = format!(
        "POST /peer/streams/{grain} HTTP/1.1\r\nhost: x\r\nx-scrap-cluster: {cluster}\r\n{HEADER_OFFER}: {offer}\r\n\
         transfer-encoding: chunked\r\n\r\n4\r\n\0\0\0\x09\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Returns a complete stream as it is transmitted: one frame and the trailer.
async fn complete_stream(node: &Node, grain: GrainId) -> (Guid, Vec<u8>) {
    let datasets = &node.daemon.host.datasets;
    datasets.create(grain, Epoch(1), DatasetOptions::of(Bytes(1 << 20))).await.unwrap();
    let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Replication };
    let state = datasets.snapshot(grain, &name, Timestamp(1)).await.unwrap();
    let mut payload = Vec::new();
    datasets.send(DatasetId::Grain(grain), None, state.guid, &mut payload).await.unwrap();
    let mut wire = u32::try_from(payload.len()).unwrap().to_be_bytes().to_vec();
    wire.extend(&payload);
    wire.extend([0; 4]);
    wire.extend((payload.len() as u64).to_be_bytes());
    wire.extend(blake3::hash(&payload).as_bytes());
    (state.guid, wire)
}

#[tokio::test]
async fn receiver_records_snapshot_when_sender_dies_before_response() {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let (to, wire) = complete_stream(&lab.nodes[0], grain).await;
    let daemon = &lab.nodes[1].daemon;
    let (taken, all_taken) = tokio::sync::oneshot::channel();
    // The body does not end before the receiver has taken all data.
    let body = futures_util::stream::unfold((Some(wire), Some(taken)), |(wire, taken)| async {
        match (wire, taken) {
            (Some(wire), taken) => Some((Ok::<_, std::io::Error>(wire), (None, taken))),
            (None, Some(taken)) => {
                let _ = taken.send(());
                None
            }
            (None, None) => None,
        }
    });
    let offer = serde_json::to_string(&offer(&lab, to.0)).unwrap();
    let request = Request::post(format!("/peer/streams/{grain}"))
        .header("x-scrap-cluster", daemon.certificates.cluster.to_string())
        .header(HEADER_OFFER, offer)
        .extension(Caller::Node(NodeId(1), 0))
        .body(Body::from_stream(body))
        .unwrap();
    let answer = peer_api::routes(daemon.local_node(), daemon.leader.clone()).oneshot(request);
    tokio::select! {
        biased;
        _ = all_taken => (),
        answer = answer => panic!("response before the end of the stream: {answer:?}"),
    }
    let has = async || {
        daemon.agent.with(|state| state.facts.newest(grain).is_some_and(|newest| newest.guid == to))
    };
    wait_for("the agent to record the snapshot", has).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_stream_ends_when_standby_is_removed() {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let node = &lab.nodes[1];
    let mut sender = silent_sender(node, grain, &offer(&lab, 77)).await;
    let lock = ActionLock::Dataset(grain);
    let busy = || node.daemon.agent.with(|state| state.facts.busy.contains(&lock));
    wait_for("the stream to start", async || busy()).await;
    let standbys = [NodeId(3)].into();
    lab.propose(Command::SetStandbys { grain, epoch: Epoch(1), standbys }).await;
    wait_for("the lock to be released", async || !busy()).await;
    let mut answer = [0; 512];
    let length = tokio::time::timeout(LIMIT, sender.read(&mut answer)).await.unwrap().unwrap();
    let answer = String::from_utf8_lossy(&answer[..length]).into_owned();
    assert!(answer.contains("409") && !answer.contains("sent no data"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_sender_releases_action_lock() {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let daemon = &lab.nodes[1].daemon.local_node();
    let wire = futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>();
    let (offer, idle) = (offer(&lab, 77), Duration::from_millis(50));
    let received = scrapd::grains::transfer::receive(daemon, grain, &offer, wire, idle);
    let error = tokio::time::timeout(LIMIT, received).await.expect("the stream does not end");
    let text = scrapd::logging::chain(&error.unwrap_err());
    assert!(text.contains("the sender sent no data for 50ms"), "{text}");
    assert!(!daemon.agent.with(|state| state.facts.busy.contains(&ActionLock::Dataset(grain))));
}

#[tokio::test(flavor = "multi_thread")]
async fn dataset_error_ends_stream_and_is_reported() {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let daemon = &lab.nodes[1].daemon.local_node();
    // The data exceed the buffers between the connection and the dataset, and never end.
    let frame = [&4096_u32.to_be_bytes()[..], &[7; 4096]].concat();
    let frame = bytes::Bytes::from(frame);
    let frames = futures_util::stream::repeat_with(move || Ok::<_, std::io::Error>(frame.clone()));
    let (offer, idle) = (offer(&lab, 77), Duration::from_secs(3600));
    let received = scrapd::grains::transfer::receive(daemon, grain, &offer, frames, idle);
    let error =
        tokio::time::timeout(LIMIT, received).await.expect("the stream does not end").unwrap_err();
    let text = scrapd::logging::chain(&error);
    assert!(text.contains("cannot receive into"), "the error of the dataset is missing: {text}");
    assert!(!daemon.agent.with(|state| state.facts.busy.contains(&ActionLock::Dataset(grain))));
}

#[tokio::test(flavor = "multi_thread")]
async fn number_of_incoming_streams_is_limited() {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let daemon = &lab.nodes[1].daemon.local_node();
    let mut permits = Vec::new();
    for _ in 0..FULL_MAX {
        permits.push(daemon.agent.stream_limiter.incoming.acquire(StreamPriority::Full).await);
    }
    let wire = futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>;
    let (offer, idle) = (offer(&lab, 77), Duration::from_millis(50));
    let receive = || scrapd::grains::transfer::receive(daemon, grain, &offer, wire(), idle);
    let text = scrapd::logging::chain(&receive().await.unwrap_err());
    assert!(text.contains("the limit is 2 full streams at a time"), "{text}");
    permits.pop();
    let text = scrapd::logging::chain(&receive().await.unwrap_err());
    assert!(text.contains("the sender sent no data"), "the stream did not start: {text}");
}

/// Returns why the stream to the second node is waiting.
fn wait_reason(lab: &Lab, grain: GrainId) -> Option<String> {
    let copy = (grain, NodeId(2));
    lab.nodes[0].daemon.agent.with(|state| state.streams.get(&copy)?.waits.clone())
}

/// Takes all permits for full streams, and starts another stream that waits for one.
async fn queue_stream() -> (Lab, Vec<StreamPermit>, JoinHandle<Option<BoxError>>, GrainId) {
    let lab = Lab::three().await;
    let grain = create_replicated_grain(&lab).await;
    let daemon = lab.nodes[0].daemon.local_node();
    let mut permits = Vec::new();
    for _ in 0..FULL_MAX {
        permits.push(daemon.agent.stream_limiter.outgoing.acquire(StreamPriority::Full).await);
    }
    let sending = tokio::spawn(async move {
        scrapd::grains::transfer::send(&daemon, grain, NodeId(2), None, Guid(1)).await.err()
    });
    wait_for("the stream to be queued", async || wait_reason(&lab, grain).is_some()).await;
    (lab, permits, sending, grain)
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_stream_reports_reason() {
    let (lab, permits, sending, grain) = queue_stream().await;
    let waits = || wait_reason(&lab, grain);
    assert!(!sending.is_finished());
    drop(permits);
    let ended =
        tokio::time::timeout(LIMIT, sending).await.expect("the stream does not end").unwrap();
    assert!(ended.is_some(), "the lab has no data to send");
    assert_eq!(waits(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn final_increment_skips_the_stream_limit() {
    let (lab, permits, sending, grain) = queue_stream().await;
    let waits = || wait_reason(&lab, grain);
    let (epoch, to, operation) = (Epoch(1), NodeId(2), OperationId(77));
    let work = Work::Drain { node: NodeId(1) };
    lab.propose(Command::StartOperation { operation, work, definition: None }).await;
    lab.propose(Command::BeginMigration { grain, epoch, operation, to }).await;
    assert!(waits().is_some(), "the grain still runs, so the stream is queued");
    lab.propose(Command::QuiesceGrain { grain, epoch, operation }).await;
    let ended =
        tokio::time::timeout(LIMIT, sending).await.expect("the stream does not end").unwrap();
    assert!(ended.is_some(), "the lab has no data to send");
    drop(permits);
}
