//! Recovers a cluster from a backup target.

use std::sync::Arc;

use scrap_decide::backup::grain_of_series;
use scrap_decide::plan_node::ActionLock;
use scrap_host::backup::{Progress, Stored, Subject, TargetAccess, find_disks};
use scrap_host::datasets::Datasets as _;
use scrap_schema::api::{RecoverBody, RecoveryView};
use scrap_schema::backup::BackupError;
use scrap_schema::command::{BackupCommand, Command, SeriesRecord};
use scrap_schema::id::{GrainId, Name, TemplateId};
use scrap_schema::spec::TargetSpec;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::{Bytes, Span};

use super::{Recovery, new_id};
use crate::backup::access::{OpenTarget, local_error, recovery_key, target_secrets};
use crate::backup::configuration::{self, Configuration, SavedTemplate};
use crate::backup::maintain::backups_of_grains;
use crate::local_node::LocalNode;
use crate::templates::{self, Import, ImportError};
use crate::trust::{RecoveryKey, SecretCipher};

/// The configuration is saved after the backups of the grains, at most this much later.
const CONFIGURATION_DELAY: Span = Span::from_secs(12 * 3600);

/// The target and the keys of a recovery.
struct Origin<'a> {
    open: &'a OpenTarget,
    key: &'a RecoveryKey,
    /// The cipher for the secrets of this cluster.
    cipher: &'a SecretCipher,
    /// Everything on the target, oldest first.
    stored: Vec<Stored>,
    /// The time until which backups are used.
    at: Option<Timestamp>,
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
    let cipher = local.keeper.files.sealer().map_err(local_error)?.ok_or_else(|| {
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
    let open = OpenTarget::open_with(local, &local.name, access).await.map_err(without_hint)?;
    let prepared = async {
        let stored = open.target.list().await.map_err(|error| without_hint(open.explain(error)))?;
        let origin = Origin { open: &open, key: &key, cipher: &cipher, stored, at: body.at };
        let newest = choose_configuration(local, &origin)?;
        let saved = configuration::load(local, &open, newest).await?;
        let source = format!("the configuration of cluster {} of {}", saved.cluster, newest.time);
        let mut recovery = Recovery::new(local, by, body.dry_run, source);
        recovery.recover_secrets(&origin, &saved).await?;
        for template in &saved.templates {
            recovery.recover_template(local, &origin, template).await?;
        }
        let series = catalog(&origin, &saved);
        Ok((recovery, saved, series))
    };
    let (prepared, disk) = (prepared.await, open.disk.clone());
    // The restores of the grains open the target themselves.
    let (mut recovery, saved, series) = open.close(prepared).await?;
    recovery.recover_targets(&saved, body.target, &series, disk).await?;
    recovery.recover_objects(&saved).await?;
    recovery.recover_grains(&saved, &series, body.at).await?;
    let others = saved.targets.keys().filter(|name| **name != saved.target);
    recovery.view.missing.extend(others.map(|name| {
        format!("newer backups that target {name} may have: a new cluster uses only the first target from which it is recovered")
    }));
    Ok(recovery.view)
}

/// Returns the newest configuration of another cluster. With a time, it is the first one that describes the last backups
/// until then.
fn choose_configuration<'a>(
    local: &LocalNode,
    origin: &'a Origin<'_>,
) -> Result<&'a Stored, BackupError> {
    let others = origin.stored.iter().filter(|it| it.cluster != local.keeper.cluster);
    let mut all = others.filter(|it| it.subject == Subject::Configuration);
    let chosen = match origin.at {
        None => all.next_back(),
        Some(at) => {
            let backups = origin.stored.iter().filter(|it| matches!(it.subject, Subject::Grain(_)));
            let last = backups.map(|it| it.time).rfind(|time| *time <= at).unwrap_or(at);
            let next =
                all.clone().find(|it| it.time >= last && it.time <= last + CONFIGURATION_DELAY);
            next.or_else(|| all.rfind(|it| it.time <= at))
        }
    };
    chosen.ok_or_else(|| {
        let until = origin.at.map(|at| format!(" until {at}")).unwrap_or_default();
        BackupError::new(format!("the target contains no configuration of another cluster{until}"))
            .with_hint("for the backups of this cluster, use `scrapctl backup restore GRAIN`")
    })
}

/// Returns the catalog of the target: the saved one, corrected by what the target has now.
fn catalog(origin: &Origin<'_>, saved: &Configuration) -> Vec<SeriesRecord> {
    let known =
        saved.targets.get(&saved.target).map(|target| target.series.as_slice()).unwrap_or_default();
    let removed =
        known.iter().filter(|series| saved.grains.iter().all(|grain| grain.id != series.id));
    let disk = origin.open.disk.as_ref();
    let with_backups = |record: &SeriesRecord| {
        let before =
            known.iter().filter(|series| series.id == record.id).flat_map(|series| &series.backups);
        let here =
            backups_of_grains(&origin.stored, disk).filter(|(series, ..)| *series == record.id);
        let mut backups: Vec<_> = before
            .clone()
            .filter(|it| it.disk.is_some() && it.disk.as_ref() != disk)
            .cloned()
            .collect();
        backups.extend(here.map(|(_, found, _)| {
            before.clone().find(|it| it.id == found.id).cloned().unwrap_or(found)
        }));
        backups.sort_by_key(|backup| backup.time);
        (!backups.is_empty()).then(|| SeriesRecord { backups, ..record.clone() })
    };
    saved.grains.iter().chain(removed).filter_map(with_backups).collect()
}

impl Recovery<'_> {
    /// Verifies the recovery key, makes it that of this cluster, and creates the secrets.
    async fn recover_secrets(
        &mut self,
        origin: &Origin<'_>,
        saved: &Configuration,
    ) -> Result<(), BackupError> {
        let opener = origin.key.cipher().map_err(local_error)?;
        if opener.id != saved.secrets.key {
            return Err(BackupError::new("the second half of the recovery key is wrong")
                .with_hint("check the characters after the dot"));
        }
        if recovery_key(&self.local.keeper).ok().flatten().as_ref() != Some(origin.key) {
            let in_use = self.read(|it| {
                it.targets.iter().find(|(_, it)| it.initialized).map(|(name, _)| name.clone())
            });
            if let Some(target) = in_use {
                return Err(BackupError::new(format!("target {target} of this cluster is encrypted with another recovery key"))
                    .with_hint(format!("recover into a new cluster, or write down `scrapctl backup key` and remove the target: scrapctl target rm {target}")));
            }
            let sealed = origin.key.seal(origin.cipher).map_err(local_error)?;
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
                (origin.cipher.seal(name, &value).map_err(local_error)?, origin.cipher.id.clone());
            self.create(
                format!("secret {name}"),
                Command::PutSecret { name: name.clone(), sealed, key },
            )
            .await?;
        }
        Ok(())
    }

    async fn recover_template(
        &mut self,
        local: &Arc<LocalNode>,
        origin: &Origin<'_>,
        SavedTemplate { id, name, arch, description }: &SavedTemplate,
    ) -> Result<(), BackupError> {
        if self.read(|cluster| cluster.template_named(name).is_some()) {
            return Ok(());
        }
        let (object, template) = (format!("template {name}"), TemplateId(new_id()));
        let Some(stored) =
            origin.stored.iter().find(|stored| stored.subject == Subject::Template(*id))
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
            return self
                .create(
                    object,
                    Command::AddTemplate {
                        template,
                        name,
                        guid,
                        size,
                        arch,
                        os,
                        description,
                        node,
                    },
                )
                .await;
        }
        let _lock = local.agent.reserve(ActionLock::Template(template));
        let fill = async {
            let folder = local.host.datasets.begin_template(template).await.map_err(local_error)?;
            origin
                .open
                .target
                .restore(&stored.location, &folder, None, &Progress::default())
                .await
                .map_err(local_error)
        };
        let failed = |error: BackupError| ImportError::Failed { source: error.into() };
        let import = Import { name, description, arch: Some(arch), by: self.by.to_owned() };
        match templates::seal_and_add(local, template, import, fill.await.map_err(failed)).await {
            Ok(()) => self.view.objects.push(object),
            Err(error) => self.view.missing.push(format!("{object}: {}", local_error(error))),
        }
        Ok(())
    }

    /// Creates the targets. The one that is being read gets the location with which it was found.
    async fn recover_targets(
        &mut self,
        saved: &Configuration,
        given: TargetSpec,
        series: &[SeriesRecord],
        disk: Option<Name>,
    ) -> Result<(), BackupError> {
        for (name, target) in &saved.targets {
            if self.read(|cluster| cluster.targets.contains_key(name)) {
                continue;
            }
            let (mut spec, mut series) = (target.spec.clone(), series.to_vec());
            let node =
                spec.node.clone().filter(|node| self.read(|it| it.node_named(node).is_none()));
            if *name != saved.target {
                series.clone_from(&target.series);
                let note = |node| {
                    format!(
                        "node {node} of target {name}: choose another one with `scrapctl edit target {name}`"
                    )
                };
                self.view.missing.extend(node.map(note));
            } else if spec.location() == given.location()
                && given.ssh.is_none()
                && given.secrets().next().is_none()
                && given.removable.is_none()
            {
                // The saved login works on all nodes.
                spec.node = given.node.clone().filter(|_| spec.node.is_some());
            } else {
                spec = given.clone();
            }
            let command = BackupCommand::ImportTarget { name: name.clone(), spec, series };
            self.create(format!("target {name}"), command.into()).await?;
        }
        if disk.is_some() {
            let report = BackupCommand::ReportDisk {
                target: saved.target.clone(),
                node: self.local.me,
                disk,
            };
            // If this is refused, the restores state that the disk is missing.
            drop(self.commit(report.into()).await?);
        }
        Ok(())
    }

    /// Creates networks and policies, and gives the nodes the labels of their predecessors with the same names.
    async fn recover_objects(&mut self, saved: &Configuration) -> Result<(), BackupError> {
        for (name, network) in &saved.networks {
            self.create_network(name, network).await?;
        }
        for (name, policy) in &saved.policies {
            self.create_policy(name, policy).await?;
        }
        for (name, labels) in saved.nodes.iter().filter(|(_, labels)| !labels.is_empty()) {
            match self.read(|cluster| cluster.node_named(name).cloned()) {
                Some(node) if node.labels.is_empty() => {
                    let command = Command::UpdateNode {
                        node: node.id,
                        if_index: None,
                        labels: labels.clone(),
                        spec: node.spec,
                    };
                    self.create(format!("labels of node {name}"), command).await?;
                }
                Some(_) => (),
                None => {
                    let labels = scrap_schema::spec::selector(labels);
                    self.view.missing.push(format!("node {name}, which had the labels {labels}"));
                }
            }
        }
        if !saved.tokens.is_empty() {
            let names: Vec<&str> = saved.tokens.iter().map(Name::as_str).collect();
            self.view.missing.push(format!(
                "tokens {}: they are revoked; create new ones with `scrapctl token create NAME --role ROLE`",
                names.join(", ")
            ));
        }
        Ok(())
    }

    async fn recover_grains(
        &mut self,
        saved: &Configuration,
        series: &[SeriesRecord],
        at: Option<Timestamp>,
    ) -> Result<(), BackupError> {
        let disk = self.read(|cluster| cluster.targets.get(&saved.target)?.disk_name().cloned());
        for SeriesRecord { id, definition, .. } in &saved.grains {
            let name = &definition.name;
            if self.read(|cluster| grain_of_series(cluster, *id).is_some()) {
                continue;
            }
            let mut backups =
                series.iter().filter(|series| series.id == *id).flat_map(|series| &series.backups);
            let Some(backup) =
                backups.rfind(|it| it.disk == disk && at.is_none_or(|at| it.time <= at))
            else {
                let advice = format!("`scrapctl backup ls {name}` shows whether it has others");
                self.view
                    .missing
                    .push(format!("grain {name}: the target has no backup of it; {advice}"));
                continue;
            };
            let warning = backup
                .warning
                .as_ref()
                .map(|warning| format!(", but {warning}"))
                .unwrap_or_default();
            let (data, backup) = (format!("the backup of {}{warning}", backup.time), backup.id);
            let (grain, text) = (GrainId(new_id()), Some(definition.clone()));
            self.create_grain(name, data, |operation| {
                BackupCommand::Restore { operation, backup, grain, text }.into()
            })
            .await?;
        }
        Ok(())
    }
}
