//! The texts of the reasons to wait, as the end of a sentence.

use std::fmt;

use scrap_schema::unit::{Bytes, Span};

use super::blocked::BlockedReason;
use crate::state::rules::UNKNOWN_LOSS;

impl fmt::Display for BlockedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooManyNodesSilent { silent: (silent, all) } => write!(
                f,
                "{silent} of {all} data nodes are unresponsive: automatic failover is suspended while more than half are"
            ),
            Self::Countdown { left, tick } => countdown(f, u64::from(*left), *tick),
            Self::NoPlace { refusals } => no_place(f, "it", refusals),
            Self::NoPlaceFor { grain, refusals } => {
                no_place(f, &format!("grain {grain}"), refusals)
            }
            Self::OwnerSilent { owner } => write!(f, "its owner, node {owner}, is not online"),
            Self::NeedsOperatorConfirmation { owner } => write!(
                f,
                "it runs without a lease, so an operator must confirm that it does not run on {owner} any more"
            ),
            Self::NoCopy { owner } => {
                write!(f, "no online node has a usable copy of it; its owner is {owner}")
            }
            Self::LossTooLarge { loss, node, is_at_risk: true, .. } => at_risk(f, *loss, node),
            Self::LossTooLarge { loss, limit, node, .. } => loss_too_large(f, *loss, *limit, node),
            Self::PreCopy { to, pending, predicted } => {
                let (left, time) = (pending.rounded(), predicted.rounded());
                write!(f, "copying its data to {to}: {left} left, about {time}")
            }
            Self::PreparingCopy { to } => write!(f, "{to} is creating the files of its copy"),
            Self::Unpacking { node } => write!(f, "{node} is unpacking the new images"),
            Self::Stopping { owner } => write!(f, "{owner} is stopping it"),
            Self::SendingFinalIncrement { to, pending } => {
                write!(f, "sending its last {} to {to}", pending.rounded())
            }
            Self::Starting { owner, problem } => write_starting(f, owner, problem.as_deref()),
            Self::LoadingBackup { owner, target, done, size } => {
                loading_backup(f, owner, target, *done, *size)
            }
            Self::PowerFailure => f.write_str("it is suspended because of a power failure"),
            Self::OwnerWithoutPower { owner, left } => without_power(f, owner, *left),
            Self::Lacks { what } => write!(f, "it cannot start yet, because {what}"),
            Self::Member { title, reason, .. } => write!(f, "it waits with {title}: {reason}"),
            Self::StartOrder => f.write_str("grains with a higher `stop.order` start first"),
            Self::TooFewCopies { .. }
            | Self::FailoverDelay { .. }
            | Self::ManualPolicy { .. }
            | Self::OwnerAwaited { .. }
            | Self::PromotionLimit { .. }
            | Self::Disarmed { .. }
            | Self::CutsPower { .. }
            | Self::CannotCutPower { .. }
            | Self::Working { .. }
            | Self::GrainBusy { .. }
            | Self::DataGone { .. }
            | Self::LeavesData { .. }
            | Self::Fetching { .. }
            | Self::NoTemplate { .. }
            | Self::CopyFetches { .. }
            | Self::CopyStopped { .. }
            | Self::CopyReportsPending
            | Self::CopyUnsettled { .. }
            | Self::EpochRejected { .. }
            | Self::OrphanNodeOffline { .. }
            | Self::Removing { .. }
            | Self::MigrationRolledBack { .. }
            | Self::Stranded { .. }
            | Self::StoppedThere { .. }
            | Self::Moving { .. }
            | Self::Unhealthy { .. } => self.fmt_rest(f),
        }
    }
}

impl BlockedReason {
    /// Formats the second half of the variants: copies, templates, health and power.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the caller sends only these here")]
    fn fmt_rest(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ManualPolicy { owner } => {
                write!(f, "node {owner} cannot run it, and its policy requires a manual failover")
            }
            Self::OwnerAwaited { owner, left } => write!(
                f,
                "all nodes were off, and node {owner}, which has the newest data, has {} more to come back",
                left.rounded_up()
            ),
            Self::CutsPower { program } => write!(f, "{program} is cutting its power"),
            Self::CannotCutPower { program, why } => fencing_failed(f, program, why),
            Self::Disarmed { owner } => {
                write!(f, "node {owner} cannot run it, and automatic failover is switched off")
            }
            Self::PromotionLimit { node } => {
                write!(f, "it waits until other grains have started on {node}")
            }
            Self::Fetching { owner, template, from } => {
                write!(f, "{owner} is fetching template {template} from {from}")
            }
            Self::NoTemplate { owner, template } => {
                write!(f, "{owner} needs template {template}, and no online node has it")
            }
            Self::CopyFetches { node, template } => {
                write!(f, "its copy on {node} waits for template {template}")
            }
            Self::CopyStopped { node, why } => {
                write!(f, "its copy on {node} is not updated: {why}")
            }
            Self::CopyReportsPending => {
                f.write_str("the leader waits for reports about all copies")
            }
            Self::FailoverDelay { left, .. } => {
                write!(f, "its policy gives its node {} more to come back", left.rounded_up())
            }
            Self::EpochRejected { owner } => write!(
                f,
                "{owner} does not have the data to continue from; the leader chooses another copy when {owner} has confirmed that the grain is stopped"
            ),
            Self::OrphanNodeOffline { node } => {
                write!(f, "node {node}, which has the orphan, is not online")
            }
            Self::Removing { node, problem } => removes(f, node, problem.as_deref()),
            Self::CopyUnsettled { node } => {
                write!(f, "{node} has newer data and is still converting it to a copy")
            }
            Self::Working { owner } => write!(f, "{owner} is working on its data"),
            Self::GrainBusy { grain } => write!(f, "another operation works on grain {grain}"),
            Self::DataGone { grain, owner } => data_gone(f, grain, owner),
            Self::LeavesData { grain, data } => leaves_data(f, grain, data),
            Self::TooFewCopies { have, want, refusals } => {
                too_few_copies(f, *have, *want, refusals)
            }
            Self::Unhealthy { owner, why } => write!(f, "it is unhealthy on {owner}: {why}"),
            Self::MigrationRolledBack { grain } => {
                write!(f, "grain {grain} did not start on its new node and was moved back")
            }
            Self::StoppedThere { owner } => write!(
                f,
                "it is stopped, and its new owner, node {owner}, is not online: it waits for that node or for a failover by an operator"
            ),
            Self::Stranded { grain, node } => {
                write!(f, "node {node} is not online: grain {grain} can leave it only by failover")
            }
            Self::Moving { left: 1 } => f.write_str("1 grain is left to move"),
            Self::Moving { left } => write!(f, "{left} grains are left to move"),
            _ => f.write_str(self.kind()),
        }
    }
}

fn write_starting(f: &mut fmt::Formatter<'_>, owner: &str, problem: Option<&str>) -> fmt::Result {
    match problem {
        Some(problem) => write!(f, "{owner} cannot start it yet: {problem}"),
        None => write!(f, "{owner} is starting it"),
    }
}

fn removes(f: &mut fmt::Formatter<'_>, node: &str, problem: Option<&str>) -> fmt::Result {
    match problem {
        Some(problem) => write!(f, "{node} cannot delete the orphan yet: {problem}"),
        None => write!(f, "{node} is deleting the orphan"),
    }
}

fn data_gone(f: &mut fmt::Formatter<'_>, grain: &str, owner: &str) -> fmt::Result {
    write!(f, "the data of grain {grain} is missing on node {owner}")
}

fn leaves_data(f: &mut fmt::Formatter<'_>, grain: &str, data: &str) -> fmt::Result {
    write!(f, "grain {grain} has data that is not copied: {data}")
}

fn at_risk(f: &mut fmt::Formatter<'_>, loss: Span, node: &str) -> fmt::Result {
    write!(
        f,
        "no synchronous copy can take it over, and the copy on {node} may lack acknowledged writes of {}",
        loss.rounded_up()
    )
}

fn loss_too_large(f: &mut fmt::Formatter<'_>, loss: Span, limit: Span, node: &str) -> fmt::Result {
    write!(f, "the freshest copy, on {node}, ")?;
    if loss >= UNKNOWN_LOSS {
        return write!(f, "has an unknown age, because the clocks of the nodes disagree");
    }
    write!(f, "would lose {} of writes, the limit is {limit}", loss.rounded_up())
}

fn without_power(f: &mut fmt::Formatter<'_>, owner: &str, left: Span) -> fmt::Result {
    let left = left.rounded_up();
    write!(f, "its owner, node {owner}, has {left} more to come back from the power failure")
}

fn countdown(f: &mut fmt::Formatter<'_>, ticks: u64, tick: Span) -> fmt::Result {
    let left = Span::from_ms(tick.ms().saturating_mul(ticks));
    write!(f, "unresponsive; it will be fenced in {}", left.rounded_up())
}

fn no_place(f: &mut fmt::Formatter<'_>, load: &str, refusals: &str) -> fmt::Result {
    match refusals {
        "" => write!(f, "there is no node to take {load}"),
        refusals => write!(f, "no node can take {load}: {refusals}"),
    }
}

fn fencing_failed(
    f: &mut fmt::Formatter<'_>,
    program: &impl fmt::Display,
    why: &str,
) -> fmt::Result {
    write!(f, "{program} could not cut its power and will be tried again: {why}")
}

fn loading_backup(
    f: &mut fmt::Formatter<'_>,
    owner: &str,
    target: &str,
    done: Bytes,
    size: Option<Bytes>,
) -> fmt::Result {
    let done = size.map_or(done, |size| size.min(done)).rounded();
    write!(f, "{owner} is reading its backup from target {target}: {done}")?;
    size.iter().try_for_each(|size| write!(f, " of {}", size.rounded()))
}

fn too_few_copies(
    f: &mut fmt::Formatter<'_>,
    have: usize,
    want: usize,
    refusals: &str,
) -> fmt::Result {
    let why = if refusals.is_empty() { "there is no other node" } else { refusals };
    write!(f, "{have} of {want} copies: {why}")
}
