//! Log commands: every change of the replicated state, as it is stored in the log.
//!
//! **Invariant:** append-only. Every entry that was ever written can be read forever. A renamed variant keeps its
//! stored name.
//!
//! **Never:** contain a decision. `apply` checks whether a command is allowed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::access::{Device, Grant};
use crate::audit::Note;
use crate::availability::OutageReport;
use crate::fence::ConfirmedBy;
use crate::id::{BootId, ClusterId, Epoch, GrainId, Name, NodeId, OperationId, TemplateId};
use crate::kind::ObjectSpec;
use crate::node::{Addresses, ChildDatasets, NodeFacts, PowerSupply};
use crate::operation::{OperationBlocker, Phase, Summary, Work};
use crate::snapshot::{Guid, Snapshot, SnapshotName};
use crate::spec::{Amounts, GrainSpec, Labels, NetworkSpec, NodeSpec, Policy};
use crate::time::Timestamp;
use crate::timing::Timing;
use crate::unit::{Bytes, Span};

mod backup;
mod causes;
mod items;
mod needs;
mod new_node;
mod proposal;
mod sync;
mod text;
mod updates;

pub use backup::{BackupCommand, CatalogChanges, JobResult, NewJob, SeriesRecord};
pub use causes::{AssignCause, Crash, RestartTarget};
pub use items::{ApplyItem, GrainDefinition};
pub use new_node::NewNode;
pub use proposal::{IdempotencyKey, Proposal};
pub use sync::SyncStep;
pub use updates::UpdateStep;

/// A change of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Command {
    // --- cluster and nodes
    /// Creates the cluster. Always the first command: it contains the name, the lease timeouts and the first node.
    FormCluster {
        cluster: ClusterId,
        name: Name,
        timing: Timing,
        node: NewNode,
        /// The lowest user id for grains. `None` in entries of versions up to 0.1.5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first_id: Option<u32>,
    },
    /// Adds a node to the cluster.
    AddNode {
        node: NewNode,
        /// The invitation with which the node joins. This entry uses it up.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<Name>,
    },
    /// Registers the daemon of a node. Ends the suspicion or the fence of the node, and invalidates its earlier
    /// registrations.
    RegisterNode {
        node: NodeId,
        boot: BootId,
        addresses: Addresses,
        facts: NodeFacts,
        /// Hash of the random number by which `scrap-guard` can prove the end of this registration. `None` if the node
        /// has no guard.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seal: Option<String>,
        /// The same start of the daemon was registered before, and registers again because its lease was not renewed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        again: bool,
        /// Log index that the node had applied when it registered. A late registration is rejected by this index.
        /// `None` in entries of older versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Suspects an unresponsive node. From now on the leader rejects its renewals, and the countdown runs.
    SuspectNode {
        node: NodeId,
        boot: BootId,
        #[serde(rename = "last_heard")]
        last_contact: Timestamp,
    },
    /// Commits one tick of the countdown.
    #[serde(rename = "tick-node")]
    AdvanceFenceCountdown { node: NodeId, boot: BootId, tick: u32 },
    /// Fences a node at the end of its countdown: no grain that needs the lease runs there any more.
    FenceNode { node: NodeId, boot: BootId },
    /// Reports the clean shutdown of a node, which has verified that all its grains are stopped.
    LeaveNode { node: NodeId, boot: BootId },
    /// Reports a problem that a node has found on its host, or the end of a problem. Creates an event and changes
    /// nothing else.
    #[serde(rename = "alarm-node")]
    ReportHostAlert {
        node: NodeId,
        boot: BootId,
        what: String,
        /// The report is about the end of a problem.
        #[serde(rename = "well", default, skip_serializing_if = "std::ops::Not::not")]
        harmless: bool,
        /// Set if the report is about a grain.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        crash: Option<Crash>,
    },
    /// Sets whether a node gets new grains and copies.
    SetCordon { node: NodeId, cordoned: bool },
    /// Changes labels and spec of a node.
    UpdateNode { node: NodeId, if_index: Option<u64>, labels: Labels, spec: NodeSpec },
    /// Gives a node another name.
    RenameNode { node: NodeId, from: Name, to: Name },
    /// Ends the drain of a node, so that it can get grains again.
    UndrainNode { node: NodeId },
    /// Removes a node from the cluster. Its id is never reused.
    RemoveNode {
        node: NodeId,
        if_index: Option<u64>,
        /// The operator has agreed that orphans of the node stay on its disks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        leave_orphans: bool,
    },
    /// Confirms that an unresponsive node is off. Nothing runs there, neither with nor without a lease.
    ConfirmNodeOff {
        node: NodeId,
        boot: BootId,
        /// The latest time that the wall clock of the node can have shown when it went off.
        until: Timestamp,
        by: ConfirmedBy,
    },
    /// Withdraws the confirmation that a node is off, because it can have started its grains without registering.
    WithdrawNodeOff { node: NodeId },
    /// Gives a node time to return after all nodes were off, because it has the newest data of the grains that it owns.
    #[serde(rename = "await-node")]
    GrantColdStartGrace {
        node: NodeId,
        boot: BootId,
        /// The latest time at which the node can have renewed its lease, if that is known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        renewed_until: Option<Timestamp>,
    },
    /// Disarms one node, or all if `node` is `None`, for maintenance: grains do not fail over automatically, and no
    /// lease stops them.
    Disarm {
        node: Option<NodeId>,
        /// When the node or cluster is armed again automatically.
        until: Option<Timestamp>,
        by: String,
    },
    /// Arms the node or the cluster again. `by` is `None` if the time of `Disarm` is over.
    Arm { node: Option<NodeId>, by: Option<String> },
    /// Begins a change of the lease timeouts.
    ChangeTiming { timing: Timing },
    /// Completes the change that began at this log index.
    FinishTimingChange { began: u64 },
    /// Reports the power supply of a node.
    ReportPower {
        node: NodeId,
        supply: PowerSupply,
        /// How long the battery lasts.
        runtime: Option<Span>,
        /// The id for the drain of the node, in case the leader begins one.
        drain: OperationId,
    },
    /// Stops a grain because of a power failure. It does not fail over until it is resumed.
    SuspendGrain { grain: GrainId },
    /// Lets a suspended grain run again.
    ResumeGrain { grain: GrainId },
    /// Recovers the cluster from this node as a new generation, because the majority is lost for good.
    RecoverCluster { generation: u64, node: NodeId },
    // --- tokens
    /// Creates a token from the hash of its secret and its permissions.
    CreateToken { name: Name, digest: String, grant: Grant },
    /// Creates the token of a browser, or a passkey.
    AddDevice { name: Name, digest: String, grant: Grant, device: Box<Device> },
    /// Records that a browser has used a token. `credential` is the new state of a passkey.
    RecordTokenUse { name: Name, credential: Option<String> },
    /// Revokes a token, and the passkeys and sessions that descend from it.
    RevokeToken { name: Name },
    /// Revokes the token of a browser, and keeps its passkeys.
    SignOut { name: Name },
    /// Records that a client has used an invitation with a wrong secret.
    #[serde(rename = "blame-token")]
    RecordFailedInvitation { name: Name },
    /// Creates or replaces a secret. `sealed` is the encrypted value, and `key` identifies the key that decrypts it.
    PutSecret { name: Name, sealed: String, key: String },
    /// Removes a secret that no grain uses.
    DeleteSecret { name: Name },
    /// Adds reports of a node to the audit log: rejected requests, and sessions inside grains.
    #[serde(rename = "note")]
    AppendAuditEntries { node: NodeId, notes: Vec<Note> },
    // --- policies
    /// Creates or changes a policy.
    PutPolicy { name: Name, if_index: Option<u64>, policy: Policy },
    /// Removes a policy that no grain uses.
    DeletePolicy { name: Name, if_index: Option<u64> },
    // --- requests of operators about grains
    /// Creates a grain.
    CreateGrain {
        grain: GrainId,
        operation: OperationId,
        #[serde(rename = "text")]
        definition: GrainDefinition,
    },
    /// Changes labels, annotations and spec of a grain.
    UpdateGrain {
        grain: GrainId,
        if_index: Option<u64>,
        labels: Labels,
        annotations: Labels,
        spec: GrainSpec,
    },
    /// Gives a grain another name.
    RenameGrain { grain: GrainId, from: Name, to: Name },
    /// Moves a grain to the trash: stops it, and keeps its data until `keep_until`.
    TrashGrain { grain: GrainId, if_index: Option<u64>, keep_until: Timestamp },
    /// Restores a grain from the trash.
    UndeleteGrain { grain: GrainId },
    /// Removes a grain in the trash, with all its data.
    PurgeGrain { grain: GrainId, if_index: Option<u64> },
    /// Removes a snapshot that a user has requested, or the state before a restore.
    RemoveSnapshot { grain: GrainId, snapshot: Guid },
    /// Begins maintenance of a grain, or ends it if `until` is `None`. Meanwhile, failed health checks restart nothing.
    SetMaintenance {
        grain: GrainId,
        /// When the maintenance ends automatically.
        until: Option<Timestamp>,
        /// The user who begins or ends it. `None` if its time is over.
        by: Option<String>,
    },
    /// Applies a set of objects: all of them or none.
    Apply {
        items: Vec<ApplyItem>,
        prune: Option<Labels>,
        keep_until: Timestamp,
        /// Rejects the whole set if one of its objects was changed after this log index.
        unchanged_after: Option<u64>,
    },
    // --- operations
    /// Starts an operation.
    StartOperation {
        operation: OperationId,
        work: Work,
        #[serde(rename = "text")]
        definition: Option<GrainDefinition>,
    },
    /// Requests that an operation is cancelled and undone.
    CancelOperation { operation: OperationId },
    /// Starts the next phase of an operation.
    EnterPhase { operation: OperationId, phase: Phase },
    /// Ends an operation. It has succeeded if neither `failed` nor `cancelled` is set.
    FinishOperation { operation: OperationId, failed: bool, cancelled: bool, summary: Summary },
    /// Reports what a stalled operation needs from an operator. The operation continues.
    #[serde(rename = "operation-needs")]
    OperationStalled { operation: OperationId, phase: Phase, need: OperationBlocker },
    // --- decisions of the leader about grains; each contains the epoch for which it was made
    /// Assigns a grain to an owner and starts the next epoch.
    AssignGrain {
        grain: GrainId,
        epoch: Epoch,
        to: NodeId,
        base: Option<Snapshot>,
        cause: AssignCause,
    },
    /// Excludes a grain from automatic failover. Only after this entry its owner can run it without a deadline.
    #[serde(rename = "unarm-grain")]
    DisableGrainLease { grain: GrainId, epoch: Epoch },
    /// Sets the nodes that keep copies of a grain.
    SetStandbys { grain: GrainId, epoch: Epoch, standbys: BTreeSet<NodeId> },
    /// Records the last known snapshot of a copy that is offline or behind, so that no node prunes this snapshot.
    /// `None` removes the record: the copy has caught up, or does not exist any more. `None` with `silent` means that
    /// the node of the copy is unresponsive and its snapshot is unknown.
    #[serde(rename = "remember-copy")]
    PinCopyBase {
        grain: GrainId,
        epoch: Epoch,
        node: NodeId,
        snapshot: Option<Guid>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        silent: bool,
    },
    /// Starts a planned move. The data is copied while the grain runs.
    BeginMigration { grain: GrainId, epoch: Epoch, operation: OperationId, to: NodeId },
    /// Orders the owner to stop the grain and to take a snapshot of its last state.
    QuiesceGrain { grain: GrainId, epoch: Epoch, operation: OperationId },
    /// Cancels a move before the assignment. The grain stays on its node.
    AbortMigration { grain: GrainId, epoch: Epoch, operation: OperationId, why: String },
    /// Moves a grain back to its previous node, because it does not answer on the new one. No data is lost. `why`: the
    /// reason that the new node has reported.
    #[serde(rename = "turn-back")]
    RollBackMigration {
        grain: GrainId,
        epoch: Epoch,
        operation: OperationId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// Ends a move. The grain answers on its new node.
    EndMigration { grain: GrainId, epoch: Epoch, operation: OperationId },
    // --- reports of nodes about their own actions
    /// Reports that the first dataset of a grain exists.
    #[serde(rename = "grain-born")]
    DatasetCreated { grain: GrainId, epoch: Epoch },
    /// Reports that the owner runs the grain under the lease. From now on the grain can fail over when its node is
    /// fenced.
    #[serde(rename = "grain-armed")]
    GrainLeaseEnabled {
        grain: GrainId,
        epoch: Epoch,
        /// Log index that the node had applied when it read this state. The report is rejected if the grain has changed
        /// since. `None` in entries of older versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports that a grain answers.
    GrainStarted {
        grain: GrainId,
        epoch: Epoch,
        at: Timestamp,
        /// As in `GrainLeaseEnabled`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports that a grain is verified to be stopped.
    GrainStopped {
        grain: GrainId,
        epoch: Epoch,
        at: Timestamp,
        /// As in `GrainLeaseEnabled`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports that a grain is verified to be stopped for a change of owner, with the snapshot of its last state.
    GrainReleased {
        grain: GrainId,
        epoch: Epoch,
        operation: OperationId,
        last: Snapshot,
        stopping: Timestamp,
        /// Log index of the `QuiesceGrain` entry that this report answers. If a move is cancelled and started again, it
        /// needs a new report.
        #[serde(default)]
        quiesced: u64,
    },
    /// Reports a snapshot that an operator requested.
    SnapshotTaken { grain: GrainId, epoch: Epoch, operation: OperationId, snapshot: Snapshot },
    /// Reports that the data of a grain equals the requested snapshot.
    GrainRestored {
        grain: GrainId,
        epoch: Epoch,
        operation: OperationId,
        before: Snapshot,
        /// For an application: the requested snapshot, which determines its version.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restored: Option<SnapshotName>,
    },
    /// Reports that a node has preserved diverged data as an orphan.
    #[serde(rename = "orphan-kept")]
    OrphanCreated {
        grain: GrainId,
        orphan_epoch: Epoch,
        node: NodeId,
        base: Option<Guid>,
        head: Snapshot,
        newer: Bytes,
        used: Bytes,
        /// If `head` was taken to preserve the orphan: number of its newest other snapshot in the epoch of `head`.
        /// Those with higher numbers belong to other data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        shared_until: Option<u64>,
        /// As in `GrainLeaseEnabled`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports that a node cannot continue an operation. The leader then fails the operation.
    OperationStuck { grain: GrainId, operation: OperationId, node: NodeId, why: String },
    /// Reports that a grain has become unhealthy, with the reason, or healthy again (`None`).
    GrainHealth {
        grain: GrainId,
        epoch: Epoch,
        #[serde(rename = "ailment")]
        health_error: Option<String>,
        /// What the owner restarts because of this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restart: Option<RestartTarget>,
        /// As in `GrainLeaseEnabled`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports that the owner cannot begin its epoch, because it does not have the state from which the epoch starts.
    /// `verified` confirms an earlier report: the owner has applied that report, runs nothing of the grain, and will
    /// never begin the epoch.
    #[serde(rename = "grain-declined")]
    EpochRejected {
        grain: GrainId,
        epoch: Epoch,
        #[serde(rename = "sure", default, skip_serializing_if = "std::ops::Not::not")]
        verified: bool,
    },
    /// Reports that a node does not have an orphan any more. An operator has discarded it, or it is the present state
    /// of its grain again.
    #[serde(rename = "orphan-gone")]
    OrphanRemoved {
        grain: GrainId,
        orphan_epoch: Epoch,
        node: NodeId,
        head_again: bool,
        /// As in `GrainLeaseEnabled`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<u64>,
    },
    /// Reports the datasets that administrators have created on a node below that of a grain. `None`: there are none
    /// any more.
    ChildDatasetsFound {
        grain: GrainId,
        node: NodeId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        datasets: Option<ChildDatasets>,
    },
    /// Creates volumes for the children of a dataset that is about to be adopted.
    AdoptChildren { grain: GrainId, children: Vec<crate::spec::FoundChild> },
    /// Reports the devices and directories that a node offers now.
    OfferChanged { node: NodeId, offer: crate::node::NodeOffer },
    /// Changes the synchronous copy of a grain. `after` is the log index of the change before it. The command is
    /// rejected if there was another one.
    AdvanceSync { grain: GrainId, epoch: Epoch, after: u64, step: SyncStep },
    /// Reports outages of grains that a node runs or has run.
    RecordOutages { node: NodeId, outages: Vec<OutageReport> },
    // --- applications
    /// Advances the update of an application.
    AdvanceUpdate { grain: GrainId, epoch: Epoch, step: UpdateStep },
    /// Reports whether the volumes of an application contain data of PostgreSQL. `seen` is as in `GrainLeaseEnabled`.
    VolumesChecked { grain: GrainId, epoch: Epoch, has_postgres: bool, seen: u64 },
    /// Sets the reservations and the disk limit for the resources that are `auto`.
    ResizeGrain { grain: GrainId, epoch: Epoch, reserved: Amounts, disk_limit: Bytes },
    // --- networks
    /// Creates or changes a network.
    PutNetwork { name: Name, if_index: Option<u64>, network: NetworkSpec },
    /// Removes a network that no grain uses.
    DeleteNetwork { name: Name, if_index: Option<u64> },
    // --- objects of the kinds that have no commands of their own
    /// Creates or changes an object.
    PutObject { name: Name, if_index: Option<u64>, object: ObjectSpec },
    /// Removes an object. `kind` is the name of its kind in manifests.
    DeleteObject { kind: String, name: Name, if_index: Option<u64> },
    /// Replaces what the leader records about an object, unless this has changed since the log index `after`.
    SetObjectStatus { kind: String, name: Name, after: u64, status: crate::kind::ObjectStatus },
    // --- templates
    /// Adds a template that a node has imported and sealed.
    AddTemplate {
        template: TemplateId,
        name: Name,
        guid: Guid,
        size: Bytes,
        /// CPU architecture, as `uname -m` prints it.
        arch: String,
        /// Operating system: `linux`, `freebsd`.
        os: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        description: Option<String>,
        node: NodeId,
    },
    /// Reports that a node has a copy of a template.
    #[serde(rename = "template-held")]
    TemplateReplicaAdded { template: TemplateId, node: NodeId },
    /// Reports that a node does not have a template any more.
    #[serde(rename = "template-lost")]
    TemplateReplicaRemoved { template: TemplateId, node: NodeId },
    /// Removes a template that no grain was created from, with its data on every node.
    RemoveTemplate { template: TemplateId, if_index: Option<u64> },
    // --- backups
    /// Changes a backup target, its catalog, or the work on it.
    Backup(Box<BackupCommand>),
    // --- reports of `scrap-guard`
    /// Confirms that nothing that needs the lease runs on an unresponsive node, and that nothing will start there under
    /// this registration.
    #[serde(rename = "attest-node")]
    ConfirmNodeStopped { node: NodeId, boot: BootId },
}

impl From<BackupCommand> for Command {
    fn from(command: BackupCommand) -> Self {
        Self::Backup(Box::new(command))
    }
}
