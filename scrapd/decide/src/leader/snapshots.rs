//! Removes the snapshots that the dashboard takes before it puts files back.
//!
//! **Invariant:** such a snapshot stays for a week.
//!
//! **Never:** remove a snapshot that a user has named.

use scrap_schema::command::Command;
use scrap_schema::snapshot::Snapshot;
use scrap_schema::unit::Span;

use super::plan::{ClusterPlan, PlannerInput};
use crate::state::cluster::Grain;

const KEPT_FOR: Span = Span::from_secs(7 * 24 * 3600);

/// Adds a command for each snapshot that has expired.
pub(super) fn expire(view: PlannerInput<'_>, grain: &Grain, plan: &mut ClusterPlan) {
    if !grain.is_free() || grain.trashed_until.is_some() || grain.app.interrupted_restore.is_some()
    {
        return;
    }
    let expired = grain
        .snapshots
        .iter()
        .filter(|it| is_before_put_back(it) && view.now.wall.since(it.created) > KEPT_FOR);
    plan.commands
        .extend(expired.map(|it| Command::RemoveSnapshot { grain: grain.id, snapshot: it.guid }));
}

/// Returns whether a snapshot has a name such as `before-put-back-20261120-140000-123`.
fn is_before_put_back(snapshot: &Snapshot) -> bool {
    let time = snapshot.user_name().and_then(|it| it.as_str().strip_prefix("before-put-back-"));
    time.is_some_and(|it| {
        it.split('-').map(str::len).eq([8, 6, 3])
            && it.bytes().all(|it| it == b'-' || it.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    use scrap_schema::snapshot::Purpose;

    use super::*;
    use crate::fixture::{TestCluster, WEB, snapshot};
    use crate::leader::plan_cluster;

    #[test]
    fn only_the_snapshot_of_a_put_back_expires_after_a_week() {
        for (name, days, expires) in [
            ("before-put-back-20261120-140000-123", 8, true),
            ("before-put-back-20261120-140000-123", 6, false),
            ("before-put-back-of-my-thesis", 8, false),
        ] {
            let (mut world, mut taken) = (TestCluster::web(&[]), snapshot("1.5"));
            taken.name.purpose = Purpose::User(name.parse().unwrap());
            taken.created = world.now.wall - Span::from_secs(days * 24 * 3600);
            let removal = Command::RemoveSnapshot { grain: WEB, snapshot: taken.guid };
            world.cluster.grains.get_mut(&WEB).unwrap().snapshots.push(taken);
            let plan = plan_cluster(&world.cluster, &world.observed, world.now);
            assert_eq!(plan.commands.contains(&removal), expires, "{name} after {days} days");
        }
    }
}
