//! Keeps the disk key of this node encrypted with the present recovery key. A node without the CA key sends its disk
//! key to a voter for this, because it must not learn the recovery key.

use super::certificates::CertificateManager;
use super::messages::RecoverySlotRequest;
use crate::logging::chain;
use crate::trust::{DiskKey, TrustError};

impl CertificateManager {
    /// Does nothing on a node without a disk key.
    pub(super) async fn update_recovery_slot(&self) -> Result<(), String> {
        let Some(key) = self.files.disk_key() else { return Ok(()) };
        let failed = |error: TrustError| chain(&error);
        let (_, sealed) = self.duties();
        let request = RecoverySlotRequest { disk_key: key.reveal(), recovery_key: sealed.clone() };
        let renewed = async {
            if self.files.has_recovery_slot(sealed.as_deref()).map_err(failed)? {
                return Ok(());
            }
            let slot = self.request_recovery_slot(&request).await?;
            self.files.keep_recovery_slot(&slot, sealed.as_deref()).map_err(failed)
        };
        renewed.await.and(self.files.encrypt_private_keys().map_err(failed))
    }

    async fn request_recovery_slot(&self, request: &RecoverySlotRequest) -> Result<String, String> {
        if let Some(slot) = self.create_recovery_slot(request).map_err(|error| chain(&error))? {
            return Ok(slot);
        }
        let mut last = "no other node has the CA key".to_owned();
        for node in self.signers() {
            match self.peers.recovery_slot(node, request).await {
                Ok(Some(slot)) => return Ok(slot),
                Ok(None) => (),
                Err(error) => last = chain(&error),
            }
        }
        Err(last)
    }

    /// Encrypts a disk key with the recovery key. Returns `None` if this node does not have the CA key.
    pub(crate) fn create_recovery_slot(
        &self,
        request: &RecoverySlotRequest,
    ) -> Result<Option<String>, TrustError> {
        let invalid = || TrustError::Request("the disk key is invalid".to_owned());
        let key = DiskKey::parse(&request.disk_key).ok_or_else(invalid)?;
        let recovery = self.files.recovery_key(request.recovery_key.as_deref())?;
        recovery.map(|recovery| key.wrap_for_recovery(&recovery)).transpose()
    }
}
