//! The leader's loop: reads the state, calls `plan_cluster`, and proposes the commands that it returns. Runs on every
//! node, but does nothing while another node leads. Also answers renewals, changes the voters and runs fence agents.
//!
//! Makes no decisions: `scrap_decide::leader` returns the commands, and `scrap_decide::leader::voters` chooses the
//! voters.
//!
//! **Invariant:** each plan uses one reading of the clocks. The reports of the nodes are discarded when the leadership
//! ends.
//!
//! **Never:** pass its own decisions on to another leader. The next leader may have newer information.

pub(crate) mod outlooks;
mod power;
mod state;
mod view_input;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use scrap_decide::facts::availability::longest_silence;
use scrap_decide::facts::freshness::confirmations;
use scrap_decide::facts::observed::{LeaderContact, Observed};
use scrap_decide::leader::pace::{leader_pause, until_next_fencing_step};
use scrap_decide::leader::power_fencing::FencingRequest;
use scrap_decide::leader::{Blocked, lease, plan_cluster, voters};
use scrap_host::os::clock;
use scrap_host::os::fence::FenceDirs;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::NodeId;
use scrap_schema::node::{Renewal, RenewalAnswer};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::consensus::{COMMON_ROUND, Consensus, MembersError, NotLeader, ProposeError};
use crate::peer::certificates::CertificateManager;
use state::{Leader, LeaderMemory};

pub use state::LeaderState;

/// Maximum number of concurrent proposals in one round.
const PROPOSALS_AT_ONCE: usize = 64;
/// Pause after a majority has not confirmed a new leadership.
const RETRY: Duration = Duration::from_millis(500);
/// Shortest pause between two rounds, so that several changes at once cause one round only.
const SETTLE: Duration = Duration::from_millis(5);
/// Interval in which the leader checks the membership of the consensus.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);
/// Shortest interval, after a change.
const MEMBERS_SETTLE: Duration = Duration::from_millis(100);

/// Answers the renewal of a node, after a majority has confirmed that this node still leads. The confirmation begins
/// after the renewal was received.
///
/// # Errors
/// Returns an error if this node does not lead.
pub async fn renew(
    consensus: &Consensus,
    memory: &LeaderState,
    renewal: Renewal,
) -> Result<RenewalAnswer, NotLeader> {
    let now = clock::now();
    let has_news = !renewal.grains.is_empty();
    let present =
        consensus.read(|cluster| cluster.nodes.get(&renewal.node).and_then(|node| node.boot));
    let full = memory
        .change(|leader_memory| leader_memory.observed.record_renewal(&renewal, present, now));
    if has_news {
        memory.news.notify_one();
    } else {
        clock::sleep_aligned(COMMON_ROUND).await;
    }
    let index = consensus.confirm_leadership().await?;
    let (node, boot) = (renewal.node, renewal.boot);
    let (verdict, confirmed, silence) = consensus.read(|cluster| {
        memory.with(|observed, _| {
            let verdict = lease::renewal_verdict(cluster, observed, node, boot, Some(index));
            let confirmed = confirmations(cluster, observed, node);
            (verdict, confirmed, longest_silence(cluster, observed, now.boot))
        })
    });
    let verdict = verdict.ok_or(NotLeader { leader: None })?;
    Ok(RenewalAnswer { sent: renewal.sent, verdict, index, wants_full: !full, confirmed, silence })
}

/// Records why the daemon of a node is not ready, for the status of the cluster.
///
/// # Errors
/// Returns an error if this node does not lead.
pub fn record_not_ready(
    consensus: &Consensus,
    memory: &LeaderState,
    node: NodeId,
    why: String,
) -> Result<(), NotLeader> {
    let leadership = *consensus.leadership().borrow();
    if !leadership.is_leader {
        return Err(NotLeader { leader: leadership.leader });
    }
    let now = clock::boot_time();
    memory.change(|leader_memory| leader_memory.observed.record_not_ready(node, why, now));
    Ok(())
}

/// Runs the leader's loop whenever this node leads, until `shutdown` is cancelled.
pub async fn run(
    memory: LeaderState,
    fence_dirs: FenceDirs,
    certificates: CertificateManager,
    last_contact: impl Fn() -> Option<LeaderContact>,
    shutdown: CancellationToken,
) {
    let (consensus, me) = (certificates.consensus.clone(), certificates.me);
    let leader = Leader { consensus, memory, me, fence_dirs: fence_dirs.into() };
    let Leader { consensus, memory, .. } = &leader;
    let mut leadership = consensus.leadership();
    while !shutdown.is_cancelled() {
        if !leadership.borrow_and_update().is_leader {
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                () = shutdown.cancelled() => return,
            }
            continue;
        }
        // Read before this leader commits anything: nodes that register after this index register under this leader.
        let began = consensus.read(|cluster| cluster.index);
        if consensus.confirm_leadership().await.is_err() {
            shutdown.run_until_cancelled(tokio::time::sleep(RETRY)).await;
            continue;
        }
        let term = consensus.leadership().borrow().term;
        let name = consensus.read(|cluster| cluster.node_name(me));
        info!(node = %name, term, "leading");
        let earlier_contact = last_contact();
        // The time since the last renewal counts from now on, because renewals to the previous leader are unknown here.
        memory.change(|leader_memory| {
            // During a change of members no set of nodes is certain to contain a member of every earlier majority.
            let members = consensus.members();
            let voters = if members.joint { BTreeSet::new() } else { members.voters };
            let (term, me, began) = (Some(term), Some(me), Some(began));
            let observed = Observed {
                term,
                me,
                began,
                voters,
                earlier_contact,
                ..Observed::from(clock::now())
            };
            *leader_memory = LeaderMemory { observed, ..LeaderMemory::default() };
        });
        let leading = shutdown.child_token();
        let keeping = maintain_members(leader.clone(), certificates.clone(), leading.clone());
        let members = tokio::spawn(keeping);
        plan_while_leading(&leader, term, &shutdown).await;
        leading.cancel();
        if members.await.is_err() {
            warn!("the task that updates the members of the consensus failed");
        }
        memory.change(|leader_memory| *leader_memory = LeaderMemory::default());
        info!(node = %name, term, "not leading any more");
    }
}

async fn plan_while_leading(leader: &Leader, term: u64, shutdown: &CancellationToken) {
    let Leader { consensus, memory, .. } = leader;
    let mut power_cuts = JoinSet::new();
    let mut leadership = consensus.leadership();
    let mut changes = consensus.changes();
    let mut previous: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let present = *leadership.borrow_and_update();
        if !present.is_leader || present.term != term {
            return;
        }
        changes.mark_unchanged();
        let (plan, fencing_requests, pause) = plan(leader);
        power::start(leader, &mut power_cuts, fencing_requests);
        log_blocked(leader, &mut previous);
        let plans = !plan.is_empty();
        // Commands that cannot be committed at present are retried only after a longer pause. A leader that is cut off
        // can stay so for hours.
        let busy = propose(consensus, memory, plan).await && plans;
        let settled = Instant::now() + SETTLE;
        let pause = if busy { 2 * SETTLE } else { pause };
        tokio::select! {
            () = tokio::time::sleep(pause) => (),
            _ = changes.changed() => (),
            () = memory.news.notified() => (),
            _ = leadership.changed() => (),
            () = shutdown.cancelled() => return,
        }
        if Instant::now() < settled {
            tokio::time::sleep_until(settled).await;
        }
    }
}

/// Returns the commands and the power cuts of this round, and the pause until the next one.
fn plan(leader: &Leader) -> (Vec<Command>, Vec<FencingRequest>, Duration) {
    let now = clock::now();
    leader.consensus.read(|cluster| {
        leader.memory.change(|leader_memory| {
            leader_memory.observed.refresh(cluster, now);
            let plan = plan_cluster(cluster, &leader_memory.observed, now);
            let pause = clock::until_multiple(Duration::from_millis(leader_pause(&plan).ms()));
            let step = until_next_fencing_step(cluster, &leader_memory.observed, now.boot);
            let pause = step.map_or(pause, |step| pause.min(Duration::from_millis(step.ms())));
            leader_memory.waiting = plan.waiting;
            leader_memory.observed.record_decided(&plan.commands);
            (plan.commands, plan.cuts, pause)
        })
    })
}

/// Logs each reason to wait once, when it first appears.
fn log_blocked(leader: &Leader, previous: &mut BTreeMap<String, String>) {
    let waiting: BTreeMap<String, String> = leader.consensus.read(|cluster| {
        leader.memory.with(|_, waiting| {
            let describe =
                |waiting: &Blocked| (waiting.subject_in_words(cluster), waiting.reason.kind());
            waiting.iter().map(describe).map(|(subject, kind)| (subject, kind.to_owned())).collect()
        })
    });
    for (subject, reason) in &waiting {
        if previous.get(subject) != Some(reason) {
            debug!(subject, reason, "waits");
        }
    }
    *previous = waiting;
}

/// Proposes the commands. Returns whether all of them have a result.
async fn propose(consensus: &Consensus, memory: &LeaderState, commands: Vec<Command>) -> bool {
    let proposals = stream::iter(commands).map(|command| async move {
        let words = consensus.read(|cluster| cluster.with_names(&command.to_string()));
        let proposal = Proposal::own(clock::wall(), command);
        let command = proposal.command.clone();
        let result = consensus.decide(proposal).await;
        // Only these errors mean that the command was not committed. After others the result is unknown.
        if let Err(ProposeError::NoLeader { .. } | ProposeError::TooLarge { .. }) = &result {
            memory.change(|leader_memory| leader_memory.observed.record_not_proposed(&command));
        }
        (words, result)
    });
    let mut proposals = proposals.buffered(PROPOSALS_AT_ONCE);
    let mut all = true;
    while let Some((command, result)) = proposals.next().await {
        all &= result.is_ok();
        match result {
            Ok(committed) => match committed.outcome {
                Ok(_) => debug!(index = committed.index, command, "committed"),
                // The state has changed since the decision. The next round decides again.
                Err(refusal) => {
                    debug!(index = committed.index, command, %refusal, "without effect")
                }
            },
            Err(error @ ProposeError::NoLeader { .. }) => debug!(command, %error, "not committed"),
            Err(error) => warn!(command, %error, "not committed"),
        }
    }
    all
}

/// Logs a change of the members, with the names of the voters.
fn log_change(
    consensus: &Consensus,
    voters: &BTreeSet<NodeId>,
    changed: &Result<(), MembersError>,
) {
    match changed {
        Ok(()) => {
            let voters = consensus.read(|cluster| {
                voters.iter().map(|node| cluster.node_name(*node)).collect::<Vec<_>>().join(", ")
            });
            info!(voters, "members of the consensus changed");
        }
        Err(error) => {
            let error = consensus.read(|cluster| cluster.with_names(&error.to_string()));
            warn!(error, "cannot change the members of the consensus yet");
        }
    }
}

/// Changes the members of the consensus to match those of the cluster, one change at a time.
async fn maintain_members(
    Leader { consensus, memory, me, .. }: Leader,
    certificates: CertificateManager,
    leading: CancellationToken,
) {
    let mut changes = consensus.changes();
    loop {
        changes.mark_unchanged();
        let (present, caught_up) = (consensus.members(), consensus.up_to_date_members());
        let now = clock::now();
        let (voters, learners) = consensus.read(|cluster| {
            let voters = memory.with(|observed, _| {
                voters::choose(cluster, &present.voters, me, &caught_up, observed, now)
            });
            let peers = cluster.present_nodes().map(|node| (node.id, node.addresses.peer.clone()));
            (voters, peers.collect::<BTreeMap<NodeId, String>>())
        });
        let learn = learners.keys().filter(|node| !voters.contains(node));
        let has_learners = present.learners.iter().eq(learn);
        let stays = voters.contains(&me);
        let give = async {
            certificates.send_ca_key(voters.difference(&present.voters)).await?;
            if stays { Ok(()) } else { certificates.send_ca_key_to_voter(&voters).await }
        };
        let given = tokio::select! {
            given = give => given,
            () = leading.cancelled() => return,
        };
        if let Err(why) = &given {
            warn!(why, "cannot send the CA key to a new voter yet");
        }
        // While this node remains a voter, the others can request the key from it later.
        let may_go = given.is_ok() || stays;
        let changes_members = voters != present.voters || !has_learners || present.joint;
        if changes_members && may_go {
            let changed = tokio::select! {
                changed = consensus.set_members(voters.clone(), learners) => changed,
                // A leader that removes its own vote gets no answer. The next leader completes the change.
                () = leading.cancelled() => return,
            };
            log_change(&consensus, &voters, &changed);
        }
        let successor = consensus.read(|cluster| {
            voters::leadership_transfer_target(cluster, &consensus.members().voters, me, &caught_up)
        });
        if let Some(successor) = successor {
            let node = consensus.read(|cluster| cluster.node_name(successor));
            info!(node, "this node is being drained: transferring the leadership");
            consensus.transfer_leadership(Some(successor)).await;
        }
        // Reacts to changes soon: other nodes cannot call a leader that was removed, so another one has to take over.
        let settled = Instant::now() + MEMBERS_SETTLE;
        let news = async {
            let _ = changes.changed().await;
            tokio::time::sleep_until(settled).await;
        };
        tokio::select! {
            () = clock::sleep_aligned(MEMBERS_EVERY) => (),
            () = news => (),
            () = leading.cancelled() => return,
        }
    }
}
