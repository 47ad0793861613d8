//! Plans the changes of a dataset: creation, promotion, demotion, orphans and removal. Also takes snapshots for users
//! and hand-overs.

use self::create::create;
use self::demote::{convert_head_to_copy, demote_old_head, foreign, orphan_after};
use self::missing::{confirm_epoch_rejected, reject_epoch};
use self::orphans::{clear_target_dataset, orphan_ending_at, recreate_copy_from_orphan};
use self::own_head::own_head;
use super::context::GrainContext;
use crate::facts::host::{DataFacts, DatasetRole, HostAction, HostFacts};
use crate::mutant::{self, Mutant};
use crate::replication::orphan_snapshot_name;
use crate::state::cluster::{Cluster, EpochRejection};
use crate::state::rules::awaited_backup;

mod create;
mod demote;
mod missing;
mod orphans;
mod own_head;

pub(super) use missing::is_data_lost;

pub(super) fn decide(context: GrainContext<'_>, actions: &mut Vec<HostAction>) {
    if context.owns() && context.grain.epoch_rejection != EpochRejection::No {
        return match context.data {
            Some(data)
                if context.grain.epoch_rejection == EpochRejection::Confirmed
                    && context.holds_head() =>
            {
                // The data is back after all. It becomes a copy, which can be chosen like any other one.
                actions.push(convert_head_to_copy(context, data));
            }
            Some(_) | None => actions.extend(confirm_epoch_rejected(context)),
        };
    }
    if context.owns() && context.lacks_backup() {
        let (grain, epoch) = (context.grain.id, context.grain.epoch);
        let load = HostAction::LoadBackup { grain, epoch, before: None };
        return actions.extend(awaited_backup(context.grain).map(|_| load));
    }
    match (context.owns(), context.data) {
        (true, None) => actions.extend(create(context)),
        (true, Some(data)) => plan_owned_data(context, data, actions),
        (false, Some(data)) => actions.extend(foreign(context, data)),
        (false, None) => actions.extend(recreate_copy_from_orphan(context)),
    }
}

fn plan_owned_data(context: GrainContext<'_>, data: &DataFacts, actions: &mut Vec<HostAction>) {
    let (grain, epoch) = (context.grain.id, context.grain.epoch);
    // An instance of an earlier epoch is stopped first.
    let at_rest = context.is_at_rest();
    if data.epoch > epoch || !at_rest && data.epoch != epoch {
        return;
    }
    let owner_epochs = context.grain.epoch_history.iter().rev();
    let base = owner_epochs.clone().find(|owner_epoch| owner_epoch.epoch == epoch);
    let base = base.and_then(|owner_epoch| owner_epoch.base.as_ref());
    // A recovery started this epoch before the node had begun the previous one. So it starts from the base of that one.
    let own_epochs = owner_epochs.take_while(|owner_epoch| owner_epoch.node == context.me);
    let first =
        base.or_else(|| own_epochs.filter_map(|owner_epoch| owner_epoch.base.as_ref()).next());
    match (data.role, data.epoch == epoch) {
        (DatasetRole::Owner, true) => own_head(context, data, actions),
        (DatasetRole::Standby | DatasetRole::Orphan | DatasetRole::Template, _) => match first {
            Some(base)
                if mutant::is(Mutant::PromotesAnything)
                    || data.snapshots.iter().any(|snapshot| snapshot.guid == base.guid) =>
            {
                // The copy can have received a stream after its last report, on which the leader decided. All other
                // nodes treat snapshots after the base as diverged.
                let ends_at_base = data.snapshots.last().is_some_and(|it| it.guid == base.guid);
                match ends_at_base || !at_rest || mutant::is(Mutant::PromotesAnything) {
                    true => actions.push(HostAction::Promote { grain, epoch }),
                    false => actions.push(orphan_after(context, data, Some(base.guid))),
                }
            }
            Some(_) | None => match first.and_then(|base| orphan_ending_at(context, base)) {
                Some(orphaned) => actions.extend(clear_target_dataset(context, data, orphaned)),
                // The snapshot from which the epoch should start is not here, and the node chooses no other one.
                None if first.is_some() => actions.extend(reject_epoch(context)),
                None => (),
            },
        },
        // This is older data of the same owner. Without a base the new epoch continues it.
        (DatasetRole::Owner, false) => match base {
            None => actions.push(HostAction::Promote { grain, epoch }),
            Some(_) => actions.push(demote_old_head(context, data)),
        },
    }
}

/// Preserves data of grains that are not in the replicated state. Such data is from before a recovery of the cluster.
/// As an orphan it is listed, and an operator can create a grain from it.
pub(super) fn keep_unknown(cluster: &Cluster, host: &HostFacts, actions: &mut Vec<HostAction>) {
    if cluster.generation() == 0 {
        return;
    }
    for (grain, data) in &host.data {
        let is_known = cluster.grains.contains_key(grain) || cluster.purged.contains(grain);
        let alive = host.runs.get(grain).is_some_and(|run| run.alive);
        let has_place = !host.orphans.contains_key(&(*grain, data.epoch));
        if !is_known && !alive && has_place {
            let name = orphan_snapshot_name(host, *grain, data);
            actions.push(HostAction::Orphan { grain: *grain, base: None, name });
        }
    }
}
