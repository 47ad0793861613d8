//! Pulls from a registry and its mirrors, as the OCI distribution specification describes it.
//!
//! **Invariant:** a login goes only to the endpoint that [`Logins`] selects it for, and to the token service that this
//! endpoint names. A token goes only to the server that asked for it. The digest of a pulled manifest is calculated
//! from its content.
//!
//! **Never:** go from HTTPS to HTTP, or put a login, a token or a signed URL into a message.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use futures_util::TryStreamExt as _;
use reqwest::{Client, Method, Response};
use ring::digest::{SHA256, digest};
use scrap_schema::image::{DEFAULT_REGISTRY, Digest, ImageReference};
use tokio_util::io::StreamReader;

use crate::error::{ImageError, Result};
use crate::manifest::{Document, ImagePlatform, NESTING_MAX, digest_of, parse};
use crate::store::{Reader, Source};
use endpoint::{Endpoint, Query, pause_after, read_body};
pub use login::Logins;

mod challenge;
mod endpoint;
mod login;
mod tags;

/// The client for one image.
pub struct Registry {
    reference: ImageReference,
    endpoints: Vec<Endpoint>,
    /// The result of the first [`Registry::resolve`]. Registries limit the number of requests for manifests.
    resolved: OnceLock<(Digest, Vec<u8>)>,
    /// For each blob, the index of the endpoint that delivers it or is asked next.
    positions: Mutex<BTreeMap<Digest, usize>>,
}

impl Registry {
    /// Creates a client that tries these base URLs in order: mirrors, and then the registry.
    ///
    /// `client` needs no timeout, but must have `redirect::Policy::none()`. This module follows redirects itself,
    /// because `reqwest` restores the login when another host redirects to itself.
    #[must_use]
    pub fn new(
        client: Client,
        reference: &ImageReference,
        endpoints: Vec<String>,
        logins: &Logins,
    ) -> Self {
        let count = endpoints.len();
        let endpoint = |(base, number)| {
            Endpoint::new(client.clone(), reference, base, logins, number == count)
        };
        let endpoints = endpoints.into_iter().zip(1..).map(endpoint).collect();
        let (resolved, positions) = Default::default();
        Self { reference: reference.clone(), endpoints, resolved, positions }
    }

    fn positions(&self) -> MutexGuard<'_, BTreeMap<Digest, usize>> {
        self.positions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the base URL of the registry that a reference names.
    #[must_use]
    pub fn default_endpoint(reference: &ImageReference) -> String {
        match reference.registry.as_str() {
            DEFAULT_REGISTRY => "https://registry-1.docker.io".to_owned(),
            other => format!("https://{other}"),
        }
    }

    /// Returns the digest of the index or the manifest, and the `uname -m` of the Linux machines that can run the image.
    ///
    /// # Errors
    /// Returns the error of the last endpoint if none has the image, or an error if the image is invalid.
    pub async fn resolve(&self) -> Result<(Digest, Vec<String>)> {
        let (image, mut text) = self.document("manifests", self.reference.digest.as_ref()).await?;
        self.resolved.get_or_init(|| (image.clone(), text.clone()));
        let mut platforms: Vec<ImagePlatform> = Vec::new();
        for _ in 0..=NESTING_MAX {
            let document: Document = parse(text.as_slice(), &self.reference)?;
            let Some(manifests) = document.manifests else {
                let (config, _) = document.into_parts()?.0.blob()?;
                let (_, text) = self.document("blobs", Some(&config)).await?;
                platforms.push(parse(text.as_slice(), config)?);
                break;
            };
            let (stated, others): (Vec<_>, _) =
                manifests.into_iter().partition(|it| it.platform.is_some());
            platforms.extend(stated.into_iter().filter_map(|it| it.platform));
            let Some(nested) = others.first() else { break };
            (_, text) = self.document("manifests", Some(&nested.blob()?.0)).await?;
        }
        let machines: BTreeSet<&str> = platforms.iter().flat_map(ImagePlatform::machines).collect();
        Ok((image, machines.into_iter().map(str::to_owned).collect()))
    }

    /// Returns the digest that the tag has at present. Registries do not count this request as a pull.
    ///
    /// # Errors
    /// Returns the error of the last endpoint if none has the image.
    pub async fn current_digest(&self) -> Result<Digest> {
        let query = Query { method: Method::HEAD, ..Query::get("manifests", &self.tag()) };
        match self.request(0, &query, |it| async move { Ok(stated_digest(&it)) }).await {
            Ok((_, Some(digest))) => Ok(digest),
            Err(error) if self.endpoints.last().is_none_or(Endpoint::is_down) => Err(error),
            // The header is optional, and only the response to GET has the reason for a refusal.
            Ok((_, None)) | Err(_) => Ok(self.document("manifests", None).await?.0),
        }
    }

    fn tag(&self) -> String {
        self.reference.tag.clone().unwrap_or_else(|| "latest".to_owned())
    }

    /// Reads and verifies a JSON document. Without a digest, reads the manifest with the tag of the reference.
    async fn document(
        &self,
        kind: &'static str,
        expected: Option<&Digest>,
    ) -> Result<(Digest, Vec<u8>)> {
        let name = expected.map_or_else(|| self.tag(), Digest::to_string);
        let read = |response: Response| async move {
            let stated = stated_digest(&response);
            let text = read_body(response).await?;
            let found = digest_of(&digest(&SHA256, &text));
            // A proxy can answer with a web page. The digest of Docker's schema 1 is not that of its content.
            if kind == "manifests" && expected.is_none() {
                let document: Document = parse(text.as_slice(), "its manifest")?;
                if document.manifests.is_none() {
                    document.into_parts()?;
                }
            }
            match expected.or(stated.as_ref()).filter(|it| **it != found) {
                Some(other) => Err(ImageError::new(format!("the content does not match {other}"))
                    .with_hint("try again, and check the mirrors and proxies of this node")),
                None => Ok((found, text)),
            }
        };
        Ok(self.request(0, &Query::get(kind, &name), read).await?.1)
    }

    /// Asks the endpoints from the index `first` on. Returns the first response that `read` accepts with the index of
    /// its endpoint, or the error of the last endpoint.
    async fn request<T, F: Future<Output = Result<T>>>(
        &self,
        first: usize,
        query: &Query,
        read: impl Fn(Response) -> F,
    ) -> Result<(usize, T)> {
        let mut failure = ImageError::new(format!("{} has no registry", self.reference));
        for (at, endpoint) in self.endpoints.iter().enumerate().skip(first) {
            if endpoint.is_down() && at + 1 < self.endpoints.len() {
                continue;
            }
            match endpoint.request(query, &read).await {
                Ok(result) => return Ok((at, result)),
                Err(error) => failure = self.failure_of(endpoint, error),
            }
        }
        Err(failure)
    }

    fn failure_of(&self, endpoint: &Endpoint, error: ImageError) -> ImageError {
        let what = format!("cannot pull {} from {endpoint}: {error}", self.reference);
        tracing::debug!("{what}");
        ImageError { what, ..error }
    }
}

fn stated_digest(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

fn reader(response: Response) -> Reader {
    let body = response.bytes_stream().map_err(|error| io::Error::other(error.without_url()));
    Box::pin(StreamReader::new(body))
}

impl Source for Registry {
    async fn open(&self, digest: &Digest, is_manifest: bool) -> Result<Reader> {
        if let Some((_, text)) = self.resolved.get().filter(|(known, _)| known == digest) {
            return Ok(Box::pin(Cursor::new(text.clone())));
        } else if is_manifest {
            return Ok(Box::pin(Cursor::new(self.document("manifests", Some(digest)).await?.1)));
        }
        let first = self.positions().get(digest).copied().unwrap_or_default();
        let (at, response) =
            self.request(first, &Query::get("blobs", digest), |it| async { Ok(it) }).await?;
        self.positions().insert(digest.clone(), at);
        Ok(reader(response))
    }

    async fn resume(
        &self,
        digest: &Digest,
        offset: u64,
        failures: usize,
    ) -> Result<Option<(u64, Reader)>> {
        // After a mirror has failed, the next endpoint is the better choice.
        let last =
            self.positions().get(digest).copied().filter(|at| at + 1 == self.endpoints.len());
        let Some(last) = last else { return Ok(None) };
        if !pause_after(failures).await {
            return Ok(None);
        }
        let query = Query { offset, ..Query::get("blobs", digest) };
        let (_, response) = self.request(last, &query, |it| async { Ok(it) }).await?;
        let is_rest = response.status() == 206;
        Ok(Some((if is_rest { offset } else { 0 }, reader(response))))
    }

    fn reject(&self, digest: &Digest, error: ImageError) -> Result<()> {
        let mut positions = self.positions();
        let at = positions.remove(digest);
        let Some((at, endpoint)) = at.and_then(|at| Some((at, self.endpoints.get(at)?))) else {
            return Err(error);
        };
        let failure = self.failure_of(endpoint, error);
        if at + 1 == self.endpoints.len() {
            return Err(failure);
        }
        positions.insert(digest.clone(), at + 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
