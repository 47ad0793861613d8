//! Opens backup targets. A node with the CA key decrypts their secrets, and sends them to nodes that work on them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use scrap_decide::state::cluster::{Cluster, Task};
use scrap_host::backup::{Target, TargetAccess, TargetError, TargetErrorKind, TargetSecrets};
use scrap_host::storage::any::AnyDatasets;
use scrap_schema::backup::BackupError;
use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::spec::TargetSpec;
use tokio::sync::OwnedMutexGuard;

use super::hints::explain;
use crate::consensus::Consensus;
use crate::local::LocalNode;
use crate::logging::chain;
use crate::peer::certificates::CertificateManager;
use crate::peer::messages::{SealedSecrets, TargetKeys};
use crate::trust::{RecoveryKey, SecretCipher};

/// Converts an error of this node.
pub(super) fn local_error(error: impl std::error::Error) -> BackupError {
    BackupError::new(chain(&error))
}

/// Returns the recovery key, or `None` if this node does not have the CA key.
///
/// # Errors
/// Returns an error if the key cannot be read or decrypted.
pub fn recovery_key(certificates: &CertificateManager) -> Result<Option<RecoveryKey>, BackupError> {
    let sealed =
        certificates.consensus.read(|cluster| cluster.identity.as_ref()?.recovery_key.clone());
    certificates.files.recovery_key(sealed.as_deref()).map_err(local_error)
}

/// Decrypts the secrets that a target needs.
pub(super) fn target_secrets(
    cluster: &Cluster,
    cipher: &SecretCipher,
    spec: &TargetSpec,
    key: &RecoveryKey,
) -> Result<TargetSecrets, BackupError> {
    let open = |name: &Name| {
        let value = cluster.secrets.get(name).and_then(|secret| cipher.open(name, &secret.sealed));
        let missing =
            BackupError::new(format!("secret `{name}` is missing, or cannot be decrypted"));
        value.ok_or_else(|| missing.with_hint(format!("scrapctl secret set {name}")))
    };
    let credentials = spec.restic.as_ref().and_then(|restic| restic.credentials.as_ref());
    let earlier = spec.password.as_ref().map(open).transpose()?;
    let earlier = earlier.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
    Ok(TargetSecrets {
        password: earlier.unwrap_or_else(|| key.password().to_owned()),
        ssh_key: spec.ssh.as_ref().and_then(|ssh| ssh.key.as_ref()).map(open).transpose()?,
        credential: credentials.map(|credentials| open(&credentials.secret)).transpose()?,
    })
}

/// Encrypts all secrets of the cluster with the recovery key. Leaves out those whose key is lost.
fn seal_secrets(
    cluster: &Cluster,
    cipher: &SecretCipher,
    key: &RecoveryKey,
) -> Result<SealedSecrets, BackupError> {
    let sealer = key.cipher().map_err(local_error)?;
    let mut values = BTreeMap::new();
    for (name, secret) in &cluster.secrets {
        if let Some(value) = cipher.open(name, &secret.sealed) {
            values.insert(name.clone(), sealer.seal(name, &value).map_err(local_error)?);
        }
    }
    Ok(SealedSecrets { key: sealer.id, values })
}

/// Returns the keys for work on a target, or `None` if this node does not have the CA key.
///
/// # Errors
/// Returns an error if the target or one of its secrets does not exist.
pub fn decrypt_keys(
    certificates: &CertificateManager,
    name: &Name,
) -> Result<Option<TargetKeys>, BackupError> {
    let Some((key, cipher)) =
        recovery_key(certificates)?.zip(certificates.files.sealer().map_err(local_error)?)
    else {
        return Ok(None);
    };
    certificates.consensus.read(|cluster| {
        let target = cluster.targets.get(name).ok_or_else(|| no_target(name))?;
        let maintains = target.job.as_ref().is_some_and(|job| job.task == Task::Maintain);
        Ok(Some(TargetKeys {
            secrets: target_secrets(cluster, &cipher, &target.spec, &key)?,
            of_grains: maintains.then(|| seal_secrets(cluster, &cipher, &key)).transpose()?,
        }))
    })
}

fn no_target(name: &Name) -> BackupError {
    BackupError::new(format!("there is no target `{name}`"))
}

async fn keys(certificates: &CertificateManager, name: &Name) -> Result<TargetKeys, BackupError> {
    if let Some(keys) = decrypt_keys(certificates, name)? {
        return Ok(keys);
    }
    let mut last = "no other node has it".to_owned();
    for node in certificates.signers() {
        match certificates.peers.target_keys(node, name).await {
            Ok(keys) => return Ok(keys),
            Err(error) => last = chain(&error),
        }
    }
    Err(BackupError::new(format!("cannot get the password from a node with the CA key: {last}")))
}

/// Waits until no other task of this node uses a ZFS target. All removable disks count as one target.
pub(super) async fn take_turn(local: &LocalNode, spec: &TargetSpec) -> OwnedMutexGuard<()> {
    local.agent.turn(&spec.location()).lock_owned().await
}

/// An open target. Its user must end with [`Self::close`].
pub(super) struct OpenTarget {
    pub(super) target: Target,
    pub(super) name: Name,
    pub(super) spec: TargetSpec,
    /// The removable disk that is plugged in.
    pub(super) disk: Option<Name>,
    /// During the maintenance: the secrets of the cluster, encrypted with the recovery key.
    pub(super) secrets_of_grains: Option<SealedSecrets>,
    /// Closing a ZFS target ends the work of all its users, so it has one at a time.
    turn: Option<OwnedMutexGuard<()>>,
    /// The first error that has shown damaged data.
    damage: OnceLock<BackupError>,
    /// Where the damage is reported, and by which node. `None`: the target does not belong to this cluster.
    reporter: Option<(Consensus, NodeId)>,
}

impl OpenTarget {
    /// Opens a target of the cluster. With `may_create`, creates it unless it has existed before.
    pub(super) async fn open(
        local: &LocalNode,
        name: &Name,
        may_create: bool,
    ) -> Result<Self, BackupError> {
        Self::open_in(local, &local.host.datasets, name, may_create).await
    }

    /// Works like [`Self::open`]. A ZFS target exchanges its streams with `datasets`.
    pub(super) async fn open_in(
        local: &LocalNode,
        datasets: &AnyDatasets,
        name: &Name,
        may_create: bool,
    ) -> Result<Self, BackupError> {
        let state = local.consensus.read(|cluster| cluster.targets.get(name).cloned());
        let state = state.ok_or_else(|| no_target(name))?;
        let TargetKeys { secrets, of_grains } = keys(&local.certificates, name).await?;
        // Each removable disk is new once, and a ZFS dataset cannot be created while its pool is missing.
        let is_new = !state.initialized || state.spec.restic.is_none();
        let create = may_create && is_new && !state.spec.read_only;
        let access =
            TargetAccess { spec: &state.spec, secrets: &secrets, disk: state.disk_name(), create };
        let (open, reporter) =
            (Self::open_with(local, datasets, name, access).await?, local.consensus.clone());
        Ok(Self { secrets_of_grains: of_grains, reporter: Some((reporter, local.me)), ..open })
    }

    /// Opens a target that the replicated state need not contain.
    pub(super) async fn open_with(
        local: &LocalNode,
        datasets: &AnyDatasets,
        name: &Name,
        access: TargetAccess<'_>,
    ) -> Result<Self, BackupError> {
        let (spec, disk) = (access.spec.clone(), access.disk.cloned());
        let turn = match spec.restic {
            Some(_) => None,
            None => Some(take_turn(local, &spec).await),
        };
        let opened = Target::open(datasets, &local.host.backups, access).await;
        let target = opened.map_err(|error| explain(name, &spec, error))?;
        let (name, damage) = (name.clone(), OnceLock::new());
        Ok(Self { target, name, spec, disk, secrets_of_grains: None, turn, damage, reporter: None })
    }

    /// Returns whether another task of this node waits until this one closes the target.
    pub(super) fn is_wanted(&self) -> bool {
        // The guard and the list of all turns have one reference each.
        self.turn.as_ref().is_some_and(|turn| Arc::strong_count(OwnedMutexGuard::mutex(turn)) > 2)
    }

    /// Returns the first error of this target that has shown damaged data.
    pub(super) fn damage(&self) -> Option<&BackupError> {
        self.damage.get()
    }

    /// Adds advice for the operator to an error of this target.
    pub(super) fn explain(&self, error: TargetError) -> BackupError {
        let is_damage = error.kind == TargetErrorKind::Damaged;
        let error = explain(&self.name, &self.spec, error);
        if is_damage {
            self.damage.get_or_init(|| error.clone());
        }
        error
    }

    /// Closes the target, and reports damage. Returns the result of the work on it, unless only the closing has failed.
    pub(super) async fn close<T>(self, result: Result<T, BackupError>) -> Result<T, BackupError> {
        let closed =
            self.target.close().await.map_err(|error| explain(&self.name, &self.spec, error));
        if let Some(((consensus, node), error)) = self.reporter.zip(self.damage.into_inner()) {
            let (target, disk) = (self.name, self.disk);
            let report: Command = BackupCommand::ReportDamage { target, node, disk, error }.into();
            // If this fails, a later verification finds the damage.
            drop(consensus.propose_own(report).await);
        }
        result.and_then(|value| closed.map(|()| value))
    }
}
