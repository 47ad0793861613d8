//! Finds the blobs that an image needs on a machine, and downloads those that the store lacks.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use scrap_schema::image::Digest;
use serde::Deserialize as _;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};

use super::{CHUNK, Image, Reader, Source, Store, if_present};
use crate::archive::ArchiveLimits;
use crate::error::{ImageError, Result, blocking};
use crate::manifest::{
    Descriptor, Document, ImagePlatform, JSON_MAX, NESTING_MAX, other_platform, parse, select,
};

/// Time after which a source without progress counts as failed.
pub(crate) const STALL: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 60 });
/// Number of bytes that count as progress. Otherwise a source could keep a download open for years.
const PROGRESS_MIN: usize = 16 << 10;
/// Number of layers that are downloaded at once.
const PARALLEL: usize = 3;

const RETRY: &str = "check the network and try again: complete layers are kept";
const OTHER_SOURCE: &str = "try again, and check the mirrors and proxies of this node";

/// How much of an image is in the store.
enum Found {
    /// This index or manifest is missing.
    NoManifest(Digest),
    NoConfig(Digest),
    /// The image is known. Its layers, which have these sizes, can be missing.
    Described(Image, BTreeMap<Digest, u64>),
}

/// The result of one attempt to download a blob.
enum Received {
    Stored,
    /// The source has failed. Contains the reason and a hint.
    Faulty(String, &'static str),
}

impl Store {
    /// Downloads all that an image needs on a machine with this `uname -m`, except for what the store has. Calls
    /// `progress` with a layer, the number of its bytes that are here, and its size.
    ///
    /// # Errors
    /// Returns an error if the source or the disk fails, or if the image is invalid or for another platform. Complete
    /// blobs stay for the next attempt, until they are pruned.
    pub async fn fetch(
        &self,
        source: &impl Source,
        digest: &Digest,
        arch: &str,
        progress: &(dyn Fn(&Digest, u64, u64) + Sync),
    ) -> Result<Image> {
        let mut claims = vec![self.claim(digest)];
        let (image, sizes) = loop {
            let (store, digest, arch) = (self.clone(), digest.clone(), arch.to_owned());
            let (missing, is_manifest) = match blocking(move || store.find(&digest, &arch)).await? {
                Found::NoManifest(missing) => (missing, true),
                Found::NoConfig(missing) => (missing, false),
                Found::Described(image, sizes) => break (image, sizes),
            };
            claims.push(self.claim(&missing));
            self.download(source, &missing, is_manifest, None, &|_| ()).await?;
        };
        for (layer, size) in &sizes {
            claims.push(self.claim(layer));
            progress(layer, 0, *size);
        }
        let layers = stream::iter(sizes).map(Ok);
        let downloads = layers.try_for_each_concurrent(PARALLEL, |(layer, size)| async move {
            let report = |done| progress(&layer, done, size);
            self.download(source, &layer, false, Some(size), &report).await
        });
        downloads.await?;
        let (store, arch) = (self.clone(), arch.to_owned());
        blocking(move || store.image(&image.digest, &arch)).await?.ok_or_else(|| {
            let what = format!("image {digest} was pruned during its download");
            ImageError::new(what).with_hint("try again")
        })
    }

    /// Returns an image if the store has all its blobs for this machine, which counts as their use. Blocks.
    ///
    /// # Errors
    /// Returns an error if the disk fails, or if the image is invalid or for another platform.
    pub fn image(&self, digest: &Digest, arch: &str) -> Result<Option<Image>> {
        let Found::Described(image, _) = self.find(digest, arch)? else { return Ok(None) };
        for layer in &image.layers {
            if self.present(layer)?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(image))
    }

    fn present(&self, digest: &Digest) -> Result<Option<File>> {
        if_present(self.blob(digest)).map_err(ImageError::of_disk)
    }

    fn find(&self, digest: &Digest, arch: &str) -> Result<Found> {
        let (mut next, mut has_platform) = (digest.clone(), false);
        for _ in 0..=NESTING_MAX {
            let Some(file) = self.present(&next)? else { return Ok(Found::NoManifest(next)) };
            let document: Document = parse(file, &next)?;
            if let Some(manifests) = document.manifests {
                let entry = select(manifests, arch)?;
                (next, has_platform) = (entry.blob()?.0, entry.platform.is_some());
                continue;
            }
            let (config, layers) = document.into_parts()?;
            let (name, _) = config.blob()?;
            let Some(file) = self.present(&name)? else { return Ok(Found::NoConfig(name)) };
            let config: serde_json::Value = parse(file, &name)?;
            let stated = ImagePlatform::deserialize(&config)
                .map_err(|_| ImageError::damaged(format!("{name} states no valid platform")))?;
            // The index takes precedence: cross-built images often state the platform of the builder.
            if !has_platform && stated.rank(arch).is_none() {
                return Err(other_platform([&stated].into_iter(), arch));
            }
            let sizes = layers.iter().map(Descriptor::blob).collect::<Result<Vec<_>>>()?;
            let size = sizes.iter().fold(0_u64, |sum, (_, size)| sum.saturating_add(*size));
            let limit = ArchiveLimits::default().bytes;
            if size > limit.0 {
                return Err(ImageError::damaged(format!("its layers have more than {limit}")));
            }
            let layers = sizes.iter().map(|(layer, _)| layer.clone()).collect();
            let image = Image { digest: digest.clone(), layers, size, config, config_digest: name };
            return Ok(Found::Described(image, sizes.into_iter().collect()));
        }
        Err(ImageError::damaged(format!("it has more than {NESTING_MAX} nested indexes")))
    }

    /// Downloads a blob unless the store has it. A blob without a `size` is a JSON document.
    async fn download(
        &self,
        source: &impl Source,
        digest: &Digest,
        is_manifest: bool,
        size: Option<u64>,
        report: &(dyn Fn(u64) + Sync),
    ) -> Result<()> {
        let claim = self.claim(digest);
        let _download = claim.lock().await;
        let (store, name) = (self.clone(), digest.clone());
        if blocking(move || store.present(&name)).await?.is_some() {
            report(size.unwrap_or(JSON_MAX));
            return Ok(());
        }
        loop {
            let reader = source.open(digest, is_manifest).await?;
            match self.receive_blob(source, reader, digest, size, report).await? {
                Received::Stored => return Ok(()),
                Received::Faulty(why, hint) => {
                    let error = ImageError::new(format!("cannot download {digest}: {why}"));
                    source.reject(digest, error.with_hint(hint))?;
                }
            }
        }
    }

    /// Verifies and stores a blob. A failure of the disk, or of the request for the rest, is an error.
    async fn receive_blob(
        &self,
        source: &impl Source,
        mut reader: Reader,
        digest: &Digest,
        size: Option<u64>,
        report: &(dyn Fn(u64) + Sync),
    ) -> Result<Received> {
        let create = || {
            let store = self.clone();
            blocking(move || store.partial().map_err(ImageError::of_disk))
        };
        let ((mut partial, mut file), limit) = (create().await?, size.unwrap_or(JSON_MAX));
        let (mut furthest, mut failures) = (0, 0);
        loop {
            let chunk = match read_chunk(&mut reader).await {
                Ok(chunk) if !chunk.is_empty() => chunk,
                Ok(_) if size.is_none() => break,
                Ok(_) | Err(_) if size == Some(partial.size) => break,
                broken => {
                    failures = if partial.size > furthest { 1 } else { failures + 1 };
                    furthest = furthest.max(partial.size);
                    let Some((offset, rest)) =
                        source.resume(digest, partial.size, failures).await?
                    else {
                        let ended = format!("it ended after {} of {limit} bytes", partial.size);
                        return Ok(Received::Faulty(
                            broken.err().map_or(ended, |it| it.what),
                            RETRY,
                        ));
                    };
                    if offset != partial.size {
                        (partial, file) = create().await?;
                    }
                    reader = rest;
                    continue;
                }
            };
            if partial.size + chunk.len() as u64 > limit {
                let why = format!("the source sent more than {limit} bytes");
                return Ok(Received::Faulty(why, OTHER_SOURCE));
            }
            (partial, file) = blocking(move || {
                partial.append(&file, &chunk).map_err(ImageError::of_disk)?;
                Ok((partial, file))
            })
            .await?;
            report(partial.size);
        }
        if partial.digest() != *digest {
            let why = "the content does not match the digest".to_owned();
            return Ok(Received::Faulty(why, OTHER_SOURCE));
        }
        let store = self.clone();
        blocking(move || store.commit(&partial).map_err(ImageError::of_disk)).await?;
        Ok(Received::Stored)
    }
}

/// Reads [`CHUNK`] bytes, or fewer at the end.
async fn read_chunk(reader: &mut Reader) -> Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(usize::try_from(CHUNK).unwrap_or_default());
    let mut reader = reader.take(CHUNK);
    let (mut counted, mut deadline) = (0, Instant::now() + STALL);
    loop {
        match timeout_at(deadline, reader.read_buf(&mut chunk)).await {
            Ok(Ok(0)) => return Ok(chunk),
            Ok(Ok(_)) if chunk.len() - counted < PROGRESS_MIN => (),
            Ok(Ok(_)) => (counted, deadline) = (chunk.len(), Instant::now() + STALL),
            Ok(Err(error)) => return Err(ImageError::caused("the transfer broke off", &error)),
            Err(_) => {
                let arrived = chunk.len() - counted;
                return Err(ImageError::new(format!("only {arrived} bytes arrived in {STALL:?}")));
            }
        }
    }
}
