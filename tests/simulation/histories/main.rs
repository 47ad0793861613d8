//! Plays thousands of random histories of a simulated cluster, each from its own seed, and prints their counters.
//! Shrinks the first history that violates an invariant, and saves it as a scenario.

mod accept;
#[cfg(feature = "mutants")]
mod mutants;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow};
use clap::{Parser, Subcommand};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use scrap_tests::sim::random::{Case, HistoryKind, HistoryReport, play_texts};
use scrap_tests::sim::trace::Tally;

/// Number of attempts to shrink a history that fails.
const SHRINK_ATTEMPTS: u32 = 300;
/// New first seeds are below this, so that they are short enough to type.
const NEW_SEEDS: u64 = 10_000_000_000;

/// Commands other than playing random histories.
#[derive(Debug, Subcommand)]
enum SimulateCommand {
    /// Measure an acceptance figure.
    Accept(accept::Accept),
}

/// Play random histories of a simulated cluster.
#[derive(Debug, Parser)]
struct SimulateArgs {
    #[command(subcommand)]
    command: Option<SimulateCommand>,
    /// Number of histories.
    #[arg(long, default_value_t = 2000)]
    seeds: u64,
    /// First seed: a number, or `new` for one that no run has used.
    #[arg(long, default_value = "new", value_parser = first_seed)]
    from: u64,
    /// Play only the history of this seed, and print its scenario.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Continue until this many grains have failed over.
    #[arg(long)]
    failovers: Option<u64>,
    /// Start no history after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Play only histories of this kind: `mild`, `hard`, `orphans`, `storm`, `power`, `members`, `dense`,
    /// `battery`, `updates`, `sync`, `volumes`, `sync-volumes`, `timing`, `cable`, `pair`.
    /// By default, the first six take turns,
    /// and about every fourth history is of one of the kinds from `updates` on.
    #[arg(long)]
    kind: Option<HistoryKind>,
    /// Plant one bug after another, and print the history that finds it. `--seeds` limits the histories for each bug.
    #[cfg(feature = "mutants")]
    #[arg(long)]
    mutants: bool,
    /// With `--mutants`: plant only this bug.
    #[cfg(feature = "mutants")]
    #[arg(long, requires = "mutants")]
    only: Option<String>,
    /// Number of histories that are played in parallel. The default is the number of processors.
    #[arg(long)]
    jobs: Option<usize>,
    /// With `--seed` or `--play`: print every action and every entry, too.
    #[arg(long)]
    trace: bool,
    /// Play only the scenario in this folder, and print its log. Failed histories are saved as such folders.
    #[arg(long)]
    play: Option<PathBuf>,
    /// Folder in which scenarios of failed histories are saved.
    #[arg(long, default_value = "target/sim")]
    out: PathBuf,
}

/// Reads a first seed. `new` is the time in milliseconds: a run plays fewer histories than milliseconds pass, so no
/// later run repeats one.
fn first_seed(text: &str) -> Result<u64> {
    if text == "new" {
        return Ok(u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())? % NEW_SEEDS);
    }
    text.parse().with_context(|| format!("`{text}` is neither a number nor `new`"))
}

/// Returns the command that plays one history again.
fn repeat_command(seed: u64, only: Option<HistoryKind>) -> String {
    let kind = kind_of(seed, only).name();
    format!("cargo run -p scrap-tests --bin scrap-sim -- --seed {seed} --kind {kind}")
}

/// Results of all workers.
#[derive(Default)]
struct WorkerResults {
    histories: u64,
    tally: Tally,
    /// Hashes by seed, so that the combined hash does not depend on the order in which the workers finish.
    hash: std::collections::BTreeMap<u64, String>,
    violations: Vec<u64>,
}

/// Returns the kind of history that belongs to a seed.
fn kind_of(seed: u64, only: Option<HistoryKind>) -> HistoryKind {
    let turn = usize::try_from(seed).unwrap_or(0) % HistoryKind::ALL.len();
    only.unwrap_or(match (seed % 23, seed % 19) {
        (22, _) => HistoryKind::Updates,
        (_, 16) => HistoryKind::Sync,
        _ if seed % 11 == 4 => HistoryKind::Volumes,
        (9, ..10) => HistoryKind::SyncVolumes,
        (7, _) => HistoryKind::Timing,
        (11, ..8) => HistoryKind::Cable,
        (11, _) => HistoryKind::Pair,
        _ => HistoryKind::ALL[turn],
    })
}

/// Generates the history of a seed, in a form that can be shrunk.
fn generate(seed: u64, kind: HistoryKind) -> Result<Box<dyn ValueTree<Value = Case>>> {
    let mut bytes = [0; 32];
    for (to, from) in bytes.iter_mut().zip(seed.to_le_bytes()) {
        *to = from;
    }
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), random);
    kind.cases()
        .new_tree(&mut runner)
        .map_err(|error| anyhow!("cannot generate a history: {error}"))
}

/// Plays a case. A panic counts as a violation.
fn play(case: &Case) -> Result<HistoryReport> {
    let played = catch_unwind(AssertUnwindSafe(|| case.play()));
    played.unwrap_or_else(|panic| {
        let output = panic.downcast_ref::<String>().map(String::as_str);
        let output = output
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("panic without a message");
        let case_text =
            format!("--- world.toml\n{}\n--- script\n{}", case.cluster_toml(), case.script());
        Err(anyhow!("{output}").context(case_text))
    })
}

/// Shrinks a case that fails, and saves it as a folder.
fn shrink_and_save(seed: u64, kind: HistoryKind, out: &Path) -> Result<(PathBuf, String)> {
    let mut tree = generate(seed, kind)?;
    let mut last = tree.current();
    let mut left = SHRINK_ATTEMPTS;
    while left > 0 {
        let changed = if play(&tree.current()).is_err() {
            last = tree.current();
            tree.simplify()
        } else {
            tree.complicate()
        };
        if !changed {
            break;
        }
        left -= 1;
    }
    let error = play(&last).err().context("the reduced history does not fail")?;
    let folder = out.join(format!("seed-{seed}"));
    std::fs::create_dir_all(&folder)?;
    let texts = [
        ("README", format!("Violation found with seed {seed}.\n")),
        ("world.toml", last.cluster_toml()),
        ("script", last.script()),
        ("found", format!("{error:#}\n")),
    ];
    for (name, text) in texts {
        std::fs::write(folder.join(name), text)?;
    }
    Ok((folder, error.root_cause().to_string()))
}

/// The result after which a run ends.
#[derive(Debug, Clone, Copy)]
enum RunTarget {
    /// Ends after this many histories.
    Histories(u64),
    /// Ends after this many failovers.
    Failovers(u64),
    /// Ends after this many simulated hours.
    Hours(u64),
    /// Ends after this many reported orphans.
    Orphans(u64),
}

impl RunTarget {
    /// Returns whether the workers have reached the target. The number of histories is limited by their seeds.
    fn is_enough(self, done: &WorkerResults) -> bool {
        match self {
            Self::Histories(_) => false,
            Self::Failovers(target) => done.tally.failovers >= target,
            Self::Hours(target) => done.tally.ms / 3_600_000 >= target,
            Self::Orphans(target) => done.tally.orphans >= target,
        }
    }
}

/// Settings that all workers share.
struct WorkerSettings {
    from: u64,
    target: RunTarget,
    kind: Option<HistoryKind>,
    limit: Option<Duration>,
    began: Instant,
}

/// Plays one history after another until the target, the time limit or the fifth violation is reached.
fn run_worker(
    plan: &WorkerSettings,
    next: &AtomicU64,
    enough: &AtomicBool,
    done: &Mutex<WorkerResults>,
) {
    let over = || plan.limit.is_some_and(|limit| plan.began.elapsed() >= limit);
    while !enough.load(Ordering::Relaxed) && !over() {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if matches!(plan.target, RunTarget::Histories(count) if seed >= plan.from + count) {
            return;
        }
        let played =
            generate(seed, kind_of(seed, plan.kind)).and_then(|tree| play(&tree.current()));
        let Ok(mut done) = done.lock() else { return };
        done.histories += 1;
        match played {
            Ok(report) => {
                done.tally.add(&report.tally);
                done.hash.insert(seed, report.hash);
            }
            Err(error) => {
                // Printed at once, so that a run that is stopped early has named the seed.
                println!("seed {seed} violates an invariant: {}", error.root_cause());
                println!("  repeat: {}", repeat_command(seed, plan.kind));
                done.violations.push(seed);
            }
        }
        if plan.target.is_enough(&done) || done.violations.len() >= 5 {
            enough.store(true, Ordering::Relaxed);
        }
    }
}

/// Plays histories with several workers until the target is reached.
fn play_all(plan: &WorkerSettings, jobs: usize) -> Result<WorkerResults> {
    let (next, enough) = (AtomicU64::new(plan.from), AtomicBool::new(false));
    let done = Mutex::new(WorkerResults::default());
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| run_worker(plan, &next, &enough, &done));
        }
    });
    done.into_inner().map_err(|_| anyhow!("a worker panicked"))
}

fn play_many(
    from: u64,
    target: RunTarget,
    kind: Option<HistoryKind>,
    jobs: usize,
) -> Result<WorkerResults> {
    play_all(&WorkerSettings { from, target, kind, limit: None, began: Instant::now() }, jobs)
}

/// Prints and plays the history of a seed.
fn play_seed(seed: u64, options: &SimulateArgs) -> Result<ExitCode> {
    let case = generate(seed, kind_of(seed, options.kind))?.current();
    println!("--- world.toml\n{}\n--- script\n{}", case.cluster_toml(), case.script());
    let (lines, played) = match options.trace {
        true => case.trace(),
        false => (Vec::new(), play(&case)),
    };
    for line in lines {
        println!("{line}");
    }
    match played {
        Ok(report) => {
            let HistoryReport { hash, tally } = report;
            println!("--- seed {seed}: no violation, trace {hash}\n{tally:?}");
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => {
            println!("--- seed {seed}: violation\n{error:#}");
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Plays a history that was saved as a folder.
fn play_saved(folder: &Path, trace: bool) -> Result<ExitCode> {
    let read = |name: &str| {
        let path = folder.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let (mut log, mut lines) = (String::new(), trace.then(Vec::new));
    let played = play_texts(&read("world.toml")?, &read("script")?, &mut log, &mut lines);
    for line in lines.into_iter().flatten() {
        println!("{line}");
    }
    println!("{log}");
    match played {
        Ok(report) => println!("no violation, trace {}", report.hash),
        Err(error) => {
            println!("violation: {error:#}");
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn main() -> Result<ExitCode> {
    let options = SimulateArgs::parse();
    if let Some(folder) = &options.play {
        return play_saved(folder, options.trace);
    }
    if let Some(seed) = options.seed {
        return play_seed(seed, &options);
    }
    // `play` returns panics as errors with their message, so they are not printed here.
    std::panic::set_hook(Box::new(|_| ()));
    let jobs = options.jobs.or_else(|| std::thread::available_parallelism().ok().map(Into::into));
    let jobs = jobs.unwrap_or(1);
    #[cfg(feature = "mutants")]
    if options.mutants {
        return mutants::run(options.only.as_deref(), options.kind, options.seeds, jobs);
    }
    if let Some(SimulateCommand::Accept(accept)) = &options.command {
        return accept::run(accept, jobs);
    }
    let target =
        options.failovers.map_or(RunTarget::Histories(options.seeds), RunTarget::Failovers);
    let limit = options.minutes.map(|minutes| Duration::from_secs(minutes * 60));
    let began = Instant::now();
    println!("histories from seed {0}, repeat this run with SEED={0}", options.from);
    let plan = WorkerSettings { from: options.from, target, kind: options.kind, limit, began };
    let done = play_all(&plan, jobs)?;
    print_summary(&options, &done, began.elapsed())
}

/// Prints the counters of all histories, and shrinks and saves the first one with a violation.
fn print_summary(options: &SimulateArgs, done: &WorkerResults, took: Duration) -> Result<ExitCode> {
    let Tally { ms, entries, failovers, lossless_failovers, migrations, orphans, fences, faults } =
        &done.tally;
    let mut all = blake3::Hasher::new();
    for (seed, hash) in &done.hash {
        all.update(format!("{seed} {hash}\n").as_bytes());
    }
    println!(
        "{} histories from seed {} in {:.0} s: {:.1} simulated hours, {entries} entries",
        done.histories,
        options.from,
        took.as_secs_f64(),
        *ms as f64 / 3_600_000.0
    );
    println!(
        "  {failovers} failovers ({lossless_failovers} synchronous), {migrations} migrations, {fences} fences, {orphans} orphans"
    );
    let faults: Vec<String> =
        faults.iter().map(|(word, count)| format!("{word} {count}")).collect();
    println!("  {}", faults.join(", "));
    println!("  trace {}", all.finalize().to_hex());
    // Shrinking a history takes minutes, so only the first one is shrunk.
    if let Some(seed) = done.violations.first() {
        let (folder, error) = shrink_and_save(*seed, kind_of(*seed, options.kind), &options.out)?;
        println!("seed {seed}, reduced, is saved in {}: {error}", folder.display());
        println!("  repeat: {}", repeat_command(*seed, options.kind));
    }
    if done.violations.is_empty() {
        println!("no violations");
        return Ok(ExitCode::SUCCESS);
    }
    Ok(ExitCode::FAILURE)
}
