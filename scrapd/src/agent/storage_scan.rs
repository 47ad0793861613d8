//! Part of `agent`: reads regularly what is on the storage, because operators and other programs can change it. Detects
//! within half a minute if a dataset was renamed, destroyed or rolled back by hand. If an action fails because of this,
//! the dataset is read immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use scrap_decide::apply::proposal_policy::needs_secrets;
use scrap_decide::node::ActionLock;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{Dataset, DatasetId, DatasetRole, Datasets as _};
use scrap_schema::id::{Epoch, GrainId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::unit::Bytes;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::child_datasets::report_child_datasets;
use crate::local::LocalNode;
use crate::local::agent_state::AgentState;
use crate::local::agent_state::update::Update;
use crate::local::datasets::orphan_facts;
use crate::local::datasets::rescan::{ChangedBy, guids, may_change_dataset, rescan_dataset};
use crate::local::host_alerts::report_problem;
use crate::logging::chain;

/// Pause between two scans. Each scan lists the whole pool once.
const EVERY: Duration = Duration::from_secs(30);

/// First and longest pause between two attempts to measure an orphan, which can require reading all of it. The pause
/// doubles with each attempt.
const RETRY: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(3600));

/// The time of the next attempt for each orphan that could not be measured, and the pause after it.
#[derive(Default)]
struct RetryTimes(BTreeMap<(GrainId, Epoch), (Instant, Duration)>);

impl RetryTimes {
    /// Returns whether an attempt is due. If so, counts it as made.
    fn is_due(&mut self, orphan: (GrainId, Epoch), now: Instant) -> bool {
        let (first, longest) = RETRY;
        let (due, pause) = self.0.entry(orphan).or_insert((now, first));
        let is_due = *due <= now;
        if is_due {
            *due = now + *pause;
            *pause = longest.min(*pause * 2);
        }
        is_due
    }
}

/// Scans the storage until `shutdown` is cancelled.
pub(super) async fn scan_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut tries = RetryTimes::default();
    let mut measuring = tokio::task::JoinSet::new();
    loop {
        check_state(&local).await;
        clear_secrets(&local);
        let mut orphans = tokio::select! {
            orphans = scan_changes(&local) => orphans,
            () = shutdown.cancelled() => return,
        };
        // One orphan at a time, in parallel with the scans, because measuring can require reading all of it.
        while measuring.try_join_next().is_some() {}
        if measuring.is_empty() {
            let now = Instant::now();
            orphans.retain(|(key, _)| tries.is_due(*key, now));
            measuring.spawn(measure(local.clone(), orphans));
        }
        tokio::select! {
            () = tokio::time::sleep(EVERY) => (),
            () = shutdown.cancelled() => return,
        }
    }
}

/// Removes the secrets of all grains that do not run on this node from memory.
fn clear_secrets(local: &LocalNode) {
    // A grain that is being started has secrets before it runs. The two locks are taken one after the other, never
    // together.
    let mut grains = local.consensus.read(|cluster| needs_secrets(cluster, local.me));
    grains.extend(local.agent.with(|state| state.alive_grains().collect::<Vec<_>>()));
    if let Err(error) = local.host.secrets.retain_grains(&grains) {
        warn!(%error, "cannot remove the secrets of grains that do not run here");
    }
}

/// Checks the replicated state on this node for contradictions. A contradiction is a bug or damage on the disk, so it
/// is reported as an alert.
async fn check_state(local: &LocalNode) {
    let found = local.consensus.read(scrap_decide::state::check::check_invariants);
    let Some(first) = found.first() else { return };
    let all: Vec<String> = found.iter().map(ToString::to_string).collect();
    error!(contradictions = all.join("; "), "the replicated state contradicts itself");
    let more = match found.len() {
        1 => String::new(),
        many => format!(", and {} more", many - 1),
    };
    let message = format!(
        "its replicated state contradicts itself ({first}{more}): this is a bug in SCRAP or damage on its disk; keep its log and data folder, and report the bug"
    );
    report_problem(local, "the state of the cluster", message).await;
}

/// Reads what has changed. Returns the orphans that are not measured yet.
pub(super) async fn scan_changes(local: &LocalNode) -> Vec<((GrainId, Epoch), Dataset)> {
    let list = match local.host.datasets.list().await {
        Ok(list) => list,
        Err(error) => {
            warn!(error = chain(&error), "cannot list the datasets of this node");
            return Vec::new();
        }
    };
    match local.host.datasets.other_datasets().await {
        Ok(others) => {
            local.agent.update(vec![Update::Incomplete(others.incomplete)]);
            report_child_datasets(local, &others.children).await;
        }
        Err(error) => {
            warn!(error = chain(&error), "cannot list the child datasets of grains")
        }
    }
    record_sizes(local, &list).await;
    for grain in local.agent.with(|state| changed_grains(state, &list)) {
        // If an action uses the dataset at present, it reads the dataset when it ends.
        let Some(lock) = local.agent.reserve(ActionLock::Dataset(grain)) else { continue };
        rescan_dataset(local, grain, ChangedBy::Operator).await;
        drop(lock);
    }
    for template in local.agent.with(|state| changed_templates(state, &list)) {
        let Some(lock) = local.agent.reserve(ActionLock::Template(template)) else { continue };
        let before = local.agent.with(|state| state.facts.templates.get(&template).copied());
        match local.host.datasets.get(DatasetId::Template(template)).await {
            Ok(dataset) => {
                let sealed = dataset.as_ref().and_then(sealed_snapshot);
                if sealed != before {
                    let template = local.with_names(&template.to_string());
                    warn!(template, "the template was changed by an operator or another program");
                }
                local.agent.update(vec![Update::Template(template, sealed)]);
            }
            Err(error) => debug!(%template, error = chain(&error), "cannot read the template"),
        }
        drop(lock);
    }
    local.agent.with(|state| new_orphans(state, list))
}

/// Records the sizes of the datasets that grains write to. A grain without copies takes no snapshots, so no action
/// reads its dataset.
async fn record_sizes(local: &LocalNode, list: &[Dataset]) {
    for dataset in list.iter().filter(|it| it.role == DatasetRole::Owner) {
        let DatasetId::Grain(grain) = dataset.id else { continue };
        let mut live = dataset.live;
        // This backend has to read all directories for a current size.
        if matches!(local.host.datasets, AnyDatasets::Dir(_))
            && local.grain_is(grain, |it| it.spec.has_auto_disk() && it.standbys.is_empty())
        {
            live = local.host.datasets.written(dataset.id).await.map_or(live, |it| it.head);
        }
        let used = Bytes(dataset.used.0.saturating_sub(dataset.live.0).saturating_add(live.0));
        local.agent.with(|state| {
            // With other snapshots, an action has read the dataset after the listing.
            let data = state.facts.data.get_mut(&grain);
            if let Some(data) = data.filter(|it| it.snapshots == dataset.snapshots) {
                (data.used, data.live) = (used, live);
            }
        });
    }
}

/// Measures orphans. Logs each failure; the attempt is repeated after a pause.
async fn measure(local: Arc<LocalNode>, orphans: Vec<((GrainId, Epoch), Dataset)>) {
    for ((grain, epoch), orphan) in orphans {
        match orphan_facts(&local.host, &orphan).await {
            Ok(Some(facts)) => local.agent.update(vec![Update::Measured(grain, epoch, facts)]),
            Ok(None) => (),
            Err(error) => {
                let error = chain(error.as_ref());
                let (grain, error) = (local.grain_name(grain), local.with_names(&error));
                warn!(grain, %epoch, error, "an orphan could not be measured");
            }
        }
    }
}

/// Returns the orphans whose own amount of data is unknown. They are not measured when the daemon starts, because that
/// would delay the start.
fn new_orphans(state: &AgentState, list: Vec<Dataset>) -> Vec<((GrainId, Epoch), Dataset)> {
    let orphans = list.into_iter().filter_map(|dataset| match dataset.id {
        DatasetId::Orphan(grain, epoch) => Some(((grain, epoch), dataset)),
        DatasetId::Grain(_) | DatasetId::Template(_) => None,
    });
    let is_measured =
        |key: &(GrainId, Epoch)| state.facts.orphans.get(key).is_some_and(|it| it.newer.is_some());
    orphans.filter(|(key, _)| !is_measured(key)).collect()
}

/// Returns the sealed snapshot of a template, if it is complete.
fn sealed_snapshot(template: &Dataset) -> Option<Guid> {
    template.snapshots.last().map(|sealed| sealed.guid)
}

/// Returns the templates that were added, removed or replaced since the last scan.
fn changed_templates(state: &AgentState, list: &[Dataset]) -> Vec<TemplateId> {
    let listed: BTreeMap<TemplateId, Guid> = list
        .iter()
        .filter_map(|dataset| match dataset.id {
            DatasetId::Template(template) => Some((template, sealed_snapshot(dataset)?)),
            DatasetId::Orphan(..) | DatasetId::Grain(_) => None,
        })
        .collect();
    let believed = &state.facts.templates;
    let all: BTreeSet<TemplateId> = believed.keys().chain(listed.keys()).copied().collect();
    all.into_iter().filter(|template| believed.get(template) != listed.get(template)).collect()
}

/// Returns everything that can be the start of a stream.
fn bases(snapshots: &[Snapshot], bookmarks: &[Snapshot]) -> [BTreeSet<Guid>; 2] {
    [guids(snapshots), guids(bookmarks)]
}

/// Returns the grains whose dataset was added, removed, or has other snapshots than the known ones. Leaves out grains
/// with an action in progress.
fn changed_grains(state: &AgentState, list: &[Dataset]) -> Vec<GrainId> {
    let listed: BTreeMap<GrainId, [BTreeSet<Guid>; 2]> = list
        .iter()
        .filter_map(|dataset| match dataset.id {
            DatasetId::Grain(grain) => Some((grain, bases(&dataset.snapshots, &dataset.bookmarks))),
            DatasetId::Orphan(..) | DatasetId::Template(_) => None,
        })
        .collect();
    let grains: BTreeSet<GrainId> = state.facts.data.keys().chain(listed.keys()).copied().collect();
    let differs = |grain: &GrainId| {
        let works = state.facts.busy.iter().any(|lock| may_change_dataset(lock, *grain));
        let known = state.facts.data.get(grain).map(|it| bases(&it.snapshots, &it.bookmarks));
        known.as_ref() != listed.get(grain) && !works
    };
    grains.into_iter().filter(differs).collect()
}

#[cfg(test)]
mod tests {
    use scrap_decide::node::OrphanFacts;
    use scrap_host::storage::datasets::DatasetOptions;
    use scrap_host::storage::mem::MemDatasets;
    use scrap_schema::snapshot::{Purpose, SnapshotName};
    use scrap_schema::time::Timestamp;

    use super::*;

    const WEB: GrainId = GrainId(7);

    /// Returns the listing of a pool after this number of snapshots of one grain.
    async fn list_datasets(snapshots: u64) -> Vec<Dataset> {
        let datasets = MemDatasets::new(1);
        datasets.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
        for seq in 1..=snapshots {
            let name = SnapshotName { epoch: Epoch(1), seq, purpose: Purpose::Replication };
            datasets.snapshot(WEB, &name, Timestamp(1)).await.unwrap();
        }
        datasets.list().await.unwrap()
    }

    #[tokio::test]
    async fn scan_returns_changed_datasets_without_running_actions() {
        let (one, two) = (list_datasets(1).await, list_datasets(2).await);
        let mut state = AgentState::default();
        assert_eq!(changed_grains(&state, &[]), []);
        assert_eq!(changed_grains(&state, &one), [WEB], "added");
        state.apply_update(Update::Data(WEB, Some(one[0].clone())));
        assert_eq!(changed_grains(&state, &one), []);
        assert_eq!(changed_grains(&state, &two), [WEB], "another snapshot");
        assert_eq!(changed_grains(&state, &[]), [WEB], "removed");
        for lock in [ActionLock::Dataset(WEB), ActionLock::Snapshots(WEB), ActionLock::Run(WEB)] {
            state.facts.busy.insert(lock);
            assert_eq!(changed_grains(&state, &[]), [], "{lock:?}");
            state.facts.busy.remove(&lock);
        }
        state.facts.busy.insert(ActionLock::Metadata(WEB));
        assert_eq!(changed_grains(&state, &[]), [WEB]);
    }

    #[tokio::test]
    async fn scan_returns_changed_templates() {
        let (datasets, template) = (MemDatasets::new(1), TemplateId(3));
        datasets.begin_template(template).await.unwrap();
        let mut state = AgentState::default();
        let begun = datasets.list().await.unwrap();
        assert_eq!(changed_templates(&state, &begun), [], "an incomplete template does not count");
        let sealed = datasets.seal_template(template, Timestamp(1)).await.unwrap();
        let list = datasets.list().await.unwrap();
        assert_eq!(changed_templates(&state, &list), [template], "added");
        state.apply_update(Update::Template(template, Some(sealed.guid)));
        assert_eq!(changed_templates(&state, &list), []);
        assert_eq!(changed_templates(&state, &[]), [template], "removed");
    }

    #[test]
    fn orphan_measurement_is_retried_with_backoff() {
        let (mut tries, mut now) = (RetryTimes::default(), Instant::now());
        let (one, other) = ((WEB, Epoch(1)), (WEB, Epoch(2)));
        assert!(tries.is_due(one, now));
        assert!(!tries.is_due(one, now) && tries.is_due(other, now));
        for pause in [60, 120, 240, 480, 960, 1920, 3600, 3600] {
            now += Duration::from_secs(pause - 1);
            assert!(!tries.is_due(one, now), "before {pause} s");
            now += Duration::from_secs(1);
            assert!(tries.is_due(one, now), "after {pause} s");
        }
    }

    #[tokio::test]
    async fn orphan_is_measured_once() {
        let datasets = MemDatasets::new(1);
        datasets.create(WEB, Epoch(1), DatasetOptions::default()).await.unwrap();
        let name = SnapshotName { epoch: Epoch(1), seq: 1, purpose: Purpose::Orphan };
        datasets.orphan_head(WEB, None, &name, Timestamp(1)).await.unwrap();
        let list = datasets.list().await.unwrap();
        let mut state = AgentState::default();
        let new = new_orphans(&state, list.clone());
        let keys: Vec<_> = new.iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, [(WEB, Epoch(1))]);
        let head = list[0].snapshots[0].clone();
        let line = vec![head.guid];
        let mut facts =
            OrphanFacts { head, base: None, line, shared_until: None, newer: None, used: Bytes(0) };
        state.apply_update(Update::Orphan(WEB, Epoch(1), Some(facts.clone())));
        assert_eq!(
            new_orphans(&state, list.clone()).len(),
            1,
            "its own amount of data is still unknown"
        );
        facts.newer = Some(Bytes(0));
        state.apply_update(Update::Measured(WEB, Epoch(1), facts.clone()));
        assert!(new_orphans(&state, list).is_empty());
        // An orphan that was discarded while it was measured does not appear again.
        state.apply_update(Update::Orphan(WEB, Epoch(1), None));
        state.apply_update(Update::Measured(WEB, Epoch(1), facts.clone()));
        assert!(state.facts.orphans.is_empty());
        state.apply_update(Update::Orphan(WEB, Epoch(1), Some(facts)));
        assert_eq!(state.facts.orphans.len(), 1, "a new orphan of the same epoch counts");
    }
}
