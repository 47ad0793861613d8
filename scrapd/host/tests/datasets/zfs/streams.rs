//! Tests streams that hang, break off and are resumed.

use scrap_host::storage::datasets::{
    Cause, Dataset, DatasetError, DatasetRole, Datasets, Incoming,
};
use scrap_schema::id::Epoch;
use scrap_schema::snapshot::Guid;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;

use super::{ZfsBench, run_program};
use crate::bench::{Bench, random_bytes, wait_for};
use crate::contract::{
    E1, ID, WEB, assert_cause, cause, owner, pools_with_increment, receive, snap, stream,
};

/// Begins to receive a stream, and sends its first half. This is more than the buffers can hold, so the pool has
/// received a part.
async fn receive_half(
    bench: &ZfsBench,
    from: Option<Guid>,
    bytes: &[u8],
) -> (DuplexStream, JoinHandle<Result<Dataset, DatasetError>>) {
    let (mut sender, mut receiver) = tokio::io::duplex(64 << 10);
    let pool = bench.datasets.clone();
    let receive = async move { pool.receive(WEB, Incoming::new(E1, from), &mut receiver).await };
    let receiving = tokio::spawn(receive);
    sender.write_all(&bytes[..bytes.len() / 2]).await.unwrap();
    (sender, receiving)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn hanging_sender_does_not_block_promotion() {
    let (_a, b, one, bytes) = pools_with_increment::<ZfsBench>(&random_bytes(3_000_000, 1)).await;
    let (_sender, receiving) = receive_half(&b, Some(one), &bytes).await;
    let second = receive(&b.datasets, Some(one), &bytes).await;
    assert_cause!(second, Cause::Busy(_));
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    assert_eq!(b.read(WEB, "a").unwrap(), b"one");
    let refused = receiving.await.unwrap();
    assert_cause!(refused, Cause::BadStream(_));
    b.datasets.set_role(WEB, DatasetRole::Standby, Epoch(3)).await.unwrap();
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 1);
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn manual_snapshot_during_receive_is_reported_and_next_receive_succeeds() {
    let (_a, b, one, bytes) = pools_with_increment::<ZfsBench>(&random_bytes(3_000_000, 1)).await;
    let (mut sender, receiving) = receive_half(&b, Some(one), &bytes).await;
    let by_me = b.name(&format!("{ID}@by-me"));
    run_program("zfs", &["snapshot", &by_me]).unwrap();
    sender.write_all(&bytes[bytes.len() / 2..]).await.unwrap();
    let refused = receiving.await.unwrap();
    assert_cause!(refused, Cause::SnapshotDuringReceive { ref snapshot } if *snapshot == by_me);
    assert_eq!(b.datasets.resume_token(WEB).await.unwrap(), None, "nothing can be resumed");
    receive(&b.datasets, Some(one), &bytes).await.unwrap();
    run_program("zfs", &["list", &by_me]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn dropped_receive_leaves_no_dataset() {
    let (a, b) = (owner::<ZfsBench>(1).await, ZfsBench::new(2));
    a.write(WEB, "a", &random_bytes(3_000_000, 1));
    let one = snap(&a.datasets, 1).await.guid;
    let bytes = stream(&a.datasets, ID, None, one).await;
    let (_sender, receiving) = receive_half(&b, None, &bytes).await;
    receiving.abort();
    receiving.await.unwrap_err();
    assert_eq!(b.datasets.list().await.unwrap(), []);
    // The killed program may need a moment to release the dataset.
    wait_for(async || receive(&b.datasets, None, &bytes).await.is_ok()).await;
    assert_eq!(b.datasets.get(ID).await.unwrap().unwrap().snapshots.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs openzfs"]
async fn interrupted_stream_resumes_if_pool_supports_it() {
    check_interrupted_stream::<false>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn interrupted_stream_begins_again_with_plain_tools() {
    check_interrupted_stream::<true>().await;
}

async fn check_interrupted_stream<const PLAIN: bool>() {
    let (a, mut b) = (owner::<super::Pool<PLAIN>>(1).await, super::Pool::<PLAIN>::new(2));
    let mut base = None;
    for seq in 1..=2 {
        a.write(WEB, &format!("file-{seq}"), &random_bytes(20_000_000, seq));
        let to = snap(&a.datasets, seq).await.guid;
        let bytes = stream(&a.datasets, ID, base, to).await;
        let cut = receive(&b.datasets, base, &bytes[..bytes.len() / 2]).await;
        assert_cause!(cut, Cause::BadStream(_));
        b.reopen();
        let d = &b.datasets;
        let token = d.resume_token(WEB).await.unwrap();
        assert_eq!(token.is_none(), PLAIN, "{token:?}");
        let Some(token) = token else {
            receive(d, base, &bytes).await.unwrap();
            base = Some(to);
            continue;
        };
        let wrong = a.datasets.resume_send(ID, &token, Guid(1), &mut Vec::new()).await;
        assert_cause!(wrong, Cause::NoSnapshot(_));
        let mut rest = Vec::new();
        a.datasets.resume_send(ID, &token, to, &mut rest).await.unwrap();
        assert!(rest.len() < bytes.len() * 3 / 4, "{} of {}", rest.len(), bytes.len());
        let resumed = Incoming { resumed: true, ..Incoming::new(E1, base) };
        let got = d.receive(WEB, resumed, &mut rest.as_slice()).await.unwrap();
        assert_eq!(got.snapshots.last().unwrap().guid, to);
        assert_eq!(d.resume_token(WEB).await.unwrap(), None);
        base = Some(to);
    }
    b.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    for seq in 1..=2 {
        assert_eq!(b.read(WEB, &format!("file-{seq}")).unwrap(), random_bytes(20_000_000, seq));
    }
}
