//! Zones in the simulation: the command that changes the zone of a node, and the check of the settled copies.

use anyhow::{Result, bail};
use scrap_decide::placement::{PlacementPurpose, PlacementRequest, place, stores_only};
use scrap_decide::state::cluster::{Cluster, EpochRejection, Grain, Node, Stage};
use scrap_schema::command::Command;
use scrap_schema::id::NodeId;
use scrap_schema::node::ZONE_LABEL;

use super::Sim;

impl Sim {
    /// Runs `zone NODE ZONE`. Returns `false` for all other commands.
    pub(super) fn run_zone_command(&mut self, parts: &[&str]) -> Result<bool> {
        let ["zone", node, zone] = parts else { return Ok(false) };
        let node = self.node_id(node)?;
        let Node { mut labels, spec, .. } = self.committed.nodes[&node].clone();
        labels.insert(ZONE_LABEL.to_owned(), (*zone).to_owned());
        self.request(Command::UpdateNode { node, if_index: None, labels, spec });
        Ok(true)
    }

    /// Checks that no grain has its data twice in one zone while a node in a zone without its data could take a copy
    /// and run it.
    pub(super) fn check_spread(&self) -> Result<()> {
        let state = self.leader().and_then(|leader| self.machines[leader].leader_state.as_ref());
        let (Some(state), cluster) = (state, &self.committed) else { return Ok(()) };
        for grain in cluster.grains.values().filter(|grain| is_settled(cluster, grain)) {
            let Some(label) = &cluster.policy_of(grain).replicate.spread else { continue };
            let zone = |node: &NodeId| cluster.nodes[node].labels.get(label);
            let zones: Vec<_> =
                grain.standbys.iter().chain(&grain.owner).filter_map(zone).collect();
            let Some(twice) = (1..zones.len()).find(|at| zones[..*at].contains(&zones[*at])) else {
                continue;
            };
            let request = PlacementRequest::of(grain, PlacementPurpose::Copy);
            let mut fit =
                place(cluster, &state.observed, request).fit.into_iter().map(|it| it.node);
            let is_better = |node: &NodeId| {
                zone(node).is_some_and(|zone| !zones.contains(&zone))
                    && stores_only(cluster, grain, *node).is_none()
            };
            if let Some(node) = fit.find(is_better) {
                let (name, twice, node) = (&grain.name, zones[twice], cluster.node_name(node));
                bail!("grain {name} has its data twice in zone {twice}, but no copy on {node}");
            }
        }
        Ok(())
    }
}

/// Returns whether the leader is free to choose the copies of a grain, and is not replacing one.
fn is_settled(cluster: &Cluster, grain: &Grain) -> bool {
    let policy = cluster.policy_of(grain);
    grain.stage == Stage::Stable
        && grain.has_dataset
        && grain.trashed_until.is_none()
        && grain.operation.is_none()
        && grain.epoch_rejection == EpochRejection::No
        && policy.backup.is_none()
        && u32::try_from(grain.standbys.len()) == Ok(policy.replicate.copies)
        && grain.standbys.iter().chain(&grain.owner).all(|node| {
            let node = cluster.nodes.get(node);
            node.is_some_and(|node| node.liveness.is_online() && node.drain.is_none())
        })
}
