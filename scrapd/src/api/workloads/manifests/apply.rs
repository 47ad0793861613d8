//! `POST /v1/apply`: applies a set of manifests completely or not at all, or shows what would change.

use std::collections::BTreeMap;

use scrap_decide::explain::health::{apply_notes, sync_refusal};
use scrap_decide::explain::preview;
use scrap_decide::state::cluster::{Cluster, Outcome, SecretState};
use scrap_decide::state::refusal::Refusal;
use scrap_host::os::clock;
use scrap_schema::access::Role;
use scrap_schema::api::{
    ApplyAction, ApplyResult, ApplyView, FieldChange, TRASH_KEPT, check_prune,
};
use scrap_schema::command::{ApplyItem, Command, GrainDefinition, Proposal};
use scrap_schema::id::GrainId;
use scrap_schema::manifest::{Manifest, ManifestKind, Metadata};
use scrap_schema::problem::Code;
use scrap_schema::spec::Labels;
use serde_json::Value;

use super::merge::differences;
use super::{AnyManifest, OneOrManyManifests, invalid_manifest, reject_ignored_metadata};
use crate::api::access::grants::check_grants;
use crate::api::request::error::{ApiError, ApiResult};
use crate::api::request::input::selector::Selector;
use crate::api::request::input::{ApiRequest, QueryParams};
use crate::api::request::state::{Api, fresh_operation, json_response, new_id};
use crate::api::view;
use crate::api::workloads::grains::actions::restart_failed_grain;

/// Applies a set of manifests as one change.
#[utoipa::path(post, path = "/v1/apply", tag = "apply",
    params(
        ("dryRun" = Option<bool>, Query, description = "Only return what would change"),
        ("prune" = Option<String>, Query, description = "`key=value`: grains with these labels that are not in the set go into the trash, except clones. Refused if the set also creates a grain, or has none"),
        ("checkIndex" = Option<u64>, Query, description = "Refuse with `changed` (409) if anything in the set was changed after this log index"),
    ),
    request_body(description = "Manifests of any kind: YAML with several documents, or JSON, one or an array",
        content((AnyManifest = "application/yaml"), (OneOrManyManifests = "application/json"))),
    responses((status = 200, description = "The result for each object", body = ApplyView)))]
pub(crate) async fn apply(api: Api, request: ApiRequest) -> ApiResult {
    let query = request.query(&["dryRun", "prune", "checkIndex"])?;
    let dry = query.flag("dryRun")?;
    let prune = prune(&query)?;
    let unchanged_after = query.number("checkIndex")?;
    let manifests = request.manifests()?;
    for manifest in &manifests {
        reject_ignored_metadata(manifest)?;
    }
    if !manifests.iter().all(|manifest| matches!(manifest.kind, ManifestKind::Grain(_))) {
        request.principal.authorize(Role::Admin)?;
    }
    // The changes are computed by a comparison with the newest state.
    api.ensure_linearizable().await?;
    let before = api.read(Clone::clone);
    let lines: BTreeMap<String, u32> = manifests.iter().rev().filter_map(policy_line).collect();
    let refused = |refusal| {
        let failure = invalid_manifest(&before, refusal, |policy| lines.get(policy).copied());
        if unchanged_after.is_some() { failure.into_conflict() } else { failure }
    };
    let items: Vec<ApplyItem> = manifests.into_iter().map(to_apply_item).collect();
    let keep_until = clock::wall() + TRASH_KEPT;
    let command = Command::Apply { items: items.clone(), prune, keep_until, unchanged_after };
    check_grants(&before, api.daemon.login.as_ref(), &request.principal, &command)?;
    let (after, expected) = dry_run(&before, command.clone());
    if let Some(refusal) = api.with_view_input(|input| sync_refusal(input, &after)) {
        return Err(refused(refusal));
    }
    if let Ok(Outcome::Items { items }) = &expected {
        require_plausible_prune(items)?;
    }
    let (index, outcome) = if dry {
        (before.index, expected)
    } else {
        let outcome = api.try_propose(&request, command).await?;
        (api.read(|cluster| cluster.index), outcome)
    };
    let Outcome::Items { items: mut results } = outcome.map_err(refused)? else {
        return Err(ApiError::internal("the change was committed but returned no objects"));
    };
    for result in &mut results {
        result.operation = result.operation.filter(|_| !dry);
        if !dry && result.kind == "Grain" && result.operation.is_none() {
            result.operation = restart_failed_grain(&api, &request, &result.name).await;
        }
        let item = items.iter().find(|item| item.kind_and_name() == (&result.kind, &result.name));
        if let Some(item) = item.filter(|_| result.action == ApplyAction::Updated) {
            result.changes = field_changes(&before, item);
            result.restart = restart_causes(&before, item);
        }
    }
    let changed = results.iter().any(|result| result.action != ApplyAction::Unchanged);
    let notes = api.with_view_input(|input| apply_notes(input, &before, &items, &results, !dry));
    Ok(json_response(index, ApplyView { changed, index, items: results, notes }))
}

fn require_plausible_prune(results: &[ApplyResult]) -> ApiResult<()> {
    let grains = |actions: &[ApplyAction]| -> Vec<_> {
        let found = results.iter().filter(|it| it.kind == "Grain" && actions.contains(&it.action));
        found.map(|it| &it.name).collect()
    };
    let defined = grains(&[ApplyAction::Created, ApplyAction::Updated, ApplyAction::Unchanged]);
    check_prune(&grains(&[ApplyAction::Pruned]), &defined, &grains(&[ApplyAction::Created]))
        .map_err(|(detail, hint)| ApiError::new(Code::Conflict, detail).hint(hint))
}

/// Returns the policy that the manifest of a grain names, and the line of the manifest.
fn policy_line(manifest: &Manifest) -> Option<(String, u32)> {
    let ManifestKind::Grain(spec) = &manifest.kind else { return None };
    Some((spec.policy.to_string(), manifest.line))
}

fn prune(query: &QueryParams) -> ApiResult<Option<Labels>> {
    let Some(selector) = query.parsed::<Selector>("prune", Code::BadRequest)? else {
        return Ok(None);
    };
    let only_equal = || {
        let detail = "`prune` accepts only terms of the form key=value";
        ApiError::invalid("/query/prune", detail)
    };
    selector.labels().map(Some).ok_or_else(only_equal)
}

fn to_apply_item(manifest: Manifest) -> ApplyItem {
    let Manifest { metadata, kind, line: _ } = manifest;
    let (name, labels) = (metadata.name, metadata.labels);
    match kind {
        ManifestKind::Grain(spec) => ApplyItem::Grain {
            new_id: GrainId(new_id()),
            operation: fresh_operation(),
            definition: GrainDefinition { name, labels, annotations: metadata.annotations, spec },
        },
        ManifestKind::Policy(policy) => ApplyItem::Policy { name, policy },
        ManifestKind::Node(spec) => ApplyItem::Node { name, labels, spec },
        ManifestKind::Network(network) => ApplyItem::Network { name, network },
        ManifestKind::Target(spec) => ApplyItem::Target { name, spec },
        ManifestKind::Object(object) => ApplyItem::Object { name, object },
    }
}

/// Applies the set to a copy of the state, and returns this copy.
fn dry_run(before: &Cluster, command: Command) -> (Cluster, Result<Outcome, Refusal>) {
    let mut copy = before.clone();
    // `scrapctl` stores the secret of an application only when it really applies the manifest.
    let items = if let Command::Apply { items, .. } = &command { items.as_slice() } else { &[] };
    for item in items {
        if let ApplyItem::Grain { definition, .. } = item
            && let Some(name) = definition.spec.app().and_then(|app| app.secret.clone())
        {
            let (sealed, key, by) = Default::default();
            copy.secrets.entry(name).or_insert(SecretState { sealed, key, by, set: clock::wall() });
        }
    }
    let proposal = Proposal::own(clock::wall(), command);
    let next = copy.index.saturating_add(1);
    let outcome = scrap_decide::apply::apply(&mut copy, next, &proposal).outcome;
    (copy, outcome)
}

/// Returns the changed fields that restart a grain, as JSON pointers.
fn restart_causes(before: &Cluster, item: &ApplyItem) -> Vec<String> {
    let ApplyItem::Grain { definition, .. } = item else { return Vec::new() };
    let Some(grain) = before.grain_named(&definition.name) else { return Vec::new() };
    let causes = preview::restart_causes(grain, &definition.spec);
    causes.into_iter().map(str::to_owned).collect()
}

/// Returns the differences between an object in the previous state and in the set.
fn field_changes(before: &Cluster, item: &ApplyItem) -> Vec<FieldChange> {
    let (old, new) = match item {
        ApplyItem::Grain { definition, .. } => {
            let old = before.grain_named(&definition.name).map(view::grain_manifest);
            let GrainDefinition { name, labels, annotations, spec } = definition.clone();
            let metadata = Metadata { name, labels, annotations };
            let new = Manifest { metadata, kind: ManifestKind::Grain(spec), line: 1 };
            (old.as_ref().map(json), json(&new))
        }
        ApplyItem::Policy { name, policy } => {
            let old = before.policies.get(name).map(|state| spec_as_json(&state.policy));
            (old, spec_as_json(policy))
        }
        ApplyItem::Network { name, network } => {
            let old = before.networks.get(name).map(|state| spec_as_json(&state.network));
            (old, spec_as_json(network))
        }
        ApplyItem::Target { name, spec } => {
            (before.targets.get(name).map(|state| spec_as_json(&state.spec)), spec_as_json(spec))
        }
        ApplyItem::Object { name, object } => {
            let old = before.object(&object.kind, name).map(|it| spec_as_json(&it.object.spec));
            (old, spec_as_json(&object.spec))
        }
        ApplyItem::Node { name, labels, spec } => {
            let Some(node) = before.node_named(name) else { return Vec::new() };
            let as_json = |labels: &Labels, spec| {
                let (name, labels) = (node.name.clone(), labels.clone());
                let metadata = Metadata { name, labels, annotations: BTreeMap::new() };
                json(&Manifest { metadata, kind: ManifestKind::Node(spec), line: 1 })
            };
            (Some(as_json(&node.labels, node.spec.clone())), as_json(labels, spec.clone()))
        }
    };
    old.map_or_else(Vec::new, |old| differences(&old, &new))
}

fn json(manifest: &Manifest) -> Value {
    serde_json::to_value(manifest).unwrap_or_default()
}

fn spec_as_json(spec: &impl serde::Serialize) -> Value {
    serde_json::json!({ "spec": spec })
}
