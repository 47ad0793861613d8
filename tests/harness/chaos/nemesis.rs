//! Causes faults: chooses their order from a seed, starts each of them and ends it again.

use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::sleep;

use super::cluster::{ChaosCluster, boot_ms};
pub use super::kinds::FaultKind;
use crate::random::Random;

/// A fault that was chosen but not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedFault {
    /// Kind of the fault.
    pub kind: FaultKind,
    /// Duration of the fault.
    pub duration: Duration,
    /// Whether the next fault begins before this one has ended.
    pub overlaps: bool,
    /// Seed for random decisions within the fault.
    pub seed: u64,
}

/// Endless sequence of faults of these kinds. Each kind occurs once before any is repeated.
#[derive(Debug, Clone)]
pub struct FaultSequence {
    kinds: Vec<FaultKind>,
    left: Vec<FaultKind>,
    random: Random,
}

impl FaultSequence {
    /// Creates the sequence of a seed.
    #[must_use]
    pub fn new(kinds: &[FaultKind], seed: u64) -> Self {
        Self { kinds: kinds.to_vec(), left: Vec::new(), random: Random::new(seed) }
    }

    /// Returns the number of faults until a kind can be repeated.
    #[must_use]
    pub fn left_of_round(&self) -> usize {
        self.left.len()
    }
}

impl Iterator for FaultSequence {
    type Item = PlannedFault;

    fn next(&mut self) -> Option<PlannedFault> {
        if self.left.is_empty() {
            self.left.clone_from(&self.kinds);
            self.random.shuffle(&mut self.left);
        }
        let kind = self.left.pop()?;
        let (low, high) = kind.duration_range();
        let duration = Duration::from_millis(self.random.between(low, high));
        let overlaps = self.random.below(4) == 0;
        Some(PlannedFault { kind, duration, overlaps, seed: self.random.number() })
    }
}

/// Way to end a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FaultRepair {
    Continue(String, &'static str),
    EnableRestart(String),
    Join(String),
    Mend,
    PowerOn(String),
    PowerOnTwice { node: String, after: Duration, whole: bool },
    RemoveFiller(String),
}

/// A fault that was started.
#[derive(Debug, Clone)]
pub struct ActiveFault {
    /// Kind of the fault.
    pub kind: FaultKind,
    /// Nodes that are affected.
    pub victims: Vec<String>,
    /// The leader when the fault began.
    pub leader: String,
    /// The owner of the first grain when the fault began.
    pub owner: String,
    /// When the fault began, in milliseconds of boot time.
    pub began: u64,
    /// When the fault was ended.
    pub undone: Option<u64>,
    undo: Vec<FaultRepair>,
}

/// Starts a fault.
///
/// # Errors
/// The fault could not be started, so the run shows nothing about it.
pub async fn start_fault(
    cluster: &Arc<ChaosCluster>,
    planned: PlannedFault,
    grain: &str,
) -> anyhow::Result<ActiveFault> {
    let mut random = Random::new(planned.seed);
    let leader = cluster.leader().await?;
    let mut owner = cluster.owner(grain).await?;
    let kind = planned.kind;
    if kind == FaultKind::PowerLeaderAndOwner
        && owner != leader
        && cluster.environment.has_power(&owner)
    {
        cluster.migrate(grain, &leader).await?;
        owner.clone_from(&leader);
    }
    let (victims, mut undo) = match kind {
        FaultKind::SplitLeaderAndOwner => split(cluster, &leader, &owner).await?,
        FaultKind::KillLeader
        | FaultKind::KillOwner
        | FaultKind::KillAll
        | FaultKind::PauseLeader
        | FaultKind::PauseOwner
        | FaultKind::PauseKeepers
        | FaultKind::PauseGuard
        | FaultKind::PauseDaemonAndKeepers
        | FaultKind::PauseDaemonAndGuard
        | FaultKind::CutOwner
        | FaultKind::CutLeader
        | FaultKind::MuteLeader
        | FaultKind::LeaderCannotReceive
        | FaultKind::MuteOwner
        | FaultKind::Lose
        | FaultKind::Slow
        | FaultKind::PowerOwner
        | FaultKind::PowerLeader
        | FaultKind::PowerAll
        | FaultKind::PowerLeaderAndOwner
        | FaultKind::PowerTwice
        | FaultKind::FullLeader
        | FaultKind::FullOwner => (victims(cluster, kind, &leader, &owner), Vec::new()),
    };
    let victims = if kind.cuts_power() { with_power(cluster, victims, &leader) } else { victims };
    apply_fault(cluster, kind, &victims, &mut random, &mut undo).await?;
    // The fault is active from here on at the latest.
    let began = boot_ms();
    Ok(ActiveFault { kind, victims, leader, owner, began, undone: None, undo })
}

/// Returns the nodes that a fault affects.
fn victims(cluster: &ChaosCluster, kind: FaultKind, leader: &str, owner: &str) -> Vec<String> {
    match kind {
        FaultKind::KillLeader
        | FaultKind::PauseLeader
        | FaultKind::CutLeader
        | FaultKind::MuteLeader
        | FaultKind::LeaderCannotReceive
        | FaultKind::PowerLeader
        | FaultKind::PowerLeaderAndOwner
        | FaultKind::FullLeader => vec![leader.to_owned()],
        FaultKind::KillOwner
        | FaultKind::PauseOwner
        | FaultKind::PauseKeepers
        | FaultKind::PauseGuard
        | FaultKind::PauseDaemonAndKeepers
        | FaultKind::PauseDaemonAndGuard
        | FaultKind::CutOwner
        | FaultKind::MuteOwner
        | FaultKind::Slow
        | FaultKind::PowerOwner
        | FaultKind::PowerTwice
        | FaultKind::FullOwner => vec![owner.to_owned()],
        FaultKind::SplitLeaderAndOwner => vec![leader.to_owned(), owner.to_owned()],
        FaultKind::KillAll | FaultKind::Lose | FaultKind::PowerAll => cluster.nodes.clone(),
    }
}

/// Removes the nodes that an earlier fault has switched off. If none is left, the leader is affected, because it has
/// power.
fn with_power(cluster: &ChaosCluster, victims: Vec<String>, leader: &str) -> Vec<String> {
    let on: Vec<String> =
        victims.into_iter().filter(|it| cluster.environment.has_power(it)).collect();
    if on.is_empty() { vec![leader.to_owned()] } else { on }
}

/// Separates the leader from the other nodes. The owner is on its side if the other side keeps the majority, which
/// needs five nodes.
async fn split(
    cluster: &Arc<ChaosCluster>,
    leader: &str,
    owner: &str,
) -> anyhow::Result<(Vec<String>, Vec<FaultRepair>)> {
    let mut side = vec![leader.to_owned()];
    if owner != leader && cluster.nodes.len() >= 5 {
        side.push(owner.to_owned());
    }
    for one in &side {
        for other in cluster.others(&side) {
            cluster.run_command(&["oneway", one, &other]).await?;
            cluster.run_command(&["oneway", &other, one]).await?;
        }
    }
    Ok((side, vec![FaultRepair::Mend]))
}

/// Fills the data folder of a node's daemon.
async fn fill(cluster: &ChaosCluster, node: &str) -> anyhow::Result<()> {
    let lab = cluster.environment.lab()?;
    let file = lab.dir.join("nodes").join(node).join("data").join("filler");
    // Writes large blocks first, then small ones, until the disk is full.
    let text = format!(
        "dd if=/dev/zero of={0} bs=1M 2>/dev/null || true; \
         dd if=/dev/zero of={0} bs=1k oflag=append conv=notrunc 2>/dev/null || true; sync",
        file.display()
    );
    lab.sh(node, &text).await?;
    Ok(())
}

/// Drops the messages of a node to all nodes that are not victims, or the messages to it if `inbound` is set.
async fn mute(
    cluster: &ChaosCluster,
    node: &str,
    victims: &[String],
    inbound: bool,
) -> anyhow::Result<()> {
    for other in cluster.others(victims) {
        let (from, to) = if inbound { (other.as_str(), node) } else { (node, other.as_str()) };
        cluster.run_command(&["oneway", from, to]).await?;
    }
    Ok(())
}

/// Causes a fault on the affected nodes, and adds what is necessary to end it.
async fn apply_fault(
    cluster: &Arc<ChaosCluster>,
    kind: FaultKind,
    victims: &[String],
    random: &mut Random,
    undo: &mut Vec<FaultRepair>,
) -> anyhow::Result<()> {
    for node in victims {
        match kind {
            FaultKind::KillLeader | FaultKind::KillOwner | FaultKind::KillAll => {
                cluster.disable_restart(node);
                cluster.signal(node, "scrapd", Signal::KILL);
                undo.push(FaultRepair::EnableRestart(node.clone()));
            }
            FaultKind::PauseLeader
            | FaultKind::PauseOwner
            | FaultKind::PauseKeepers
            | FaultKind::PauseGuard
            | FaultKind::PauseDaemonAndKeepers
            | FaultKind::PauseDaemonAndGuard => {
                for program in kind.suspended_programs() {
                    cluster.signal(node, program, Signal::STOP);
                    undo.push(FaultRepair::Continue(node.clone(), program));
                }
            }
            FaultKind::CutOwner | FaultKind::CutLeader => {
                cluster.run_command(&["cut", node]).await?;
                undo.push(FaultRepair::Join(node.clone()));
            }
            FaultKind::MuteLeader | FaultKind::MuteOwner | FaultKind::LeaderCannotReceive => {
                mute(cluster, node, victims, kind == FaultKind::LeaderCannotReceive).await?;
                undo.push(FaultRepair::Mend);
            }
            FaultKind::Lose => {
                let percent = random.between(5, 30).to_string();
                cluster.run_command(&["lose", node, &percent]).await?;
                undo.push(FaultRepair::Mend);
            }
            FaultKind::Slow => {
                let rate = format!("{}kbit", random.between(100, 800));
                cluster.run_command(&["slow", node, &rate]).await?;
                undo.push(FaultRepair::Mend);
            }
            FaultKind::PowerOwner
            | FaultKind::PowerLeader
            | FaultKind::PowerLeaderAndOwner
            | FaultKind::PowerAll => {
                cluster.power_off(std::slice::from_ref(node)).await?;
                undo.push(FaultRepair::PowerOn(node.clone()));
            }
            FaultKind::PowerTwice => {
                cluster.power_off(std::slice::from_ref(node)).await?;
                let node = node.clone();
                let after = Duration::from_millis(random.between(500, 4_000))
                    * cluster.timeouts.duration_factor;
                undo.push(FaultRepair::PowerOnTwice { node, after, whole: random.below(2) == 0 });
            }
            FaultKind::FullLeader | FaultKind::FullOwner => {
                fill(cluster, node).await?;
                undo.push(FaultRepair::RemoveFiller(node.clone()));
            }
            FaultKind::SplitLeaderAndOwner => {}
        }
    }
    // Nodes return in another order than they failed.
    random.shuffle(undo);
    Ok(())
}

impl ActiveFault {
    /// Ends the fault.
    ///
    /// # Errors
    /// The fault cannot be ended.
    pub async fn undo(&mut self, cluster: &Arc<ChaosCluster>) -> anyhow::Result<()> {
        for undo in std::mem::take(&mut self.undo) {
            match undo {
                FaultRepair::Continue(node, program) => {
                    cluster.signal(&node, program, Signal::CONT);
                }
                FaultRepair::EnableRestart(node) => cluster.enable_restart(&node),
                FaultRepair::Join(node) => cluster.run_command(&["join", &node]).await?,
                FaultRepair::Mend => cluster.run_command(&["mend"]).await?,
                FaultRepair::PowerOn(node) => cluster.power_on(&node).await?,
                FaultRepair::PowerOnTwice { node, after, whole } => {
                    cluster.power_on_and_off(&node, after, whole).await?;
                    cluster.power_on(&node).await?;
                }
                FaultRepair::RemoveFiller(node) => {
                    let lab = cluster.environment.lab()?;
                    let file = lab.dir.join("nodes").join(&node).join("data/filler");
                    lab.sh(&node, &format!("rm -f {}", file.display())).await?;
                }
            }
        }
        self.undone = Some(boot_ms());
        Ok(())
    }
}

/// Waits for the duration of the fault.
pub async fn wait_for_duration(cluster: &ChaosCluster, planned: &PlannedFault) {
    sleep(planned.duration * cluster.timeouts.duration_factor).await;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn fault_order_is_deterministic_and_uses_every_kind_before_repeating() {
        let deal = |seed| FaultSequence::new(&FaultKind::ALL, seed).take(60).collect::<Vec<_>>();
        assert_eq!(deal(7), deal(7));
        assert_ne!(deal(7), deal(8));
        for round in deal(7).as_chunks::<{ FaultKind::ALL.len() }>().0 {
            let kinds: BTreeSet<FaultKind> = round.iter().map(|planned| planned.kind).collect();
            assert_eq!(kinds.len(), FaultKind::ALL.len());
        }
        assert!(deal(7).iter().any(|planned| planned.overlaps));
    }
}
