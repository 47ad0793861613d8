//! Prepares a machine that was a node earlier to join as a new one: moves its identity and databases aside, and keeps
//! the data of its grains.

use anyhow::Context as _;
use scrap_host::backup::BackupDirs;
use scrap_schema::id::NodeId;

use super::new_keys;
use super::refusal::refusal;
use crate::agent::{disks, outages, usage};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::local::{app_files, restarts};
use crate::startup::identity::{FILE, RECOVERING, STALE_GENERATION, UNFINISHED};
use crate::startup::last_run;
use crate::trust::{Authority, FORMER, Files, is_disk_key_file, is_trust_file};

/// Locks the data folder of a machine that was a node earlier. Also accepts a folder in which an earlier `join --again`
/// was interrupted.
pub(super) fn used_data_dir(config: &Config) -> anyhow::Result<DataDir> {
    let data_dir = DataDir::lock(&config.data_dir)?;
    // The run directory of the earlier node can be in the data folder, as in the example configuration.
    let in_data_dir = config.run_dir.strip_prefix(&config.data_dir).ok();
    let run_dir = in_data_dir.and_then(|path| path.iter().next()).and_then(|name| name.to_str());
    let is_known = |name: &str| is_known(name) || run_dir == Some(name);
    if let Some(unknown_file) = data_dir.entries()?.iter().find(|name| !is_known(name)) {
        let what = format!(
            "`{}` contains `{unknown_file}`, which does not belong to a node",
            data_dir.path().display()
        );
        return Err(refusal(what, "move it out of this folder, then try again"));
    }
    Ok(data_dir)
}

/// Returns whether a file belongs to the identity of a node: its keys, marks and databases.
fn is_identity_file(name: &str) -> bool {
    let marks = [FILE, STALE_GENERATION, RECOVERING, UNFINISHED, last_run::FILE];
    let databases =
        ["raft.db", "state.db", "snapshot-", restarts::FILE, outages::FILE, usage::FILE];
    is_trust_file(name)
        // A power cut can leave the temporary file of a write.
        || marks.contains(&name.trim_end_matches(".new"))
        || name.starts_with(new_keys::FOLDER)
        || databases.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether a file must never be removed by a setup command: data and images of grains, and earlier identities.
pub(super) fn must_keep(name: &str) -> bool {
    ["pool", app_files::FOLDER].contains(&name)
        || name.starts_with(FORMER)
        || name.starts_with("before-recovery-")
}

fn is_known(name: &str) -> bool {
    let is_of_machine = is_disk_key_file(name) || name.starts_with(disks::FILE);
    is_identity_file(name)
        || must_keep(name)
        || is_of_machine
        || name.contains(".tmp")
        || name == BackupDirs::CACHE
}

/// Moves the identity and databases of the earlier node to the folder `former-N`, where N is the new node id. Moves the
/// identity file first, because no daemon starts without it. After an interruption, the next attempt moves the rest.
pub(super) fn move_old_identity(data_dir: &DataDir, becomes: NodeId) -> anyhow::Result<()> {
    let mut names: Vec<String> =
        data_dir.entries()?.into_iter().filter(|name| is_identity_file(name)).collect();
    names.sort_by_key(|name| name != FILE);
    // Never overwrites files that were moved earlier: they can be from another cluster with the same node id, or from
    // an earlier attempt.
    let mut former_dir = data_dir.path().join(format!("{FORMER}{becomes}"));
    let mut more = 2;
    while names.iter().any(|name| former_dir.join(name).exists()) {
        former_dir = data_dir.path().join(format!("{FORMER}{becomes}-{more}"));
        more += 1;
    }
    let failure = || format!("cannot create `{}`", former_dir.display());
    std::fs::create_dir_all(&former_dir).with_context(failure)?;
    for name in names {
        let (from, to) = (data_dir.path().join(&name), former_dir.join(&name));
        let moved = || format!("cannot move `{}` to `{}`", from.display(), former_dir.display());
        std::fs::rename(&from, &to).with_context(moved)?;
    }
    std::fs::File::open(data_dir.path())
        .and_then(|folder| folder.sync_all())
        .with_context(failure)?;
    tracing::info!(folder = %former_dir.display(), "moved the earlier identity and databases of this machine");
    Ok(())
}

/// Deletes the earlier CA key if it belongs to the authority that has just signed this node's certificate, because the
/// nodes that need this key have it. Any other CA key may be the last copy and is kept.
pub(super) fn forget_authority(
    data_dir: &DataDir,
    files: &Files,
    authority: &str,
) -> anyhow::Result<()> {
    for name in data_dir.entries()?.into_iter().filter(|name| name.starts_with(FORMER)) {
        let former = files.below(&name);
        // A key that cannot be read is kept.
        let key = former.authority_key().unwrap_or_default();
        if key.is_some_and(|key| Authority::open(authority, &key).is_ok()) {
            former.forget_authority()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::AUTHORITY_KEY;

    #[test]
    fn rejoin_deletes_only_ca_keys_that_other_nodes_have() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(dir.path()).unwrap();
        let make = || Authority::generate(&"home".parse().unwrap()).unwrap();
        let (present, lost) = (make(), make());
        for (folder, key) in [("former-5", &present.1), ("former-5-2", &lost.1)] {
            std::fs::create_dir(dir.path().join(folder)).unwrap();
            std::fs::write(dir.path().join(folder).join(AUTHORITY_KEY), key).unwrap();
        }
        std::fs::create_dir(dir.path().join("former-6")).unwrap();
        forget_authority(&data_dir, &Files::of(dir.path()), &format!("{}{}", present.0, lost.0))
            .unwrap();
        let has = |folder: &str| dir.path().join(folder).join(AUTHORITY_KEY).exists();
        assert_eq!((has("former-5"), has("former-5-2")), (false, true));
    }

    #[test]
    fn rejoin_moves_the_identity_and_keeps_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(dir.path()).unwrap();
        let files = [
            "node.json",
            "ca.key",
            "node.key",
            "raft.db",
            "raft.db-wal",
            "state.db",
            "snapshot-1-1-1.db",
            "left.behind",
            "usage.json",
        ];
        for file in files {
            std::fs::write(dir.path().join(file), file).unwrap();
        }
        std::fs::create_dir(dir.path().join("pool")).unwrap();
        move_old_identity(&data_dir, NodeId(5)).unwrap();
        assert_eq!(data_dir.entries().unwrap(), ["former-5", "pool"]);
        for file in files {
            let text = std::fs::read_to_string(dir.path().join("former-5").join(file)).unwrap();
            assert_eq!(text, file);
        }
        // As after an interruption.
        move_old_identity(&data_dir, NodeId(5)).unwrap();
        assert_eq!(data_dir.entries().unwrap(), ["former-5", "pool"]);
    }

    #[test]
    fn rejoin_never_overwrites_earlier_identities() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::lock(dir.path()).unwrap();
        for life in ["first", "second"] {
            std::fs::write(dir.path().join("raft.db"), life).unwrap();
            move_old_identity(&data_dir, NodeId(5)).unwrap();
        }
        for (folder, life) in [("former-5", "first"), ("former-5-2", "second")] {
            assert_eq!(
                std::fs::read_to_string(dir.path().join(folder).join("raft.db")).unwrap(),
                life
            );
        }
    }

    #[test]
    fn rejoin_rejects_a_folder_with_unknown_files() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!(
            "data_dir = \"{0}\"\nrun_dir = \"{0}/run\"\nname = \"bob\"",
            dir.path().display()
        );
        let config = Config::parse(&text).unwrap();
        for file in ["node.json", "disks.json", "disk-key.json", "disk-key.recovery"] {
            std::fs::write(dir.path().join(file), "").unwrap();
        }
        for folder in ["run", "lost+found", "pool"] {
            std::fs::create_dir(dir.path().join(folder)).unwrap();
        }
        assert!(used_data_dir(&config).is_ok());
        std::fs::write(dir.path().join("thesis.odt"), "").unwrap();
        let error = used_data_dir(&config).unwrap_err().to_string();
        assert!(error.contains("thesis.odt"), "{error}");
    }
}
