//! Tests the connections over which `openraft` calls other nodes.

use openraft::BasicNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::AppendEntriesRequest;
use scrap_schema::id::NodeId;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use super::lab::{LIMIT, Node, settings, trust};
use crate::consensus::types::Vote;

#[tokio::test]
async fn abandoned_heartbeat_completes_its_handshake() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(dir.path().to_owned(), NodeId(1));
    settings.timers.rpc = LIMIT;
    let node = Node::start(settings, None).await;
    let mut peers = node.consensus.inner.peers.clone();
    let acceptor = trust(NodeId(2), 0).acceptor().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut peer = peers.new_client(2, &BasicNode::new(listener.local_addr().unwrap())).await;
    let heartbeat = AppendEntriesRequest {
        vote: Vote::new(1, 1),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };

    let (connection, _) = tokio::select! {
        answer = peer.append_entries(heartbeat, RPCOption::new(LIMIT)) => panic!("{answer:?}"),
        accepted = listener.accept() => accepted.unwrap(),
    };

    let (mut connection, _) = acceptor.accept(connection).await.unwrap();
    let mut method = [0; 4];
    connection.read_exact(&mut method).await.unwrap();
    assert_eq!(&method, b"POST");
}
