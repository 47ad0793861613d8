//! Lists the bound files and directories that a client copies into the grain before their services start.
//!
//! **Invariant:** no listed path has a place that a service of the existing grain uses.

use std::path::Path;

use scrap_schema::spec::app::{App, HASHED_COPIES, MountKind};

use crate::yaml::Node;
use crate::{Project, Reader, Remark};

pub(crate) const COPIED_ONCE: &str =
    "these paths are copied to the grain at their first use, and are not shared with this machine";
pub(crate) const EDITS_ARRIVE: &str = "these paths are copied to the grain at their first use, and each `apply` brings \
    your edits of text files. What services write is only in the grain";
pub(crate) const EXCHANGE: &str = "copy files with `scrapctl push FILE GRAIN:/volumes/_project/DIR` \
    (`_host/DIR` for an absolute path) and `pull`, \
    and a service's own data with `--keep-owners`: docs/files.md; to mount a shared volume instead, see docs/volumes.md#compose-files";

/// A bound path that exists on the machine of the project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundPath {
    /// The path, as [`crate::Files`] takes it.
    pub path: String,
    /// Its place below `/volumes` of the grain.
    pub source: String,
    /// What the grain gets of it without a copy.
    pub in_secret: InSecret,
    /// The file and the line of its mount.
    place: (String, u32),
    /// The place with an older copy, which the grain mounts until now.
    replaces: Option<String>,
}

/// What the secret of an application has of a bound path. It keeps neither owners nor links nor times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InSecret {
    /// Its files in each version, because services only read them.
    Followed,
    /// Its first files.
    Once,
    /// Nothing, for this reason.
    Impossible(String),
    /// Nothing, because it is outside of the project.
    Outside,
}

impl Project {
    /// Adapts the project to a client that cannot copy bound paths. `hint` names one that can.
    pub fn without_copies(&mut self, hint: &str) {
        for BoundPath { path, source, in_secret, place: (file, line), replaces } in
            self.bound.drain(..)
        {
            let path = path.escape_debug();
            replaces.iter().for_each(|old| move_mounts(&mut self.app, &source, old));
            let (list, message) = match in_secret {
                _ if replaces.is_some() => {
                    (&mut self.notices, format!("edits of `{path}` are not copied"))
                }
                InSecret::Followed => continue,
                InSecret::Once => (
                    &mut self.notices,
                    format!("`{path}` is copied without owners, links and times"),
                ),
                InSecret::Outside => {
                    (&mut self.notices, format!("`{path}` becomes an empty volume"))
                }
                InSecret::Impossible(why) => {
                    (&mut self.missing, format!("cannot copy `{path}` with the project: {why}"))
                }
            };
            list.push(Remark { file, line: Some(line), message, hint: Some(hint.to_owned()) });
        }
    }
}

fn move_mounts(app: &mut App, from: &str, to: &str) {
    let mounts = app.services.values_mut().flat_map(|it| &mut it.mounts);
    mounts.filter(|it| it.source == from).for_each(|it| to.clone_into(&mut it.source));
}

impl Reader<'_> {
    /// Records a bound path, unless a service of the grain has used its place.
    pub(crate) fn copy_later(&mut self, at: &Node, path: &str, source: &str, in_secret: InSecret) {
        let has_run = self.present.filter(|app| app.incoming.is_none());
        let mut mounts =
            has_run.iter().flat_map(|it| it.services.values()).flat_map(|it| &it.mounts);
        let is_used = mounts.any(|it| {
            let is_inside = Path::new(source).starts_with(&it.source);
            it.kind == MountKind::Folder && (is_inside || Path::new(&it.source).starts_with(source))
        });
        if !is_used && self.state.bound.iter().all(|it| it.source != source) {
            let (path, place) = (self.expand_home(path), (at.source.name.clone(), at.line));
            self.state.bound.push(BoundPath {
                path,
                source: source.to_owned(),
                in_secret,
                place,
                replaces: None,
            });
        }
    }

    /// Records a path that the secret cannot contain. Call it after the mounts of all services are translated.
    pub(crate) fn copy_large(&mut self, at: &Node, (path, source): (&str, &str), reason: String) {
        let hash = self.is_only_read(source).then(|| self.files.hash(&self.expand_home(path)));
        let Some(hash) = hash.flatten() else {
            self.note_item(at, EDITS_ARRIVE, path, EXCHANGE);
            return self.copy_later(at, path, source, InSecret::Impossible(reason));
        };
        let name = source.rsplit('/').next().unwrap_or_default();
        let hashed = format!("{HASHED_COPIES}/{hash}-{name:.40}");
        move_mounts(&mut self.state.app, source, &hashed);
        let message = "these paths are copied to the grain by each `apply` after an edit";
        self.note_item(at, message, path, "");
        self.copy_later(at, path, &hashed, InSecret::Impossible(reason));
        let replaces = self.has_volume(source).then(|| source.to_owned());
        if let Some(bound) = self.state.bound.last_mut().filter(|it| it.source == hashed) {
            bound.replaces = replaces;
        }
    }
}
