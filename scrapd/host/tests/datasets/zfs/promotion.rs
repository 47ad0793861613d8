//! Tests a copy whose promotion is expected: it has the properties of an owner, but stays an unmounted copy.

use scrap_host::storage::datasets::{DatasetRole, Datasets};
use scrap_schema::id::Epoch;

use super::{ZfsBench, run_until_not_busy};
use crate::bench::Bench;
use crate::contract::{ID, WEB, pools_with_increment, receive};

const CLOSED: &str = "on off no";
const EXPECTED: &str = "off on no";
const OPEN: &str = "off on yes";

/// Returns the values of `readonly`, `setuid` and `mounted`.
fn properties(pool: &ZfsBench) -> String {
    let name = pool.name(&format!("grains/{WEB}"));
    let get = ["get", "-H", "-o", "value", "readonly,setuid,mounted", &name];
    run_until_not_busy("zfs", &get).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn expected_copy_receives_and_is_promoted() {
    let (_owner, copy, one, bytes) = pools_with_increment::<ZfsBench>(b"two").await;
    copy.datasets.expect_promotion(WEB, true).await.unwrap();
    receive(&copy.datasets, Some(one), &bytes).await.unwrap();
    assert_eq!(properties(&copy), EXPECTED);
    assert_eq!(copy.datasets.get_existing(ID).await.unwrap().role, DatasetRole::Standby);
    copy.datasets.set_role(WEB, DatasetRole::Owner, Epoch(2)).await.unwrap();
    // The end of the migration does not close the owner.
    copy.datasets.expect_promotion(WEB, false).await.unwrap();
    assert_eq!(properties(&copy), OPEN);
    assert_eq!(copy.read(WEB, "a").as_deref(), Some(&b"two"[..]));
    assert_eq!(copy.datasets.get_existing(ID).await.unwrap().epoch, Epoch(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs zfs"]
async fn expected_copy_is_closed_after_an_abort_and_after_a_restart() {
    let (_owner, mut copy, ..) = pools_with_increment::<ZfsBench>(b"two").await;
    assert_eq!(properties(&copy), CLOSED, "a new copy is closed");
    for (expected, wanted) in [(true, EXPECTED), (false, CLOSED), (true, EXPECTED)] {
        copy.datasets.expect_promotion(WEB, expected).await.unwrap();
        assert_eq!(properties(&copy), wanted);
    }
    copy.reopen();
    assert_eq!(properties(&copy), CLOSED);
}
