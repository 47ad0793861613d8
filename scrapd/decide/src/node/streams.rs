//! The replication loop of an owner for each copy: check for writes, take a snapshot, send the increment, hold,
//! release, prune. Also the maintenance of a copy by its own node.

use scrap_schema::api::SyncStatus;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::snapshot::{Guid, Purpose, Snapshot};
use scrap_schema::unit::Span;

use super::context::GrainContext;
use super::holds::{MAX_UNANSWERED_QUERIES, hold, hold_base, is_handed_over, release};
use super::prune_snapshots::{prune, prune_for_new_role};
use super::{group_snapshots, rounds};
use crate::facts::host::{ActionLock, DataFacts, DatasetRole, HostAction, HostFacts};
use crate::replication::{SendPlan, route};
use crate::state::cluster::{Cluster, Grain, Stage};
use crate::state::rules::template_source;

/// Interval at which the owner checks for writes after the target of a migration has a copy.
const EVERY_WHILE_MOVING: Span = Span::from_ms(500);
/// Interval at which the owner queries a copy that has to create an orphan first.
const QUERY_INTERVAL: Span = Span::from_secs(1);
/// A copy that gets no streams is queried after this many intervals of its policy. An operator may have destroyed it,
/// and it would still be reported as protection.
const IDLE_COPY_CHECK_INTERVALS: u64 = 10;
/// Minimum and maximum time between these queries.
const IDLE_QUERY_RANGE: (Span, Span) = (Span::from_secs(10), Span::from_secs(300));
/// The owner takes no further snapshot while even the best copy lacks this many: one is being sent and one waits. If
/// snapshots are taken faster than they are sent, only the queue grows, because every copy gets all of them.
const MAX_QUEUED_SNAPSHOTS: usize = 2;
/// The owner takes another snapshot anyway if the newest one is older than this, because users also restore snapshots.
const MAX_SNAPSHOT_AGE: Span = Span::from_secs(15 * 60);
/// Interval of the snapshots while no node can receive a copy. They are only for users.
const EVERY_WITHOUT_COPIES: Span = Span::from_secs(60 * 60);

pub(super) fn decide(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    let Some(data) = context.data else { return };
    // The first copy would compete with the first start of a container for the disk.
    let is_new_system = context.grain.is_new() && context.grain.spec.is_isolated();
    if is_new_system && context.is_being_started(actions) {
        return;
    }
    if context.holds_head() {
        let (receivers, offline): (Vec<NodeId>, Vec<NodeId>) =
            context.grain.each_receiver().partition(|node| context.cluster.is_online(*node));
        if !receivers.is_empty() && ends_with_orphan_snapshot(context, data) {
            let name = data.next_name(context.grain.epoch, Purpose::Replication);
            return actions.push(HostAction::Snapshot { grain: context.grain.id, name });
        }
        for node in offline {
            let known = context.host.copies.get(&(context.grain.id, node));
            if let Some(common) = known.and_then(|copy| copy.last_known()?.last()) {
                // When the node is back, the stream to it starts at this snapshot.
                actions.extend(hold(context, node, *common));
            }
        }
        for node in receivers.iter().filter(|node| may_send_to(context, **node)) {
            send(context, data, *node, actions);
        }
        // A grain that writes all the time always needs a round, so the pruning of rounds comes first.
        let has_rounds = context.grain.sync.required().next().is_some();
        if has_rounds {
            maintain_holds(context, data, actions);
            rounds::begin(context, data, actions);
        }
        match receivers.is_empty() {
            true => snapshot_for_users(context, data, actions),
            false => check_for_writes(context, data, &receivers, actions),
        }
        if !has_rounds {
            maintain_holds(context, data, actions);
        }
    } else if data.role != DatasetRole::Owner && !context.owns() {
        maintain_copy(context, data, actions);
    } else {
        prune_for_new_role(context, data, actions);
    }
}

/// Returns whether the data ends with the last snapshot of an orphan, as the data of a fork does at first. The nodes of
/// the copies would mistake their copies for orphans. So they receive this snapshot together with a later one.
fn ends_with_orphan_snapshot(context: GrainContext<'_>, data: &DataFacts) -> bool {
    let is_orphaned = |end: &Snapshot| end.name.purpose == Purpose::Orphan;
    data.snapshots.last().is_some_and(|end| is_orphaned(end) && !context.grain.is_base(end.guid))
}

/// Maintains a copy on this node.
fn maintain_copy(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let newest = data.snapshots.last().filter(|newest| context.grain.lineage_contains(newest));
    if let (Some(newest), Some(owner)) = (newest, context.grain.owner)
        && context.grain.receives(context.me)
        && !context.is_alive()
        // Another action is changing the data.
        && !context.host.busy.contains(&ActionLock::Dataset(context.grain.id))
    {
        actions.extend(hold(context, owner, newest.guid));
        let needs_hold = |node: NodeId| node == owner || context.grain.receives(node);
        actions.extend(release(context, needs_hold));
    }
    prune(context, data, actions);
}

/// Returns whether a copy gets streams now. While a migrating grain is stopped, only the target does. While the new
/// owner starts the grain, no copy does. If the transfer or the start fails, the other copies get streams again,
/// because a delay would gain nothing.
fn may_send_to(context: GrainContext<'_>, node: NodeId) -> bool {
    let has_failed = |lock| context.host.failed.contains_key(&lock);
    if context.grain.sync.requires(node) && context.is_alive() {
        return true;
    }
    if let Some(to) = context.grain.stage.final_increment_to() {
        return to == node || has_failed(ActionLock::Copy(context.grain.id, to));
    }
    !is_starting_after_migration(context) || has_failed(ActionLock::Run(context.grain.id))
}

/// Returns whether the new owner of a migrating grain has not started it yet, or only a moment ago.
fn is_starting_after_migration(context: GrainContext<'_>) -> bool {
    matches!(context.grain.stage, Stage::Starting { .. })
        && (!context.is_alive() || context.is_warming_up())
}

fn send(context: GrainContext<'_>, data: &DataFacts, node: NodeId, actions: &mut Vec<HostAction>) {
    let grain = context.grain.id;
    let known = context.host.copies.get(&(grain, node)).and_then(|copy| copy.snapshots.as_ref());
    let Some(known) = known else {
        actions.push(HostAction::QueryCopy { grain, node });
        return;
    };
    if context.grain.sync.requires(node) && !rounds::continues(data, known) {
        // A failover would take an incomplete copy for the synchronous one. The log has to remove its role first.
        return;
    }
    let known: &[Guid] = match template(context, data, node, known) {
        Basis::Known => known,
        Basis::Template(guid) => &[guid],
        Basis::OnItsWay => return,
    };
    let line = rounds::line_for(context, data, node, known);
    match route(line, &data.bookmarks, known, |state| may_skip(context, data, node, state)) {
        SendPlan::Full { to } => actions.push(HostAction::Send { grain, node, from: None, to }),
        SendPlan::Incremental { from, to } => increment(context, data, node, (from, to), actions),
        SendPlan::Diverged { common, to } => {
            let copy = context.host.copies.get(&(grain, node)).cloned().unwrap_or_default();
            let is_due = |last_answer| context.now.boot.since(last_answer) >= QUERY_INTERVAL;
            actions.extend(hold_base(context, node, common));
            // A former synchronous copy can end at a round that the new owner has never received.
            let is_awaited = matches!(
                context.cluster.sync_status(context.grain),
                Some(SyncStatus::Starting | SyncStatus::Silent)
            );
            let enough = if is_awaited { 1 } else { MAX_UNANSWERED_QUERIES };
            match to {
                // By now the node has preserved everything that a later epoch abandoned. The other snapshots belong to
                // the grain, but do not exist here any more. Only this stream shows that to the node.
                Some(to) if copy.identical_answers >= enough => {
                    increment(context, data, node, (common, to), actions)
                }
                Some(_) | None if copy.last_answer.is_none_or(is_due) => {
                    actions.push(HostAction::QueryCopy { grain, node });
                }
                Some(_) | None => (),
            }
        }
        SendPlan::UpToDate => {
            if let Some(newest) = line.last() {
                actions.extend(hold(context, node, newest.guid));
            }
            actions.extend(query_idle_copy(context, node));
        }
        SendPlan::Nothing => actions.extend(query_idle_copy(context, node)),
    }
}

/// Queries a copy that gets no streams, if its recorded state is old.
fn query_idle_copy(context: GrainContext<'_>, node: NodeId) -> Option<HostAction> {
    let (least, most) = IDLE_QUERY_RANGE;
    let every = context.cluster.policy_of(context.grain).replicate.every;
    let after =
        Span::from_ms(every.ms().saturating_mul(IDLE_COPY_CHECK_INTERVALS)).clamp(least, most);
    // Each grain has its own interval, up to half as long again, so that the queries do not coincide.
    let apart = context.grain.id.0 % u128::from(after.ms() / 2);
    let apart = u64::try_from(apart).unwrap_or_default();
    let after = Span::from_ms(after.ms().saturating_add(apart));
    let last_contact = context.host.copies.get(&(context.grain.id, node))?.last_contact?;
    let is_due = context.now.boot.since(last_contact) >= after && !is_handed_over(context);
    is_due.then_some(HostAction::QueryCopy { grain: context.grain.id, node })
}

/// Returns whether a stream may skip a snapshot that is newer than the copy.
///
/// Other copies may end at this snapshot. If a new owner lacked it, they would need a much older base or a full stream.
/// So all copies get all snapshots, one after the other. Only a stream for which a stopped grain waits may skip a
/// snapshot, and only one that no other copy has or is receiving.
fn may_skip(context: GrainContext<'_>, data: &DataFacts, node: NodeId, state: Guid) -> bool {
    let grain = context.grain;
    let snapshot = data.snapshots.iter().find(|it| it.guid == state);
    if snapshot.is_some_and(Snapshot::is_round) {
        return rounds::may_skip(context, data, node, state);
    }
    // The end of an earlier orphan inside the data: the nodes of the copies would mistake their copies for orphans.
    if snapshot.is_some_and(|it| it.name.purpose == Purpose::Orphan && !grain.lineage_contains(it))
    {
        return true;
    }
    grain.stage.final_increment_to() == Some(node)
        && grain.each_receiver().filter(|other| *other != node).all(|other| {
            let known = context.host.copies.get(&(grain.id, other));
            let known = known.and_then(|copy| copy.snapshots.as_ref());
            let is_on_its_way = context.host.busy.contains(&ActionLock::Copy(grain.id, other));
            known.is_some_and(|known| !known.contains(&state)) && !is_on_its_way
        })
}

fn increment(
    context: GrainContext<'_>,
    data: &DataFacts,
    node: NodeId,
    (from, to): (Guid, Guid),
    actions: &mut Vec<HostAction>,
) {
    let grain = context.grain.id;
    actions.extend(hold_base(context, node, from));
    let snapshot = data.snapshots.iter().rfind(|it| it.guid == to);
    if !snapshot.is_some_and(|it| group_snapshots::awaits_volume(context, node, it)) {
        actions.push(HostAction::Send { grain, node, from: Some(from), to });
    }
}

/// The base of a stream to a copy.
enum Basis {
    /// The snapshots that the copy has.
    Known,
    /// There is no copy, but its node has the template of the grain.
    Template(Guid),
    /// The node is about to get this template. Then the copy shares its blocks, and the stream is small.
    OnItsWay,
}

/// Returns the snapshots of a copy, or the last known ones; `None`: there is no copy, or nothing is known about it.
#[must_use]
pub fn copy_of<'a>(
    cluster: &Cluster,
    host: &'a HostFacts,
    grain: GrainId,
    node: NodeId,
) -> Option<&'a [Guid]> {
    let known = host.copies.get(&(grain, node))?.last_known()?;
    Some(known).filter(|known| !has_only_templates(cluster, known))
}

/// Returns whether the answer of a node means that it has no copy: a node without a copy lists its templates.
fn has_only_templates(cluster: &Cluster, known: &[Guid]) -> bool {
    let of_a_template = |guid: &Guid| cluster.templates.values().any(|it| it.guid == *guid);
    known.iter().all(of_a_template)
}

/// Returns the base for a stream to a node: the template of the grain, if the node has no copy and both sides have the
/// template or can get it. If no node has the template any more, all data is sent.
fn template(context: GrainContext<'_>, data: &DataFacts, node: NodeId, known: &[Guid]) -> Basis {
    let Some(template) = context.cluster.template_of(context.grain) else { return Basis::Known };
    if !has_only_templates(context.cluster, known)
        || data.snapshots.first().map(|first| first.guid) != Some(template.guid)
    {
        return Basis::Known;
    }
    if known.contains(&template.guid) || template.holders.contains(&node) {
        return Basis::Template(template.guid);
    }
    match template_source(context.cluster, template, node, 0) {
        Some(_) => Basis::OnItsWay,
        None => Basis::Known,
    }
}

/// Returns how many snapshots a copy lacks, if that is known. A copy that does not exist yet lacks all of them.
fn missing_snapshots(context: GrainContext<'_>, data: &DataFacts, node: NodeId) -> Option<usize> {
    let known = context.host.copies.get(&(context.grain.id, node))?.snapshots.as_ref()?;
    let newer = data.snapshots.iter().rev();
    let missing = newer.take_while(|snapshot| !known.contains(&snapshot.guid));
    Some(missing.filter(|snapshot| !snapshot.is_round()).count())
}

/// Returns the target of a migration after its first stream is complete. From then on this copy determines the
/// interval. The first stream may take hours, and during this time the other copies are updated as their policy
/// requires.
fn migration_target(context: GrainContext<'_>) -> Option<NodeId> {
    let Stage::PreCopy { to, .. } = context.grain.stage else { return None };
    // The first stream of a volume can take much longer than those of its grains.
    let has_begun = |member: &Grain| {
        let data = context.host.data.get(&member.id).filter(|_| member.owner == Some(context.me));
        data.is_none_or(|data| {
            let regular = data.snapshots.iter().filter(|snapshot| !snapshot.is_round()).count();
            missing_snapshots(context.of(member), data, to).is_some_and(|lacks| lacks < regular)
        })
    };
    let fails = context.host.failed.contains_key(&ActionLock::Copy(context.grain.id, to));
    (!fails && context.cluster.companions(context.grain).into_iter().all(has_begun)).then_some(to)
}

/// Returns whether even the best copy lacks too many snapshots. Copies whose streams fail do not count. During a
/// migration only the target counts.
pub(super) fn replication_is_behind(
    context: GrainContext<'_>,
    data: &DataFacts,
    receivers: &[NodeId],
    next_home: Option<NodeId>,
) -> bool {
    let counts = |node: &&NodeId| {
        next_home.is_none_or(|next| next == **node)
            && !context.host.failed.contains_key(&ActionLock::Copy(context.grain.id, **node))
    };
    let lacks =
        receivers.iter().filter(counts).filter_map(|node| missing_snapshots(context, data, *node));
    lacks.min().is_some_and(|least| least >= MAX_QUEUED_SNAPSHOTS)
}

/// Checks for writes at the interval of the policy, and takes a snapshot if there are any.
fn check_for_writes(
    context: GrainContext<'_>,
    data: &DataFacts,
    receivers: &[NodeId],
    actions: &mut Vec<HostAction>,
) {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    if is_starting_after_migration(context) || context.grain.stage.reserves_snapshots() {
        return;
    }
    let name = || data.next_name(epoch, Purpose::Replication);
    // The first copy needs a snapshot of the grain itself, even if the grain is empty or equal to its template.
    let own = data.snapshots.last().filter(|newest| newest.name.purpose != Purpose::Template);
    let Some(newest) = own else {
        actions.push(HostAction::Snapshot { grain, name: name() });
        return;
    };
    // The other copies lack the writes of the rounds.
    if newest.is_round() && rounds::is_regular_due(context, data) {
        return actions.push(HostAction::Snapshot { grain, name: name() });
    }
    let next_home = migration_target(context);
    let every = match next_home {
        Some(_) => EVERY_WHILE_MOVING,
        None => context.cluster.policy_of(context.grain).replicate.every,
    };
    // A wall clock that was set back must not stop the replication.
    let is_older =
        |span| context.now.wall < newest.created || context.now.wall.since(newest.created) >= span;
    let suspended_for = suspended_for(context);
    let is_due = suspended_for.is_some()
        || is_older(every)
            && (is_older(MAX_SNAPSHOT_AGE)
                || !replication_is_behind(context, data, receivers, next_home));
    match data.dirty {
        Some(dirty) if dirty.bytes.0 == 0 => {
            let age = context.now.boot.since(dirty.probed);
            if age >= every || suspended_for.is_some_and(|stopped| age > stopped) {
                actions.push(HostAction::MeasureWrites { grain });
            }
        }
        Some(_) if is_due => actions.push(HostAction::Snapshot { grain, name: name() }),
        None if is_due => actions.push(HostAction::MeasureWrites { grain }),
        Some(_) | None => (),
    }
}

/// Returns for how long a suspended grain has been stopped. Its last state is sent without waiting for the interval. The
/// margin ensures that the leader sees a check after the reported stop, although two clocks measure the times.
fn suspended_for(context: GrainContext<'_>) -> Option<Span> {
    const MARGIN: Span = Span::from_ms(100);
    let settled = context.grain.suspended? + MARGIN;
    let is_stopped = !context.is_alive() && context.grain.started.is_none();
    (is_stopped && context.now.wall >= settled).then(|| context.now.wall.since(settled))
}

/// Takes a snapshot every hour if anything was written, while no node can receive a copy.
fn snapshot_for_users(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let (grain, now) = (context.grain.id, context.now);
    let own = data.snapshots.last().filter(|newest| newest.name.purpose != Purpose::Template);
    let last = own.map_or(context.grain.created, |newest| newest.created);
    // A wall clock that was set back must not prevent all snapshots until it has caught up.
    let apart = now.wall.since(last).max(last.since(now.wall));
    let reserved = context.grain.stage.reserves_snapshots() || is_handed_over(context);
    if apart < EVERY_WITHOUT_COPIES || reserved {
        return;
    }
    let measured = data.dirty.filter(|dirty| now.boot.since(dirty.probed) < EVERY_WITHOUT_COPIES);
    match measured {
        Some(dirty) if dirty.bytes.0 == 0 => (),
        Some(_) => {
            let name = data.next_name(context.grain.epoch, Purpose::Replication);
            actions.push(HostAction::Snapshot { grain, name });
        }
        None => actions.push(HostAction::MeasureWrites { grain }),
    }
}

/// Releases the holds that no copy needs any more, and prunes.
fn maintain_holds(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    if is_handed_over(context) {
        return;
    }
    actions.extend(release(context, |node| context.grain.receives(node)));
    prune(context, data, actions);
}
