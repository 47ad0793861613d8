//! Checks that the messages and stored values of the releases keep their bytes on the way through `openraft`'s types.

use openraft::raft as theirs;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::consensus::messages::{
    AppendRequest, AppendResponse, SnapshotResponse, TransferRequest, TransferResponse,
    VoteRequest, VoteResponse,
};
use crate::consensus::types::{LogEntry, LogId, Membership, Types, Vote};
use crate::consensus::wire::SnapshotHead;

fn through<Ours, Theirs>(json: &str) -> String
where
    Ours: Serialize + DeserializeOwned + From<Theirs>,
    Theirs: From<Ours>,
{
    let ours: Ours = serde_json::from_str(json).unwrap();
    serde_json::to_string(&Ours::from(Theirs::from(ours))).unwrap()
}

#[test]
fn messages_and_stored_values_keep_their_bytes() {
    let lines = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/raft.txt")).lines();
    for (kind, json) in lines.map(|line| line.split_once(' ').unwrap()) {
        let write_again = match kind {
            "append-request" => through::<AppendRequest, theirs::AppendEntriesRequest<Types>>,
            "append-response" => through::<AppendResponse, theirs::AppendEntriesResponse<Types>>,
            "vote-request" => through::<VoteRequest, theirs::VoteRequest<Types>>,
            "vote-response" => through::<VoteResponse, theirs::VoteResponse<Types>>,
            "transfer-request" => through::<TransferRequest, theirs::TransferLeaderRequest<Types>>,
            "transfer-response" => {
                through::<TransferResponse, theirs::TransferLeaderResponse<Types>>
            }
            "snapshot-head" => through::<SnapshotHead, SnapshotHead>,
            "snapshot-response" => through::<SnapshotResponse, theirs::SnapshotResponse<Types>>,
            "stored-vote" => through::<Vote, Vote>,
            "stored-log-id" => through::<LogId, LogId>,
            "stored-entry" => through::<LogEntry, LogEntry>,
            "stored-membership" => through::<Membership, Membership>,
            _ => panic!("unknown kind {kind}"),
        };
        assert_eq!(write_again(json), json);
    }
}
