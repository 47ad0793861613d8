//! Delivers the key of a tunnel to the owner of its grain. Only a node with the CA key can derive it.

use futures_util::future::select_ok;
use scrap_decide::state::rules::series_id;
use scrap_schema::id::GrainId;

use super::certificates::CertificateManager;
use super::messages::TunnelKeys;
use crate::logging::{BoxError, chain};
use crate::trust::{TrustError, TunnelKey};

/// Returns the keys for the tunnel of a grain. `None`: it has none, or this node does not have the CA key.
///
/// # Errors
/// Returns an error if the recovery key cannot be read.
pub fn derive(
    certificates: &CertificateManager,
    grain: GrainId,
) -> Result<Option<TunnelKeys>, TrustError> {
    let found = certificates.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain)?;
        Some((grain.program().tunnel.as_ref()?.endpoint.clone(), series_id(grain)))
    });
    let root = certificates.files.recovery_key(certificates.duties().1.as_deref())?;
    Ok(found.zip(root).map(|((endpoint, series), root)| TunnelKeys {
        private: TunnelKey::of_grain(&root, &endpoint, series).reveal(),
        vps: TunnelKey::of_vps(&root, &endpoint).public(),
    }))
}

/// Returns the keys for a grain that this node owns.
///
/// # Errors
/// Returns an error if no node with the CA key responds.
pub async fn fetch(
    certificates: &CertificateManager,
    grain: GrainId,
) -> Result<TunnelKeys, BoxError> {
    let signers = certificates.signers();
    match derive(certificates, grain)? {
        Some(keys) => Ok(keys),
        None if signers.is_empty() => Err("no node has the CA key".into()),
        None => {
            // All at once, because one of them has just failed if this is a failover.
            let requests = signers
                .into_iter()
                .map(|node| Box::pin(certificates.peers.tunnel_keys(node, grain)));
            let first = select_ok(requests).await;
            Ok(first.map_err(|error| format!("no voter sends its key: {}", chain(&error)))?.0)
        }
    }
}
