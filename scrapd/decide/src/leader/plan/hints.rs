//! Remedies for the operator, as commands for `scrapctl`.

use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::spec::FailoverMode;
use scrap_schema::unit::Span;

use super::blocked::{Blocked, BlockedReason, Subject};
use crate::placement::platform_hint;
use crate::state::cluster::{Cluster, Grain};
use crate::state::rules::{
    failover_of, missing_label_hint, no_place_hint, offer_hint, uncopied_data_hint,
};

/// Margins for a loss that grows until the operator has typed the command: for losses below one hour, and for longer
/// ones.
const FIVE_MINUTES: Span = Span::from_secs(5 * 60);
const HOUR: Span = Span::from_secs(60 * 60);

/// Returns how to report that a node has mains power, if its UPS has not done so.
fn report_mains(node: &str) -> String {
    format!("if mains power is back: scrapctl node power online {node}")
}

/// Returns what to do about a node that has not come back from a power failure.
fn bring_back(cluster: &Cluster, name: &str) -> String {
    match cluster.members().any(|node| node.name.as_str() == name && node.liveness.is_online()) {
        true => report_mains(name),
        false => format!("to switch node {name} on: scrapctl node wake {name}"),
    }
}

/// Names the nodes whose return keeps every acknowledged write of a grain.
fn lose_nothing(cluster: &Cluster, grain: &Grain) -> String {
    let copy = grain.sync.copy.filter(|copy| !cluster.is_online(*copy));
    let nodes: Vec<_> =
        grain.owner.into_iter().chain(copy).map(|it| cluster.node_name(it)).collect();
    format!("to lose nothing, bring back node {}", nodes.join(" or "))
}

fn return_hint(node: &str) -> String {
    format!("bring node {node} back with its data")
}

/// Returns where to look for the data of a grain. Its owner can be online, but unable to use them.
fn no_copy_hint(cluster: &Cluster, blocked: &Blocked, owner: &str) -> String {
    let has_online_owner = |it: &&Grain| it.owner.is_some_and(|node| cluster.is_online(node));
    let Some(grain) = blocked.grain(cluster).filter(has_online_owner) else {
        return return_hint(owner);
    };
    let check = format!("check the storage of node {owner}: scrapctl node info {owner}");
    let offline = grain.standbys.iter().filter(|it| !cluster.is_online(**it));
    let offline: Vec<_> = offline.map(|it| cluster.node_name(*it)).collect();
    match offline.is_empty() {
        true => check,
        false => format!("bring back node {} with its copy, or {check}", offline.join(" or ")),
    }
}

/// Returns how to find a node for a grain that no node can take.
pub(crate) fn place_hint(cluster: &Cluster, grain: &Grain) -> String {
    platform_hint(cluster, grain).unwrap_or_else(|| no_place_hint(cluster, grain))
}

fn manual_failover_hint(grain: &str) -> String {
    format!("scrapctl failover {grain}; with --dry-run, it only shows the loss")
}

fn rolled_back_hint(grain: &str) -> String {
    format!(
        "see the log: scrapctl logs {grain}; or stop it, then it moves without a start: scrapctl stop {grain}"
    )
}

/// Returns the remedy for another member of a group. A volume holds back only the grains that mount it.
fn member_hint(cluster: &Cluster, id: GrainId, reason: &BlockedReason) -> Option<String> {
    let hint = Blocked { subject: Subject::Grain(id), reason: reason.clone() }.hint(cluster)?;
    if !matches!(reason, BlockedReason::NoCopy { .. } | BlockedReason::NoPlace { .. }) {
        return Some(hint);
    }
    let member = cluster.grains.get(&id)?;
    let users = cluster.users_of(member).chain([member]).filter(|it| it.is_wanted());
    let users: Vec<&str> = users.map(|it| it.name.as_str()).collect();
    Some(format!("{hint}; to let the others go without it: scrapctl stop {}", users.join(" ")))
}

impl Blocked {
    /// Returns the options of the failover that an operator has requested for this grain.
    fn failover_options(&self, cluster: &Cluster) -> FailoverOptions {
        let Subject::Grain(grain) = self.subject else { return FailoverOptions::default() };
        let work = cluster.grains.get(&grain).and_then(|grain| failover_of(cluster, grain));
        work.map(FailoverOptions::with).unwrap_or_default()
    }

    /// Returns how a command names the subject.
    fn command_argument(&self, cluster: &Cluster) -> String {
        match self.subject {
            Subject::Grain(grain) => cluster.grain_name(grain),
            Subject::Node(node) => cluster.node_name(node),
            Subject::Operation(operation) => {
                let grain = cluster.grain_of_operation(operation).map(|grain| &grain.name);
                let target = cluster.operations.get(&operation).map(|operation| &operation.target);
                grain.or(target).map_or_else(|| operation.to_string(), ToString::to_string)
            }
            Subject::Cluster => String::new(),
        }
    }

    /// Returns the grain that waits, or on which the operation works.
    fn grain<'a>(&self, cluster: &'a Cluster) -> Option<&'a Grain> {
        match self.subject {
            Subject::Grain(grain) => cluster.grains.get(&grain),
            Subject::Operation(operation) => cluster.grain_of_operation(operation),
            Subject::Cluster | Subject::Node(_) => None,
        }
    }

    /// Returns the command with which an operator confirms that a grain without a lease does not run on its owner.
    fn confirmation(&self, cluster: &Cluster, owner: &str) -> String {
        let node = cluster.nodes.values().find(|node| node.name.as_str() == owner);
        if node.is_some_and(|node| cluster.is_stale_generation(node)) {
            return format!(
                "{owner} was excluded by a recovery of the cluster; if its machine is off or has joined again: scrapctl node confirm-off {owner}"
            );
        }
        let options = FailoverOptions { owner_is_off: true, ..self.failover_options(cluster) };
        let command = options.command(cluster, &self.command_argument(cluster));
        // After the confirmation for its node, such a grain still waits for the request.
        let needs_request = self.grain(cluster).is_some_and(|grain| {
            cluster.policy_of(grain).failover.mode == FailoverMode::Manual
                && failover_of(cluster, grain).is_none()
        });
        if needs_request {
            return format!("make sure that node {owner} is off, then: {command}");
        }
        format!(
            "make sure that node {owner} is off, then: scrapctl node confirm-off {owner}; for this grain alone: {command}"
        )
    }

    /// Returns how to start a grain elsewhere before the wait for its owner is over.
    fn early_start(&self, cluster: &Cluster, owner: &str) -> String {
        let obstacle =
            |grain| platform_hint(cluster, grain).or_else(|| missing_label_hint(cluster, grain));
        match self.grain(cluster).and_then(obstacle) {
            Some(hint) => format!("it cannot start elsewhere, because {hint}"),
            None => format!(
                "to start it elsewhere now, make sure that node {owner} is off, then: scrapctl node confirm-off {owner}"
            ),
        }
    }

    /// Returns the command that accepts a loss. If acknowledged writes are at risk, the way to keep them comes first.
    fn loss_hint(&self, cluster: &Cluster, loss: Span, is_at_risk: bool) -> String {
        let name = self.command_argument(cluster);
        let command = self.failover_options(cluster).accepting(loss).command(cluster, &name);
        match self.grain(cluster).filter(|_| is_at_risk) {
            Some(grain) => {
                format!("{}; to accept the loss: {command}", lose_nothing(cluster, grain))
            }
            None => command,
        }
    }

    /// Returns a remedy for the operator, if there is one.
    #[must_use]
    pub fn hint(&self, cluster: &Cluster) -> Option<String> {
        let name = self.command_argument(cluster);
        let named = |name: &str| cluster.grains.values().find(|it| it.name.as_str() == name);
        let confirm = |owner| Some(self.confirmation(cluster, owner));
        match &self.reason {
            BlockedReason::NoPlace { .. } => Some(place_hint(cluster, self.grain(cluster)?)),
            BlockedReason::NoPlaceFor { grain, .. } => Some(place_hint(cluster, named(grain)?)),
            BlockedReason::NeedsOperatorConfirmation { owner } => confirm(owner),
            BlockedReason::ManualPolicy { .. } => Some(manual_failover_hint(&name)),
            BlockedReason::StoppedThere { .. }
            | BlockedReason::Disarmed { .. }
            | BlockedReason::TooManyNodesSilent { .. } => {
                Some(format!("scrapctl failover {name} --dry-run").replace("  ", " GRAIN "))
            }
            BlockedReason::OwnerAwaited { owner, .. }
            | BlockedReason::FailoverDelay { owner, .. } => Some(self.early_start(cluster, owner)),
            BlockedReason::LossTooLarge { loss, is_at_risk, .. } => {
                Some(self.loss_hint(cluster, *loss, *is_at_risk))
            }
            BlockedReason::NoTemplate { template, .. } => {
                Some(format!("bring back a node that has it: scrapctl template info {template}"))
            }
            BlockedReason::CopyStopped { node, .. } => {
                Some(format!("free space there or repair the storage: scrapctl node info {node}"))
            }
            BlockedReason::Unhealthy { .. } => Some(format!("see the log: scrapctl logs {name}")),
            BlockedReason::CannotCutPower { .. } => {
                Some(format!("test the power switch: scrapctl node fence-test {name}"))
            }
            BlockedReason::NoCopy { owner } => Some(no_copy_hint(cluster, self, owner)),
            BlockedReason::OrphanNodeOffline { node } => Some(return_hint(node)),
            BlockedReason::MigrationRolledBack { grain } => Some(rolled_back_hint(grain)),
            BlockedReason::Stranded { grain, .. } => {
                Some(format!("scrapctl failover {grain} --dry-run"))
            }
            BlockedReason::DataGone { grain, .. } => {
                Some(format!("start it from a copy: scrapctl start {grain}"))
            }
            BlockedReason::LeavesData { grain, .. } => Some(uncopied_data_hint(&format!(
                "scrapctl migrate {grain} --leave-child-datasets"
            ))),
            BlockedReason::Lacks { .. } => offer_hint(cluster, self.grain(cluster)?),
            BlockedReason::Member { id, reason, .. } => member_hint(cluster, *id, reason),
            BlockedReason::PowerFailure => Some(report_mains("NODE")),
            BlockedReason::OwnerWithoutPower { owner, .. } => Some(bring_back(cluster, owner)),
            BlockedReason::Countdown { .. }
            | BlockedReason::StartOrder
            | BlockedReason::CutsPower { .. }
            | BlockedReason::OwnerSilent { .. }
            | BlockedReason::PromotionLimit { .. }
            | BlockedReason::CopyReportsPending
            | BlockedReason::CopyUnsettled { .. }
            | BlockedReason::EpochRejected { .. }
            | BlockedReason::Removing { .. }
            | BlockedReason::PreCopy { .. }
            | BlockedReason::PreparingCopy { .. }
            | BlockedReason::Stopping { .. }
            | BlockedReason::SendingFinalIncrement { .. }
            | BlockedReason::Starting { .. }
            | BlockedReason::Working { .. }
            | BlockedReason::Unpacking { .. }
            | BlockedReason::LoadingBackup { .. }
            | BlockedReason::GrainBusy { .. }
            | BlockedReason::Fetching { .. }
            | BlockedReason::CopyFetches { .. }
            | BlockedReason::Moving { .. }
            | BlockedReason::TooFewCopies { .. } => None,
        }
    }
}

/// The options of a failover that an operator has requested or could request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FailoverOptions {
    pub(crate) to: Option<NodeId>,
    pub(crate) accept_loss: Option<Span>,
    pub(crate) owner_is_off: bool,
}

impl FailoverOptions {
    /// Returns the options of this work, or none if it is not a failover.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only a failover has these options")]
    pub(crate) fn with(work: &Work) -> Self {
        match work {
            Work::Failover { to, accept_loss, owner_is_off, .. } => {
                Self { to: *to, accept_loss: *accept_loss, owner_is_off: *owner_is_off }
            }
            _ => Self::default(),
        }
    }

    /// Returns the same options with a limit that is higher than `loss`, because the loss can grow until the operator
    /// has read and typed the command.
    pub(crate) fn accepting(self, loss: Span) -> Self {
        let step = if loss.ms() < HOUR.ms() { FIVE_MINUTES.ms() } else { HOUR.ms() };
        let enough = loss.ms().saturating_add(step).div_ceil(step).saturating_mul(step);
        Self { accept_loss: Some(Span::from_ms(enough)), ..self }
    }

    /// Returns the `scrapctl` command with these options.
    pub(crate) fn command(self, cluster: &Cluster, grain: &str) -> String {
        let mut command = format!("scrapctl failover {grain}");
        if let Some(to) = self.to {
            command.push_str(&format!(" --to {}", cluster.node_name(to)));
        }
        if self.owner_is_off {
            command.push_str(" --owner-is-off");
        }
        if let Some(loss) = self.accept_loss {
            command.push_str(&format!(" --accept-loss {loss}"));
        }
        command
    }
}
