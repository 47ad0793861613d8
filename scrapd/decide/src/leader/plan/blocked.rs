//! Decisions that the leader cannot make yet, with the reason for each.

use scrap_schema::id::{GrainId, NodeId, OperationId};
use scrap_schema::unit::{Bytes, Span};
use thiserror::Error;

use super::texts;
use crate::state::cluster::{Cluster, Grain};

/// An object for which the leader cannot make a decision yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The blocked object.
    pub subject: Subject,
    /// The reason.
    pub reason: BlockedReason,
}

impl Blocked {
    /// Returns the object as text, such as `grain web` or `node ada`.
    #[must_use]
    pub fn subject_in_words(&self, cluster: &Cluster) -> String {
        match self.subject {
            Subject::Cluster => "the cluster".to_owned(),
            Subject::Node(node) => format!("node {}", cluster.node_name(node)),
            Subject::Grain(grain) => {
                cluster.with_nouns(&format!("grain {}", cluster.grain_name(grain)))
            }
            Subject::Operation(id) => match cluster.operations.get(&id) {
                Some(it) => format!("operation {id} ({} {})", it.work.word(), it.target),
                None => format!("operation {id}"),
            },
        }
    }
}

/// The object that a blocked decision concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    /// A node.
    Node(NodeId),
    /// A grain.
    Grain(GrainId),
    /// An operation.
    Operation(OperationId),
}

/// The reason for which a decision is blocked. `Display` formats it as the end of a sentence. Names are already
/// resolved.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BlockedReason {
    /// More than half of the data nodes are unresponsive.
    #[error(
        "{} of {} data nodes are unresponsive: automatic failover is suspended while more than half are",
        silent.0,
        silent.1
    )]
    TooManyNodesSilent { silent: (usize, usize) },
    /// The fencing countdown of an unresponsive node runs.
    #[error("unresponsive; it will be fenced in {}", texts::countdown(*left, *tick))]
    Countdown { left: u32, tick: Span },
    /// A program is cutting the power of an unresponsive node.
    #[error("{program} is cutting its power")]
    CutsPower { program: String },
    /// A program could not cut the power of an unresponsive node.
    #[error("{program} could not cut its power and will be tried again: {why}")]
    CannotCutPower { program: String, why: String },
    /// No node can take the grain.
    #[error("{}", texts::no_place("it", refusals))]
    NoPlace { refusals: String },
    /// No node can take one of the grains that have to move.
    #[error("{}", texts::no_place(&format!("grain {grain}"), refusals))]
    NoPlaceFor { grain: String, refusals: String },
    /// The owner is unresponsive, and its lease may still be valid.
    #[error("its owner, node {owner}, is not online")]
    OwnerSilent { owner: String },
    /// The grain runs without a lease. Only a confirmation proves that it does not run on the unresponsive owner any
    /// more.
    #[error(
        "it runs without a lease, so an operator must confirm that it does not run on {owner} any more"
    )]
    NeedsOperatorConfirmation { owner: String },
    /// The policy leaves the failover to an operator.
    #[error("node {owner} cannot run it, and its policy requires a manual failover")]
    ManualPolicy { owner: String },
    /// The grain is stopped, and its new owner went offline before it had taken over.
    #[error(
        "it is stopped, and its new owner, node {owner}, is not online: it waits for that node or for a failover by an operator"
    )]
    StoppedThere { owner: String },
    /// The policy gives the owner more time to come back.
    #[error("its policy gives its node {} more to come back", left.rounded_up())]
    FailoverDelay { owner: String, left: Span },
    /// All nodes were without power, and the owner is not back yet.
    #[error(
        "all nodes were off, and node {owner}, which has the newest data, has {} more to come back",
        left.rounded_up()
    )]
    OwnerAwaited { owner: String, left: Span },
    /// Automatic failover is switched off for maintenance.
    #[error("node {owner} cannot run it, and automatic failover is switched off")]
    Disarmed { owner: String },
    /// The maximum number of grains is already being started on the target.
    #[error("it waits until other grains have started on {node}")]
    PromotionLimit { node: String },
    /// No reachable node has a copy.
    #[error("no online node has a usable copy of it; its owner is {owner}")]
    NoCopy { owner: String },
    /// Not every reachable copy has been reported to this leader yet.
    #[error("the leader waits for reports about all copies")]
    CopyReportsPending,
    /// The owner lacks the snapshot from which it should continue, and verifies that nothing of the grain runs there.
    #[error(
        "{owner} does not have the data to continue from; the leader chooses another copy when {owner} has confirmed that the grain is stopped"
    )]
    EpochRejected { owner: String },
    /// The node that has the orphan is offline.
    #[error("node {node}, which has the orphan, is not online")]
    OrphanNodeOffline { node: String },
    /// The node is removing the orphan.
    #[error("{node} {}", texts::removing(problem.as_deref()))]
    Removing { node: String, problem: Option<String> },
    /// A former owner, or a node that has to create an orphan first, has newer data and has not converted it to a copy
    /// yet.
    #[error("{node} has newer data and is still converting it to a copy")]
    CopyUnsettled { node: String },
    /// The freshest copy would lose more than the policy permits. With `is_at_risk`, it may lack acknowledged writes of
    /// a grain with synchronous replication.
    #[error("{}", texts::loss_too_large(*loss, *limit, node, *is_at_risk))]
    LossTooLarge { loss: Span, limit: Span, node: String, is_at_risk: bool },
    /// The data is copied while the grain runs.
    #[error("copying its data to {to}: {} left, about {}", pending.rounded(), predicted.rounded())]
    PreCopy { to: String, pending: Bytes, predicted: Span },
    /// The target has the data, and creates the files from which the grain will start.
    #[error("{to} is creating the files of its copy")]
    PreparingCopy { to: String },
    /// The owner is stopping the grain.
    #[error("{owner} is stopping it")]
    Stopping { owner: String },
    /// The last snapshot is being transferred.
    #[error("sending its last {} to {to}", pending.rounded())]
    SendingFinalIncrement { to: String, pending: Bytes },
    /// The owner is starting the grain, and it does not answer yet.
    #[error("{owner} {}", texts::starting(problem.as_deref()))]
    Starting { owner: String, problem: Option<String> },
    /// The owner is working on the data.
    #[error("{owner} is working on its data")]
    Working { owner: String },
    /// A node gets and unpacks the images of an update.
    #[error("{node} is unpacking the new images")]
    Unpacking { node: String },
    /// The owner is reading a backup of this size.
    #[error(
        "{owner} is reading its backup from target {target}: {}",
        texts::progress(*done, *size)
    )]
    LoadingBackup { owner: String, target: String, done: Bytes, size: Option<Bytes> },
    /// Another operation works on a grain that has to move.
    #[error("another operation works on grain {grain}")]
    GrainBusy { grain: String },
    /// A stopped grain has to move, and its owner does not have the data any more.
    #[error("the data of grain {grain} is missing on node {owner}")]
    DataGone { grain: String, owner: String },
    /// A grain has to move, and its owner has data of it that is not copied.
    #[error("grain {grain} has data that is not copied: {data}")]
    LeavesData { grain: String, data: String },
    /// The grain did not answer on its target and was moved back.
    #[error("grain {grain} did not start on its new node and was moved back")]
    MigrationRolledBack { grain: String },
    /// A node that is being drained is unresponsive, so its grains cannot be migrated.
    #[error("node {node} is not online: grain {grain} can leave it only by failover")]
    Stranded { grain: String, node: String },
    /// Some grains have not moved yet.
    #[error("{left} {} left to move", if *left == 1 { "grain is" } else { "grains are" })]
    Moving { left: usize },
    /// The owner is fetching the template of the grain.
    #[error("{owner} is fetching template {template} from {from}")]
    Fetching { owner: String, template: String, from: String },
    /// No reachable node has the template of the grain.
    #[error("{owner} needs template {template}, and no online node has it")]
    NoTemplate { owner: String, template: String },
    /// A copy waits until its node has the template of the grain.
    #[error("its copy on {node} waits for template {template}")]
    CopyFetches { node: String, template: String },
    /// The storage of the copy's node accepts no data.
    #[error("its copy on {node} is not updated: {why}")]
    CopyStopped { node: String, why: String },
    /// The grain is suspended until mains power is back.
    #[error("it is suspended because of a power failure")]
    PowerFailure,
    /// Mains power is back, but not for the owner of a suspended grain.
    #[error(
        "its owner, node {owner}, has {} more to come back from the power failure",
        left.rounded_up()
    )]
    OwnerWithoutPower { owner: String, left: Span },
    /// A suspended grain starts after those with a higher `stop.order`.
    #[error("grains with a higher `stop.order` start first")]
    StartOrder,
    /// The health checks fail.
    #[error("it is unhealthy on {owner}: {why}")]
    Unhealthy { owner: String, why: String },
    /// There are fewer copies than the policy requires.
    #[error("{have} of {want} copies: {}", texts::why_too_few(refusals))]
    TooFewCopies { have: usize, want: usize, refusals: String },
    /// The owner cannot start the grain before it has a volume, a device or a directory.
    #[error("it cannot start yet, because {what}")]
    Lacks { what: String },
    /// Another member of the group is blocked.
    #[error("it waits with {title}: {reason}")]
    Member { id: GrainId, title: String, reason: Box<BlockedReason> },
}

impl BlockedReason {
    /// Returns this reason of `member` as one of `grain`, which waits with it.
    pub(crate) fn of_member(self, member: &Grain, grain: &Grain) -> Self {
        match member.id == grain.id {
            true => self,
            false => Self::Member { id: member.id, title: member.title(), reason: Box::new(self) },
        }
    }

    /// Returns the reason itself, also if it is that of another member.
    #[must_use]
    pub fn cause(&self) -> &Self {
        if let Self::Member { reason, .. } = self { reason } else { self }
    }

    /// Returns an identifier of the reason that does not change with its numbers. It is stored with a stalled
    /// operation and sent to clients, so it never changes.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::TooManyNodesSilent { .. } => "brake",
            Self::Countdown { .. } => "countdown",
            Self::CutsPower { .. } => "cuts-power",
            Self::CannotCutPower { .. } => "cannot-cut-power",
            Self::NoPlace { .. } | Self::NoPlaceFor { .. } => "no-place",
            Self::OwnerSilent { .. } => "owner-silent",
            Self::NeedsOperatorConfirmation { .. } => "needs-word",
            Self::ManualPolicy { .. } => "manual-policy",
            Self::StoppedThere { .. } => "stopped-there",
            Self::FailoverDelay { .. } => "grace-of-policy",
            Self::OwnerAwaited { .. } => "owner-awaited",
            Self::PromotionLimit { .. } => "takes-turn",
            Self::Disarmed { .. } => "disarmed",
            Self::NoCopy { .. } => "no-copy",
            Self::CopyReportsPending => "copies-unheard",
            Self::CopyUnsettled { .. } => "copy-unsettled",
            Self::EpochRejected { .. } => "declined",
            Self::OrphanNodeOffline { .. } => "orphan-away",
            Self::Removing { .. } => "removing",
            Self::LossTooLarge { .. } => "loss-too-large",
            Self::PreCopy { .. } => "warming",
            Self::PreparingCopy { .. } => "preparing-copy",
            Self::Stopping { .. } => "stopping",
            Self::SendingFinalIncrement { .. } => "final",
            Self::Starting { .. } => "starting",
            Self::Working { .. } => "working",
            Self::Unpacking { .. } => "unpacking",
            Self::LoadingBackup { .. } => "loading-backup",
            Self::GrainBusy { .. } => "grain-busy",
            Self::DataGone { .. } => "data-gone",
            Self::LeavesData { .. } => "leaves-data",
            Self::MigrationRolledBack { .. } => "came-back",
            Self::Stranded { .. } => "stranded",
            Self::Moving { .. } => "moving",
            Self::Fetching { .. } => "fetching",
            Self::NoTemplate { .. } => "no-template",
            Self::CopyFetches { .. } => "copy-fetches",
            Self::CopyStopped { .. } => "copy-stopped",
            Self::PowerFailure => "power-failure",
            Self::OwnerWithoutPower { .. } => "owner-without-power",
            Self::StartOrder => "start-order",
            Self::Unhealthy { .. } => "unwell",
            Self::TooFewCopies { .. } => "too-few-copies",
            Self::Lacks { .. } => "lacks",
            Self::Member { reason, .. } => reason.kind(),
        }
    }
}
