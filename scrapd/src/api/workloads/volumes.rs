//! `/v1/volumes`. A volume is stored as a grain, so the routes below `/v1/grains/{name}` serve its snapshots, files,
//! moves and failovers.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use scrap_decide::apply::require_no_parent;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::refusal::Refusal;
use scrap_decide::state::rules::adopting_node;
use scrap_host::os::clock;
use scrap_schema::api::{DryRun, OperationView, VolumeView};
use scrap_schema::command::Command;
use scrap_schema::id::{GrainId, NodeId};
use scrap_schema::kind::{Kind as _, Volumes};
use scrap_schema::problem::Code;
use scrap_schema::spec::Adoption;

use super::grains;
use super::manifests::ManifestSchema;
use crate::api::access::principal::Principal;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, find_grain, find_grain_anywhere};
use crate::api::view;

type VolumeManifest = ManifestSchema<Volumes>;

/// How long a release waits until the node has renamed the next dataset, and the pause between two checks.
const RELEASED_WITHIN: (Duration, Duration) = (Duration::from_secs(60), Duration::from_millis(100));

fn find_volume<'a>(cluster: &'a Cluster, text: &str) -> ApiResult<&'a Grain> {
    require_volume(find_grain(cluster, text), text)
}

fn require_volume<'a>(found: ApiResult<&'a Grain>, text: &str) -> ApiResult<&'a Grain> {
    let missing = ApiError::not_found(Volumes::NOUN.word, text);
    match found {
        Ok(volume) if volume.is_volume() => Ok(volume),
        Ok(_) => Err(missing.hint(format!("it is a grain: scrapctl info {text}"))),
        Err(failure) if failure.problem.code == Code::NotFound => Err(missing),
        Err(failure) => Err(failure),
    }
}

/// Lists all volumes by name.
#[utoipa::path(get, path = "/v1/volumes", tag = "volumes", operation_id = "list_volumes",
    params(
        ("selector" = Option<String>, Query, description = "Only volumes with these labels: `app=blog,tier!=x`"),
        ("trashed" = Option<bool>, Query, description = "The volumes in the trash instead"),
    ),
    responses((status = 200, description = "Volumes by name", body = [VolumeView])))]
pub(crate) async fn list(api: Api, principal: Principal, head: Head) -> ApiResult {
    api.respond(|input| {
        let volumes = grains::select(input.cluster, &principal, &head, true)?;
        Ok(volumes.iter().map(|it| VolumeView::from(view::grain(input, it))).collect::<Vec<_>>())
    })
}

/// Creates a volume, or adopts a dataset as one.
#[utoipa::path(post, path = "/v1/volumes", tag = "volumes", operation_id = "create_volume",
    request_body(content((VolumeManifest = "application/json"), (VolumeManifest = "application/yaml"))),
    responses((status = 202, description = "The operation that creates the volume", body = OperationView)))]
pub(crate) async fn create(api: Api, request: OperationRequest) -> ApiResult {
    grains::create_of_kind(&api, &request, Volumes::NAME).await
}

/// Returns a volume by name or id.
#[utoipa::path(get, path = "/v1/volumes/{name}", tag = "volumes", operation_id = "get_volume",
    responses((status = 200, description = "The volume; its ETag is its modify index", body = VolumeView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    show(&api, &name)
}

fn show(api: &Api, name: &str) -> ApiResult {
    api.respond_with_etag(|input| {
        let volume = find_volume(input.cluster, name)?;
        Ok((volume.modified, VolumeView::from(view::grain(input, volume))))
    })
}

/// Replaces the manifest of a volume.
#[utoipa::path(put, path = "/v1/volumes/{name}", tag = "volumes", operation_id = "put_volume",
    request_body(content((VolumeManifest = "application/json"), (VolumeManifest = "application/yaml"))),
    responses((status = 200, description = "The volume after the change", body = VolumeView)))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&["force"])?;
    api.read(|cluster| find_volume(cluster, &name).map(drop))?;
    grains::put(api.clone(), Named(name.clone()), request).await?;
    show(&api, &name)
}

/// Moves a volume that no grain mounts to the trash for 7 days. With `purge`, deletes it with all its data. An adopted
/// dataset is never deleted.
#[utoipa::path(delete, path = "/v1/volumes/{name}", tag = "volumes", operation_id = "delete_volume",
    params(
        ("purge" = Option<bool>, Query, description = "Delete the volume permanently, whether or not it is in the trash"),
        ("leaveChildDatasets" = Option<bool>, Query, description = "Remove the volume even if an administrator has created datasets below its own. They are not deleted"),
    ),
    responses((status = 204, description = "It was removed")))]
pub(crate) async fn delete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    request.query(&["purge", "leaveChildDatasets", "force"])?;
    api.read(|cluster| require_volume(find_grain_anywhere(cluster, &name), &name).map(drop))?;
    grains::delete(api, Named(name), request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Gives an adopted dataset back under its former name, with its current files. Deletes the volume's copies and the
/// snapshots that SCRAP has created.
#[utoipa::path(post, path = "/v1/volumes/{name}/release", tag = "volumes", operation_id = "release_volume",
    params(("dryRun" = Option<bool>, Query, description = "Only return what would happen")),
    responses((status = 200, description = "What has happened, or would", body = DryRun)))]
pub(crate) async fn release(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let is_dry = request.query(&["dryRun"])?.flag("dryRun")?;
    request.expect_no_body()?;
    api.ensure_linearizable().await?;
    let (volume, node, children) = api.read(|cluster| {
        let volume = find_volume(cluster, &name)?;
        require_no_parent(cluster, volume)?;
        let node = releasing_node(cluster, volume)?;
        let children =
            cluster.children_of(volume).map(|it| releasing_node(cluster, it).map(|_| it.id));
        Ok::<_, ApiError>((volume.clone(), node, children.collect::<Result<Vec<_>, _>>()?))
    })?;
    let (grain, if_index, keep_until) = (volume.id, Some(volume.modified), clock::wall());
    let trash = Command::TrashGrain { grain, if_index, keep_until };
    let steps = api.with_view_input(|input| {
        scrap_decide::explain::preview::state_after(input.cluster, input.now, trash.clone())?;
        Ok::<_, Refusal>(grains::removal_plan(input, &volume, true, false).steps)
    })?;
    if !is_dry {
        // The leader purges it at once.
        api.propose(&request, trash).await?;
        wait_until_released(&api, grain, &children, node).await?;
    }
    Ok(api.json(DryRun { steps, ..DryRun::default() }))
}

/// Returns the node of an adopted dataset, if it has the present data of the volume.
fn releasing_node(cluster: &Cluster, volume: &Grain) -> Result<NodeId, Refusal> {
    let name = &volume.name;
    let refuse = |why: String, hint: String| Err(Refusal::Impossible { why, hint });
    let (Some(adopt), Some(node)) = (volume.spec.adoption(), adopting_node(cluster, volume)) else {
        let hint = format!(
            "copy its files with `scrapctl pull {name}:/ FOLDER`, or remove it with `scrapctl volume rm {name}`"
        );
        return refuse(
            format!("volume `{name}` was not adopted, or its first node was removed"),
            hint,
        );
    };
    if volume.owner != Some(node) || !cluster.is_online(node) {
        let why = format!(
            "node {} needs the present data of volume `{name}` to get its dataset back, and must be online",
            adopt.node
        );
        return refuse(why, format!("scrapctl migrate {name} --to {}", adopt.node));
    }
    let is_above = |it: &Adoption| {
        it.node == adopt.node && adopt.dataset.starts_with(&format!("{}/", it.dataset))
    };
    if let Some(above) = cluster
        .grains
        .values()
        .find(|it| it.spec.adoption().is_some_and(is_above))
        .filter(|_| cluster.parent_of(volume).is_none())
    {
        let why = format!("the parent of dataset {} is volume `{}`", adopt.dataset, above.name);
        return refuse(why, format!("release it first: scrapctl volume release {}", above.name));
    }
    if cluster.orphans.keys().any(|it| it.grain == volume.id) {
        let hint = "save what you need of it, and discard it: scrapctl orphan ls".to_owned();
        return refuse(
            format!("volume `{name}` has an orphan, which shares snapshots with the dataset"),
            hint,
        );
    }
    Ok(node)
}

async fn wait_until_released(
    api: &Api,
    volume: GrainId,
    children: &[GrainId],
    node: NodeId,
) -> ApiResult<()> {
    let (limit, pause) = RELEASED_WITHIN;
    let (mut until, mut fewest) = (tokio::time::Instant::now() + limit, usize::MAX);
    loop {
        let (is_known, left) = api.with_view_input(|input| {
            let left =
                |id: &GrainId| input.observed.report(node, *id).filter(|it| it.data.is_some());
            let count = children.iter().chain([&volume]).filter_map(left).count();
            if count < fewest {
                (until, fewest) = (tokio::time::Instant::now() + limit, count);
            }
            // A child fails until its parent has returned.
            let is_late = tokio::time::Instant::now() >= until;
            let child =
                children.iter().find_map(left).map(|it| it.problem.clone().filter(|_| is_late));
            (
                input.observed.has_full_report(node),
                left(&volume).map(|it| it.problem.clone()).or(child),
            )
        });
        let why = match left {
            None if is_known => return Ok(()),
            Some(Some(problem)) => problem,
            None | Some(None) if tokio::time::Instant::now() >= until => {
                "it does not answer".to_owned()
            }
            None | Some(None) => {
                tokio::time::sleep(pause).await;
                continue;
            }
        };
        let detail =
            format!("the volume is removed, but its node has not renamed the dataset yet: {why}");
        return Err(ApiError::new(Code::UnknownOutcome, detail)
            .hint("the node tries again, and deletes nothing; `zfs list` there shows the result"));
    }
}
