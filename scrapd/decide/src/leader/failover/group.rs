//! Chooses one node for the failover of a whole group, and a copy of each member there.

use std::cmp::Reverse;

use scrap_schema::id::NodeId;

use super::choose::{choose, choose_on, order, requested_node, within_any_limit};
use super::copies::PromotableCopy;
use crate::leader::plan::{BlockedReason, PlannerInput};
use crate::placement::{Loads, Unfit};
use crate::state::cluster::{EpochRejection, Grain};
use crate::state::rules::common_limit;

/// The members that fail over, volumes first, each with its copy. All copies are on the same node.
pub(crate) type Promotions<'a> = Vec<(&'a Grain, PromotableCopy)>;

/// A member with the reason for which it blocks the group.
type Obstacle<'a> = (&'a Grain, BlockedReason);

/// Returns the copies to promote now for a grain and its group, or why there are none.
pub(crate) fn choose_all<'a>(
    view: PlannerInput<'a>,
    grain: &'a Grain,
    loads: &Loads,
) -> Result<Promotions<'a>, BlockedReason> {
    let explain = |(member, reason): Obstacle<'_>| reason.of_member(member, grain);
    let lost = lost_members(view, grain);
    let mut alone = Vec::new();
    for (member, owner) in &lost {
        let copy = choose(view, member, *owner, loads).map_err(|it| explain((member, it)))?;
        alone.push((*member, copy));
    }
    let on = |member: &Grain, owner, node| choose_on(view, member, owner, Some(node), loads);
    let all = if lost.len() == 1 {
        alone
    } else {
        best_node(view, grain, &lost, loads, on).map_err(explain)?
    };
    Ok(all.iter().map(|(it, copy)| (*it, with_volumes(view, it, copy.clone(), &all))).collect())
}

/// Withdraws the claim that a grain keeps its acknowledged writes, if one of its volumes can lose some.
fn with_volumes(
    view: PlannerInput<'_>,
    grain: &Grain,
    mut copy: PromotableCopy,
    all: &Promotions<'_>,
) -> PromotableCopy {
    if !copy.loss.keeps_acknowledged {
        return copy;
    }
    for volume in view.cluster.written_volumes(grain) {
        let planned = all.iter().find(|(it, _)| it.id == volume.id).map(|(_, it)| &it.loss);
        // Each member has its own log entry, and those of the volumes come first.
        let done = volume
            .last_failover
            .as_ref()
            .filter(|it| it.epoch == volume.epoch && volume.owner != grain.owner);
        if let Some(loss) =
            planned.or_else(|| done?.loss.as_ref()).filter(|it| !it.keeps_acknowledged)
        {
            copy.loss = common_limit(&copy.loss, loss);
        }
    }
    copy
}

/// Returns the copies that would be promoted if the loss were not limited.
pub(crate) fn all_within_any_limit<'a>(
    view: PlannerInput<'a>,
    grain: &'a Grain,
    loads: &Loads,
) -> Option<Promotions<'a>> {
    let on = |member: &Grain, owner, node| within_any_limit(view, member, owner, node, loads);
    match lost_members(view, grain).as_slice() {
        [(only, owner)] => Some(vec![(only, on(only, *owner, requested_node(view, grain)).ok()?)]),
        lost => {
            best_node(view, grain, lost, loads, |it, owner, node| on(it, owner, Some(node))).ok()
        }
    }
}

/// Returns the grain and the members of its group that also need another owner, with their present ones.
fn lost_members<'a>(view: PlannerInput<'a>, grain: &'a Grain) -> Vec<(&'a Grain, NodeId)> {
    let is_lost = |(it, owner): &(&Grain, NodeId)| {
        it.id == grain.id
            || !view.is_online(*owner)
            || it.epoch_rejection == EpochRejection::Confirmed
    };
    let group = view.cluster.group_of(grain).into_iter();
    group.filter_map(|it| Some((it, it.owner?))).filter(is_lost).collect()
}

/// Returns the copies on the node where the member that loses most loses least.
fn best_node<'a>(
    view: PlannerInput<'a>,
    grain: &'a Grain,
    lost: &[(&'a Grain, NodeId)],
    loads: &Loads,
    copy_on: impl Fn(&Grain, NodeId, NodeId) -> Result<PromotableCopy, BlockedReason>,
) -> Result<Promotions<'a>, Obstacle<'a>> {
    let members: Vec<&Grain> = lost.iter().map(|(it, _)| *it).collect();
    let mut ranking = loads.rank_group(view.cluster, grain, &members);
    let interim = ranking.unfit.iter().filter(|(_, why)| why.iter().all(Unfit::allows_failover));
    let nodes = ranking.fit.iter().map(|it| it.node).chain(interim.map(|(node, _)| *node));
    let to = requested_node(view, grain);
    let (mut complete, mut obstacles) = (Vec::new(), Vec::new());
    for node in nodes.filter(|node| to.is_none_or(|to| to == *node)) {
        let promote = |(it, owner): &(&'a Grain, NodeId)| match copy_on(it, *owner, node) {
            Ok(copy) => Ok((*it, copy)),
            Err(reason) => Err((*it, reason)),
        };
        match lost.iter().map(promote).collect::<Result<Promotions<'a>, _>>() {
            Ok(promotions) => complete.push(promotions),
            Err(obstacle) => obstacles.push(obstacle),
        }
    }
    let best = complete.into_iter().min_by_key(|all| {
        let heads: Vec<_> = all.iter().map(|(_, copy)| order(&copy.head)).collect();
        (all.iter().map(|(_, copy)| copy.loss.window_ms).max(), Reverse(heads))
    });
    best.ok_or_else(|| {
        // A loss that an operator can accept is a better answer than a missing copy.
        obstacles.sort_by_key(|(_, it)| matches!(it, BlockedReason::NoPlace { .. }));
        ranking.unfit.retain(|node, _| to.is_none_or(|to| to == *node));
        let refusals = ranking.refusals(view.cluster);
        obstacles.into_iter().next().unwrap_or((grain, BlockedReason::NoPlace { refusals }))
    })
}
