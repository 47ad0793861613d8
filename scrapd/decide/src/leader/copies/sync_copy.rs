//! Keeps the leader from removing the synchronous copy of a grain before its owner has replaced it.

use scrap_schema::command::{Command, SyncStep};

use crate::leader::plan::ClusterPlan;
use crate::state::cluster::Grain;

/// Changes the choice of copies that was just planned, if it removes the synchronous one.
pub(crate) fn keep_sync_copy(grain: &Grain, plan: &mut ClusterPlan) {
    let Some(copy) = grain.sync.copy.filter(|copy| grain.standbys.contains(copy)) else { return };
    let Some(Command::SetStandbys { grain: id, standbys, .. }) = plan.commands.last_mut() else {
        return;
    };
    if *id != grain.id || !standbys.insert(copy) || *standbys != grain.standbys {
        return;
    }
    plan.commands.pop();
    if !grain.sync.is_leaving {
        let (epoch, after, step) = (grain.epoch, grain.sync.changed, SyncStep::Replace);
        plan.commands.push(Command::AdvanceSync { grain: grain.id, epoch, after, step });
    }
}
