//! Validates backup targets, the backup settings of policies and grains, and the window for updates.

use std::collections::{BTreeMap, BTreeSet};

use super::{KEEP_MAX, validate_program};
use crate::spec::backup::{DAY, zone};
use crate::spec::{
    BackupPolicy, PreSnapshot, RemovableTarget, Repository, ResticTarget, SshLogin, TargetSpec,
    TimeOfDay, UpdateWindow, ZfsTarget,
};
use crate::strict::{Faults, Validate};
use crate::unit::Span;

const EVERY_MIN: Span = Span::from_secs(60);
const PRE_SNAPSHOT_MAX: Span = Span::from_secs(3600);
const TARGETS_MAX: usize = 8;
const DISKS_MAX: usize = 32;
const LOCATION_MAX: usize = 1_000;
const CERTIFICATE_MAX: usize = 16 << 10;
const HOST_KEYS_MAX: usize = 8 << 10;

fn require_time_zone(faults: &mut Faults, at: TimeOfDay, time_zone: Option<&str>) {
    faults.require(
        time_zone.is_none_or(|name| zone(name).is_some()),
        "/timeZone",
        "there is no time zone with this name",
        "write a name such as `Europe/Berlin`: `timedatectl list-timezones` prints them",
    );
    faults.require(
        time_zone.is_none() || at.offset == 0,
        "/at",
        "the offset contradicts `timeZone`",
        "write the local time alone, as in `03:00`",
    );
}

impl Validate for UpdateWindow {
    fn find_faults(&self, faults: &mut Faults) {
        require_time_zone(faults, self.at, self.time_zone.as_deref());
        let fits = (EVERY_MIN..=DAY).contains(&self.within);
        faults.require(fits, "/within", "the window is too short or too long", "use 1m to 1d");
    }
}

impl Validate for BackupPolicy {
    fn find_faults(&self, faults: &mut Faults) {
        let targets = self.targets.as_deref().unwrap_or_default();
        let distinct = targets.iter().collect::<BTreeSet<_>>().len();
        faults.require(
            distinct <= TARGETS_MAX && distinct == targets.len(),
            "/targets",
            &format!("a policy can name up to {TARGETS_MAX} different targets"),
            "list each target once, or remove `targets` to use all",
        );
        let hint = format!("use at least {EVERY_MIN}");
        faults.require(self.every >= EVERY_MIN, "/every", "the interval is too short", &hint);
        faults.require(
            self.test_every == Span::ZERO || self.test_every >= EVERY_MIN,
            "/testEvery",
            "the interval is too short",
            &format!("{hint}, or 0s for no restore tests"),
        );
        faults.require(
            self.alert_after.is_none_or(|after| after > self.every),
            "/alertAfter",
            "every backup would be reported as too old before the next one is due",
            &format!("use more than {} (`every`)", self.every),
        );
        require_time_zone(faults, self.at, self.time_zone.as_deref());
        for (rule, count) in self.written_rules() {
            let (at, hint) = (format!("/keep-{rule}"), format!("use at most {KEEP_MAX}"));
            faults.require(count <= Some(KEEP_MAX), &at, "the number is too large", &hint);
        }
        faults.require(
            self.keep_rules().iter().any(|(_, count)| *count > 0),
            "",
            "these settings keep no backup",
            "set at least one `keep` setting to 1 or more",
        );
    }
}

impl Validate for PreSnapshot {
    fn find_faults(&self, faults: &mut Faults) {
        faults.add_below("", validate_program(&self.command, &BTreeMap::new()));
        faults.require(
            self.timeout > Span::ZERO && self.timeout <= PRE_SNAPSHOT_MAX,
            "/timeout",
            "the time limit is out of range",
            &format!("use more than 0s, and at most {PRE_SNAPSHOT_MAX}"),
        );
    }
}

impl Validate for TargetSpec {
    fn find_faults(&self, faults: &mut Faults) {
        let kinds = [self.restic.is_some(), self.removable.is_some(), self.zfs.is_some()];
        faults.require(
            kinds.into_iter().filter(|is_set| *is_set).count() == 1,
            "",
            "a target needs exactly one of `restic`, `removable` and `zfs`",
            "`scrapctl explain backuptarget.spec` describes them",
        );
        let repository = self.restic.as_ref().and_then(ResticTarget::kind);
        let is_local = repository == Some(Repository::Directory)
            && self.restic.as_ref().is_some_and(|restic| !restic.shared);
        faults.require(
            self.node.is_some() || !is_local,
            "",
            "a directory exists on one node only",
            "add `node: NAME`, or `restic.shared: true` if all nodes mount the same directory",
        );
        faults.require(
            self.node.is_some() || self.removable.is_none(),
            "",
            "removable disks need the node into which they are plugged",
            "add `node: NAME`",
        );
        faults.require(
            self.verify_every.is_none_or(|every| every == Span::ZERO || every >= EVERY_MIN),
            "/verifyEvery",
            "the interval is too short",
            &format!("use at least {EVERY_MIN}, or 0s for no verifications"),
        );
        faults.require(
            self.password.is_none() || self.read_only,
            "/password",
            "the recovery key would not open new backups on a target with another password",
            "add `readOnly: true`, and create a new target for new backups",
        );
        let uses_ssh = self.zfs.is_some() || matches!(repository, Some(Repository::Sftp { .. }));
        let unused = "this target is not reached by ssh";
        faults.require(self.ssh.is_none() || uses_ssh, "/ssh", unused, "remove `ssh`");
        if let Some(Repository::Sftp { port: Some(port), .. }) = repository {
            faults.require(
                self.ssh.as_ref().and_then(|ssh| ssh.port).is_none_or(|other| other == port),
                "/ssh/port",
                &format!("the location of the repository names port {port}"),
                "remove one of the two ports",
            );
        }
        let mut restic = self.restic.iter();
        faults.require(
            self.allow_plaintext || !restic.any(|restic| restic.repository.contains(":http://")),
            "/restic/repository",
            "HTTP sends the login to the server without encryption",
            "use `https://`, or accept this with `allowPlaintext: true`",
        );
        faults.part("/restic", &self.restic);
        faults.part("/zfs", &self.zfs);
        faults.part("/ssh", &self.ssh);
        faults.part("/removable", &self.removable);
    }
}

/// Returns whether a text is one line of limited length.
fn is_line(text: &str) -> bool {
    (1..=LOCATION_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// Returns whether a text consists of letters, digits and these characters, and cannot be mistaken for an option.
fn is_word(text: &str, others: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || others.contains(it);
    is_line(text) && !text.starts_with('-') && text.chars().all(is_allowed)
}

fn is_host(text: &str) -> bool {
    is_word(text, "@.-_:")
}

impl Validate for ResticTarget {
    fn find_faults(&self, faults: &mut Faults) {
        let kind = self.kind().filter(|kind| match kind {
            Repository::Sftp { user, host, .. } => {
                is_host(host) && user.is_none_or(|user| is_word(user, "@.-_"))
            }
            Repository::Directory | Repository::S3 | Repository::Rest => true,
        });
        faults.require(
            kind.is_some() && is_line(&self.repository),
            "/repository",
            "this is not a supported location of a repository",
            "write `/DIRECTORY`, `sftp:USER@HOST:/PATH`, `sftp://USER@HOST:PORT//PATH`, `s3:https://HOST/BUCKET` or `rest:https://HOST/PATH`",
        );
        let is_server = matches!(kind, Some(Repository::S3 | Repository::Rest));
        faults.require(
            !is_server || !self.repository.contains('@'),
            "/repository",
            "the location contains a login, which every viewer of the cluster could read",
            "store the password with `scrapctl secret set NAME`, and add `credentials: {user: USER, secret: NAME}`",
        );
        if !is_server {
            let only_servers = "only `s3:` and `rest:` repositories use this";
            faults.require(self.credentials.is_none(), "/credentials", only_servers, "remove it");
            faults.require(self.certificate.is_none(), "/certificate", only_servers, "remove it");
        }
        if let Some(region) = &self.region {
            let only_s3 = "only `s3:` repositories use this";
            faults.require(kind == Some(Repository::S3), "/region", only_s3, "remove it");
            let hint = "write its id, such as `eu-central-1`";
            faults.require(is_word(region, ".-_"), "/region", "this is not a region", hint);
        }
        if self.shared && kind != Some(Repository::Directory) {
            faults.add_with_hint("/shared", "only directories use this", "remove it");
        }
        faults.require(
            self.credentials.as_ref().is_none_or(|credentials| is_line(&credentials.user)),
            "/credentials/user",
            "this is not the name of a user",
            "write one line",
        );
        let is_certificate = |pem: &String| {
            pem.len() <= CERTIFICATE_MAX
                && pem.contains("-----BEGIN CERTIFICATE-----")
                && !pem.contains("PRIVATE KEY")
        };
        faults.require(
            self.certificate.as_ref().is_none_or(is_certificate),
            "/certificate",
            "this is not a certificate",
            "write the content of the PEM file, without a private key",
        );
    }
}

impl Validate for RemovableTarget {
    fn find_faults(&self, faults: &mut Faults) {
        faults.require(
            (1..=DISKS_MAX).contains(&self.disks.len()),
            "/disks",
            &format!("a target needs 1 to {DISKS_MAX} disks"),
            "list each disk as `{name: NAME, guid: \"GUID\"}`",
        );
        let (mut names, mut guids) = (BTreeSet::new(), BTreeSet::new());
        for (at, disk) in self.disks.iter().take(DISKS_MAX).enumerate() {
            faults.require(
                disk.guid.parse::<u64>().is_ok_and(|guid| guid.to_string() == disk.guid),
                &format!("/disks/{at}/guid"),
                "this is not the GUID of a pool",
                "`zpool get guid POOL` prints it",
            );
            let is_new = names.insert(&disk.name) & guids.insert(&disk.guid);
            let twice = "another disk has the same name or GUID";
            faults.require(is_new, &format!("/disks/{at}"), twice, "list each disk once");
        }
        faults.require(
            is_line(&self.devices) && self.devices.starts_with('/'),
            "/devices",
            "this is not an absolute path",
            "write a directory such as /dev/disk/by-id",
        );
    }
}

impl Validate for ZfsTarget {
    fn find_faults(&self, faults: &mut Faults) {
        // An IPv6 address has at least two colons.
        faults.require(
            is_host(&self.host) && self.host.matches(':').count() != 1,
            "/host",
            "this is not a host",
            "write `USER@HOST`, and a port as `ssh.port`",
        );
        let is_dataset = is_word(&self.dataset, "/.-_:")
            && self.dataset.len() <= 100
            && self.dataset.contains('/')
            && !self.dataset.split('/').any(str::is_empty);
        faults.require(
            is_dataset,
            "/dataset",
            "this is not the name of a dataset below a pool",
            "write `POOL/NAME`, with at most 100 letters, digits and `.-_:/`",
        );
        faults.require(
            self.program.as_ref().is_none_or(|program| is_word(program, "/.-_")),
            "/program",
            "this is not the path of a program",
            "write a path without arguments, such as /usr/sbin/zfs",
        );
    }
}

impl Validate for SshLogin {
    fn find_faults(&self, faults: &mut Faults) {
        let is_key = |(kind, key): &(&str, &str)| is_word(kind, "@.-") && is_line(key);
        let are_keys = self.host_keys().is_some_and(|it| !it.is_empty() && it.iter().all(is_key));
        faults.require(
            self.host_key.as_ref().is_none_or(|text| are_keys && text.len() <= HOST_KEYS_MAX),
            "/hostKey",
            "this is not the public key of a machine",
            "write the line in its file /etc/ssh/ssh_host_ed25519_key.pub: `ssh-ed25519 AAAA…`",
        );
        faults.require(self.port != Some(0), "/port", "0 is not a port", "use 1 to 65535");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pointers<T: Validate + serde::de::DeserializeOwned>(value: &Value) -> Vec<String> {
        let faults = serde_json::from_value::<T>(value.clone()).unwrap().validate();
        faults.into_iter().map(|fault| fault.pointer).collect()
    }

    #[test]
    fn target_is_rejected_if_it_is_unsafe_or_cannot_work() {
        let restic = |repository: &str| json!({"restic": {"repository": repository}});
        let disks = |guid: &str| json!({"disks": [{"name": "a", "guid": guid}]});
        let sftp = |ssh| json!({"restic": {"repository": "sftp://kim@nas:23//srv"}, "ssh": ssh});
        let region = |at: &str, it: &str| json!({"restic": {"repository": at, "region": it}});
        for (spec, expected) in [
            (sftp(json!({"port": 23, "hostKey": "[nas]:23 ssh-ed25519 AAAAC3"})), None),
            (sftp(json!({"port": 22})), Some("/ssh/port")),
            (sftp(json!({"hostKey": "# nas:23 SSH-2.0-OpenSSH_9.2"})), Some("/ssh/hostKey")),
            (sftp(json!({"hostKey": "@revoked nas ssh-ed25519 AAAAC3"})), Some("/ssh/hostKey")),
            (sftp(json!({"hostKey": "256 SHA256:uNiVzt nas (ED25519)"})), Some("/ssh/hostKey")),
            (restic("sftp://kim:secret@nas//srv"), Some("/restic/repository")),
            (region("s3:https://s3.example/bucket", "fr-par"), None),
            (region("s3:https://s3.example/bucket", "EU (Paris)"), Some("/restic/region")),
            (region("rest:https://nas", "fr-par"), Some("/restic/region")),
            (json!({"zfs": {"host": "root@2001:db8::1", "dataset": "tank/b"}}), None),
            (json!({"zfs": {"host": "root@nas:23", "dataset": "tank/b"}}), Some("/zfs/host")),
            (restic("sftp:backup@nas:/srv/restic"), None),
            (restic("s3:https://s3.example/bucket"), None),
            (json!({"restic": {"repository": "/backup"}, "node": "ada"}), None),
            (json!({"restic": {"repository": "/backup", "shared": true}}), None),
            (json!({"restic": {"repository": "rest:http://nas"}, "allowPlaintext": true}), None),
            (json!({"removable": disks("18446744073709551615"), "node": "ada"}), None),
            (json!({"zfs": {"host": "root@nas", "dataset": "tank/backup"}}), None),
            (json!({}), Some("")),
            (restic("/backup"), Some("")),
            (restic("backup"), Some("/restic/repository")),
            (restic("rclone:remote:path"), Some("/restic/repository")),
            (restic("sftp:-oProxyCommand=x:/srv"), Some("/restic/repository")),
            (restic("rest:http://nas"), Some("/restic/repository")),
            (restic("rest:https://ana:secret@nas"), Some("/restic/repository")),
            (json!({"removable": disks("1")}), Some("")),
            (json!({"removable": disks("cold"), "node": "ada"}), Some("/removable/disks/0/guid")),
            (json!({"zfs": {"host": "nas", "dataset": "tank/a; reboot"}}), Some("/zfs/dataset")),
            (json!({"zfs": {"host": "nas", "dataset": "tank"}}), Some("/zfs/dataset")),
        ] {
            assert_eq!(pointers::<TargetSpec>(&spec), Vec::from_iter(expected), "{spec}");
        }
    }

    #[test]
    fn policy_is_rejected_if_it_keeps_nothing_or_always_alerts() {
        for (policy, expected) in [
            (json!({"targets": ["a"]}), None),
            (json!({"targets": ["a"], "keep-last": 0, "keep-daily": 1, "testEvery": "0s"}), None),
            (json!({"targets": ["a"], "timeZone": "Europe/Berlin"}), None),
            (json!({"targets": ["a"], "timeZone": "Europe/Bonn"}), Some("/timeZone")),
            (json!({"targets": ["a"], "timeZone": "UTC", "at": "03:00+01:00"}), Some("/at")),
            (json!({"targets": []}), None),
            (json!({"targets": ["a", "a"]}), Some("/targets")),
            (json!({"targets": ["a"], "every": "59s"}), Some("/every")),
            (json!({"targets": ["a"], "keep-daily": 0}), Some("")),
            (json!({"targets": ["a"], "alertAfter": "1d"}), Some("/alertAfter")),
        ] {
            assert_eq!(pointers::<BackupPolicy>(&policy), Vec::from_iter(expected), "{policy}");
        }
    }
}
