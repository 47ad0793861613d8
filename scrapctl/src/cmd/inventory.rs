//! Implements `inventory`: prints the nodes and grains in the format of Ansible's inventory scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use scrap_schema::api::{GrainView, NodeView};
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use serde_json::{Value, json};

use super::{Ctx, show};
use crate::cli::InventoryArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean_json;

/// Group of all nodes.
const NODES: &str = "scrap_nodes";
/// Group of all grains.
const GRAINS: &str = "scrap_grains";
/// Beginnings of groups that SCRAP defines. A label cannot add a grain to them.
const RESERVED: [&str; 3] = ["node_", "scrap_", "state_"];

/// Hosts with their variables, and groups with their hosts.
struct Inventory {
    hosts: BTreeMap<String, Value>,
    groups: BTreeMap<String, BTreeSet<String>>,
}

/// Prints all hosts and groups, or the variables of one host.
pub(crate) async fn inventory(ctx: &Ctx, args: &InventoryArgs) -> Result<()> {
    let nodes = match ctx.read::<Vec<NodeView>>(ApiCall::get(&["nodes"])).await {
        // A token for the grains of one user cannot list nodes.
        Err(failure) if failure.has_code(Code::Forbidden) => Vec::new(),
        nodes => nodes?,
    };
    ctx.client.store_node_addresses(&nodes);
    let grains: Vec<GrainView> = ctx.read(ApiCall::get(&["grains"])).await?;
    let inventory = Inventory::new(&nodes, &grains);
    let shown = match (&args.host, args.list) {
        (Some(host), false) => inventory.host(host)?,
        (Some(_), true) | (None, _) => inventory.list(),
    };
    show::text(ctx, &shown, |_| clean_json(&format!("{shown:#}")))
}

impl Inventory {
    fn new(nodes: &[NodeView], grains: &[GrainView]) -> Self {
        let groups = [NODES, GRAINS].map(|group| (group.to_owned(), BTreeSet::new()));
        let mut inventory = Self { hosts: BTreeMap::new(), groups: groups.into() };
        let node_names: BTreeSet<&Name> = nodes.iter().map(|node| &node.metadata.name).collect();
        let grain_names: BTreeSet<&Name> = grains.iter().map(|it| &it.metadata.name).collect();
        // Tasks for a node must not run in a grain of the same name, or the other way round.
        let shared: BTreeSet<&Name> = node_names.intersection(&grain_names).copied().collect();
        let host = |name: &Name, kind: &str| match shared.contains(name) {
            true => format!("{name}.{kind}"),
            false => name.to_string(),
        };
        for node in nodes {
            let host = host(&node.metadata.name, "node");
            inventory.add(&host, [NODES.to_owned()], node_variables(node));
        }
        for grain in grains {
            let host = host(&grain.metadata.name, "grain");
            inventory.add(&host, groups_of(grain), grain_variables(grain));
        }
        inventory
    }

    fn add(&mut self, host: &str, groups: impl IntoIterator<Item = String>, variables: Value) {
        for group in groups {
            self.groups.entry(group).or_default().insert(host.to_owned());
        }
        self.hosts.insert(host.to_owned(), variables);
    }

    fn list(&self) -> Value {
        let groups =
            self.groups.iter().map(|(group, hosts)| (group.as_str(), json!({ "hosts": hosts })));
        let mut all: BTreeMap<&str, Value> = groups.collect();
        all.insert("_meta", json!({ "hostvars": self.hosts }));
        json!(all)
    }

    fn host(&self, name: &str) -> Result<Value> {
        self.hosts.get(name).cloned().ok_or_else(|| CommandFailure::Missing {
            message: format!("there is no host `{name}` in the inventory"),
            hint: "list all with: scrapctl inventory --list".to_owned(),
        })
    }
}

/// Returns the variables of a node.
fn node_variables(node: &NodeView) -> Value {
    let address = node.status.addresses.api.as_str();
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    json!({
        "ansible_host": host.trim_start_matches('[').trim_end_matches(']'),
        "scrap_role": node.status.role.word(),
        "scrap_state": node.status.state,
        "scrap_labels": node.metadata.labels,
    })
}

/// Returns the variables of a grain.
fn grain_variables(grain: &GrainView) -> Value {
    let status = &grain.status;
    let mut variables = json!({
        "ansible_connection": "scrap.cluster.grain",
        // The Python of the grain is unknown, and its discovery needs no warning.
        "ansible_python_interpreter": "auto_silent",
        "scrap_grain": grain.metadata.name,
        "scrap_state": status.state,
        "scrap_labels": grain.metadata.labels,
    });
    if let Some(node) = &status.node {
        variables["scrap_node"] = json!(node);
    }
    if let Some(address) = status.address.map(IpAddr::V4).or(status.address6.map(IpAddr::V6)) {
        variables["scrap_address"] = json!(address);
    }
    variables
}

/// Returns the groups of a grain: by node, state and labels.
fn groups_of(grain: &GrainView) -> Vec<String> {
    let mut groups = vec![GRAINS.to_owned(), group("state", &grain.status.state.to_string())];
    groups.extend(grain.status.node.as_ref().map(|node| group("node", node.as_str())));
    let by_label = grain.metadata.labels.iter().map(|(key, value)| group(key, value));
    groups.extend(by_label.filter(|group| !RESERVED.iter().any(|start| group.starts_with(start))));
    groups
}

/// Returns the name of a group. Ansible accepts letters, digits and `_`, but no digit at the beginning.
fn group(key: &str, value: &str) -> String {
    let name = format!("{key}_{value}");
    let name = name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    if name.starts_with(|first: char| first.is_ascii_digit()) { format!("_{name}") } else { name }
}
