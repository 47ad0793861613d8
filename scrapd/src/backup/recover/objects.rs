//! Creates the targets, policies, networks and grains of a saved configuration, and restores the labels of nodes.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use scrap_decide::state::rules::{grain_of_series, isolated};
use scrap_schema::api::RecoverBody;
use scrap_schema::backup::{Backup, BackupError};
use scrap_schema::command::{BackupCommand, Command, SeriesRecord};
use scrap_schema::id::{GrainId, Name};
use scrap_schema::kind::words_of;
use scrap_schema::spec::{Labels, selector};

use super::source::Source;
use super::{Recovery, new_id};
use crate::backup::configuration::Configuration;

impl Recovery<'_> {
    /// Creates the targets. The one that is being read gets the location with which it was found.
    pub(super) async fn recover_targets(
        &mut self,
        Source { saved, series: found, .. }: &Source,
        RecoverBody { target: given, rehearse, .. }: &RecoverBody,
        disk: Option<Name>,
    ) -> Result<(), BackupError> {
        for (name, target) in &saved.targets {
            if self.read(|cluster| cluster.targets.contains_key(name)) {
                continue;
            }
            let (mut spec, mut series) = (target.spec.clone(), found.clone());
            let node =
                spec.node.clone().filter(|node| self.read(|it| it.node_named(node).is_none()));
            if *name != saved.target {
                series.clone_from(&target.series);
                // The target that is being read can be a copy of this one.
                let found: BTreeSet<_> =
                    found.iter().flat_map(|it| &it.backups).map(|it| it.id).collect();
                series.iter_mut().for_each(|it| it.backups.retain(|it| !found.contains(&it.id)));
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
                // A location alone does not state what the target permits.
                let append_only = spec.append_only && spec.location() == given.location();
                spec = given.clone();
                spec.append_only |= append_only;
            }
            if let Some(node) = spec.node.as_ref().filter(|_| spec.node != target.spec.node) {
                self.view.warnings.push(format!(
                    "only node {node} uses target {name} from now on; to change this: scrapctl edit target {name}"
                ));
            }
            spec.read_only |= rehearse;
            series.iter_mut().flat_map(|it| &mut it.backups).for_each(|it| it.inherited = true);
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

    /// Creates networks, policies and other objects, and gives the nodes the labels of their namesakes.
    pub(super) async fn recover_objects(
        &mut self,
        saved: &Configuration,
    ) -> Result<(), BackupError> {
        for (name, network) in &saved.networks {
            self.create_network(name, network).await?;
        }
        for (name, policy) in &saved.policies {
            self.create_policy(name, policy).await?;
        }
        for (name, object) in saved.objects.clone() {
            if self.read(|cluster| cluster.object(&object.kind, &name).is_none()) {
                let what = format!("{} {name}", words_of(&object.kind).0);
                self.create(what, Command::PutObject { name, if_index: None, object }).await?;
            }
        }
        for (name, labels) in saved.nodes.iter().filter(|(_, labels)| !labels.is_empty()) {
            self.recover_labels(name, labels).await?;
        }
        self.view.missing.extend(token_notes(&saved.tokens));
        Ok(())
    }

    /// Adds the labels that a node lacks. One that it has keeps its value, because the machine may be in another place.
    async fn recover_labels(&mut self, name: &Name, former: &Labels) -> Result<(), BackupError> {
        let Some(node) = self.read(|cluster| cluster.node_named(name).cloned()) else {
            self.view.missing.push(format!(
                "node {name}, which had the labels {}; add it, and repeat the command",
                selector(former)
            ));
            return Ok(());
        };
        let labels: Labels = former.clone().into_iter().chain(node.labels.clone()).collect();
        let mut replaced = former.clone();
        replaced.retain(|key, value| labels.get(key) != Some(value));
        if !replaced.is_empty() {
            self.view.missing.push(format!(
                "the labels {} of node {name}: it keeps its own values; to change them: scrapctl edit node {name}",
                selector(&replaced)
            ));
        }
        if labels == node.labels {
            return Ok(());
        }
        let command =
            Command::UpdateNode { node: node.id, if_index: None, labels, spec: node.spec };
        self.create(format!("labels of node {name}"), command).await
    }

    /// Begins the restores. Volumes and grains that others need come first, and then the small ones.
    pub(super) async fn recover_grains(
        &mut self,
        Source { saved, series, .. }: &Source,
        RecoverBody { at, rehearse, .. }: &RecoverBody,
    ) -> Result<(), BackupError> {
        let disk = self.read(|cluster| cluster.targets.get(&saved.target)?.disk_name().cloned());
        let mut restores = Vec::new();
        for SeriesRecord { id, definition, .. } in &saved.grains {
            let name = &definition.name;
            if self.read(|cluster| grain_of_series(cluster, *id).is_some()) {
                continue;
            }
            let backups = series.iter().filter(|it| it.id == *id).flat_map(|it| &it.backups);
            let mut backups = backups.filter(|it| it.disk == disk);
            let chosen = match at {
                Some(at) => backups.filter(|it| it.time <= *at).max_by_key(|it| it.time),
                None => backups.next_back(),
            };
            match chosen {
                Some(backup) => restores.push((definition.clone(), backup)),
                None => self.view.missing.push(format!(
                    "grain {name}: the target has no backup of it; `scrapctl backup ls {name}` shows whether it has others"
                )),
            }
        }
        restores.sort_by_key(|(it, backup)| {
            (!it.spec.is_volume(), Reverse(it.spec.program().stop.order), backup.size)
        });
        for (mut definition, Backup { id, time, warning, .. }) in restores {
            if *rehearse {
                definition.spec = isolated(definition.spec);
            }
            let warning = warning.as_ref().map(|it| format!(", but {it}")).unwrap_or_default();
            let (name, data) = (definition.name.clone(), format!("the backup of {time}{warning}"));
            let (grain, backup, definition) = (GrainId(new_id()), *id, Some(definition));
            let restore =
                |operation| BackupCommand::Restore { operation, backup, grain, definition }.into();
            self.create_grain(&name, data, restore).await?;
            if at.is_some() {
                // Otherwise the newest backup has the data that the operator has rejected. A grain without a target
                // that it can write needs none, so a refusal is ignored.
                let (grains, target, test, keep) = (vec![grain], None, false, None);
                let request = BackupCommand::Request { grains, target, test, keep };
                drop(self.commit(request.into()).await?);
            }
        }
        Ok(())
    }
}

/// Returns what replaces these tokens, which a recovery revokes.
fn token_notes(tokens: &[Name]) -> Vec<String> {
    let (devices, others): (Vec<&str>, Vec<&str>) =
        tokens.iter().map(Name::as_str).partition(|name| is_of_device(name));
    let mut notes = Vec::new();
    if !others.is_empty() {
        notes.push(format!(
            "tokens {}: they are revoked; create new ones with `scrapctl token create NAME --role ROLE`",
            others.join(", ")
        ));
    }
    if !devices.is_empty() {
        let note = "sessions and passkeys: each browser and phone needs a new link, and then a new passkey; \
            run `scrapctl ui --link --role admin`, or `scrapctl ui --link --owner NAME`";
        notes.push(note.to_owned());
    }
    notes
}

/// Returns whether the API has generated this name for a browser or a passkey. A saved configuration has only names.
fn is_of_device(token: &str) -> bool {
    let number = token.strip_prefix("link-").or_else(|| token.strip_prefix("passkey-"));
    number.is_some_and(|it| it.len() == 8 && it.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_of_devices_are_not_listed_and_need_a_new_link() {
        let tokens = ["link-checker", "link-523bba48", "passkey-0a1b2c3d"];
        let tokens: [Name; 3] = tokens.map(|it| it.parse().unwrap());
        let notes = token_notes(&tokens);
        assert!(notes.len() == 2 && notes[0].starts_with("tokens link-checker: "), "{notes:?}");
        assert!(notes[1].contains("`scrapctl ui --link --role admin`"), "{notes:?}");
        assert_eq!(token_notes(&tokens[..1]), notes[..1]);
        assert_eq!(token_notes(&tokens[1..]), notes[1..]);
    }
}
