//! Applies the layers of an image in the OCI image layout to a tree. Checks each blob against its digest. Of the
//! configuration, only the platform is used: the manifest of a grain contains its command and environment.

use std::fs::File;
use std::io::{Read, Seek as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use ring::digest;
use scrap_schema::unit::Bytes;
use serde::de::DeserializeOwned;

use super::error::shown;
use super::manifest::{Descriptor, Document, ImagePlatform, JSON_MAX, LAYERS_MAX, NESTING_MAX};
use super::paths::{below, children, is_folder, open_file, remove};
use super::{Platform, Result, TemplateError, architecture_name, cannot_write, unusable};
use crate::archive::{self, ArchiveError, ArchiveLimits};

/// Prefix of an entry that removes the file with the rest of its name from the layers below.
pub(super) const WHITEOUT: &[u8] = b".wh.";
/// Name of an entry that removes everything that the layers below have in its folder.
pub(super) const OPAQUE: &[u8] = b".wh..wh..opq";

fn damaged(why: &str) -> TemplateError {
    unusable(format!("its OCI image is damaged: {why}"), "download or save the image again")
}

/// Returns whether an unpacked archive is an OCI image layout.
pub(super) fn is_image(archive: &Path) -> bool {
    open_file(archive, "oci-layout").is_some() && !is_folder(&archive.join("etc"))
}

/// Unpacks the image into `tree`. Returns the platform that its configuration states.
pub(super) fn unpack(
    image: &Path,
    tree: &Path,
    arch: &str,
    mut limits: ArchiveLimits,
) -> Result<Platform> {
    let index = open_file(image, "index.json").ok_or_else(|| damaged("`index.json` is missing"))?;
    let mut document: Document = parse(index, "`index.json`")?;
    for _ in 0..NESTING_MAX {
        let Some(manifests) = &document.manifests else { break };
        document = parse(open_blob(image, select(manifests, arch)?)?, "a manifest")?;
    }
    let layers = document.layers.filter(|layers| (1..=LAYERS_MAX).contains(&layers.len()));
    let (Some(config), Some(layers)) = (document.config, layers) else {
        return Err(damaged(&format!("it has no manifest with 1 to {LAYERS_MAX} layers")));
    };
    let stated: ImagePlatform = parse(open_blob(image, &config)?, "the configuration")?;
    if !["", "linux", "freebsd"].contains(&stated.os.as_str()) {
        let why = format!("its OCI image is for {}", shown(&stated.os));
        return Err(unusable(why, "use an image for Linux or FreeBSD"));
    }
    for layer in &layers {
        let unpacked = apply_layer(&open_blob(image, layer)?, tree, limits)?;
        limits.bytes = Bytes(limits.bytes.0.saturating_sub(unpacked.bytes.0));
        limits.entries = limits.entries.saturating_sub(unpacked.entries);
    }
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Ok(Platform { os: known(&stated.os), arch: known(architecture_name(&stated.architecture)) })
}

fn parse<T: DeserializeOwned>(file: File, what: &str) -> Result<T> {
    let text = std::io::BufReader::new(file.take(JSON_MAX));
    serde_json::from_reader(text).map_err(|error| damaged(&format!("{what} is invalid: {error}")))
}

/// Returns the only image of an index, or the only one for this architecture.
fn select<'a>(manifests: &'a [Descriptor], arch: &str) -> Result<&'a Descriptor> {
    let arch_of = |it: &'a Descriptor| it.platform.as_ref().map(|it| it.architecture.as_str());
    let images: Vec<_> = manifests.iter().filter(|it| !it.is_attestation()).collect();
    let fitting = images.iter().filter(|it| arch_of(it).map(architecture_name) == Some(arch));
    match (images.as_slice(), fitting.collect::<Vec<_>>().as_slice()) {
        ([only], _) | (_, &[only]) => Ok(only),
        ([], _) => Err(damaged("its index is empty")),
        (all, fitting) => Err(unusable(
            format!(
                "it contains {} OCI images, {} of them for {}",
                all.len(),
                fitting.len(),
                shown(arch)
            ),
            "select one with `--arch`, or save only one image",
        )),
    }
}

/// Opens a blob and checks its digest.
fn open_blob(image: &Path, descriptor: &Descriptor) -> Result<File> {
    let name = shown(&descriptor.digest);
    let (kind, expected) = descriptor.digest.split_once(':').unwrap_or_default();
    let mut context = digest::Context::new(match kind {
        "sha256" => &digest::SHA256,
        "sha512" => &digest::SHA512,
        _ => return Err(damaged(&format!("`{name}` is not a known digest"))),
    });
    let file = open_file(image, Path::new("blobs").join(kind).join(expected));
    let mut file = file.ok_or_else(|| damaged(&format!("blob {name} is missing")))?;
    let mut buffer = vec![0; 256 << 10];
    loop {
        match file.read(&mut buffer).map_err(ArchiveError::Damaged)? {
            0 => break,
            read => context.update(buffer.get(..read).unwrap_or_default()),
        }
    }
    let found: String = context.finish().as_ref().iter().map(|it| format!("{it:02x}")).collect();
    if found != expected {
        return Err(damaged(&format!("blob {name} does not match its digest")));
    }
    file.rewind().map_err(ArchiveError::Damaged)?;
    Ok(file)
}

/// Unpacks a layer over the earlier ones. A first pass removes what the layer deletes or replaces, because a whiteout
/// can come after files of its own layer, and must not remove them.
fn apply_layer(layer: &File, tree: &Path, limits: ArchiveLimits) -> Result<archive::Unpacked> {
    let open = || {
        let mut file = layer.try_clone()?;
        file.rewind()?;
        archive::decompress(std::io::BufReader::new(file))
    };
    let mut whiteouts: Vec<PathBuf> = Vec::new();
    let input = open().map_err(ArchiveError::Damaged)?;
    let entries = archive::visit_names(input, limits, |name, is_folder| {
        if name.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT)) {
            whiteouts.push(name.to_owned());
        }
        remove_replaced(tree, name, is_folder)
    })?;
    if entries == 0 {
        return Ok(archive::Unpacked::default());
    }
    // The entry of a layer for the root has the mode of the folder that the layer was packed from.
    let mode = std::fs::metadata(tree).map_err(cannot_write(tree))?.permissions();
    let unpacked = archive::unpack(open().map_err(ArchiveError::Damaged)?, tree, limits)?;
    std::fs::set_permissions(tree, mode).map_err(cannot_write(tree))?;
    for path in whiteouts.iter().filter_map(|name| below(tree, name)) {
        remove(&path).map_err(cannot_write(&path))?;
    }
    Ok(unpacked)
}

/// Removes the files of earlier layers that an entry deletes, or the folder that it replaces with something else.
fn remove_replaced(tree: &Path, name: &Path, is_new_folder: bool) -> std::io::Result<()> {
    let (Some(last), Some(path)) = (name.file_name(), below(tree, name)) else { return Ok(()) };
    let folder = path.parent().unwrap_or(tree);
    match last.as_bytes().strip_prefix(WHITEOUT) {
        _ if last.as_bytes() == OPAQUE => children(folder)?.iter().try_for_each(|it| remove(it)),
        // These names would remove the folder itself or its parent.
        Some(b"" | b"." | b"..") => Ok(()),
        Some(deleted) => remove(&folder.join(std::ffi::OsStr::from_bytes(deleted))),
        None if !is_new_folder && is_folder(&path) => remove(&path),
        None => Ok(()),
    }
}
