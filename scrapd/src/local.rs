//! The handles that the agent, the streams and the imports of templates share: the host backends, the facts about this
//! host, and the connections to the cluster.

pub mod agent_state;
pub mod app_files;
pub(crate) mod datasets;
pub mod facts;
pub(crate) mod freeze;
pub(crate) mod gates;
pub(crate) mod grain_network;
pub(crate) mod host_alerts;
pub mod offer;
pub(crate) mod restarts;
pub mod stream_limiter;
pub(crate) mod usage_history;

use std::sync::Arc;
use std::time::Duration;

use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_host::backup::BackupDirs;
use scrap_host::net::AnyNet;
use scrap_host::runtime::any::AnyRuntime;
use scrap_host::runtime::guard::AnyGuard;
use scrap_host::runtime::secrets::SecretsDir;
use scrap_host::storage::any::AnyDatasets;
use scrap_schema::command::Command;
use scrap_schema::id::{GrainId, Name, NodeId};

use crate::consensus::{Consensus, ProposeError};
use crate::peer::certificates::CertificateManager;
use crate::peer::client::PeerClient;
use agent_state::AgentState;
use agent_state::handle::Handle;

/// Limit for the wait until a committed entry is applied here.
const APPLY_LIMIT: Duration = Duration::from_secs(5);

/// The host backends of a node.
pub struct Host {
    /// The secrets of the grains that run here.
    pub secrets: SecretsDir,
    /// The datasets.
    pub datasets: AnyDatasets,
    /// The running grains.
    pub runtime: AnyRuntime,
    /// The network of the grains.
    pub net: AnyNet,
    /// The guard, which kills grains that run longer than their lease.
    pub guard: AnyGuard,
    /// The folders for work on backup targets.
    pub backups: BackupDirs,
    /// The images, and the roots of applications.
    pub apps: app_files::AppFiles,
    /// The devices and directories for grains.
    pub offer: offer::Offer,
}

/// The node on which this daemon runs.
pub struct LocalNode {
    /// The id of this node.
    pub me: NodeId,
    /// The name with which this node has joined.
    pub name: Name,
    /// Keeps the keys and certificates of this node up to date.
    pub certificates: CertificateManager,
    /// The replicated state, and the proposals to change it.
    pub consensus: Consensus,
    /// The client for calls to other nodes.
    pub peers: PeerClient,
    /// The agent's facts about this host.
    pub agent: Handle,
    /// The host backends.
    pub host: Arc<Host>,
}

impl LocalNode {
    /// Calls `f` with the replicated state and the agent's state. Their locks are always taken in this order.
    pub(crate) fn with_states<R>(&self, f: impl FnOnce(&Cluster, &mut AgentState) -> R) -> R {
        self.consensus.read(|cluster| self.agent.with(|state| f(cluster, state)))
    }

    /// Returns whether a grain exists and meets a condition.
    pub(crate) fn grain_is(&self, grain: GrainId, condition: impl FnOnce(&Grain) -> bool) -> bool {
        self.consensus.read(|cluster| cluster.grains.get(&grain).is_some_and(condition))
    }

    /// Returns the nodes that are online, except this one.
    pub(crate) fn other_online_nodes(&self) -> Vec<NodeId> {
        self.consensus.read(|cluster| {
            let online = cluster.nodes.values().filter(|node| node.liveness.is_online());
            online.map(|node| node.id).filter(|node| *node != self.me).collect()
        })
    }

    /// Returns the name of a grain.
    pub(crate) fn grain_name(&self, grain: GrainId) -> String {
        self.consensus.read(|cluster| cluster.grain_name(grain))
    }

    /// Replaces the ids in a message by names.
    pub(crate) fn with_names(&self, message: &str) -> String {
        self.consensus.read(|cluster| cluster.with_names(message))
    }

    /// Proposes a report, and waits until it is applied here. A refusal is not an error.
    pub(crate) async fn commit(&self, command: Command) -> Result<(), ProposeError> {
        let committed = self.consensus.propose_own(command).await?;
        self.wait_applied(committed.index).await;
        Ok(())
    }

    /// Waits until an entry of the log is applied on this node. Gives up after a few seconds, because the node may be
    /// cut off.
    pub(crate) async fn wait_applied(&self, index: u64) {
        if !self.consensus.wait_applied(index, APPLY_LIMIT).await {
            tracing::debug!(index, "committed, but not applied on this node yet");
        }
    }
}
