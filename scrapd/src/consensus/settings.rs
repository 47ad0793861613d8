//! The settings of the consensus: its folder, the identity of this node, and the timers.
//!
//! Opens no files and reads no clock.

use std::path::PathBuf;
use std::time::Duration;

use scrap_schema::id::{ClusterId, NodeId};

use crate::config::{Config, RaftConfig};
use crate::trust::Trust;

/// How a node takes part in the consensus.
#[derive(Debug, Clone)]
pub struct RaftSettings {
    /// The folder of `raft.db`, `state.db` and the snapshots.
    pub dir: PathBuf,
    /// The id of this node.
    pub node: NodeId,
    /// The cluster. Nodes of other clusters are rejected.
    pub cluster: ClusterId,
    /// The generation of the cluster. Nodes of other generations are rejected, too.
    pub generation: u64,
    /// The address under which other nodes reach this one. `None`: the node does not state it.
    pub peer_address: Option<String>,
    /// The certificates for communication with other nodes.
    pub trust: Trust,
    /// The timers.
    pub timers: Timers,
    /// When snapshots are made, and how much of the log is kept.
    pub compaction: Compaction,
}

/// The timers of the consensus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// Time between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// Shortest random time that a voter waits before it becomes a candidate. The wait begins when voters may vote for
    /// another node than the unresponsive leader.
    pub election_min: Duration,
    /// Longest such time. It is also the time after a message of the leader during which a voter votes for no other
    /// node.
    pub election_max: Duration,
    /// Limit for one call to another node, except for snapshots.
    pub rpc: Duration,
    /// Longest pause within a stream of a snapshot. There is no limit for the whole stream.
    pub snapshot_idle: Duration,
    /// Limit for the time in which another node verifies and installs a received snapshot.
    pub snapshot_install: Duration,
    /// Limit for a proposal, including the wait for a leader, the forwarding and the commit.
    pub propose: Duration,
    /// Limit for a confirmation of leadership.
    pub confirm: Duration,
    /// Limit for a change of members, including the time in which new members catch up.
    pub members: Duration,
    /// Limit for a transfer of leadership.
    pub hand_over: Duration,
}

impl Timers {
    /// Returns the time without a message of the leader after which the voters have begun to elect another one.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.election_max * 2
    }

    /// Returns by how much a heartbeat may be delayed before it counts as late.
    #[must_use]
    pub fn jitter(&self) -> Duration {
        self.heartbeat / 5
    }

    /// Returns the time without a message of the leader after which a heartbeat is missing. A quiet leader omits every
    /// second one.
    #[must_use]
    pub fn overdue(&self) -> Duration {
        self.heartbeat * 2 + self.jitter()
    }
}

impl From<RaftConfig> for Timers {
    fn from(config: RaftConfig) -> Self {
        let (election_min, election_max) =
            election_window(Duration::from_millis(config.election.ms()));
        Self {
            heartbeat: Duration::from_millis(config.heartbeat.ms()),
            election_min,
            election_max,
            rpc: Duration::from_secs(1),
            snapshot_idle: Duration::from_secs(30),
            snapshot_install: Duration::from_secs(300),
            propose: Duration::from_secs(5),
            confirm: Duration::from_millis(2_500),
            members: Duration::from_secs(60),
            hand_over: Duration::from_secs(5),
        }
    }
}

impl Default for Timers {
    fn default() -> Self {
        RaftConfig::default().into()
    }
}

/// Returns the two election timers for which an election begins after `silence` without a message of the leader, or up
/// to a third later. `openraft` waits for the sum of both (`docs/decisions/0010`).
fn election_window(silence: Duration) -> (Duration, Duration) {
    (silence / 3, silence * 2 / 3)
}

/// When the log is replaced by a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// Number of entries since the last snapshot after which the next one is made.
    pub snapshot_every: u64,
    /// Number of entries in the snapshot that are also kept in the log, for followers that are slightly behind.
    pub keep: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { snapshot_every: 5_000, keep: 1_000 }
    }
}

impl RaftSettings {
    /// Creates settings with default timers.
    #[must_use]
    pub fn new(dir: PathBuf, node: NodeId, cluster: ClusterId, trust: Trust) -> Self {
        let (timers, compaction) = (Timers::default(), Compaction::default());
        let (generation, peer_address) = (0, None);
        Self { dir, node, cluster, generation, peer_address, trust, timers, compaction }
    }

    /// Creates settings with the folder, the address and the timers of the configuration.
    #[must_use]
    pub fn of(config: &Config, node: NodeId, cluster: ClusterId, trust: Trust) -> Self {
        let settings = Self::new(config.data_dir.clone(), node, cluster, trust);
        let peer_address = Some(config.advertise.peer.clone());
        Self { timers: config.raft.into(), peer_address, ..settings }
    }

    /// Returns the same settings with another generation.
    #[must_use]
    pub fn of_generation(self, generation: u64) -> Self {
        Self { generation, ..self }
    }
}
