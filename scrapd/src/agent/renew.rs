//! Registers this start of the daemon and renews the lease of the node. Each renewal contains the reports that have
//! changed.
//!
//! The lease counts from the time when the renewal was *sent*, and only when this node has applied what the leader had
//! applied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::ActionFailure;
use scrap_decide::state::refusal::Refusal;
use scrap_host::os::clock;
use scrap_host::runtime::guard::Token;
use scrap_schema::command::Command;
use scrap_schema::id::{BootId, GrainId, NodeId};
use scrap_schema::node::{
    Addresses, DiskFacts, GrainReport, NodeFacts, Renewal, RenewalAnswer, RenewalStatus,
};
use scrap_schema::timing::Timing;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::leader::{self, LeaderState};
use crate::local::LocalNode;
use crate::local::agent_state::update::Update;
use crate::logging::chain;
use crate::peer::client::PeerError;

/// Shortest pause between two renewals, even if an urgent report has changed.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Pause after a failed registration.
const RETRY: Duration = Duration::from_millis(300);
/// Interval in which a node with a leader checks whether it still has one.
const REMOVAL_CHECK: Duration = Duration::from_secs(1);

/// The handles and facts with which a node renews its lease.
pub struct Renewer {
    /// The node that holds the lease.
    pub local: Arc<LocalNode>,
    /// Answers the renewals while this node leads.
    pub leader: LeaderState,
    /// The addresses under which other nodes reach this one.
    pub addresses: Addresses,
    /// The facts about this machine.
    pub facts: NodeFacts,
    /// Ends the daemon if the node was removed from the cluster.
    pub daemon: CancellationToken,
}

/// The reports that the leader has received from this node.
#[derive(Default)]
struct LastReport {
    leader: Option<(NodeId, u64)>,
    reports: BTreeMap<GrainId, GrainReport>,
    disks: Vec<DiskFacts>,
    full: bool,
}

impl LastReport {
    /// Returns whether the next renewal contains all reports. Before there are any, it must not look as if this node had
    /// no data.
    fn needs_all(&self, reports: Option<&BTreeMap<GrainId, GrainReport>>) -> bool {
        reports.is_some() && !self.full
    }
}

/// Registers this start of the daemon and renews its lease until `shutdown` is cancelled. Ends the daemon if the node
/// was removed from the cluster.
pub async fn renewals(renewer: Renewer, shutdown: CancellationToken) {
    tokio::select! {
        () = renew_until_shutdown(&renewer, &shutdown) => (),
        () = exit_when_removed(&renewer.local) => {
            warn!("this node was removed from the cluster: shutting down");
            end_removed_node(&renewer, &shutdown).await;
        }
    }
}

/// Returns when this node was removed but did not receive the log entry, because it was off or was the leader until
/// then.
async fn exit_when_removed(local: &LocalNode) {
    loop {
        // A node that the leader reaches receives the entry that removes it.
        let pause = if local.consensus.live_leader().is_some() { REMOVAL_CHECK } else { RETRY };
        clock::sleep_aligned(pause).await;
        if local.consensus.live_leader().is_none() && local.certificates.is_removed().await {
            return;
        }
    }
}

async fn renew_until_shutdown(renewer: &Renewer, shutdown: &CancellationToken) {
    let local = &*renewer.local;
    let mut last_report = LastReport::default();
    while !shutdown.is_cancelled() {
        let Some(boot) = ensure_registered(renewer, shutdown).await else { return };
        if local.host.guard.is_registration_closed(boot) {
            info!("scrap-guard has reported that no grain runs here any more: registering again");
            local.agent.with(|state| state.boot = None);
            continue;
        }
        let timing = local.consensus.read(|cluster| cluster.timing());
        let renewal = renew_once(renewer, boot, timing, &mut last_report);
        let Some(verdict) = shutdown.run_until_cancelled(renewal).await else { return };
        match verdict {
            Some(RenewalStatus::Granted) | None => (),
            Some(RenewalStatus::Suspected | RenewalStatus::Unregistered) => {
                info!("the leader does not renew the lease any more: registering again");
                local.agent.with(|state| state.boot = None);
                continue;
            }
            Some(RenewalStatus::Removed) => {
                warn!("this node is not a member of the cluster any more: shutting down");
                end_removed_node(renewer, shutdown).await;
                return;
            }
        }
        pause(local, timing, &last_report, shutdown).await;
    }
}

/// Returns the registration of this start. Registers it if necessary.
async fn ensure_registered(renewer: &Renewer, shutdown: &CancellationToken) -> Option<BootId> {
    loop {
        if let Some(boot) = renewer.local.agent.with(|state| state.boot) {
            return Some(boot);
        }
        match register(renewer).await {
            Ok(boot) => return Some(boot),
            Err(NotRegistered::Refused(refusal)) => {
                warn!(%refusal, "this node is not a member of the cluster: shutting down");
                end_removed_node(renewer, shutdown).await;
                return None;
            }
            Err(NotRegistered::NotNow) => (),
        }
        shutdown.run_until_cancelled(tokio::time::sleep(RETRY)).await?;
    }
}

/// Ends the daemon of a node that was removed. Waits until its vote has passed to another node, because nothing can be
/// committed without it until then, and it may be the only voter. Deletes the CA key after that.
async fn end_removed_node(renewer: &Renewer, shutdown: &CancellationToken) {
    let local = &*renewer.local;
    let votes = || local.consensus.members().voters.contains(&local.me);
    let removed = wait_until_removed(local);
    tokio::pin!(removed);
    while votes() {
        tokio::select! {
            () = tokio::time::sleep(PAUSE_MIN) => (),
            // A removed node does not receive the log any more, so it may not receive the entry that ends its vote.
            () = &mut removed => break,
            () = shutdown.cancelled() => return,
        }
    }
    local.certificates.release_ca_key().await;
    renewer.daemon.cancel();
}

/// Returns when another node reports that this one was removed.
async fn wait_until_removed(local: &LocalNode) {
    while !local.certificates.is_removed().await {
        tokio::time::sleep(RETRY).await;
    }
}

enum NotRegistered {
    /// The cluster has no such member.
    Refused(Refusal),
    /// There is no leader at present, a lease has to expire first, or the machine provides no random numbers.
    NotNow,
}

/// Tries to register this start once.
async fn register(renewer: &Renewer) -> Result<BootId, NotRegistered> {
    let local = &*renewer.local;
    require_closed_lease_expired(local)?;
    let boot = BootId(new_start_id());
    let token = Token::generate().map_err(|why| {
        warn!(%why, "this machine provides no random numbers");
        NotRegistered::NotNow
    })?;
    let command = Command::RegisterNode {
        node: local.me,
        boot,
        addresses: renewer.addresses.clone(),
        facts: renewer.facts.clone(),
        seal: local.host.guard.is_on().then(|| token.hash()),
        again: local.agent.with(|state| state.registered.is_some()),
        seen: Some(local.consensus.read(|cluster| cluster.index)),
    };
    let committed = local.consensus.propose_own(command).await.map_err(|error| {
        tracing::debug!(%error, "not registered yet");
        NotRegistered::NotNow
    })?;
    committed.outcome.map_err(|refusal| {
        // An earlier registration is not applied on this node yet.
        let is_early = matches!(refusal, Refusal::OutOfDate { .. });
        if is_early { NotRegistered::NotNow } else { NotRegistered::Refused(refusal) }
    })?;
    // The report of the guard can have been committed just before this registration.
    require_closed_lease_expired(local)?;
    info!(node = %local.name, index = committed.index, "registered");
    // The guard comes first: nothing that needs the lease starts before the registration below.
    local.host.guard.register(local.me, boot, &token);
    local.agent.with(|state| {
        state.boot = Some(boot);
        state.registered = Some(committed.index);
        ActionFailure::retry_after_registration(&mut state.facts.failed);
    });
    local.agent.wake();
    Ok(boot)
}

/// Fails while a start in progress could use a late grant for a registration that the guard has closed.
fn require_closed_lease_expired(local: &LocalNode) -> Result<(), NotRegistered> {
    let Some(written) = local.host.guard.closed_lease() else { return Ok(()) };
    let timing = local.consensus.read(|cluster| cluster.timing());
    let is_valid = local.agent.with(|state| {
        // What an earlier daemon has written can be from another boot clock.
        let written = state.registered.map(|_| written);
        state.lease_holder.close(timing, written, clock::boot_time())
    });
    if is_valid { Err(NotRegistered::NotNow) } else { Ok(()) }
}

/// Returns a number that no other start of a daemon has.
fn new_start_id() -> u64 {
    let (high, low) = uuid::Uuid::now_v7().as_u64_pair();
    // Uses the random half, with 53 bits, because every JSON parser can read such a number.
    (high.rotate_left(17) ^ low) >> 11
}

async fn renew_once(
    renewer: &Renewer,
    boot: BootId,
    timing: Timing,
    last_report: &mut LastReport,
) -> Option<RenewalStatus> {
    let local = &*renewer.local;
    let leadership = *local.consensus.leadership().borrow();
    let leader = leadership.leader?;
    if last_report.leader != Some((leader, leadership.term)) {
        *last_report =
            LastReport { leader: Some((leader, leadership.term)), ..LastReport::default() };
    }
    let (usage, pool, network, reports, previous_run_end, orphans) = local.agent.with(|state| {
        let (pool, network) = (state.facts.pool.clone(), state.network.clone());
        let orphans = state.facts.orphans.keys().copied().collect();
        (state.usage, pool, network, state.reports.clone(), state.previous_run_end, orphans)
    });
    let (full, now) = (last_report.needs_all(reports.as_ref()), clock::now());
    let reports = reports.unwrap_or_default();
    let (pools, disks, encryption) = local
        .agent
        .with(|state| (state.facts.pools.clone(), state.disks.clone(), state.encryption.clone()));
    let renewal = Renewal {
        node: local.me,
        boot,
        term: Some(leadership.term),
        sent: now.boot,
        wall: now.wall,
        usage,
        pool,
        pools,
        disks: (!last_report.full || disks != last_report.disks).then(|| disks.clone()),
        encryption: local.certificates.files.disk_key().map(|_| encryption.unwrap_or_default()),
        network,
        runtime: local.host.runtime.problem(),
        apps: scrap_host::app::missing_programs(),
        sync: super::gates::obstacle(local),
        limits: local.host.runtime.limits_error(),
        previous_run_end,
        orphans: Some(orphans),
        full,
        grains: changed_reports(last_report, &reports),
    };
    let Some(answer) = send_renewal(renewer, leader, renewal, timing).await else {
        // The leader may have received the reports, so the next renewal cannot only contain what has changed since the
        // one before.
        *last_report = LastReport { leader: last_report.leader, ..LastReport::default() };
        return None;
    };
    last_report.full = !answer.wants_full;
    last_report.disks = disks;
    last_report.reports = if last_report.full { reports } else { BTreeMap::new() };
    let verdict = answer.verdict;
    local.agent.with(|state| state.contact.record_answer(leader, now.wall, answer.silence));
    local.agent.update(vec![Update::Answered(answer, clock::boot_time())]);
    Some(verdict)
}

fn changed_reports(
    last_report: &LastReport,
    reports: &BTreeMap<GrainId, GrainReport>,
) -> BTreeMap<GrainId, Option<GrainReport>> {
    let changed =
        reports.iter().filter(|(grain, report)| last_report.reports.get(grain) != Some(report));
    let gone = last_report.reports.keys().filter(|grain| !reports.contains_key(grain));
    let changed = changed.map(|(grain, report)| (*grain, Some(report.clone())));
    changed.chain(gone.map(|grain| (*grain, None))).collect()
}

async fn send_renewal(
    renewer: &Renewer,
    leader: NodeId,
    renewal: Renewal,
    timing: Timing,
) -> Option<RenewalAnswer> {
    let local = &*renewer.local;
    if leader == local.me {
        return leader::renew(&local.consensus, &renewer.leader, renewal).await.ok();
    }
    let sent = renewal.sent;
    let limit = Duration::from_millis(timing.suspect.ms());
    let answer = tokio::select! {
        answer = local.peers.renew(leader, &renewal, limit) => answer,
        // A machine without power does not refuse the connection, so the call could last until its limit. The next
        // leader already measures for how long this node has not renewed its lease.
        () = wait_for_other_leader(local, leader) => return None,
    };
    match answer {
        Ok(answer) => Some(answer),
        // The leader rejects the renewals of a removed node without reading them.
        Err(PeerError::Removed(_)) => {
            let (verdict, confirmed, silence) = (RenewalStatus::Removed, BTreeMap::new(), None);
            Some(RenewalAnswer { sent, verdict, index: 0, wants_full: false, confirmed, silence })
        }
        Err(error) => {
            tracing::debug!(error = chain(&error), "renewal not answered");
            None
        }
    }
}

async fn wait_for_other_leader(local: &LocalNode, than: NodeId) {
    let mut leadership = local.consensus.leadership();
    let another =
        leadership.wait_for(|present| present.leader.is_some_and(|leader| leader != than));
    // This fails only when the consensus has ended.
    let _ = another.await;
}

/// Waits until the next renewal is due. Returns earlier if there is a new leader, which has no report of this node yet,
/// or if the leader waits for a change.
async fn pause(
    local: &LocalNode,
    timing: Timing,
    last_report: &LastReport,
    shutdown: &CancellationToken,
) {
    let earliest = tokio::time::Instant::now() + PAUSE_MIN;
    // The leader confirms renewals that arrive together with one round of messages.
    let next = clock::sleep_aligned(Duration::from_millis(timing.renew.ms()));
    tokio::pin!(next);
    let mut leadership = local.consensus.leadership();
    loop {
        let leader = leadership.borrow_and_update().leader;
        let is_new = leader.is_some() && leader != last_report.leader.map(|(leader, _)| leader);
        if is_new || is_urgent(local, last_report) {
            return tokio::time::sleep_until(earliest).await;
        }
        tokio::select! {
            () = &mut next => return,
            _ = leadership.changed() => (),
            () = local.agent.reports_updated.notified() => (),
            () = shutdown.cancelled() => return,
        }
    }
}

/// Returns whether the leader waits for a changed report: in an operation, or in a failover to a synchronous copy.
fn is_urgent(local: &LocalNode, last_report: &LastReport) -> bool {
    local.with_states(|cluster, state| {
        state.reports.iter().flatten().any(|(grain, report)| {
            let worked_on =
                cluster.grains.get(grain).is_some_and(|grain| grain.operation.is_some());
            let received = last_report.reports.get(grain);
            let after_stop = |it: &GrainReport| it.sync.as_ref()?.after_stop;
            worked_on && has_news(received, report)
                || received.is_some_and(|it| after_stop(it) != after_stop(report))
        })
    })
}

/// Returns whether a report differs from the one that the leader has received, in more than the progress of streams.
/// The progress changes all the time, and is sent with the regular renewals.
fn has_news(received: Option<&GrainReport>, report: &GrainReport) -> bool {
    let without_progress = |report: &GrainReport| {
        let mut report = report.clone();
        for copy in report.copies.values_mut() {
            copy.sending = copy.sending.map(|_| Default::default());
        }
        report
    };
    received != Some(report) && received.map(without_progress) != Some(without_progress(report))
}

#[cfg(test)]
mod tests;
