//! `/v1/policies`: rules for the replication and failover of grains.

use scrap_decide::state::cluster::Cluster;
use scrap_schema::command::Command;
use scrap_schema::id::Name;
use scrap_schema::kind::Policies;
use scrap_schema::manifest::ManifestKind;

use super::kinds::Resource;
use crate::api::view::{self, ViewInput};

impl Resource for Policies {
    const REMOVAL: &str = "Removes a policy that no grain uses.";

    fn view(input: &ViewInput<'_>, name: &Name) -> Option<(u64, Self::View)> {
        let state = input.cluster.policies.get(name)?;
        Some((state.modified, view::policy(name, state)))
    }

    fn names(cluster: &Cluster) -> Vec<&Name> {
        cluster.policies.keys().collect()
    }

    fn put(name: Name, if_index: Option<u64>, kind: ManifestKind) -> Option<Command> {
        let ManifestKind::Policy(policy) = kind else { return None };
        Some(Command::PutPolicy { name, if_index, policy })
    }

    fn delete(name: Name, if_index: Option<u64>) -> Command {
        Command::DeletePolicy { name, if_index }
    }
}
