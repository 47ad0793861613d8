//! The changes of the facts that actions, checks and streams return.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::node::{Dirty, OrphanFacts, Pause, StopReason};
use scrap_host::os::processes::Usage;
use scrap_host::runtime::{Listing, StopOutcome};
use scrap_host::storage::datasets::Dataset;
use scrap_schema::egress::EgressDrops;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, TemplateId};
use scrap_schema::node::{PoolFacts, RenewalAnswer, VolumePool};
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::Limits;
use scrap_schema::time::{BootTime, Timestamp};
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::logging::BoxError;

/// Dataset property: the operation whose restore was completed last.
pub(crate) const PROPERTY_RESTORED: &str = "scrap:restored";
/// Dataset property: the generation of the spec that is stored with the data.
pub(crate) const PROPERTY_GENERATION: &str = "scrap:generation";

/// The result of an action: the facts that it changed.
pub type ActionResult = Result<Vec<Update>, BoxError>;

/// A change of the facts.
#[derive(Debug)]
pub enum Update {
    /// The present dataset of a grain. `None`: there is none.
    Data(GrainId, Option<Dataset>),
    /// The dataset of a grain from a listing that began at this time. Other actions can have changed it since then.
    Listed(GrainId, Option<Dataset>, BootTime),
    /// An orphan on this node. `None`: it does not exist any more.
    Orphan(GrainId, Epoch, Option<OrphanFacts>),
    /// An orphan on this node whose size was measured.
    Measured(GrainId, Epoch, OrphanFacts),
    /// Grains with an incomplete first copy on this node.
    Incomplete(BTreeSet<GrainId>),
    /// A grain of which nothing is left on this node: neither data nor logs.
    Forgotten(GrainId),
    /// The amount of data written since the newest snapshot.
    Dirty(GrainId, Dirty),
    /// The ticket of a new snapshot of a grain with a gate.
    Ticket(GrainId, Guid, u64),
    /// A listing of everything that runs, with the number of starts and stops that had ended when it began.
    Instances(Listing, u64),
    /// A grain was started.
    Started(GrainId, Epoch, bool),
    /// A running grain has a deadline.
    Armed(GrainId),
    /// A running grain has no deadline any more.
    Disarmed(GrainId),
    /// A running grain has these limits. `None`: it has none.
    Limits(GrainId, Option<Limits>),
    /// The stop of a grain has begun.
    Stopping(GrainId, Timestamp),
    /// A grain is verified to be stopped, with the reason of the stop, and whether the grain was killed.
    Stopped(GrainId, StopReason, StopOutcome),
    /// An application is paused for an update.
    Paused(GrainId, Pause),
    /// A paused application runs the version of its spec.
    Resumed(GrainId),
    /// The result of a health check.
    Health(GrainId, HealthCheckResult),
    /// The restart of a service in a grain has ended, successfully or with an error.
    ServiceRestarted(GrainId, String, Result<(), String>),
    /// A template with its sealed snapshot. `None`: it is not on this node any more.
    Template(TemplateId, Option<Guid>),
    /// Problems with the network of this node's grains, and the packets that `egress` has dropped.
    Network(Vec<String>, BTreeMap<GrainId, EgressDrops>),
    /// The state of the storage.
    Pool(PoolFacts),
    /// The state of a pool for volumes.
    VolumePool(Name, VolumePool),
    /// Volumes whose pool has not been available since this time.
    Lost(BTreeSet<GrainId>, BootTime),
    /// Whether the storage has failed, according to an answer of its tools.
    StorageFailed(bool),
    /// The snapshots of a copy.
    Copy(GrainId, NodeId, Vec<Guid>),
    /// A stream was completed: the copy has this snapshot. The numbers are its bytes and its duration in milliseconds.
    Sent(GrainId, NodeId, Guid, u64, u64),
    /// Running grains have this deadline, except those whose keepers could not be reached, with the reason.
    Extended(BootTime, BTreeMap<GrainId, String>),
    /// The answer to a renewal, and the time of its arrival.
    Answered(RenewalAnswer, BootTime),
    /// Resources that a grain uses.
    Usage(GrainId, Usage, BootTime),
    /// Resources that the node uses.
    Node(NodeUsageSample),
}

/// The result of a health check.
#[derive(Debug, Clone)]
pub struct HealthCheckResult {
    /// The number of the start that was checked.
    pub start: u64,
    /// Generation of the spec that contains the check.
    pub generation: u64,
    /// The error, if the check failed.
    pub result: Result<(), CheckFailure>,
    /// Whether a failure counts. It does not in the grace period after the start, during maintenance, or while packages
    /// are being installed.
    pub counts: bool,
    /// When the check ended; without a check, when the program was started.
    pub at: Timestamp,
}

/// Why a health check failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckFailure {
    /// The error.
    pub why: String,
    /// The service that the check names.
    pub service: Option<String>,
    /// Whether the check has failed because the init of the grain does not know this service.
    pub is_service_unknown: bool,
}

/// Resources that the node used at the last measurement.
#[derive(Debug, Clone, Copy)]
pub struct NodeUsageSample {
    /// Processor time.
    pub cpu: MilliCpu,
    /// Memory that is not available.
    pub memory: Bytes,
    /// Free disk space.
    pub disk_free: Bytes,
}
