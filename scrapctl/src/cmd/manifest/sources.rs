//! Finds manifests and compose projects in files and directories.
//!
//! **Invariant:** a file that the user names is never skipped. Neither is an invalid file that is recognizable as a
//! manifest or a project, because `--prune` would remove its grain.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use scrap_compose::is_compose;
use scrap_schema::manifest::{Manifest, ManifestKind, parse};
use scrap_schema::problem::FieldError;
use scrap_schema::strict::{SAVE_AS_UTF8, decode_text};

use crate::cmd::Ctx;
use crate::cmd::compose::{self, LocalProject, confine};
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Number of skipped files that a note names.
const SKIPPED_SHOWN: usize = 10;
const NAME_EACH: &str = "name each project and each manifest with -f, without -R";

/// The input of `apply`.
#[derive(Default)]
pub(in crate::cmd) struct Sources {
    pub(in crate::cmd) manifests: Vec<Manifest>,
    pub(in crate::cmd) projects: Vec<LocalProject>,
}

impl Sources {
    /// Reads files and directories. With a `checkout`, the paths are relative to it, and nothing outside of it is read.
    pub(in crate::cmd) fn read(
        ctx: &Ctx,
        paths: &[PathBuf],
        recursive: bool,
        checkout: Option<&Path>,
    ) -> Result<Self> {
        let Search { texts, skipped, mut closed, .. } = Search::run(paths, recursive, checkout)?;
        if !skipped.is_empty() {
            let shown: Vec<_> = skipped.iter().take(SKIPPED_SHOWN).map(|it| clean(it)).collect();
            let more = if skipped.len() > SKIPPED_SHOWN { ", and more" } else { "" };
            let below = if recursive { "" } else { ". -R reads subdirectories" };
            ctx.print.note(&format!(
                "note: skipped {}{more}; to apply such a file, name it with -f{below}",
                shown.join(", ")
            ));
        }
        let found = Vec::from_iter(
            texts.iter().map(|it| PathBuf::from(&it.0)).filter(|it| !paths.contains(it)),
        );
        let (composed, texts): (Vec<_>, _) = texts.into_iter().partition(|(name, text)| {
            is_compose(text) || stem(name) == "compose" && !is_manifest(text)
        });
        let mut sources = Self { manifests: parse_texts(texts)?, projects: Vec::new() };
        let grains =
            sources.manifests.iter().filter(|it| matches!(it.kind, ManifestKind::Grain(_)));
        let mut names = BTreeSet::from_iter(grains.map(|it| it.metadata.name.clone()));
        let mut projects = Vec::new();
        // A file with a default name begins a project. Other files override the one before them.
        for group in composed.chunk_by(|_, (next, _)| stem(next) != "compose") {
            let files: Vec<PathBuf> = group.iter().map(|(name, _)| name.into()).collect();
            let mut project = LocalProject::open(&files, checkout)?;
            if group.len() < composed.len() || checkout.is_some() {
                project.prefix.extend(files.first().and_then(|it| it.parent()));
            }
            projects.push((group.first().map_or("", |it| &it.0), project));
        }
        remove_included(&mut projects, &found);
        for (file, project) in projects {
            if let Some(name) = project.name().ok().and_then(|it| names.replace(it)) {
                return Err(CommandFailure::usage_with_hint(
                    format!("`{file}` defines grain {name} a second time"),
                    "set another `name:` at its top",
                ));
            } else if checkout.is_none() {
                reject_files_in_data(&project, &found)?;
                closed.retain(|(folder, _)| !has_data(&project, folder));
            }
            sources.projects.push(project);
        }
        let Some((folder, error)) = closed.first() else { return Ok(sources) };
        Err(CommandFailure::usage_with_hint(
            format!("cannot search `{}` for projects: {error}", folder.display()),
            NAME_EACH,
        ))
    }
}

/// Removes the projects that were found in a directory and are part of another one. Those that include each other
/// stay, so that their error is reported.
fn remove_included(projects: &mut Vec<(&str, LocalProject)>, found: &[PathBuf]) {
    let resolve =
        |local: &LocalProject, file: &str| local.folder.path.join(file).canonicalize().ok();
    let parts = |(_, local): &(&str, LocalProject)| {
        let files = scrap_compose::included_by(&local.names, &local.folder);
        let files = BTreeSet::from_iter(files.iter().filter_map(|it| resolve(local, it)));
        let own = resolve(local, local.names.first()?)?;
        (!files.contains(&own)).then_some(files)
    };
    let included: BTreeSet<PathBuf> = projects.iter().filter_map(parts).flatten().collect();
    projects.retain(|(file, local)| {
        let own = local.names.first().and_then(|it| resolve(local, it));
        !found.contains(&PathBuf::from(file)) || own.is_none_or(|it| !included.contains(&it))
    });
}

/// Returns the place that a directory below a project would have in its grain.
fn place_of(local: &LocalProject, folder: &Path) -> Option<PathBuf> {
    let folder = std::path::absolute(folder).ok()?;
    let below = folder.strip_prefix(&local.folder.path).ok()?;
    below.file_name().map(|_| Path::new("_project").join(below))
}

/// Returns whether a project binds a directory, or a path above or below it. An invalid project fails later anyway.
fn has_data(local: &LocalProject, folder: &Path) -> bool {
    let Some(place) = place_of(local, folder) else { return false };
    let Ok(project) = local.read(None) else { return true };
    let mut mounts =
        project.app.services.values().flat_map(|it| &it.mounts).filter(|it| !it.source.is_empty());
    mounts.any(|it| place.starts_with(&it.source) || Path::new(&it.source).starts_with(&place))
}

/// Fails if a file was found in a directory that a service writes. Any user of this service can have put it there.
fn reject_files_in_data(local: &LocalProject, found: &[PathBuf]) -> Result<()> {
    let mut inner =
        found.iter().filter_map(|file| Some((file, place_of(local, file.parent()?)?))).peekable();
    let Some(project) = inner.peek().and_then(|_| local.read(None).ok()) else { return Ok(()) };
    let written =
        || project.app.services.values().flat_map(|it| &it.mounts).filter(|it| !it.read_only);
    let is_data = |place: &Path| {
        written().any(|it| it.source.starts_with("_project/") && place.starts_with(&it.source))
    };
    let Some((file, _)) = inner.find(|(_, place)| is_data(place)) else { return Ok(()) };
    Err(CommandFailure::usage_with_hint(
        format!(
            "`{}` is among the data of project {}, so it may not be yours",
            file.display(),
            project.name
        ),
        NAME_EACH,
    ))
}

fn stem(file: &str) -> &str {
    let stem = Path::new(file).file_stem().and_then(|it| it.to_str());
    stem.unwrap_or_default().trim_start_matches("docker-")
}

/// Returns whether a text is meant as a manifest, even if it has errors.
fn is_manifest(text: &str) -> bool {
    let is_json = text.trim_start().starts_with(['{', '[']);
    let top = text.lines().filter(|line| is_json || !line.starts_with([' ', '#']));
    let top = top.collect::<String>().replace([' ', '\u{a0}', '\t', '"', '\''], "");
    top.contains("apiVersion:scrap/") || top.contains("kind:Grain") || parse("", text).is_ok()
}

/// Reads a file that contains exactly one grain.
pub(crate) fn read_single_grain(file: &Path) -> Result<Manifest> {
    let manifests = read(std::slice::from_ref(&file.to_owned()), false)?;
    let [manifest] = <[Manifest; 1]>::try_from(manifests).map_err(|all| {
        CommandFailure::usage(format!("expected one grain, found {} manifests", all.len()))
    })?;
    if let ManifestKind::Grain(_) = manifest.kind {
        return Ok(manifest);
    }
    Err(CommandFailure::usage(format!("expected a Grain, found a {}", manifest.kind.name())))
}

/// Reads all manifests from files, directories and stdin. Reports all errors at once.
pub(crate) fn read(paths: &[PathBuf], recursive: bool) -> Result<Vec<Manifest>> {
    parse_texts(Search::run(paths, recursive, None)?.texts)
}

fn parse_texts(texts: Vec<(String, String)>) -> Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    let mut faults = Vec::new();
    let mut seen: BTreeMap<(String, String), String> = BTreeMap::new();
    for (name, text) in texts {
        match parse(&name, &text) {
            Ok(parsed) => {
                for manifest in parsed {
                    let key = (manifest.kind.name().to_owned(), manifest.metadata.name.to_string());
                    let place = format!("{name}:{}", manifest.line);
                    if let Some(first) = seen.insert(key, place) {
                        faults.push((name.clone(), duplicate_error(&manifest, &first)));
                    }
                    manifests.push(manifest);
                }
            }
            Err(errors) => {
                let fields = errors.field_errors().into_iter();
                faults.extend(fields.map(|fault| (name.clone(), fault)));
            }
        }
    }
    if faults.is_empty() { Ok(manifests) } else { Err(CommandFailure::Manifests { faults }) }
}

fn duplicate_error(manifest: &Manifest, first: &str) -> FieldError {
    let (kind, name) = (manifest.kind.name(), &manifest.metadata.name);
    FieldError {
        line: Some(manifest.line),
        ..FieldError::new("", format!("{kind} `{name}` is defined twice, first in {first}"))
    }
}

/// A search for manifests and compose files.
#[derive(Default)]
struct Search<'a> {
    recursive: bool,
    checkout: Option<&'a Path>,
    /// The names and the contents of the files.
    texts: Vec<(String, String)>,
    /// The YAML and JSON files of other programs, and the projects in subdirectories that are not read.
    skipped: Vec<String>,
    /// The unreadable directories in projects. Only its own user can read that of a database.
    closed: Vec<(PathBuf, std::io::Error)>,
}

impl<'a> Search<'a> {
    fn run(paths: &[PathBuf], recursive: bool, checkout: Option<&'a Path>) -> Result<Self> {
        let mut search = Self { recursive, checkout, ..Self::default() };
        for path in paths {
            let (local, before) = (search.resolve(path)?, search.texts.len());
            if local.as_os_str() == "-" {
                let bytes = compose::stdin().map_err(|error| {
                    CommandFailure::local(format!("cannot read stdin: {error}"))
                })?;
                search.texts.push(decode("-".to_owned(), bytes)?);
            } else if local.is_dir() {
                search.add_folder(path, false)?;
            } else {
                search.texts.push(decode(path.display().to_string(), &search.read(path)?)?);
            }
            if search.texts.len() == before {
                let message =
                    format!("there is no manifest and no compose.yaml in `{}`", path.display());
                let hint = empty_folder_hint(&local, recursive);
                let hint = hint.unwrap_or_else(|| "add one, or name a file with -f".to_owned());
                return Err(CommandFailure::usage_with_hint(message, hint));
            }
        }
        Ok(search)
    }

    fn resolve(&self, path: &Path) -> Result<PathBuf> {
        confine(&self.checkout.unwrap_or(Path::new("")).join(path), self.checkout)
            .map_err(|source| CommandFailure::unreadable(path, source))
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>> {
        std::fs::read(self.resolve(path)?)
            .map_err(|source| CommandFailure::unreadable(path, source))
    }

    /// Adds the files of a directory, sorted by name, so that the order is the same on every machine.
    fn add_folder(&mut self, path: &Path, mut in_project: bool) -> Result<()> {
        let failed = |source| CommandFailure::unreadable(path, source);
        let entries = std::fs::read_dir(self.resolve(path)?).map_err(failed)?;
        let mut entries = entries.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        entries.sort_by_key(std::fs::DirEntry::file_name);
        in_project |= compose_file_in(&self.resolve(path)?).is_some();
        for entry in entries {
            let (local, path) = (entry.path(), path.join(entry.file_name()));
            if local.is_dir() {
                // Do not follow links to directories: they could form a loop.
                if self.recursive && !local.is_symlink() {
                    match local.read_dir() {
                        Err(error) if in_project => self.closed.push((path, error)),
                        _ => self.add_folder(&path, in_project)?,
                    }
                } else if let Some(name) =
                    self.resolve(&path).ok().and_then(|it| compose_file_in(&it))
                {
                    self.skipped.push(path.join(name).display().to_string());
                }
            } else if has_known_extension(&path) {
                let (name, bytes) = (path.display().to_string(), self.read(&path)?);
                let text =
                    decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
                // A failed `scrapctl get >FILE` leaves an empty manifest.
                let is_emptied = bytes.is_empty() && !in_project;
                if stem(&name) == "compose" || is_manifest(&text) || is_emptied {
                    self.texts.push(decode(name, &bytes)?);
                } else if stem(&name) != "compose.override" {
                    self.skipped.push(name);
                }
            }
        }
        Ok(())
    }
}

fn compose_file_in(folder: &Path) -> Option<String> {
    let names = folder.read_dir().ok()?.flatten().map(|it| it.file_name().display().to_string());
    names.filter(|it| stem(it) == "compose" && has_known_extension(it.as_ref())).min()
}

fn has_known_extension(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json")
}

/// Returns why no manifest was found in a folder: a file has a similar extension, or it is in a subdirectory.
fn empty_folder_hint(folder: &Path, recursive: bool) -> Option<String> {
    let entries = std::fs::read_dir(folder).ok()?.flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut paths: Vec<PathBuf> = visible.map(|entry| entry.path()).collect();
    paths.sort();
    let is_similar = |path: &&PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        path.is_file()
            && !has_known_extension(path)
            && [".yaml", ".yml", ".json"].iter().any(|it| name.contains(it))
    };
    if let Some(similar) = paths.iter().find(is_similar) {
        let file = similar.display();
        return Some(format!("rename `{file}` so that its name ends with .yaml, in small letters"));
    }
    let has_folders = !recursive && paths.iter().any(|path| path.is_dir());
    has_folders.then(|| "use -R to read subdirectories".to_owned())
}

/// Returns the name of a file and its text.
fn decode(name: String, bytes: &[u8]) -> Result<(String, String)> {
    match decode_text(bytes) {
        Ok(text) => Ok((name, text)),
        Err(error) => {
            let fault = FieldError::new("", error.to_string()).with_hint(SAVE_AS_UTF8);
            let fault = FieldError { line: Some(error.line), ..fault };
            Err(CommandFailure::Manifests { faults: vec![(name, fault)] })
        }
    }
}
