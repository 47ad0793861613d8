//! The HTTP client for the identity provider.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use thiserror::Error;

use super::error::LoginError;
use crate::config::LoginConfig;
use crate::logging::chain;

/// Maximum size of a response.
const RESPONSE_SIZE_MAX: usize = 1 << 20;
/// Time limit for one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The provider sent no valid response.
#[derive(Debug, Error)]
#[error("{0}")]
pub(super) struct HttpError(String);

/// The HTTP client for the provider.
pub(super) struct Http(reqwest::Client);

impl<'c> AsyncHttpClient<'c> for Http {
    type Error = HttpError;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let request = reqwest::Request::try_from(request).map_err(http_error)?;
            self.send(request).await
        })
    }
}

impl Http {
    pub(super) async fn new(config: &LoginConfig) -> Result<Self, LoginError> {
        let authority = match &config.authority {
            Some(path) => Some(tokio::fs::read(path).await.map_err(|error| {
                LoginError::Wrong(format!("`{}` cannot be read: {error}", path.display()))
            })?),
            None => None,
        };
        // On a blocking thread, because the trusted certificates of the machine can be many files.
        let builder =
            tokio::task::spawn_blocking(move || scrap_wire::external_client(authority.as_deref()));
        let builder = builder.await.map_err(|error| LoginError::Wrong(error.to_string()))?;
        let builder = builder.map_err(|error| LoginError::Wrong(error.to_string()))?;
        let is_unencrypted = config.issuer.starts_with("http://");
        let builder = if is_unencrypted { builder.no_proxy() } else { builder.https_only(true) };
        let builder = builder.redirect(reqwest::redirect::Policy::none()).timeout(RESPONSE_TIMEOUT);
        builder.build().map(Self).map_err(|error| LoginError::Wrong(chain(&error)))
    }

    /// Reads a document, with this access token if there is one. Any status that reports no success is an error.
    pub(super) async fn get(
        &self,
        url: &str,
        access_token: Option<&str>,
    ) -> Result<HttpResponse, HttpError> {
        let mut request = self.0.get(url).header(http::header::ACCEPT, "application/json");
        if let Some(token) = access_token {
            request = request.bearer_auth(token);
        }
        let response = self.send(request.build().map_err(http_error)?).await?;
        if !response.status().is_success() {
            return Err(HttpError(format!("`{url}` returns the status {}", response.status())));
        }
        Ok(response)
    }

    async fn send(&self, request: reqwest::Request) -> Result<HttpResponse, HttpError> {
        // The metadata of a provider on this machine can name addresses of other machines.
        let url = request.url();
        let is_local = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        if url.scheme() != "https" && !is_local {
            return Err(HttpError(format!("`{url}` is not encrypted")));
        }
        let mut incoming = self.0.execute(request).await.map_err(http_error)?;
        let mut body = Vec::new();
        while let Some(chunk) = incoming.chunk().await.map_err(http_error)? {
            if body.len() + chunk.len() > RESPONSE_SIZE_MAX {
                return Err(HttpError("its response is too large".to_owned()));
            }
            body.extend_from_slice(&chunk);
        }
        let mut response = http::Response::new(body);
        *response.status_mut() = incoming.status();
        *response.headers_mut() = incoming.headers().clone();
        Ok(response)
    }
}

fn http_error(error: reqwest::Error) -> HttpError {
    HttpError(chain(&error.without_url()))
}
