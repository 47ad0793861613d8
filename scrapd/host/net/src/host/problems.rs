//! Reports how the network of this machine differs from the state that the grains need. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use scrap_schema::id::GrainId;

use super::xfrm::Block;
use super::{HostNet, HostNetState, NFT, filter, other_firewalls, present_blocks, present_routing};
use crate::error::{NetError, NetProblem, NetSeverity};
use crate::interfaces::Interfaces;
use crate::routing::{self, RouteEntry, RoutingRequirements};
use crate::{Attachment, NetSettings, Prefix};

impl HostNet {
    /// Returns all differences from the required state, and changes nothing. Ignores interfaces that were created after
    /// the last [`Self::apply`], because their grains are just starting. The next `apply` repairs the differences.
    pub async fn find_problems(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Vec<NetProblem> {
        let mut state = self.state.lock().await;
        let (plan, errors) = match self.plan(attachments, &state.cluster_addresses) {
            Ok(planned) => planned,
            Err(error) => return vec![NetProblem::Unclear(error)],
        };
        let mut problems: Vec<NetProblem> = errors.into_iter().map(NetProblem::Refused).collect();
        problems.extend(self.uplink_problem(&plan.interfaces));
        problems.extend(self.table_problem(&mut state, &plan.table).await);
        let pools = state.cluster_addresses.pools.iter().copied();
        let addresses = attachments.values().flat_map(Attachment::addresses).map(Prefix::of);
        let grains: BTreeSet<Prefix> = pools.chain(addresses).collect();
        problems.extend(self.other_firewalls(&grains).await);
        problems.extend(block_problems(&plan.blocks).await);
        problems.extend(self.kernel.find_problems(&plan.uplink_settings));
        let known_interfaces = state.known_interfaces(&plan);
        let mut of_interfaces = self.kernel.find_problems(&plan.settings_of(&known_interfaces));
        for requirements in &plan.routing {
            of_interfaces.extend(routing_problems(requirements, &known_interfaces).await);
        }
        match filter::find_unfiltered(&known_interfaces).await {
            Ok(unfiltered) => {
                of_interfaces.extend(unfiltered.into_iter().map(NetProblem::NoFilter))
            }
            Err(error) => of_interfaces.push(NetProblem::Unclear(error)),
        }
        let is_lasting = |problem: &NetProblem| problem.severity() == NetSeverity::Lasting;
        // The entries and the filter of a grain that has just ended are not missing.
        if !of_interfaces.is_empty() && plan.is_outdated() {
            of_interfaces.retain(is_lasting);
        }
        problems.extend(of_interfaces);
        // The kernel does not report all changes, such as those of proxy entries.
        if !problems.iter().all(is_lasting) {
            state.applied = None;
        }
        problems
    }

    fn uplink_problem(&self, interfaces: &Interfaces) -> Option<NetProblem> {
        let uplink = &self.settings.uplink;
        match interfaces.all.get(uplink) {
            None => Some(NetProblem::NoUplink(uplink.clone())),
            Some(link) => (!link.up).then(|| NetProblem::UplinkDown(uplink.clone())),
        }
    }

    /// Returns the chains of other firewalls that drop packets of grains. `grains` contains their networks.
    async fn other_firewalls(&self, grains: &BTreeSet<Prefix>) -> Vec<NetProblem> {
        match self.dropping_chains(grains).await {
            Ok(chains) => chains.into_iter().map(NetProblem::OtherFirewall).collect(),
            Err(error) => {
                // The table may have been removed meanwhile, or this version of `nft` prints no JSON.
                tracing::debug!(%error, "cannot check the rules of other firewalls");
                Vec::new()
            }
        }
    }

    async fn dropping_chains(&self, grains: &BTreeSet<Prefix>) -> Result<Vec<String>, NetError> {
        let invalid = |source| NetError::Answer { program: NFT.name, source };
        let NetSettings { uplink, table: own, .. } = &self.settings;
        let chains = NFT.run(&["-j", "list", "chains"], "").await?;
        let mut dropping = Vec::new();
        for (family, table) in other_firewalls::forwarding_tables(&chains, own).map_err(invalid)? {
            let rules = NFT.run(&["-j", "-t", "list", "table", &family, &table], "").await?;
            let found = other_firewalls::dropping_chains(&rules, uplink, grains);
            dropping.extend(found.map_err(invalid)?);
        }
        Ok(dropping)
    }

    /// Returns how the nftables tables differ from the required text.
    async fn table_problem(&self, state: &mut HostNetState, required: &str) -> Option<NetProblem> {
        let name = self.settings.table.clone();
        match (self.list_tables(&mut state.drops).await, &state.loaded) {
            (Err(NetError::Refused { .. }), _) => Some(NetProblem::NoTable(name)),
            (Ok(_), None) => Some(NetProblem::NotLoaded(name)),
            (Err(error), _) => Some(NetProblem::Unclear(error)),
            (Ok(tables), Some((_, listing))) if tables != *listing => {
                Some(NetProblem::TableChanged(name))
            }
            // The required text changes with the addresses and the name servers of this machine.
            (Ok(_), Some((loaded, _))) => {
                (loaded != required).then_some(NetProblem::NotLoaded(name))
            }
        }
    }
}

/// Returns the policies that are missing, and those that should not exist.
async fn block_problems(required: &BTreeSet<Block>) -> Vec<NetProblem> {
    let present = match present_blocks().await {
        Ok(present) => present,
        Err(error) => return vec![NetProblem::Unclear(error)],
    };
    let missing = required.difference(&present).map(Block::to_string).map(NetProblem::Missing);
    missing
        .chain(present.difference(required).map(Block::to_string).map(NetProblem::Unwanted))
        .collect()
}

/// Returns the routing entries of one family that are missing, and those that should not exist.
async fn routing_problems(
    requirements: &RoutingRequirements,
    known_interfaces: &BTreeSet<String>,
) -> Vec<NetProblem> {
    let present = match present_routing(requirements.v4).await {
        Ok(present) => present,
        Err(error) => return vec![NetProblem::Unclear(error)],
    };
    // The entries for new interfaces are not missing: the next `apply` creates them.
    let required = routing::required_entries(&RoutingRequirements {
        existing_interfaces: known_interfaces.clone(),
        ..requirements.clone()
    });
    let missing = required.difference(&present).map(RouteEntry::to_string).map(NetProblem::Missing);
    let allowed = routing::required_entries(requirements);
    let unwanted =
        present.difference(&allowed).map(RouteEntry::to_string).map(NetProblem::Unwanted);
    missing.chain(unwanted).collect()
}
