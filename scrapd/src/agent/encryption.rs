//! Reports what unlocks an encrypted node and which of its data is not encrypted. Tests the sources of its key, and
//! copies the recovery slot to the pool.

use std::sync::Arc;
use std::time::Duration;

use scrap_host::os::clock;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::zfs::RootState;
use scrap_schema::node::{PlainData, PlainKind};
use tokio_util::sync::CancellationToken;

use crate::local::LocalNode;
use crate::logging::{BoxError, chain};
use crate::trust::KeySlots;

const PAUSE: Duration = Duration::from_secs(60);
/// The pause until the node has its recovery slot.
const SHORT_PAUSE: Duration = Duration::from_secs(2);
/// The pause after a successful test of the TPM and the Tang servers.
const TEST_PAUSE: Duration = Duration::from_secs(3600);
/// The name of the recovery slot among the sources.
const RECOVERY_KEY: &str = "recovery key";

/// Runs until `shutdown` is cancelled. Returns at once on a node without a disk key.
pub(super) async fn watch(local: Arc<LocalNode>, shutdown: CancellationToken) {
    if local.certificates.files.disk_key().is_some() {
        let both = async { tokio::join!(report(&local), test_sources(&local)) };
        shutdown.run_until_cancelled(both).await;
    }
}

async fn report(local: &LocalNode) {
    loop {
        let result = inspect(local).await;
        let lacks_slot = result.as_ref().is_ok_and(|it| !it.0.iter().any(|it| it == RECOVERY_KEY));
        match result {
            Ok(found) => local.agent.with(|state| {
                let encryption = state.encryption.get_or_insert_default();
                (encryption.sources, encryption.plain) = found;
            }),
            Err(error) => {
                tracing::warn!(error = chain(&*error), "cannot check the encryption of this node")
            }
        }
        clock::sleep_aligned(if lacks_slot { SHORT_PAUSE } else { PAUSE }).await;
    }
}

/// The key stays in memory, so only the next power cut would show that a source has lost its keys.
async fn test_sources(local: &LocalNode) {
    loop {
        let slots = KeySlots::find(local.certificates.files.folder()).unwrap_or_default();
        let failures = slots.unwrap_or_default().failures().await;
        let failure = (!failures.is_empty()).then(|| failures.join("; "));
        let pause = if failure.is_some() { PAUSE } else { TEST_PAUSE };
        local.agent.with(|state| state.encryption.get_or_insert_default().unlock_failure = failure);
        clock::sleep_aligned(pause).await;
    }
}

/// Returns the sources of the disk key, and the data that it does not protect.
async fn inspect(local: &LocalNode) -> Result<(Vec<String>, Vec<PlainData>), BoxError> {
    let files = &local.certificates.files;
    let (slots, slot) = (KeySlots::find(files.folder())?, files.recovery_slot()?);
    let sources = slots.iter().flat_map(KeySlots::sources).map(ToString::to_string);
    let sources = sources.chain(slot.as_ref().map(|_| RECOVERY_KEY.to_owned())).collect();
    let plain = match &local.host.datasets {
        AnyDatasets::Zfs(zfs) => {
            let others = zfs.roots().filter_map(|(name, _)| zfs.named(Some(name)).ok());
            let mut plain = Vec::new();
            for root in [zfs.main().root()].into_iter().chain(others.map(|it| it.root())) {
                if let RootState::Encrypted { recovery } = root.state().await?
                    && let Some(slot) = slot.as_ref().filter(|slot| **slot != recovery)
                {
                    root.set_recovery(slot).await?;
                }
                plain.extend(root.plain_datasets().await?);
            }
            plain
        }
        AnyDatasets::Dir(_) => {
            let name = files.folder().join("pool").display().to_string();
            vec![PlainData { kind: PlainKind::Directories, name }]
        }
        _ => Vec::new(),
    };
    Ok((sources, plain))
}
