//! Repositories of restic, from version 0.14 on. A backup is one snapshot of restic, whose root is the data of the grain,
//! and whose tags contain its label.

mod messages;
mod mountpoint;
mod output;
mod program;
mod tree;

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use scrap_host_os::ids::IDS_FILE;
use scrap_host_storage::file_tree::FolderEntry;
use scrap_schema::spec::{Repository, ResticTarget};
use scrap_schema::unit::Bytes;

use self::output::{Entry, Summary};
use self::program::{Call, Program};
use super::error::{Result, TargetError, TargetErrorKind};
use super::item::{Label, Saved, Stored};
use super::scratch::RestoreLock;
use super::ssh::SshCommand;
use super::{BackupDirs, Progress, TargetSecrets};

pub use output::RepositoryLock;
pub use program::is_lock_owner_gone;

/// The only file in the backup of an empty grain, because restic makes no empty snapshots. Nor may the file be empty.
const EMPTY: &str = ".scrap-empty";
/// The feature with which restic stores an unchanged directory once, although each view of it has another device number.
const STABLE_TREES: &str = "device-id-for-hardlinks";
/// The tag of the snapshot with which [`Restic::permits_deletion`] tests the server.
const PROBE: &str = "scrap-append-only-test";
/// Number of verifications that together read all data.
const PARTS: u32 = 8;
/// Maximum number of snapshots in one command line.
const FORGET_AT_ONCE: usize = 500;

/// A repository.
pub(super) struct Restic {
    program: Program,
    /// Keeps the files with the keys.
    _keys: SshCommand,
}

impl Restic {
    /// Prepares the commands. Accesses the repository only to create it, because each command of restic needs half a
    /// second to derive its key.
    pub(super) async fn open(
        settings: &ResticTarget,
        secrets: &TargetSecrets,
        keys: SshCommand,
        dirs: &BackupDirs,
        create: bool,
    ) -> Result<Self> {
        let mut program = Program::new(dirs)?;
        let mut repository = settings.repository.clone();
        let secret = String::from_utf8_lossy(secrets.credential.as_deref().unwrap_or_default());
        let credentials = settings.credentials.as_ref().map(|it| (it.user.as_str(), secret.trim()));
        match (settings.kind(), credentials) {
            (Some(Repository::Sftp { user, host, port }), _) => {
                let command = format!("sftp.command={}", keys.sftp(user, host, port));
                program.options.extend(["-o".to_owned(), command]);
            }
            (Some(Repository::S3), Some((id, key))) => {
                program.env.push(("AWS_ACCESS_KEY_ID", id.to_owned()));
                program.env.push(("AWS_SECRET_ACCESS_KEY", key.to_owned()));
            }
            (Some(Repository::Rest), Some((user, password))) => {
                let login = format!("://{}:{}@", percent_encode(user), percent_encode(password));
                repository = repository.replacen("://", &login, 1);
                program.hidden = Some(percent_encode(password));
            }
            _ => (),
        }
        program.env.extend(settings.region.clone().map(|region| ("AWS_DEFAULT_REGION", region)));
        if let Some(certificate) = &settings.certificate {
            program
                .options
                .extend(["--cacert".to_owned(), keys.write("ca.pem", certificate.as_bytes())?]);
        }
        program.env.push(("RESTIC_REPOSITORY", repository));
        let password_file = keys.write("password", secrets.password.as_bytes())?;
        program.env.push(("RESTIC_PASSWORD_FILE", password_file));
        let restic = Self { program, _keys: keys };
        if create {
            if let Some(point) = mountpoint::unmounted(Path::new(&settings.repository)) {
                let what = format!("{} is in /etc/fstab, but is not mounted", point.display());
                return Err(TargetErrorKind::NotMounted.error(what));
            }
            restic.create().await?;
        }
        Ok(restic)
    }

    async fn create(&self) -> Result<()> {
        // The job before a change of the target can still be creating it. Two commands at once would leave a key that
        // does not fit the repository.
        static CREATING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _alone = CREATING.lock().await;
        match self.program.output(&["init"]).await {
            Err(error) if error.what.contains("already exists") => Ok(()),
            Err(error) if error.what.contains("already initialized") => Ok(()),
            created => created.map(drop),
        }
    }

    /// Returns whether the output of a command mentions an option or a feature that older versions lack.
    async fn offers(&self, command: &[&str], word: &str) -> bool {
        self.program.output(command).await.is_ok_and(|output| output.contains(word))
    }

    /// Checks the structure of the repository, and reads the part of its data with this number, or all of them.
    pub(super) async fn verify(&self, part: Option<u32>, may_write: bool) -> Result<()> {
        let data = match part {
            Some(part) => format!("--read-data-subset={}/{PARTS}", part % PARTS + 1),
            None => "--read-data".to_owned(),
        };
        let mut arguments = vec!["check", "--quiet", &data];
        arguments.extend((!may_write).then_some("--no-lock"));
        self.program.output(&arguments).await.map(drop)
    }

    /// Tries to delete a tiny snapshot. If the server refuses, the snapshot stays for the next test.
    pub(super) async fn permits_deletion(&self) -> Result<bool> {
        let probes = async || {
            let list = ["snapshots", "--json", "--no-lock", "--tag", PROBE];
            output::ids(&self.program.output(&list).await?)
        };
        let mut ids = probes().await?;
        if ids.is_empty() {
            let backup = ["backup", "--quiet", "--host", output::TAG, "--tag", PROBE, "--stdin"];
            let call = Call { stdin: Some(line_break()?), ..Call::of(&backup) };
            self.program.run(call, |_| ()).await?;
            ids = probes().await?;
        }
        let missing = || TargetErrorKind::Other.error("restic has not saved the test snapshot");
        let id = ids.first().ok_or_else(missing)?;
        match self.program.output(&["forget", "--quiet", id]).await {
            Err(error) if error.kind != TargetErrorKind::ReadOnly => Err(error),
            // Some versions report success although the server has refused.
            Ok(_) | Err(_) => Ok(!probes().await?.contains(id)),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Stored>> {
        let json = self
            .program
            .output(&["snapshots", "--json", "--no-lock", "--tag", output::TAG])
            .await?;
        output::snapshots(&json)
    }

    pub(super) async fn save(
        &self,
        folder: &Path,
        label: &Label,
        previous: Option<&str>,
    ) -> Result<Saved> {
        match self.save_after(folder, label, previous).await {
            // An operator may have deleted the previous backup. The error for this differs between versions.
            Err(error) if previous.is_some_and(|id| error.what.contains(id)) => {
                self.save_after(folder, label, None).await
            }
            saved => saved,
        }
    }

    async fn save_after(
        &self,
        folder: &Path,
        label: &Label,
        previous: Option<&str>,
    ) -> Result<Saved> {
        let top = folder.metadata().map_err(TargetError::local("cannot read the snapshot"))?;
        let (tags, time) = (
            format!("{},{}", output::tags(label), output::top_tag(&top)),
            output::time(label.time),
        );
        let mut arguments = vec!["backup", "--json", "--cleanup-cache", "--host", output::TAG];
        arguments.extend(["--tag", &tags, "--time", &time]);
        match previous {
            Some(id) => arguments.extend(["--parent", id]),
            None => arguments.push("--force"),
        }
        let mut entries =
            std::fs::read_dir(folder).map_err(TargetError::local("cannot read the snapshot"))?;
        let stdin = match entries.next() {
            Some(_) => {
                arguments.push(".");
                None
            }
            None => {
                arguments.extend(["--stdin", "--stdin-filename", EMPTY]);
                Some(line_break()?)
            }
        };
        drop(entries);
        let mut summary: Option<Summary> = None;
        let features = self.offers(&["features"], STABLE_TREES).await.then_some(STABLE_TREES);
        let call = Call { folder: Some(folder), stdin, features, ..Call::of(&arguments) };
        let read = |line: &str| summary = serde_json::from_str(line).ok().or(summary.take());
        let warning = self.program.run(call, read).await?;
        let summary = summary
            .ok_or_else(|| TargetErrorKind::Other.error("restic has reported no snapshot"))?;
        Ok(Saved {
            location: output::short_id(&summary.snapshot_id),
            size: Bytes(summary.total_bytes_processed),
            added: Bytes(summary.data_added),
            warning: warning.map(|message| format!("restic could not read all files: {message}")),
        })
    }

    pub(super) async fn delete(&self, backups: &[&Stored]) -> Result<()> {
        for some in backups.chunks(FORGET_AT_ONCE) {
            let ids = some.iter().map(|stored| stored.location.as_str());
            let arguments: Vec<&str> = ["forget", "--quiet"].into_iter().chain(ids).collect();
            self.program.output(&arguments).await.map_err(|error| match error.kind {
                TargetErrorKind::ReadOnly => TargetErrorKind::AppendOnly.error(error.what),
                _ => error,
            })?;
        }
        // Some versions report success although the server has refused.
        if self.list().await?.iter().any(|left| backups.contains(&left)) {
            return Err(TargetErrorKind::AppendOnly.error("the target has not deleted them"));
        }
        match self.program.output(&["prune", "--quiet"]).await {
            // Without repacking, a prune needs no space.
            Err(error) if error.kind == TargetErrorKind::Full => {
                self.program.output(&["prune", "--quiet", "--max-repack-size", "0"]).await.map(drop)
            }
            pruned => pruned.map(drop),
        }
    }

    /// Takes no lock, so that it also works on a target that is full, read-only or locked.
    pub(super) async fn restore(
        &self,
        location: &str,
        folder: &Path,
        only: Option<&str>,
        lock: Option<&RestoreLock>,
        progress: &Progress,
    ) -> Result<()> {
        let (target, empty, ids) =
            (folder.to_string_lossy(), format!("/{EMPTY}"), format!("/{IDS_FILE}"));
        let mut arguments = vec!["restore", "--quiet", "--no-lock", location, "--target", &target];
        let pattern = only.filter(|path| *path != "/").map(escape_pattern);
        match &pattern {
            Some(pattern) => arguments.extend(["--include", pattern, "--include", &ids]),
            None => arguments.extend(["--exclude", &empty]),
        }
        if self.offers(&["restore", "--help"], "--sparse").await {
            arguments.push("--sparse");
        }
        let stdin = lock.map(RestoreLock::share).transpose()?;
        let call = Call { stdin, written: Some(progress), ..Call::of(&arguments) };
        match self.program.run(call, |_| ()).await? {
            Some(incomplete) => Err(TargetErrorKind::Other.error(incomplete)),
            None => Ok(()),
        }
    }

    pub(super) async fn restore_top(&self, location: &str, folder: &Path) -> Result<()> {
        let json = self.program.output(&["snapshots", "--json", "--no-lock", location]).await?;
        let Some([user, group, mode]) = output::top(&json)? else { return Ok(()) };
        std::os::unix::fs::chown(folder, Some(user), Some(group))
            .and_then(|()| std::fs::set_permissions(folder, PermissionsExt::from_mode(mode)))
            .and_then(|()| File::open(folder)?.sync_all())
            .map_err(TargetError::local("cannot restore the owner of the top folder"))
    }

    pub(super) async fn list_folder(
        &self,
        location: &str,
        path: &str,
        limit: usize,
    ) -> Result<(Vec<FolderEntry>, bool)> {
        let (mut entries, mut more, mut is_folder) = (Vec::new(), false, path == "/");
        let read = |line: &str| {
            let entry = serde_json::from_str::<Entry>(line).ok();
            let Some(entry) = entry.filter(|entry| entry.name != EMPTY) else { return };
            is_folder |= entry.path == path && entry.is_folder();
            if Path::new(&entry.path).parent() == Some(Path::new(path)) {
                more = entries.len() >= limit;
                entries.extend((!more).then(|| entry.into()));
            }
        };
        self.program.run(Call::of(&["ls", "--json", "--no-lock", location, path]), read).await?;
        match is_folder {
            true => Ok((entries, more)),
            false => Err(TargetErrorKind::NoSuchPath.error("there is no such folder")),
        }
    }

    pub(super) async fn locks(&self) -> Result<Vec<RepositoryLock>> {
        let ids = self.program.output(&["list", "locks", "--quiet", "--no-lock"]).await?;
        let mut locks = Vec::new();
        for id in ids.split_whitespace() {
            let json = self.program.output(&["cat", "lock", "--quiet", "--no-lock", id]).await?;
            locks.push(output::parse(&json)?);
        }
        Ok(locks)
    }

    pub(super) async fn remove_locks(&self) -> Result<()> {
        self.program.output(&["unlock", "--remove-all"]).await.map(drop)
    }
}

/// Returns the input for the smallest backup that restic accepts.
fn line_break() -> Result<File> {
    let filled = std::io::pipe().and_then(|(reader, mut writer)| {
        writer.write_all(b"\n").map(|()| OwnedFd::from(reader).into())
    });
    filled.map_err(TargetError::local("cannot create a pipe"))
}

/// Returns the pattern of restic that matches only this path.
fn escape_pattern(path: &str) -> String {
    let escape = |it: char| "\\*?[".contains(it).then_some('\\').into_iter().chain([it]);
    path.chars().flat_map(escape).collect()
}

fn percent_encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}
