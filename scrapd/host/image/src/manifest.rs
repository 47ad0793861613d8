//! The JSON documents of an OCI image, and the choice of an image for a machine.
//!
//! **Invariant:** the kind of a document follows from its fields, not from a media type. So the formats of OCI and of
//! Docker are read alike.

use std::io::{BufReader, Read};

use scrap_schema::image::Digest;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::architecture_name;
use crate::error::{ImageError, Result, shown};

/// Maximum size of an index, a manifest or a configuration.
pub(crate) const JSON_MAX: u64 = 4 << 20;
/// Maximum number of indexes that refer to each other.
pub(crate) const NESTING_MAX: usize = 4;
/// Maximum number of layers.
pub(crate) const LAYERS_MAX: usize = 256;

/// An index or the manifest of an image.
#[derive(Deserialize)]
pub(crate) struct Document {
    pub(crate) manifests: Option<Vec<Descriptor>>,
    pub(crate) config: Option<Descriptor>,
    pub(crate) layers: Option<Vec<Descriptor>>,
}

/// A reference to a blob.
#[derive(Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) digest: String,
    pub(crate) size: Option<u64>,
    pub(crate) platform: Option<ImagePlatform>,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    /// The image that a signature or an attestation belongs to, in an archive of containerd.
    #[serde(rename = "io.containerd.manifest.subject")]
    subject: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct ImagePlatform {
    #[serde(default)]
    pub(crate) os: String,
    #[serde(default)]
    pub(crate) architecture: String,
    variant: Option<String>,
}

pub(crate) fn parse<T: DeserializeOwned>(input: impl Read, what: impl ToString) -> Result<T> {
    serde_json::from_reader(BufReader::new(input.take(JSON_MAX))).map_err(|error| {
        ImageError::damaged(format!("{}: {}", what.to_string(), shown(&error.to_string())))
    })
}

pub(crate) fn digest_of(hash: &ring::digest::Digest) -> Digest {
    Digest::of_hash(hash.as_ref().first_chunk().unwrap_or(&[0; 32]))
}

impl Document {
    /// Returns the configuration and the layers of a manifest.
    pub(crate) fn into_parts(self) -> Result<(Descriptor, Vec<Descriptor>)> {
        let parts = self.config.zip(self.layers.filter(|layers| layers.len() <= LAYERS_MAX));
        parts.ok_or_else(|| {
            let why = "it has no manifest in the format of OCI or Docker's schema 2";
            ImageError::damaged(format!("{why} with at most {LAYERS_MAX} layers"))
        })
    }
}

impl Descriptor {
    pub(crate) fn is_attestation(&self) -> bool {
        self.platform.as_ref().is_some_and(|it| it.architecture == "unknown")
            || self.annotations.as_ref().is_some_and(|it| it.subject.is_some())
    }

    /// Returns the digest and the size.
    pub(crate) fn blob(&self) -> Result<(Digest, u64)> {
        self.digest.parse().ok().zip(self.size).ok_or_else(|| {
            ImageError::damaged(format!("blob `{}` lacks a SHA-256 or a size", shown(&self.digest)))
        })
    }
}

impl ImagePlatform {
    /// Returns the machines that run the image, as `uname -m` names them. The one that it was built for comes first.
    pub(crate) fn machines(&self) -> Vec<&str> {
        let is_name = self.architecture.len() <= 16
            && self.architecture.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
        match (self.architecture.as_str(), self.variant.as_deref()) {
            _ if !is_name || !["", "linux"].contains(&self.os.as_str()) => Vec::new(),
            ("" | "unknown", _) => Vec::new(),
            ("arm", Some("v5")) => vec!["armv5tel", "armv6l", "armv7l"],
            ("arm", Some("v6")) => vec!["armv6l", "armv7l"],
            ("loong64", _) => vec!["loongarch64"],
            (other, _) => vec![architecture_name(other)],
        }
    }

    /// Returns a lower value for an image that suits the machine better, and `None` if the machine cannot run it.
    pub(crate) fn rank(&self, arch: &str) -> Option<(usize, bool)> {
        // A 64-bit processor has this name while it runs a 32-bit system.
        let arch = if arch == "armv8l" { "armv7l" } else { architecture_name(arch) };
        let distance = self.machines().iter().position(|it| *it == arch)?;
        // Not every processor of the architecture has the instructions of other variants, such as `amd64/v3`.
        let is_baseline = matches!(
            (self.architecture.as_str(), self.variant.as_deref()),
            (_, None | Some("" | "v1")) | ("arm64", Some("v8")) | ("arm", Some("v5" | "v6" | "v7"))
        );
        Some((distance, !is_baseline))
    }
}

/// Returns the entry of an index that suits the machine best. An entry without a platform is the last choice.
pub(crate) fn select(mut manifests: Vec<Descriptor>, arch: &str) -> Result<Descriptor> {
    let rank = |it: &Descriptor| match &it.platform {
        Some(platform) => platform.rank(arch),
        None => Some((usize::MAX, true)),
    };
    let ranks = manifests.iter().enumerate().filter_map(|(at, it)| Some((rank(it)?, at)));
    if let Some((_, best)) = ranks.min() {
        return Ok(manifests.swap_remove(best));
    }
    let images = manifests.iter().filter(|it| !it.is_attestation());
    Err(other_platform(images.filter_map(|it| it.platform.as_ref()), arch))
}

/// Returns the error for an image that only exists for these platforms.
pub(crate) fn other_platform<'a>(
    platforms: impl Iterator<Item = &'a ImagePlatform>,
    arch: &str,
) -> ImageError {
    let name = |it: &ImagePlatform| {
        let name = format!("{}/{}/{}", it.os, it.architecture, it.variant.as_deref().unwrap_or(""));
        format!("`{}`", shown(name.trim_end_matches('/')))
    };
    let names: Vec<String> = platforms.take(16).map(name).collect();
    ImageError::new(format!("the image is not for Linux on {arch}: it has [{}]", names.join(", ")))
        .with_hint("use an image for this architecture, or a node that the image supports")
}
