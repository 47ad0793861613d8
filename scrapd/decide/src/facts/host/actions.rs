//! The actions that a host can perform, and the locks that keep some of them apart.

use std::fmt;

use scrap_schema::command::Command;
use scrap_schema::id::{Epoch, GrainId, NodeId, OperationId, TemplateId};
use scrap_schema::snapshot::{Guid, SnapshotName};
use scrap_schema::spec::Limits;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;

/// An action for the host. A single executor performs the actions and decides nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostAction {
    /// Create the first, empty dataset of a grain.
    Create { grain: GrainId, epoch: Epoch },
    /// Make a copy, or older data of this node, the writable dataset of an epoch.
    Promote { grain: GrainId, epoch: Epoch },
    /// Convert a writable dataset without writes of its own to a copy.
    Demote { grain: GrainId, epoch: Epoch },
    /// Preserve diverged data as an orphan, and continue as a copy from `base`.
    Orphan { grain: GrainId, base: Option<Guid>, name: SnapshotName },
    /// Make the orphan of an epoch the copy of its grain again, with all its snapshots. The present copy is removed,
    /// because it has no other snapshots.
    RestoreOrphan { grain: GrainId, epoch: Epoch },
    /// Remove the orphan of an epoch.
    Discard { grain: GrainId, epoch: Epoch },
    /// Create the first dataset of a grain from a snapshot of another grain, or of an orphan of that grain.
    CloneFrom { grain: GrainId, epoch: Epoch, from: GrainId, orphan: Option<Epoch>, snapshot: Guid },
    /// Create the first dataset of a grain from a template on this node.
    CloneTemplate { grain: GrainId, epoch: Epoch, template: TemplateId, snapshot: Guid },
    /// Make the writable data equal to one of its snapshots.
    Restore { grain: GrainId, operation: OperationId, snapshot: Guid },
    /// Fill the dataset of a grain from the backup that it waits for. `before` is the snapshot of its previous data;
    /// `None`: the grain is new, and its dataset is created.
    LoadBackup { grain: GrainId, epoch: Epoch, before: Option<Guid> },
    /// Take a snapshot.
    Snapshot { grain: GrainId, name: SnapshotName },
    /// Measure how much was written since the newest snapshot.
    MeasureWrites { grain: GrainId },
    /// Remove snapshots.
    Prune { grain: GrainId, snapshots: Vec<Guid> },
    /// Hold the newest snapshot that this node and another one have in common. The next stream between them starts
    /// there.
    Hold { grain: GrainId, node: NodeId, snapshot: Guid },
    /// Release the hold for a node that keeps nothing of the grain any more.
    Release { grain: GrainId, tag: String },
    /// Remove a dataset, either of a purged grain or of a copy that other nodes keep instead.
    Destroy { grain: GrainId },
    /// Write name and manifest next to the data, so that the pool describes itself.
    WriteMetadata { grain: GrainId, generation: u64 },
    /// Query which snapshots a copy has.
    QueryCopy { grain: GrainId, node: NodeId },
    /// Send a stream to a copy.
    Send { grain: GrainId, node: NodeId, from: Option<Guid>, to: Guid },
    /// Start the grain. With a `deadline` it runs under the lease.
    Start { grain: GrainId, epoch: Epoch, deadline: Option<BootTime> },
    /// Stop the grain and verify that it is stopped.
    Stop { grain: GrainId, grace: Span, why: StopReason },
    /// Stop the services that the update of an application touches, and freeze the others. If this is not possible,
    /// stop the grain.
    Pause { grain: GrainId, grace: Span },
    /// Thaw a paused application, and start the missing services of its spec. If this is not possible, stop the grain.
    Resume { grain: GrainId, grace: Span },
    /// Restart a service in a running container.
    RestartService { grain: GrainId, service: String },
    /// Set a deadline for a grain that runs without the lease.
    Arm { grain: GrainId, deadline: BootTime },
    /// Remove the deadline of a running grain that needs no lease any more.
    Disarm { grain: GrainId },
    /// Change the limits of a running grain.
    SetLimits { grain: GrainId, limits: Limits },
    /// Extend the deadlines of everything that runs under the lease.
    ExtendDeadlines { deadline: BootTime },
    /// Get and unpack the images of an update, and report the result. The owner also checks them against the data.
    PrepareUpdate { grain: GrainId, operation: OperationId },
    /// Search the volumes of an application for data of PostgreSQL, and report the result.
    CheckVolumes { grain: GrainId },
    /// Fetch a template from another node.
    Fetch { template: TemplateId, from: NodeId },
    /// Remove a template that the cluster has removed.
    DropTemplate { template: TemplateId },
    /// Report a fact to the cluster.
    Report { command: Box<Command> },
}

impl HostAction {
    pub(crate) fn report(command: Command) -> Self {
        Self::Report { command: Box::new(command) }
    }

    /// Returns the lock of this action.
    #[must_use]
    pub fn lock(&self) -> ActionLock {
        match self {
            Self::Create { grain, .. }
            | Self::Promote { grain, .. }
            | Self::Demote { grain, .. }
            | Self::Orphan { grain, .. }
            | Self::RestoreOrphan { grain, .. }
            | Self::Discard { grain, .. }
            | Self::CloneFrom { grain, .. }
            | Self::CloneTemplate { grain, .. }
            | Self::Restore { grain, .. }
            | Self::LoadBackup { grain, .. }
            | Self::Destroy { grain } => ActionLock::Dataset(*grain),
            Self::Snapshot { grain, .. }
            | Self::MeasureWrites { grain }
            | Self::Prune { grain, .. }
            | Self::Release { grain, .. } => ActionLock::Snapshots(*grain),
            Self::WriteMetadata { grain, .. } => ActionLock::Metadata(*grain),
            Self::QueryCopy { grain, node }
            | Self::Send { grain, node, .. }
            | Self::Hold { grain, node, .. } => ActionLock::Copy(*grain, *node),
            Self::Start { grain, .. }
            | Self::Stop { grain, .. }
            | Self::Pause { grain, .. }
            | Self::Resume { grain, .. }
            | Self::Arm { grain, .. }
            | Self::Disarm { grain } => ActionLock::Run(*grain),
            Self::SetLimits { grain, .. } => ActionLock::Limits(*grain),
            Self::RestartService { grain, .. } => ActionLock::Service(*grain),
            Self::PrepareUpdate { grain, .. } | Self::CheckVolumes { grain } => {
                ActionLock::Images(*grain)
            }
            Self::ExtendDeadlines { .. } => ActionLock::Lease,
            Self::Fetch { template, .. } | Self::DropTemplate { template } => {
                ActionLock::Template(*template)
            }
            Self::Report { command } => report_lock(command),
        }
    }

    /// Returns the lock that records the failures of this action. Pruning has its own: it must continue in a pool that
    /// is too full for snapshots, and snapshots must continue while one of them cannot be pruned.
    #[must_use]
    pub fn failure_lock(&self) -> ActionLock {
        if let Self::Prune { grain, .. } = self { ActionLock::Pruning(*grain) } else { self.lock() }
    }
}

/// Returns the lock of a report, which depends on its object.
#[expect(clippy::wildcard_enum_match_arm, reason = "nodes report only facts")]
fn report_lock(command: &Command) -> ActionLock {
    match command {
        Command::DatasetCreated { grain, .. }
        | Command::GrainLeaseEnabled { grain, .. }
        | Command::GrainStarted { grain, .. }
        | Command::GrainStopped { grain, .. }
        | Command::GrainReleased { grain, .. }
        | Command::SnapshotTaken { grain, .. }
        | Command::GrainRestored { grain, .. }
        | Command::OrphanCreated { grain, .. }
        | Command::OrphanRemoved { grain, .. }
        | Command::GrainHealth { grain, .. }
        | Command::AdvanceUpdate { grain, .. }
        | Command::AdvanceSync { grain, .. }
        | Command::EpochRejected { grain, .. }
        | Command::OperationStuck { grain, .. } => ActionLock::Report(*grain),
        Command::TemplateReplicaAdded { template, .. }
        | Command::TemplateReplicaRemoved { template, .. } => ActionLock::Template(*template),
        _ => ActionLock::Report(GrainId(0)),
    }
}

impl fmt::Display for HostAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { grain, epoch } => write!(f, "create dataset of {grain}, epoch {epoch}"),
            Self::Promote { grain, epoch } => write!(f, "promote {grain}, epoch {epoch}"),
            Self::Demote { grain, .. } => write!(f, "demote {grain} to a copy"),
            Self::Orphan { grain, base: Some(_), .. } => {
                write!(f, "create an orphan from the diverged data of {grain}")
            }
            Self::Orphan { grain, base: None, .. } => {
                write!(f, "create an orphan from all data of {grain}: no common snapshot")
            }
            Self::RestoreOrphan { grain, epoch } => {
                write!(f, "restore the orphan of {grain} from epoch {epoch}")
            }
            Self::Discard { grain, epoch } => {
                write!(f, "remove the orphan of {grain} from epoch {epoch}")
            }
            Self::CloneFrom { grain, from, orphan: None, .. } => {
                write!(f, "clone {grain} from {from}")
            }
            Self::CloneFrom { grain, from, orphan: Some(epoch), .. } => {
                write!(f, "create {grain} from the orphan of {from}, epoch {epoch}")
            }
            Self::CloneTemplate { grain, template, .. } => {
                write!(f, "create {grain} from template {template}")
            }
            Self::Restore { grain, snapshot, .. } => write!(f, "restore {grain} to {snapshot}"),
            Self::LoadBackup { grain, .. } => write!(f, "restore a backup into {grain}"),
            Self::Snapshot { grain, name } => write!(f, "snapshot {grain} {name}"),
            Self::MeasureWrites { grain } => write!(f, "measure the writes of {grain}"),
            Self::Prune { grain, snapshots } => {
                write!(f, "prune {} snapshots of {grain}", snapshots.len())
            }
            Self::Hold { grain, node, .. } => {
                write!(f, "hold the newest common snapshot of {grain} for node {node}")
            }
            Self::Release { grain, tag } => write!(f, "release {tag} of {grain}"),
            Self::Destroy { grain } => write!(f, "remove dataset of {grain}"),
            Self::WriteMetadata { grain, .. } => write!(f, "write the metadata of {grain}"),
            Self::QueryCopy { grain, node } => {
                write!(f, "query the copy of {grain} on node {node}")
            }
            Self::Send { grain, node, from: Some(_), .. } => {
                write!(f, "send increment of {grain} to node {node}")
            }
            Self::Send { grain, node, from: None, .. } => {
                write!(f, "send all of {grain} to node {node}")
            }
            Self::Start { grain, epoch, .. } => write!(f, "start {grain}, epoch {epoch}"),
            Self::Stop { grain, why, .. } => write!(f, "stop {grain}: {why}"),
            Self::Pause { grain, .. } => write!(f, "pause {grain} for its update"),
            Self::Resume { grain, .. } => write!(f, "resume {grain}"),
            Self::RestartService { grain, service } => {
                write!(f, "restart service {service} in {grain}")
            }
            Self::Arm { grain, .. } => write!(f, "enable the lease of {grain}"),
            Self::Disarm { grain } => write!(f, "disable the lease of {grain}"),
            Self::SetLimits { grain, .. } => write!(f, "change the limits of {grain}"),
            Self::PrepareUpdate { grain, .. } => write!(f, "unpack the new images of {grain}"),
            Self::CheckVolumes { grain } => write!(f, "check the volumes of {grain}"),
            Self::ExtendDeadlines { .. } => f.write_str("extend the lease"),
            Self::Fetch { template, from } => {
                write!(f, "fetch template {template} from node {from}")
            }
            Self::DropTemplate { template } => write!(f, "remove template {template}"),
            Self::Report { command } => write!(f, "report: {command}"),
        }
    }
}

/// Why a node stops a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// The grain should not run.
    Unwanted,
    /// Another node owns the grain.
    NotOwner,
    /// The instance belongs to an older epoch.
    OldEpoch,
    /// The dataset is not here: an operator has renamed or destroyed it.
    NoHead,
    /// One of its volumes is not here, moves or is restored.
    NoVolume,
    /// The lease is running out.
    LeaseEnds,
    /// The grain migrates.
    Moves,
    /// The grain restarts, or its data is being restored.
    Restarts,
    /// The grain was purged.
    Removed,
    /// The health checks keep failing, so the grain is restarted.
    Unhealthy,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Unwanted => "it should not run",
            Self::NotOwner => "it has another owner",
            Self::OldEpoch => "it belongs to an older epoch",
            Self::NoHead => "its dataset is missing",
            Self::NoVolume => "a volume is not available",
            Self::LeaseEnds => "the lease is about to expire",
            Self::Moves => "it moves to another node",
            Self::Restarts => "it restarts",
            Self::Removed => "it was removed",
            Self::Unhealthy => "it is unhealthy",
        })
    }
}

/// A lock for actions: two actions with the same lock never run at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ActionLock {
    /// Changes of the role, the options or the content of a dataset.
    Dataset(GrainId),
    /// Snapshots and their maintenance.
    Snapshots(GrainId),
    /// Only records failures, see [`HostAction::failure_lock`].
    Pruning(GrainId),
    /// Metadata and limits of a dataset. If they cannot be set, this does not delay snapshots.
    Metadata(GrainId),
    /// Start and stop.
    Run(GrainId),
    /// Limits of a running container. If they cannot be set, this does not delay a stop.
    Limits(GrainId),
    /// Restart of a service in a container. It can take minutes, and must not delay the stop of the grain.
    Service(GrainId),
    /// Work on the images and volumes of an application, which does not delay its stop.
    Images(GrainId),
    /// Work on the copy on another node.
    Copy(GrainId, NodeId),
    /// Reports to the cluster.
    Report(GrainId),
    /// Deadlines of running grains.
    Lease,
    /// A template, and the reports about it.
    Template(TemplateId),
}
