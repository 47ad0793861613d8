//! The views of policies, networks, targets, templates and orphans. Pure.

use scrap_decide::explain::health::{ViewInput, sorted_names, target_status};
use scrap_decide::state::cluster::{
    AddressPair, Grain, NetworkState, Orphan, PolicyState, TargetState, TemplateState,
};
use scrap_decide::state::rules::orphan_of;
use scrap_schema::api::{
    AddressView, MetadataView, NetworkStatus, NetworkView, OrphanView, PolicyView, TargetView,
    TemplateStatus, TemplateView,
};
use scrap_schema::id::{Name, OperationId};
use scrap_schema::manifest::API_VERSION;

/// Returns the view of a policy.
pub(crate) fn policy(name: &Name, state: &PolicyState) -> PolicyView {
    PolicyView {
        api_version: API_VERSION.to_owned(),
        kind: "Policy".to_owned(),
        metadata: MetadataView::plain(name, state.modified),
        spec: state.policy.clone(),
    }
}

/// Returns the view of a backup target.
pub(crate) fn target(input: &ViewInput<'_>, name: &Name, state: &TargetState) -> TargetView {
    TargetView {
        api_version: API_VERSION.to_owned(),
        kind: "BackupTarget".to_owned(),
        metadata: MetadataView::plain(name, state.modified),
        spec: state.spec.clone(),
        status: target_status(input, name, state),
    }
}

/// Returns the view of a network.
pub(crate) fn network(input: &ViewInput<'_>, name: &Name, state: &NetworkState) -> NetworkView {
    let uses = |grain: &&Grain| grain.spec.networks().any(|network| network.name == *name);
    let addresses = |grain: &Grain| {
        let AddressPair { v4, v6 } = grain.addresses_in(name);
        AddressView { grain: grain.name.clone(), address: v4, address6: v6 }
    };
    let grains = input.cluster.grains.values().filter(uses);
    let mut grains: Vec<AddressView> = grains.map(addresses).collect();
    grains.sort_by(|one, other| one.grain.cmp(&other.grain));
    NetworkView {
        api_version: API_VERSION.to_owned(),
        kind: "Network".to_owned(),
        metadata: MetadataView::plain(name, state.modified),
        spec: state.network.clone(),
        status: NetworkStatus { grains },
    }
}

/// Returns the view of a template.
pub(crate) fn template(input: &ViewInput<'_>, template: &TemplateState) -> TemplateView {
    let grains = sorted_names(input, |it| it.template == Some(template.id));
    let nodes = template.holders.iter().filter_map(|node| input.node_name(*node));
    TemplateView {
        api_version: API_VERSION.to_owned(),
        kind: "Template".to_owned(),
        metadata: MetadataView {
            id: Some(template.id.to_string()),
            created: Some(template.imported),
            ..MetadataView::plain(&template.name, template.modified)
        },
        status: TemplateStatus {
            guid: template.guid,
            size: template.size,
            arch: template.arch.clone(),
            os: template.os.clone(),
            description: template.description.clone(),
            origin: input.node_name(template.origin),
            nodes: nodes.collect(),
            grains,
        },
    }
}

/// Returns the id of an orphan: `<grain id>.<epoch>@<node>`.
pub(crate) fn orphan_id(input: &ViewInput<'_>, orphan: &Orphan) -> String {
    let key = &orphan.key;
    let node = orphan.left_on.as_ref().map(ToString::to_string);
    let node = node.unwrap_or_else(|| input.node_label(key.node));
    format!("{}.{}@{node}", key.grain, key.epoch)
}

/// Returns the view of an orphan.
pub(crate) fn orphan(input: &ViewInput<'_>, orphan: &Orphan) -> Option<OrphanView> {
    let key = &orphan.key;
    let operation = running_operation(input, orphan);
    Some(OrphanView {
        id: orphan_id(input, orphan),
        grain: key.grain,
        grain_name: input.cluster.grains.get(&key.grain).map(|grain| grain.name.clone()),
        node: orphan.left_on.clone().or_else(|| input.node_name(key.node))?,
        epoch: key.epoch,
        head: orphan.head.clone(),
        written_until: Some(orphan.written_until()),
        base: orphan.base,
        newer: orphan.newer,
        used: orphan.used,
        kept: orphan.kept,
        // An operation that takes or removes the data also removes the entry.
        missing: operation.is_none() && input.observed.has_lost_orphan(orphan),
        operation,
    })
}

/// Returns the running operation on an orphan.
fn running_operation(input: &ViewInput<'_>, orphan: &Orphan) -> Option<OperationId> {
    let mut running = input.cluster.operations.values().filter(|it| !it.state.is_final());
    running.find(|it| orphan_of(&it.work) == Some(orphan.key)).map(|operation| operation.id)
}
