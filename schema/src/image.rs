//! Names of OCI images: references and digests.
//!
//! **Invariant:** texts are checked when they are parsed, so every part can be used in a URL and a digest as a file name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::strict::truncate;
use crate::text::as_text;

/// The registry of references that name none.
pub const DEFAULT_REGISTRY: &str = "docker.io";

/// Error for a text that names no image.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {what}")]
pub struct InvalidImage {
    text: String,
    what: &'static str,
}

/// The SHA-256 of a blob or of a manifest: `sha256:` and 64 digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(String);

impl Digest {
    /// Returns the digest with these bytes.
    #[must_use]
    pub fn of_hash(hash: &[u8; 32]) -> Self {
        Self(hash.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Returns the 64 digits.
    #[must_use]
    pub fn hex(&self) -> &str {
        &self.0
    }
}

impl FromStr for Digest {
    type Err = InvalidImage;
    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        let is_hex = |hex: &&str| {
            hex.len() == 64 && hex.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        let hex = text.strip_prefix("sha256:").filter(is_hex).map(|hex| Self(hex.to_owned()));
        hex.ok_or_else(|| InvalidImage { text: truncate(text), what: "a SHA-256 digest" })
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

as_text!(
    Digest,
    "The digest of an image or of a blob.",
    "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
);

/// Where an image is published. `redis` means `docker.io/library/redis:latest`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageReference {
    /// The host, optionally with a port.
    pub registry: String,
    /// The path in the registry.
    pub repository: String,
    /// The tag. It is absent only beside a digest.
    pub tag: Option<String>,
    /// The digest, which takes precedence over the tag.
    pub digest: Option<Digest>,
}

impl FromStr for ImageReference {
    type Err = InvalidImage;
    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest.parse()?)),
            None => (text, None),
        };
        let (name, tag) = match name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
            Some((name, tag)) => (name, Some(tag)),
            None => (name, digest.is_none().then_some("latest")),
        };
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let (registry, path) = match name.split_once('/').filter(|(first, _)| is_host(first)) {
            Some(("index.docker.io", path)) => (DEFAULT_REGISTRY, path),
            other => other.unwrap_or((DEFAULT_REGISTRY, name)),
        };
        let is_made_of = |text: &str, more: &str| {
            !text.is_empty()
                && text.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it))
        };
        let is_part = |part: &str| {
            is_made_of(part, "._-")
                && part == part.to_lowercase()
                && !part.starts_with(['.', '_', '-'])
        };
        let is_tag =
            |tag: &str| is_made_of(tag, "._-") && tag.len() <= 128 && !tag.starts_with(['.', '-']);
        if name.len() > 255
            || !is_made_of(registry, ".-:[]")
            || !path.split('/').all(is_part)
            || !tag.is_none_or(is_tag)
        {
            return Err(InvalidImage { text: truncate(text), what: "the name of an image" });
        }
        let is_official = registry == DEFAULT_REGISTRY && !path.contains('/');
        let repository = if is_official { format!("library/{path}") } else { path.to_owned() };
        Ok(Self { registry: registry.to_owned(), repository, tag: tag.map(str::to_owned), digest })
    }
}

impl ImageReference {
    /// Returns the name for an uploaded image that stands for this one. No node asks a registry for its tag.
    #[must_use]
    pub fn as_uploaded(&self) -> Self {
        Self { registry: "localhost".to_owned(), ..self.clone() }
    }

    /// Returns its name with a tag and without a digest, which an archive of the image cannot keep.
    #[must_use]
    pub fn tagged(&self) -> String {
        let tag = self.tag.as_deref().or(self.digest.as_ref().map(Digest::hex));
        format!("{}/{}:{}", self.registry, self.repository, tag.unwrap_or("latest"))
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{tag}"))?;
        self.digest.iter().try_for_each(|digest| write!(f, "@{digest}"))
    }
}

as_text!(ImageReference, "An image in a registry.", "docker.io/library/redis:7");

/// The exact image of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PinnedImage {
    /// The value of `image` in the service.
    pub image: String,
    /// The value of `digest` in the service.
    pub digest: Digest,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_references_are_completed() {
        let digest = format!("@sha256:{}", "a".repeat(64));
        for (text, expected) in [
            ("redis", "docker.io/library/redis:latest"),
            ("vaultwarden/server:1.32.0", "docker.io/vaultwarden/server:1.32.0"),
            ("index.docker.io/redis:7", "docker.io/library/redis:7"),
            ("localhost:5000/a/b", "localhost:5000/a/b:latest"),
            (&format!("ghcr.io/a{digest}"), &format!("ghcr.io/a{digest}")),
        ] {
            assert_eq!(text.parse::<ImageReference>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn references_that_could_change_a_url_are_rejected() {
        for text in
            ["", "Redis", "a/../b", "a b", "a:", "a:..", "a.b/", "a?x", "u@h.io/a", "a@sha256:0"]
        {
            assert!(text.parse::<ImageReference>().is_err(), "{text}");
        }
    }
}
