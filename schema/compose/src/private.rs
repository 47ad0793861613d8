//! Fills the secret of an application: values of variables, secrets, configs, and bound files and folders.
//!
//! **Invariant:** the JSON of the secret is smaller than 64 KiB. A folder is in it completely or not at all.

use std::io::{self, ErrorKind};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use scrap_schema::api::FileRole;
use scrap_schema::spec::app::{
    MountKind, PrivateValues, ProjectFile, ServiceMount, is_volume_path,
};

use crate::bound::{EDITS_ARRIVE, EXCHANGE, InSecret};
use crate::load::join;
use crate::mounts::mount;
use crate::yaml::{Node, TOO_LARGE, spend};
use crate::{Entry, Reader};

const SECRET_BYTES_MAX: usize = (64 << 10) - 1;
/// Upper limit of the JSON around the path and the content of a file.
const FILE_OVERHEAD_BYTES: usize = 32;
const NO_ROOM: &str = "variables and files of a project must fit into 64 KiB";
const USE_VOLUME: &str = "put large files into a directory, and bind it in `volumes`";

pub(crate) const NOT_SHARED: &str =
    "these folders are in the grain, and are not shared with this machine";

fn file(mode: u32, content: &[u8]) -> ProjectFile {
    ProjectFile { mode: mode & 0o777, base64: STANDARD.encode(content) }
}

impl Reader<'_> {
    /// Stores a value under this name, with a number if the name has another value. Returns its placeholder.
    pub(crate) fn placeholder(&mut self, name: &str, value: &str) -> String {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let variables = &mut self.state.private.variables;
        let (mut unique, mut number) = (name.clone(), 1);
        // Without budget, `fill_folders` refuses the project.
        while spend(&mut self.budget, unique.len() + value.len()).is_some()
            && variables.entry(unique.clone()).or_insert_with(|| value.to_owned()) != value
        {
            number += 1;
            unique = format!("{name}_{number}");
        }
        format!("${{{unique}}}")
    }

    /// Returns whether a path exists, and lists it as missing otherwise.
    pub(crate) fn require(&mut self, at: &Node, path: &str) -> bool {
        let exists = self.exists(path);
        if !exists {
            self.lack(at, path, &ErrorKind::NotFound.into());
        }
        exists
    }

    /// Lists a file as missing.
    pub(crate) fn lack(&mut self, at: &Node, path: &str, error: &io::Error) {
        let (message, hint) = match error.kind() {
            ErrorKind::NotFound => {
                (format!("`{path}` does not exist"), "create it, or correct the path")
            }
            _ => (format!("cannot read `{path}`: {error}"), "make it a file that you can read"),
        };
        self.state.missing.add(at, "", &message, hint);
    }

    /// Returns whether the secret has room for a file beside those that it has.
    pub(crate) fn fits(&self, source: &str, content: &[u8]) -> bool {
        let private = &self.state.private;
        let used = || serde_json::to_vec(private).map_or(SECRET_BYTES_MAX, |json| json.len());
        let needed = source.len() + content.len().div_ceil(3) * 4 + FILE_OVERHEAD_BYTES;
        private.files.contains_key(source) || used() + needed <= SECRET_BYTES_MAX
    }

    pub(crate) fn add_file(&mut self, at: &Node, source: &str, mode: u32, content: &[u8]) {
        if content.len() > SECRET_BYTES_MAX / 4 * 3 {
            let message = format!("the file in line {} is too large: {NO_ROOM}", at.line);
            self.refuse(at, &message, USE_VOLUME);
        } else if spend(&mut self.budget, content.len()).is_some() {
            self.state.private.files.insert(source.to_owned(), file(mode, content));
        }
    }

    /// Translates an entry of `secrets` or `configs` of a service.
    pub(crate) fn named_file(
        &mut self,
        root: &Node,
        section: &str,
        item: &Node,
    ) -> Option<ServiceMount> {
        if item.is_map() {
            self.check_keys(item, "source target mode uid gid");
            self.unused(item, &format!("{section}."), "uid gid");
        }
        let at = item.get("source").unwrap_or(item);
        let name = self.scalar(at)?;
        let definition = self.declared(root, section, &name, at)?;
        let folder = if section == "secrets" { "/run/secrets" } else { "/" };
        let target = join(folder, &self.string(item, "target").unwrap_or(name.clone()));
        if section == "secrets" && self.is_external(definition) {
            self.cluster_secret(&name, &target, definition);
            return None;
        }
        self.unused(
            definition,
            &format!("{section}."),
            "name labels driver driver_opts template_driver",
        );
        let mode = self.mode(item, "mode");
        if mode.is_none() && definition.get("file").is_some() {
            let message =
                "these secrets and configs get the mode 0444 instead of that of their file";
            self.note_item(at, message, &name, "`mode` sets another one");
        }
        // The file belongs to the user of the service, so the user for which `uid` or `gid` is meant reads it as any other.
        let has_owner = item.get("uid").or(item.get("gid")).is_some();
        let mode = mode.map(|mode| if has_owner { mode | 0o444 } else { mode });
        let variant = mode.map(|mode| format!("@{mode:o}")).unwrap_or_default();
        let source = format!("_{section}/{name}{variant}");
        if let Some((executable, content)) = self.content(section, &name, definition) {
            self.add_file(definition, &source, mode.unwrap_or(0o444 | executable), &content);
        }
        Some(ServiceMount { read_only: true, ..mount(MountKind::Project, &source, &target) })
    }

    /// Reads permission bits.
    pub(crate) fn mode(&mut self, block: &Node, key: &str) -> Option<u32> {
        let is_quoted = block.get(key).is_some_and(|mode| mode.quoted);
        self.parsed(block.get(key), ("a mode", "0444"), |text| {
            let radix = if is_quoted || text.starts_with('0') { 8 } else { 10 };
            u32::from_str_radix(text.trim_start_matches("0o"), radix).ok()
        })
    }

    /// Gives the present service a secret of the cluster, which is always at `/run/secrets/NAME`.
    fn cluster_secret(&mut self, key: &str, target: &str, definition: &Node) {
        let name = self.string(definition, "name").unwrap_or_else(|| key.to_owned());
        match name.parse().ok().filter(|_| target == format!("/run/secrets/{name}")) {
            Some(secret) => {
                self.state.named.1.push(secret);
                let hint = "store each one with `scrapctl secret set NAME`";
                let message = "these external secrets are secrets of the cluster";
                self.note_item(definition, message, &name, hint);
            }
            None => {
                let message = format!(
                    "the external secret `{name}` has another name than its file, or one that a secret of the cluster cannot have"
                );
                let hint = "use only a-z, 0-9 and `-`, without `name` and `target`; or give it `file` instead of `external`";
                self.invalid(definition, &message, hint);
            }
        }
    }

    /// Returns the permissions to execute a secret or a config, and its content.
    fn content(&mut self, section: &str, name: &str, definition: &Node) -> Option<(u32, Vec<u8>)> {
        if let Some(content) = definition.get("content") {
            return Some((0, self.text(content)?.plain().into_bytes()));
        }
        if let Some(variable) = self.string(definition, "environment") {
            let value = self.variable(&variable);
            if value.is_none() {
                let message = format!("the variable `{variable}` needs a value");
                self.state.missing.add(definition, "", &message, "set it in `.env`");
            }
            return Some((0, value?.into_bytes()));
        }
        let at = definition.get("file").unwrap_or(definition);
        let Some(path) = definition.get("file").and_then(|file| self.path(file)) else {
            let message = format!("`{name}` has no content in the project");
            self.invalid(at, &message, "give it `file` or `environment`, and remove `external`");
            return None;
        };
        match self.files.read(&path) {
            Ok(Entry::File { mode, content }) => {
                let role = if section == "secrets" { FileRole::Secret } else { FileRole::Bound };
                self.record(&path, role, mode, &content);
                return Some((mode & 0o111, content));
            }
            Ok(Entry::Folder(_)) => self.lack(at, &path, &ErrorKind::IsADirectory.into()),
            Err(error) => self.lack(at, &path, &error),
        }
        None
    }

    /// Adds the files of the bound folders, as far as the variables and the single files leave room.
    pub(crate) fn fill_folders(&mut self, root: &Node) {
        let used = serde_json::to_vec(&self.state.private).map_or(usize::MAX, |json| json.len());
        let Some(mut room) = SECRET_BYTES_MAX.checked_sub(used).filter(|_| self.budget > 0) else {
            let message = if self.budget > 0 { NO_ROOM } else { TOO_LARGE };
            return self.refuse(&Node::at(&root.source, 0), message, USE_VOLUME);
        };
        for (source, (path, at)) in std::mem::take(&mut self.state.folders) {
            let needed = source.len() + FILE_OVERHEAD_BYTES;
            let read = self.read_folder(&path, &source, room.saturating_sub(needed));
            let is_followed = self.is_only_read(&source);
            match &read {
                Ok((found, _)) if is_followed => self.record_directory(&path, &source, found),
                _ => self.source.get_mut().left_out.extend([join("", &path)]),
            }
            match read {
                Ok((found, left)) => {
                    room = left;
                    let in_secret = if is_followed { InSecret::Followed } else { InSecret::Once };
                    self.copy_later(&at, &path, &source, in_secret);
                    if is_followed {
                        self.state.private.followed.push(source);
                        let message = "these folders are copied to the grain by each `apply`, for the user of their service";
                        self.note_item(&at, message, &path, "");
                    } else if found == PrivateValues::default() {
                        self.note_item(&at, NOT_SHARED, &path, EXCHANGE);
                    } else {
                        self.note_item(&at, EDITS_ARRIVE, &path, EXCHANGE);
                    }
                    self.state.private.files.extend(found.files);
                    self.state.private.directories.extend(found.directories);
                }
                Err(reason) => self.copy_large(&at, (&path, &source), reason),
            }
        }
    }

    /// Returns whether no service can write to a bound folder, or to a part of it.
    pub(crate) fn is_only_read(&self, source: &str) -> bool {
        let mounts = self.state.app.services.values().flat_map(|it| &it.mounts);
        let mut written = mounts.filter(|it| it.kind == MountKind::Folder && !it.read_only);
        !written.any(|it| {
            Path::new(source).starts_with(&it.source) || Path::new(&it.source).starts_with(source)
        })
    }

    /// Returns the content of a folder, and the room that it leaves. Stops reading when the room is used up.
    fn read_folder(
        &self,
        path: &str,
        top: &str,
        mut room: usize,
    ) -> Result<(PrivateValues, usize), String> {
        let mut found = PrivateValues::default();
        let mut visits = SECRET_BYTES_MAX / FILE_OVERHEAD_BYTES;
        let mut pending = vec![(path.to_owned(), top.to_owned())];
        while let Some((path, source)) = pending.pop() {
            if !is_volume_path(&source) {
                return Err(format!("`{path}` is not a usable path"));
            }
            let name = serde_json::Value::from(source.as_str()).to_string();
            let entry = self.files.read(&path);
            match entry.map_err(|error| format!("cannot read `{path}`: {error}"))? {
                Entry::Folder(names) if names.is_empty() && source != top => {
                    room = room.checked_sub(name.len() + FILE_OVERHEAD_BYTES).ok_or(NO_ROOM)?;
                    found.directories.insert(source);
                }
                Entry::Folder(names) => {
                    visits = visits.checked_sub(names.len()).ok_or(NO_ROOM)?;
                    pending
                        .extend(names.iter().map(|it| (join(&path, it), format!("{source}/{it}"))));
                }
                Entry::File { .. } if self.state.private.files.contains_key(&source) => (),
                Entry::File { mode, content } => {
                    let bytes = name.len() + content.len().div_ceil(3) * 4 + FILE_OVERHEAD_BYTES;
                    room = room.checked_sub(bytes).ok_or(NO_ROOM)?;
                    found.files.insert(source, file(mode, &content));
                }
            }
        }
        Ok((found, room))
    }
}
