//! `/v1/catalogue`: does for the dashboard what `scrapctl compose new` does.
//!
//! **Never:** take the location of the catalogue from a request.

use std::collections::BTreeMap;

use scrap_compose::catalogue::{self, CatalogueEntry, Context, NewProjectBody, NewProjectView};
use scrap_schema::problem::Code;
use serde::Serialize;

use crate::api::access::tokens::no_store;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head};
use crate::api::request::state::Api;

/// The result of a search in the catalogue.
#[derive(Serialize, utoipa::ToSchema)]
struct CatalogueView {
    /// The URL or the directory of the catalogue.
    source: String,
    /// The matching entries.
    entries: Vec<CatalogueEntry>,
}

/// Searches the catalogue of applications that the configuration of this node names.
#[utoipa::path(get, path = "/v1/catalogue", tag = "apply",
    params(("search" = Option<String>, Query, description = "Words that an entry must contain")),
    responses((status = 200, description = "The entries", body = CatalogueView)))]
pub(crate) async fn search_catalogue(api: Api, head: Head) -> ApiResult {
    let query = head.query(&["search"])?;
    let entries = search(&api, query.text("search").unwrap_or_default()).await?;
    Ok(api.json(CatalogueView { source: api.daemon.catalogue.to_string(), entries }))
}

/// Converts an entry of the catalogue to a compose project with new passwords. This changes nothing.
#[utoipa::path(post, path = "/v1/catalogue/project", tag = "apply", request_body = NewProjectBody,
    responses((status = 200, description = "The project", body = NewProjectView)))]
pub(crate) async fn new_project(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: NewProjectBody = request.json()?;
    let Some(entry) = search(&api, "").await?.into_iter().find(|it| it.id == body.entry) else {
        return Err(ApiError::not_found("entry", &body.entry).hint("search the catalogue again"));
    };
    let texts = api.daemon.catalogue.entry(&entry.id).await.map_err(unreadable)?;
    api.catch_up().await;
    let context = api.read(|cluster| Context {
        source: api.daemon.catalogue.to_string(),
        proxy: scrap_decide::state::routes::proxy(cluster).map(|(_, spec)| spec.clone()),
        grains: cluster.names.keys().cloned().collect(),
        environment: BTreeMap::new(),
    });
    let work = tokio::task::spawn_blocking(move || catalogue::new_project(&body, &texts, &context));
    let project =
        work.await?.map_err(|(why, hint)| ApiError::new(Code::BadRequest, why).hint(hint))?;
    Ok(no_store(api.json(project)))
}

async fn search(api: &Api, words: &str) -> ApiResult<Vec<CatalogueEntry>> {
    let index = api.daemon.catalogue.index().await;
    index.and_then(|index| catalogue::search(&index, words)).map_err(unreadable)
}

fn unreadable(detail: String) -> ApiError {
    ApiError::new(Code::OperationFailed, detail).hint(
        "set `catalogue` in the node's scrapd.toml to another URL or directory, and restart scrapd",
    )
}
