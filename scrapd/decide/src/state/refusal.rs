//! Reasons for which `apply` rejects a command.
//!
//! **Invariant:** a refusal is a value: the log entry stays and changes no object.

use scrap_schema::id::{Epoch, Name, OperationId};
use scrap_schema::unit::Span;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The kind of object in [`Refusal::InUse`] for a host name.
pub const HOST: &str = "host";

/// Why a command has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[serde(tag = "refused", rename_all = "kebab-case")]
pub enum Refusal {
    /// The object does not exist.
    #[error("there is no {what} `{name}`")]
    NotFound { what: String, name: String },
    /// The name is taken.
    #[error("there is a {what} `{name}` already")]
    NameTaken { what: String, name: Name },
    /// Another client has changed the object since this one read it.
    #[error("{what} `{name}` was changed since you read it: it is at index {is}, you have {have}")]
    Changed { what: String, name: Name, is: u64, have: u64 },
    /// The idempotency key was already used for another request.
    #[error("the idempotency key was used for another request")]
    KeyReused,
    /// Another operation works on the object.
    #[error("{what} `{name}` is busy: operation {operation} works on it")]
    Busy { what: String, name: Name, operation: String },
    /// The state of the grain does not permit this, for example because it is in the trash.
    #[error("grain `{name}` is {is}")]
    WrongState { name: Name, is: String },
    /// The object is still in use.
    #[error("{what} `{name}` is still used by {by}")]
    InUse { what: String, name: String, by: String },
    /// The command was decided in another epoch. The API reports this as a conflict.
    #[error("outdated: decided in epoch {offered}, the grain is in epoch {held}")]
    Stale { offered: Epoch, held: Epoch },
    /// The command does not match the present state. The API reports this as a conflict.
    #[error("out of date: {why}")]
    OutOfDate { why: String },
    /// The operation cannot be undone any more.
    #[error("operation {operation} cannot be cancelled: {why}")]
    NotCancellable { operation: String, why: String },
    /// A failover is not needed because the owner is online.
    #[error("the owner of grain `{name}`, node {owner}, is {is}")]
    OwnerAlive { name: Name, owner: String, is: String },
    /// The node is not unresponsive, so it cannot be confirmed off.
    #[error("node `{node}` is {is}")]
    NodeAlive { node: String, is: String },
    /// Only the owner can do this, and it is not online.
    #[error("node {owner}, which owns grain `{name}`, is not online")]
    OwnerGone { name: Name, owner: String },
    /// The node cannot do this.
    #[error("node `{node}` {why}")]
    NodeUnfit { node: String, why: String },
    /// It is the last node that may vote, and the cluster needs one.
    #[error("node `{node}` is the last node that may vote")]
    LastNode { node: String },
    /// The other nodes cannot continue without this node.
    #[error("node `{node}` cannot be removed: {why}")]
    NodeNeeded { node: String, why: String },
    /// The freshest copy would lose more writes than the limit permits.
    #[error("the freshest copy of grain `{name}` would lose {} of writes, the limit is {limit}", loss.rounded_up())]
    LossTooLarge {
        name: Name,
        loss: Span,
        limit: Span,
        /// The command that accepts the loss.
        #[serde(default)]
        again: String,
    },
    /// The machine has no valid invitation.
    #[error("the invitation is not valid: {why}")]
    NotInvited { why: String },
    /// The request is invalid or contradicts itself.
    #[error("{why}")]
    Invalid { why: String },
    /// The request cannot be carried out until the operator has followed the hint.
    #[error("{why}")]
    Impossible { why: String, hint: String },
    /// Another grain has the address.
    #[error("the address {address} belongs to {by}")]
    AddressTaken { address: String, by: String },
    /// The network cannot assign this address.
    #[error("network `{network}` cannot assign address {address}: {why}")]
    AddressUnfit { network: Name, address: String, why: String },
    /// Two networks contain the same addresses.
    #[error("network `{network}` would share addresses with network `{other}`, which has {range}")]
    NetworksOverlap { network: Name, other: Name, range: String },
    /// The node is unresponsive and still owns a grain, so a drain would move nothing.
    #[error("node `{node}` is unresponsive and still owns grain `{grain}`")]
    StillOwns { node: String, grain: Name },
    /// No free value is left.
    #[error("there is no free {what} left{of}")]
    Exhausted { what: String, of: String },
}

/// Describes a node that was drained and has not been undrained.
pub const IS_DRAINED: &str = "is drained already";

/// Begins the description of a grain that has got another name.
pub const IS_RENAMED: &str = "called";

/// Describes a node whose daemon is too old for a command.
pub const IS_OUTDATED: &str = "runs a version of scrapd that does not support this";

/// Describes a grain whose number of user ids cannot be changed.
pub const HAS_FIXED_IDS: &str = "bound to its";

/// Names the orphans that keep a node in use although it owns no grain.
pub const ORPHANS: &str = "orphans that exist only there";

/// Names the datasets of administrators that keep a node in use although it owns no grain.
pub const UNCOPIED_DATA: &str = "data that exists only there";

impl Refusal {
    pub(crate) fn not_found(what: &str, name: impl ToString) -> Self {
        Self::NotFound { what: what.to_owned(), name: name.to_string() }
    }

    pub(crate) fn name_taken(what: &str, name: &Name) -> Self {
        Self::NameTaken { what: what.to_owned(), name: name.clone() }
    }

    pub(crate) fn busy(what: &str, name: &Name, operation: OperationId) -> Self {
        Self::Busy { what: what.to_owned(), name: name.clone(), operation: operation.to_string() }
    }

    pub(crate) fn wrong_state(grain: &Name, is: impl Into<String>) -> Self {
        Self::WrongState { name: grain.clone(), is: is.into() }
    }

    pub(crate) fn in_use(what: &str, name: impl ToString, by: String) -> Self {
        Self::InUse { what: what.to_owned(), name: name.to_string(), by }
    }

    pub(crate) fn node_unfit(node: impl ToString, why: &str) -> Self {
        Self::NodeUnfit { node: node.to_string(), why: why.to_owned() }
    }

    pub(crate) fn no_cluster() -> Self {
        Self::out_of_date("there is no cluster yet")
    }

    /// Returns the refusal "there is no grain".
    pub(crate) fn no_grain(name: impl ToString) -> Self {
        Self::not_found("grain", name)
    }

    /// Returns the refusal "there is no node".
    pub(crate) fn no_node(name: impl ToString) -> Self {
        Self::not_found("node", name)
    }

    /// Returns the refusal for a command that does not match the present state.
    pub(crate) fn out_of_date(why: impl Into<String>) -> Self {
        Self::OutOfDate { why: why.into() }
    }
}
