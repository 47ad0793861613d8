//! Runs a chaos test: starts a cluster with clients, causes faults for some minutes, waits until everything is healthy,
//! and evaluates the results.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::clients::Clients;
use super::cluster::{self, ChaosCluster, boot_ms};
use super::figures::Figures;
use super::history::{self, is_acknowledged_change};
use super::judge::{Account, Verdict};
use super::ledgers::{self, LedgerGrain};
use super::nemesis::{self, ActiveFault, FaultKind, FaultSequence};
use super::trace;
use crate::commit;

/// Time during which operations are counted before and after a fault.
const COUNTED: Duration = Duration::from_secs(3);
/// Longest time until the clients reach the required load.
const WARM: Duration = Duration::from_secs(60);
/// Largest difference between clocks, in milliseconds, with which the recorded times can be compared.
const CLOCKS: u64 = 1_000;
/// Port of the first ledger.
const PORT: u16 = 9100;

/// Options of a run.
#[derive(Debug, Clone)]
pub struct ChaosOptions {
    /// Time during which faults occur.
    pub minutes: u64,
    /// Smallest number of faults.
    pub rounds: usize,
    /// Seed of the random numbers.
    pub seed: u64,
    /// Kind of cluster.
    pub kind: cluster::ClusterKind,
    /// Kinds of faults.
    pub faults: Vec<FaultKind>,
    /// Acknowledged operations per second that are required before and after each fault. With fewer, the run is not
    /// valid.
    pub min_rate: u64,
    /// Number of clients of the API.
    pub clients: u64,
    /// Number of grains.
    pub grains: usize,
    /// Number of quiet grains, which receive no writes after the first seconds. The last grains are quiet.
    pub quiet: usize,
    /// Folder in which all recorded data is saved. `None`: it is not saved.
    pub out: Option<PathBuf>,
}

/// A run in progress.
pub struct ChaosRun {
    options: ChaosOptions,
    pub(super) cluster: Arc<ChaosCluster>,
    pub(super) clients: Arc<Clients>,
    pub(super) ledgers: Vec<Arc<LedgerGrain>>,
    tasks: Vec<JoinHandle<()>>,
    faults_caused: Vec<ActiveFault>,
    pub(super) verdict: Verdict,
    pub(super) figures: Figures,
    began: u64,
    /// Largest difference between the clock of a node and the local one.
    clocks_ms: u64,
}

/// Prints a line.
pub fn print_line(line: &str) {
    println!("{line}");
}

/// Creates the grains of a run, of which the last ones are quiet, and waits until they have their copies.
///
/// # Errors
/// The grains do not start.
pub async fn ledgers(
    cluster: &Arc<ChaosCluster>,
    count: usize,
    quiet: usize,
) -> anyhow::Result<Vec<Arc<LedgerGrain>>> {
    let mut ledgers = Vec::new();
    let mut manifests = ledgers::policy(cluster.copies(), cluster.timeouts.replication_interval);
    for (number, port) in (0..count).zip(PORT..) {
        let is_quiet = number + quiet >= count;
        let ledger = LedgerGrain::new(cluster, &format!("led-{number}"), port, is_quiet)?;
        let prefer = cluster
            .grain_nodes
            .get(number % cluster.grain_nodes.len())
            .context("no node can run grains")?;
        manifests.push_str("---\n");
        manifests.push_str(&ledger.manifest(prefer)?);
        ledgers.push(ledger);
    }
    cluster.api.apply(&manifests).await?;
    let names: Vec<String> = ledgers.iter().map(|ledger| ledger.name.clone()).collect();
    cluster.wait_until_healthy(&names).await?;
    Ok(ledgers)
}

impl ChaosRun {
    /// Starts a cluster and its clients.
    ///
    /// # Errors
    /// The cluster does not start.
    pub async fn start(options: ChaosOptions) -> anyhow::Result<Self> {
        let cluster = ChaosCluster::start(&options.kind).await?;
        let mut tasks = vec![cluster.supervise()];
        let ledgers = ledgers(&cluster, options.grains, options.quiet).await?;
        let clients = Clients::new(&cluster, cluster.timeouts.api_pause)?;
        tasks.extend(clients.start(options.clients, options.seed));
        for ledger in &ledgers {
            tasks.extend(ledger.start(cluster.timeouts.write_pause));
        }
        let (faults_caused, verdict, figures) =
            (Vec::new(), Verdict::default(), Figures::default());
        let began = boot_ms();
        Ok(Self {
            options,
            cluster,
            clients,
            ledgers,
            tasks,
            faults_caused,
            verdict,
            figures,
            began,
            clocks_ms: 0,
        })
    }

    /// Returns the time since the beginning of the run, for printed lines.
    pub(super) fn elapsed(&self) -> String {
        let ms = boot_ms().saturating_sub(self.began);
        format!("{:>7}.{:03}", ms / 1000, ms % 1000)
    }

    /// Returns the names of the grains.
    pub(super) fn grain_names(&self) -> Vec<String> {
        self.ledgers.iter().map(|ledger| ledger.name.clone()).collect()
    }

    /// Returns the number of acknowledged operations of all clients.
    fn operation_count(&self) -> u64 {
        self.clients.history.answered() + self.ledgers.iter().map(|it| it.count()).sum::<u64>()
    }

    /// Measures the number of operations per second.
    async fn load(&self) -> u64 {
        let before = self.operation_count();
        sleep(COUNTED).await;
        (self.operation_count() - before) / COUNTED.as_secs()
    }

    /// Waits until the load is as high as required. Returns the load. If it stays too low, the run is not valid.
    pub(super) async fn wait_for_load(&mut self, when: &str) -> u64 {
        let end = Instant::now() + WARM;
        loop {
            let load = self.load().await;
            if load >= self.options.min_rate {
                return load;
            }
            if Instant::now() > end {
                let least = self.options.min_rate;
                let reason =
                    format!("{load} operations per second {when}, at least {least} are required");
                self.verdict.invalid.push(reason);
                return load;
            }
        }
    }

    /// Starts a fault and prints it.
    async fn start_fault(&mut self, planned: nemesis::PlannedFault) -> anyhow::Result<ActiveFault> {
        let grain = self.ledgers.first().map(|ledger| ledger.name.clone()).unwrap_or_default();
        let fault = nemesis::start_fault(&self.cluster, planned, &grain)
            .await
            .with_context(|| format!("cannot cause the fault {}", planned.kind.name()))?;
        print_line(&format!(
            "{} {} {:?} for {:?} (leader {}, owner {})",
            self.elapsed(),
            fault.kind.name(),
            fault.victims,
            planned.duration * self.cluster.timeouts.duration_factor,
            fault.leader,
            fault.owner
        ));
        Ok(fault)
    }

    /// Ends a fault and records it.
    async fn undo(&mut self, mut fault: ActiveFault) -> anyhow::Result<()> {
        fault.undo(&self.cluster).await?;
        print_line(&format!("{} {} is over", self.elapsed(), fault.kind.name()));
        self.faults_caused.push(fault);
        Ok(())
    }

    /// Causes a fault, sometimes a second one before the first has ended, and waits until everything is healthy again.
    async fn run_round(&mut self, sequence: &mut FaultSequence) -> anyhow::Result<()> {
        let Some(planned) = sequence.next() else { return Ok(()) };
        let before = self.wait_for_load(&format!("before {}", planned.kind.name())).await;
        let first = self.start_fault(planned).await?;
        nemesis::wait_for_duration(&self.cluster, &planned).await;
        let mut second = None;
        // If all nodes are affected, the next fault has no leader to choose.
        let all = first.victims.len() == self.cluster.nodes.len();
        if planned.overlaps && !all && sequence.left_of_round() > 0 && self.leader_answers().await {
            let Some(next) = sequence.next() else { return Ok(()) };
            second = Some(self.start_fault(next).await?);
            nemesis::wait_for_duration(&self.cluster, &next).await;
        }
        self.undo(first).await?;
        if let Some(second) = second {
            self.undo(second).await?;
        }
        let undone = boot_ms();
        self.cluster
            .wait_until_healthy(&self.grain_names())
            .await
            .context("the cluster did not recover after the fault")?;
        let healed = boot_ms().saturating_sub(undone);
        self.figures.add("fault over -> cluster healthy", healed);
        self.check_clocks().await?;
        let after = self.wait_for_load(&format!("after {}", planned.kind.name())).await;
        print_line(&format!(
            "{} healthy after {healed} ms, {before} operations/s before, {after} after",
            self.elapsed()
        ));
        Ok(())
    }

    /// Measures the clocks of machines. The run is not valid if they differ too much.
    async fn check_clocks(&mut self) -> anyhow::Result<()> {
        if self.cluster.environment.machines().is_err() {
            return Ok(());
        }
        for node in &self.cluster.nodes {
            let error = self.cluster.environment.clock_error(node).await?;
            self.figures.add("clock difference to the host", error);
            self.clocks_ms = self.clocks_ms.max(error);
        }
        if self.clocks_ms > CLOCKS {
            let reason = format!(
                "the clock of a node differs from the host by {} ms, too much to compare times",
                self.clocks_ms
            );
            self.verdict.invalid.push(reason);
        }
        Ok(())
    }

    async fn leader_answers(&self) -> bool {
        self.cluster.api.cluster().await.is_ok_and(|cluster| cluster.leader.is_some())
    }

    /// Removes the kinds of faults that need a guard if a node has none.
    fn skip_guard_faults(&mut self) {
        if !self.options.faults.iter().any(|kind| kind.needs_guard()) {
            return;
        }
        let guarded = |node: &String| !self.cluster.processes(node, "scrap-guard").is_empty();
        if self.cluster.nodes.iter().all(guarded) {
            return;
        }
        for kind in self.options.faults.extract_if(.., |kind| kind.needs_guard()) {
            print_line(&format!("SKIPPED: {} (the nodes have no guard)", kind.name()));
        }
    }

    /// Causes faults until the time is over and every kind has occurred.
    async fn faults(&mut self) -> anyhow::Result<()> {
        self.skip_guard_faults();
        let end = Instant::now() + Duration::from_secs(60 * self.options.minutes);
        let mut sequence = FaultSequence::new(&self.options.faults, self.options.seed);
        loop {
            self.run_round(&mut sequence).await?;
            let occurred: BTreeSet<FaultKind> =
                self.faults_caused.iter().map(|fault| fault.kind).collect();
            let all = self.options.faults.iter().all(|kind| occurred.contains(kind));
            if Instant::now() > end && all && self.faults_caused.len() >= self.options.rounds {
                return Ok(());
            }
        }
    }

    /// Stops the clients and collects the data for the evaluation.
    async fn collect_results(&mut self) -> anyhow::Result<Vec<Account>> {
        self.clients.stop();
        for ledger in &self.ledgers {
            ledger.stop();
        }
        // The first task is the supervisor, which continues.
        for task in self.tasks.drain(1..) {
            task.await.context("a client has panicked")?;
        }
        self.cluster.wait_until_healthy(&self.grain_names()).await?;
        let leader = self.cluster.wait_for_agreement().await?;
        print_line(&format!(
            "{} all nodes have the same state; the leader is {leader}",
            self.elapsed()
        ));
        self.clients.read_all().await?;
        let instances = self.cluster.environment.instance_runs()?;
        self.verdict.violations.extend(trace::contradictions(&instances));
        if let Some(gap) = trace::smallest_gap(&instances) {
            self.figures.add("grain stopped -> grain started on another node", gap);
        }
        let mut accounts = Vec::new();
        for ledger in &self.ledgers {
            ledger.read_failover().await;
            let text = ledger.all().await?;
            self.verdict.violations.extend(
                ledgers::disorder(&text).into_iter().map(|it| format!("{}: {it}", ledger.name)),
            );
            let runs = instances.iter().filter(|instance| instance.grain == ledger.name);
            let (acks, stored) = (ledger.acks(), ledgers::serials(&text));
            let lost =
                acks.iter().map(|ack| ack.serial).filter(|it| !stored.contains(it)).collect();
            accounts.push(Account {
                name: ledger.name.clone(),
                acks,
                in_grain: stored,
                in_orphans: ledger.entries_in_orphans(&lost, self.cluster.timeouts.healed).await?,
                failovers: ledger.failovers(),
                epochs: runs.map(|instance| instance.epoch).collect(),
                clocks_ms: self.clocks_ms,
            });
        }
        if instances.is_empty() {
            self.verdict.invalid.push("no grain has recorded its heartbeats".to_owned());
        }
        Ok(accounts)
    }

    fn judge(&mut self, accounts: &[Account]) {
        let judged = self.clients.history.judge();
        print_line(&format!("{} registers are linearizable", judged.linearizable));
        self.verdict.violations.extend(judged.violations);
        self.verdict.invalid.extend(
            judged
                .undecided
                .iter()
                .map(|key| format!("the linearizability check of {key} was given up")),
        );
        let records = self.clients.history.records();
        match history::with_false_read(&records) {
            Some(falsified) if history::judge(&falsified).violations.is_empty() => {
                self.verdict
                    .invalid
                    .push("the check did not detect an inserted false value".to_owned());
            }
            Some(_) => {}
            None => self
                .verdict
                .invalid
                .push("no false value could be inserted into the history".to_owned()),
        }
        for account in accounts {
            account.judge(&mut self.verdict);
            for loss in account.losses() {
                self.figures.add("loss of a failover, reported", loss.reported_ms);
                self.figures.add("loss of a failover, until the last renewal", loss.if_dead_ms);
                self.figures.add("loss of a failover, real", loss.real_ms);
            }
        }
        self.outages();
    }

    /// Measures how long requests were not answered after each fault.
    fn outages(&mut self) {
        let records = self.clients.history.records();
        let changes: Vec<(u64, u64)> = records
            .iter()
            .filter(|record| is_acknowledged_change(&record.op))
            .filter_map(|record| Some((record.requested, record.answered?)))
            .collect();
        let acks: Vec<_> = self.ledgers.iter().map(|ledger| ledger.acks()).collect();
        for fault in &self.faults_caused {
            let name = fault.kind.name();
            let began = fault.began;
            let next = changes
                .iter()
                .filter(|(requested_at, _)| *requested_at >= began)
                .map(|(_, at)| *at)
                .min();
            if let Some(next) = next {
                self.figures.add(&format!("{name} -> next acknowledged change"), next - began);
            }
            // A grain on another node was not affected.
            for acks in &acks {
                let place = acks.partition_point(|ack| ack.requested.0 < began);
                let (before, after) = acks.split_at(place);
                let Some((last, next)) = before.last().zip(after.first()) else { continue };
                if fault.victims.contains(&last.node) {
                    let figure = format!("{name} -> its grain responds");
                    self.figures.add(&figure, next.acked.0 - began);
                }
            }
        }
    }

    /// Records a violation.
    pub(super) fn record_violation(&mut self, violation: String) {
        print_line(&format!("{} BROKEN: {violation}", self.elapsed()));
        self.verdict.violations.push(violation);
    }

    /// Stops the clients, evaluates the run, and removes the cluster.
    ///
    /// # Errors
    /// Something of the cluster is left.
    pub(super) async fn finish(mut self) -> anyhow::Result<(Verdict, Figures)> {
        let accounts = match self.collect_results().await {
            Ok(accounts) => accounts,
            Err(error) => {
                self.record_violation(format!("at the end: {error:#}"));
                Vec::new()
            }
        };
        self.judge(&accounts);
        self.save_records(&accounts).await?;
        print_line(&format!(
            "{} faults, {} operations, {} restarted daemons, {} acknowledged entries",
            self.faults_caused.len(),
            self.operation_count(),
            self.cluster.restarts(),
            accounts.iter().map(|account| account.acks.len()).sum::<usize>()
        ));
        print_line(&self.figures.table());
        self.clients.stop();
        self.cluster.end_supervision();
        for task in self.tasks.drain(..) {
            task.await?;
        }
        let Self { cluster, clients, ledgers, verdict, figures, .. } = self;
        drop((clients, ledgers));
        let cluster = Arc::into_inner(cluster).context("a task still uses the cluster")?;
        if verdict.violations.is_empty() {
            cluster.environment.end().await?;
        }
        Ok((verdict, figures))
    }

    /// Saves all recorded data, if the options name a folder.
    async fn save_records(&self, accounts: &[Account]) -> anyhow::Result<()> {
        let Some(out) = &self.options.out else { return Ok(()) };
        std::fs::create_dir_all(out)?;
        let lines = |items: Vec<String>| items.join("\n") + "\n";
        let records = self.clients.history.records();
        let records = records.iter().map(|record| format!("{record:?}")).collect();
        std::fs::write(out.join("history"), lines(records))?;
        let faults_caused = self.faults_caused.iter().map(|fault| format!("{fault:?}")).collect();
        std::fs::write(out.join("faults"), lines(faults_caused))?;
        let instances = self.cluster.environment.instance_runs()?;
        let instances = instances.iter().map(|instance| format!("{instance:?}")).collect();
        std::fs::write(out.join("lives"), lines(instances))?;
        for account in accounts {
            std::fs::write(out.join(&account.name), format!("{account:#?}\n"))?;
        }
        for node in &self.cluster.nodes {
            let log = self.cluster.environment.log(node).await?;
            std::fs::write(out.join(format!("{node}.log")), log)?;
        }
        Ok(())
    }
}

/// Plays a run to its end and prints the result.
///
/// # Errors
/// The cluster cannot be started. Errors of the cluster are part of the result.
pub async fn play(options: ChaosOptions) -> anyhow::Result<Verdict> {
    print_line(&format!("seed {}, {:?}", options.seed, options.kind));
    let seed = options.seed;
    let mut run = ChaosRun::start(options).await?;
    if let Err(error) = run.faults().await {
        run.record_violation(format!("{error:#}"));
    }
    let (verdict, _) = run.finish().await?;
    let (result, commit) = (verdict.name(), commit());
    print_line(&format!("{}{result}: seed {seed}, commit {commit}", verdict.reasons()));
    Ok(verdict)
}
