//! What the supervisor remembers about each service. The record is in the dataset of the grain, so it moves with the
//! data, and an undo restores it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Context as _, Result, read_json};

pub(super) const SERVICES: &str = "/app.services.json";

pub(super) type Records = BTreeMap<String, Record>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Set while a user has stopped the service, also after an update. Contains the hash of its definition.
    pub(super) stopped: Option<String>,
    /// `None` until the service was up.
    pub(super) ports: Option<SeenPorts>,
}

/// The TCP ports of a service when it was last up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SeenPorts {
    /// The digest of its image.
    pub(super) image: Option<String>,
    /// The ports that the image declares, and on which it listened. Without declared or published ports: all on which it
    /// listened.
    pub(super) declared: BTreeSet<u16>,
    /// The published ports that accepted no connections.
    pub(super) closed: BTreeSet<u16>,
}

/// Reads a record. One that is missing or damaged is empty.
pub(super) fn load<T: DeserializeOwned + Default>(path: &str) -> T {
    read_json(Path::new(path)).unwrap_or_default()
}

/// Replaces a record in one step.
pub(super) fn store(path: &str, value: &impl Serialize) -> Result<()> {
    let (new, work) = (format!("{path}.new"), format!("write {path}"));
    fs::write(&new, serde_json::to_vec(value).cannot(&work)?).cannot(&work)?;
    fs::rename(new, path).cannot(&work)
}
