//! Keeps files of the project in the dataset: the single files that a service can write, and the directories that
//! services only read. A file is written again when its version in the project has changed.
//!
//! **Invariant:** the project never replaces a file that a service has changed. Its version is put beside that file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use scrap_schema::spec::app::{
    MountKind, PENDING_EDITS, PendingEdits, PrivateValues, ProjectFile, ServiceMount,
    is_volume_path,
};

use super::output::log;
use super::volumes::{self, Owner};
use super::{Context as _, Result, record};
use crate::Plan;

const RECORD: &str = "/app.files.json";
/// The source of a bind of `/dev/null`, which keeps nothing.
const NULL_DEVICE: &str = "_host/dev/null";

/// For each file, the hash of the version that the project had when it was last written.
type Hashes = BTreeMap<String, String>;

/// Returns whether a file of the project is in the dataset, because a service can write to it.
pub(super) fn is_kept(plan: &Plan, values: &PrivateValues, source: &str) -> bool {
    let mut mounts = plan.app.services.values().flat_map(|service| &service.mounts);
    source != NULL_DEVICE
        && values.files.contains_key(source)
        && mounts.any(|it| it.kind == MountKind::Project && it.source == source && !it.read_only)
}

/// Brings the changes of the project into the dataset. The volumes must exist. No service may run whose
/// files change.
pub(super) fn update(plan: &Plan, values: &PrivateValues) -> Result<()> {
    let before: Hashes = record::load(RECORD);
    let mut hashes = before.clone();
    for (source, hash) in
        before.iter().filter(|(it, _)| values.is_followed(it) && !values.files.contains_key(*it))
    {
        if let Ok(path) = volumes::path_of(source)
            && hash_of(&path).as_ref() == Some(hash)
        {
            volumes::in_parent(&path, || fs::remove_file(&path))
                .cannot(format_args!("remove `{source}`"))?;
        }
        hashes.remove(source);
    }
    for (source, file) in values.files.iter().filter(|(it, _)| is_volume_path(it)) {
        let is_written = is_kept(plan, values, source);
        if is_written || is_followed(values, source) {
            let owner = owner_of(plan, source)?;
            let hash = update_file(source, file, owner, before.get(source), is_written);
            hashes.insert(source.clone(), hash.cannot(format_args!("write `{source}`"))?);
        }
    }
    for source in
        values.directories.iter().filter(|it| is_volume_path(it) && is_followed(values, it))
    {
        let path = volumes::path_of(source)?;
        if !path.exists() {
            volumes::create_folder(&path, owner_of(plan, source)?)
                .cannot(format_args!("create `{source}`"))?;
        }
    }
    if hashes == before { Ok(()) } else { record::store(RECORD, &hashes) }
}

/// Writes the edits that arrive with the version of a plan. A replaced file keeps its owner and its mode.
pub(super) fn write_pending_edits(plan: &Plan) -> Result<()> {
    let edits: Option<PendingEdits> = record::load(PENDING_EDITS);
    let Some(edits) = edits.filter(|it| it.are_for(&plan.app)) else { return Ok(()) };
    for (source, file) in edits.files.iter().filter(|(it, _)| is_volume_path(it)) {
        let path = volumes::path_of(source)?;
        let (mode, owner) = match fs::metadata(&path) {
            Ok(about) => (about.mode(), (about.uid(), about.gid())),
            Err(_) => (file.mode, owner_of(plan, source)?),
        };
        volumes::replace_file(&path, file.text.as_bytes(), mode, owner)
            .cannot(format_args!("write `{source}`"))?;
    }
    fs::remove_file(PENDING_EDITS).cannot(format_args!("remove {PENDING_EDITS}"))
}

/// Returns whether a path follows the project. The secret has the target of a link, but a copied link stays one.
fn is_followed(values: &PrivateValues, source: &str) -> bool {
    values.is_followed(source) && volumes::path_of(source).is_ok()
}

/// Returns whether a file of the project is the source of a mount, or lies below it.
pub(super) fn contains_file(mount: &ServiceMount, file: &str) -> bool {
    !mount.source.is_empty() && Path::new(file).starts_with(&mount.source)
}

/// Returns the user of the first service that mounts a file, preferring one that can write to it.
fn owner_of(plan: &Plan, source: &str) -> Result<Owner> {
    let mounts =
        plan.app.services.iter().flat_map(|(name, it)| it.mounts.iter().map(move |it| (name, it)));
    let mounts = mounts.filter(|(_, it)| contains_file(it, source));
    let Some((name, _)) = mounts.min_by_key(|(_, it)| it.read_only) else { return Ok((0, 0)) };
    let (service, image) = plan.service(name)?;
    image.owner(service).cannot(format_args!("start `{name}`"))
}

/// Returns the hash of the project's version. `last` is the one that was written before.
fn update_file(
    source: &str,
    file: &ProjectFile,
    owner: Owner,
    last: Option<&String>,
    is_written: bool,
) -> io::Result<String> {
    let (path, content) =
        (volumes::path_of(source).map_err(io::Error::other)?, volumes::decode(file)?);
    let hash = blake3::hash(&content).to_hex().to_string();
    let is_current = |present: &String| *present == hash && volumes::has_mode(&path, file.mode);
    if last == Some(&hash) && path.is_file() && (is_written || volumes::has_mode(&path, file.mode))
    {
        return Ok(hash);
    }
    match hash_of(&path) {
        Some(present) if is_current(&present) => (),
        Some(present) if is_written && Some(&present) != last && present != hash => {
            let beside = volumes::path_of(&format!("{source}.new")).map_err(io::Error::other)?;
            volumes::replace_file(&beside, &content, file.mode, owner)?;
            log(format_args!(
                "a service has changed {}, so it is kept, and the project's version is {}",
                path.display(),
                beside.display()
            ));
        }
        Some(_) | None => volumes::replace_file(&path, &content, file.mode, owner)?,
    }
    Ok(hash)
}

fn hash_of(path: &Path) -> Option<String> {
    let file = path.is_file().then(|| File::open(path).ok())??;
    Some(blake3::Hasher::new().update_reader(file).ok()?.finalize().to_hex().to_string())
}
