//! Stories in which nodes lose their power and return.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use scrap_schema::api::{GrainState, GrainView};
use scrap_schema::id::Name;
use tokio::time::sleep;

use super::wait_for_responses;
use crate::chaos::cluster::{HEALED, boot_ms};
use crate::chaos::run::{ChaosRun, print_line};
use crate::chaos::trace;
use crate::cluster::api::ApiRequest;
use crate::cluster::wait_for;
use crate::random::Random;

pub(super) async fn two_nodes(run: &ChaosRun) -> anyhow::Result<()> {
    let cluster = &run.cluster;
    for (victim, survivor, number) in [("ben", "ada", 0), ("ada", "ben", 1)] {
        let grain = run.ledgers.get(number).context("no such grain")?.name.clone();
        let last_run = |at: &[trace::InstanceRun]| {
            at.iter().rfind(|last_run| last_run.grain == grain).cloned()
        };
        let before = last_run(&cluster.environment.instance_runs()?)
            .context("the grain has left no trace")?;
        ensure!(
            before.node == survivor,
            "grain {grain} runs on {} instead of {survivor}",
            before.node
        );
        print_line(&format!("{} {victim} off", run.elapsed()));
        cluster.power_off(&[victim.to_owned()]).await?;
        // Several times as long as a lease.
        let end = boot_ms() + 30_000;
        wait_for(HEALED, "30 seconds have passed", async || Ok((boot_ms() > end).then_some(())))
            .await?;
        wait_for_responses(run, number, 20).await?;
        let after = last_run(&cluster.environment.instance_runs()?)
            .context("the grain has left no trace")?;
        ensure!(
            after.first == before.first,
            "grain {grain} was restarted after the loss of node {victim}: {before:?}, {after:?}"
        );
        cluster.power_on(victim).await?;
        cluster.wait_until_healthy(&run.grain_names()).await?;
        print_line(&format!(
            "{} {victim} is on again, grain {grain} ran without interruption",
            run.elapsed()
        ));
    }
    Ok(())
}

pub(super) async fn witness(run: &mut ChaosRun) -> anyhow::Result<()> {
    let cluster = run.cluster.clone();
    for (victim, survivor, number) in [("ben", "ada", 1), ("ada", "ben", 0)] {
        let grain = run.ledgers.get(number).context("no such grain")?.name.clone();
        ensure!(cluster.owner(&grain).await? == victim, "grain {grain} does not run on {victim}");
        print_line(&format!("{} {victim} off", run.elapsed()));
        let off = boot_ms();
        cluster.power_off(&[victim.to_owned()]).await?;
        wait_for_responses(run, number, 20).await?;
        run.figures.add("power off -> 20 responses from another node", boot_ms() - off);
        let owner = cluster.owner(&grain).await?;
        ensure!(owner == survivor, "grain {grain} runs on {owner} instead of {survivor}");
        cluster.power_on(victim).await?;
        cluster.wait_until_healthy(&run.grain_names()).await?;
        cluster.migrate(&grain, victim).await?;
        print_line(&format!("{} {victim} is on again and runs grain {grain}", run.elapsed()));
    }
    // Nothing stops without the witness, but no other node may fail.
    print_line(&format!("{} cleo, the witness, off", run.elapsed()));
    let instances = cluster.environment.instance_runs()?.len();
    cluster.power_off(&["cleo".to_owned()]).await?;
    cluster.environment.lab()?.wait_for_output(&["node", "ls"], "offline").await?;
    for number in 0..run.ledgers.len() {
        wait_for_responses(run, number, 50).await?;
    }
    ensure!(
        cluster.environment.instance_runs()?.len() == instances,
        "a grain was restarted after the loss of the witness"
    );
    // One of three nodes is left. It must not continue.
    print_line(&format!("{} ben off, too", run.elapsed()));
    cluster.power_off(&["ben".to_owned()]).await?;
    wait_for(HEALED, "the grains with a lease have stopped", async || {
        Ok(cluster.processes("ada", "scrap-ledger").is_empty().then_some(()))
    })
    .await?;
    cluster.power_on("cleo").await?;
    // The witness and ada are a majority again, so both grains run on ada.
    for number in 0..run.ledgers.len() {
        wait_for_responses(run, number, 20).await?;
    }
    cluster.power_on("ben").await?;
    cluster.wait_until_healthy(&run.grain_names()).await
}

pub(super) async fn losing_two(run: &ChaosRun) -> anyhow::Result<()> {
    let cluster = &run.cluster;
    for survivor in cluster.nodes.clone() {
        let lost = cluster.others(std::slice::from_ref(&survivor));
        print_line(&format!("{} {lost:?} off", run.elapsed()));
        cluster.power_off(&lost).await?;
        wait_for(HEALED, "the grains with a lease have stopped", async || {
            Ok(cluster.processes(&survivor, "scrap-ledger").is_empty().then_some(()))
        })
        .await?;
        let changed = run.clients.time_to_next_change(boot_ms(), Duration::from_secs(5)).await;
        ensure!(changed.is_err(), "{survivor} has acknowledged a change without a majority");
        let old = cluster
            .api
            .send_to(&cluster.server(&survivor), &ApiRequest::get("/v1/grains?stale=true"))
            .await?;
        ensure!(old.status == 200, "{survivor} does not answer a stale read: {old:?}");
        let fresh =
            cluster.api.send_to(&cluster.server(&survivor), &ApiRequest::get("/v1/grains")).await;
        ensure!(
            fresh.is_ok_and(|it| it.status >= 500),
            "{survivor} answers a consistent read without a majority"
        );
        for node in lost.iter().rev() {
            cluster.power_on(node).await?;
        }
        cluster.wait_until_healthy(&run.grain_names()).await?;
        print_line(&format!(
            "{} {survivor} was alone and stopped its grain, everything is healthy again",
            run.elapsed()
        ));
    }
    Ok(())
}

pub(super) async fn all_off(run: &ChaosRun, seed: u64) -> anyhow::Result<()> {
    let cluster = &run.cluster;
    let mut random = Random::new(seed);
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut off = cluster.nodes.clone();
        random.shuffle(&mut off);
        cluster.power_off(&off).await?;
        for number in order {
            // The time between the nodes varies.
            sleep(Duration::from_millis(random.below(6_000))).await;
            let node = cluster.nodes.get(number).context("no such node")?;
            cluster.power_on(node).await?;
        }
        cluster.wait_until_healthy(&run.grain_names()).await?;
        wait_for_responses(run, 0, 20).await?;
        print_line(&format!(
            "{} switched off in the order {off:?}, on in the order {order:?}: everything is healthy",
            run.elapsed()
        ));
    }
    Ok(())
}

/// Number of power cuts in the story of the quiet grains.
const CUTS: usize = 20;

pub(super) async fn power_cuts(run: &mut ChaosRun, seed: u64) -> anyhow::Result<()> {
    let cluster = run.cluster.clone();
    let mut random = Random::new(seed);
    for round in 1..=CUTS {
        let grains: Vec<GrainView> = cluster.api.get("/v1/grains").await?;
        // The failure of a node without grains would show nothing.
        let owners: BTreeSet<&Name> =
            grains.iter().filter_map(|grain| grain.status.node.as_ref()).collect();
        let owners: Vec<String> = owners.into_iter().map(ToString::to_string).collect();
        let victim = random.pick(&owners).context("no node has grains")?.clone();
        let leads = cluster.leader().await? == victim;
        let on_victim = |grain: &GrainView| {
            grain.status.node.as_ref().is_some_and(|node| node.as_str() == victim)
        };
        let mut waiting: BTreeSet<String> = grains
            .iter()
            .filter(|grain| on_victim(grain))
            .map(|grain| grain.metadata.name.to_string())
            .collect();
        let count = waiting.len();
        let survivor = cluster.others(std::slice::from_ref(&victim)).first().cloned();
        let server = cluster.server(&survivor.context("no other node is on")?);
        let off = boot_ms();
        cluster.power_off(std::slice::from_ref(&victim)).await?;
        let mut took = Vec::new();
        wait_for(HEALED, &format!("every grain of {victim} runs on another node"), async || {
            // Asks a node with power. The other one would not answer, and the timeout of the client would be part of
            // the result.
            let response = cluster.api.send_to(&server, &ApiRequest::get("/v1/grains")).await?;
            let grains: Vec<GrainView> = response.json()?;
            for grain in &grains {
                let runs = grain.status.state == GrainState::Running && !on_victim(grain);
                if runs && waiting.remove(grain.metadata.name.as_str()) {
                    took.push((grain.metadata.name.to_string(), boot_ms() - off));
                }
            }
            if !waiting.is_empty() {
                bail!("not yet on another node: {waiting:?}");
            }
            Ok(Some(()))
        })
        .await?;
        for (name, ms) in &took {
            let is_quiet = run.ledgers.iter().any(|ledger| ledger.name == *name && ledger.quiet);
            let kind = if is_quiet { "quiet" } else { "busy" };
            run.figures.add(&format!("power off -> {kind} grain runs on another node"), *ms);
        }
        let last = took.iter().map(|(_, ms)| *ms).max().unwrap_or_default();
        let kind = if leads { "the leader" } else { "not the leader" };
        print_line(&format!(
            "{} {round} of {CUTS}: {victim} ({kind}) off, its {count} grains run after {last} ms",
            run.elapsed()
        ));
        cluster.power_on(&victim).await?;
        cluster.wait_until_healthy(&run.grain_names()).await?;
    }
    Ok(())
}
