//! Runs a scenario, which is a folder with `README`, `world.toml`, `script` and `expect.log`, and returns its log.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use scrap_decide::node::HostAction;

use super::Sim;
use super::initial_cluster::InitialCluster;
use super::script::Script;

/// Time that the simulation continues without clients after the end of the script.
const QUIET_MS: u64 = 90_000;

/// Runs the scenario of a folder and returns its log.
///
/// # Errors
/// The folder is incomplete, or an invariant is violated.
pub fn run(folder: &Path) -> Result<String> {
    let read = |name: &str| {
        let path = folder.join(name);
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let readme = read("README")?;
    ensure!(readme.trim().lines().count() == 1, "README must have exactly one line");
    let initial: InitialCluster = toml::from_str(&read("world.toml")?).context("world.toml")?;
    let script = Script::parse(&read("script")?).context("script")?;
    let mut sim = initial.build(1)?;
    sim.judge.compare_rows = true;
    sim.play(&script)?;
    let verdict = finish(&mut sim);
    if let Err(error) = verdict {
        bail!("{error:#}\n{}", sim.log());
    }
    Ok(sim.log())
}

/// Returns whether a machine reaches the leader, so that it applies all entries.
fn follows(sim: &Sim, at: usize) -> bool {
    sim.machines[at].id.0 != 0 && sim.leader().is_some_and(|leader| sim.can_communicate(leader, at))
}

/// Returns whether nodes work, except for measurements and leases, or something would still change.
fn is_active(sim: &Sim) -> bool {
    let lags = |at| follows(sim, at) && sim.machines[at].cluster.index < sim.committed.index;
    let mut flights = sim.machines.iter().flat_map(|machine| &machine.running_actions);
    flights.any(|running| {
        let action = &running.action;
        !matches!(action, HostAction::MeasureWrites { .. } | HostAction::ExtendDeadlines { .. })
    }) || !sim.planned_work().is_empty()
        || (0..sim.machines.len()).any(lags)
}

/// Waits until all activity has ended, then runs the final checks.
///
/// # Errors
/// A check fails.
pub fn finish(sim: &mut Sim) -> Result<()> {
    let end = sim.now;
    sim.clients = false;
    // A failover can begin shortly before the end, and its copies take a moment.
    while sim.judge.violations.is_empty()
        && (sim.now < end + QUIET_MS || sim.now < end + 2 * QUIET_MS && is_active(sim))
    {
        sim.step();
    }
    sim.judge_data(None);
    sim.judge_bases();
    if let Some(violation) = sim.judge.violations.first() {
        bail!("{violation}");
    }
    let planned = sim.planned_work();
    ensure!(
        planned.is_empty(),
        "the leader or the nodes still plan actions: {}",
        planned.join("; ")
    );
    sim.check_spread()?;
    for at in 0..sim.machines.len() {
        if follows(sim, at) {
            ensure!(
                sim.machines[at].cluster == sim.committed,
                "node {} has another state than the leader",
                sim.machines[at].name
            );
        }
    }
    sim.now = end;
    for line in sim.data_locations() {
        sim.log_line("sim", &line);
    }
    sim.log_line("sim", "idle: all checks passed, and no further actions are planned");
    Ok(())
}
