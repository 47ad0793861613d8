//! The files through which the daemon and the launcher of a jail communicate. Only root can read them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// File with the [`JailSpec`]. It exists as long as the jail may have mounts or limits.
pub(super) const SPEC: &str = "jail.json";
/// File with the result of the last start, as a `StartReply`.
pub(super) const START_RESULT: &str = "jail-start.json";

/// A program and its arguments.
pub(super) type CommandLine = Vec<String>;

/// Everything that the launcher needs to create a jail, also while no daemon runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JailSpec {
    pub(super) name: String,
    /// The root file system. The path contains neither links nor white space.
    pub(super) root: String,
    pub(super) hostname: String,
    /// The program of the grain. If it is empty, the jail runs its rc scripts.
    pub(super) command: CommandLine,
    pub(super) env: BTreeMap<String, String>,
    pub(super) limits: JailLimits,
    #[serde(default)]
    pub(super) mounts: Vec<JailMount>,
    /// Paths below `/dev` that are visible in addition to those of every jail.
    #[serde(default)]
    pub(super) devices: Vec<String>,
    /// Commands that give the jail its interface, and that take it back.
    pub(super) connect: Vec<CommandLine>,
    pub(super) disconnect: Vec<CommandLine>,
}

/// A [`crate::Mount`] whose source contains neither links nor white space.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JailMount {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) is_writable: bool,
}

/// Limits of a jail. Zero means none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JailLimits {
    pub(super) memory_bytes: u64,
    pub(super) cpu_millis: u64,
    pub(super) processes: u32,
}

pub(super) fn read<T: DeserializeOwned>(folder: &Path, name: &str) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(folder.join(name))?)?)
}

/// Replaces a file atomically. It need not survive a power failure, because no jail does.
pub(super) fn write(folder: &Path, name: &str, contents: &impl Serialize) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let new = folder.join(name).with_extension("new");
    let mut file =
        fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(&serde_json::to_vec(contents)?)?;
    fs::rename(new, folder.join(name))
}
