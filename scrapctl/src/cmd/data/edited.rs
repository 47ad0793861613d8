//! Brings edits of the files in bound directories that were copied only once, such as a writable `./config`.
//!
//! **Invariant:** a file of the grain is replaced only while it has the content that was last applied. If the
//! services change too, their update replaces it, so that an undo brings it back.
//!
//! **Never:** remove a file, or copy from a directory in which a binary file has changed. It can be that of a database.
//! Nor copy from an absolute path, where another machine has other files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use scrap_archive::mirror::write_index;
use scrap_compose::{Files as _, Project, split_place};
use scrap_schema::api::file_type;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;
use scrap_schema::spec::app::{App, EditedFile, MountKind, PENDING_EDITS, PendingEdits};

use crate::client::call::ApiCall;
use crate::client::upload;
use crate::cmd::Ctx;
use crate::cmd::compose::Folder;
use crate::failure::{CommandFailure, Result};
use crate::render::text::clean;

/// Number of files of a project that are compared one by one. Their hashes are stored with the project.
const FILES_MAX: usize = 500;
/// Of a larger file, only the size and this beginning are compared.
const FILE_BYTES_MAX: usize = 1 << 20;
/// Number of files that a notice names.
const NAMED_MAX: usize = 10;

/// The hashes of files by their place below `/volumes`.
pub(in crate::cmd) type Hashes = BTreeMap<String, String>;

struct LocalFile {
    path: PathBuf,
    hash: String,
    is_text: bool,
}

/// The files of the directories that were copied once, by the place of the directory and by their own.
pub(in crate::cmd) struct CopiedOnce(BTreeMap<String, BTreeMap<String, LocalFile>>);

/// What happens to an edited file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Copied,
    CopiedByUpdate,
    CopiedBeside,
    LeftOut,
    Removed,
}

/// The edited files of a project.
#[derive(Default)]
pub(in crate::cmd) struct Edits {
    fates: BTreeMap<Fate, Vec<String>>,
    /// The hashes with which the next change is compared.
    hashes: Hashes,
    /// The files that the update brings.
    pending: BTreeMap<String, EditedFile>,
}

/// The grain that gets the edits.
struct Receiver<'a> {
    ctx: &'a Ctx,
    grain: &'a Name,
    is_updated: bool,
    is_dry: bool,
}

fn hash(content: &[u8]) -> String {
    format!("{:.12}", blake3::hash(content).to_hex())
}

/// Unless `is_dry`, copies the edited files of a project, names the others, and records their hashes. `app` is the new
/// version of a grain that has its data.
pub(in crate::cmd) async fn deliver(
    ctx: &Ctx,
    folder: &Folder,
    project: &mut Project,
    app: Option<&App>,
    is_dry: bool,
) -> Result<Edits> {
    let (files, applied) = (CopiedOnce::read(folder, project), project.source.applied.as_ref());
    let mut edits = Edits { hashes: files.hashes(), ..Edits::default() };
    if let Some(app) = app {
        let last = applied.and_then(|it| it.copied.as_ref());
        let is_updated = applied.is_some_and(|it| it.update.is_some());
        let to = Receiver { ctx, grain: &project.name, is_updated, is_dry };
        edits = files.deliver(&to, project, last).await;
        // An empty list replaces the pending edits of an update that has failed.
        let had_pending = last.into_iter().flatten().any(|(_, it)| it.contains(' '));
        if is_updated && !is_dry && (had_pending || !edits.pending.is_empty()) {
            let pending =
                PendingEdits { app: app.clone(), files: std::mem::take(&mut edits.pending) };
            let json = serde_json::to_vec(&pending).unwrap_or_default();
            ctx.client
                .send(&to.upload(PENDING_EDITS).bytes("application/octet-stream", json))
                .await?;
        }
    }
    for notice in edits.notices(&project.name) {
        ctx.print.note(&format!("note: {}", clean(&notice)));
    }
    project.source.applied.iter_mut().for_each(|it| it.copied = Some(edits.hashes.clone()));
    Ok(edits)
}

impl LocalFile {
    fn read(path: PathBuf, size: u64) -> Option<Self> {
        let mut content = Vec::new();
        let file = std::fs::File::open(&path).ok()?;
        file.take(FILE_BYTES_MAX as u64).read_to_end(&mut content).ok()?;
        let is_whole = content.len() as u64 == size;
        let is_text = is_whole && !content.contains(&0) && str::from_utf8(&content).is_ok();
        let hash = if is_whole { hash(&content) } else { format!("{}-{size}", hash(&content)) };
        Some(Self { path, hash, is_text })
    }
}

/// Returns the readable files below a path, the shallow ones first, and whether these are all. It follows no link.
fn read_tree(top: (String, PathBuf), limit: usize) -> (BTreeMap<String, LocalFile>, bool) {
    let (mut files, mut pending) = (BTreeMap::new(), VecDeque::from([top]));
    for _ in 0..limit * 4 {
        let Some((place, path)) = pending.pop_front_if(|_| files.len() < limit) else { break };
        let Ok(about) = path.symlink_metadata() else { continue };
        if about.is_file() {
            files.extend(LocalFile::read(path, about.len()).map(|file| (place, file)));
        } else if about.is_dir() && !path.ends_with(".git") {
            let entries = path.read_dir().into_iter().flatten().flatten();
            let names: BTreeSet<_> =
                entries.filter_map(|it| it.file_name().into_string().ok()).collect();
            pending.extend(names.iter().map(|it| (format!("{place}/{it}"), path.join(it))));
        }
    }
    (files, pending.is_empty())
}

/// Hashes the names, sizes and modification times in a directory that is too large to read.
fn hash_of_times(directory: &Path) -> Option<String> {
    let mut hasher = blake3::Hasher::new();
    write_index(&std::fs::File::open(directory).ok()?, ".".as_ref(), &mut hasher).ok()?;
    Some(format!("{:.12}", hasher.finalize().to_hex()))
}

/// Returns whether a place is that of a path which names other files on another machine.
fn is_absolute(place: &str) -> bool {
    split_place(place).is_some_and(|(start, _)| start.starts_with(['/', '~']))
}

impl CopiedOnce {
    pub(in crate::cmd) fn read(folder: &Folder, project: &Project) -> Self {
        let mounts = project.app.services.values().flat_map(|it| &it.mounts);
        let bound = mounts.filter(|it| it.kind == MountKind::Folder).map(|it| &it.source);
        let mut places = BTreeSet::from_iter(bound.filter(|it| !project.private.is_followed(it)));
        let all = places.clone();
        places
            .retain(|it| !all.iter().any(|outer| outer != it && Path::new(it).starts_with(outer)));
        let limit = FILES_MAX / places.len().max(1);
        let read = |place: &String| {
            let (start, rest) = split_place(place)?;
            let local = match start.as_str() {
                "~/" => format!("{}/{rest}", folder.variable("HOME")?),
                _ => format!("{start}{rest}"),
            };
            let path = folder.resolve(&local).ok()?.canonicalize().ok()?;
            if folder.outer_link(&local).is_some() {
                return None;
            }
            let (mut files, is_complete) = read_tree((place.clone(), path.clone()), limit);
            // The directory itself stands for its other files. A checkout has no lasting times.
            let hash_all = || {
                folder
                    .hash(&local)
                    .or_else(|| hash_of_times(&path).filter(|_| !folder.is_checkout()))
            };
            if let Some(hash) = (!is_complete).then(hash_all).flatten() {
                files.insert(format!("{place}/"), LocalFile { path, hash, is_text: false });
            }
            (!files.is_empty()).then(|| (place.clone(), files))
        };
        Self(places.into_iter().filter_map(read).collect())
    }

    /// Returns whether a binary file differs from those in `last`. Unlike a clone of a repository, a second installation
    /// has such files.
    pub(in crate::cmd) fn has_other_data(&self, last: &Hashes) -> bool {
        let mut files = self.0.values().flatten().filter(|(place, _)| !place.ends_with('/'));
        files.any(|(place, file)| !file.is_text && last.get(place) != Some(&file.hash))
    }

    pub(in crate::cmd) fn hashes(&self) -> Hashes {
        self.0.values().flatten().map(|(place, it)| (place.clone(), it.hash.clone())).collect()
    }

    /// Finds the files that have changed since `last`, and copies them. Without `last`, it only names
    /// those that differ in the grain.
    async fn deliver(&self, to: &Receiver<'_>, project: &Project, last: Option<&Hashes>) -> Edits {
        let mut edits = Edits { hashes: last.cloned().unwrap_or_default(), ..Edits::default() };
        for (top, files) in &self.0 {
            let is_inside = |place: &String, _: &mut String| Path::new(place).starts_with(top);
            let old: Hashes = edits.hashes.extract_if(.., is_inside).collect();
            edits.hashes.extend(files.iter().map(|(place, it)| (place.clone(), it.hash.clone())));
            if project.bound.iter().any(|it| it.source == *top) {
                continue;
            }
            let summary = format!("{top}/");
            let changed = || files.iter().filter(|(place, it)| old.get(*place) != Some(&it.hash));
            let is_in_use = changed().any(|(place, it)| !it.is_text && *place != summary);
            for (place, file) in changed() {
                let fate = match last {
                    None if !file.is_text => Ok(None),
                    None => {
                        let present = hash_in_grain(to.ctx, to.grain, place).await;
                        Ok(present
                            .is_ok_and(|it| it != Some(file.hash.clone()))
                            .then_some(Fate::LeftOut))
                    }
                    Some(_) if is_in_use || !file.is_text || is_absolute(top) => {
                        Ok(Some(Fate::LeftOut))
                    }
                    Some(_) => to.receive(&mut edits, place, file, old.get(place)).await,
                };
                if fate.is_err() {
                    // The next change tries it again.
                    edits.hashes.remove(place);
                    edits.hashes.extend(old.get(place).map(|it| (place.clone(), it.clone())));
                }
                edits.add(fate.unwrap_or(Some(Fate::LeftOut)), place);
            }
            if !files.contains_key(&summary) {
                let removed = old.keys().filter(|it| !files.contains_key(*it) && **it != summary);
                removed.for_each(|place| edits.add(Some(Fate::Removed), place));
            }
        }
        edits
    }
}

impl Receiver<'_> {
    /// Copies a file, or adds it to the pending ones. `last` is its entry in the hashes of the last change. Returns
    /// `None` if the grain has got it already.
    async fn receive(
        &self,
        edits: &mut Edits,
        place: &str,
        file: &LocalFile,
        last: Option<&String>,
    ) -> Result<Option<Fate>> {
        let present = hash_in_grain(self.ctx, self.grain, place).await?.unwrap_or_default();
        let Some(fate) = fate_of(&file.hash, &present, last.map_or("", |it| it), self.is_updated)
        else {
            return Ok(None);
        };
        let unreadable = |error| CommandFailure::unreadable(&file.path, error);
        let mode = file.path.metadata().map_err(unreadable)?.permissions().mode() & 0o777;
        if matches!(fate, Fate::CopiedByUpdate | Fate::LeftOut) {
            edits.hashes.insert(place.to_owned(), format!("{} {present}", file.hash));
            let text = std::fs::read_to_string(&file.path).map_err(unreadable)?;
            edits.pending.insert(place.to_owned(), EditedFile { mode, text });
        } else if !self.is_dry {
            let suffix = if fate == Fate::CopiedBeside { ".new" } else { "" };
            // A replaced file keeps its mode.
            let mode = (present.is_empty() || fate == Fate::CopiedBeside).then_some(mode);
            let content = upload::file(file.path.clone(), std::sync::Arc::default());
            let call = self.upload(&format!("/volumes/{place}{suffix}"));
            self.ctx.client.send(&call.streamed_as(file_type(mode), content)).await?;
        }
        Ok(Some(fate))
    }

    fn upload(&self, path: &str) -> ApiCall {
        ApiCall::post(&["grains", self.grain.as_str(), "upload"]).query("path", path)
    }
}

/// Returns what happens to a file. `local` and `present` are its hashes on this machine and in the grain, and a missing
/// file has an empty one. `last` is the hash that was last applied. If an update has brought that version, a space and
/// the hash of the replaced file follow.
fn fate_of(local: &str, present: &str, last: &str, is_updated: bool) -> Option<Fate> {
    let (last, replaced) = last.split_once(' ').unwrap_or((last, ""));
    let was_applied = local == last;
    let may_replace = [last, replaced].contains(&present) || present.is_empty() && !was_applied;
    match (may_replace, was_applied) {
        _ if present == local => None,
        (true, _) if is_updated => Some(Fate::CopiedByUpdate),
        // The update that brought it was undone.
        (true, true) => Some(Fate::LeftOut),
        (true, false) => Some(Fate::Copied),
        (false, true) => None,
        (false, false) => Some(Fate::CopiedBeside),
    }
}

/// Returns the hash of a file of a grain, if it exists.
async fn hash_in_grain(ctx: &Ctx, grain: &Name, place: &str) -> Result<Option<String>> {
    let call = ApiCall::get(&["grains", grain.as_str(), "download"]);
    let call = call.query("path", format!("/volumes/{place}"));
    let mut response =
        match ctx.client.open(&call.header("accept", "application/octet-stream")).await {
            Err(failure) if failure.has_code(Code::NotFound) => return Ok(None),
            opened => opened?,
        };
    let cut =
        |error| CommandFailure::local(format!("cannot read {grain}:/volumes/{place}: {error}"));
    let mut content = Vec::new();
    while content.len() <= FILE_BYTES_MAX
        && let Some(piece) = response.chunk().await.map_err(cut)?
    {
        content.extend(piece);
    }
    Ok(Some(hash(&content)))
}

impl Edits {
    fn add(&mut self, fate: Option<Fate>, place: &str) {
        if let Some(fate) = fate {
            self.fates.entry(fate).or_default().push(place.to_owned());
        }
    }

    /// Returns the places of the edited files, each with whether it was removed.
    pub(in crate::cmd) fn places(&self) -> impl Iterator<Item = (&String, bool)> {
        self.fates.iter().flat_map(|(fate, all)| all.iter().map(|it| (it, *fate == Fate::Removed)))
    }

    /// Returns whether the grain gets a file.
    pub(in crate::cmd) fn has_copies(&self) -> bool {
        self.fates.keys().any(|it| *it <= Fate::CopiedBeside)
    }

    /// Names the edits that do not reach the services.
    pub(in crate::cmd) fn notices(&self, grain: &Name) -> Vec<String> {
        let mut notices = Vec::new();
        for (fate, places) in &self.fates {
            let area = |place: &String| place.split('/').next().unwrap_or_default().to_owned();
            for places in places.chunk_by(|one, other| area(one) == area(other)) {
                notices
                    .extend(places.first().and_then(|it| notice(grain, *fate, &area(it), places)));
            }
        }
        notices
    }
}

/// Names files with the same fate, whose places are in the same directory of `/volumes`.
fn notice(grain: &Name, fate: Fate, area: &str, places: &[String]) -> Option<String> {
    let names = places.iter().take(NAMED_MAX).filter_map(|it| Some(split_place(it)?.1));
    let more = if places.len() > NAMED_MAX { ", and more" } else { "" };
    let (start, _) = split_place(area)?;
    let directory = if start.is_empty() { String::new() } else { format!(" in `{start}`") };
    let names = scrap_schema::strict::list(names) + more + &directory;
    let copy = format!("{grain}:/volumes/{area}/FILE");
    match fate {
        Fate::Copied | Fate::CopiedByUpdate => None,
        Fate::CopiedBeside => Some(format!(
            "grain {grain} has changed these files too, so yours get the suffix `.new`: {names}"
        )),
        Fate::LeftOut => Some(format!(
            "grain {grain} keeps its own version of {names}; to replace one: scrapctl push {start}FILE {copy}"
        )),
        Fate::Removed => Some(format!(
            "grain {grain} keeps {names}, which you have removed; to remove one: scrapctl files rm {copy}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_is_seen_outside_of_the_project_and_in_a_directory_of_any_size() {
        let top = tempfile::tempdir().unwrap();
        let write = |path: &str, content: &str| {
            let path = top.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        };
        let binds = format!("'./large:/a', '../common:/b', '{}/host:/c'", top.path().display());
        write("app/compose.yaml", &format!("services: {{a: {{image: x, volumes: [{binds}]}}}}"));
        (0..FILES_MAX).for_each(|number| write(&format!("app/large/{number}"), ""));
        let library = std::fs::File::create(top.path().join("app/large/library")).unwrap();
        library.set_len(1 << 30).unwrap();
        let edited = ["app/large/sub/a.conf", "common/b.conf", "host/c.conf"];
        edited.iter().for_each(|path| write(path, "old"));
        let folder = Folder::new(top.path().join("app"), None);
        let project = scrap_compose::translate(&["compose.yaml".to_owned()], "x", &folder, None);
        let project = project.ok().unwrap();
        let read = || CopiedOnce::read(&folder, &project);
        for path in edited {
            let before = read().hashes();
            assert_eq!(read().hashes(), before);
            write(path, "edited");
            assert_ne!(read().hashes(), before, "{path}");
            assert!(!read().has_other_data(&before));
        }
        let before = read().hashes();
        write("common/data.db", "\0");
        assert!(read().has_other_data(&before));
    }

    #[test]
    fn edit_arrives_with_its_update_and_stays_away_after_the_undo() {
        for (local, present, last, is_updated, expected) in [
            ("new", "old", "old", false, Some(Fate::Copied)),
            ("new", "old", "old", true, Some(Fate::CopiedByUpdate)),
            ("new", "", "", true, Some(Fate::CopiedByUpdate)),
            ("new", "own", "old", true, Some(Fate::CopiedBeside)),
            ("new", "new", "new old", false, None),
            ("new", "own", "new old", false, None),
            ("new", "", "new old", false, None),
            ("new", "old", "new old", false, Some(Fate::LeftOut)),
            ("new", "old", "new old", true, Some(Fate::CopiedByUpdate)),
            ("old", "old", "new old", false, None),
            ("next", "old", "new old", false, Some(Fate::Copied)),
        ] {
            assert_eq!(fate_of(local, present, last, is_updated), expected, "{present}, {last}");
        }
    }
}
