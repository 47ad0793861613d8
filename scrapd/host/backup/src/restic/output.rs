//! The tags that SCRAP gives to snapshots of restic, and the JSON that restic prints.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

use scrap_host_storage::file_tree::FolderEntry;
use scrap_schema::api::FileKind;
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Result, TargetErrorKind};
use crate::item::{Label, Stored, Subject};

/// The tag and the host name of all snapshots of SCRAP.
pub(super) const TAG: &str = "scrap";

/// Returns the tags for a label. People select snapshots by the second one, such as `grain=mail`.
pub(super) fn tags(label: &Label) -> String {
    let (Label { name, cluster, id, .. }, (kind, subject)) = (label, label.subject.words());
    let trial = if label.is_trial { "trial-" } else { "" };
    format!("{TAG},{trial}{kind}={name},id={kind}.{subject}.{cluster}.{id}")
}

/// Returns the tag with the owner, the group and the mode of the top folder, which restic does not store.
pub(super) fn top_tag(about: &Metadata) -> String {
    format!("top={}:{}:{:o}", about.uid(), about.gid(), about.mode() & 0o7777)
}

/// Returns these three from the JSON of one snapshot.
pub(super) fn top(json: &str) -> Result<Option<[u32; 3]>> {
    let all: serde_json::Value = parse(json)?;
    let numbers = |tag: &serde_json::Value| {
        let (user, rest) = tag.as_str()?.strip_prefix("top=")?.split_once(':')?;
        let (group, mode) = rest.split_once(':')?;
        Some([user.parse().ok()?, group.parse().ok()?, u32::from_str_radix(mode, 8).ok()?])
    };
    Ok(all.pointer("/0/tags").and_then(|tags| tags.as_array()?.iter().find_map(numbers)))
}

/// Formats a time in UTC for `restic backup --time`.
pub(super) fn time(at: Timestamp) -> String {
    at.to_string().replace('T', " ").chars().take("2026-01-01 00:00:00".len()).collect()
}

/// Returns the id of a snapshot as restic shows it. Old versions report no more of a new one.
pub(super) fn short_id(id: &str) -> String {
    id.chars().take(8).collect()
}

pub(super) fn parse<T: DeserializeOwned>(json: &str) -> Result<T> {
    let invalid =
        |error| TargetErrorKind::Other.error(format!("cannot read the output of restic: {error}"));
    serde_json::from_str(json).map_err(invalid)
}

/// Returns the snapshots that have a label.
pub(super) fn snapshots(json: &str) -> Result<Vec<Stored>> {
    #[derive(Deserialize)]
    struct Snapshot {
        id: String,
        time: Timestamp,
        #[serde(default)]
        tags: Vec<String>,
    }
    let stored = |snapshot: Snapshot| {
        let label = snapshot.tags.iter().find_map(|tag| tag.strip_prefix("id="))?;
        let [kind, subject, cluster, id] = label.split('.').collect::<Vec<_>>().try_into().ok()?;
        Some(Stored {
            subject: Subject::parse(kind, subject)?,
            cluster: cluster.parse().ok()?,
            id: id.parse().ok()?,
            time: snapshot.time,
            location: short_id(&snapshot.id),
        })
    };
    let all: Option<Vec<Snapshot>> = parse(json)?;
    Ok(all.into_iter().flatten().filter_map(stored).collect())
}

/// Returns the ids in the output of `restic snapshots --json`.
pub(super) fn ids(json: &str) -> Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Snapshot {
        id: String,
    }
    let all: Option<Vec<Snapshot>> = parse(json)?;
    Ok(all.into_iter().flatten().map(|snapshot| snapshot.id).collect())
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
pub(super) struct Summary {
    pub(super) snapshot_id: String,
    pub(super) total_bytes_processed: u64,
    pub(super) data_added: u64,
}

/// A line of `restic ls --json`.
#[derive(Deserialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) path: String,
    r#type: String,
    #[serde(default)]
    size: u64,
    mtime: Timestamp,
}

impl Entry {
    pub(super) fn is_folder(&self) -> bool {
        self.r#type == "dir"
    }
}

/// Returns the kind of a file with this `type`.
pub(super) fn file_kind(name: &str) -> FileKind {
    match name {
        "file" => FileKind::File,
        "dir" => FileKind::Folder,
        "symlink" => FileKind::Link,
        _ => FileKind::Other,
    }
}

impl From<Entry> for FolderEntry {
    fn from(entry: Entry) -> Self {
        let kind = file_kind(&entry.r#type);
        Self {
            name: entry.name.into_bytes(),
            kind,
            size: Bytes(entry.size),
            modified: entry.mtime,
            target: None,
        }
    }
}

/// A lock in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryLock {
    /// The machine of its owner.
    pub hostname: String,
    /// The process of its owner.
    pub pid: i32,
    /// When its owner last renewed it.
    pub time: Timestamp,
}

/// Returns the text of a line that restic has printed to stderr. With `--json`, some versions print objects.
pub(super) fn message(line: &str) -> String {
    let Ok(object) = serde_json::from_str::<serde_json::Value>(line) else {
        return line.trim().to_owned();
    };
    let parts = ["/message", "/item", "/error/message"].map(|at| object.pointer(at)?.as_str());
    parts.into_iter().flatten().collect::<Vec<_>>().join(": ").replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use scrap_schema::id::{ClusterId, GrainId};
    use scrap_schema::snapshot::Guid;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_snapshots_with_a_label_are_listed() {
        let (subject, cluster, id) = (Subject::Grain(GrainId(7)), ClusterId(1), Guid(2));
        let time: Timestamp = "2026-12-01T09:00:00Z".parse().unwrap();
        let name = "mail".parse().unwrap();
        let tags = tags(&Label { subject, name, cluster, is_trial: false, id, time });
        let tags: Vec<&str> = tags.split(',').collect();
        let listed = json!([
            {"id": "1c38307e728c539f", "time": "2026-12-01T10:00:00+01:00", "tags": tags},
            {"id": "8d642daa016e38c4", "time": "2026-12-01T10:00:00Z", "tags": ["scrap", "id=1"]},
            {"id": "e85c3d43016e38c4", "time": "2026-12-01T10:00:00Z"},
        ]);
        let expected = Stored { subject, cluster, id, time, location: "1c38307e".to_owned() };
        assert_eq!(snapshots(&listed.to_string()).unwrap(), [expected]);
        assert_eq!(snapshots("null").unwrap(), []);
        assert_eq!(super::time(time), "2026-12-01 09:00:00");
    }
}
