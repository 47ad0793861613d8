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

fn append_response(json: &str) -> String {
    let id = |index| Some(LogId::new(Vote::new(7, 1).leader_id, index));
    let ours: AppendResponse = serde_json::from_str(json).unwrap();
    let result = ours.into_result((id(40), id(43))).unwrap();
    serde_json::to_string(&AppendResponse::new(result, id(43))).unwrap()
}

fn vote_request(json: &str) -> String {
    let ours: VoteRequest = serde_json::from_str(json).unwrap();
    serde_json::to_string(&VoteRequest::from(ours.received_with(Vote::new_committed(7, 1))))
        .unwrap()
}

#[test]
fn messages_and_stored_values_keep_their_bytes() {
    let lines = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/raft.txt")).lines();
    for (kind, json) in lines.map(|line| line.split_once(' ').unwrap()) {
        let write_again = match kind {
            "append-request" => through::<AppendRequest, theirs::AppendEntriesRequest<Types>>,
            "append-response" => append_response,
            "vote-request" => vote_request,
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
