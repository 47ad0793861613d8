//! Parses the command line of `scrap-chaos` and runs its commands.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use clap::{Args, Parser, Subcommand};
use scrap_tests::chaos::accept::{self, Figure};
use scrap_tests::chaos::cluster;
use scrap_tests::chaos::machines;
use scrap_tests::chaos::nemesis::FaultKind;
use scrap_tests::chaos::regressions::{self, Scenario};
use scrap_tests::chaos::run::{self, print_line};
use scrap_tests::chaos::{sync, watchdog};

/// Cause faults in a real cluster in a lab while clients work, and print PASS, FAIL or INVALID.
#[derive(Debug, Parser)]
#[command(name = "scrap-chaos", args_conflicts_with_subcommands = true)]
struct ChaosArgs {
    #[command(subcommand)]
    command: Option<ChaosCommand>,
    #[command(flatten)]
    run: Chaos,
}

#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Measure the acceptance figure A4, A6, A7 or A8, and print PASS or FAIL.
    Accept {
        /// Name of the figure.
        id: String,
        /// Number of measurements.
        #[arg(short = 'n', long = "times")]
        times: Option<usize>,
        #[command(flatten)]
        cluster: ChaosClusterArgs,
    },
    /// Cut the power of the nodes of a cluster of test machines, one after another. `tests/vm/cuts` prepares the
    /// machines.
    Cuts(PowerCutArgs),
    /// Cause faults of the owner, the synchronous copy and the leader in turn, while clients store mails in Postfix and
    /// rows in PostgreSQL. PASS if every acknowledged one is kept.
    Sync {
        /// Number of faults.
        #[arg(default_value_t = 100)]
        rounds: usize,
        /// Kinds of faults: `power`, `cable` and `daemon`.
        #[arg(long, value_delimiter = ',', default_value = "power")]
        faults: Vec<String>,
        /// Policy of the grain. With `prompt`, which is not synchronous, the result is FAIL.
        #[arg(long, default_value = "lossless")]
        policy: String,
        /// Lease timeouts: `fast`, `default` or a preset such as `swift`.
        #[arg(long, default_value = "fast")]
        timing: String,
        /// Seed of the random numbers. The default is a new one.
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Test the watchdog of test machines. `tests/vm/watchdog` prepares the machines.
    Watchdog {
        /// `i6300esb` or `softdog`.
        device: String,
    },
    /// Play a story, which is a fixed sequence of events. Without a name, list all stories.
    Story {
        /// Name of the story.
        name: Option<String>,
        #[command(flatten)]
        cluster: ChaosClusterArgs,
    },
}

/// Options of the cluster.
#[derive(Debug, Args)]
struct ChaosClusterArgs {
    /// Seed of the random numbers. The default is a new one.
    #[arg(long)]
    seed: Option<u64>,
    /// Storage backend: `dir` or `zfs`.
    #[arg(long, default_value = "dir")]
    datasets: String,
    /// Lease timeouts: `fast`, `default` or a preset such as `swift`. The default depends on the command.
    #[arg(long)]
    timing: Option<String>,
}

/// Options of a run with power cuts on test machines.
#[derive(Debug, Args)]
struct PowerCutArgs {
    /// Smallest number of power cuts. Every kind occurs once before any is repeated.
    rounds: usize,
    /// Seed of the random numbers. The default is a new one.
    #[arg(long)]
    seed: Option<u64>,
    /// Only these kinds of power cuts, such as `power-owner,power-twice`. The default is all kinds.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Host backends: `process`, which is OpenZFS and processes, or `dir`.
    #[arg(long, default_value = "process")]
    hands: String,
    /// Operations per second that are required before and after every power cut. With fewer, the result is INVALID.
    #[arg(long, default_value_t = 5)]
    least: u64,
    /// Folder in which all recorded data is saved.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// Options of a run with faults in a lab.
#[derive(Debug, Args)]
struct Chaos {
    /// Time during which faults occur, in minutes.
    #[arg(long, default_value_t = 5)]
    minutes: u64,
    /// Number of nodes: 3 to 5.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Only these kinds of faults, such as `kill-leader,lose`. The default is all kinds.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Operations per second that are required before and after every fault. With fewer, the result is INVALID.
    #[arg(long, default_value_t = 50)]
    least: u64,
    /// Number of clients of the API.
    #[arg(long, default_value_t = 12)]
    clients: u64,
    /// Number of grains.
    #[arg(long, default_value_t = 3)]
    grains: usize,
    /// Folder in which all recorded data is saved.
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    cluster: ChaosClusterArgs,
}

/// Returns a seed that depends on the time.
fn new_seed() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default() % 1_000_000
}

/// Returns the kinds of faults with these names, or all of them if there are no names.
fn faults(names: &[String], all: &[FaultKind]) -> anyhow::Result<Vec<FaultKind>> {
    if names.is_empty() {
        return Ok(all.to_vec());
    }
    let named = |name: &String| {
        let kind = FaultKind::of(name).filter(|kind| all.contains(kind));
        kind.with_context(|| {
            let all: Vec<&str> = all.iter().map(|kind| kind.name()).collect();
            format!("unknown fault `{name}`, expected one of: {}", all.join(", "))
        })
    };
    names.iter().map(named).collect()
}

impl ChaosClusterArgs {
    fn seed(&self) -> u64 {
        self.seed.unwrap_or_else(new_seed)
    }

    fn kind(&self, nodes: usize, timing: &str) -> cluster::ClusterKind {
        let timing = self.timing.clone().unwrap_or_else(|| timing.to_owned());
        cluster::ClusterKind {
            nodes,
            datasets: self.datasets.clone(),
            timing,
            ..cluster::ClusterKind::default()
        }
    }
}

/// Runs faults in a lab. Returns whether the result is PASS.
async fn run_chaos(options: Chaos) -> anyhow::Result<bool> {
    ensure!((3..=5).contains(&options.nodes), "`--nodes` must be 3, 4 or 5");
    let verdict = run::play(run::ChaosOptions {
        minutes: options.minutes,
        rounds: 0,
        seed: options.cluster.seed(),
        kind: options.cluster.kind(options.nodes, "fast"),
        faults: faults(&options.faults, &FaultKind::ALL)?,
        min_rate: options.least,
        clients: options.clients,
        grains: options.grains,
        quiet: 0,
        out: options.out,
    })
    .await?;
    Ok(verdict.name() == "PASS")
}

fn machines(backends: &str, watchdog: Option<&str>) -> cluster::ClusterKind {
    let (backends, watchdog) = (backends.to_owned(), watchdog.map(ToOwned::to_owned));
    cluster::ClusterKind {
        machines: Some(machines::MachineSpec { backends, watchdog }),
        ..cluster::ClusterKind::default()
    }
}

/// Cuts the power of test machines. Returns whether the result is PASS.
async fn run_power_cuts(options: PowerCutArgs) -> anyhow::Result<bool> {
    let verdict = run::play(run::ChaosOptions {
        minutes: 0,
        rounds: options.rounds,
        seed: options.seed.unwrap_or_else(new_seed),
        kind: machines(&options.hands, None),
        faults: faults(&options.faults, &FaultKind::POWER)?,
        min_rate: options.least,
        clients: 4,
        grains: 2,
        quiet: 0,
        out: options.out,
    })
    .await?;
    Ok(verdict.name() == "PASS")
}

/// Runs the command of the command line. Returns whether the result is PASS.
async fn run_command_line(line: ChaosArgs) -> anyhow::Result<bool> {
    match line.command {
        None => run_chaos(line.run).await,
        Some(ChaosCommand::Accept { id, times, cluster }) => {
            let found = Figure::ALL.into_iter().find(|known| known.name() == id);
            let id = found.with_context(|| {
                format!(
                    "unknown figure `{id}`, expected one of: {}",
                    Figure::ALL.map(Figure::name).join(", ")
                )
            })?;
            let kind = cluster.kind(3, id.timing());
            accept::measure(id, times.unwrap_or(id.times()), cluster.seed(), kind).await
        }
        Some(ChaosCommand::Cuts(options)) => run_power_cuts(options).await,
        Some(ChaosCommand::Sync { rounds, faults, policy, timing, seed }) => {
            let seed = seed.unwrap_or_else(new_seed);
            sync::play(sync::SyncOptions { rounds, faults, policy, timing, seed }).await
        }
        Some(ChaosCommand::Watchdog { device }) => {
            watchdog::play(&device, machines("dir", Some(&device))).await
        }
        Some(ChaosCommand::Story { name, cluster }) => {
            let list =
                || Scenario::ALL.map(|scenario| format!("  {}\n", scenario.description())).concat();
            let Some(name) = name else {
                print_line(&list());
                return Ok(true);
            };
            let found = Scenario::ALL.into_iter().find(|scenario| scenario.name() == name);
            let scenario = found
                .with_context(|| format!("unknown story `{name}`, expected one of:\n{}", list()))?;
            let witness = scenario.witness().map(ToOwned::to_owned);
            let data_size = Some(scenario.data_size().to_owned());
            let kind = cluster.kind(scenario.nodes(), scenario.timing());
            let kind = cluster::ClusterKind { witness, data_size, ..kind };
            regressions::play(scenario, cluster.seed(), kind).await
        }
    }
}

/// Runs on this thread only, because it moves into the network of the lab.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> ExitCode {
    let line = ChaosArgs::parse();
    if !rustix::process::geteuid().is_root() {
        print_line("error: the lab needs root\n  hint: run this command as root");
        return ExitCode::from(2);
    }
    match run_command_line(line).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_line(&format!("error: {error:#}"));
            ExitCode::from(2)
        }
    }
}
