//! Drains a node that keeps losing its lease. It returns before each countdown ends, so its grains never fail over.

use scrap_schema::codes::EventCode;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::node::NodeRole;
use scrap_schema::operation::Work;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;

use crate::apply::change::{EventSubject, StateChange};
use crate::apply::operations;
use crate::state::cluster::{Cluster, LostLeases, Node, wanted_voters};
use crate::state::refusal::Refusal;

/// A node that stays online for this time ends a series of lost leases.
const SERIES_ENDS_AFTER: Span = Span::from_secs(30);
/// Length of the series that begins a drain.
const DRAIN_AFTER: u32 = 3;

/// Records that a running daemon is back after it had lost its lease. `last_contact` is its last renewal before that.
pub(super) fn record_return(
    change: &mut StateChange<'_>,
    id: NodeId,
    last_contact: Timestamp,
) -> Result<(), Refusal> {
    let (returned, drain) = (change.at, change.operation_id(GrainId(0)));
    let node = change.node_mut(id)?;
    let count = series_at(node, last_contact).saturating_add(1);
    let earlier_drain = node.flapping_drain();
    node.lost_leases = Some(LostLeases { count, returned, drain: earlier_drain });
    // Only once in a series, so that an operator can undo the drain.
    if count != DRAIN_AFTER || !drain_helps(change.cluster, change.node(id)?, returned) {
        return Ok(());
    }
    let node = change.node_mut(id)?;
    node.lost_leases = Some(LostLeases { count, returned, drain: Some(drain) });
    let message = format!(
        "node {} has lost its lease {count} times in a row: its grains move away",
        node.name
    );
    change.emit_warning(EventCode::NodeFlapping, EventSubject::node(id), message);
    operations::start(change, drain, &Work::Drain { node: id }, None).map(drop)
}

/// Returns the length of the series that has not ended at this time.
fn series_at(node: &Node, at: Timestamp) -> u32 {
    node.lost_leases.filter(|it| at.since(it.returned) < SERIES_ENDS_AFTER).map_or(0, |it| it.count)
}

/// With one voter, or with several nodes that flap, the cause can be the leader or the network.
fn drain_helps(cluster: &Cluster, node: &Node, now: Timestamp) -> bool {
    let others = || cluster.members().filter(|it| it.id != node.id);
    let takes_grains =
        |it: &Node| it.role == NodeRole::Data && it.drain.is_none() && it.liveness.is_online();
    takes_grains(node)
        && wanted_voters(cluster) > 1
        && cluster.disarmed(Some(node.id)).is_none()
        && others().any(takes_grains)
        && others().all(|it| series_at(it, now) <= 1 && it.flapping_drain().is_none())
}
