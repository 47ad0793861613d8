//! Reads the log of a node whose cluster has lost its majority for good, and makes this node the only voter.
//!
//! Used only while the daemon does not run. Removes nothing: it appends one entry to the log. All earlier entries count
//! as committed, because some of them were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use openraft::{BasicNode, EntryPayload};
use scrap_decide::state::cluster::Cluster;
use scrap_schema::id::{ClusterId, NodeId};

use super::error::RaftOpenError;
use super::log::RaftLog;
use super::machine::StateMachine;
use super::network::RaftPeers;
use super::settings::RaftSettings;
use super::store::Owner;
use super::types::{LogEntry, LogId, Vote};

/// The consensus data of a node, read while its daemon does not run.
#[derive(Debug, Clone, PartialEq)]
pub struct OfflineRaftState {
    /// The cluster.
    pub cluster: ClusterId,
    /// The generation of the cluster.
    pub generation: u64,
    /// The node.
    pub node: NodeId,
    /// Term and index of the last log entry. The survivor with the highest one has the most recent log.
    pub last: (u64, u64),
    /// Index of the last entry that is applied to the state.
    pub applied: u64,
    /// The voters, according to the log.
    pub voters: BTreeSet<NodeId>,
    /// The replicated state.
    pub state: Cluster,
    /// Other nodes whose daemon answers at present.
    pub answering: Vec<NodeId>,
    /// Whether the node has the CA key, which also decrypts the secrets.
    pub authority: bool,
}

/// The text that states that the node has the CA key. It is printed and parsed.
const HAS_KEY: &str = "its key is here";

struct OpenDatabases {
    log: RaftLog,
    machine: StateMachine,
    voters: BTreeSet<NodeId>,
    joint: bool,
}

async fn open(settings: &RaftSettings) -> anyhow::Result<OpenDatabases> {
    let owner = Owner { cluster: settings.cluster, node: settings.node };
    let path = settings.dir.join("raft.db");
    let (mut log, facts) = RaftLog::open(&path, &owner).await.map_err(RaftOpenError::Store)?;
    let opened = StateMachine::open(&settings.dir, &facts).await.map_err(RaftOpenError::Store);
    let mut machine = opened?;
    let (applied, stored) = machine.applied_state().await?;
    let from = applied.map_or(0, |applied| applied.index + 1);
    let mut membership = stored.membership().clone();
    for entry in log.try_get_log_entries(from..).await? {
        match entry.payload {
            EntryPayload::Membership(newer) => membership = newer,
            EntryPayload::Blank | EntryPayload::Normal(_) => (),
        }
    }
    let voters = membership.voter_ids().map(NodeId).collect();
    let joint = membership.get_joint_config().len() > 1;
    Ok(OpenDatabases { log, machine, voters, joint })
}

impl OpenDatabases {
    async fn close(self) {
        self.log.close().await;
        self.machine.db().close().await;
    }
}

/// Reads the consensus data of a node. The caller provides `authority`. Changes nothing, but queries whether the other
/// nodes answer.
///
/// # Errors
/// Returns an error if the databases cannot be read.
pub async fn read_state(
    settings: &RaftSettings,
    authority: bool,
) -> anyhow::Result<OfflineRaftState> {
    let mut opened = open(settings).await?;
    let (_, last) = opened.log.position();
    let (applied, _) = opened.machine.applied_state().await?;
    let last = last.max(applied);
    let published = opened.machine.published();
    let peers = RaftPeers::new(settings, Arc::clone(&published))?;
    let answering = peers.query_generations().await;
    let survivor = OfflineRaftState {
        cluster: settings.cluster,
        generation: settings.generation,
        node: settings.node,
        last: last.map_or((0, 0), |last| (last.leader_id.term, last.index)),
        applied: applied.map_or(0, |applied| applied.index),
        voters: opened.voters.clone(),
        state: published.read(Cluster::clone),
        answering,
        authority,
    };
    opened.close().await;
    Ok(survivor)
}

/// Makes this node the only voter, with one entry at the end of its log. Does nothing if this is already done.
///
/// # Errors
/// Returns an error if the log cannot be read or written.
pub async fn become_only_voter(settings: &RaftSettings, peer_address: &str) -> anyhow::Result<()> {
    let mut opened = open(settings).await?;
    let me = BTreeSet::from([settings.node]);
    let written = if opened.voters == me && !opened.joint {
        Ok(())
    } else {
        write(&mut opened, settings.node, peer_address).await
    };
    opened.close().await;
    written
}

async fn write(opened: &mut OpenDatabases, me: NodeId, peer_address: &str) -> anyhow::Result<()> {
    let (vote, mut last) = opened.log.position();
    let (applied, _) = opened.machine.applied_state().await?;
    if let Some(applied) = applied.filter(|applied| last < Some(*applied)) {
        // A snapshot was installed, and the log before it was not purged yet.
        opened.log.purge(applied).await?;
        last = Some(applied);
    }
    let Some(last) = last else { bail!("the log of this node is empty") };
    let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1;
    let vote = Vote::new_committed(term, me.0);
    let nodes = BTreeMap::from([(me.0, BasicNode::new(peer_address))]);
    let membership = openraft::Membership::new(vec![BTreeSet::from([me.0])], nodes);
    let membership = membership.context("invalid membership")?;
    let log_id = LogId::new(vote.leader_id, last.index + 1);
    // The vote comes first, because an entry must never have a later term than the vote.
    opened.log.save_vote(&vote).await?;
    opened.log.add(&LogEntry { log_id, payload: EntryPayload::Membership(membership) }).await?;
    Ok(())
}

impl OfflineRaftState {
    /// Returns whether another survivor has a more recent log.
    #[must_use]
    pub fn is_behind(&self, other: &SurvivorReport) -> bool {
        other.last > self.last
    }

    fn names<'a>(&self, nodes: impl Iterator<Item = &'a NodeId>) -> String {
        let names: Vec<String> = nodes.map(|node| self.state.node_name(*node)).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    }
}

/// The printed data of another survivor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivorReport {
    /// The cluster.
    pub cluster: String,
    /// The generation of the cluster.
    pub generation: u64,
    /// The name of the node.
    pub node: String,
    /// Term and index of the last log entry.
    pub last: (u64, u64),
    /// Whether the node has the CA key.
    pub authority: bool,
}

impl fmt::Display for OfflineRaftState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.state.identity.as_ref().map(|identity| identity.name.to_string());
        writeln!(f, "cluster:    {} {}", name.unwrap_or_default(), self.cluster)?;
        writeln!(f, "generation: {}", self.generation)?;
        writeln!(f, "node:       {}", self.state.node_name(self.node))?;
        writeln!(f, "last entry: term {} index {}", self.last.0, self.last.1)?;
        writeln!(f, "applied:    {}", self.applied)?;
        writeln!(f, "voters:     {}", self.names(self.voters.iter()))?;
        let key = if self.authority { HAS_KEY } else { "its key is not here" };
        writeln!(f, "authority:  {key}")?;
        writeln!(f, "answering:  {}", self.names(self.answering.iter()))
    }
}

impl SurvivorReport {
    /// Parses the output of [`OfflineRaftState`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once(':'));
            lines.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim().to_owned())
        };
        let last = field("last entry")?;
        let (term, index) = last.strip_prefix("term ")?.split_once(" index ")?;
        Some(Self {
            cluster: field("cluster")?.split_whitespace().last()?.to_owned(),
            generation: field("generation")?.parse().ok()?,
            node: field("node")?,
            last: (term.parse().ok()?, index.parse().ok()?),
            authority: field("authority")? == HAS_KEY,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(last: (u64, u64)) -> OfflineRaftState {
        OfflineRaftState {
            cluster: ClusterId(7),
            generation: 2,
            node: NodeId(3),
            last,
            applied: 40,
            voters: [NodeId(1), NodeId(3)].into(),
            state: Cluster::default(),
            answering: Vec::new(),
            authority: true,
        }
    }

    #[test]
    fn offline_state_round_trips_as_text() {
        let text = survivor((4, 44)).to_string();
        let known = SurvivorReport::parse(&text).unwrap();
        let node = "removed-node-3".to_owned();
        let cluster = ClusterId(7).to_string();
        assert_eq!(
            known,
            SurvivorReport { cluster, generation: 2, node, last: (4, 44), authority: true }
        );
        assert_eq!(SurvivorReport::parse("cluster: home 7"), None);
    }

    #[test]
    fn survivors_are_compared_by_term_then_index() {
        let known = |last| SurvivorReport::parse(&survivor(last).to_string()).unwrap();
        for (mine, theirs, behind) in [
            ((4, 44), (4, 45), true),
            ((4, 44), (5, 1), true),
            ((4, 44), (4, 44), false),
            ((4, 44), (3, 99), false),
        ] {
            assert_eq!(survivor(mine).is_behind(&known(theirs)), behind, "{mine:?} {theirs:?}");
        }
    }
}
