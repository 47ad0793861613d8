//! Conditions of a failover that the leader checks before it decides, and `apply` before it changes the owner.

use scrap_schema::id::{Epoch, Name, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::{Loss, Operation, Phase, Work};
use scrap_schema::spec::Policy;
use scrap_schema::unit::Span;

use crate::mutant::{self, Mutant};
use crate::state::cluster::{Cluster, EpochRejection, Grain, Liveness};

/// The loss of a copy whose age is unknown, because the clocks of the nodes disagree. It is far above the limits of
/// policies, so that an operator decides.
pub(crate) const UNKNOWN_LOSS: Span = Span::from_secs(365 * 24 * 3600);

/// Returns the numbers of unresponsive data nodes and of all data nodes, if more than half of them are unresponsive.
/// Then it is more likely that this side of the network is cut off or that the power has failed. So only an operator
/// may start a failover.
#[must_use]
pub fn too_many_nodes_silent(cluster: &Cluster) -> Option<(usize, usize)> {
    let data = || cluster.members().filter(|node| node.role == NodeRole::Data);
    let silent = data().filter(|node| match node.liveness {
        // A node that an operator has checked indicates nothing about the network or the power.
        Liveness::Suspect { .. } | Liveness::Fenced { .. } => {
            node.off.as_ref().is_none_or(|off| !off.by.is_person())
        }
        Liveness::Joining | Liveness::Online | Liveness::ShutDown { .. } => false,
    });
    let (silent, all) = (silent.count(), data().count());
    (silent.saturating_mul(2) > all && !mutant::is(Mutant::NoSilentNodeLimit))
        .then_some((silent, all))
}

/// Returns the failover in progress that an operator has requested.
pub(crate) fn failover_of<'a>(cluster: &'a Cluster, grain: &Grain) -> Option<&'a Work> {
    let operation = requested_failover_of(cluster, grain)?;
    (!operation.state.is_final()).then_some(&operation.work)
}

/// Returns the requested failover of a grain, or that of another member of its group on the same owner.
pub(crate) fn requested_failover_of<'a>(
    cluster: &'a Cluster,
    grain: &Grain,
) -> Option<&'a Operation> {
    let of =
        |it: &Grain| cluster.operation_of(it).filter(|it| matches!(it.work, Work::Failover { .. }));
    let of_member = |other: &Grain| {
        let operation =
            of(other).filter(|it| other.owner == grain.owner && !has_changed_owner(it))?;
        cluster.group_of(other).iter().any(|it| it.id == grain.id).then_some(operation)
    };
    of(grain).or_else(|| grain.shares().then(|| cluster.grains.values().find_map(of_member))?)
}

/// Returns whether it is certain that a grain does not run on its owner any more, or that nothing writes to a volume
/// there. The owner has shut down cleanly, is confirmed off, or is fenced and the grain is armed. Or the operator has
/// confirmed this for the requested failover.
pub(crate) fn is_owner_confirmed_stopped(cluster: &Cluster, grain: &Grain) -> bool {
    let is_verified = |liveness: &Liveness| {
        cluster.writers_of(grain).chain([grain]).all(|it| it.is_verified_stopped_on(liveness))
    };
    cluster.owner_of(grain).is_some_and(|it| is_verified(&it.liveness))
        || is_owner_confirmed_off(cluster, grain)
}

/// Returns whether an operator or a fence agent has confirmed that the owner is off.
pub(crate) fn is_owner_confirmed_off(cluster: &Cluster, grain: &Grain) -> bool {
    if cluster.owner_of(grain).is_some_and(|it| it.off.is_some()) {
        return true;
    }
    requested_failover_of(cluster, grain).is_some_and(|operation| {
        matches!(operation.work, Work::Failover { owner_is_off: true, .. })
            && !operation.state.is_final()
            && !has_changed_owner(operation)
    })
}

/// Returns whether a requested failover has assigned the grain to another node.
pub(crate) fn has_changed_owner(failover: &Operation) -> bool {
    failover.phases.last().is_some_and(|last| last.phase == Phase::Start)
}

/// Returns whether the grain may still run on a node that would learn too late that the data is removed.
pub(crate) fn may_run(cluster: &Cluster, grain: &Grain) -> bool {
    let owner = cluster.owner_of(grain);
    let surely_stopped = owner.is_none_or(|owner| owner.liveness.is_surely_stopped());
    // The failover of a volume has to find every grain that may still write to it.
    let may_write =
        grain.spec.volume_names().next().is_some() && !is_owner_confirmed_stopped(cluster, grain);
    grain.started.is_some() && (!surely_stopped || may_write)
}

/// Returns the mark for the report of the synchronous copy on `node`, if the owner has verifiably stopped the grain. A
/// report with this mark names a snapshot with every acknowledged write.
#[must_use]
pub fn sync_copy_after_stop(
    cluster: &Cluster,
    grain: &Grain,
    node: NodeId,
) -> Option<(Epoch, u64)> {
    let owner = cluster.owner_of(grain).filter(|_| grain.sync.copy == Some(node))?;
    let is_stopped = grain.epoch_rejection == EpochRejection::Confirmed
        || owner.liveness.is_surely_stopped() && is_owner_confirmed_stopped(cluster, grain);
    is_stopped.then_some((grain.epoch, owner.registered))
}

/// Describes what a failover has lost.
pub(crate) fn loss_text(loss: Option<&Loss>) -> String {
    match loss {
        None => "nothing is lost".to_owned(),
        Some(loss) if loss.keeps_acknowledged => Loss::NONE_ACKNOWLEDGED.to_owned(),
        Some(loss) => {
            let window = Span::from_ms(loss.window_ms).rounded_up();
            let less = loss.describe_loss_at_last_renewal();
            let less = less.map(|less| format!("; {less}")).unwrap_or_default();
            format!("at most {window} of writes are lost (after {}{less})", loss.from)
        }
    }
}

/// Returns a limit that is correct for the loss of each of two grains.
pub(crate) fn common_limit(one: &Loss, other: &Loss) -> Loss {
    Loss {
        from: one.from.min(other.from),
        until: one.until.max(other.until),
        window_ms: one.window_ms.max(other.window_ms),
        last_contact: one.last_contact.max(other.last_contact),
        // This is a minimum, and there is none for both.
        last_known_bytes: None,
        keeps_acknowledged: one.keeps_acknowledged && other.keeps_acknowledged,
    }
}

/// Describes a volume whose policy waits longer for its node than that of a grain that mounts it.
pub(crate) fn failover_delay_note(
    of_grain: &Policy,
    volume: &Name,
    of_volume: &Policy,
) -> Option<String> {
    let after = of_volume.failover.after;
    (after > of_grain.failover.after).then(|| {
        format!("the failover waits for `failover.after: {after}` in the policy of volume {volume}")
    })
}
