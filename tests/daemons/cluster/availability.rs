//! Compares the outages that the cluster reports with those that a client measures. The tests print the differences.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use scrap_schema::api::OperationView;
use scrap_schema::availability::{AvailabilityView, OutageCause, OutageView};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use scrap_tests::cluster::api::ApiRequest;
use scrap_tests::cluster::grain::{Guestbook, policy};
use scrap_tests::cluster::{LocalCluster, LocalClusterSpec, SOON, now, program, wait_for};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

const NODES: [&str; 3] = ["ada", "bob", "cy"];

/// A connection attempt: when it began, when it ended, and whether the grain has accepted it.
type Attempt = (Timestamp, Timestamp, bool);

/// A cluster with the default timeouts, the grain `book` with the default interval of health checks, and its client.
struct Trial {
    cluster: LocalCluster,
    attempts: Arc<Mutex<Vec<Attempt>>>,
    client: JoinHandle<()>,
}

impl Trial {
    /// Starts the grain on the leader, or on another node.
    async fn start(on_leader: bool, on_shutdown: &'static str) -> anyhow::Result<Self> {
        let spec = LocalClusterSpec { on_shutdown, ..LocalClusterSpec::new(3).default_timing() };
        let mut cluster = LocalCluster::start(spec).await?;
        let leader = cluster.leader().await?;
        let owner = NODES.into_iter().find(|node| (*node == leader) == on_leader);
        let book = Guestbook::new("book", cluster.port()?)?.prefer_node(owner.context("no node")?);
        let grain = book.manifest()?.replace("    every: 200ms\n", "");
        cluster.api.apply(&format!("{}---\n{grain}", with_budget("3d"))).await?;
        cluster.wait_for_copies("book", 2).await?;
        cluster.wait_for_grain("book", "is created", |it| it.status.operation.is_none()).await?;
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let client = tokio::spawn(connect_forever(book.port, attempts.clone()));
        Ok(Self { cluster, attempts, client })
    }

    async fn owner(&self) -> anyhow::Result<String> {
        Ok(self.cluster.api.grain("book").await?.status.node.context("no owner")?.to_string())
    }

    async fn view(&self) -> anyhow::Result<AvailabilityView> {
        self.cluster.api.get("/v1/grains/book/availability").await
    }

    fn attempts_since(&self, since: Timestamp) -> Vec<Attempt> {
        let all = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter(|attempt| attempt.0 >= since).copied().collect()
    }

    /// Waits until the grain has accepted or refused all connections for this time. Returns the beginning of this time.
    async fn wait_for_client(&self, accepts: bool, seconds: u64) -> anyhow::Result<Timestamp> {
        let (began, span) = (now(), Span::from_secs(seconds));
        wait_for(SOON, &format!("the result of each connection is {accepts}"), async || {
            let attempts = self.attempts_since(began);
            let same = || attempts.iter().rev().take_while(|attempt| attempt.2 == accepts);
            let ends = same().last().zip(same().next());
            Ok(ends.filter(|(first, last)| last.0.since(first.0) >= span).map(|(first, _)| first.0))
        })
        .await
    }

    /// Returns the time from which on the next outage is measured. An outage of its own needs a distance from the last.
    async fn settle(&self) -> anyhow::Result<Timestamp> {
        self.wait_for_client(true, 7).await
    }

    /// Waits for the end of an outage, and checks that the report contains all the time in which connections failed.
    async fn compare(
        &self,
        case: &str,
        since: Timestamp,
        causes: &[OutageCause],
    ) -> anyhow::Result<OutageView> {
        let failures = || self.attempts_since(since).into_iter().filter(|attempt| !attempt.2);
        wait_for(SOON, "a connection fails", async || Ok(failures().next())).await?;
        self.wait_for_client(true, 1).await?;
        let (first, last) = failures().next().zip(failures().next_back()).context("no failure")?;
        let covers =
            |it: &&OutageView| it.begin <= first.1 && it.end.is_some_and(|end| end >= last.0);
        let found = wait_for(SOON, "a reported outage covers the measured one", async || {
            let view = self.view().await?;
            Ok(view.outages.iter().find(covers).copied())
        });
        let Ok(outage) = found.await else {
            anyhow::bail!(
                "{case}: down from {} to {}, but {:#?}",
                first.1,
                last.0,
                self.view().await?
            );
        };
        let (measured, reported) = (last.0.since(first.1).ms(), outage.duration_ms);
        let early = first.1.since(outage.begin).ms();
        eprintln!(
            "{case}: measured {measured} ms, reported {reported} ms as {}, difference {} ms, of which {early} ms before",
            outage.cause,
            reported.saturating_sub(measured)
        );
        ensure!(causes.contains(&outage.cause), "{case}: {outage:?}");
        Ok(outage)
    }

    /// Kills nodes with their grains, so that their next daemons find another boot of the machine.
    fn cut_power(&mut self, nodes: &[&str]) -> anyhow::Result<()> {
        for node in nodes {
            let node = self.cluster.node_mut(node)?;
            node.kill9_with_grains()?;
            crate::restarts::change_boot(node)?;
        }
        Ok(())
    }

    fn power_on(&mut self, nodes: &[&str]) -> anyhow::Result<()> {
        nodes.iter().try_for_each(|node| self.cluster.node_mut(node)?.start())
    }

    async fn operate(&self, action: &str) -> anyhow::Result<()> {
        let path = format!("/v1/grains/book/{action}");
        let operation: OperationView = self.cluster.api.post(&path, &json!({})).await?;
        self.cluster.api.wait_for_operation(operation.id, SOON).await.map(drop)
    }

    async fn scrapctl(&self, line: &str) -> anyhow::Result<String> {
        let mut command = tokio::process::Command::new(program("scrapctl")?);
        let server = format!("unix:{}", self.cluster.node("ada")?.server());
        command.env("SCRAP_SERVER", server).args(line.split(' '));
        let output = command.env("HOME", self.cluster.root()).output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        eprintln!("$ scrapctl {line}\n{text}");
        Ok(text)
    }

    async fn end(self) -> anyhow::Result<()> {
        self.client.abort();
        self.cluster.wait_for_same_state().await?;
        self.cluster.end().await
    }
}

fn with_budget(downtime: &str) -> String {
    format!("{}  availability: {{downtime: {downtime}}}\n", policy(2))
}

fn others(node: &str) -> Vec<&'static str> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

/// Only opens connections, so that a slow disk of the test machine is no outage.
async fn connect_forever(port: u16, attempts: Arc<Mutex<Vec<Attempt>>>) {
    loop {
        let began = now();
        let accepts = TcpStream::connect(("127.0.0.1", port)).await.is_ok();
        attempts.lock().unwrap_or_else(PoisonError::into_inner).push((began, now(), accepts));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn report_covers_a_crash_a_move_and_a_restart_and_lists_a_stop_apart() -> anyhow::Result<()> {
    let trial = Trial::start(false, "keep").await?;
    let since = trial.settle().await?;
    let programs = trial.cluster.node(&trial.owner().await?)?.grain_processes();
    programs.iter().for_each(|program| program.signal(Signal::KILL));
    trial.compare("crash", since, &[OutageCause::Crash]).await?;
    for (action, cause) in [("migrate", OutageCause::Move), ("restart", OutageCause::Restart)] {
        let since = trial.settle().await?;
        trial.operate(action).await?;
        trial.compare(action, since, &[cause]).await?;
    }
    let before = trial.view().await?.total.context("no records")?;
    trial.operate("stop").await?;
    trial.wait_for_client(false, 2).await?;
    let view = trial.view().await?;
    assert_eq!(view.total.map(|total| total.used_ms), Some(before.used_ms));
    assert_eq!(view.stops.iter().map(|stop| stop.end).collect::<Vec<_>>(), [None]);

    assert!(trial.scrapctl("status").await?.contains("HEALTHY"));
    let notes = trial.cluster.api.apply(&with_budget("1s")).await?.notes;
    assert!(notes.iter().any(|note| note.contains("one failover takes 19s")), "{notes:?}");
    for (line, expected) in [
        ("status", "more than its budget of 1s"),
        ("info book", "over the budget of 1s"),
        ("availability", "BUDGET"),
        ("availability book", "stops on request"),
        ("availability book -o csv", ",crash,"),
        ("availability book --month 2020-01", "not recorded"),
        ("availability --month 11", "is not a month"),
    ] {
        assert!(trial.scrapctl(line).await?.contains(expected), "{line}");
    }
    let leader = trial.cluster.node(&trial.cluster.leader().await?)?.server();
    let metrics = trial.cluster.api.send_to(&leader, &ApiRequest::get("/metrics")).await?.body;
    assert!(metrics.contains("scrap_grain_downtime_remaining_seconds{grain=\"book\"} 0.000\n"));
    trial.end().await
}

#[tokio::test]
async fn report_covers_a_program_that_hangs() -> anyhow::Result<()> {
    let trial = Trial::start(false, "keep").await?;
    trial.settle().await?;
    let programs = trial.cluster.node(&trial.owner().await?)?.grain_processes();
    programs.iter().for_each(|program| program.signal(Signal::STOP));
    let from = now();
    let is_down = async || Ok(trial.view().await?.outages.into_iter().find(|it| it.end.is_none()));
    wait_for(SOON, "the outage is reported while it lasts", is_down).await?;
    let until = now();
    programs.iter().for_each(|program| program.signal(Signal::CONT));
    let has_ended = async || Ok(trial.view().await?.outages.pop().filter(|it| it.end.is_some()));
    let outage = wait_for(SOON, "the outage has ended", has_ended).await?;
    let (measured, early) = (until.since(from).ms(), from.since(outage.begin).ms());
    eprintln!(
        "hang: measured {measured} ms, reported {} ms, of which {early} ms before",
        outage.duration_ms
    );
    assert!(outage.begin <= from && outage.end >= Some(until), "{from} to {until}: {outage:?}");
    assert_eq!(outage.cause, OutageCause::HealthCheck);
    trial.end().await
}

#[tokio::test]
async fn report_covers_the_failover_of_a_leader_and_of_a_follower() -> anyhow::Result<()> {
    for (case, on_leader) in [("failover of the leader", true), ("failover of a follower", false)] {
        let mut trial = Trial::start(on_leader, "keep").await?;
        let (since, owner) = (trial.settle().await?, trial.owner().await?);
        trial.cut_power(&[&owner])?;
        let outage = trial.compare(case, since, &[OutageCause::Failover]).await?;
        let failover = trial.cluster.api.grain("book").await?.status.last_failover;
        assert_eq!(Some(outage.data_loss_ms), failover.and_then(|it| Some(it.loss?.window_ms)));
        // The time for which the former owner was off does not extend the outage.
        trial.power_on(&[&owner])?;
        trial.cluster.wait_for_all_nodes().await?;
        trial.settle().await?;
        let later = trial.compare("when the node is back", since, &[OutageCause::Failover]).await?;
        assert_eq!(later.end, outage.end);
        trial.end().await?;
    }
    Ok(())
}

#[tokio::test]
async fn report_covers_a_lost_majority() -> anyhow::Result<()> {
    let mut trial = Trial::start(false, "keep").await?;
    let (since, others) = (trial.settle().await?, others(&trial.owner().await?));
    trial.cut_power(&others)?;
    trial.wait_for_client(false, 5).await?;
    trial.power_on(&others)?;
    trial.compare("lost majority", since, &[OutageCause::NoMajority]).await?;
    trial.end().await
}

#[tokio::test]
async fn report_covers_a_power_failure_of_all_nodes() -> anyhow::Result<()> {
    let mut trial = Trial::start(false, "keep").await?;
    let since = trial.settle().await?;
    trial.cut_power(&NODES)?;
    trial.wait_for_client(false, 10).await?;
    trial.power_on(&NODES)?;
    trial.compare("all nodes off", since, &[OutageCause::NodeCrash]).await?;

    // Only the other nodes know when this outage has begun.
    let (since, owner) = (trial.settle().await?, trial.owner().await?);
    trial.cut_power(&NODES)?;
    let cut = trial.wait_for_client(false, 10).await?;
    trial.power_on(&others(&owner))?;
    let covers = |it: &OutageView| it.begin <= cut && it.end.is_none();
    wait_for(SOON, "the outage is reported without the owner", async || {
        Ok(trial.view().await.ok().and_then(|view| view.outages.into_iter().find(covers)))
    })
    .await?;
    trial.power_on(&[&owner])?;
    let causes = [OutageCause::NodeCrash, OutageCause::Failover];
    trial.compare("all nodes off, owner late", since, &causes).await?;
    trial.end().await
}

#[tokio::test]
async fn report_covers_the_shutdown_of_the_owner_and_of_all_nodes() -> anyhow::Result<()> {
    let mut trial = Trial::start(false, "stop").await?;
    let (since, owner) = (trial.settle().await?, trial.owner().await?);
    trial.cluster.node_mut(&owner)?.stop().await?;
    trial.compare("shutdown of the owner", since, &[OutageCause::Failover]).await?;
    trial.power_on(&[&owner])?;
    trial.cluster.wait_for_all_nodes().await?;

    let since = trial.settle().await?;
    NODES.iter().flat_map(|node| trial.cluster.node(node)).for_each(|it| it.signal(Signal::TERM));
    for node in NODES {
        trial.cluster.node_mut(node)?.wait_for_exit(Duration::from_secs(200)).await?;
    }
    trial.power_on(&NODES)?;
    let causes = [OutageCause::NodeShutdown, OutageCause::Failover];
    trial.compare("shutdown of all nodes", since, &causes).await?;
    trial.end().await
}

#[tokio::test]
async fn idle_cluster_with_a_budget_stores_the_time_without_the_log() -> anyhow::Result<()> {
    let trial = Trial::start(false, "keep").await?;
    let read = async || -> anyhow::Result<(u64, Vec<Vec<u8>>)> {
        let files =
            trial.cluster.nodes.iter().map(|it| std::fs::read(it.data().join("outages.json")));
        Ok((trial.cluster.api.cluster().await?.index, files.collect::<Result<_, _>>()?))
    };
    wait_for(
        SOON,
        "all nodes store the time during seven seconds without a log entry",
        async || {
            let (index, before) = read().await?;
            trial.settle().await?;
            let (later, after) = read().await?;
            Ok((later == index && before.iter().zip(after).all(|(old, new)| *old != new))
                .then_some(()))
        },
    )
    .await?;
    trial.end().await
}
