//! The file in which the backend records what it has loaded, so that a restart of the daemon ends no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use scrap_host_os::files::ignore_not_found;
use serde::{Deserialize, Serialize};

use crate::error::NetError;

/// Contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Hash of the rules whose load was completed, including the end of the connections that they do not allow.
    pub(super) rules: Option<String>,
    /// Hash of the listing that `pfctl` returned after the last load.
    pub(super) listing: Option<String>,
    /// Whether states can exist that pf has created without the rules of SCRAP.
    pub(super) has_foreign_states: bool,
    /// Labels of the rules that can have states.
    pub(super) labels: BTreeSet<String>,
    /// The networks that the rules block for all grains.
    pub(super) unreachable: BTreeSet<String>,
    /// The running jail of each host end.
    pub(super) jails: BTreeMap<String, String>,
}

impl Record {
    /// Returns whether the anchor contains rules of SCRAP.
    pub(super) fn has_rules(&self) -> bool {
        self.listing.is_some()
    }

    /// Notes that pf has not evaluated the rules of SCRAP for some time.
    pub(super) fn forget_rules(&mut self) {
        (self.rules, self.listing, self.has_foreign_states) = (None, None, true);
    }

    /// Reads the file. A missing or damaged one is an empty record, with which the backend loads all rules again.
    pub(super) fn read(path: &Path) -> Result<Self, NetError> {
        match fs::read(path) {
            Ok(text) => Ok(serde_json::from_slice(&text).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(failed(path, error)),
        }
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), NetError> {
        let new = path.with_extension("new");
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        text.and_then(|text| fs::write(&new, text))
            .and_then(|()| fs::rename(&new, path))
            .map_err(|error| failed(path, error))
    }

    pub(super) fn remove(path: &Path) -> Result<(), NetError> {
        ignore_not_found(fs::remove_file(path)).map_err(|error| failed(path, error))
    }
}

fn failed(path: &Path, source: io::Error) -> NetError {
    NetError::Host {
        problem: format!("cannot use {}, which records the loaded rules: {source}", path.display()),
        hint: "make sure that its folder exists and has free space".to_owned(),
    }
}
