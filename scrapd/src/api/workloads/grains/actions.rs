//! `/v1/grains/{name}/…`: operations on grains. Each endpoint starts an operation, or returns what it would do.

use scrap_decide::apply::withheld_text;
use scrap_decide::explain::health::{has_program_failed, unchanged_volumes, unrestored_children};
use scrap_decide::explain::preview;
use scrap_decide::leader::PlannerInput;
use scrap_decide::placement::{PlacementPurpose, PlacementRequest, place};
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_schema::access::Role;
use scrap_schema::api::{
    CLONE_OF, CloneBody, DryRun, FailoverBody, MigrateBody, OperationView, PlacementView,
    RestoreBody, SnapshotBody,
};
use scrap_schema::command::{Command, GrainDefinition};
use scrap_schema::feature::Feature;
use scrap_schema::id::{GrainId, Name, NodeId, OperationId};
use scrap_schema::operation::Work;
use scrap_schema::problem::{Code, FieldError};
use scrap_schema::snapshot::Snapshot;
use scrap_schema::spec::{Discovery, GrainSpec, Labels};

use super::{child_datasets, grain_definition};
use crate::api::data::snapshots;
use crate::api::openapi::PlannedOrStarted;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, find_grain, fresh_operation, new_id};
use crate::api::view::{self, ViewInput};
use crate::api::workloads::manifests::GrainManifest;

/// Starts an operation on a grain or on an orphan.
pub(crate) async fn start_operation(
    api: &Api,
    request: &OperationRequest,
    work: Work,
    definition: Option<GrainDefinition>,
) -> ApiResult {
    request.validate_wait()?;
    let operation = fresh_operation();
    let command = Command::StartOperation { operation, work, definition };
    let outcome = api.propose(request, command).await?;
    request.started(api, outcome).await
}

pub(crate) fn find_grain_id(api: &Api, name: &str) -> ApiResult<GrainId> {
    api.read(|cluster| find_grain(cluster, name).map(|grain| grain.id))
}

/// Starts a stopped grain. A grain whose program has failed is restarted.
#[utoipa::path(post, path = "/v1/grains/{name}/start", tag = "grains",
    responses((status = 202, description = "The operation", body = OperationView)))]
pub(crate) async fn start(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.expect_no_body()?;
    let grain = find_grain_id(&api, &name)?;
    let work = match has_failed(&api, grain) {
        true => Work::Restart { grain },
        false => Work::Start { grain },
    };
    start_operation(&api, &request, work, None).await
}

/// Returns whether the program of a grain has failed, so that a start has to begin a new attempt.
fn has_failed(api: &Api, id: GrainId) -> bool {
    api.with_view_input(|input| {
        let grain = input.cluster.grains.get(&id);
        grain.is_some_and(|grain| has_program_failed(input, grain))
    })
}

/// Restarts a grain after its manifest was applied, if its program has failed. The client follows the operation to find
/// out whether the grain runs now. Returns `None` if there is nothing to restart.
pub(crate) async fn restart_failed_grain(
    api: &Api,
    request: &ApiRequest,
    name: &Name,
) -> Option<OperationId> {
    let grain = api.read(|cluster| cluster.grain_named(name).map(|grain| grain.id))?;
    if !has_failed(api, grain) {
        return None;
    }
    let (operation, work) = (fresh_operation(), Work::Restart { grain });
    let command = Command::StartOperation { operation, work, definition: None };
    // The manifest is applied, whatever the result is. The node starts the program again in any case.
    let outcome = api.propose_next(request, command).await.ok()?;
    outcome.is_ok().then_some(operation)
}

/// Stops a grain and keeps it stopped.
#[utoipa::path(post, path = "/v1/grains/{name}/stop", tag = "grains",
    responses((status = 202, description = "The operation", body = OperationView)))]
pub(crate) async fn stop(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.expect_no_body()?;
    let grain = find_grain_id(&api, &name)?;
    start_operation(&api, &request, Work::Stop { grain }, None).await
}

/// Restarts a grain on its node.
#[utoipa::path(post, path = "/v1/grains/{name}/restart", tag = "grains",
    responses((status = 202, description = "The operation", body = OperationView)))]
pub(crate) async fn restart(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.expect_no_body()?;
    let grain = find_grain_id(&api, &name)?;
    start_operation(&api, &request, Work::Restart { grain }, None).await
}

/// Moves a grain to another node without losing data.
#[utoipa::path(post, path = "/v1/grains/{name}/migrate", tag = "grains",
    request_body(content = MigrateBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn migrate(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let body: MigrateBody = request.json_or_default()?;
    let (grain, to) = with_target(&api, &name, body.to.as_ref())?;
    let work = Work::Migrate { grain: grain.id, to };
    let leaves = body.leave_child_datasets;
    api.refresh_child_datasets(grain.owner).await;
    if body.dry_run {
        let left_out = api.left_out(&grain).await;
        let dry = |input: PlannerInput<'_>| {
            let preview = preview::migrate(input, &grain, to, left_out.as_deref());
            child_datasets::add_to_move(input.cluster, grain.id, to, leaves, preview)
        };
        return dry_run(&api, &work, dry).await;
    }
    // A repeated request receives the first response, wherever the data is now.
    if !leaves && !is_repeated(&api, &request)? {
        api.read(|cluster| child_datasets::check_move(cluster, grain.id, to))?;
    }
    api.with_view_input(|input| check_migration_target(input, &grain, to))?;
    start_operation(&api, &request, work, None).await
}

/// Rejects a migration that has no possible target before it is proposed. The failure contains the reason for every
/// node.
fn check_migration_target(
    input: &ViewInput<'_>,
    grain: &Grain,
    to: Option<NodeId>,
) -> ApiResult<()> {
    // If the state of the grain forbids the migration, the replicated state rejects the operation.
    let movable = grain.is_free() && to != grain.owner;
    if !movable || grain.owner.is_none() {
        return Ok(());
    }
    let preview = preview::migrate(input.planner_input(), grain, to, None);
    let Some(refused) = preview.refused else { return Ok(()) };
    let ranking =
        place(input.cluster, input.observed, PlacementRequest::of(grain, PlacementPurpose::Run));
    let mut failure = ApiError::new(Code::NoPlacement, refused).optional_hint(preview.hint);
    failure.problem.candidates = view::candidates(input, &ranking);
    Err(failure)
}

/// Starts a grain from a copy because its owner has failed.
#[utoipa::path(post, path = "/v1/grains/{name}/failover", tag = "grains",
    request_body(content = FailoverBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn failover(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let body: FailoverBody = request.json_or_default()?;
    let (grain, to) = with_target(&api, &name, body.to.as_ref())?;
    let FailoverBody { accept_loss, owner_is_off, .. } = body;
    if owner_is_off {
        // This confirms for one grain what `confirm-off` confirms for a node, so it requires the same role.
        request.principal.authorize(Role::Admin)?;
    }
    let work = Work::Failover { grain: grain.id, to, accept_loss, owner_is_off };
    if body.dry_run {
        return dry_run(&api, &work, |input| preview::failover(input, &grain, &work)).await;
    }
    // A repeated request receives the first response, whatever would be lost now.
    if !is_repeated(&api, &request)? {
        api.with_view_input(|input| {
            preview::check_loss_limit(input.planner_input(), grain.id, &work)
        })?;
    }
    start_operation(&api, &request, work, None).await
}

/// Returns whether a request with this key was handled already.
pub(crate) fn is_repeated(api: &Api, request: &ApiRequest) -> ApiResult<bool> {
    let key = request.key()?;
    Ok(key.is_some_and(|key| api.read(|cluster| cluster.idempotency_cache.contains_key(&key.key))))
}

fn with_target(api: &Api, name: &str, to: Option<&Name>) -> ApiResult<(Grain, Option<NodeId>)> {
    api.read(|cluster| {
        let grain = find_grain(cluster, name)?.clone();
        let Some(to) = to else { return Ok((grain, None)) };
        let node =
            cluster.node_named(to).ok_or_else(|| ApiError::not_found("node", to).at("/to"))?;
        Ok((grain, Some(node.id)))
    })
}

/// Returns the response to a dry run: the plan, and why the replicated state would refuse the work now.
pub(crate) async fn dry_run(
    api: &Api,
    work: &Work,
    preview: impl FnOnce(PlannerInput<'_>) -> DryRun,
) -> ApiResult {
    api.ensure_linearizable().await?;
    api.respond(|input| {
        let input = input.planner_input();
        let plan = preview(input);
        // The plan contains the hint that the work itself would get.
        Ok(match preview::state_with_request(input, work) {
            Ok(_) => plan,
            Err(refusal) => ApiError::from(refusal).refuse(plan),
        })
    })
}

/// Creates a snapshot with a name.
#[utoipa::path(post, path = "/v1/grains/{name}/snapshots", tag = "grains",
    request_body = SnapshotBody,
    responses((status = 202, description = "The operation", body = OperationView)))]
pub(crate) async fn snapshot(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let SnapshotBody { name: wanted } = request.json()?;
    let grain = api.read(|cluster| find_grain(cluster, &name).cloned())?;
    let work = Work::Snapshot { grain: grain.id, name: wanted.clone() };
    // A repeated request receives the first response, even if the snapshot exists by now.
    if !is_repeated(&api, &request)?
        && grain.snapshots.iter().any(|known| known.user_name() == Some(&wanted))
    {
        let detail = format!("grain `{name}` has a snapshot `{wanted}` already");
        return Err(ApiError::new(Code::Conflict, detail).hint("choose another name"));
    }
    start_operation(&api, &request, work, None).await
}

/// Restores the data of a grain from a snapshot. The previous state is kept as a snapshot.
#[utoipa::path(post, path = "/v1/grains/{name}/restore", tag = "grains",
    request_body = RestoreBody,
    responses(PlannedOrStarted))]
pub(crate) async fn restore(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let body: RestoreBody = request.json()?;
    let grain = api.read(|cluster| find_grain(cluster, &name).cloned())?;
    // Only a client that could grant access again gets it back with an undo.
    let may_grant = request.principal.role >= Some(Role::Operator)
        && request.principal.grains.is_empty()
        && api.read(|cluster| cluster.all_run(Feature::NarrowRestores.since()));
    let is_undo = |snapshot: &Snapshot| may_grant && grain.precedes_version(&snapshot.name);
    let work =
        |it: &Snapshot| Work::Restore { grain: grain.id, snapshot: it.guid, is_undo: is_undo(it) };
    if body.dry_run {
        let snapshot = snapshots::find(&api, &grain, &body.snapshot).await?;
        require_known_version(&grain, &snapshot)?;
        let preview = |input: PlannerInput<'_>| {
            preview_restore(input.cluster, &grain, &snapshot, is_undo(&snapshot))
        };
        return dry_run(&api, &work(&snapshot), preview).await;
    }
    let snapshot = snapshots::reserve(&api, &grain, &body.snapshot).await?;
    require_known_version(&grain, &snapshot)?;
    start_operation(&api, &request, work(&snapshot), None).await
}

/// Refuses to let an application run with data of a version that is not recorded any more.
fn require_known_version(grain: &Grain, snapshot: &Snapshot) -> ApiResult<()> {
    if grain.knows_version_of(&snapshot.name) {
        return Ok(());
    }
    let (name, guid) = (&grain.name, snapshot.guid);
    let detail =
        format!("snapshot {guid} is from a version of `{name}` that is not recorded any more");
    Err(ApiError::new(Code::Conflict, detail).hint(format!(
        "choose a newer one, or copy its files: scrapctl pull {name}@{guid}:/volumes volumes"
    )))
}

fn preview_restore(cluster: &Cluster, grain: &Grain, snapshot: &Snapshot, is_undo: bool) -> DryRun {
    let name = &grain.name;
    let owner = grain.owner.map(|owner| cluster.node_name(owner)).unwrap_or_default();
    let mut steps = Vec::from_iter(interrupted_users(cluster, grain));
    if grain.started.is_some() {
        steps.push(format!("stop grain {name} on node {owner}"));
    }
    steps.push("keep its current data as a snapshot".to_owned());
    steps.push(format!("restore its data from snapshot {} of {}", snapshot.guid, snapshot.created));
    let (version, withheld) = grain.restored_version(&snapshot.name, is_undo).unzip();
    let version = version.filter(|it| !it.is_in(&grain.spec));
    for (service, it) in version.iter().flat_map(|it| &it.services) {
        let digest: String = it.digest.iter().flat_map(|it| it.chars().skip(7).take(12)).collect();
        steps.push(format!(
            "give service {service} the variables and the image of that time: {} ({digest})",
            it.image
        ));
    }
    steps.extend(withheld.as_ref().and_then(withheld_text));
    if let Some(version) = version.filter(|_| is_undo) {
        let returned = Vec::from_iter(version.within(&grain.spec).1).join(", ");
        steps.extend((!returned.is_empty()).then(|| format!("give it back {returned}")));
    }
    if grain.should_run() {
        steps.push(format!("start it again on node {owner}"));
    }
    steps.extend(unchanged_volumes(&grain.spec, "this"));
    steps.extend(unrestored_children(&grain.children));
    DryRun { steps, ..DryRun::default() }
}

/// Describes which grains the restore of a volume stops.
pub(crate) fn interrupted_users(cluster: &Cluster, volume: &Grain) -> Option<String> {
    let users = cluster.users_of(volume).filter(|it| it.should_run());
    let users: Vec<&str> = users.map(|it| it.name.as_str()).collect();
    (!users.is_empty())
        .then(|| format!("stop the grains that mount it until this is done: {}", users.join(", ")))
}

/// Creates a new grain from the data of another one.
#[utoipa::path(post, path = "/v1/grains/{name}/clone", tag = "grains",
    request_body = CloneBody,
    responses((status = 202, description = "The operation", body = OperationView)))]
pub(crate) async fn clone(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    request.query(&["wait"])?;
    let body: CloneBody = request.json()?;
    let source = api.read(|cluster| find_grain(cluster, &name).cloned())?;
    if body.ids.is_some() {
        scrap_decide::apply::require_program(&source)?;
    }
    let snapshot = match &body.snapshot {
        Some(definition) => Some(snapshots::reserve(&api, &source, definition).await?),
        None => None,
    };
    let mut spec =
        snapshot.as_ref().map_or_else(|| source.spec.clone(), |it| source.spec_for(&it.name));
    spec.change_env(body.env).map_err(|fault| bad_manifest(vec![fault]))?;
    spec.resources.ids = body.ids.or(spec.resources.ids);
    spec.set_running(body.running);
    clear_addresses(&mut spec);
    if body.isolated {
        spec = scrap_decide::state::rules::isolated(spec);
    }
    let mut faults = scrap_schema::strict::Validate::validate(&spec);
    let present = source.spec.ids();
    if faults.is_empty() && spec.ids() < present {
        let name = &source.name;
        let detail = format!("the files of grain `{name}` can have {present} different user ids");
        let hint = format!("use at least {present} ids");
        faults.push(FieldError::new("/ids", detail).with_hint(hint));
    }
    if !faults.is_empty() {
        return Err(bad_manifest(faults));
    }
    let definition = GrainDefinition {
        name: body.name,
        labels: source.labels.clone(),
        annotations: annotations_of_clone(&source),
        spec,
    };
    let (snapshot, is_test) = (snapshot.map(|it| it.guid), body.isolated);
    let work = Work::Clone { from: source.id, snapshot, grain: GrainId(new_id()), is_test };
    start_operation(&api, &request, work, Some(definition)).await
}

/// Returns the annotations for a copy of a grain.
pub(crate) fn annotations_of_clone(source: &Grain) -> Labels {
    let mut annotations = source.annotations.clone();
    annotations.insert(CLONE_OF.to_owned(), source.name.to_string());
    annotations
}

/// Removes from a copied spec what belongs to one grain: its addresses, its host names, its tunnel, and the role of the
/// proxy. The copy also has no devices, and cannot write to shared files.
pub(crate) fn clear_addresses(spec: &mut GrainSpec) {
    spec.remove_hosts(|_| true);
    spec.share_nothing_writable();
    let Some(program) = spec.program_mut() else { return };
    (program.proxy, program.tunnel) = (None, None);
    for network in program.networks_mut() {
        (network.address, network.address6) = (None, None);
        // Two DHCP servers would assign the same addresses.
        network.discovery.remove(&Discovery::Dhcp);
    }
}

/// Rates all nodes as places for a grain.
#[utoipa::path(get, path = "/v1/grains/{name}/placement", tag = "grains",
    responses((status = 200, description = "Best first", body = PlacementView)))]
pub(crate) async fn placement(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let grain = find_grain(input.cluster, &name)?;
        let wanted = PlacementRequest::of(grain, PlacementPurpose::Run);
        let ranking = place(input.cluster, input.observed, wanted);
        Ok(view::placement(input, &ranking, grain.owner))
    })
}

/// Rates all nodes as places for a grain that does not exist yet.
#[utoipa::path(post, path = "/v1/place", tag = "grains",
    request_body(content((GrainManifest = "application/json"), (GrainManifest = "application/yaml"))),
    responses((status = 200, description = "Best first. No grain is created", body = PlacementView)))]
pub(crate) async fn place_new(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let definition = grain_definition(request.manifest()?)?;
    api.ensure_linearizable().await?;
    api.respond(|input| {
        let GrainDefinition { spec, labels, .. } = &definition;
        let wanted = PlacementRequest { purpose: PlacementPurpose::Run, grain: None, spec, labels };
        let ranking = place(input.cluster, input.observed, wanted);
        Ok(view::placement(input, &ranking, None))
    })
}
