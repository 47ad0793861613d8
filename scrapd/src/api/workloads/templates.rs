//! `/v1/templates`: base images of grains. A node imports the archives that clients upload to it.

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use scrap_decide::state::cluster::{Cluster, TemplateState};
use scrap_schema::api::TemplateView;
use scrap_schema::command::Command;
use scrap_schema::id::{Name, TemplateId};
use scrap_schema::problem::Code;

use crate::api::access::authorization;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named, QueryParams};
use crate::api::request::state::Api;
use crate::api::view;
use crate::grains::templates::{Import, ImportError};
use crate::logging::chain;

/// Lists all templates by name.
#[utoipa::path(get, path = "/v1/templates", operation_id = "list_templates", tag = "templates",
    responses((status = 200, description = "Templates by name", body = [TemplateView])))]
pub(crate) async fn list(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let templates = input.cluster.templates.values();
        let mut views: Vec<TemplateView> =
            templates.map(|template| view::template(input, template)).collect();
        views.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
        Ok(views)
    })
}

/// Returns a template.
#[utoipa::path(get, path = "/v1/templates/{name}", operation_id = "get_template", tag = "templates",
    responses((status = 200, description = "The template; its ETag is its modify index", body = TemplateView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    show(&api, &name)
}

fn show(api: &Api, name: &str) -> ApiResult {
    api.respond_with_etag(|input| {
        let template = find(input.cluster, name)?;
        Ok((template.modified, view::template(input, template)))
    })
}

fn find<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<&'a TemplateState> {
    let by_id = text.parse::<TemplateId>().ok().and_then(|id| cluster.templates.get(&id));
    let by_name = || cluster.template_named(&text.parse().ok()?);
    by_id.or_else(by_name).ok_or_else(|| ApiError::not_found("template", format!("{text:.80}")))
}

/// Removes a template that no grain uses, on every node.
#[utoipa::path(delete, path = "/v1/templates/{name}", operation_id = "delete_template", tag = "templates",
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn delete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["force"])?;
    request.expect_no_body()?;
    let template = api.read(|cluster| find(cluster, &name).map(|template| template.id))?;
    let if_index = request.if_match(&query)?;
    api.propose_and_confirm(&request, Command::RemoveTemplate { template, if_index }).await
}

/// Imports a template on the node that receives the request. Other nodes fetch it in advance, or when they need it.
#[utoipa::path(post, path = "/v1/templates", tag = "templates",
    params(
        ("name" = String, Query, description = "Name of the template"),
        ("description" = Option<String>, Query, description = "One line about it"),
        ("arch" = Option<String>, Query, description = "CPU architecture as `uname -m` prints it, if the files do not show it; also selects one of several OCI images. By default that of the node"),
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "A tar archive of a Linux or FreeBSD system, of an OCI image, or of a Bastille or iocage jail, optionally compressed with zstd, xz or gzip. It is streamed, so only the free space limits its size"),
    responses((status = 201, description = "The template", body = TemplateView)))]
pub(crate) async fn import(api: Api, request: Request) -> ApiResult {
    let query = QueryParams::of(request.uri(), &["name", "description", "arch"])?;
    let name = query.parsed::<Name>("name", Code::BadRequest)?;
    let name = name.ok_or_else(|| {
        let detail = "the query parameter `name` is missing";
        ApiError::invalid("/query/name", detail).hint("?name=debian-13")
    })?;
    // Check this before the upload, which may have gigabytes.
    if api.read(|cluster| cluster.template_named(&name).is_some()) {
        let detail = format!("there is a template `{name}` already");
        return Err(ApiError::new(Code::Conflict, detail)
            .hint(format!("choose another name, or remove it: `scrapctl template rm {name}`")));
    }
    let text = |key: &str| query.text(key).map(str::to_owned);
    let (description, arch) = (text("description"), text("arch"));
    let import = Import { name, description, arch, by: authorization::client_name(&request) };
    let archive = request.into_body().into_data_stream();
    let template = crate::grains::templates::import(
        &api.daemon.local_node(),
        api.daemon.runtime,
        import,
        archive,
    )
    .await?;
    let location = [(header::LOCATION, format!("/v1/templates/{template}"))];
    Ok((StatusCode::CREATED, location, show(&api, &template.to_string())?).into_response())
}

impl From<ImportError> for ApiError {
    fn from(error: ImportError) -> Self {
        let detail = chain(&error);
        match error {
            ImportError::Unsupported => Self::new(Code::Unsupported, detail).hint(
                "use another node: `scrapctl node ls` lists them, and `--server` selects one",
            ),
            ImportError::Archive(_) => Self::new(Code::BadRequest, detail).hint(
                "send a tar archive of a whole system, optionally compressed with zstd or xz",
            ),
            ImportError::Unusable { hint, .. } => Self::new(Code::BadRequest, detail).hint(hint),
            ImportError::TooLarge(_) => Self::new(Code::PayloadTooLarge, detail)
                .hint("free some space, or remove files that no grain needs from the archive"),
            ImportError::Broke => Self::new(Code::BadRequest, detail),
            ImportError::Refused(refusal) => refusal.into(),
            ImportError::Failed(_) => Self::internal(&detail),
        }
    }
}
