//! Reports locked nodes, failing key sources, and the data of an encrypted cluster that is stored in plain text.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::node::{NodeRole, PlainData, PlainKind};

use super::input::ViewInput;
use super::text::about_node;
use crate::state::cluster::Node;

const GUIDE: &str = "docs/encryption.md#encrypt-an-existing-cluster";

/// Without a leader, the replicated state can still list a locked node as online.
pub(super) fn reasons<'a>(input: &'a ViewInput<'_>) -> impl Iterator<Item = Finding> + 'a {
    let is_absent = |node: &&Node| !node.liveness.is_online() || input.raft.leader.is_none();
    let locked = input.cluster.members().filter(|node| input.raft.locked.contains(&node.id));
    let locked = locked.filter(is_absent).map(|Node { name, .. }| {
        let text = format!("node {name} is locked: its daemon runs, but cannot get its disk key");
        about_node(FindingCode::NodeLocked, name, text)
    });
    let online = input.cluster.members().filter(|node| node.liveness.is_online());
    locked.chain(online.filter_map(|Node { id, name, .. }| {
        let why = input.observed.nodes.get(id)?.encryption.as_ref()?.unlock_failure.as_ref()?;
        let text = format!("node {name} may stay locked after a reboot: {why}");
        Some(about_node(FindingCode::KeySourceFailing, name, text))
    }))
}

/// A cluster counts as encrypted if one of its nodes has a disk key.
pub(super) fn notices(input: &ViewInput<'_>) -> Vec<Finding> {
    let report = |node: &Node| input.observed.nodes.get(&node.id);
    let nodes = input.cluster.members().filter_map(|node| Some((node, &report(node)?.encryption)));
    let nodes = Vec::from_iter(nodes);
    if nodes.iter().all(|(_, encryption)| encryption.is_none()) {
        return Vec::new();
    }
    let mut notices = Vec::new();
    for (node, encryption) in nodes {
        let problems = match encryption {
            None => vec![without_disk_key(node)],
            Some(encryption) => Vec::from_iter(encryption.plain.iter().map(describe)),
        };
        notices.extend(problems.into_iter().map(|(what, hint)| {
            let text = format!("node {} {what}", node.name);
            Finding {
                hint: Some(hint),
                ..about_node(FindingCode::NodeNotEncrypted, &node.name, text)
            }
        }));
    }
    notices
}

/// Returns the end of a sentence about the node, and a hint.
fn without_disk_key(node: &Node) -> (String, String) {
    let content = match node.role {
        NodeRole::Witness => "its keys",
        NodeRole::Data | NodeRole::Storage => "its keys, grains and copies",
    };
    let what = format!("has no disk key, so SCRAP does not encrypt {content}");
    (what, format!("convert it with `scrapd encrypt`: {GUIDE}"))
}

/// Returns the end of a sentence about the node, and a hint.
fn describe(PlainData { kind, name }: &PlainData) -> (String, String) {
    let (what, hint) = match kind {
        PlainKind::Directories => (
            "its grains and copies",
            "only ZFS encrypts them: docs/containers.md#change-a-node-that-is-in-use".to_owned(),
        ),
        PlainKind::Unconverted => {
            ("its grains and copies", format!("repeat `scrapd encrypt` there: {GUIDE}"))
        }
        PlainKind::Replaced => (
            "the copies from before its encryption",
            format!(
                "when the cluster is healthy, run `zfs destroy -r {name}` there. The data stays readable until you overwrite the disks: docs/encryption.md#erase-the-old-data"
            ),
        ),
        PlainKind::Adopted => (
            "an adopted dataset",
            "copy its files into a new volume, and remove the adopted one".to_owned(),
        ),
    };
    (format!("keeps {what} unencrypted, in {name}"), hint)
}
