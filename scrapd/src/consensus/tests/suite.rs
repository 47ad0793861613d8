//! Runs `openraft`'s own suite for the log and the state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use scrap_schema::id::{ClusterId, NodeId};

use crate::consensus::log::RaftLog;
use crate::consensus::machine::StateMachine;
use crate::consensus::store::Owner;
use crate::consensus::types::Types;

struct Stores;

impl StoreBuilder<Types, RaftLog, StateMachine, tempfile::TempDir> for Stores {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, RaftLog, StateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let owner = Owner { cluster: ClusterId(7), node: NodeId(0) };
        let (log, facts) = RaftLog::open(&dir.path().join("raft.db"), &owner).await.unwrap();
        let machine = StateMachine::open(dir.path(), &facts).await.unwrap();
        Ok((dir, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_passes_the_openraft_suite() {
    Suite::test_all(Stores).await.unwrap();
}
