//! Recovers a cluster from the datasets that its nodes have left.

use std::collections::BTreeMap;

use scrap_decide::leader::backup::{FoundData, newest_data};
use scrap_schema::api::RecoveryView;
use scrap_schema::backup::BackupError;
use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::{GrainId, Name, NodeId};

use super::Recovery;
use crate::backup::access::local_error;
use crate::backup::describe::found_datasets;
use crate::local::LocalNode;
use crate::peer::messages::{DatasetDescription, FoundDatasets, FoundGrain};

/// Creates a grain for each dataset that this cluster does not know, with its policy, networks and template.
///
/// # Errors
/// Returns an error if a node does not answer, because it could have the newest data.
pub async fn from_pools(
    local: &LocalNode,
    by: &str,
    dry_run: bool,
) -> Result<RecoveryView, BackupError> {
    let nodes: Vec<(NodeId, Name)> = local
        .consensus
        .read(|cluster| cluster.nodes.values().map(|it| (it.id, it.name.clone())).collect());
    let mut found = BTreeMap::new();
    for (node, name) in &nodes {
        let datasets = match *node == local.me {
            true => found_datasets(local).await.map_err(local_error),
            false => local.peers.found_datasets(*node).await.map_err(local_error),
        };
        let hint = format!("start node {name}, or remove it: scrapctl node rm {name}");
        found.insert(*node, datasets.map_err(|error| error.with_hint(hint))?);
    }
    let mut grains: BTreeMap<GrainId, Vec<&FoundGrain>> = BTreeMap::new();
    for grain in found.values().flat_map(|datasets| &datasets.grains) {
        grains.entry(grain.id).or_default().push(grain);
    }
    let names: Vec<&str> = nodes.iter().map(|(_, name)| name.as_str()).collect();
    let mut recovery =
        Recovery::new(local, by, dry_run, format!("the datasets on {}", names.join(", ")));
    // Newer ids are greater. Of two grains with one name, the newer one has replaced the other.
    let mut grains: Vec<_> = grains.iter().rev().collect();
    let is_volume =
        |it: &&FoundGrain| it.description.iter().any(|it| it.record.definition.spec.is_volume());
    // A grain needs its volumes.
    grains.sort_by_key(|(_, datasets)| !datasets.iter().any(is_volume));
    for (id, datasets) in grains {
        recovery.adopt(*id, datasets, &found).await?;
    }
    Ok(recovery.view)
}

impl Recovery<'_> {
    async fn adopt(
        &mut self,
        grain: GrainId,
        datasets: &[&FoundGrain],
        found: &BTreeMap<NodeId, FoundDatasets>,
    ) -> Result<(), BackupError> {
        let all: Vec<FoundData> = datasets.iter().map(|dataset| dataset.data.clone()).collect();
        let newest = newest_data(&all);
        let by_age = datasets.iter().filter(|it| Some(&it.data) == newest).chain(datasets);
        let description = by_age.clone().find_map(|dataset| dataset.description.as_ref());
        let (Some(newest), Some(description)) = (newest, description.filter(|it| !it.is_removed))
        else {
            self.view.missing.push(match description {
                Some(it) if it.is_removed => {
                    format!("grain {}: it was in the trash", it.record.definition.name)
                }
                Some(it) => format!("grain {}: no node has its data", it.record.definition.name),
                None => format!("grain {grain}: its datasets contain no description"),
            });
            return Ok(());
        };
        let DatasetDescription { record, policy, networks, .. } = description;
        for (name, network) in networks {
            self.create_network(name, network).await?;
        }
        if let Some(policy) = policy {
            self.create_policy(&record.definition.spec.policy, policy).await?;
        }
        self.adopt_template(description, datasets, found).await?;
        let others = all.iter().filter(|data| *data != newest).map(|data| self.describe(data));
        let others: Vec<String> = others.collect();
        let instead = if others.is_empty() {
            String::new()
        } else {
            format!(", not {}", others.join(", nor "))
        };
        let data = format!("{}{instead}", self.describe(newest));
        let epoch = all.iter().map(|data| data.epoch).max().unwrap_or_default();
        let (node, base) = (newest.node, newest.newest.clone().filter(|_| !newest.is_owner));
        let adopt = |operation| {
            BackupCommand::Adopt { operation, grain, record: record.clone(), node, epoch, base }
                .into()
        };
        self.create_grain(&record.definition.name, data, adopt).await
    }

    fn describe(&self, data: &FoundData) -> String {
        let node = self.read(|cluster| cluster.node_name(data.node));
        match (data.is_owner, &data.newest) {
            (true, _) => format!("the writable data on {node} (epoch {})", data.epoch),
            (false, Some(it)) => {
                format!("the copy on {node} (epoch {}, {})", it.name.epoch, it.created)
            }
            (false, None) => format!("the empty copy on {node}"),
        }
    }

    /// Adds the template of a grain if a node has it.
    async fn adopt_template(
        &mut self,
        description: &DatasetDescription,
        datasets: &[&FoundGrain],
        found: &BTreeMap<NodeId, FoundDatasets>,
    ) -> Result<(), BackupError> {
        let template = description.record.definition.spec.template();
        let Some(name) =
            template.name().filter(|name| self.read(|it| it.template_named(name).is_none()))
        else {
            return Ok(());
        };
        let template = found.iter().find_map(|(node, found)| {
            let template = found.templates.iter().find(|(id, guid, _)| {
                description.template == Some(*id)
                    || datasets.iter().any(|it| it.first == Some(*guid))
            });
            Some((*node, *template?))
        });
        let Some((node, (template, guid, size))) = template else { return Ok(()) };
        // The node that ran the grain has the right processor. Others can have the template for their copies.
        let owner = datasets.iter().find(|it| it.data.is_owner).map_or(node, |it| it.data.node);
        let Some(facts) = self.read(|it| it.nodes.get(&owner).map(|node| node.facts.clone()))
        else {
            return Ok(());
        };
        let (arch, os, object) = (facts.arch, facts.os, format!("template {name}"));
        let (name, description) = (name.clone(), None);
        let command =
            Command::AddTemplate { template, name, guid, size, arch, os, description, node };
        self.create(object, command).await
    }
}
