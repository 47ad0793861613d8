//! The parts of a running daemon that the handlers of the API share. Contains no logic. All other modules receive only
//! the handles that they need.

use std::path::PathBuf;
use std::sync::Arc;

use scrap_host::os::fence::FenceDirs;
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::{Addresses, NodeFacts};
use tokio_util::sync::CancellationToken;

use crate::agent::Renewer;
use crate::api::access::audit_buffer::AuditBuffer;
use crate::api::access::oidc::Login;
use crate::api::server::limits::ClientLimits;
use crate::config::RuntimeBackend;
use crate::consensus::Consensus;
use crate::leader;
use crate::local::agent_state::handle::Handle;
use crate::local::{Host, LocalNode};
use crate::peer::certificates::CertificateManager;
use crate::peer::client::PeerClient;

/// One daemon.
pub struct Daemon {
    /// The id of this node.
    pub me: NodeId,
    /// The name with which this node has joined.
    pub name: Name,
    /// Keeps the keys and certificates of this node up to date.
    pub certificates: CertificateManager,
    /// The replicated state, and the proposals to change it.
    pub consensus: Consensus,
    /// The reports that the leader has received, and its blocked work. Empty on a node that does not lead.
    pub leader: leader::LeaderState,
    /// The agent's facts about this host.
    pub agent: Handle,
    /// The host backends.
    pub host: Arc<Host>,
    /// The runtime of the grains on this node.
    pub runtime: RuntimeBackend,
    /// The folders of the programs and settings that cut the power of other nodes.
    pub fence: FenceDirs,
    /// The client for calls to other nodes.
    pub peers: PeerClient,
    /// Rejected requests and sessions in grains, for the audit log.
    pub audit_buffer: AuditBuffer,
    /// The rate limits for API clients.
    pub limits: ClientLimits,
    /// The identity provider, if one is configured.
    pub login: Option<Login>,
    /// The host name under which this node has a certificate for browsers.
    pub dashboard_name: Option<String>,
    /// The catalogue of applications for the dashboard.
    pub catalogue: scrap_wire::catalogue::Source,
    /// The folder with the log of the daemon.
    pub log_dir: PathBuf,
    /// What its configuration requires of the machine.
    pub host_needs: scrap_host::os::checks::HostNeeds,
    /// The addresses under which other nodes reach this one.
    pub addresses: Addresses,
    /// Ends the daemon.
    pub shutdown: CancellationToken,
}

impl Daemon {
    /// Returns the handles for work on this node.
    #[must_use]
    pub fn local_node(&self) -> Arc<LocalNode> {
        Arc::new(LocalNode {
            me: self.me,
            name: self.name.clone(),
            certificates: self.certificates.clone(),
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            agent: self.agent.clone(),
            host: self.host.clone(),
        })
    }

    /// Returns what notifiers need.
    #[must_use]
    pub fn notifier(&self) -> crate::notify::Sender {
        crate::notify::Sender {
            certificates: self.certificates.clone(),
            leader: self.leader.clone(),
            browser_address: self.browser_address(),
        }
    }

    /// Returns the address at which browsers reach this node.
    pub(crate) fn browser_address(&self) -> String {
        match (&self.dashboard_name, self.addresses.api.rsplit_once(':')) {
            (Some(name), Some((_, port))) => format!("{name}:{port}"),
            _ => self.addresses.api.clone(),
        }
    }

    /// Returns what the renewals of the lease need. `facts` are the facts about this machine.
    #[must_use]
    pub fn renewer(&self, facts: NodeFacts) -> Renewer {
        Renewer {
            local: self.local_node(),
            leader: self.leader.clone(),
            addresses: self.addresses.clone(),
            facts,
            daemon: self.shutdown.clone(),
        }
    }
}
