//! Opens and closes the consensus of this node, and creates a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::{BasicNode, Config, SnapshotPolicy};
use tokio::sync::{mpsc, watch};

use super::error::{FormError, RaftOpenError};
use super::handle::{Consensus, ConsensusInner};
use super::log::RaftLog;
use super::machine::{Raft, StateMachine};
use super::network::RaftPeers;
use super::pace::Pace;
use super::settings::RaftSettings;
use super::statistics::Statistics;
use super::store::Owner;
use super::{
    confirm, group_commit, heartbeats, leadership, members, stale_generation, succession, upgrade,
};

/// Number of callers that can wait for a write, or for a confirmation of leadership. Further callers wait for a place in
/// the queue.
const CALLERS_WAITING: usize = 1_024;
/// Number of changes of members that can wait.
const MEMBERS_WAITING: usize = 8;

impl Consensus {
    /// Opens the databases of this node, loads the state and joins the consensus.
    ///
    /// # Errors
    /// Returns an error if a database is damaged, unusable or belongs to another node, or if the timers are invalid.
    pub async fn open(settings: RaftSettings) -> Result<Self, RaftOpenError> {
        let config = config(&settings)?;
        let folder = |source| RaftOpenError::Folder { path: settings.dir.clone(), source };
        tokio::fs::create_dir_all(&settings.dir).await.map_err(folder)?;
        let owner = Owner { cluster: settings.cluster, node: settings.node };
        let (mut log, facts) = RaftLog::open(&settings.dir.join("raft.db"), &owner).await?;
        let mut machine = StateMachine::open(&settings.dir, &facts).await?;
        let (published, state) = (machine.published(), machine.db());
        let peers = RaftPeers::new(&settings, Arc::clone(&published))?;
        // This comes before the node votes, because a node that was left behind by a recovery must not elect a leader.
        peers.query_generations().await;
        if let Some(refusal) = peers.find_old_peer().await {
            return Err(RaftOpenError::TooOld(refusal));
        }
        let compacted = upgrade::compact(settings.node, (&mut log, &facts), &mut machine).await;
        compacted.map_err(RaftOpenError::Compaction)?;
        let raft = Raft::build(settings.node.0, config, peers.clone(), log.clone(), machine)
            .await
            .map_err(|error| RaftOpenError::Start(error.to_string()))?;
        let is_newest_generation = peers.generation.newer().is_none();
        raft.runtime_config().elect(is_newest_generation);
        raft.run();
        // The entries that were applied again during this start are not new.
        published.with_statistics(|counted| *counted = Statistics::default());
        let leadership = watch::Sender::default();
        tokio::spawn(leadership::publish_leadership(
            raft.clone(),
            leadership.clone(),
            published.clone(),
        ));
        let changes = watch::Sender::default();
        tokio::spawn(announce_changes(published.applied.subscribe(), changes.clone()));
        let (writes, requests) = mpsc::channel(CALLERS_WAITING);
        tokio::spawn(group_commit::write_groups(raft.clone(), requests));
        let (confirmations, requests) = mpsc::channel(CALLERS_WAITING);
        tokio::spawn(confirm::confirm_rounds(raft.clone(), settings.timers.confirm, requests));
        let (membership_requests, requests) = mpsc::channel(MEMBERS_WAITING);
        tokio::spawn(members::change_rounds(raft.clone(), settings.timers.members, requests));
        let inner = ConsensusInner {
            settings,
            raft,
            log,
            state,
            published,
            peers,
            leadership,
            changes,
            writes,
            confirmations,
            membership_requests,
            caught_up_at: AtomicU64::new(0),
            last_leader_message: AtomicU64::new(0),
            may_be_candidate: AtomicBool::new(is_newest_generation),
            formed: facts.formed,
            closing: AtomicBool::new(false),
            state_request: tokio::sync::Mutex::default(),
        };
        let inner = Arc::new(inner);
        tokio::spawn(stale_generation::notify_stale_nodes(Arc::downgrade(&inner)));
        tokio::spawn(succession::watch_leader(Arc::downgrade(&inner)));
        tokio::spawn(heartbeats::send_heartbeats(Arc::downgrade(&inner)));
        Ok(Self { inner })
    }

    /// Creates a cluster with this node as its only member. Can be done once. Propose `FormCluster` after this.
    ///
    /// # Errors
    /// Returns an error if this node is already a member of a cluster.
    pub async fn form(&self, peer_address: String) -> Result<(), FormError> {
        let closed =
            |error: &dyn std::error::Error| FormError::Closed(crate::logging::chain(error));
        let raft = &self.inner.raft;
        if raft.is_initialized().await.map_err(|error| closed(&error))? {
            return Err(FormError::AlreadyFormed);
        }
        if self.inner.formed {
            tracing::info!("continuing the interrupted creation of the cluster");
        }
        self.inner.log.mark_formed().await.map_err(FormError::Mark)?;
        let members = BTreeMap::from([(self.inner.settings.node.0, BasicNode::new(peer_address))]);
        match raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(
                InitializeError::NotAllowed(_) | InitializeError::NotInMembers(_),
            )) => Err(FormError::AlreadyFormed),
            Err(RaftError::APIError(InitializeError::InvalidMembership(error))) => {
                Err(closed(&error))
            }
            Err(RaftError::Fatal(error)) => Err(closed(&error)),
        }
    }

    /// Leaves the consensus and closes the databases.
    pub async fn close(&self) {
        self.inner.closing.store(true, Ordering::SeqCst);
        if let Err(error) = self.inner.raft.try_shutdown().await {
            tracing::warn!(%error, "the consensus did not stop cleanly");
        }
        self.inner.log.close().await;
        self.inner.state.close().await;
        // Waits for a snapshot in progress, which `openraft` does not. With the state closed, no new one can begin.
        drop(self.inner.published.snapshots.lock().await);
    }

    /// Returns the reason when the consensus of this node has stopped because of an error. The process must end then:
    /// the state in memory can be newer than the one on disk, and only a restart loads what is there.
    pub async fn failed(&self) -> String {
        tokio::select! {
            error = self.inner.state.failed() => error.to_string(),
            error = self.raft_failed() => error,
        }
    }

    async fn raft_failed(&self) -> String {
        let mut metrics = self.inner.raft.metrics();
        loop {
            let state = metrics.borrow_watched().running_state.clone();
            match state {
                Err(Fatal::Stopped) if self.inner.closing.load(Ordering::SeqCst) => (),
                Err(error) => return error.to_string(),
                Ok(()) => (),
            }
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Passes changes of the applied index on, several at once under load.
async fn announce_changes(mut applied: watch::Receiver<u64>, changes: watch::Sender<()>) {
    let mut pace = Pace::new();
    while applied.changed().await.is_ok() {
        pace.next_round().await;
        applied.mark_unchanged();
        changes.send_replace(());
    }
}

fn config(settings: &RaftSettings) -> Result<Arc<Config>, RaftOpenError> {
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let RaftSettings { timers, compaction, .. } = settings;
    let config = Config {
        cluster_name: settings.cluster.to_string(),
        heartbeat_interval: milliseconds(timers.heartbeat),
        election_timeout_min: milliseconds(timers.election_min),
        election_timeout_max: milliseconds(timers.election_max),
        install_snapshot_timeout: milliseconds(timers.snapshot_install),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.snapshot_every),
        max_in_snapshot_log_to_keep: compaction.keep,
        // A follower that is further behind receives the snapshot, even if the log still contains the entries.
        replication_lag_threshold: compaction.snapshot_every.saturating_mul(2),
        // The tick only sends heartbeats, which the module `heartbeats` does instead.
        enable_tick: false,
        enable_pre_vote: Some(true),
        // Otherwise a restarted leader would start an election even if elections are off (`docs/decisions/0008`).
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| RaftOpenError::Timers(error.to_string()))
}
