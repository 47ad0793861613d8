//! Returns the state of the voters, and the effect of losing one more. [`crate::explain::quorum_report`] contains the
//! sentences about the next failure.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::spec::FailoverMode;

use super::input::ViewInput;
use super::text::{about_cluster, count};
use super::{child_datasets, copies, maintenance, zones};
use crate::explain::quorum_report::{Quorum, voters_missing_for_failover};
use crate::state::cluster::Grain;

/// Describes the effect of losing one more voter, as far as this node can tell.
#[must_use]
pub fn next_loss(input: &ViewInput<'_>) -> String {
    if input.raft.leader.is_none() {
        return "this node has no contact with a leader: it accepts no changes, and the state of the voters is unknown"
            .to_owned();
    }
    let leased = |grain: &&Grain| grain.should_run() && input.cluster.is_under_lease(grain);
    let leased = input.cluster.grains.values().filter(leased).count();
    Quorum::of(input.cluster, &input.raft.voters).next_loss(leased)
}

/// Describes properties of the cluster that its operator may have chosen, such as grains in maintenance. They do not
/// affect its health.
#[must_use]
pub fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let all = [
        super::disks::notices(input),
        super::encryption::notices(input),
        super::space::notices(input),
        zones::notices(input),
        maintenance::notices(input),
        copies::notices(input),
        super::shared::notices(input),
        child_datasets::notices(input),
        super::backups::notices(input),
        super::protection::notices(input.cluster),
        super::updates::notices(input.cluster),
        super::notifiers::notices(input),
        super::routes::notices(input),
        super::git::notices(input),
    ];
    let too_few = |text| about_cluster(FindingCode::TooFewVoters, text);
    let all =
        no_automatic_failover(input).map(too_few).into_iter().chain(all.into_iter().flatten());
    all.map(|it| Finding { message: input.cluster.with_nouns(&it.message), ..it }).collect()
}

/// Describes a cluster with too few voters for the automatic failover that the policies of its grains require.
fn no_automatic_failover(input: &ViewInput<'_>) -> Option<String> {
    // Without a leader nothing fails over, and the reasons already contain that.
    input.raft.leader?;
    let missing = voters_missing_for_failover(input.cluster)?;
    let is_affected = |grain: &Grain| {
        let owner = input.cluster.owner_of(grain);
        // The remaining voter can cut the power of the owner. That replaces the lease.
        let has_power_fencing = owner.is_some_and(|owner| {
            owner.spec.fence.is_some() && !input.raft.voters.contains(&owner.id)
        });
        grain.should_run()
            && input.cluster.policy_of(grain).failover.mode == FailoverMode::Auto
            && input.cluster.disarmed(grain.owner).is_none()
            && !has_power_fencing
    };
    if !input.cluster.grains.values().any(is_affected) {
        return None;
    }
    let more = match missing {
        1 => "a third node that can vote",
        _ => "two more nodes that can vote",
    };
    Some(format!(
        "automatic failover is off: it needs {more}; a small machine without grains is enough (`scrapctl node add NAME --role witness`)"
    ))
}

/// Describes a quorum that cannot lose another voter, or that is lost already.
pub(super) fn quorum_warning(input: &ViewInput<'_>) -> Option<String> {
    // Without a leader it is unknown which voters are online.
    input.raft.leader?;
    let voters = &input.raft.voters;
    let quorum = Quorum::of(input.cluster, voters);
    let (online, needed) = (quorum.answering, quorum.needed());
    if voters.len() <= 2 || online > needed || online == voters.len() {
        return None;
    }
    let all = count(voters.len(), "voter");
    let has_leases = input.cluster.grains.values().any(|it| it.armed);
    let stop = if has_leases { ", and grains with automatic failover stop" } else { "" };
    Some(match online < needed {
        true => format!("{online} of {all} online, {needed} needed: nothing can be changed"),
        false => {
            format!("{online} of {all} online: if one more is lost, nothing can be changed{stop}")
        }
    })
}
