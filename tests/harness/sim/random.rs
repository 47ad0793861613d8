//! Generates random clusters and random scripts of faults. A case can be shrunk, and printed as a scenario.

mod episodes;
mod fault;
mod recovery;

use std::fmt::Write;

use anyhow::{Context, Result};
use proptest::prelude::*;
use proptest::strategy::Union;
use scrap_schema::timing::Preset;

use super::initial_cluster::InitialCluster;
use super::scenario;
use super::script::Script;
use super::trace::Tally;
pub use fault::SimFault;

/// A random cluster and its faults.
#[derive(Debug, Clone)]
pub struct Case {
    /// Number of machines.
    pub nodes: usize,
    /// Policy and home node of each grain.
    pub grains: Vec<(usize, usize)>,
    /// Faults, each with the number of seconds since the previous one.
    pub faults: Vec<(u64, SimFault)>,
    /// Clock drift of each machine, in percent.
    pub drift: Vec<i64>,
    /// Behaviour of the fence agent of each machine. Most machines have none.
    pub fence_agents: Vec<usize>,
    /// How many messages in a thousand are delayed, lost, and duplicated.
    pub network_conditions: [u64; 3],
    /// Time until all machines have applied an entry, in milliseconds.
    pub apply_ms: u64,
    /// Bytes per second between machines.
    pub rate: u64,
    /// Whether the lease timeouts are those of the preset `swift`.
    pub swift: bool,
    /// Whether the policies with copies are synchronous.
    pub sync: bool,
    /// Whether some grains are volumes that the others mount, and one needs a device.
    pub shares: bool,
    /// Seed of all other random decisions.
    pub seed: u64,
}

/// Result of a case that violates no invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryReport {
    /// Hash of everything that happened.
    pub hash: String,
    /// Counters of the run.
    pub tally: Tally,
}

const POLICIES: [&str; 4] = ["quick", "patient", "manual", "single"];

/// Kinds of random histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryKind {
    /// Everyday faults, and requests of operators.
    Mild,
    /// Nodes fail and return all the time.
    Hard,
    /// As `Hard`, with operations on orphans.
    Orphans,
    /// Hanging processes, one-way connections, late and duplicated messages, wrong clocks.
    Storm,
    /// Power cuts, fence agents, arming, and the recovery of the cluster from one node.
    Power,
    /// Changes of members.
    Members,
    /// Many grains, and one failover after another. Not part of [`HistoryKind::ALL`].
    Dense,
    /// Nodes on batteries, together with everyday faults. Not part of [`HistoryKind::ALL`].
    Battery,
    /// Updates of applications while nodes fail. Not part of [`HistoryKind::ALL`].
    Updates,
    /// The faults of the other kinds, with synchronous replication. Not part of [`HistoryKind::ALL`].
    Sync,
    /// The faults of the other kinds, with volumes and a device. Not part of [`HistoryKind::ALL`].
    Volumes,
    /// The same with synchronous policies, also beside asynchronous ones.
    SyncVolumes,
    /// Changes of the lease timeouts while nodes fail. Not part of [`HistoryKind::ALL`].
    Timing,
    /// Nodes whose cable flaps. Not part of [`HistoryKind::ALL`].
    Cable,
    /// Two nodes, of which the one without a vote returns alone. Not part of [`HistoryKind::ALL`].
    Pair,
}

impl HistoryKind {
    /// The kinds that are played in turn.
    pub const ALL: [Self; 6] =
        [Self::Mild, Self::Hard, Self::Orphans, Self::Storm, Self::Power, Self::Members];

    /// Returns the name of the kind.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Mild => "mild",
            Self::Hard => "hard",
            Self::Orphans => "orphans",
            Self::Storm => "storm",
            Self::Power => "power",
            Self::Members => "members",
            Self::Dense => "dense",
            Self::Battery => "battery",
            Self::Updates => "updates",
            Self::Sync => "sync",
            Self::Volumes => "volumes",
            Self::SyncVolumes => "sync-volumes",
            Self::Timing => "timing",
            Self::Cable => "cable",
            Self::Pair => "pair",
        }
    }

    /// Generates histories of this kind.
    pub fn cases(self) -> BoxedStrategy<Case> {
        match self {
            Self::Mild => case().boxed(),
            Self::Hard => harder(fault::hard(), 10..40, Just([0; 3]).boxed()),
            Self::Orphans => harder(fault::orphans(), 10..40, Just([0; 3]).boxed()),
            Self::Storm => {
                let conditions = (0..200_u64, 0..100_u64, 0..300_u64);
                let conditions = conditions
                    .prop_map(|(stalls, losses, duplicates)| [stalls, losses, duplicates]);
                harder(fault::storm(), 8..30, conditions.boxed())
            }
            Self::Power => {
                let conditions =
                    (0..50_u64, 0..300_u64).prop_map(|(some, duplicates)| [some, some, duplicates]);
                harder(fault::power(), 8..30, conditions.boxed())
            }
            Self::Dense => dense(),
            Self::Timing => episodes::timing_changes(),
            Self::Cable => episodes::loose_cables(),
            Self::Pair => episodes::pairs(),
            Self::Battery => harder(fault::battery(), 10..40, Just([0; 3]).boxed()),
            Self::Updates => harder(fault::updates(), 10..30, Just([0; 3]).boxed())
                .prop_map(interrupt_updates)
                .boxed(),
            Self::Sync => {
                let kinds = Self::ALL.into_iter().chain([Self::Updates]).map(Self::cases);
                Union::new(kinds).prop_map(|case| Case { sync: true, ..case }).boxed()
            }
            Self::Volumes => {
                let kinds =
                    Self::ALL.into_iter().chain([Self::Updates, Self::Battery]).map(Self::cases);
                let changes = prop::collection::vec(
                    (any::<prop::sample::Index>(), 0..20_u64, fault::volumes()),
                    0..8,
                );
                (Union::new(kinds), changes)
                    .prop_map(|(mut case, changes)| {
                        for (at, pause, fault) in changes {
                            case.faults.insert(at.index(case.faults.len()), (pause, fault));
                        }
                        // Otherwise nearly every group has a member that does not fail over.
                        if !(case.seed >> 40).is_multiple_of(4) {
                            case.grains.iter_mut().for_each(|it| it.0 = it.0 % 3 / 2);
                        }
                        Case { shares: true, ..case }
                    })
                    .boxed()
            }
            Self::SyncVolumes => {
                Self::Volumes.cases().prop_map(|case| Case { sync: true, ..case }).boxed()
            }
            Self::Members => harder(fault::members(), 8..25, Just([0; 3]).boxed()),
        }
    }
}

impl std::str::FromStr for HistoryKind {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let all = Self::ALL.into_iter().chain([
            Self::Dense,
            Self::Battery,
            Self::Updates,
            Self::Sync,
            Self::Volumes,
            Self::SyncVolumes,
            Self::Timing,
            Self::Cable,
            Self::Pair,
        ]);
        let found = all.into_iter().find(|kind| kind.name() == text);
        found.with_context(|| format!("unknown kind of history `{text}`"))
    }
}

/// Generates a case with everyday faults.
pub fn case() -> impl Strategy<Value = Case> {
    let pause = prop_oneof![4 => 0..6_u64, 3 => 6..25_u64, 1 => 25..50_u64];
    let faults = prop::collection::vec((pause, fault::mild()), 1..14);
    let grains = prop::collection::vec((0..4_usize, 0..5_usize), 1..4);
    let stalls = prop_oneof![2 => Just(0_u64), 1 => 1..200_u64];
    let rate = prop_oneof![3 => Just(100_u64 << 20), 1 => Just(1_u64 << 20)];
    let conditions = (stalls, any::<bool>());
    let conditions =
        conditions.prop_map(|(it, duplicates)| [it, it / 2, if duplicates { it * 2 } else { 0 }]);
    cases(2..6, grains, faults, conditions, rate)
}

/// Generates cases with at least three nodes, in which every grain has a copy.
fn harder(
    fault: impl Strategy<Value = SimFault> + 'static,
    count: std::ops::Range<usize>,
    conditions: BoxedStrategy<[u64; 3]>,
) -> BoxedStrategy<Case> {
    let pause = prop_oneof![2 => 0..8_u64, 3 => 15..40_u64, 1 => 40..70_u64];
    let faults = prop::collection::vec((pause, fault), count);
    let grains = prop::collection::vec((0..3_usize, 0..5_usize), 2..6);
    let stalls = (0..3_usize, 1..100_u64);
    let stalls =
        stalls.prop_map(|(selector, it)| if selector == 0 { [it, it / 2, it] } else { [0; 3] });
    let conditions = (conditions, stalls);
    let conditions = conditions.prop_map(|(all, some)| if all == [0; 3] { some } else { all });
    cases(3..6, grains, faults, conditions, Just(100_u64 << 20)).boxed()
}

/// Cuts the power of the owner during about every second update. An update is too short for the other faults to hit it.
fn interrupt_updates(mut case: Case) -> Case {
    for (pause, fault) in std::mem::take(&mut case.faults) {
        let cut = if let SimFault::Update(grain, _) = fault { Some(grain) } else { None };
        let cut = cut.filter(|_| pause.is_multiple_of(2));
        let starts = || (0..case.nodes).map(|node| (0, SimFault::Start(node)));
        case.faults.extend(cut.iter().flat_map(|_| starts()));
        case.faults.push((pause, fault));
        if let Some(grain) = cut {
            case.faults
                .extend([(pause / 2 % 12, SimFault::KillOwner(grain)), (35, SimFault::Heal)]);
            case.faults.extend(starts());
        }
    }
    case
}

/// Generates cases with 20 grains on five nodes that fail one after another, in all ways of `fault::loss`.
fn dense() -> BoxedStrategy<Case> {
    let fault = (0..5_usize, 0..10_usize, 15..24_u64, 4..12_u64);
    let faults = prop::collection::vec(fault, 20..30).prop_map(|losses| {
        let mut faults = Vec::new();
        let mut pause = 5;
        for (node, how, away_s, rest) in losses {
            let (fails, returns) = fault::loss(node, how, away_s);
            faults.extend(fails.into_iter().map(|fault| (std::mem::take(&mut pause), fault)));
            faults.extend(
                returns
                    .into_iter()
                    .enumerate()
                    .map(|(at, fault)| (if at == 0 { away_s } else { 0 }, fault)),
            );
            pause = rest;
        }
        faults
    });
    let grains = (0..5_usize).prop_map(|first| (0..20).map(|at| (0, first + at)).collect());
    let stalls = (0..3_usize, 1..30_u64);
    let conditions =
        stalls.prop_map(|(selector, it)| if selector == 0 { [it, it / 2, it] } else { [0; 3] });
    let cases = cases(5..6, grains, faults, conditions, Just(100_u64 << 20));
    cases
        .prop_map(|case| Case { swift: true, fence_agents: vec![7; 5], apply_ms: 50, ..case })
        .boxed()
}

/// Generates cases with these numbers of nodes, grains and faults.
fn cases(
    nodes: std::ops::Range<usize>,
    grains: impl Strategy<Value = Vec<(usize, usize)>>,
    faults: impl Strategy<Value = Vec<(u64, SimFault)>>,
    conditions: impl Strategy<Value = [u64; 3]>,
    rate: impl Strategy<Value = u64>,
) -> impl Strategy<Value = Case> {
    let drift = prop::collection::vec(-1..=1_i64, 5);
    let plugs = prop::collection::vec(0..8_usize, 5);
    let apply = prop_oneof![3 => Just(50_u64), 1 => 100..3000_u64];
    let swift = prop::bool::weighted(0.2);
    (nodes, grains, faults, drift, plugs, conditions, apply, rate, (swift, any::<u64>())).prop_map(
        |(nodes, grains, faults, drift, plugs, conditions, apply_ms, rate, (swift, seed))| Case {
            nodes,
            grains,
            faults,
            drift,
            fence_agents: plugs,
            network_conditions: conditions,
            apply_ms,
            rate,
            swift,
            sync: false,
            shares: false,
            seed,
        },
    )
}

impl Case {
    fn node(&self, number: usize) -> String {
        format!("n{}", number % self.nodes + 1)
    }

    fn grain(&self, number: usize) -> String {
        format!("g{}", number % (self.grains.len() + 1) + 1)
    }

    /// Returns the `world.toml` of the case.
    #[must_use]
    pub fn cluster_toml(&self) -> String {
        let names: Vec<String> = (0..self.nodes).map(|at| format!("\"n{}\"", at + 1)).collect();
        let mut text = format!(
            "nodes = [{}]\nlater = [\"w1\"]\nseed = {}\nrate = \"{}B\"\napply = \"{}ms\"\n\n[policy]\n",
            names.join(", "),
            self.seed >> 8,
            self.rate,
            self.apply_ms
        );
        let policies = [
            ("quick", "auto", 2, "0s", "1h"),
            ("patient", "auto", 1, "20s", "30s"),
            ("manual", "manual", 1, "0s", "1h"),
            ("single", "auto", 0, "0s", "1h"),
        ];
        for (name, mode, copies, after, loss) in policies {
            let sync = match name {
                _ if !self.sync || copies == 0 => "",
                "patient" if self.shares && self.seed.is_multiple_of(3) => "",
                "patient" => ", mode = \"sync\", withoutCopy = \"wait\"",
                _ => ", mode = \"sync\"",
            };
            let _ = writeln!(
                text,
                "{name} = {{ replicate = {{ every = \"5s\", copies = {copies}{sync} }}, failover = {{ mode = \"{mode}\", after = \"{after}\", maxDataLoss = \"{loss}\" }}, snapshots = {{ keep-last = 2, keep-hourly = 1, keep-daily = 1 }} }}"
            );
        }
        let has_apps =
            self.sync || self.faults.iter().any(|(_, fault)| matches!(fault, SimFault::Update(..)));
        let (runtimes, template) =
            if has_apps { ("runtimes = [\"lxc\"]\n", "\ntemplate = \"OCI\"") } else { ("", "") };
        for (at, plug) in self.fence_agents.iter().take(self.nodes).enumerate() {
            let plug =
                ["works", "fails", "hangs"].get(*plug).map(|plug| format!("plug = \"{plug}\"\n"));
            // Every fourth history has zones of two nodes.
            let zone = (self.seed >> 2) % 4 == 3;
            let zone = zone.then(|| format!("labels = {{ zone = \"z{}\" }}\n", at / 2));
            let settings: String = plug.into_iter().chain(zone).collect();
            if !settings.is_empty() || has_apps {
                let _ = write!(text, "\n[node.n{}]\n{runtimes}{settings}", at + 1);
            }
        }
        text.push_str("\n[node.w1]\nrole = \"witness\"\n");
        if self.swift {
            let numbers = serde_json::to_value(Preset::Swift.timing()).unwrap_or_default();
            text.push_str("\n[timing]\n");
            for (key, value) in numbers.as_object().into_iter().flatten() {
                let _ = writeln!(text, "{key} = {value}");
            }
        }
        self.write_grains(&mut text, template);
        text
    }

    /// With `shares`, the first and the fourth grain are volumes, and the others mostly mount them.
    fn write_grains(&self, text: &mut String, template: &str) {
        let volumes: Vec<usize> =
            [0, 3].into_iter().filter(|at| self.shares && *at < self.grains.len()).collect();
        for (at, (policy, home)) in self.grains.iter().enumerate() {
            let is_mounted =
                |volume: &&usize| !(self.seed >> (8 + 2 * (at + **volume))).is_multiple_of(4);
            let mounts: Vec<_> =
                volumes.iter().filter(is_mounted).map(|it| format!("g{}", it + 1)).collect();
            let (home, rest) = match self.grains.first() {
                Some((_, home)) if volumes.contains(&at) => {
                    (home, format!("\nvolume = true\nchild = {}", (self.seed >> 33) % 4 == 1))
                }
                Some((_, first)) if self.shares => {
                    let stick = at == 1 && (self.seed >> 30).is_multiple_of(3);
                    (
                        if mounts.is_empty() { home } else { first },
                        format!("{template}\nmounts = {mounts:?}\nstick = {stick}"),
                    )
                }
                _ => (home, template.to_owned()),
            };
            let (policy, home) = (POLICIES[policy % POLICIES.len()], self.node(*home));
            let _ = writeln!(
                text,
                "\n[grain.g{}]\nhome = \"{home}\"\npolicy = \"{policy}\"\nsize = \"4MiB\"\nquiet = {}{rest}",
                at + 1,
                (self.seed >> 4).wrapping_add(at as u64).is_multiple_of(3)
            );
        }
    }

    /// Returns the `script` of the case.
    #[must_use]
    pub fn script(&self) -> String {
        let mut text = String::new();
        let [stalls, losses, duplicates] = self.network_conditions;
        if self.network_conditions != [0; 3] {
            let _ = writeln!(text, "at 0 network-faults {stalls} {losses} {duplicates}");
        }
        if self.seed.is_multiple_of(2) {
            let _ = writeln!(text, "at 0 slow-kills {}s", if self.swift { 1 } else { 3 });
        }
        for (at, percent) in self.drift.iter().take(self.nodes).enumerate() {
            if *percent != 0 {
                let _ = writeln!(text, "at 0 clock n{} drift {percent}%", at + 1);
            }
        }
        let mut now = 5;
        for (pause, fault) in &self.faults {
            now += pause;
            let _ = writeln!(text, "at {now} {}", self.command(fault));
        }
        let _ = writeln!(text, "end {}", now + 5);
        text
    }

    /// Plays the case. Checks safety after every step, and liveness after the end of all faults.
    ///
    /// # Errors
    /// An invariant is violated, or something does not recover. The error contains the case as a scenario, and the log.
    pub fn play(&self) -> Result<HistoryReport> {
        self.play_with(&mut None)
    }

    /// Plays the case and also returns a description of every action and entry.
    pub fn trace(&self) -> (Vec<String>, Result<HistoryReport>) {
        let mut lines = Some(Vec::new());
        let result = self.play_with(&mut lines);
        (lines.unwrap_or_default(), result)
    }

    /// Plays the case. An error contains the case as a scenario, and its log.
    fn play_with(&self, lines: &mut Option<Vec<String>>) -> Result<HistoryReport> {
        let mut log = String::new();
        self.try_play(&mut log, lines).with_context(|| {
            format!(
                "--- world.toml\n{}\n--- script\n{}\n--- log\n{log}",
                self.cluster_toml(),
                self.script()
            )
        })
    }

    fn try_play(&self, log: &mut String, lines: &mut Option<Vec<String>>) -> Result<HistoryReport> {
        play_texts(&self.cluster_toml(), &self.script(), log, lines)
    }
}

/// Plays a cluster and a script as a random history: a command that fails, for example because its grain is gone, is
/// only logged, and all faults end after the script.
///
/// # Errors
/// An invariant is violated, or something does not recover.
pub fn play_texts(
    cluster_toml: &str,
    script: &str,
    log: &mut String,
    lines: &mut Option<Vec<String>>,
) -> Result<HistoryReport> {
    let initial: InitialCluster = toml::from_str(cluster_toml)?;
    let script = Script::parse(script)?;
    let mut sim = initial.build(1)?;
    sim.trace.lines = lines.take();
    sim.probes = true;
    sim.judge.compare_rows = initial.seed.is_some_and(|seed| seed.is_multiple_of(8));
    for command in &script.commands {
        sim.run_until(command.at_ms);
        sim.log_line("script", &command.text);
        if let Err(error) = sim.run_command(&command.text) {
            sim.log_line("script", &format!("{error:#}"));
        }
    }
    sim.run_until(script.end * 1000);
    let result = recovery::end_all_faults(&mut sim).and_then(|()| scenario::finish(&mut sim));
    *log = sim.log();
    *lines = sim.trace.lines.take();
    result?;
    let hash = sim.trace.hash();
    let mut tally = std::mem::take(&mut sim.trace.tally);
    tally.ms = sim.now;
    for command in &script.commands {
        let name = command.text.split(' ').next().unwrap_or_default();
        *tally.faults.entry(name.to_owned()).or_default() += 1;
    }
    Ok(HistoryReport { hash, tally })
}
