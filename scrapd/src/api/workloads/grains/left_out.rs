//! Determines for the plan of a migration what snapshots of the grain do not contain.

use std::time::Duration;

use scrap_decide::state::cluster::Grain;
use scrap_host::storage::datasets::Datasets as _;

use crate::api::request::state::Api;
use crate::logging::chain;

/// How long a request waits for the node of the grain, which has to list all files.
const LIMIT: Duration = Duration::from_secs(3);

impl Api {
    /// Describes what snapshots of a grain do not contain. `None`: its node does not answer.
    pub(crate) async fn left_out(&self, grain: &Grain) -> Option<Vec<String>> {
        let owner = grain.owner?;
        let (daemon, id) = (&self.daemon, grain.id);
        let listed = async {
            match owner == daemon.me {
                true => daemon.host.datasets.left_out(id).await.map_err(|error| chain(&error)),
                false => daemon.peers.left_out(owner, id).await.map_err(|error| chain(&error)),
            }
        };
        let listed = tokio::time::timeout(LIMIT, listed).await;
        let listed = listed.unwrap_or_else(|_| Err("it does not answer".to_owned()));
        listed
            .inspect_err(|error| tracing::debug!(%owner, error, "cannot list the files of a grain"))
            .ok()
    }
}
