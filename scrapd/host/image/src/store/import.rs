//! Imports an image from an archive. Its files come in any order, so all of them are written as partial files first.
//! Their names are only keys of a map, and never become paths.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use scrap_schema::image::Digest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tar::EntryType;

use super::{CHUNK, Partial, Store, reachable};
use crate::archive::{ArchiveLimits, decompress};
use crate::error::{ImageError, Result, shown};
use crate::manifest::{Document, parse};
use crate::tar_entry::Entry;

/// Maximum number of entries of an archive.
const ENTRIES_MAX: usize = 4096;
const SAVE: &str = "save exactly one image, for example with `docker save -o image.tar NAME:TAG`";

/// The files and the links of an archive.
#[derive(Default)]
struct Contents {
    files: BTreeMap<PathBuf, Partial>,
    links: BTreeMap<PathBuf, PathBuf>,
}

/// An image in the `manifest.json` of Docker.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    layers: Vec<String>,
}

fn unusable(why: impl std::fmt::Display) -> ImageError {
    ImageError::new(format!("cannot import the archive: {why}")).with_hint(SAVE)
}

impl Store {
    /// Imports a tar archive with one image, in the OCI layout or in either format of `docker save`. The archive can be
    /// compressed. Returns the digest of the index or the manifest. Blocks.
    ///
    /// # Errors
    /// Returns an error if the archive is invalid or incomplete, if it has several images, or if the disk fails.
    pub fn import(&self, archive: impl Read + Send + 'static) -> Result<Digest> {
        let mut contents = self.receive(decompress(archive).map_err(unusable)?)?;
        let image = match contents.image_of_index()? {
            Some(image) => image,
            None => {
                let manifest = contents.manifest_of_docker()?;
                let partial = self.write(&mut manifest.as_bytes())?;
                let image = partial.digest();
                contents.files.insert("manifest.json".into(), partial);
                image
            }
        };
        let blobs: BTreeMap<_, _> = contents.files.values().map(|it| (it.digest(), it)).collect();
        // The archive itself must be complete: the result must not depend on what this node has.
        let path =
            |digest: &Digest| blobs.get(digest).map(|it| it.path.clone()).unwrap_or_default();
        let (needed, is_complete) = reachable(&image, path).map_err(ImageError::of_disk)?;
        if !is_complete {
            // An invalid manifest also counts as incomplete.
            let document = File::open(path(&image)).ok().and_then(|it| parse(it, &image).ok());
            document
                .filter(|it: &Document| it.manifests.is_none())
                .map(Document::into_parts)
                .transpose()?;
            return Err(unusable("a blob of its image is missing or does not match its digest"));
        }
        let _claims: Vec<_> = needed.iter().map(|digest| self.claim(digest)).collect();
        for partial in needed.iter().filter_map(|digest| blobs.get(digest)) {
            self.commit(partial).map_err(ImageError::of_disk)?;
        }
        Ok(image)
    }

    fn receive(&self, mut input: impl Read) -> Result<Contents> {
        let limit = ArchiveLimits::default().bytes;
        let (mut contents, mut previous, mut total) = (Contents::default(), 0, 0_u64);
        for _ in 0..=ENTRIES_MAX {
            let Some(entry) = Entry::read(&mut input, previous).map_err(unusable)? else {
                crate::verify_compression(input).map_err(unusable)?;
                return Ok(contents);
            };
            (previous, total) = (entry.size, total.saturating_add(entry.size));
            if total > limit.0 {
                return Err(unusable(format!("it has more than {limit}")));
            }
            let (name, mut content) = (normal(&entry.path), input.by_ref().take(entry.size));
            match entry.header.entry_type() {
                EntryType::Regular => drop(contents.files.insert(name, self.write(&mut content)?)),
                EntryType::Link => drop(contents.links.insert(name, normal(&entry.link))),
                EntryType::Symlink => {
                    let target = normal(&name.join("..").join(entry.link));
                    contents.links.insert(name, target);
                }
                _ => (),
            }
            io::copy(&mut content, &mut io::sink()).map_err(unusable)?;
            if content.limit() > 0 {
                return Err(unusable("it ends within a file"));
            }
        }
        Err(unusable(format!("it has more than {ENTRIES_MAX} entries")))
    }

    fn write(&self, content: &mut impl Read) -> Result<Partial> {
        let (mut partial, file) = self.partial().map_err(ImageError::of_disk)?;
        let mut chunk = Vec::new();
        while content.take(CHUNK).read_to_end(&mut chunk).map_err(unusable)? > 0 {
            partial.append(&file, &chunk).map_err(ImageError::of_disk)?;
            chunk.clear();
        }
        Ok(partial)
    }
}

/// Returns a name without `.`, `..` and a leading slash.
fn normal(name: &Path) -> PathBuf {
    let mut path = PathBuf::new();
    for part in name.components() {
        match part {
            Component::Normal(part) => path.push(part),
            Component::ParentDir => drop(path.pop()),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => (),
        }
    }
    path
}

impl Contents {
    fn file(&self, name: &str) -> Result<&Partial> {
        let path = normal(Path::new(name));
        let file = self.files.get(self.links.get(&path).unwrap_or(&path));
        file.ok_or_else(|| unusable(format!("it has no file `{}`", shown(name))))
    }

    fn parse<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        parse(File::open(&self.file(name)?.path).map_err(ImageError::of_disk)?, name)
    }

    /// Returns the image that `index.json` names, if there is one.
    fn image_of_index(&self) -> Result<Option<Digest>> {
        let Ok(index) = self.file("index.json") else { return Ok(None) };
        let mut images = self.parse::<Document>("index.json")?.manifests.unwrap_or_default();
        images.retain(|it| !it.is_attestation());
        // An image has an entry for each of its tags.
        images.sort_by(|a, b| a.digest.cmp(&b.digest));
        images.dedup_by(|a, b| a.digest == b.digest);
        let platforms: BTreeSet<_> =
            images.iter().filter_map(|it| Some(it.platform.as_ref()?.machines())).collect();
        match images.as_slice() {
            [] => Ok(None),
            [only] => Ok(Some(only.blob()?.0)),
            all if all.len() == platforms.len() => Ok(Some(index.digest())),
            all => Err(unusable(format!("it has {} images", all.len()))),
        }
    }

    /// Returns an OCI manifest for an image in the old format of Docker, which has none.
    fn manifest_of_docker(&self) -> Result<String> {
        let images: Vec<Saved> = self.parse("manifest.json")?;
        let [image] = images.as_slice() else {
            return Err(unusable(format!("it has {} images", images.len())));
        };
        let describe = |name: &str, kind: &str| {
            let (file, kind) = (self.file(name)?, format!("application/vnd.oci.image.{kind}"));
            Ok(json!({ "digest": file.digest(), "mediaType": kind, "size": file.size }))
        };
        let layers = image.layers.iter().map(|name| describe(name, "layer.v1.tar"));
        let layers = layers.collect::<Result<Vec<_>>>()?;
        // The configuration lists the digests of the layers. Other programs than Docker save them compressed.
        let config: serde_json::Value = self.parse(&image.config)?;
        for (at, name) in image.layers.iter().enumerate() {
            let stated = config.pointer(&format!("/rootfs/diff_ids/{at}"));
            if stated != Some(&json!(self.file(name)?.digest())) && self.is_plain_tar(name) {
                return Err(unusable(format!("`{}` does not match its digest", shown(name))));
            }
        }
        let manifest = json!({
            "config": describe(&image.config, "config.v1+json")?,
            "layers": layers,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "schemaVersion": 2,
        });
        Ok(manifest.to_string())
    }

    fn is_plain_tar(&self, name: &str) -> bool {
        let file = self.file(name).ok().and_then(|it| File::open(&it.path).ok());
        file.is_some_and(|mut file| Entry::read(&mut file, 0).is_ok())
    }
}
