//! Measures acceptance figures with simulated clusters. Each figure prints PASS or FAIL with its seed, commit and
//! counters.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail};
use clap::Args;
use scrap_tests::commit;
use scrap_tests::sim::random::{HistoryKind, play_texts};
use scrap_tests::sim::trace::Tally;

use super::{RunTarget, WorkerResults, play_many, shrink_and_save};

/// Simulated hours that a release needs for A2. A single run does not reach them, so it prints the percentage.
const HOURS_PROMISED: f64 = 1e7;
/// Number of histories that are played twice.
#[cfg(feature = "mutants")]
const TWICE: u64 = 60;

/// An acceptance figure.
#[derive(Debug, Args)]
pub(crate) struct Accept {
    /// `A1`, `A2`, `A3`, `A12` or `A13`.
    id: String,
    /// The target: failovers for A1, simulated hours for A2, histories of each planted bug for A3, orphans for A12,
    /// histories of two nodes for A13.
    #[arg(long)]
    n: Option<u64>,
    /// First seed: a number, or `new` for one that no run has used.
    #[arg(long, default_value = "new", value_parser = super::first_seed)]
    seed: u64,
}

/// Prints a figure as PASS or FAIL. Returns the exit status.
fn print_result(id: &str, seed: u64, good: bool, figures: &str) -> ExitCode {
    let word = if good { "PASS" } else { "FAIL" };
    println!("{id} {word}  seed {seed}, commit {}: {figures}", commit());
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Shrinks the first history that violates an invariant. The workers have printed all of them.
fn save_first_violation(done: &WorkerResults, only: Option<HistoryKind>) -> Result<()> {
    for seed in done.violations.iter().take(1) {
        let kind = super::kind_of(*seed, only);
        let (folder, error) = shrink_and_save(*seed, kind, std::path::Path::new("target/sim"))?;
        println!("seed {seed}, reduced, is saved in {}: {error}", folder.display());
    }
    Ok(())
}

/// Returns the simulated time in hours.
fn hours(tally: &Tally) -> f64 {
    tally.ms as f64 / 3_600_000.0
}

pub(crate) fn run(accept: &Accept, jobs: usize) -> Result<ExitCode> {
    let began = Instant::now();
    let Accept { id, n, seed } = accept;
    let play = |target: RunTarget, kind: Option<HistoryKind>| -> Result<WorkerResults> {
        let done = play_many(*seed, target, kind, jobs)?;
        save_first_violation(&done, kind)?;
        Ok(done)
    };
    let took = || format!("{:.0} s", began.elapsed().as_secs_f64());
    match id.as_str() {
        "A1" => {
            let target = n.unwrap_or(1_000_000);
            let done = play(RunTarget::Failovers(target), Some(HistoryKind::Dense))?;
            let Tally { failovers, fences, orphans, .. } = done.tally;
            let passed = done.violations.is_empty() && failovers >= target;
            let rate = failovers as f64 / began.elapsed().as_secs_f64();
            let figures = format!(
                "{} histories with a violation in {failovers} failovers ({fences} fences, {orphans} orphans, {:.0} simulated hours) in {}: {rate:.0} failovers per second",
                done.violations.len(),
                hours(&done.tally),
                took()
            );
            Ok(print_result(id, *seed, passed, &figures))
        }
        "A2" => {
            let target = n.unwrap_or(10_000);
            let done = play(RunTarget::Hours(target), None)?;
            let reached = hours(&done.tally);
            let passed = done.violations.is_empty() && reached >= target as f64;
            let figures = format!(
                "{} of {} histories have a violation or do not recover, {reached:.0} simulated hours in {} ({:.4} % of the 10^7 hours that a release needs)",
                done.violations.len(),
                done.histories,
                took(),
                reached * 100.0 / HOURS_PROMISED
            );
            Ok(print_result(id, *seed, passed, &figures))
        }
        "A3" => measure_planted_bugs(*seed, n.unwrap_or(10_000), jobs),
        "A12" => {
            let target = n.unwrap_or(1_000);
            let done = play(RunTarget::Orphans(target), Some(HistoryKind::Dense))?;
            let orphans = done.tally.orphans;
            let passed = done.violations.is_empty() && orphans >= target;
            let figures = format!(
                "{orphans} orphans from returned nodes, {} histories with a violation, such as lost, overwritten or unlisted data, in {}",
                done.violations.len(),
                took()
            );
            Ok(print_result(id, *seed, passed, &figures))
        }
        "A13" => Ok(compare_two_nodes(*seed, n.unwrap_or(200))),
        other => bail!("unknown figure `{other}`, expected one of: A1, A2, A3, A12, A13"),
    }
}

/// Returns an error, because this program is built without planted bugs.
#[cfg(not(feature = "mutants"))]
fn measure_planted_bugs(_: u64, _: u64, _: usize) -> Result<ExitCode> {
    bail!("A3 needs planted bugs: build this program with `--features mutants`")
}

/// Checks that every planted bug is found, and that the same seed gives the same history.
#[cfg(feature = "mutants")]
fn measure_planted_bugs(seed: u64, limit: u64, jobs: usize) -> Result<ExitCode> {
    use super::{generate, play};

    let mut differ = 0;
    for seed in seed..seed + TWICE {
        let kind = super::kind_of(seed, None);
        let hash = || -> Result<String> { Ok(play(&generate(seed, kind)?.current())?.hash) };
        let (one, two) = (hash(), hash());
        if one.is_err() || one.ok() != two.ok() {
            println!("seed {seed} gives different histories");
            differ += 1;
        }
    }
    let (all, escaped) = super::mutants::table(None, None, limit, jobs)?;
    let figures = format!(
        "{} of {all} planted bugs found within {limit} histories each, {differ} of {TWICE} repeated histories differ",
        all - escaped
    );
    Ok(print_result("A3", seed, escaped == 0 && differ == 0, &figures))
}

/// Plays clusters of two nodes and fails one of them. The other one must continue to run its own grain. With a witness,
/// it must also start the grain of the failed node.
fn compare_two_nodes(seed: u64, histories: u64) -> ExitCode {
    let (mut broken, mut switches) = (0, 0);
    for seed in seed..seed + histories {
        let (lost, pause) = (seed % 2 + 1, 20 + seed % 37);
        let fault = ["kill", "lose-power", "network-off", "kill-daemon"]
            [usize::try_from(seed / 2 % 4).unwrap_or(0)];
        let (fails, returns) = match fault {
            "network-off" => (format!("network n{lost} off"), format!("network n{lost} on")),
            fault => (format!("{fault} n{lost}"), format!("start n{lost}")),
        };
        let without_witness = cluster_toml(seed, false);
        let other = 3 - lost;
        // The remaining node runs its own grain all the time, and does not start the other one.
        let script = format!(
            "at 10 {fails}\nat {} expect g{other} on n{other} all-the-time\nat {} {returns}\nend {}\n",
            10 + pause,
            11 + pause,
            20 + pause
        );
        let with_witness = cluster_toml(seed, true);
        let witness_script = format!(
            "at 10 {fails}\nat 70 expect g{lost} on n{other}\nat 71 {returns}\nat 130 expect g{lost} on n{other}\nend 140\n"
        );
        for (toml, script) in [(without_witness, script), (with_witness, witness_script)] {
            let mut log = String::new();
            match play_texts(&toml, &script, &mut log, &mut None) {
                Ok(report) => switches += report.tally.failovers,
                Err(error) => {
                    broken += 1;
                    println!("seed {seed}: {}\n{toml}\n{script}\n{log}", error.root_cause());
                }
            }
        }
    }
    let figures = format!(
        "{histories} failures of one of two nodes, and as many with a witness: {broken} in which the other node stopped a grain or did not take over, {switches} failovers"
    );
    print_result("A13", seed, broken == 0, &figures)
}

/// Returns the `world.toml` of a cluster of two nodes with one grain each.
fn cluster_toml(seed: u64, witness: bool) -> String {
    let nodes = if witness { "\"n1\", \"n2\", \"w1\"" } else { "\"n1\", \"n2\"" };
    let node = if witness { "[node.w1]\nrole = \"witness\"\n" } else { "" };
    format!(
        "nodes = [{nodes}]\nseed = {seed}\n\n[policy]\nquick = {{ replicate = {{ every = \"5s\", copies = 1 }}, failover = {{ mode = \"auto\", after = \"0s\", maxDataLoss = \"1h\" }} }}\n\n{node}\n[grain.g1]\nhome = \"n1\"\npolicy = \"quick\"\nsize = \"4MiB\"\n\n[grain.g2]\nhome = \"n2\"\npolicy = \"quick\"\nsize = \"4MiB\"\n"
    )
}
