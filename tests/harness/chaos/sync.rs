//! Cuts the power of nodes while clients store mails in Postfix and rows in PostgreSQL, and checks after each cut that
//! every acknowledged one exists.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use scrap_schema::api::{ClusterView, GrainState, GrainView};
use tokio::time::timeout;

use super::run::print_line;
use crate::cluster::wait_for;
use crate::commit;
use crate::platform::post::{self, NAME, Postgres, Smtp};
use crate::platform::{Lab, LabSpec, NAMES, SOON};
use crate::random::Random;

/// A client gives up after this time, and connects again.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause of a client after an error.
const PAUSE: Duration = Duration::from_millis(200);
/// The nodes that fail in turn.
const VICTIMS: [&str; 3] = ["owner", "copy", "leader"];
/// The faults, each with the commands of the lab that begin and end it, and their last argument.
pub const FAULTS: [(&str, [&str; 2], [&str; 2]); 3] = [
    ("power", ["kill", "start"], ["", ""]),
    ("cable", ["cut", "join"], ["", ""]),
    ("daemon", ["daemon", "daemon"], ["kill", "start"]),
];

/// Settings of a run.
#[derive(Debug, Clone)]
pub struct SyncOptions {
    /// Number of faults.
    pub rounds: usize,
    /// Names of the [`FAULTS`] that occur in turn.
    pub faults: Vec<String>,
    /// Policy of the grain.
    pub policy: String,
    /// Lease timeouts.
    pub timing: String,
    /// Determines after how many writes each fault occurs.
    pub seed: u64,
}

/// The numbers that were acknowledged.
#[derive(Default)]
struct Ledger {
    last: AtomicU64,
    /// Those of mails, and those of rows.
    acknowledged: Mutex<[BTreeSet<u64>; 2]>,
}

impl Ledger {
    fn with<R>(&self, work: impl FnOnce(&mut [BTreeSet<u64>; 2]) -> R) -> R {
        work(&mut self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sends mails, or inserts rows, over one connection until an error occurs.
    async fn write(&self, is_row: bool) -> anyhow::Result<()> {
        let (mut smtp, mut postgres) = (None, None);
        match is_row {
            true => postgres = Some(timeout(PATIENCE, Postgres::connect()).await??),
            false => smtp = Some(timeout(PATIENCE, Smtp::connect()).await??),
        }
        loop {
            let number = self.last.fetch_add(1, Ordering::Relaxed);
            if let Some(postgres) = &mut postgres {
                timeout(
                    PATIENCE,
                    postgres.query(&format!("insert into numbers values ({number})")),
                )
                .await??;
            }
            if let Some(smtp) = &mut smtp {
                timeout(PATIENCE, smtp.send(number)).await??;
            }
            self.with(|all| all[usize::from(is_row)].insert(number));
        }
    }

    /// Waits until this many further mails and rows are acknowledged.
    async fn wait_for_writes(&self, count: usize) -> anyhow::Result<()> {
        let first = self.last.load(Ordering::Relaxed);
        let has_all =
            |all: &mut [BTreeSet<u64>; 2]| all.iter().all(|it| it.range(first..).count() >= count);
        wait_for(3 * SOON, "clients get answers", async || Ok(self.with(has_all).then_some(())))
            .await
    }

    /// Returns how many acknowledged mails and rows are missing, and forgets them.
    async fn check(&self, lab: &Lab) -> anyhow::Result<[usize; 2]> {
        let before = self.with(|all| all.clone());
        let read = async || {
            Ok(Some([post::stored_mails(lab).await?, timeout(SOON, post::stored_rows()).await??]))
        };
        let stored = wait_for(3 * SOON, "the mails and rows can be read", read).await?;
        Ok([0, 1].map(|kind| {
            let missing = &before[kind] - &stored[kind];
            self.with(|all| all[kind].retain(|number| !missing.contains(number)));
            missing.len()
        }))
    }
}

/// Plays the faults and prints the result. Returns whether nothing was lost.
///
/// # Errors
/// The cluster cannot be started, or does not recover from a fault.
pub async fn play(options: SyncOptions) -> anyhow::Result<bool> {
    let file = post::build().await?;
    let lab =
        Lab::start(LabSpec::default().option("--timing", &options.timing).option("--size", "24G"))
            .await?;
    post::launch(&lab, &file, &options.policy).await?;
    let ledger = Ledger::default();
    let client = async |is_row| loop {
        ledger.write(is_row).await.ok();
        tokio::time::sleep(PAUSE).await;
    };
    let lost = tokio::select! {
        lost = cause_faults(&lab, &ledger, &options) => lost?,
        _ = async { tokio::join!(client(false), client(false), client(true), client(true)) } => unreachable!("the clients never end"),
    };
    let [mails, rows] = ledger.with(|all| [all[0].len(), all[1].len()]);
    let (result, SyncOptions { rounds, seed, .. }) =
        (if lost == 0 { "PASS" } else { "FAIL" }, options);
    print_line(&format!("{rounds} faults, {mails} mails and {rows} rows kept, {lost} lost"));
    print_line(&format!("sync {result} commit {} seed {seed}", commit()));
    lab.end().await?;
    Ok(lost == 0)
}

/// Causes one fault after another. Returns the number of acknowledged writes that were lost.
async fn cause_faults(lab: &Lab, ledger: &Ledger, options: &SyncOptions) -> anyhow::Result<usize> {
    let (mut random, mut lost) = (Random::new(options.seed), 0);
    let faults: Vec<_> =
        FAULTS.iter().filter(|it| options.faults.iter().any(|name| name == it.0)).collect();
    ensure!(
        !faults.is_empty() && faults.len() == options.faults.len(),
        "the faults are power, cable and daemon"
    );
    let plan = faults.iter().flat_map(|fault| VICTIMS.map(|victim| (fault, victim))).cycle();
    for (round, ((fault, verbs, arguments), victim)) in plan.take(options.rounds).enumerate() {
        wait_until_whole(lab).await?;
        ledger.wait_for_writes(1 + usize::try_from(random.below(4))?).await?;
        let before = wait_until_whole(lab).await?;
        let node = node_of(lab, &before, victim).await?;
        let run = async |at: usize| {
            let words = [verbs[at], &node, arguments[at]];
            lab.run_command(&words.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>())
                .await
        };
        run(0).await?;
        ledger.wait_for_writes(1).await?;
        let [mails, rows] = ledger.check(lab).await?;
        let after = lab.wait_for_grain(NAME, "can be read", |_| true).await?;
        let failover = after.status.last_failover.filter(|it| it.epoch > before.status.epoch);
        let reported = failover.map_or("no failover", |it| match it.loss {
            Some(loss) if !loss.keeps_acknowledged => "a failover with a loss",
            Some(_) | None => "a failover without loss",
        });
        print_line(&format!(
            "{:>3} {fault} of the {victim}, {node}: {reported}; {mails} mails and {rows} rows lost",
            round + 1
        ));
        lost += mails + rows;
        run(1).await?;
    }
    wait_until_whole(lab).await?;
    Ok(lost + ledger.check(lab).await?.iter().sum::<usize>())
}

/// Waits until the grain runs and has two copies of its present epoch. Discards its orphans, which would fill the pools.
async fn wait_until_whole(lab: &Lab) -> anyhow::Result<GrainView> {
    for node in NAMES {
        lab.is_online(node).await?;
    }
    let grain = lab
        .wait_for_grain(NAME, "has its copies", |grain| {
            let status = &grain.status;
            let copies =
                status.copies.iter().filter(|it| it.snapshot.is_some() && it.problem.is_none());
            let is_active = status.sync.is_none() || post::sync_copy(grain).is_some();
            status.state == GrainState::Running && copies.count() == 2 && is_active
        })
        .await?;
    for orphan in &grain.status.orphans {
        lab.try_ctl(&["orphan", "discard", &orphan.id, "--yes"]).await?;
    }
    Ok(grain)
}

async fn node_of(lab: &Lab, grain: &GrainView, victim: &str) -> anyhow::Result<String> {
    let first_copy = || Some(grain.status.copies.first()?.node.to_string());
    let node = match victim {
        "owner" => grain.status.node.as_ref().map(ToString::to_string),
        "copy" => post::sync_copy(grain).or_else(first_copy),
        _ => {
            let leader = async || Ok(lab.api.get::<ClusterView>("/v1/cluster").await?.leader);
            Some(wait_for(SOON, "there is a leader", leader).await?.to_string())
        }
    };
    node.with_context(|| format!("there is no {victim}"))
}
