//! Distinguishes nodes that can run a grain from nodes that can only store its copies. Uses only properties that last:
//! role, operating system, processor and networks. Free resources and the state of a node do not count.

use scrap_schema::id::NodeId;
use scrap_schema::node::{NodeFacts, NodeRole, RuntimeKind};
use scrap_schema::spec::{GrainSpec, Workload};

use super::network::lacks_network;
use super::unfit::Unfit;
use crate::state::cluster::{Cluster, Grain, Node, TemplateState};
use crate::state::rules::{architecture_obstacle, lacks_offer};

const LINUX: &str = "linux";

/// Returns why a node cannot run a grain and can only store its data. `None`: it can run the grain.
#[must_use]
pub fn stores_only(cluster: &Cluster, grain: &Grain, node: NodeId) -> Option<Unfit> {
    let Some(node) = cluster.nodes.get(&node) else { return Some(Unfit::NotOnline) };
    mismatch(cluster, Some(grain), &grain.spec, node)
}

/// Returns whether a node has the role, the platform and the networks to run a grain.
pub(crate) fn can_run(cluster: &Cluster, grain: &Grain, node: NodeId) -> bool {
    stores_only(cluster, grain, node).is_none()
}

/// Returns whether any node except the owner can run a grain. Nodes that are offline or drained count.
pub(crate) fn runs_elsewhere(cluster: &Cluster, grain: &Grain) -> bool {
    let mut others = cluster.present_nodes().filter(|node| Some(node.id) != grain.owner);
    others.any(|node| can_run(cluster, grain, node.id))
}

/// Returns the difference between the operating systems of a grain and of a node that runs systems.
pub(crate) fn other_system(cluster: &Cluster, grain: &Grain, node: NodeId) -> Option<Unfit> {
    let facts = &cluster.nodes.get(&node)?.facts;
    let unfit = lacks_platform(Some(grain), &grain.spec, cluster.template_of(grain), facts);
    unfit.filter(|unfit| matches!(unfit, Unfit::System { .. }))
}

/// Returns the template of a grain, or the one that a new grain would get.
pub(crate) fn template_for<'a>(
    cluster: &'a Cluster,
    grain: Option<&Grain>,
    spec: &GrainSpec,
) -> Option<&'a TemplateState> {
    let by_name = || cluster.template_named(spec.template().name()?);
    grain.and_then(|grain| cluster.template_of(grain)).or_else(by_name)
}

/// Returns the first lasting reason why a node cannot run grains with this spec.
pub(crate) fn mismatch(
    cluster: &Cluster,
    grain: Option<&Grain>,
    spec: &GrainSpec,
    node: &Node,
) -> Option<Unfit> {
    match node.role {
        NodeRole::Data => {
            lacks_platform(grain, spec, template_for(cluster, grain, spec), &node.facts)
                .or_else(|| lacks_network(cluster, spec, node))
        }
        NodeRole::Storage | NodeRole::Witness => Some(Unfit::Role),
    }
}

/// Checks the runtimes and the processor of a node.
pub(super) fn lacks_platform(
    grain: Option<&Grain>,
    spec: &GrainSpec,
    template: Option<&TemplateState>,
    facts: &NodeFacts,
) -> Option<Unfit> {
    match &spec.workload {
        Workload::Process { .. } => {
            (!facts.runtimes.contains(&RuntimeKind::Process)).then_some(Unfit::Template)
        }
        Workload::System { .. } => {
            // A grain whose template does not exist runs nowhere.
            let Some(TemplateState { os, arch, .. }) = template else {
                return Some(Unfit::Template);
            };
            let other = || Unfit::Arch { has: facts.arch.clone(), needs: arch.clone() };
            lacks_system(os, facts).or_else(|| (facts.arch != *arch).then(other))
        }
        Workload::Application { .. } => lacks_system(LINUX, facts).or_else(|| {
            let why = architecture_obstacle(grain, spec, &facts.arch)?;
            Some(Unfit::AppArch { has: facts.arch.clone(), why })
        }),
        Workload::Volume { .. } => {
            let needs_linux =
                facts.os == "freebsd" && grain.is_some_and(|it| !it.mounted_children().is_empty());
            needs_linux.then(|| Unfit::System { has: facts.os.clone(), needs: LINUX.to_owned() })
        }
    }
}

/// Checks that a node has a runtime for containers of an operating system.
fn lacks_system(os: &str, facts: &NodeFacts) -> Option<Unfit> {
    let systems = || facts.runtimes.iter().filter_map(|kind| kind.runs_systems_of());
    let other = |has: &str| Unfit::System { has: has.to_owned(), needs: os.to_owned() };
    systems().all(|has| has != os).then(|| systems().next().map_or(Unfit::Template, other))
}

/// Describes the node that a grain needs: ``a node with `runtime = "lxc"` on x86_64``.
pub(crate) fn needed_node(cluster: &Cluster, grain: &Grain) -> String {
    let (os, arch) = match &grain.spec.workload {
        Workload::System { .. } => {
            let template = template_for(cluster, Some(grain), &grain.spec);
            template.map(|it| (it.os.as_str(), &it.arch)).unzip()
        }
        Workload::Application { app, .. } => (Some(LINUX), app.architecture.as_ref()),
        Workload::Process { .. } | Workload::Volume { .. } => (None, None),
    };
    let kind =
        [RuntimeKind::Lxc, RuntimeKind::Jail].into_iter().find(|it| it.runs_systems_of() == os);
    let runtime =
        format!("a data node with `runtime = \"{}\"`", kind.unwrap_or(RuntimeKind::Process));
    let arch = arch.map(|arch| format!(" on {arch}")).unwrap_or_default();
    let networks = match (&grain.program().network, &grain.program().tunnel) {
        (None, _) => "",
        (Some(_), None) => " that has its networks",
        (Some(_), Some(_)) => " that has its networks and WireGuard",
    };
    format!("{runtime}{arch}{networks}")
}

/// Returns a remedy if a grain has nowhere to go because of the platforms of the other nodes.
pub(crate) fn platform_hint(cluster: &Cluster, grain: &Grain) -> Option<String> {
    let owner = cluster.owner_of(grain);
    if let Some(owner) = owner.filter(|owner| !owner.liveness.is_online()) {
        let is_data = |node: &&Node| node.role == NodeRole::Data;
        let copies = grain.standbys.iter().filter_map(|node| cluster.nodes.get(node));
        let copy = copies.clone().find(is_data).map(|node| &node.name);
        let is_stranded = !grain.standbys.is_empty()
            && copies.clone().all(|node| !can_run(cluster, grain, node.id));
        let name = &grain.name;
        let detour = copy.map(|copy| {
            format!(
                "; if it is lost, move the stopped grain through its copy: `scrapctl stop {name}`, `scrapctl failover {name} --to {copy}`, `scrapctl migrate {name}`, `scrapctl start {name}`"
            )
        });
        let (owner, detour) = (&owner.name, detour.unwrap_or_default());
        return is_stranded
            .then(|| format!("no node with a copy can run it: bring node {owner} back{detour}"));
    }
    let has_others = cluster.present_nodes().any(|node| Some(node.id) != grain.owner);
    let has_template = grain.spec.template().name().is_none()
        || template_for(cluster, Some(grain), &grain.spec).is_some();
    let other = if grain.owner.is_some() { "other " } else { "" };
    (has_others && has_template && !runs_elsewhere(cluster, grain))
        .then(|| format!("no {other}node can run it: add {}", needed_node(cluster, grain)))
}

/// Returns a remedy if an operator has chosen a node that can only store the grain, although another node can run it.
pub(crate) fn wrong_node_hint(cluster: &Cluster, grain: &Grain, node: NodeId) -> Option<String> {
    if let Some(lacks) = lacks_offer(cluster, grain, node) {
        let node = cluster.node_name(node);
        return Some(format!(
            "node {node} {lacks}; `scrapctl node devices` lists what each node has"
        ));
    }
    let is_wrong = grain.program().running && !can_run(cluster, grain, node);
    (is_wrong && runs_elsewhere(cluster, grain)).then(|| {
        format!("omit `--to`, or name another node: `scrapctl place {}` lists them", grain.name)
    })
}
