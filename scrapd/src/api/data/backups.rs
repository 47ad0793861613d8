//! `/v1/backups`: lists, requests, restores and deletes backups. Also simulates the backups of a policy.

pub(crate) mod files;
pub(crate) mod recovery;
pub(crate) mod targets;

use crate::api::request::changes::OperationRequest;
use crate::api::workloads::grains::actions::{clear_addresses, interrupted_users};
use scrap_decide::apply::proposal_policy::require_platform;
use scrap_decide::explain::health::{backup_series, unchanged_volumes, unrestored_children};
use scrap_decide::explain::preview::state_after;
use scrap_decide::leader::backup::simulate;
use scrap_decide::state::cluster::Cluster;
use scrap_decide::state::rules::{
    CatalogEntry, backup_settings, backup_targets, find_backup, grain_of_series,
    with_present_access,
};
use scrap_host::os::clock;
use scrap_schema::api::{
    BackupBody, BackupDiscardBody, BackupKeepBody, BackupRestoreBody, BackupSeriesView, DryRun,
    SimulationView,
};
use scrap_schema::command::BackupCommand;
use scrap_schema::id::{GrainId, Name};
use scrap_schema::problem::Code;
use scrap_schema::snapshot::Guid;
use scrap_schema::spec::BackupPolicy;
use scrap_schema::unit::Span;

use crate::api::openapi::PlannedOrStarted;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, find_grain, fresh_operation, json_response, new_id};

/// Default length of a simulation.
const YEAR: Span = Span::from_secs(365 * 24 * 3600);

/// Lists the backups of all grains, also of removed ones.
#[utoipa::path(get, path = "/v1/backups", operation_id = "list_backups", tag = "backups",
    params(("grain" = Option<String>, Query, description = "Only those of grains with this name")),
    responses((status = 200, description = "By grain and target", body = [BackupSeriesView])))]
pub(crate) async fn list(api: Api, head: Head) -> ApiResult {
    let query = head.query(&["stale", "grain"])?;
    let grain = query.parsed::<Name>("grain", Code::BadRequest)?;
    api.respond(|input| {
        let mut all = backup_series(input);
        all.retain(|series| grain.as_ref().is_none_or(|grain| series.status.grain == *grain));
        Ok(all)
    })
}

/// Requests backups or restore tests now. `pending` in their status shows when they have ended.
#[utoipa::path(post, path = "/v1/backups", operation_id = "request_backups", tag = "backups",
    request_body(content = BackupBody, description = "May be left out"),
    responses((status = 200, description = "The series on which the work is pending", body = [BackupSeriesView])))]
pub(crate) async fn request(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let BackupBody { grains, target, test, keep } = request.json_or_default()?;
    let ids = api.read(|cluster| requested_grains(cluster, &grains, target.as_ref()))?;
    api.propose(
        &request,
        BackupCommand::Request { grains: ids, target: target.clone(), test, keep }.into(),
    )
    .await?;
    api.respond(|input| {
        let mut all = backup_series(input);
        all.retain(|BackupSeriesView { status, .. }| {
            status.pending
                && (grains.is_empty() || grains.contains(&status.grain))
                && target.as_ref().is_none_or(|target| *target == status.target)
        });
        Ok(all)
    })
}

/// Returns the grains with these names, or all that have a target which can be reached.
fn requested_grains(
    cluster: &Cluster,
    names: &[Name],
    target: Option<&Name>,
) -> ApiResult<Vec<GrainId>> {
    if !names.is_empty() {
        return names.iter().map(|name| Ok(find_grain(cluster, name.as_str())?.id)).collect();
    }
    let counts = |name: &Name| match target {
        Some(target) => target == name,
        None => cluster.targets.get(name).is_some_and(|target| !target.lacks_disk()),
    };
    let grains = cluster.grains.values().filter(|grain| grain.has_dataset);
    let grains = grains.filter(|it| backup_targets(cluster, it).into_iter().any(counts));
    let grains: Vec<GrainId> = grains.map(|grain| grain.id).collect();
    match (grains.is_empty(), target) {
        (true, Some(target)) if !cluster.targets.contains_key(target) => Err(ApiError::not_found("target", target)),
        (true, _) => Err(ApiError::new(Code::WrongState, "no grain has a policy with a backup target that is available")
            .hint("create a target, plug in its disk, or add it to `backup.targets` of a policy: docs/backup.md")),
        (false, _) => Ok(grains),
    }
}

/// Deletes backups from their targets. They cannot be restored from now on.
#[utoipa::path(post, path = "/v1/backups/discard", operation_id = "discard_backups", tag = "backups",
    request_body = BackupDiscardBody,
    responses((status = 204, description = "The next prune of each target frees their space")))]
pub(crate) async fn discard(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let BackupDiscardBody { backups } = request.json()?;
    api.propose_and_confirm(&request, BackupCommand::Discard { backups }.into()).await
}

/// Exempts backups from pruning, or ends this.
#[utoipa::path(post, path = "/v1/backups/keep", operation_id = "keep_backups", tag = "backups",
    request_body = BackupKeepBody,
    responses((status = 204, description = "It is recorded")))]
pub(crate) async fn keep(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let BackupKeepBody { backups, keep } = request.json()?;
    api.propose_and_confirm(&request, BackupCommand::Keep { backups, keep }.into()).await
}

/// Finds a backup by the text of its id.
pub(crate) fn find<'a>(cluster: &'a Cluster, id: &str) -> ApiResult<CatalogEntry<'a>> {
    let found = id.parse::<Guid>().ok().and_then(|id| find_backup(cluster, id));
    found.ok_or_else(|| ApiError::not_found("backup", format!("{id:.80}")))
}

/// Restores a backup. It replaces the data of its grain, whose previous state is kept as a snapshot. If that grain does
/// not exist, or if the request contains a name, a new grain is created.
#[utoipa::path(post, path = "/v1/backups/{id}/restore", operation_id = "restore_backup", tag = "backups",
    request_body(content = BackupRestoreBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn restore(api: Api, Named(id): Named, request: OperationRequest) -> ApiResult {
    request.validate_wait()?;
    let body: BackupRestoreBody = request.json_or_default()?;
    api.ensure_linearizable().await?;
    let (command, steps) =
        api.read(|cluster| find(cluster, &id).map(|entry| plan_restore(cluster, entry, &body)))?;
    if !body.dry_run {
        let outcome = api.propose(&request, command.into()).await?;
        return request.started(&api, outcome).await;
    }
    Ok(api.read(|cluster| {
        let command = command.into();
        let refused = require_platform(cluster, &command).err();
        let refused = refused.or_else(|| state_after(cluster, clock::now(), command).err());
        let (refused, hint) =
            refused.map(|it| ApiError::from(it).problem).map(|it| (it.detail, it.hint)).unzip();
        let dry = DryRun { steps, refused, hint: hint.flatten(), ..DryRun::default() };
        json_response(cluster.index, dry)
    }))
}

/// Returns the command that restores a backup, and a description of its steps.
fn plan_restore(
    cluster: &Cluster,
    entry: CatalogEntry<'_>,
    body: &BackupRestoreBody,
) -> (BackupCommand, Vec<String>) {
    let CatalogEntry { target, series, backup } = entry;
    let size = backup.size.map(|size| format!(" ({})", size.rounded())).unwrap_or_default();
    let read = format!("read the backup of {}{size} from target {target}", backup.time);
    let (operation, backup, definition) = (fresh_operation(), backup.id, &series.record.definition);
    let own =
        grain_of_series(cluster, series.record.id).filter(|grain| grain.trashed_until.is_none());
    if let Some(grain) =
        own.or_else(|| cluster.grain_named(&definition.name)).filter(|_| body.name.is_none())
    {
        let mut steps = Vec::from_iter(grain.started.map(|_| format!("stop grain {}", grain.name)));
        steps.extend(interrupted_users(cluster, grain));
        steps.extend([format!("keep the current data of {} as a snapshot", grain.title()), read]);
        steps.push(match own {
            Some(_) => "replace all its files by those of the backup".to_owned(),
            None => "replace all its files by those of another, removed grain with the same name"
                .to_owned(),
        });
        let version = "give its services the variables and the images of that time";
        steps.extend(grain.spec.app().map(|_| version.to_owned()));
        steps.extend(grain.should_run().then(|| "start it again".to_owned()));
        steps.extend(unchanged_volumes(&grain.spec, "this"));
        steps.extend(unrestored_children(&grain.children));
        return (
            BackupCommand::Restore { operation, backup, grain: grain.id, definition: None },
            steps,
        );
    }
    let original = grain_of_series(cluster, series.record.id);
    let mut new =
        original.map_or_else(|| definition.clone(), |it| with_present_access(definition, it));
    if let Some(name) = &body.name {
        new.name = name.clone();
        new.spec.set_running(body.running);
        clear_addresses(&mut new.spec);
    }
    let images =
        if entry.backup.images.is_empty() { "" } else { ", and the images that wrote the data" };
    let create = format!(
        "create {} {} with the last manifest of {}{images}",
        new.kind().to_lowercase(),
        new.name,
        definition.name
    );
    let mut steps = vec![create, read];
    let last = if new.spec.program().running { "start it" } else { "leave it stopped" };
    steps.extend((!new.spec.is_volume()).then(|| last.to_owned()));
    steps.extend(unchanged_volumes(&new.spec, "this"));
    steps.extend(unrestored_children(&series.record.children));
    let command = BackupCommand::Restore {
        operation,
        backup,
        grain: GrainId(new_id()),
        definition: Some(new),
    };
    (command, steps)
}

/// Returns the backups that a policy keeps after it has made all of them for some time.
#[utoipa::path(get, path = "/v1/policies/{name}/simulation", operation_id = "simulate_backups", tag = "backups",
    params(
        ("name" = String, Path, description = "Name of the policy"),
        ("for" = Option<String>, Query, description = "The simulated time; by default 365d"),
    ),
    responses((status = 200, description = "The backups at the end", body = SimulationView)))]
pub(crate) async fn simulation(api: Api, Named(name): Named, head: Head) -> ApiResult {
    let query = head.query(&["stale", "for"])?;
    let duration = query.parsed::<Span>("for", Code::BadQuantity)?.unwrap_or(YEAR);
    let name: Name = name.parse()?;
    let (index, policy) = api.read(|cluster| {
        (
            cluster.index,
            cluster.policies.get(&name).map(|it| backup_settings(cluster, &it.policy).cloned()),
        )
    });
    let policy = policy.ok_or_else(|| ApiError::not_found("policy", &name))?;
    let policy = policy.unwrap_or(BackupPolicy::DEFAULT);
    let simulated = tokio::task::spawn_blocking(move || simulate(&policy, clock::wall(), duration));
    let view = simulated.await?.map_err(|error| {
        ApiError::invalid("/query/for", &error.to_string())
            .hint("simulate a shorter time, such as `--for 7d`")
    })?;
    Ok(json_response(index, view))
}
