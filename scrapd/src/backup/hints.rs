//! Advice for operators about the errors of backup targets.

use scrap_host::backup::{TargetError, TargetErrorKind};
use scrap_host::os::advice::INSTALL_RESTIC;
use scrap_schema::backup::BackupError;
use scrap_schema::id::Name;
use scrap_schema::spec::TargetSpec;

/// Adds a hint to an error of a target.
pub(super) fn explain(name: &Name, spec: &TargetSpec, error: TargetError) -> BackupError {
    let edit = format!("`scrapctl edit target {name}`");
    let hint = match error.kind {
        TargetErrorKind::ProgramMissing => {
            format!("install it on this node: `{INSTALL_RESTIC}`")
        }
        TargetErrorKind::Unreachable if spec.removable.is_some() => {
            "check the cable of the disk, and plug it in again".to_owned()
        }
        TargetErrorKind::Unreachable => {
            format!("check that the machine of {} is on, and that this node can reach it", spec.location())
        }
        TargetErrorKind::UnknownHost if spec.location().contains("https://") => format!(
            "check the certificate of the server, or set `restic.certificate` to the PEM text of its authority: {edit}"
        ),
        TargetErrorKind::UnknownHost => format!(
            "set `ssh.hostKey` to the line in /etc/ssh/ssh_host_ed25519_key.pub of that machine: {edit}"
        ),
        TargetErrorKind::LoginRejected => match spec.secrets().next() {
            Some(secret) => format!("check the account there, or correct `scrapctl secret set {secret}`"),
            None => format!("add `ssh.key` or `restic.credentials`: {edit}"),
        },
        TargetErrorKind::Absent => format!(
            "mount the disk that contains {}. If its data are gone for good, begin at another location: {edit}",
            spec.location()
        ),
        TargetErrorKind::WrongPassword => {
            "the target belongs to another cluster: use its backups with `scrapd recover --from`, enter its recovery key with `scrapctl backup key --set`, or use another location".to_owned()
        }
        TargetErrorKind::Locked => {
            format!("if this program has ended, remove its lock: `scrapctl target unlock {name}`")
        }
        TargetErrorKind::Full => {
            "free some space there, or keep fewer backups: `scrapctl edit policy POLICY`".to_owned()
        }
        TargetErrorKind::ReadOnly => {
            format!("check that {} is mounted read-write, and that its user may write there", spec.location())
        }
        TargetErrorKind::Damaged => "follow docs/reference/repair-a-backup-target.md".to_owned(),
        TargetErrorKind::Unencrypted => format!(
            "use a pool of OpenZFS 0.8 or later without this dataset, or accept this with `allowPlaintext: true`: {edit}"
        ),
        TargetErrorKind::NoSuchPath | TargetErrorKind::Other => return BackupError::new(error.what),
    };
    BackupError::new(error.what).with_hint(hint)
}
