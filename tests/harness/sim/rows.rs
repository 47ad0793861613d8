//! Compares the rows of two replicated states.

use scrap_decide::state::cluster::{Cluster, Key};

/// Returns whether a row differs between two states, or exists in only one of them.
pub(super) fn differs(a: &Cluster, b: &Cluster, key: &Key) -> bool {
    match key {
        Key::Identity => a.identity != b.identity,
        Key::Node(id) => a.nodes.get(id) != b.nodes.get(id),
        Key::Policy(name) => a.policies.get(name) != b.policies.get(name),
        Key::Object(key) => a.objects.get(key) != b.objects.get(key),
        Key::Network(name) => a.networks.get(name) != b.networks.get(name),
        Key::Target(name) => a.targets.get(name) != b.targets.get(name),
        Key::Series(key) => a.series.get(key) != b.series.get(key),
        Key::Template(id) => a.templates.get(id) != b.templates.get(id),
        Key::RemovedTemplate(id) => {
            a.removed_templates.contains(id) != b.removed_templates.contains(id)
        }
        Key::Grain(id) => a.grains.get(id) != b.grains.get(id),
        Key::Purged(id) => a.purged.contains(id) != b.purged.contains(id),
        Key::Operation(id) => a.operations.get(id) != b.operations.get(id),
        Key::Orphan(key) => a.orphans.get(key) != b.orphans.get(key),
        Key::Outages(id) => a.outages.get(id) != b.outages.get(id),
        Key::Token(name) => a.tokens.get(name) != b.tokens.get(name),
        Key::Secret(name) => a.secrets.get(name) != b.secrets.get(name),
        Key::Idempotency(key) => a.idempotency_cache.get(key) != b.idempotency_cache.get(key),
        Key::Audit(kind, index, place) => {
            let at = (*index, *place);
            a.audited(*kind, at) != b.audited(*kind, at)
        }
        Key::Event(index, place) => {
            a.events.get(&(*index, *place)) != b.events.get(&(*index, *place))
        }
    }
}
