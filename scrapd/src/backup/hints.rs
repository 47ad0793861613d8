//! Advice for operators about the errors of backup targets.

use scrap_host::backup::{TargetError, TargetErrorKind};
use scrap_host::os::sys::advice::INSTALL_RESTIC;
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
        TargetErrorKind::Absent if spec.zfs.is_some() => {
            format!("import its pool or create its parent on that machine, or correct `zfs.dataset`: {edit}")
        }
        TargetErrorKind::NewerPool => {
            "read the disk on a node with a newer OpenZFS, or erase it with `zpool create -m none -o ashift=12 -o compatibility=openzfs-2.1-linux NAME DEVICE` and list its new GUID".to_owned()
        }
        TargetErrorKind::Absent => format!(
            "mount the disk that contains {}. If the disk is new, or its backups are gone for good, create the repository: `scrapctl target init {name}`",
            spec.location()
        ),
        TargetErrorKind::WrongPassword if spec.restic.is_some() => format!(
            "if the repository is your own, save `scrapctl backup key --password` in a file, run `restic key add --new-password-file FILE` on it, and then `scrapctl target init {name}`. If it belongs to a lost cluster, use `scrapd recover --from`, or enter its recovery key with `scrapctl backup key --set`"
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
        TargetErrorKind::AppendOnly => format!(
            "if its server is append-only, add `appendOnly: true`, and prune on the server: {edit}"
        ),
        TargetErrorKind::NotMounted => format!(
            "mount it, and run `scrapctl target init {name}`. To use the disk below it, remove its line from /etc/fstab"
        ),
        TargetErrorKind::ReadOnly => {
            format!("check that {} is mounted read-write, and that its user may write there", spec.location())
        }
        TargetErrorKind::Damaged => "follow docs/reference/repair-a-backup-target.md".to_owned(),
        TargetErrorKind::Unencrypted => format!(
            "use a pool of OpenZFS 0.8 or later without this dataset, or accept this with `allowPlaintext: true`: {edit}"
        ),
        TargetErrorKind::NoSuchBackup => format!(
            "mount the disk that has this backup, or update the list of backups: `scrapctl target init {name}`"
        ),
        TargetErrorKind::Other if error.what.contains("500 Internal Server Error") => {
            "check that its server has free space, and read the log of the server".to_owned()
        }
        TargetErrorKind::NoSuchPath | TargetErrorKind::Other => return BackupError::new(error.what),
    };
    BackupError::new(error.what).with_hint(hint)
}
