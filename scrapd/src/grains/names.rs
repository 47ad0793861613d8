//! Keeps the names that a grain can use in its `/etc/hosts`. Addresses follow their grains, so no name server is needed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::{Cluster, Grain, Stage};
use scrap_decide::state::routes::known_names;
use scrap_host::storage::datasets::Datasets as _;
use scrap_host::{app, runtime};
use scrap_schema::id::GrainId;
use scrap_schema::spec::Workload;
use tokio_util::sync::CancellationToken;

use crate::local::LocalNode;
use crate::local::app_files::replace_file;

/// Pause after each round, so that many changes cause one round.
const PAUSE: Duration = Duration::from_millis(500);

/// Writes the names of a grain. The caller has the lock of its processes. Only logs errors, because a grain also runs
/// without the names.
pub(crate) async fn write(local: &LocalNode, id: GrainId) {
    let found = local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&id)?;
        let is_app = match &grain.spec.workload {
            Workload::Application { .. } => true,
            Workload::System { .. } => false,
            Workload::Process { .. } | Workload::Volume { .. } => return None,
        };
        Some((known_names(cluster, grain), is_app))
    });
    let Some((lines, is_app)) = found else { return };
    local.agent.with(|state| state.names.insert(id, lines.clone()));
    let (folder, data) = (local.host.apps.folder(id), local.host.datasets.path(id));
    let written = tokio::task::spawn_blocking(move || match is_app {
        true => {
            let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
            replace_file(&folder.join(app::NAMES), &text)
        }
        false => runtime::set_names(&data, &lines),
    });
    if let Err(error) = written.await.map_err(io::Error::other).flatten() {
        let grain = local.grain_name(id);
        tracing::warn!(grain, %error, "cannot write the names of other grains into /etc/hosts");
    }
}

/// Updates the names of the running grains after each change, until `shutdown` is cancelled.
pub(crate) async fn update_regularly(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut changes = local.consensus.changes();
    let work = async {
        loop {
            changes.mark_unchanged();
            let mut is_done = true;
            for id in outdated(&local) {
                is_done &= write_if_running(&local, id).await;
            }
            tokio::time::sleep(PAUSE).await;
            if is_done && changes.changed().await.is_err() {
                return;
            }
        }
    };
    shutdown.run_until_cancelled(work).await;
}

/// Returns whether nothing is left to do. A grain that does not run gets its names at its start.
async fn write_if_running(local: &LocalNode, id: GrainId) -> bool {
    let lock = ActionLock::Run(id);
    let runs = || local.agent.with(|state| state.is_alive(id));
    // The lock would give a stopped grain its address.
    if !runs() {
        return !local.agent.with(|state| state.facts.busy.contains(&lock));
    }
    // No stop begins meanwhile, so the last snapshot before a move has the file.
    let Some(_reserved) = local.agent.reserve(lock) else { return false };
    if runs() {
        write(local, id).await;
    }
    true
}

/// Returns the grains of this node whose names differ from the written ones.
fn outdated(local: &LocalNode) -> Vec<GrainId> {
    let is_here = |grain: &&Grain| {
        grain.owner == Some(local.me) && grain.should_run() && grain.program().network.is_some()
    };
    let names = |cluster: &Cluster| -> BTreeMap<_, _> {
        let grains = cluster.grains.values().filter(is_here).filter(|it| it.stage == Stage::Stable);
        grains.map(|grain| (grain.id, known_names(cluster, grain))).collect()
    };
    let required = local.consensus.read(names);
    local.agent.with(|state| {
        let runs = &state.facts.runs;
        state.names.retain(|id, _| required.contains_key(id) || runs.contains_key(id));
        let differ = required.iter().filter(|(id, lines)| state.names.get(id) != Some(lines));
        differ.map(|(id, _)| *id).collect()
    })
}
