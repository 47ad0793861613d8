//! `/v1/nodes`: lists, adds, configures, drains and removes nodes.

pub(crate) mod absent_voter;
pub(crate) mod battery;
pub(crate) mod checks;
pub(crate) mod logs;
pub(crate) mod power;

use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use scrap_decide::apply::removal_refusals;
use scrap_decide::explain::preview;
use scrap_decide::state::cluster::{Cluster, Node, Outcome};
use scrap_decide::state::rules::orphan_is_elsewhere;
use scrap_host::os::clock;
use scrap_schema::api::{DrainBody, DryRun, InvitationView, JoinBody, Joined, NodeView, is_older};
use scrap_schema::command::{Command, NewNode};
use scrap_schema::id::NodeId;
use scrap_schema::manifest::ManifestKind;
use scrap_schema::node::RuntimeKind;
use scrap_schema::operation::Work;
use scrap_schema::problem::{Code, FieldError};

use crate::api::openapi::PlannedOrStarted;
use crate::api::request::changes::OperationRequest;
use crate::api::request::error::{ApiError, ApiResult, bad_manifest};
use crate::api::request::input::{ApiRequest, Head, Named};
use crate::api::request::state::{Api, find_node, json_response};
use crate::api::view;
use crate::api::workloads::grains::actions::{dry_run, start_operation};
use crate::api::workloads::manifests::{NodeManifest, reject_ignored_metadata, wrong_kind};
use crate::logging::chain;
use crate::trust::{CertificateSigningRequest, CertificateSubject, TrustError, ip_addresses};

/// Lists all nodes by name.
#[utoipa::path(get, path = "/v1/nodes", operation_id = "list_nodes", tag = "nodes",
    responses((status = 200, description = "Nodes by name", body = [NodeView])))]
pub(crate) async fn list(api: Api, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    api.respond(|input| {
        let mut nodes: Vec<&Node> = input.cluster.nodes.values().collect();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(nodes.into_iter().map(|node| view::node(input, node)).collect::<Vec<_>>())
    })
}

/// Returns a node.
#[utoipa::path(get, path = "/v1/nodes/{name}", operation_id = "get_node", tag = "nodes",
    responses((status = 200, description = "The node; its ETag is its modify index", body = NodeView)))]
pub(crate) async fn get(api: Api, Named(name): Named, head: Head) -> ApiResult {
    head.query(&["stale"])?;
    show(&api, &name)
}

pub(crate) fn show(api: &Api, name: &str) -> ApiResult {
    api.respond_with_etag(|input| {
        let node = find_node(input.cluster, name)?;
        Ok((node.modified, view::node(input, node)))
    })
}

pub(crate) fn find_node_id(api: &Api, name: &str) -> ApiResult<NodeId> {
    api.read(|cluster| find_node(cluster, name).map(|node| node.id))
}

/// Changes the labels and the spec of a node.
#[utoipa::path(put, path = "/v1/nodes/{name}", operation_id = "put_node", tag = "nodes",
    request_body(content((NodeManifest = "application/json"), (NodeManifest = "application/yaml"))),
    responses((status = 200, description = "The node after the change", body = NodeView)))]
pub(crate) async fn put(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["force"])?;
    let (manifest, version) = request.returned_manifest()?;
    let ManifestKind::Node(spec) = &manifest.kind else {
        return Err(wrong_kind(&manifest.kind, "Node"));
    };
    reject_ignored_metadata(&manifest)?;
    let to = &manifest.metadata.name;
    let (node, is_named) =
        api.read(|cluster| find_node(cluster, &name).map(|node| (node.id, node.has_name(to))))?;
    if !is_named {
        let detail = format!("a manifest cannot rename node `{name}` to `{to}`");
        let fault = FieldError::new("/metadata/name", detail);
        let hint = format!("use `scrapctl node rename {name} {to}`");
        return Err(bad_manifest(vec![fault.with_hint(hint)]));
    }
    let if_index = request.version_match(&query, version)?;
    let labels = manifest.metadata.labels.clone();
    let command = Command::UpdateNode { node, if_index, labels, spec: spec.clone() };
    api.propose(&request, command).await?;
    show(&api, &name)
}

/// Describes the invitation with which the request is sent, and the backends that the new node needs.
#[utoipa::path(get, path = "/v1/invitation", operation_id = "get_invitation", tag = "nodes",
    responses((status = 200, description = "What the new node needs", body = InvitationView)))]
pub(crate) async fn invitation(api: Api, request: ApiRequest) -> ApiResult {
    request.query(&[])?;
    let storage = api.daemon.host.datasets.backend();
    Ok(api.read(|cluster| {
        let token = request.principal.invitation().and_then(|name| cluster.tokens.get(&name));
        let invited = token.and_then(|token| token.grant.node.as_ref());
        let isolates = |it: &RuntimeKind| matches!(it, RuntimeKind::Lxc | RuntimeKind::Jail);
        let containers = cluster.members().any(|it| it.facts.runtimes.iter().any(isolates));
        let view = InvitationView {
            name: invited.and_then(|invited| invited.name.clone()),
            role: invited.map(|invited| invited.role).unwrap_or_default(),
            // A leader that is a witness has no storage, and nodes do not report theirs.
            zfs: storage.map_or(containers, |storage| storage == "zfs"),
            containers,
        };
        json_response(cluster.index, view)
    }))
}

/// Adds a machine to the cluster.
#[utoipa::path(post, path = "/v1/nodes", tag = "nodes",
    request_body = JoinBody,
    responses((status = 201, description = "The machine is a member now", body = Joined)))]
pub(crate) async fn join(api: Api, api_request: ApiRequest) -> ApiResult {
    api_request.query(&[])?;
    let JoinBody { name, role, labels, addresses, facts, request } = api_request.json()?;
    check_addresses(&addresses.api, "/addresses/api")?;
    check_addresses(&addresses.peer, "/addresses/peer")?;
    check_version(&api, &facts.version)?;
    // Check the certificate request first: a machine that cannot get a certificate must not become a member.
    let request: CertificateSigningRequest = request.parse().map_err(|error: TrustError| {
        ApiError::invalid("/request", &chain(&error))
            .hint("`scrapd join` creates the certificate request")
    })?;
    let files = &api.daemon.certificates.files;
    let authority = files.authority().map_err(signing_error)?.ok_or_else(|| {
        ApiError::unavailable(
            "the leader cannot sign certificates yet: it does not have the CA key",
        )
    })?;
    let ip_addresses = ip_addresses(&addresses);
    let node = NewNode { name: name.clone(), role, labels, addresses, facts };
    // Admins need no invitation.
    let token = api_request.principal.invitation();
    let outcome = api.propose(&api_request, Command::AddNode { node, token }).await?;
    let Outcome::Node { node } = outcome else {
        return Err(ApiError::internal("the new node has no id"));
    };
    let (index, identity, members) = api.read(|cluster| {
        let members = cluster.nodes.values().map(|node| (node.id, node.addresses.clone()));
        (cluster.index, cluster.identity.clone(), members.collect())
    });
    let identity = identity.ok_or_else(|| ApiError::unavailable("there is no cluster yet"))?;
    let (cluster, generation) = (identity.id, identity.generation);
    let subject =
        CertificateSubject { cluster, generation, node, name: name.clone(), ip_addresses };
    let joined = Joined {
        node,
        cluster: identity.name,
        cluster_id: cluster.to_string(),
        generation,
        certificate: authority.sign(&request, &subject, clock::wall()).map_err(signing_error)?,
        authority: files.roots().map_err(signing_error)?,
        members,
        storage: api.daemon.host.datasets.backend().map(str::to_owned),
    };
    let location = [(header::LOCATION, format!("/v1/nodes/{name}"))];
    Ok((StatusCode::CREATED, location, json_response(index, joined)).into_response())
}

/// Rejects a machine whose daemon is older than those of all members. The log can contain entries that it cannot decode.
fn check_version(api: &Api, version: &str) -> ApiResult<()> {
    let is_newer = |node: &Node| is_older(version, &node.facts.version);
    let is_outdated =
        |cluster: &Cluster| cluster.members().next().is_some() && cluster.members().all(is_newer);
    if !api.read(is_outdated) {
        return Ok(());
    }
    let detail =
        format!("it has scrapd {version}, and all nodes of the cluster have a newer version");
    Err(ApiError::new(Code::WrongState, detail)
        .hint("install the version of the other nodes on this machine, then try again"))
}

fn signing_error(error: TrustError) -> ApiError {
    tracing::error!(error = chain(&error), "cannot sign a certificate");
    ApiError::unavailable("the leader cannot sign certificates: see its log")
}

/// Checks that an address has the form `host:port`, because other nodes build URLs from it.
fn check_addresses(text: &str, pointer: &str) -> ApiResult<()> {
    let sound = text.rsplit_once(':').is_some_and(|(host, port)| {
        let host_sound = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte));
        host_sound && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if sound {
        return Ok(());
    }
    let detail = format!("`{text:.80}` is not of the form host:port");
    Err(ApiError::invalid(pointer, &detail))
}

/// Moves all grains off a node and places no new ones there.
#[utoipa::path(post, path = "/v1/nodes/{name}/drain", tag = "nodes",
    request_body(content = DrainBody, description = "May be left out"),
    responses(PlannedOrStarted))]
pub(crate) async fn drain(api: Api, Named(name): Named, request: OperationRequest) -> ApiResult {
    // A dry run rejects an invalid `wait`, too.
    request.validate_wait()?;
    let body: DrainBody = request.json_or_default()?;
    let node = find_node_id(&api, &name)?;
    api.refresh_child_datasets([node]).await;
    let work = Work::Drain { node };
    if body.dry_run {
        return dry_run(&api, &work, |input| preview::drain(input, node)).await;
    }
    start_operation(&api, &request, work, None).await
}

/// Ends the drain of a node, so that it can run grains again.
#[utoipa::path(post, path = "/v1/nodes/{name}/undrain", tag = "nodes",
    responses((status = 200, description = "The node", body = NodeView)))]
pub(crate) async fn undrain(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    change_node(&api, &request, &name, |node| Command::UndrainNode { node }).await
}

/// Prevents new grains and copies on a node.
#[utoipa::path(post, path = "/v1/nodes/{name}/cordon", tag = "nodes",
    responses((status = 200, description = "The node", body = NodeView)))]
pub(crate) async fn cordon(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    change_node(&api, &request, &name, |node| Command::SetCordon { node, cordoned: true }).await
}

/// Allows new grains and copies on a node again.
#[utoipa::path(post, path = "/v1/nodes/{name}/uncordon", tag = "nodes",
    responses((status = 200, description = "The node", body = NodeView)))]
pub(crate) async fn uncordon(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    change_node(&api, &request, &name, |node| Command::SetCordon { node, cordoned: false }).await
}

async fn change_node(
    api: &Api,
    request: &ApiRequest,
    name: &str,
    command: impl FnOnce(NodeId) -> Command,
) -> ApiResult {
    request.expect_no_input()?;
    let node = find_node_id(api, name)?;
    api.propose(request, command(node)).await?;
    show(api, name)
}

/// Removes a node that owns no grains.
#[utoipa::path(delete, path = "/v1/nodes/{name}", operation_id = "delete_node", tag = "nodes",
    params(
        ("dryRun" = Option<bool>, Query, description = "Only return what would be removed"),
        ("leaveOrphans" = Option<bool>, Query, description = "Remove the node even if it has orphans. They stay on its disks"),
    ),
    responses(
        (status = 200, description = "What would be removed (`dryRun`)", body = DryRun),
        (status = 204, description = "The node was removed"),
    ))]
pub(crate) async fn delete(api: Api, Named(name): Named, request: ApiRequest) -> ApiResult {
    let query = request.query(&["dryRun", "force", "leaveOrphans"])?;
    request.expect_no_body()?;
    let leave_orphans = query.flag("leaveOrphans")?;
    if query.flag("dryRun")? {
        api.ensure_linearizable().await?;
        return api.respond(|input| {
            let node = find_node(input.cluster, &name)?;
            Ok(removal_plan(input, node, leave_orphans))
        });
    }
    let node = find_node_id(&api, &name)?;
    let if_index = request.if_match(&query)?;
    let command = Command::RemoveNode { node, if_index, leave_orphans };
    match api.try_propose(&request, command).await? {
        Ok(_) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(refusal) => {
            let all = api.read(|cluster| removal_refusals(cluster, node, leave_orphans));
            Err(ApiError::from(refusal).with_other_refusals(all))
        }
    }
}

/// Returns the effects of removing a node.
fn removal_plan(input: &view::ViewInput<'_>, node: &Node, leave_orphans: bool) -> DryRun {
    let view = view::node(input, node);
    let mut steps = Vec::new();
    for grain in &view.status.copies {
        steps.push(format!("stop using its copy of grain {grain}"));
    }
    for orphan in input.cluster.orphans.values().filter(|orphan| orphan.key.node == node.id) {
        if orphan_is_elsewhere(input.cluster, orphan) {
            continue;
        }
        let (id, data) = (view::orphan_id(input, orphan), preview::data_missing_in_grain(orphan));
        steps.push(format!("leave orphan {id} on its disks, with {data}"));
    }
    steps.push(format!("remove node {} from the cluster; its data stays on its disks", node.name));
    let refusals = removal_refusals(input.cluster, node.id, leave_orphans);
    let (mut refused, mut hints) = (Vec::<String>::new(), Vec::<String>::new());
    for problem in refusals.into_iter().map(|refusal| ApiError::from(refusal).problem) {
        refused.push(problem.detail);
        hints.extend(problem.hint.filter(|hint| !hints.contains(hint)));
    }
    let joined = |texts: Vec<String>| (!texts.is_empty()).then(|| texts.join("; "));
    DryRun { steps, refused: joined(refused), hint: joined(hints), ..DryRun::default() }
}
