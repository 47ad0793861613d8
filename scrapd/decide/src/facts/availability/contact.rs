//! Finds the beginning of outages that began while the cluster had no leader.
//!
//! A new leader counts the silence of a node from its own beginning, but the node may have been off for hours. The last
//! contact of this leader with an earlier one limits that time: the earlier leader had contact with the node just before.

use scrap_schema::availability::{OutageCause, OutageReport};
use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::time::{BootTime, Now, Timestamp};
use scrap_schema::timing::Timing;
use scrap_schema::unit::Span;

use crate::facts::host::Lease;
use crate::facts::observed::{LeaderContact, Observed};
use crate::state::cluster::{Cluster, Grain, Liveness, Node};
use crate::state::rules::LONG_PAUSE;

/// Follows the contact of this node with the leaders.
#[derive(Debug, Clone, Default)]
pub struct ContactTracker {
    /// The last contact.
    pub last: Option<LeaderContact>,
    /// The result of [`longest_silence`] in the last answer of a leader.
    silence: Option<Span>,
    /// The present leader with its term, and since when it has been known here.
    present: Option<((NodeId, u64), BootTime)>,
}

impl ContactTracker {
    /// Records the answer of a leader to a renewal.
    pub fn record_answer(&mut self, leader: NodeId, sent: Timestamp, silence: Option<Span>) {
        self.silence = silence;
        if let Some(last) = &mut self.last {
            last.answered = Some((leader, sent));
        }
    }

    /// Records the present leader with its term, and the lease of this node.
    pub fn advance(
        &mut self,
        leader: Option<(NodeId, u64)>,
        lease: Lease,
        timing: Timing,
        now: Now,
    ) {
        let known = self.present.filter(|(known, _)| Some(*known) == leader);
        self.present = known.or(leader.map(|leader| (leader, now.boot)));
        // A leader suspects no node before it has led for this time.
        if let (Some((_, since)), Some(granted)) = (self.present, lease.granted)
            && granted >= since + timing.suspect + LONG_PAUSE
        {
            let at = now.wall - now.boot.since(granted);
            let answered = self.last.and_then(|last| last.answered);
            self.last = Some(LeaderContact { at, silence: self.silence, answered });
        }
    }
}

/// Returns the longest time without contact between the leader and an online node.
#[must_use]
pub fn longest_silence(cluster: &Cluster, observed: &Observed, now: BootTime) -> Option<Span> {
    cluster.online_nodes().map(|node| observed.silence(node.id, node.boot, now)).max()
}

/// Returns the commands that extend the outages on nodes that have never reported to this leader.
pub(crate) fn backdate_outages(cluster: &Cluster, observed: &Observed) -> Vec<Command> {
    let Some(contact) = observed.earlier_contact else { return Vec::new() };
    let backdate = |node: &Node| {
        let (Liveness::Suspect { last_contact, .. } | Liveness::Fenced { last_contact }) =
            node.liveness
        else {
            return None;
        };
        let is_late = last_contact >= observed.since_wall || cluster.is_stale_generation(node);
        let has_registered = observed.began.is_some_and(|began| node.since > began);
        if !is_late || has_registered || observed.nodes.contains_key(&node.id) {
            return None;
        }
        let begin = contact.at - contact.silence.unwrap_or(cluster.timing().suspect);
        // If the new leader has just returned, `contact.at` is from before its own outage.
        let answered = contact.answered.filter(|(leader, _)| *leader == node.id);
        let begin = answered.map_or(begin, |(_, at)| begin.max(at));
        let report = |grain: &Grain| {
            let history = cluster.outages.get(&grain.id)?;
            let open = history.open.filter(|it| it.cause == OutageCause::NodeUnresponsive)?;
            let (epoch, cause) = (grain.epoch, open.cause);
            let begin = begin.max(grain.started.unwrap_or(begin));
            let report =
                OutageReport { grain: grain.id, epoch, begin, end: Some(open.begin), cause };
            history.lacks(&report, epoch).then_some(report)
        };
        let owned = cluster.grains.values().filter(|grain| grain.owner == Some(node.id));
        let outages: Vec<_> = owned.filter_map(report).take(super::tracker::REPORTS_MAX).collect();
        (!outages.is_empty()).then_some(Command::RecordOutages { node: node.id, outages })
    };
    cluster.nodes.values().filter_map(backdate).collect()
}
