//! The keys of the rows of which the replicated state consists.

use scrap_schema::audit::AuditKind;
use scrap_schema::id::{GrainId, Name, NodeId, OperationId, TemplateId};

use super::backups::SeriesKey;
use super::objects::ObjectKey;
use super::orphan::OrphanKey;

/// Identifies a row of the state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// [`super::Cluster::identity`].
    Identity,
    /// A member.
    Node(NodeId),
    /// A policy.
    Policy(Name),
    /// A grain.
    Grain(GrainId),
    /// A purged grain.
    Purged(GrainId),
    /// A network.
    Network(Name),
    /// A template.
    Template(TemplateId),
    /// A removed template.
    RemovedTemplate(TemplateId),
    /// An operation.
    Operation(OperationId),
    /// An orphan.
    Orphan(OrphanKey),
    /// The outages of a grain.
    Outages(GrainId),
    /// A token.
    Token(Name),
    /// A secret.
    Secret(Name),
    /// A backup target.
    Target(Name),
    /// The backups of one grain on one target.
    Series(SeriesKey),
    /// An entry of [`super::Cluster::objects`].
    Object(ObjectKey),
    /// An entry of [`super::Cluster::idempotency_cache`].
    Idempotency(String),
    /// An entry of the audit log.
    Audit(AuditKind, u64, u32),
    /// An event.
    Event(u64, u32),
}
