//! Part of the replicated state: one node, and whether its lease is renewed.

use scrap_schema::fence::ConfirmedBy;
use scrap_schema::id::{BootId, Name, NodeId, OperationId};
use scrap_schema::is_default;
use scrap_schema::node::{Addresses, Battery, NodeFacts, NodeOffer, NodeRole, ZONE_LABEL};
use scrap_schema::spec::{Labels, NodeSpec};
use scrap_schema::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// Node id.
    pub id: NodeId,
    /// Name.
    pub name: Name,
    /// The name with which the node has joined, if it was renamed. No other node can have it, because files of the
    /// machine, the settings for its power supply and its certificate contain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined_as: Option<Name>,
    /// Role.
    pub role: NodeRole,
    /// Labels.
    pub labels: Labels,
    /// Settings that users can change.
    pub spec: NodeSpec,
    /// Whether the node is a worker, which never votes. The invitation decides this permanently, because a node cannot
    /// lose what it has learned as a voter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
    /// Addresses on which it listens.
    pub addresses: Addresses,
    /// Hardware and software of the machine.
    pub facts: NodeFacts,
    /// Its devices and directories.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offer: NodeOffer,
    /// When they have last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offer_changed: Option<Timestamp>,
    /// The last registered start of its daemon; `None` before the first one.
    pub boot: Option<BootId>,
    /// Hash of the token with which the node's guard proves that nothing of this start runs any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<String>,
    /// Whether its lease is renewed.
    pub liveness: Liveness,
    /// Confirmation that the node is off; `None` again when it registers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<ConfirmedOff>,
    /// Set while automatic failover is switched off for this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disarmed: Option<Disarmed>,
    /// Log index at which the present start of its daemon first registered.
    #[serde(default)]
    pub registered: u64,
    /// Log index of the newest registration. The same start registers again after its lease was not renewed.
    #[serde(default)]
    pub since: u64,
    /// Since when the cluster waits for this node after all nodes were off; `None` again when it registers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "awaited")]
    pub cold_start_since: Option<Timestamp>,
    /// The drain that empties or has emptied the node, until it is undrained.
    pub drain: Option<OperationId>,
    /// The battery on which the node runs; `None` again when its daemon starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub battery: Option<Battery>,
    /// The id of the drain that the leader begins or has begun because of the battery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub battery_drain: Option<OperationId>,
    /// Its last series of lost leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_leases: Option<LostLeases>,
    /// Log index of the last change by a user.
    pub modified: u64,
    /// When it became a member.
    pub created: Timestamp,
    /// The generation in which the node is a member. A node of an earlier generation is stale and takes no part in the
    /// cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generation: u64,
}

impl Node {
    /// Returns its zone, for the voters, for houses and for the limits of streams.
    pub(crate) fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).map(String::as_str)
    }

    /// Returns the name with which the node has joined.
    #[must_use]
    pub fn joined_name(&self) -> &Name {
        self.joined_as.as_ref().unwrap_or(&self.name)
    }

    /// Returns whether this is the present name of the node, or the one with which it has joined.
    #[must_use]
    pub fn has_name(&self, name: &Name) -> bool {
        self.name == *name || self.joined_as.as_ref() == Some(name)
    }

    /// Returns the drain of the node if a series of lost leases has begun it.
    pub(crate) fn flapping_drain(&self) -> Option<OperationId> {
        self.lost_leases?.drain.filter(|drain| self.drain == Some(*drain))
    }
}

/// Leases that a running daemon has lost shortly after each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostLeases {
    /// Their number.
    pub count: u32,
    /// When the node last registered again, by its own wall clock.
    pub returned: Timestamp,
    /// The drain that this series or an earlier one has begun.
    pub drain: Option<OperationId>,
}

/// Maintenance of network or machines: grains run without a lease and do not fail over automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disarmed {
    /// When it began.
    pub since: Timestamp,
    /// When it ends automatically; `None`: an operator ends it.
    pub until: Option<Timestamp>,
    /// The user who switched failover off.
    pub by: String,
}

/// Confirmation that a node is off: nothing runs there, with or without a lease.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConfirmedOff {
    /// When it was confirmed.
    pub at: Timestamp,
    /// Latest time that the node's own wall clock can have shown when the node went off.
    pub until: Timestamp,
    /// The operator or the fence agent that confirmed it.
    pub by: ConfirmedBy,
}

/// Whether a node's lease is renewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum Liveness {
    /// The node is a member and has not registered yet.
    Joining,
    /// Its lease is renewed.
    Online,
    /// The node is unresponsive. The leader rejects its renewals, and the fencing countdown runs.
    Suspect {
        /// Steps of the countdown so far.
        ticks: u32,
        /// Time of the node's last renewal, by its own wall clock. A later time if the leader has not received it.
        #[serde(rename = "last_heard")]
        last_contact: Timestamp,
    },
    /// The countdown is over: nothing that needs a lease runs on the node.
    Fenced {
        /// As in `Suspect`.
        #[serde(rename = "last_heard")]
        last_contact: Timestamp,
    },
    /// The node has shut down cleanly and has stopped all its grains.
    #[serde(rename = "away")]
    ShutDown {
        /// When its grains had stopped.
        #[serde(rename = "last_heard")]
        last_contact: Timestamp,
    },
}

impl Liveness {
    /// Returns `last_contact` of a node that is suspected, fenced or shut down.
    #[must_use]
    pub fn last_contact(&self) -> Option<Timestamp> {
        match self {
            Self::Suspect { last_contact, .. }
            | Self::Fenced { last_contact }
            | Self::ShutDown { last_contact } => Some(*last_contact),
            Self::Joining | Self::Online => None,
        }
    }

    /// Returns whether the node was online and is not any more.
    #[must_use]
    pub fn went_offline(&self) -> bool {
        self.last_contact().is_some()
    }

    /// Returns the steps of the fencing countdown so far, while it runs.
    #[must_use]
    pub fn countdown(&self) -> Option<u32> {
        match self {
            Self::Suspect { ticks, .. } => Some(*ticks),
            Self::Joining | Self::Online | Self::Fenced { .. } | Self::ShutDown { .. } => None,
        }
    }

    /// Returns whether the node's lease is renewed.
    #[must_use]
    pub fn is_online(&self) -> bool {
        match self {
            Self::Online => true,
            Self::Joining | Self::Suspect { .. } | Self::Fenced { .. } | Self::ShutDown { .. } => {
                false
            }
        }
    }

    /// Returns whether it is verified that no grain that needs a lease runs on the node.
    #[must_use]
    pub fn is_surely_stopped(&self) -> bool {
        match self {
            Self::Fenced { .. } | Self::ShutDown { .. } => true,
            Self::Joining | Self::Online | Self::Suspect { .. } => false,
        }
    }
}
