//! Stories: fixed sequences of events that are played once, while clients work. The results are checked as in every
//! chaos run.

use anyhow::Context;

use super::cluster::{ClusterKind, HEALED};
use super::run::{ChaosOptions, ChaosRun, print_line};
use crate::cluster::wait_for;
use crate::commit;

mod data;
mod power;

/// A fixed sequence of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// Each of two nodes loses its power once. The grain of the other one continues.
    TwoNodes,
    /// Two nodes and a witness: each of the three loses its power once, then one of the nodes together with the
    /// witness.
    Witness,
    /// Two of three nodes lose their power.
    LosingTwo,
    /// All nodes lose their power and return, in every order.
    AllOff,
    /// A node is removed, returns with empty disks, and joins.
    Wiped,
    /// A node with newer data of its own returns long after the cluster has continued.
    Returning,
    /// The disk with the log is full for a while, first on the leader, then on the owner of a grain.
    FullDisk,
    /// Random nodes lose their power, one after another, in a cluster with many grains. Most grains receive no writes.
    Quiet,
}

impl Scenario {
    /// All stories.
    pub const ALL: [Self; 8] = [
        Self::TwoNodes,
        Self::Witness,
        Self::LosingTwo,
        Self::AllOff,
        Self::Wiped,
        Self::Returning,
        Self::FullDisk,
        Self::Quiet,
    ];

    /// Returns its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::TwoNodes => "two-nodes",
            Self::Witness => "witness",
            Self::LosingTwo => "losing-two",
            Self::AllOff => "all-off",
            Self::Wiped => "wiped",
            Self::Returning => "returning",
            Self::FullDisk => "full-disk",
            Self::Quiet => "quiet",
        }
    }

    /// Returns its name and a description.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::TwoNodes => {
                "two-nodes   each of two nodes loses power once, and the grain of the other continues"
            }
            Self::Witness => {
                "witness     two nodes and a witness: the cluster survives the loss of one, but not of two"
            }
            Self::LosingTwo => {
                "losing-two  two of three nodes lose power, and the third stops its grains with a lease"
            }
            Self::AllOff => "all-off     all nodes lose power and start again, in every order",
            Self::Wiped => "wiped       a node is removed and joins again with empty disks",
            Self::Returning => {
                "returning   a node with diverged data returns long after the failover"
            }
            Self::FullDisk => {
                "full-disk   the disk with the log is full, first on the leader, then on another node"
            }
            Self::Quiet => {
                "quiet       20 power cuts of random nodes with 20 grains, of which 15 write nothing"
            }
        }
    }

    /// Returns the number of nodes that it needs.
    #[must_use]
    pub const fn nodes(self) -> usize {
        match self {
            Self::TwoNodes => 2,
            Self::Witness
            | Self::LosingTwo
            | Self::AllOff
            | Self::Wiped
            | Self::Returning
            | Self::FullDisk
            | Self::Quiet => 3,
        }
    }

    /// Returns the lease timeouts with which it is played.
    #[must_use]
    pub const fn timing(self) -> &'static str {
        match self {
            // The leader is lost, too. The fast timeouts are so short that a grain does not survive an election.
            Self::Witness => "default",
            // Measures times that matter to users, so it uses the timeouts of their clusters.
            Self::Quiet => "default",
            Self::TwoNodes
            | Self::LosingTwo
            | Self::AllOff
            | Self::Wiped
            | Self::Returning
            | Self::FullDisk => "fast",
        }
    }

    /// Returns the size of each node's data folder. It must hold the grains and their copies, and the nodes share one
    /// disk.
    #[must_use]
    pub const fn data_size(self) -> &'static str {
        match self {
            Self::Quiet => "2G",
            Self::TwoNodes
            | Self::Witness
            | Self::LosingTwo
            | Self::AllOff
            | Self::Wiped
            | Self::Returning
            | Self::FullDisk => "256M",
        }
    }

    /// Returns the node that votes but runs no grains.
    #[must_use]
    pub const fn witness(self) -> Option<&'static str> {
        match self {
            Self::Witness => Some("cleo"),
            Self::TwoNodes
            | Self::LosingTwo
            | Self::AllOff
            | Self::Wiped
            | Self::Returning
            | Self::FullDisk
            | Self::Quiet => None,
        }
    }
}

/// Plays a story and prints the result. Returns whether it is PASS.
///
/// # Errors
/// The cluster cannot be started.
pub async fn play(scenario: Scenario, seed: u64, kind: ClusterKind) -> anyhow::Result<bool> {
    let (grains, quiet) = match scenario {
        Scenario::Wiped | Scenario::Returning => (1, 0),
        Scenario::Witness => (2, 0),
        Scenario::TwoNodes | Scenario::LosingTwo | Scenario::AllOff | Scenario::FullDisk => {
            (kind.nodes, 0)
        }
        Scenario::Quiet => (20, 15),
    };
    let options = ChaosOptions {
        minutes: 0,
        rounds: 0,
        seed,
        kind,
        faults: Vec::new(),
        min_rate: 5,
        clients: 4,
        grains,
        quiet,
        out: None,
    };
    let mut run = ChaosRun::start(options).await?;
    run.wait_for_load("at the beginning").await;
    let reported = match scenario {
        Scenario::TwoNodes => power::two_nodes(&run).await,
        Scenario::Witness => power::witness(&mut run).await,
        Scenario::LosingTwo => power::losing_two(&run).await,
        Scenario::AllOff => power::all_off(&run, seed).await,
        Scenario::Wiped => data::wiped(&run).await,
        Scenario::Returning => data::returning(&mut run).await,
        Scenario::FullDisk => data::full_disk(&run).await,
        Scenario::Quiet => power::power_cuts(&mut run, seed).await,
    };
    if let Err(error) = reported {
        run.record_violation(format!("{error:#}"));
    }
    run.wait_for_load("at the end").await;
    let (verdict, _) = run.finish().await?;
    let (result, name) = (verdict.name(), scenario.name());
    print_line(&format!("{}{name} {result} commit {} seed {seed}", verdict.reasons(), commit()));
    Ok(result == "PASS")
}

/// Waits until the client of a grain has received this number of additional answers.
async fn wait_for_responses(run: &ChaosRun, number: usize, count: u64) -> anyhow::Result<()> {
    let ledger = run.ledgers.get(number).context("no such grain")?;
    let target = ledger.count() + count;
    wait_for(
        HEALED,
        &format!("grain {} has answered {count} more requests", ledger.name),
        async || Ok((ledger.count() >= target).then_some(())),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_descriptions_begin_with_their_name() {
        for scenario in Scenario::ALL {
            assert!(
                scenario.description().starts_with(&format!("{} ", scenario.name())),
                "{}",
                scenario.description()
            );
        }
    }
}
