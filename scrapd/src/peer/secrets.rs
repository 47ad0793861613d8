//! Delivers secrets to grains (`docs/decisions/0038-audit-secrets-limits.md`). A node with the CA key decrypts them and
//! sends them to the owner of the grain. The owner writes them to files in memory.
//!
//! **Invariant:** this module sends a secret only to the owner of a grain that uses it. `backup::access` sends the
//! secrets of a backup target to the nodes that work on it.
//!
//! **Never:** start a grain without its secrets.

use std::path::PathBuf;

use scrap_decide::state::cluster::Cluster;
use scrap_host::runtime::secrets::SecretsDir;
use scrap_schema::id::{GrainId, Name};

use super::certificates::CertificateManager;
use crate::logging::chain;
use crate::peer::messages::DecryptedSecrets;
use crate::trust::TrustError;

/// Returns the encrypted secrets of a grain from the replicated state. They include that of the other version in an
/// update, which shows the services that change, and where they had their data.
fn encrypted_secrets(cluster: &Cluster, grain: GrainId) -> Result<Vec<(Name, String)>, String> {
    let Some(grain) = cluster.grains.get(&grain) else { return Ok(Vec::new()) };
    let next = grain.next_version().and_then(|it| it.secret.as_ref());
    let next = next.filter(|it| grain.app.pending.is_some() || cluster.secrets.contains_key(*it));
    let sealed = |name: Name| match cluster.secrets.get(&name) {
        Some(secret) => Ok((name, secret.sealed.clone())),
        None => Err(format!("there is no secret `{name}`")),
    };
    grain.program().secrets.iter().chain(next).cloned().map(sealed).collect()
}

/// Decrypts the secrets of a grain. Returns `None` if this node does not have the CA key.
///
/// # Errors
/// Returns an error if a secret is missing, or if its key is lost.
pub fn open(
    certificates: &CertificateManager,
    grain: GrainId,
) -> Result<Option<DecryptedSecrets>, String> {
    let unreadable =
        |error: TrustError| format!("the keys of this node cannot be read: {}", chain(&error));
    let Some(sealer) = certificates.files.sealer().map_err(unreadable)? else { return Ok(None) };
    let sealed = certificates.consensus.read(|cluster| encrypted_secrets(cluster, grain))?;
    let open = |(name, sealed): (Name, String)| match sealer.open(&name, &sealed) {
        Some(secret) => Ok((name, secret)),
        None => Err(format!(
            "cannot decrypt secret `{name}`: the cluster has lost the key that encrypted it. Set it again: `scrapctl secret set {name}`"
        )),
    };
    sealed.into_iter().map(open).collect::<Result<_, _>>().map(Some)
}

/// Writes the secrets of a grain to memory, and returns their folder. `owner` is the user id on this machine that is
/// root inside the grain.
///
/// # Errors
/// Returns an error if the grain cannot get all its secrets. It must not start without them.
pub async fn deliver(
    certificates: &CertificateManager,
    place: &SecretsDir,
    grain: GrainId,
    owner: Option<u32>,
) -> Result<PathBuf, String> {
    let written = place.write_grain(grain, owner, &fetch(certificates, grain).await?);
    written.map_err(|error| format!("cannot store the secrets in memory: {}", chain(&error)))
}

/// Returns the secrets of a grain that this node owns. A node without the CA key gets them from another one.
///
/// # Errors
/// Returns an error if a secret cannot be decrypted, or if no node with the key responds.
pub async fn fetch(
    certificates: &CertificateManager,
    grain: GrainId,
) -> Result<DecryptedSecrets, String> {
    if let Some(secrets) = open(certificates, grain)? {
        return Ok(secrets);
    }
    let mut last = "no other node has it".to_owned();
    for node in certificates.signers() {
        match certificates.peers.secrets(node, grain).await {
            Ok(secrets) => return Ok(secrets),
            Err(error) => last = chain(&error),
        }
    }
    Err(format!("cannot get the secrets of the grain from a node with the CA key: {last}"))
}
