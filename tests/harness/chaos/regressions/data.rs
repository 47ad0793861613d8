//! Stories in which a node returns with other data than the cluster expects, or has no space for more.

use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use scrap_schema::api::GrainState;
use tokio::time::sleep;

use super::wait_for_responses;
use crate::chaos::cluster::{HEALED, boot_ms};
use crate::chaos::nemesis::{self, PlannedFault};
use crate::chaos::run::{ChaosRun, print_line};
use crate::cluster::wait_for;

pub(super) async fn wiped(run: &ChaosRun) -> anyhow::Result<()> {
    let cluster = &run.cluster;
    let victim = "cleo";
    let before = cluster.api.node(victim).await?.metadata;
    cluster.power_off(&[victim.to_owned()]).await?;
    wait_for_responses(run, 0, 50).await?;
    cluster.environment.lab()?.wait_for_output(&["node", "ls"], "offline").await?;
    cluster.environment.lab()?.ctl(&["node", "rm", victim, "--yes"]).await?;
    print_line(&format!("{} {victim} is removed", run.elapsed()));
    let folder = cluster.environment.lab()?.dir.join("nodes").join(victim);
    for disk in ["data.img", "pool.img"] {
        let path = folder.join(disk);
        if path.exists() {
            fs::remove_file(path)?;
        }
    }
    cluster.power_on(victim).await?;
    cluster.wait_until_healthy(&run.grain_names()).await?;
    let after = cluster.api.node(victim).await?.metadata;
    ensure!(
        before.id != after.id,
        "{victim} has joined with the id of its removed node: {after:?}"
    );
    cluster.migrate("led-0", victim).await?;
    wait_for_responses(run, 0, 50).await
}

pub(super) async fn returning(run: &mut ChaosRun) -> anyhow::Result<()> {
    let cluster = run.cluster.clone();
    let grain = run.grain_names().first().cloned().context("the run has no grains")?;
    cluster.migrate(&grain, "ben").await?;
    cluster.wait_until_healthy(&run.grain_names()).await?;
    wait_for_responses(run, 0, 50).await?;
    // The isolated node writes until its lease has expired, and no other node receives these entries.
    cluster.run_command(&["cut", "ben"]).await?;
    wait_for(HEALED, "another node runs the grain", async || {
        let view = cluster.api.grain(&grain).await?.status;
        let on_another_node = view.node.is_some_and(|node| node.as_str() != "ben");
        Ok((on_another_node && view.state == GrainState::Running).then_some(()))
    })
    .await?;
    cluster.power_off(&["ben".to_owned()]).await?;
    // The other nodes continue until nothing is left of the common data except what they keep for the isolated node.
    for to in ["cleo", "ada", "cleo", "ada", "cleo"] {
        if cluster.owner(&grain).await? != to {
            cluster.migrate(&grain, to).await?;
        }
        wait_for_responses(run, 0, 300).await?;
    }
    let began = boot_ms();
    cluster.power_on("ben").await?;
    wait_for(HEALED, "the diverged data of ben is listed as an orphan", async || {
        Ok((!cluster.api.orphans().await?.is_empty()).then_some(()))
    })
    .await?;
    run.figures.add("power on -> orphan listed", boot_ms() - began);
    cluster.wait_until_healthy(&run.grain_names()).await?;
    cluster.migrate(&grain, "ben").await?;
    wait_for_responses(run, 0, 50).await
}

pub(super) async fn full_disk(run: &ChaosRun) -> anyhow::Result<()> {
    let cluster = &run.cluster;
    for kind in [nemesis::FaultKind::FullLeader, nemesis::FaultKind::FullOwner] {
        let planned = PlannedFault { kind, duration: Duration::ZERO, overlaps: false, seed: 0 };
        let mut fault = nemesis::start_fault(cluster, planned, "led-1").await?;
        print_line(&format!("{} {:?} has a full disk", run.elapsed(), fault.victims));
        for round in 0..10_u32 {
            let ms = run.clients.time_to_next_change(boot_ms(), HEALED).await?;
            ensure!(ms < 60_000, "change {round} took {ms} ms with a full disk");
            sleep(Duration::from_secs(2)).await;
        }
        // Grains on other nodes are not affected.
        for (number, ledger) in run.ledgers.iter().enumerate() {
            if !fault.victims.contains(&cluster.owner(&ledger.name).await?) {
                wait_for_responses(run, number, 50).await?;
            }
        }
        fault.undo(cluster).await?;
        cluster.wait_until_healthy(&run.grain_names()).await?;
        print_line(&format!(
            "{} the disk has free space again, everything is healthy",
            run.elapsed()
        ));
    }
    Ok(())
}
