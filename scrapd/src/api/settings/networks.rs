//! `/v1/networks`: networks that assign addresses to grains.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::kind::Networks;
use scrap_schema::manifest::ManifestKind;

use super::kinds::Resource;
use crate::api::view::{self, ViewInput};

impl Resource for Networks {
    const REMOVAL: &str = "Removes a network that no grain uses.";

    fn view(input: &ViewInput<'_>, name: &Name) -> Option<(u64, Self::View)> {
        let state = input.cluster.networks.get(name)?;
        Some((state.modified, view::network(input, name, state)))
    }

    fn names(cluster: &Cluster) -> Vec<&Name> {
        cluster.networks.keys().collect()
    }

    fn put(name: Name, if_index: Option<u64>, kind: ManifestKind) -> Option<Command> {
        let ManifestKind::Network(network) = kind else { return None };
        Some(Command::PutNetwork { name, if_index, network })
    }

    fn delete(name: Name, if_index: Option<u64>) -> Command {
        Command::DeleteNetwork { name, if_index }
    }
}
