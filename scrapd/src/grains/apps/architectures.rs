//! Lets the leader pull private images for the other architectures of the cluster. A node that does not vote cannot
//! decrypt the login, so it gets them from the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scrap_decide::state::cluster::Cluster;
use scrap_schema::node::{NodeRole, RuntimeKind};
use scrap_schema::spec::app::Service;
use tokio::time::Instant;

use super::images;
use crate::local::LocalNode;

/// Pause before a pull is repeated that has failed.
const RETRY: Duration = Duration::from_secs(600);

/// The pulls of this daemon by digest and architecture, with the time of their failure.
#[derive(Default)]
pub(super) struct Pulls(BTreeMap<(Option<String>, String), Option<Instant>>);

impl Pulls {
    /// Pulls the images that a node could lack, such as after a node with a new architecture has joined.
    pub(super) async fn complete(&mut self, local: &LocalNode) {
        let mut before = std::mem::take(&mut self.0);
        before.retain(|_, failed| failed.is_none_or(|at| at.elapsed() < RETRY));
        for (service, arch) in local.consensus.read(needed) {
            let key = (service.digest.clone(), arch.clone());
            let failed = match before.get(&key) {
                Some(failed) => *failed,
                // The node that lacks the image reports an event.
                None => images::get(local, &service, &arch).await.err().map(|error| {
                    tracing::warn!(image = service.image, arch, %error, "cannot pull an image");
                    Instant::now()
                }),
            };
            self.0.insert(key, failed);
        }
    }
}

/// Returns the architectures of the nodes that run containers.
pub(super) fn of_nodes(cluster: &Cluster) -> BTreeSet<String> {
    let nodes = cluster.nodes.values().filter(|node| node.role == NodeRole::Data);
    let nodes = nodes.filter(|node| node.facts.runtimes.contains(&RuntimeKind::Lxc));
    nodes.map(|node| node.facts.arch.clone()).collect()
}

/// Returns the services with a login, each with the architectures that it does not run on at present.
fn needed(cluster: &Cluster) -> Vec<(Service, String)> {
    let (all, mut needed) = (of_nodes(cluster), Vec::new());
    for grain in cluster.grains.values().filter(|grain| grain.trashed_until.is_none()) {
        let Some(app) = grain.spec.app().filter(|app| app.pull_secret.is_some()) else {
            continue;
        };
        let own = grain.app.architecture.as_ref().or(app.architecture.as_ref());
        for service in app.services.values() {
            let others =
                service.architectures.iter().filter(|it| Some(*it) != own && all.contains(*it));
            needed.extend(others.map(|arch| (service.clone(), arch.clone())));
        }
    }
    needed
}

#[cfg(test)]
mod tests {
    use scrap_decide::apply::apply;
    use scrap_schema::command::{Command, NewNode, Proposal};
    use scrap_schema::id::{ClusterId, GrainId, OperationId};
    use scrap_schema::time::Timestamp;
    use scrap_schema::timing::Timing;
    use serde_json::{from_value, json};

    use super::*;

    fn run(cluster: &mut Cluster, command: Command) {
        let index = cluster.index + 1;
        apply(cluster, index, &Proposal::own(Timestamp(0), command)).outcome.unwrap();
    }

    fn node(name: &str, arch: &str) -> NewNode {
        let facts = json!({"cpu": 4, "memory": "8GiB", "disk": "99GiB", "arch": arch, "os": "linux",
            "runtimes": ["lxc"], "version": env!("CARGO_PKG_VERSION")});
        let addresses = json!({"api": format!("{name}:1"), "peer": format!("{name}:2")});
        let node = json!({"name": name, "role": "data", "labels": {}, "addresses": addresses, "facts": facts});
        from_value(node).unwrap()
    }

    #[test]
    fn private_image_is_needed_for_a_node_that_joins_with_another_architecture() {
        let (mut cluster, name, timing) =
            (Cluster::default(), "attic".parse().unwrap(), Timing::default());
        let (first_id, first) = (None, node("ada", "x86_64"));
        run(
            &mut cluster,
            Command::FormCluster { first_id, cluster: ClusterId(1), name, timing, node: first },
        );
        for (id, name, secret) in [(1, "private", Some("login")), (2, "public", None)] {
            let service = json!({"image": name, "digest": format!("sha256:{}", "0".repeat(64)),
                "architectures": ["aarch64", "s390x", "x86_64"]});
            let app = json!({"architecture": "x86_64", "pullSecret": secret, "services": {"web": service}});
            let definition = json!({"name": name, "labels": {}, "annotations": {}, "spec": {"template": "OCI", "app": app}});
            let (grain, operation, definition) =
                (GrainId(id), OperationId(id), from_value(definition).unwrap());
            run(&mut cluster, Command::CreateGrain { grain, operation, definition });
        }
        assert!(needed(&cluster).is_empty());
        run(&mut cluster, Command::AddNode { node: node("pi", "aarch64"), token: None });
        let needed =
            needed(&cluster).into_iter().map(|(service, arch)| format!("{} {arch}", service.image));
        assert_eq!(Vec::from_iter(needed), ["private aarch64"]);
    }
}
