//! Forecasts a failure in random simulated clusters, lets it happen, and compares. `PROPTEST_CASES=1000` plays more
//! clusters.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use scrap_decide::explain::forecast::{
    Failure, Forecast, ForecastInput, GrainForecast, forecast, zones,
};
use scrap_decide::leader::{Subject, plan_cluster};
use scrap_schema::api::ForecastOutcome;
use scrap_schema::id::Name;
use scrap_schema::node::NodeRole;
use scrap_schema::spec::{FailoverMode, Labels, Policy};
use scrap_schema::time::Timestamp;
use scrap_schema::timing::Preset;
use scrap_schema::unit::{Bytes, Span};
use scrap_tests::random::Random;
use scrap_tests::sim::fence_agents::FenceAgent;
use scrap_tests::sim::initial_cluster::{GrainSetting, InitialCluster, NodeSetting};
use scrap_tests::sim::machine::wall;
use scrap_tests::sim::{STEP_MS, Sim};

/// Time after a failure by which every policy of these clusters has decided.
const DECIDED_MS: u64 = 100_000;
/// Largest error of the forecast time until a grain answers.
const TOLERANCE_MS: u64 = 5_000;

#[test]
fn forecast_agrees_with_the_failure() -> Result<()> {
    let mut seen = BTreeSet::new();
    for seed in seeds(24) {
        let mut case = Case::new(seed)?;
        case.wait_for_current_reports()?;
        let forecast = case.forecast()?;
        case.fail(&forecast)?;
        ensure!(case.sim.leader().is_some() == forecast.keeps_quorum, "seed {seed}: {forecast:?}");
        case.check_unlisted_grains(&forecast)
            .with_context(|| format!("seed {seed}: {forecast:?}"))?;
        for grain in &forecast.grains {
            let context = || format!("seed {seed}, {}: {grain:?}", forecast.failure);
            case.check_outcome(grain).with_context(context)?;
            case.check_loss(grain).with_context(context)?;
            seen.insert(
                grain.blocked.as_ref().map_or(grain.outcome.to_string(), |it| it.kind().to_owned()),
            );
        }
    }
    for kind in ["starts", "stops", "down", "no-place", "no-copy", "needs-word", "loss-too-large"] {
        ensure!(seen.contains(kind), "no grain had the result `{kind}`, only {seen:?}");
    }
    Ok(())
}

#[test]
fn forecast_limits_the_loss_of_a_later_failure() -> Result<()> {
    let mut failovers = 0;
    for seed in seeds(8) {
        let mut case = Case::new(seed)?;
        let forecast = case.forecast()?;
        let later = case.random.below(40_000);
        case.run_for(later)?;
        case.fail(&forecast)?;
        for grain in &forecast.grains {
            let has_loss =
                case.check_loss(grain).with_context(|| format!("seed {seed}: {grain:?}"))?;
            failovers += usize::from(has_loss);
        }
    }
    ensure!(failovers > 0, "no grain has failed over");
    Ok(())
}

fn seeds(least: u64) -> std::ops::Range<u64> {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    0..least.max(cases.unwrap_or(0))
}

/// Returns policies that lead to each kind of wait.
fn policies() -> Result<Vec<(Name, Policy)>> {
    let policy = |name: &str, change: fn(&mut Policy)| {
        let mut policy = Policy::standard();
        policy.failover.after = Span::from_secs(45);
        change(&mut policy);
        anyhow::Ok((name.parse()?, policy))
    };
    Ok(vec![
        policy("manual", |it| it.failover.mode = FailoverMode::Manual)?,
        // The leader replaces the copies of the lost nodes before this delay is over.
        policy("patient", |it| it.failover.after = Span::from_secs(80))?,
        policy("alone", |it| it.replicate.copies = 0)?,
        policy("single", |it| it.replicate.copies = 1)?,
        policy("strict", |it| {
            (it.replicate.every, it.failover.max_data_loss) =
                (Span::from_secs(2), Span::from_secs(2));
        })?,
    ])
}

/// Returns a cluster whose grains do not all fit on the nodes that a failure leaves.
fn random_cluster(random: &mut Random) -> Result<InitialCluster> {
    let timing = random.pick(&Preset::ALL).context("no presets")?.timing();
    let policy = policies()?.into_iter().collect();
    let mut initial = InitialCluster { timing, policy, ..InitialCluster::default() };
    for number in 0..random.between(2, 6) {
        let role = match random.below(8) {
            0 if number > 1 => NodeRole::Witness,
            1 if number > 1 => NodeRole::Storage,
            _ => NodeRole::Data,
        };
        let setting = NodeSetting {
            role,
            labels: Labels::from([("zone".to_owned(), format!("z{}", random.below(3)))]),
            memory: Some(Bytes(random.between(2, 5) << 29)),
            plug: (random.below(8) == 0).then_some(FenceAgent::Works),
            ..NodeSetting::default()
        };
        let name: Name = format!("n{number}").parse()?;
        initial.nodes.push(name.clone());
        initial.node.insert(name, setting);
    }
    let policies =
        ["prompt", "prompt", "prompt", "patient", "single", "single", "manual", "alone", "strict"];
    for number in 0..random.between(3, 14) {
        let labels = Labels::from([("team".to_owned(), format!("t{}", random.below(4)))]);
        let setting = GrainSetting {
            policy: random.pick(&policies).context("no policies")?.parse()?,
            apart_from: if random.below(8) == 0 { vec![labels.clone()] } else { Vec::new() },
            labels,
            memory: Some(Bytes(random.between(1, 10) << 26)),
            quiet: random.below(3) == 0,
            stopped: random.below(12) == 0,
            ..GrainSetting::default()
        };
        initial.grain.insert(format!("g{number}").parse()?, setting);
    }
    Ok(initial)
}

struct Case {
    sim: Sim,
    random: Random,
    failed_at: Timestamp,
}

impl Case {
    fn new(seed: u64) -> Result<Self> {
        let mut random = Random::new(seed);
        let mut sim = random_cluster(&mut random)?.build(seed)?;
        sim.make_leader(*random.pick(&sim.voters()).context("no voters")?);
        let running = random.between(15_000, 45_000);
        let mut case = Self { sim, random, failed_at: wall(0) };
        case.run_for(running)?;
        Ok(case)
    }

    fn run_for(&mut self, ms: u64) -> Result<()> {
        for _ in 0..ms / STEP_MS {
            self.sim.step();
        }
        ensure!(self.sim.judge.violations.is_empty(), "{:?}", self.sim.judge.violations);
        Ok(())
    }

    fn with_leader<R>(&self, read: impl FnOnce(ForecastInput<'_>) -> R) -> Result<R> {
        let leader = &self.sim.machines[self.sim.leader().context("no leader")?];
        let observed = &leader.leader_state.as_ref().context("no reports")?.observed;
        let (voters, now) = (&self.sim.voters, leader.now(self.sim.now));
        Ok(read(ForecastInput { cluster: &leader.cluster, observed, voters, now }))
    }

    /// Waits until the leader has a report of the newest snapshot of each copy. A snapshot that has just reached only one
    /// copy decides the node, and no forecast can contain it.
    fn wait_for_current_reports(&mut self) -> Result<()> {
        for _ in 0..60_000 / STEP_MS {
            let are_current = self.with_leader(|input| {
                self.sim.machines.iter().all(|machine| {
                    machine.datasets.iter().all(|(grain, dataset)| {
                        let data = input
                            .observed
                            .report(machine.id, *grain)
                            .and_then(|it| it.data.as_ref());
                        let head = dataset.snapshots.last().map(|it| &it.metadata);
                        data.is_some_and(|data| data.owner || data.head.as_ref() == head)
                    })
                })
            })?;
            if are_current {
                return Ok(());
            }
            self.run_for(STEP_MS)?;
        }
        anyhow::bail!("the reports are never current")
    }

    fn forecast(&mut self) -> Result<Forecast> {
        let cluster = &self.sim.committed;
        let nodes = cluster.nodes.values().map(|node| Failure::Node(node.name.clone()));
        let all: Vec<_> =
            nodes.chain(zones(cluster).into_iter().cloned().map(Failure::Zone)).collect();
        let failure = self.random.pick(&all).context("no nodes")?.clone();
        self.with_leader(|input| forecast(input, failure))
    }

    /// Cuts the power or the network of the nodes, and waits for the decisions.
    fn fail(&mut self, forecast: &Forecast) -> Result<()> {
        // Without a lease, a grain continues on a node that is cut off.
        let keeps_power = self.sim.voters.len() > 2 && self.random.below(3) == 0;
        for at in 0..self.sim.machines.len() {
            match forecast.nodes.contains(&self.sim.machines[at].name) {
                true if keeps_power => self.sim.set_connected(at, false),
                true => self.sim.kill(at),
                false => (),
            }
        }
        self.failed_at = wall(self.sim.now);
        self.run_for(DECIDED_MS)
    }

    /// Checks that the grains which the forecast does not name were not interrupted.
    fn check_unlisted_grains(&self, forecast: &Forecast) -> Result<()> {
        let grains = self.sim.committed.grains.values();
        for grain in grains.filter(|grain| grain.should_run() && grain.owner.is_some()) {
            let runs = self.sim.machines.iter().any(|it| it.instances.contains_key(&grain.id));
            let is_listed = forecast.grains.iter().any(|it| it.name == grain.name);
            let is_undisturbed = runs && grain.started.is_some_and(|at| at < self.failed_at);
            ensure!(is_listed || is_undisturbed, "grain {} was interrupted", grain.name);
        }
        Ok(())
    }

    /// Checks the node of a grain and the time of its answer, or the reason for which it waits.
    fn check_outcome(&self, expected: &GrainForecast) -> Result<()> {
        let cluster = &self.sim.committed;
        let grain = cluster.grain_named(&expected.name).context("no such grain")?;
        let owner = cluster.node_name(grain.owner.context("no owner")?);
        let node = expected.start.as_ref().map_or(&expected.node, |start| &start.node);
        ensure!(owner == node.as_str(), "it is on {owner}");
        if let Some(start) = &expected.start {
            let after = grain.started.context("it does not answer")?.since(self.failed_at).ms();
            let has_plug =
                cluster.node_named(&expected.node).is_some_and(|it| it.spec.fence.is_some());
            let is_close = after.abs_diff(start.answers_after_ms) <= TOLERANCE_MS;
            ensure!(
                is_close || has_plug && after < start.answers_after_ms,
                "it answers after {after} ms"
            );
        } else if let Some(reason) = &expected.blocked {
            let plan = self.with_leader(|it| plan_cluster(it.cluster, it.observed, it.now))?;
            let real = plan.waiting.iter().find(|it| it.subject == Subject::Grain(grain.id));
            ensure!(
                real.is_some_and(|it| it.reason.kind() == reason.kind()),
                "it waits for {real:?}"
            );
        } else if expected.outcome == ForecastOutcome::Stops {
            ensure!(
                !self.sim.machines.iter().any(|it| it.instances.contains_key(&grain.id)),
                "it runs"
            );
        }
        Ok(())
    }

    /// Checks the reported loss, which the simulator has compared with the lost writes. Returns whether there was one.
    fn check_loss(&self, expected: &GrainForecast) -> Result<bool> {
        let grain = self.sim.committed.grain_named(&expected.name).context("no such grain")?;
        let loss = grain.last_failover.as_ref().and_then(|failover| failover.loss.as_ref());
        let Some((start, loss)) = expected.start.as_ref().zip(loss) else { return Ok(false) };
        ensure!(loss.window_ms <= start.loss_ms, "it has lost {} ms", loss.window_ms);
        Ok(true)
    }
}
