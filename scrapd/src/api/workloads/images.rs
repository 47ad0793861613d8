//! `/v1/images`: brings OCI images to the node that receives the request. Other nodes get them from there.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use axum::extract::Request;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use scrap_host::os::sync::lock;
use scrap_schema::api::{
    ImageView, LayerProgress, NewerImagesView, PrunedView, PullBody, PullEvent, PullFailure,
};
use scrap_schema::image::{Digest, ImageReference};
use scrap_schema::problem::Code;
use scrap_schema::unit::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::grains::files::Downloaded;
use crate::api::access::authorization;
use crate::api::data::snapshots::files::{queued_response, short};
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named, QueryParams};
use crate::api::request::state::{Api, find_grain};
use crate::api::server::owner_proxy::{RoutedResult, route_to_owner};
use crate::api::server::stream_guard::StreamGuard;
use crate::grains::apps::images;
use crate::grains::snapshots::{ReadError, stream};
use crate::grains::transfer::IDLE;
use crate::local::facts;
use crate::logging::chain;

/// Shortest time between two events about the same layer.
const PROGRESS_PAUSE: Duration = Duration::from_millis(250);

/// Pulls an image from its registry. The pull ends if the client disconnects.
#[utoipa::path(post, path = "/v1/images/pull", operation_id = "pull_image", tag = "images", request_body = PullBody,
    responses((status = 200, description = "Server-sent events, each with a PullEvent as JSON in `data:`", content((PullEvent = "text/event-stream")))))]
pub(crate) async fn pull(api: Api, closing: StreamGuard, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let body: PullBody = request.json()?;
    api.daemon.limits.count_change(&request.principal)?;
    api.audit(&request.principal.who, &format!("pull image {}", body.image));
    let (local, (events, received)) = (api.daemon.local_node(), mpsc::channel(64));
    tokio::spawn(async move {
        let sent = Mutex::new(BTreeMap::<Digest, Instant>::new());
        let progress = |digest: &Digest, done, total| {
            let mut sent = lock(&sent);
            if done == total || sent.get(digest).is_none_or(|at| at.elapsed() >= PROGRESS_PAUSE) {
                sent.insert(digest.clone(), Instant::now());
                // A slow client misses some progress.
                let _ = events.try_send(PullEvent::Layer(LayerProgress {
                    digest: digest.clone(),
                    done: Bytes(done),
                    total: Bytes(total),
                }));
            }
        };
        let last = tokio::select! {
            pulled = images::pull(&local, &body, &progress) => match pulled {
                Ok(image) => PullEvent::Pulled(image),
                Err(error) => PullEvent::Failed(PullFailure { detail: error.what, hint: error.hint }),
            },
            () = closing.cancelled() => PullEvent::Failed(PullFailure { detail: closing.end_reason(), hint: None }),
            () = events.closed() => return,
        };
        let _ = events.send(last).await;
    });
    let frames = ReceiverStream::new(received).map(|event| Event::default().json_data(event));
    Ok(Sse::new(frames).keep_alive(KeepAlive::new()).into_response())
}

/// Imports an image from an archive.
#[utoipa::path(post, path = "/v1/images", operation_id = "import_image", tag = "images",
    params(("architectures" = String, Query, description = "Architectures, separated by commas. The result names the first one that the image has")),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "A tar archive of an OCI layout, or the output of `docker save`, with one image"),
    responses((status = 200, description = "The image", body = ImageView)))]
pub(crate) async fn import(api: Api, request: Request) -> ApiResult {
    let query = QueryParams::of(request.uri(), &["architectures"])?;
    let architectures =
        query.text("architectures").unwrap_or_default().split(',').map(str::to_owned).collect();
    let who = authorization::count_audited_action(&api, &request)?;
    api.audit(&who, "import an image");
    let pieces = request.into_body().into_data_stream().map_err(std::io::Error::other);
    let pieces = pieces.timeout(IDLE).map(|piece| piece?);
    let archive = SyncIoBridge::new(StreamReader::new(Box::pin(pieces)));
    let imported = images::import(&api.daemon.local_node(), archive, architectures).await;
    let image = imported.map_err(|error| {
        ApiError::new(Code::BadRequest, format!("cannot import the image: {error}"))
            .optional_hint(error.hint)
    })?;
    Ok(api.json(image))
}

/// Returns the image that a service runs, for the architecture of the grain's node.
#[utoipa::path(get, path = "/v1/grains/{name}/image", operation_id = "save_image", tag = "images",
    params(("service" = String, Query, description = "Name of the service")),
    responses((status = 200, description = "An archive for `docker load`. Its first entry is the configuration", body = String, content_type = "application/octet-stream")))]
pub(crate) async fn save(
    api: Api,
    Named(name): Named,
    closing: StreamGuard,
    request: Request,
) -> RoutedResult {
    let query = QueryParams::of(request.uri(), &["service"])?;
    let (grain, name, request) = route_to_owner(&api, &name, request).await?;
    let (local, wanted) = (api.daemon.local_node(), query.text("service").unwrap_or_default());
    let service = api.read(|it| it.grains.get(&grain)?.spec.app()?.services.get(wanted).cloned());
    let service = service.ok_or_else(|| {
        ApiError::not_found("service", short(wanted))
            .hint(format!("list them: scrapctl services {name}"))
    })?;
    let who = authorization::count_audited_action(&api, &request)?;
    api.audit(&who, &format!("copy an image of grain {name}"));
    let image = images::get(&local, &service, &facts::architecture()).await;
    let image = image.map_err(|error| ApiError::unavailable(error.what))?;
    let tag = service.image.parse().ok().map(|it: ImageReference| it.tagged());
    let queue = stream(
        || false,
        |out| async move {
            let save = move || local.host.apps.store.save(&image, tag, out);
            let saved = tokio::task::spawn_blocking(save).await;
            saved.unwrap_or_else(|error| Err(error.into())).map_err(ReadError::File)
        },
    );
    Ok(queued_response(Downloaded::File(None), queue, closing))
}

/// Removes the images that no grain and no backup of a grain names, on all reachable nodes.
#[utoipa::path(post, path = "/v1/images/prune", operation_id = "prune_images", tag = "images",
    responses((status = 200, description = "The result of each node", body = [PrunedView])))]
pub(crate) async fn prune(api: Api, request: ApiRequest) -> ApiResult {
    request.expect_no_input()?;
    api.audit(&request.principal.who, "prune images");
    let (local, index) = (&api.daemon.local_node(), api.read(|cluster| cluster.index));
    let nodes: Vec<_> =
        api.read(|cluster| cluster.nodes.values().map(|it| (it.id, it.name.clone())).collect());
    let prune = |(id, node)| async move {
        let freed = match id == local.me {
            true => images::prune(local).await.map_err(|error| chain(&error)),
            false => local.peers.prune_images(id, index).await.map_err(|error| chain(&error)),
        };
        PrunedView { node, freed: freed.as_ref().ok().copied(), error: freed.err() }
    };
    Ok(api.json(join_all(nodes.into_iter().map(prune)).await))
}

/// Asks the registries of an application for newer images.
#[utoipa::path(get, path = "/v1/grains/{name}/updates", operation_id = "newer_images", tag = "images",
    responses((status = 200, description = "The result for each service. Empty for a grain that is no application", body = [NewerImagesView])))]
pub(crate) async fn newer(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    let app =
        api.read(|cluster| find_grain(cluster, &name).map(|grain| grain.spec.app().cloned()))?;
    let (app, local) = (app.unwrap_or_default(), api.daemon.local_node());
    let asked = app.services.iter().map(|(name, it)| images::newer(&local, name, it, &app));
    Ok(api.json(join_all(asked).await))
}
