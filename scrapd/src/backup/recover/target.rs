//! Recovers a cluster from a backup target.

use std::sync::Arc;

use scrap_decide::node::ActionLock;
use scrap_decide::state::cluster::TargetState;
use scrap_decide::state::rules::origin;
use scrap_host::backup::{Progress, Stored, Subject, TargetAccess, find_disks};
use scrap_host::os::clock;
use scrap_host::storage::datasets::Datasets as _;
use scrap_schema::api::{RecoverBody, RecoveryView};
use scrap_schema::backup::{BackupError, Origin, Relation};
use scrap_schema::command::{BackupCommand, Command};
use scrap_schema::id::{Name, TemplateId};
use scrap_schema::unit::Bytes;

use super::source::{self, Source};
use super::{Recovery, new_id};
use crate::backup::access::{OpenTarget, local_error, recovery_key, target_secrets};
use crate::backup::configuration::{Configuration, SavedTemplate};
use crate::grains::templates::{self, Import, ImportError};
use crate::local::LocalNode;
use crate::trust::{RecoveryKey, SecretCipher};

/// The target and the keys of a recovery.
struct Access<'a> {
    open: &'a OpenTarget,
    key: &'a RecoveryKey,
    /// The cipher for the secrets of this cluster.
    cipher: &'a SecretCipher,
    /// Everything on the target.
    stored: Vec<Stored>,
}

/// Creates the secrets, networks, targets, policies and templates of the cluster that has written a target, and begins
/// to restore its grains.
///
/// # Errors
/// Returns an error if this node does not vote, if the target cannot be read, or if the key is wrong.
pub async fn from_target(
    local: &Arc<LocalNode>,
    by: &str,
    body: RecoverBody,
) -> Result<RecoveryView, BackupError> {
    let key: RecoveryKey = body.key.parse().map_err(|error| {
        local_error(error)
            .with_hint("`scrapd init` has printed it on the first node of the lost cluster")
    })?;
    let cipher = local.certificates.files.sealer().map_err(local_error)?.ok_or_else(|| {
        BackupError::new("this node does not vote")
            .with_hint("use a node that `scrapctl cluster` lists as a voter")
    })?;
    let secrets =
        local.consensus.read(|cluster| target_secrets(cluster, &cipher, &body.target, &key))?;
    let disk = match &body.target.removable {
        Some(removable) => {
            find_disks(&local.host.datasets, removable).await.map_err(local_error)?.first().copied()
        }
        None => None,
    };
    let access = TargetAccess {
        spec: &body.target,
        secrets: &secrets,
        disk: disk.map(|it| &it.name),
        create: false,
    };
    // The hints for targets of the cluster do not apply.
    let without_hint = |error: BackupError| {
        let hint = "check the location and the recovery key; a manifest with `kind: BackupTarget` can add a login";
        BackupError::new(error.what).with_hint(hint)
    };
    let open = OpenTarget::open_with(local, &local.host.datasets, &local.name, access)
        .await
        .map_err(without_hint)?;
    let prepared = async {
        let stored = open.target.list().await.map_err(|error| without_hint(open.explain(error)))?;
        let mut source = source::choose(local, &open, &stored, &body).await?;
        let access = Access { open: &open, key: &key, cipher: &cipher, stored };
        let what =
            format!("the configuration of cluster {} of {}", source.saved.cluster, source.time);
        let mut recovery = Recovery::new(local, by, body.dry_run, what);
        recovery.view.warnings = std::mem::take(&mut source.warnings);
        recovery.check_key(&access, &source.saved)?;
        let origin = recovery.begin(&source, body.rehearse).await?;
        recovery.recover_secrets(&access, &source.saved).await?;
        for template in &source.saved.templates {
            recovery.recover_template(local, &access, template).await?;
        }
        Ok((recovery, source, origin))
    };
    let (prepared, disk) = (prepared.await, open.disk.clone());
    // The restores of the grains open the target themselves.
    let (mut recovery, source, origin) = open.close(prepared).await?;
    recovery.recover_targets(&source, &body, disk).await?;
    recovery.recover_objects(&source.saved).await?;
    recovery.recover_grains(&source, &body).await?;
    recovery.set_origin(Origin { is_complete: true, ..origin }).await?;
    let others = source.saved.targets.keys().filter(|name| **name != source.saved.target);
    recovery.view.missing.extend(others.map(|name| {
        format!("newer backups that target {name} may have: a new cluster uses only the first target from which it is recovered")
    }));
    Ok(recovery.finish())
}

impl Recovery<'_> {
    fn has_key(&self, key: &RecoveryKey) -> bool {
        recovery_key(&self.local.certificates).ok().flatten().as_ref() == Some(key)
    }

    fn target_in_use(&self) -> Option<Name> {
        let is_used = |it: &TargetState| it.initialized && !it.spec.read_only;
        self.read(|it| it.targets.iter().find(|(_, it)| is_used(it)).map(|(name, _)| name.clone()))
    }

    /// Verifies the recovery key, and that it can become that of this cluster.
    fn check_key(&self, access: &Access<'_>, saved: &Configuration) -> Result<(), BackupError> {
        if access.key.cipher().map_err(local_error)?.id != saved.secrets.key {
            return Err(BackupError::new("the second half of the recovery key is wrong")
                .with_hint("check the characters after the dot"));
        }
        match self.target_in_use().filter(|_| !self.has_key(access.key)) {
            Some(target) => Err(BackupError::new(format!("target {target} of this cluster is encrypted with another recovery key"))
                .with_hint(format!("recover into a new cluster, or write down `scrapctl backup key` and remove the target: scrapctl target rm {target}"))),
            None => Ok(()),
        }
    }

    /// Records what this cluster is to the earlier one.
    async fn begin(&mut self, source: &Source, rehearse: bool) -> Result<Origin, BackupError> {
        let before = self.read(origin);
        if !rehearse && before.is_some_and(|it| it.relation == Relation::Rehearsal) {
            return Err(BackupError::new(
                "this cluster is a rehearsal, whose grains have no networks",
            )
            .with_hint("add `--rehearse`, or create a new cluster for the real recovery"));
        }
        if let Some(target) = self.target_in_use().filter(|_| rehearse) {
            return Err(BackupError::new(format!(
                "this cluster writes its backups to target {target}"
            ))
            .with_hint("create a new cluster for the rehearsal"));
        }
        let running = match source.saved.contact.as_ref().filter(|_| !rehearse) {
            Some(contact) => source::running_nodes(contact).await,
            None => Vec::new(),
        };
        let relation = match (rehearse, running.is_empty()) {
            (true, _) => Relation::Rehearsal,
            (false, true) => Relation::Replacement,
            (false, false) => Relation::Duplicate,
        };
        self.view.warnings.extend(match relation {
            Relation::Rehearsal => Some("this is a rehearsal: the targets are read-only, containers have no network, and programs without isolation stay stopped".to_owned()),
            Relation::Duplicate => Some(format!(
                "the earlier cluster still runs on {}, so its grains may run twice, and the backups of this cluster count as a trial. To try a recovery safely, use `--rehearse`. To replace that cluster, switch off its nodes and repeat the command",
                running.join(", ")
            )),
            Relation::Replacement => None,
        });
        let is_repeated = |it: &Origin| (it.cluster, it.relation) == (source.cluster, relation);
        let at = before.filter(is_repeated).map_or_else(clock::wall, |it| it.at);
        let origin = Origin { cluster: source.cluster, at, relation, is_complete: false };
        self.set_origin(origin).await.map(|()| origin)
    }

    async fn set_origin(&mut self, origin: Origin) -> Result<(), BackupError> {
        self.commit(BackupCommand::SetOrigin { origin }.into()).await?.map_err(local_error)
    }

    /// Makes the recovery key that of this cluster, and creates the secrets.
    async fn recover_secrets(
        &mut self,
        access: &Access<'_>,
        saved: &Configuration,
    ) -> Result<(), BackupError> {
        let opener = access.key.cipher().map_err(local_error)?;
        if !self.has_key(access.key) {
            let sealed = access.key.seal(access.cipher).map_err(local_error)?;
            self.create("recovery key".to_owned(), BackupCommand::SetRecoveryKey { sealed }.into())
                .await?;
        }
        for (name, sealed) in &saved.secrets.values {
            if self.read(|cluster| cluster.secrets.contains_key(name)) {
                continue;
            }
            let Some(value) = opener.open(name, sealed) else {
                self.view.missing.push(format!("secret {name}: it is damaged"));
                continue;
            };
            let (sealed, key) =
                (access.cipher.seal(name, &value).map_err(local_error)?, access.cipher.id.clone());
            let command = Command::PutSecret { name: name.clone(), sealed, key };
            self.create(format!("secret {name}"), command).await?;
        }
        Ok(())
    }

    async fn recover_template(
        &mut self,
        local: &Arc<LocalNode>,
        access: &Access<'_>,
        SavedTemplate { id, name, arch, description }: &SavedTemplate,
    ) -> Result<(), BackupError> {
        if self.read(|cluster| cluster.template_named(name).is_some()) {
            return Ok(());
        }
        let (object, template) = (format!("template {name}"), TemplateId(new_id()));
        let Some(stored) =
            access.stored.iter().find(|stored| stored.subject == Subject::Template(*id))
        else {
            self.view.missing.push(format!(
                "{object}: the target lacks it; use `scrapctl template import {name} FILE`"
            ));
            return Ok(());
        };
        let (name, arch, description) = (name.clone(), arch.clone(), description.clone());
        if self.preview.is_some() {
            let (guid, size, os, node) =
                (stored.id, Bytes(0), std::env::consts::OS.to_owned(), local.me);
            let command =
                Command::AddTemplate { template, name, guid, size, arch, os, description, node };
            return self.create(object, command).await;
        }
        let _lock = local.agent.reserve(ActionLock::Template(template));
        let fill = async {
            let folder = local.host.datasets.begin_template(template).await.map_err(local_error)?;
            let (target, progress) = (&access.open.target, Progress::default());
            target.restore(&stored.location, &folder, None, &progress).await.map_err(local_error)
        };
        let failed = |error: BackupError| ImportError::Failed(error.into());
        let import = Import { name, description, arch: Some(arch), by: self.by.to_owned() };
        match templates::seal_and_add(local, template, import, fill.await.map_err(failed)).await {
            Ok(()) => self.view.objects.push(object),
            Err(error) => self.view.missing.push(format!("{object}: {}", local_error(error))),
        }
        Ok(())
    }
}
