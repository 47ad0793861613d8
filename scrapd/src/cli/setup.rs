//! Makes this machine a node: creates a cluster, joins one, or recovers one that has lost its majority for good
//! (`docs/reference/the-majority-is-gone.md`).
//!
//! **Invariant:** the identity is written as the last step, and each command can be repeated until then. The identity
//! and databases of an earlier node are moved to another folder, not removed.
//!
//! **Never:** guess an identity, or change a folder that contains files of other programs.

mod encryption;
mod join;
mod new_keys;
mod new_node;
mod recover;
mod refusal;
mod rejoin;
pub(super) mod secret_input;

use scrap_decide::state::cluster::Outcome;
use scrap_host::os::clock;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::{ClusterId, Name, NodeId};
use scrap_schema::spec::{NetworkSpec, Range};
use uuid::Uuid;

use anyhow::{Context as _, bail};

use crate::config::Config;
use crate::consensus::{Consensus, RaftSettings};
use crate::startup::identity::{NodeIdentity, UNFINISHED};
use crate::startup::unlock;
use crate::trust::{NodeKey, RecoveryKey};

use new_node::{fresh_data_dir, new_node, remove_setup_mark};

pub use encryption::NewDiskKey;
pub(super) use encryption::{check_storage, encrypt, replace_key};
pub use join::{join, read_invitation};
pub use recover::recover;
pub use refusal::CommandRefusal;
pub(crate) use refusal::{refusal, usage};

/// The lowest user id for the grains of a new cluster. `useradd` needs the ids up to 600,100,000. The package assigns
/// those from 601,000,000 to root, and Incus takes the first ones of them.
const FIRST_ID: u32 = 610_000_000;
/// The name of the network that `scrapd init` creates.
pub(crate) const FIRST_NETWORK: &str = "grains";

/// Creates a new cluster with this machine as its first node, and with a network if there are addresses. The daemon must
/// not run. Returns the recovery key.
///
/// # Errors
/// Returns an error if the data folder is in use or not empty, or if the first entry of the log cannot be written.
pub async fn init(
    config: &Config,
    cluster_name: Name,
    addresses: Option<Range>,
    disk_key: Option<NewDiskKey>,
) -> anyhow::Result<Option<RecoveryKey>> {
    let data_dir = fresh_data_dir(config)?;
    data_dir.write(
        UNFINISHED,
        "`scrapd init` has not finished in this folder. It can be repeated.\n",
    )?;
    let identity = NodeIdentity {
        cluster: cluster_name.clone(),
        cluster_id: ClusterId(Uuid::now_v7().as_u128()),
        // The first node always has this id. `form` compares it with the result.
        node: NodeId(1),
        name: config.name.clone(),
        generation: 0,
    };
    let subject = identity.subject().with_addresses(&config.advertise);
    disk_key.map(|it| it.store(config)).transpose()?;
    let (files, key, now) =
        (unlock::open_files(config).await?, NodeKey::generate()?, clock::wall());
    let certificate = key.signed(&files.create_authority(&cluster_name)?, &subject, now)?;
    let trust = files.create(&key, &certificate, &files.roots()?)?;
    let settings = RaftSettings::of(config, identity.node, identity.cluster_id, trust);
    let consensus = Consensus::open(settings).await?;
    let mut formed = form(&consensus, config, &identity).await;
    if let Some(addresses) = addresses.filter(|_| formed.is_ok()) {
        formed = add_network(&consensus, addresses).await;
    }
    consensus.close().await;
    formed?;
    identity.write(&data_dir)?;
    remove_setup_mark(&data_dir)?;
    tracing::debug!(cluster = %cluster_name, id = %identity.cluster_id, node = %identity.name, "cluster created");
    Ok(files.recovery_key(None)?)
}

/// Writes the first entry of the log.
async fn form(
    consensus: &Consensus,
    config: &Config,
    identity: &NodeIdentity,
) -> anyhow::Result<()> {
    consensus.form(config.advertise.peer.clone()).await?;
    let command = Command::FormCluster {
        cluster: identity.cluster_id,
        name: identity.cluster.clone(),
        timing: config.timing,
        node: new_node(config)?,
        first_id: Some(FIRST_ID),
    };
    let proposal = Proposal::own(clock::wall(), command);
    let committed = consensus.propose(proposal).await.context("cannot create the cluster")?;
    match committed.outcome.context("cannot create the cluster")? {
        Outcome::Node { node } if node == identity.node => Ok(()),
        other => bail!("cannot create the cluster: unexpected result {other:?}"),
    }
}

async fn add_network(consensus: &Consensus, addresses: Range) -> anyhow::Result<()> {
    let network = NetworkSpec { v4: Some(addresses), ..NetworkSpec::default() };
    let command = Command::PutNetwork { name: FIRST_NETWORK.parse()?, if_index: None, network };
    let committed = consensus.propose(Proposal::own(clock::wall(), command)).await;
    let message = "cannot create the network";
    committed.context(message)?.outcome.context(message).map(drop)
}

#[cfg(test)]
mod tests;
