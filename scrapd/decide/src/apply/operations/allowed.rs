//! Decides which operations the state of a grain permits.

use scrap_schema::id::{Name, NodeId};
use scrap_schema::operation::Work;
use scrap_schema::snapshot::Purpose;

use crate::apply::orphans;
use crate::apply::shared::require_program;
use crate::apply::snapshots::not_removed;
use crate::state::cluster::{Cluster, EpochRejection, Grain, Node, Stage};
use crate::state::refusal::Refusal;
use crate::state::rules::{awaited_backup, is_owner_confirmed_stopped};

/// Checks whether the state of the grain permits this operation. The leader decides whether there is a node for it.
pub(super) fn allowed(cluster: &Cluster, grain: &Grain, work: &Work) -> Result<(), Refusal> {
    let wrong = |is: &str| Err(Refusal::wrong_state(&grain.name, is));
    let owner = cluster.owner_of(grain);
    if let Work::Restore { snapshot, .. } = work {
        not_removed(grain, *snapshot)?;
    }
    match work {
        Work::Start { .. } | Work::Stop { .. } | Work::Restart { .. } if grain.is_volume() => {
            require_program(grain)
        }
        Work::Failover { to, .. } => {
            let Some(owner) = owner else { return wrong("not placed yet") };
            known_target(cluster, *to)?;
            // The owner has confirmed that it cannot begin the epoch and runs nothing of the grain.
            if grain.epoch_rejection == EpochRejection::Confirmed {
                return Ok(());
            }
            match owner.liveness.went_offline() {
                true => Ok(()),
                false => Err(Refusal::OwnerAlive {
                    name: grain.name.clone(),
                    owner: owner.name.to_string(),
                    is: "online".to_owned(),
                }),
            }
        }
        Work::Migrate { to, .. } => {
            known_target(cluster, *to)?;
            if to.is_some() && *to == grain.owner {
                return wrong("already on this node");
            }
            owner_answers(grain, owner)?;
            require_stable(grain)
        }
        Work::Restart { .. } if !grain.should_run() => wrong("stopped"),
        Work::Snapshot { name, .. } if has_snapshot(grain, name) => {
            Err(Refusal::name_taken("snapshot", name))
        }
        Work::Restart { .. } | Work::Restore { .. } | Work::Snapshot { .. } => {
            owner_answers(grain, owner)?;
            require_stable(grain)
        }
        Work::Promote { .. } => {
            orphans::promotable(cluster, work)?;
            let is_confirmed = is_owner_confirmed_stopped(cluster, grain);
            let is_sure = !grain.is_volume()
                && owner.is_some_and(|owner| grain.is_verified_stopped_on(&owner.liveness));
            if !is_sure && !is_confirmed {
                owner_answers(grain, owner)?;
            }
            require_stable(grain)
        }
        Work::Start { .. } | Work::Stop { .. } => Ok(()),
        Work::Create { .. }
        | Work::Drain { .. }
        | Work::Clone { .. }
        | Work::Fork { .. }
        | Work::Update { .. }
        | Work::Discard { .. } => Ok(()),
    }
}

/// Refuses unless the owner of a grain is online, has its data, and at most restarts it.
pub(in crate::apply) fn require_idle_owner(
    cluster: &Cluster,
    grain: &Grain,
) -> Result<(), Refusal> {
    owner_answers(grain, cluster.owner_of(grain))?;
    if matches!(grain.stage, Stage::Restarting { .. }) { Ok(()) } else { require_stable(grain) }
}

/// Refuses an operation that only the owner can perform while the owner is offline, because its return is uncertain.
fn owner_answers(grain: &Grain, owner: Option<&Node>) -> Result<(), Refusal> {
    match owner {
        Some(owner) if !owner.liveness.is_online() => {
            Err(Refusal::OwnerGone { name: grain.name.clone(), owner: owner.name.to_string() })
        }
        Some(_) | None => Ok(()),
    }
}

fn has_snapshot(grain: &Grain, name: &Name) -> bool {
    let mut names = grain.snapshots.iter().map(|snapshot| &snapshot.name.purpose);
    names.any(|purpose| *purpose == Purpose::User(name.clone()))
}

fn known_target(cluster: &Cluster, to: Option<NodeId>) -> Result<(), Refusal> {
    match to {
        Some(node) if !cluster.nodes.contains_key(&node) => Err(Refusal::no_node(node)),
        Some(_) | None => Ok(()),
    }
}

pub(super) fn require_stable(grain: &Grain) -> Result<(), Refusal> {
    let is = match (&grain.stage, grain.owner) {
        (Stage::Stable, Some(_)) if awaited_backup(grain).is_some() => "being restored",
        (Stage::Stable, Some(_)) => return Ok(()),
        (Stage::Stable | Stage::Unplaced, _) => "not placed yet",
        (Stage::Restarting { .. }, _) => "restarting",
        (Stage::Updating { .. }, _) => "being updated",
        (Stage::Restoring { .. }, _) => "being restored",
        (Stage::Cloning { .. }, _) => "still being created",
        (
            Stage::PreCopy { .. }
            | Stage::Quiescing { .. }
            | Stage::Released { .. }
            | Stage::Starting { .. },
            _,
        ) => "moving",
    };
    Err(Refusal::wrong_state(&grain.name, is))
}
