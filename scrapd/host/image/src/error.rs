//! The error of the store, the registry client and the unpacking of roots.
//!
//! **Invariant:** texts of images and registries are escaped and shortened before they become part of a message.

use std::error::Error;

/// Reason why an image cannot be pulled, stored or unpacked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ImageError {
    /// What failed, and why.
    pub what: String,
    /// What the operator can do about it.
    pub hint: Option<String>,
}

impl ImageError {
    /// Creates an error without a hint.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), hint: None }
    }

    /// Returns the error with this hint.
    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Creates an error that ends with the innermost cause. Those in between only name the layers of a library.
    pub(crate) fn caused(what: &str, error: &dyn Error) -> Self {
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::new(format!("{what}: {cause}"))
    }

    pub(crate) fn damaged(why: impl std::fmt::Display) -> Self {
        Self::new(format!("the image is invalid: {why}"))
            .with_hint("use another version of the image, or build or save it again")
    }

    pub(crate) fn of_disk(error: impl Into<std::io::Error>) -> Self {
        Self::new(format!("cannot access the images of this node: {}", error.into()))
            .with_hint("check the free space and the state of its disks")
    }
}

pub(crate) type Result<T> = std::result::Result<T, ImageError>;

/// Formats a text of an image or a registry for a message.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

/// Runs work that blocks on a thread of its own.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| ImageError::caused("the work on an image was interrupted", &error))?
}
