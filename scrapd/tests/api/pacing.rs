//! Tests the sending end of streams with the acknowledgements of another daemon.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use scrap_schema::id::NodeId;
use scrapd::peer::pacer::Pacer;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::lab::{LIMIT, Lab, YAML, wait_for};

/// Returns a stream from the first node to the second one, whose buffers take any amount of data.
fn stream(lab: &Lab, idle: Duration) -> (Pacer, ReceiverStream<io::Result<Bytes>>) {
    let (out, wire) = mpsc::channel(100_000);
    (Pacer::new(&lab.nodes[0].daemon.peers, (NodeId(2), 7), out, idle), ReceiverStream::new(wire))
}

/// Sends data, and returns what the second node has read.
async fn transfer(lab: &Lab, data: &[u8]) -> Vec<u8> {
    let (mut pacer, wire) = stream(lab, LIMIT);
    let wire = lab.nodes[1].daemon.peers.traffic().receive(NodeId(1), 7, wire);
    let sending = async move { pacer.send(Bytes::copy_from_slice(data)).await.unwrap() };
    tokio::join!(sending, wire.map(|piece| piece.unwrap().to_vec()).concat()).1
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_large_stream_waits_for_its_receiver() {
    let lab = Lab::three().await;
    let (mut pacer, _unread) = stream(&lab, Duration::from_millis(50));
    pacer.send(vec![1; 16 << 10].into()).await.unwrap();
    let error = pacer.send(vec![1].into()).await.unwrap_err();
    assert_eq!(error.to_string(), "the receiver accepted no data for 50ms");
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_stream_arrives_completely() {
    let lab = Lab::three().await;
    let data: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    assert!(transfer(&lab, &data).await == data);
    let metrics = lab.get("/metrics").await.ok(200).text;
    let mut sent = metrics.lines().filter(|line| line.starts_with("scrap_stream_sent_bytes_total"));
    assert!(sent.any(|line| line.ends_with(" 3145728")), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_applies_its_own_limit() {
    let lab = Lab::three().await;
    let receiver = &lab.nodes[1].daemon;
    let manifest = |rate: &str| {
        let name = &receiver.name;
        format!(
            "{{apiVersion: scrap/v1, kind: Node, metadata: {{name: {name}}}, spec: {{streams: {{maxRate: {rate}}}}}}}"
        )
    };
    let refused = lab.send("POST", "/v1/apply", &[YAML], &manifest("1KiB")).await;
    assert!(refused.text.contains("use at least 16KiB"), "{}", refused.text);
    lab.send("POST", "/v1/apply", &[YAML], &manifest("64KiB")).await.ok(200);
    let has_limit = async || {
        receiver.consensus.read(|cluster| cluster.nodes[&NodeId(2)].spec.streams.is_some())
    };
    wait_for("the limit to reach the receiver", has_limit).await;
    let wire = futures_util::stream::iter([io::Result::Ok(Bytes::from(vec![1; 32 << 10]))]);
    assert_eq!(receiver.peers.traffic().receive(NodeId(1), 7, wire).count().await, 1);
    // Half a second at this rate, of which a quarter passes at once.
    let limited = receiver.peers.traffic().peers()[&NodeId(1)].limited;
    assert_eq!(limited, Duration::from_millis(250));
}
