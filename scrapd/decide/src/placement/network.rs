//! Checks whether a node has the networks of a grain.

use scrap_schema::node::NodeFacts;
use scrap_schema::spec::GrainSpec;

use super::unfit::Unfit;

/// Returns what the node lacks for the networks of a grain.
pub(super) fn lacks_network(spec: &GrainSpec, facts: &NodeFacts) -> Option<Unfit> {
    let first = spec.network.as_ref()?;
    if facts.network.is_none() {
        return Some(Unfit::Network);
    }
    if facts.second_networks.contains(&first.name) {
        return Some(Unfit::OnlySecondNetwork { name: first.name.clone() });
    }
    let second = spec.second_network.as_ref()?;
    let has_interface = facts.second_networks.contains(&second.name);
    (!has_interface).then(|| Unfit::NoSecondNetwork { name: second.name.clone() })
}
