//! The command line of ssh for a target, and the files with its keys. ssh never asks a question, and never accepts an
//! unknown host.

mod key;

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use scrap_host_storage::datasets::system::random;
use scrap_schema::spec::SshLogin;

use super::error::{Result, TargetError};

/// The name under which the key of the spec is known, whatever the address and the port are.
const HOST_ALIAS: &str = "scrap-target";
/// Begins the name of a folder with keys.
const FOLDER: &str = "keys-";
const OPTIONS: [&str; 6] = [
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    "ConnectTimeout=20",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=4",
    "LogLevel=ERROR",
];

/// The options of ssh. Its private folder is removed when this is dropped.
pub(super) struct SshCommand {
    options: Vec<String>,
    folder: PathBuf,
}

impl SshCommand {
    /// Writes the keys into a new folder below `run`.
    pub(super) fn prepare(
        run: &Path,
        login: Option<&SshLogin>,
        key: Option<&[u8]>,
    ) -> Result<Self> {
        let folder = run.join(format!("{FOLDER}{:016x}", random()?));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
        created.map_err(TargetError::local("cannot create a folder for keys"))?;
        let mut command = Self { options: OPTIONS.map(str::to_owned).to_vec(), folder };
        if let Some(key) = key {
            let path = command.write("key", key::normalize(key)?.as_bytes())?;
            command
                .options
                .extend([format!("IdentityFile={path}"), "IdentitiesOnly=yes".to_owned()]);
        }
        if let Some(login) = login.filter(|login| login.host_key.is_some()) {
            let keys = login.host_keys().unwrap_or_default().into_iter();
            let lines: Vec<_> =
                keys.map(|(kind, key)| format!("{HOST_ALIAS} {kind} {key}\n")).collect();
            let path = command.write("known_hosts", lines.concat().as_bytes())?;
            command.options.push(format!("UserKnownHostsFile={path}"));
            command.options.push(format!("HostKeyAlias={HOST_ALIAS}"));
        }
        command
            .options
            .extend(login.and_then(|login| login.port).map(|port| format!("Port={port}")));
        Ok(command)
    }

    /// Writes a file that only this user can read, and returns its path.
    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<String> {
        let path = self.folder.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(content));
        written.map_err(TargetError::local("cannot write a key"))?;
        Ok(path.display().to_string())
    }

    /// Returns the program and its arguments for a connection to a host.
    pub(super) fn to(&self, host: &str) -> Vec<String> {
        let options = self.options.iter().flat_map(|option| ["-o".to_owned(), option.clone()]);
        ["ssh".to_owned()].into_iter().chain(options).chain([host.to_owned()]).collect()
    }

    /// Returns the command line of an sftp session, as restic's option `sftp.command` takes it.
    pub(super) fn sftp(&self, user: Option<&str>, host: &str, port: Option<u16>) -> String {
        let mut words = self.to(host);
        words.extend(user.into_iter().flat_map(|user| ["-l".to_owned(), user.to_owned()]));
        words.extend(port.into_iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
        words.extend(["-s", "sftp"].map(str::to_owned));
        // restic splits the option like a shell. Only the path of the run folder can contain a space.
        words.iter().map(|word| format!("'{word}'")).collect::<Vec<_>>().join(" ")
    }
}

impl Drop for SshCommand {
    fn drop(&mut self) {
        remove_keys(&self.folder);
    }
}

fn remove_keys(folder: &Path) {
    if let Err(error) = std::fs::remove_dir_all(folder) {
        tracing::warn!(%error, folder = %folder.display(), "cannot remove the keys of a target");
    }
}

pub(super) fn remove_all_keys(run: &Path) {
    let entries = std::fs::read_dir(run).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FOLDER));
    folders.for_each(|folder| remove_keys(&folder.path()));
}
