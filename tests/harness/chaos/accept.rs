//! Measures acceptance figures on real clusters. Each prints PASS or FAIL with its commit, its seed and the measured
//! values. A value above its limit is a failure here, so no test suite runs these measurements.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use scrap_schema::api::{ClusterView, EventsView, OperationView};
use scrap_schema::operation::OperationState;
use scrap_schema::timing::{Preset, Timing};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::cluster::{ChaosCluster, ClusterKind, boot_ms};
use super::figures::{Figures, percentile};
use super::judge::Verdict;
use super::run::{ChaosOptions, ChaosRun, print_line};
use crate::cluster::api::ApiRequest;
use crate::cluster::{PermanentError, now, wait_for};
use crate::commit;
use crate::random::Random;

/// Longest time for any event that is measured.
const LIMIT: Duration = Duration::from_secs(150);

/// An acceptance figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// No acknowledged change is lost when leaders are killed.
    A4,
    /// Time until another node leads.
    A6,
    /// Time until a grain answers after a power cut.
    A7,
    /// Time until a grain on an isolated node has ended.
    A8,
}

impl Figure {
    /// All figures.
    pub const ALL: [Self; 4] = [Self::A4, Self::A6, Self::A7, Self::A8];

    /// Returns its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::A4 => "A4",
            Self::A6 => "A6",
            Self::A7 => "A7",
            Self::A8 => "A8",
        }
    }

    /// Returns the default number of measurements.
    #[must_use]
    pub const fn times(self) -> usize {
        match self {
            Self::A4 | Self::A6 => 100,
            Self::A7 | Self::A8 => 20,
        }
    }

    /// Returns the lease timeouts for the measurement. Durations are measured with those of a default cluster.
    #[must_use]
    pub const fn timing(self) -> &'static str {
        match self {
            Self::A4 => "fast",
            Self::A6 | Self::A7 | Self::A8 => "default",
        }
    }

    /// Returns the upper limits: name, percentile, milliseconds.
    fn limits(self, timing: &str) -> Vec<(&'static str, usize, u64)> {
        match self {
            Self::A4 => vec![],
            Self::A6 => {
                vec![("leader killed -> another node leads", 99, 6_000), (NEXT_CHANGE, 99, 8_000)]
            }
            Self::A7 => vec![(RESPONSE, 99, 60_000), (RESPONSE, 100, 105_000)],
            // The lease, and the longest time that a kill may take.
            Self::A8 => {
                let preset = Preset::ALL.into_iter().find(|preset| preset.word() == timing);
                let Timing { lease, kill, .. } = preset.unwrap_or_default().timing();
                vec![(STOPPED, 100, (lease + kill).ms())]
            }
        }
    }
}

const NEXT_CHANGE: &str = "leader killed -> next change acknowledged";
const RESPONSE: &str = "power off -> grain responds";
const STOPPED: &str = "isolated -> grain stopped";

/// Measures one figure and prints the result. Returns whether it is PASS.
///
/// # Errors
/// The cluster cannot be started.
pub async fn measure(
    id: Figure,
    times: usize,
    seed: u64,
    kind: ClusterKind,
) -> anyhow::Result<bool> {
    let (clients, grains) = match id {
        Figure::A4 | Figure::A6 => (8, 1),
        Figure::A7 | Figure::A8 => (2, 1),
    };
    let timing = kind.timing.clone();
    let options = ChaosOptions {
        minutes: 0,
        seed,
        kind,
        faults: Vec::new(),
        min_rate: 5,
        clients,
        grains,
        quiet: 0,
        out: None,
        rounds: 0,
    };
    let mut run = ChaosRun::start(options).await?;
    let mut random = Random::new(seed);
    let mut done = 0;
    while done < times {
        let round = match id {
            Figure::A4 | Figure::A6 => leader_killed(&mut run, id, done).await,
            Figure::A7 => power_off(&mut run, done).await,
            Figure::A8 => isolated(&mut run, done).await,
        };
        if let Err(error) = round {
            run.record_violation(format!("round {done}: {error:#}"));
            break;
        }
        done += 1;
        if done.is_multiple_of(50) {
            print_line(&format!("{} {done} of {times}", run.elapsed()));
        }
        // Varies the time of the next fault relative to periodic events.
        sleep(Duration::from_millis(random.below(700))).await;
    }
    let (mut verdict, figures) = run.finish().await?;
    limits(id, &timing, &figures, &mut verdict);
    print_line(&format!(
        "{}{} {} commit {} seed {seed} n {done} timing {timing}",
        verdict.reasons(),
        id.name(),
        verdict.name(),
        commit()
    ));
    Ok(verdict.name() == "PASS")
}

fn limits(id: Figure, timing: &str, figures: &Figures, verdict: &mut Verdict) {
    for (figure, percent, limit) in id.limits(timing) {
        match percentile(figures.of(figure), percent) {
            Some(value) if value <= limit => {}
            Some(value) => verdict
                .violations
                .push(format!("{figure}: p{percent} is {value} ms, the limit is {limit} ms")),
            None => verdict.invalid.push(format!("{figure}: no measurements")),
        }
    }
}

/// Kills the leader and waits until another node leads, and until a change is acknowledged.
async fn leader_killed(run: &mut ChaosRun, id: Figure, round: usize) -> anyhow::Result<()> {
    // Counting the operations takes longer than a round.
    if round.is_multiple_of(10) {
        run.wait_for_load("before a leader is killed").await;
    }
    let cluster = run.cluster.clone();
    let leader = cluster.leader().await?;
    let began = boot_ms();
    // If the old leader returned too early, it could lead again, and this would look as if it had never been down.
    cluster.disable_restart(&leader);
    ensure!(
        cluster.signal(&leader, "scrapd", Signal::KILL) > 0,
        "leader {leader} has no daemon to kill"
    );
    let other = time_until_new_leader(&cluster, &leader, began);
    let change = run.clients.time_to_next_change(began, LIMIT);
    let (other, change) = tokio::join!(other, change);
    cluster.enable_restart(&leader);
    run.figures.add("leader killed -> another node leads", other?);
    run.figures.add(NEXT_CHANGE, change?);
    // If a killed leader were still down in the next round, the majority would be lost, which is not measured here.
    if id == Figure::A6 {
        cluster.wait_until_healthy(&run.grain_names()).await?;
    } else {
        cluster.wait_for_agreement().await?;
    }
    Ok(())
}

/// Returns the milliseconds until a node reports another leader.
async fn time_until_new_leader(
    cluster: &ChaosCluster,
    old: &str,
    began: u64,
) -> anyhow::Result<u64> {
    let survivors = cluster.others(&[old.to_owned()]);
    let call = ApiRequest::get("/v1/cluster?stale=true");
    let end = Instant::now() + LIMIT;
    while Instant::now() < end {
        for node in &survivors {
            let Ok(response) = cluster.api.send_to(&cluster.server(node), &call).await else {
                continue;
            };
            let Ok(view) = response.json::<ClusterView>() else { continue };
            if view.leader.is_some_and(|leader| leader.as_str() != old) {
                return Ok(boot_ms().saturating_sub(began));
            }
        }
        sleep(Duration::from_millis(10)).await;
    }
    bail!("no other node leads within {LIMIT:?}")
}

/// Moves the first grain to the leader, or to a node that does not lead. Returns its node and its epoch.
async fn place_grain(run: &ChaosRun, leads: bool) -> anyhow::Result<(String, u64)> {
    let cluster = &run.cluster;
    let grain = run.grain_names().first().cloned().context("the run has no grains")?;
    // On a busy machine, a node is unresponsive from time to time. The migration then fails without effect, and is
    // requested again.
    wait_for(LIMIT, "the grain runs on the intended node", async || {
        cluster.wait_until_healthy(&run.grain_names()).await?;
        let leader = cluster.leader().await?;
        if (cluster.owner(&grain).await? == leader) == leads {
            return Ok(Some(()));
        }
        let other = cluster.others(std::slice::from_ref(&leader)).first().cloned();
        let to = if leads { leader } else { other.context("there is no other node")? };
        let operation: OperationView =
            cluster.api.post(&format!("/v1/grains/{grain}/migrate"), &json!({"to": to})).await?;
        let ended = cluster.api.wait_for_operation(operation.id, LIMIT).await?;
        let stays = ended.summary.message.contains("is not online");
        if ended.state != OperationState::Succeeded && !stays {
            return Err(PermanentError::from(format!("{ended:#?}")).into());
        }
        Ok(None)
    })
    .await?;
    let view = cluster.api.grain(&grain).await?;
    let owner = view.status.node.context("the grain has no owner")?;
    Ok((owner.to_string(), view.status.epoch.0))
}

/// Returns the milliseconds until the first acknowledged entry of a later epoch.
async fn time_until_response(run: &ChaosRun, epoch: u64, began: u64) -> anyhow::Result<u64> {
    let ledger = run.ledgers.first().context("the run has no grains")?.clone();
    let at = wait_for(LIMIT, "the grain responds in a later epoch", async || {
        Ok(ledger.acks().iter().rev().find(|ack| ack.epoch > epoch).map(|_| ()))
    });
    at.await?;
    let first = ledger.acks().into_iter().find(|ack| ack.epoch > epoch);
    Ok(first.context("the grain has not responded in a later epoch")?.acked.0.saturating_sub(began))
}

/// Returns the milliseconds until an event reports the node as fenced.
async fn time_until_fenced(cluster: &ChaosCluster, node: &str, since: i64) -> anyhow::Result<u64> {
    let events: EventsView = cluster.api.get("/v1/events?topic=node&limit=200").await?;
    let text = format!("node {node} is fenced");
    let found =
        events.events.iter().find(|event| event.at.0 >= since && event.message.starts_with(&text));
    let at = found.with_context(|| format!("no event `{text}`"))?.at.0;
    Ok(u64::try_from(at - since).unwrap_or_default())
}

/// Cuts the power of the owner and measures until the grain responds on another node.
async fn power_off(run: &mut ChaosRun, round: usize) -> anyhow::Result<()> {
    let leads = round.is_multiple_of(2);
    let (owner, epoch) = place_grain(run, leads).await?;
    run.wait_for_load("before the power is cut").await;
    let cluster = run.cluster.clone();
    let (began, wall) = (boot_ms(), now().0);
    cluster.power_off(std::slice::from_ref(&owner)).await?;
    let ms = time_until_response(run, epoch, began).await?;
    let role = if leads { "the leader" } else { "not the leader" };
    run.figures.add(RESPONSE, ms);
    run.figures.add(&format!("{RESPONSE}, owner {role}"), ms);
    run.figures.add("power off -> fenced", time_until_fenced(&cluster, &owner, wall).await?);
    print_line(&format!("{} {owner} ({role}) off: grain responds after {ms} ms", run.elapsed()));
    cluster.power_on(&owner).await?;
    cluster.wait_until_healthy(&run.grain_names()).await
}

/// Programs that hang while a node is isolated.
const HANGS: [(&str, &[&str]); 6] = [
    ("nothing", &[]),
    ("its daemon", &["scrapd"]),
    ("its keepers", &["scrap-keeper"]),
    ("its guard", &["scrap-guard"]),
    ("its daemon and its guard", &["scrapd", "scrap-guard"]),
    ("its daemon and its keepers", &["scrapd", "scrap-keeper"]),
];

/// Isolates the owner while programs hang on it, and measures until its grain has stopped.
async fn isolated(run: &mut ChaosRun, round: usize) -> anyhow::Result<()> {
    let (component, programs) = HANGS.get(round % HANGS.len()).context("no programs to suspend")?;
    let (owner, epoch) = place_grain(run, (round / HANGS.len()).is_multiple_of(2)).await?;
    run.wait_for_load("before the isolation").await;
    let cluster = run.cluster.clone();
    let guarded = !cluster.processes(&owner, "scrap-guard").is_empty();
    if !guarded && (programs.contains(&"scrap-guard") || programs.len() > 1) {
        print_line(&format!("{} SKIPPED: {component} hangs ({owner} has no guard)", run.elapsed()));
        return Ok(());
    }
    for program in *programs {
        ensure!(cluster.signal(&owner, program, Signal::STOP) > 0, "{owner} has no {program}");
    }
    let (began, wall) = (boot_ms(), now().0);
    cluster.run_command(&["cut", &owner]).await?;
    let ms = time_until_response(run, epoch, began).await?;
    let grain = run.grain_names().first().cloned().context("the run has no grains")?;
    let instances = cluster.environment.instance_runs()?;
    let old = instances.iter().rfind(|instance| instance.grain == grain && instance.epoch == epoch);
    let dead =
        old.context("the grain has left no trace on its old node")?.last.saturating_sub(began);
    run.figures.add(STOPPED, dead);
    run.figures.add(&format!("{STOPPED}, {component} hangs"), dead);
    run.figures.add("isolated -> fenced", time_until_fenced(&cluster, &owner, wall).await?);
    run.figures.add("isolated -> grain responds on another node", ms);
    print_line(&format!(
        "{} {owner} isolated, {component} hangs: grain stopped after {dead} ms, responds elsewhere after {ms} ms",
        run.elapsed()
    ));
    for program in *programs {
        cluster.signal(&owner, program, Signal::CONT);
    }
    cluster.run_command(&["join", &owner]).await?;
    cluster.wait_until_healthy(&run.grain_names()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acceptance_fails_when_metric_is_too_large_or_missing() {
        let result_of = |value: Option<u64>| {
            let mut figures = Figures::default();
            if let Some(value) = value {
                figures.add(STOPPED, value);
            }
            let mut verdict = Verdict::default();
            limits(Figure::A8, "default", &figures, &mut verdict);
            verdict.name()
        };
        assert_eq!(
            [result_of(Some(13_000)), result_of(Some(13_001)), result_of(None)],
            ["PASS", "FAIL", "INVALID"]
        );
    }
}
