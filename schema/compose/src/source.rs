//! Records what a translation reads, so that the project can be edited and translated again without its directory.
//!
//! **Invariant:** the source of a project translates to the same services and the same secret, once its grain exists.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use scrap_schema::api::{FileRole, ProjectSource, SourceContent, SourceFile};
use scrap_schema::spec::app::{App, PrivateValues};

use crate::load::join;
use crate::{Entry, Files, Project, Reader, Remark};

mod edit;
mod view;

pub use edit::edit;
pub(crate) use view::names_a_secret;
pub use view::{files, variables};

/// The name of a compose file that has none.
pub const MAIN_FILE: &str = "compose.yaml";

/// Translates a source, like [`crate::translate`].
///
/// # Errors
/// Returns all reasons why SCRAP cannot run the project.
pub fn translate(source: &ProjectSource, present: Option<&App>) -> Result<Project, Vec<Remark>> {
    let mut project = crate::translate(&source.compose_files, &source.directory, source, present)?;
    project.source.left_out.extend(source.left_out.iter().cloned());
    Ok(project)
}

/// Adds or replaces a text file. A new one is executable if it is a script.
pub fn write(source: &mut ProjectSource, path: &str, text: String) {
    let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
    let content = SourceContent::Text(text);
    let new = SourceFile { role: FileRole::Bound, mode, content: content.clone(), raw: false };
    let file = source.files.entry(join("", path)).or_insert(new);
    file.content = content;
}

fn bytes(file: &SourceFile) -> io::Result<Vec<u8>> {
    match &file.content {
        SourceContent::Text(text) => Ok(text.clone().into_bytes()),
        SourceContent::Base64(text) => STANDARD.decode(text).map_err(io::Error::other),
    }
}

impl Files for ProjectSource {
    fn read(&self, path: &str) -> io::Result<Entry> {
        let path = join("", path);
        if let Some(file) = self.files.get(&path) {
            // A file that no service got so far has no mode.
            let mode = if file.mode == 0 { 0o644 } else { file.mode };
            return Ok(Entry::File { mode, content: bytes(file)? });
        }
        let prefix = if path == "." { "" } else { &path };
        let name_in_it = |other: &String| {
            let first = Path::new(other).strip_prefix(prefix).ok()?.components().next()?;
            let Component::Normal(name) = first else { return None };
            Some(name.to_string_lossy().into_owned())
        };
        let names: BTreeSet<String> =
            self.files.keys().chain(&self.directories).filter_map(name_in_it).collect();
        let exists = !names.is_empty() || self.directories.contains(&path);
        match exists && !self.left_out.contains(&path) {
            true => Ok(Entry::Folder(names.into_iter().collect())),
            false => Err(ErrorKind::NotFound.into()),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.environment.get(name).cloned()
    }

    /// A file stays hidden when an edit gives it another use.
    fn is_secret(&self, path: &str) -> bool {
        self.files.get(&join("", path)).is_some_and(|it| it.role >= FileRole::Secret)
    }
}

impl Reader<'_> {
    /// Records a file that the project uses. `mode` is 0 unless a service gets the file.
    pub(crate) fn record(&mut self, path: &str, role: FileRole, mode: u32, content: &[u8]) {
        let role = if self.files.is_secret(path) { role.max(FileRole::Secret) } else { role };
        let content = match str::from_utf8(content) {
            Ok(text) => SourceContent::Text(text.to_owned()),
            Err(_) => SourceContent::Base64(STANDARD.encode(content)),
        };
        let new = SourceFile { role, mode: 0, content, raw: false };
        let file = self.source.get_mut().files.entry(join("", path)).or_insert(new);
        (file.role, file.mode) = (file.role.max(role), file.mode | mode & 0o777);
    }

    /// Records a bound directory whose files the grain follows. `found` has them below `top`.
    pub(crate) fn record_directory(&mut self, path: &str, top: &str, found: &PrivateValues) {
        let in_project = |it: &str| join(path, &format!("./{}", it.trim_start_matches(top)));
        for (place, file) in &found.files {
            let content = crate::export::content(file).unwrap_or_default();
            self.record(&in_project(place), FileRole::Bound, file.mode, &content);
        }
        let empty = found.directories.iter().map(|it| in_project(it));
        self.source.get_mut().directories.extend(empty.chain([join("", path)]));
    }

    /// Returns and records a variable of the process.
    pub(crate) fn process_variable(&self, name: &str) -> Option<String> {
        let value = self.files.variable(name)?;
        self.source.borrow_mut().environment.insert(name.to_owned(), value.clone());
        Some(value)
    }

    /// Returns what was recorded. A compose file from stdin gets a name.
    pub(crate) fn finish_source(&mut self, directory: &str) -> ProjectSource {
        let mut source = ProjectSource { directory: directory.to_owned(), ..self.source.take() };
        if !source.files.contains_key(MAIN_FILE)
            && let Some(file) = source.files.remove("-")
        {
            source.files.insert(MAIN_FILE.to_owned(), file);
            let from_stdin = source.compose_files.iter_mut().filter(|it| *it == "-");
            from_stdin.for_each(|it| MAIN_FILE.clone_into(it));
        }
        source
    }
}
