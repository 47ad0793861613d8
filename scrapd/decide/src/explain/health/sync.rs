//! The synchronous replication of grains, for `status` and `info`.

use scrap_schema::api::{GrainState, SyncStatus, SyncView};
use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::id::NodeId;
use scrap_schema::node::SyncReport;
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::subjects;
use crate::state::cluster::{Cluster, Grain};
use crate::state::refusal::Refusal;

/// Returns the view of the synchronous replication of a grain, if it has one.
#[must_use]
pub fn sync_view(input: &ViewInput<'_>, grain: &Grain) -> Option<SyncView> {
    let report = owner_report(input, grain);
    let interruption = grain.sync.interruption.as_ref();
    Some(SyncView {
        state: input.cluster.sync_status(grain)?,
        copy: grain.sync.copy.and_then(|copy| input.node_name(copy)),
        since: interruption.map(|it| it.since),
        why: interruption.map(|it| it.why.clone()),
        rounds_per_minute: report.map_or(0, |report| report.rounds_per_minute),
        delay_ms: report.map_or(0, |report| report.delay_ms),
        waiting_ms: long_wait(input, grain).map(Span::ms),
    })
}

fn owner_report<'a>(input: &'a ViewInput<'_>, grain: &Grain) -> Option<&'a SyncReport> {
    grain.owner.filter(|owner| input.is_online(*owner))?;
    input.owner_report(grain)?.sync.as_ref()
}

/// Returns for how long an answer has waited, if this is longer than the timeout of the policy.
fn long_wait(input: &ViewInput<'_>, grain: &Grain) -> Option<Span> {
    let waited = Span::from_secs(owner_report(input, grain)?.waiting_secs);
    (waited > input.cluster.policy_of(grain).replicate.sync_timeout()).then_some(waited)
}

/// Reports a grain that runs and cannot reach a synchronous copy, or only very slowly.
pub(super) fn reason(input: &ViewInput<'_>, grain: &Grain, state: GrainState) -> Option<Finding> {
    let runs = input.cluster.is_needed(grain) && state != GrainState::Lost;
    if let Some(waited) =
        long_wait(input, grain).filter(|_| runs && grain.sync.interruption.is_none())
    {
        let (name, waited) = (&grain.name, waited.rounded());
        let message = format!(
            "grain {name} has not answered for {waited}, because its writes are still on their way to its synchronous copy"
        );
        return Some(Finding::new(FindingCode::SyncSlow, subjects("grains", [name]), message));
    }
    let since = grain.sync.interruption.as_ref().filter(|_| runs)?.since;
    let code = match input.cluster.sync_status(grain)? {
        SyncStatus::Suspended => FindingCode::SyncSuspended,
        SyncStatus::Silent => FindingCode::SyncSilent,
        SyncStatus::Starting | SyncStatus::Active => return None,
    };
    let message = input.cluster.describe_sync(grain);
    let finding = Finding::new(code, subjects("grains", [&grain.name]), message).since(since);
    Some(Finding { hint: space_hint(input, grain).or(finding.hint), ..finding })
}

/// Returns how to free space, if a full pool interrupts the rounds of a grain.
fn space_hint(input: &ViewInput<'_>, grain: &Grain) -> Option<String> {
    let mut nodes = grain.owner.into_iter().chain(grain.standbys.iter().copied());
    let is_full =
        |it: &NodeId| input.is_online(*it) && input.observed.lacks_room_for_rounds(*it, grain);
    let (node, policy) = (input.node_label(nodes.find(is_full)?), &grain.spec.policy);
    Some(format!(
        "free space on node {node}, for example by keeping fewer `snapshots`: scrapctl edit policy {policy}"
    ))
}

/// Refuses a change that makes the policy of a grain synchronous while its owner cannot hold its answers. `after` is the
/// state with the change. A new grain is only placed on a node that can.
#[must_use]
pub fn sync_refusal(input: &ViewInput<'_>, after: &Cluster) -> Option<Refusal> {
    let is_sync = |cluster: &Cluster, grain: &Grain| cluster.policy_of(grain).replicate.is_sync();
    after.grains.values().filter(|grain| is_sync(after, grain)).find_map(|grain| {
        let before = input.cluster.grains.get(&grain.id).filter(|it| !is_sync(input.cluster, it))?;
        let owner = before.owner?;
        let why = input.observed.nodes.get(&owner)?.sync.as_ref()?;
        let (name, owner) = (&grain.name, input.node_label(owner));
        Some(Refusal::Impossible {
            why: format!("grain `{name}` cannot be synchronous on node {owner}, which {why}"),
            hint: format!("keep its present policy, or first move it to a node that can: scrapctl migrate {name} --to NODE"),
        })
    })
}
