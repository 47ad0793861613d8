//! Prepares this machine to become a new node: its data folder, and its description for the cluster.

use anyhow::Context as _;
use scrap_host::os::sys::advice::START_COMMAND;
use scrap_schema::command::NewNode;

use super::refusal::refusal;
use super::rejoin;
use crate::config::Config;
use crate::data_dir::{DataDir, DataDirError};
use crate::local::facts;
use crate::startup::identity::{NodeIdentity, UNFINISHED};

/// The command for a machine that was a node earlier.
const JOIN_AGAIN: &str = "join again as a new node, which keeps the data of its grains: `scrapd join --again INVITATION`";

/// Locks the data folder for a new node. The folder must be empty, except for what an interrupted `init` or `join` has
/// left, which is removed.
pub(super) fn fresh_data_dir(config: &Config) -> anyhow::Result<DataDir> {
    let locked = DataDir::lock(&config.data_dir);
    if let Err(DataDirError::InUse { .. }) = locked
        && let Ok(Some(NodeIdentity { name, cluster, .. })) = NodeIdentity::find(&config.data_dir)
    {
        return Err(refusal(
            format!("this machine already runs as node `{name}` of cluster `{cluster}`"),
            "`scrapctl status` shows the cluster, and `scrapctl node add NAME` invites another machine",
        ));
    }
    let data_dir = locked?;
    if let Some(identity) = NodeIdentity::find(data_dir.path())? {
        let what = format!(
            "`{}` already belongs to node `{}` of cluster `{}`",
            data_dir.path().display(),
            identity.name,
            identity.cluster
        );
        let hint = format!(
            "start it with {START_COMMAND}. If it was removed from the cluster, {JOIN_AGAIN}. For a node of another cluster, use another `data_dir`"
        );
        return Err(refusal(what, hint));
    }
    let entries = data_dir.entries()?;
    let unfinished = entries.iter().any(|name| name == UNFINISHED);
    let was_node = entries.iter().any(|name| rejoin::must_keep(name));
    if unfinished && !was_node {
        tracing::info!(data_dir = %data_dir.path().display(), "removing the files of an interrupted `init` or `join`");
        remove_unfinished(&data_dir, &entries)?;
        return Ok(data_dir);
    }
    // The temporary file of an atomic write can remain after a power failure. It belongs to `scrapd` and can be
    // ignored.
    let Some(first) = entries.iter().find(|name| *name != "node.json.new") else {
        return Ok(data_dir);
    };
    let what = format!("`{}` is not empty: `{first}`", data_dir.path().display());
    let empty = "a new node needs an empty folder: use another `data_dir`, or move the files away";
    let rejoin = format!("if this machine was a node earlier, {JOIN_AGAIN}. Otherwise {empty}");
    Err(refusal(what, if was_node { &rejoin } else { empty }))
}

/// Removes what an interrupted `init` or `join` has created. Removes the mark last, so that this can be repeated.
fn remove_unfinished(data_dir: &DataDir, entries: &[String]) -> anyhow::Result<()> {
    let (mark, rest): (Vec<_>, Vec<_>) = entries.iter().partition(|name| *name == UNFINISHED);
    for name in rest.into_iter().chain(mark) {
        let path = data_dir.path().join(name);
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        removed.with_context(|| format!("cannot remove `{}`", path.display()))?;
    }
    Ok(())
}

/// Removes the mark, because the folder is now complete.
pub(super) fn remove_setup_mark(data_dir: &DataDir) -> anyhow::Result<()> {
    let mark = data_dir.path().join(UNFINISHED);
    std::fs::remove_file(&mark).with_context(|| format!("cannot remove `{}`", mark.display()))
}

/// Describes this machine for the cluster.
pub(super) fn new_node(config: &Config) -> anyhow::Result<NewNode> {
    Ok(NewNode {
        name: config.name.clone(),
        role: config.role,
        labels: config.labels.clone(),
        addresses: config.advertise.clone(),
        facts: facts::measure(config)?,
    })
}
