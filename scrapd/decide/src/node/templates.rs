//! Plans the templates of this node: fetch those that its grains and copies need, then those that it could need, remove
//! those that were removed from the cluster, and report the changes.

use scrap_schema::command::Command;
use scrap_schema::id::{NodeId, TemplateId};

use super::prefetch::next_template;
use crate::facts::host::{ActionLock, HostAction, HostFacts};
use crate::state::cluster::{Cluster, TemplateState};
use crate::state::rules::template_source;

pub(super) fn decide(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    actions: &mut Vec<HostAction>,
) {
    for template in cluster.templates.values() {
        let id = template.id;
        let context = host.templates.get(&id) == Some(&template.guid);
        match (context, template.holders.contains(&me)) {
            (true, false) => {
                let command = Command::TemplateReplicaAdded { template: id, node: me };
                actions.push(HostAction::report(command));
            }
            (false, true) => {
                let command = Command::TemplateReplicaRemoved { template: id, node: me };
                actions.push(HostAction::report(command));
            }
            (true, true) => (),
            (false, false) if needs_template(me, cluster, id) && has_room(host) => {
                actions.extend(fetch(me, cluster, host, template));
            }
            (false, false) => (),
        }
    }
    if !actions.iter().any(|action| matches!(action, HostAction::Fetch { .. }))
        && let Some(template) = next_template(me, cluster, host)
    {
        actions.extend(fetch(me, cluster, host, template));
    }
    let removed = host.templates.keys().filter(|id| cluster.removed_templates.contains(id));
    actions.extend(removed.map(|template| HostAction::DropTemplate { template: *template }));
}

/// Returns the action that fetches a template, if a reachable node has it. After a failure another node is tried first.
fn fetch(
    me: NodeId,
    cluster: &Cluster,
    host: &HostFacts,
    template: &TemplateState,
) -> Option<HostAction> {
    let failed = host.failed.get(&ActionLock::Template(template.id)).map_or(0, |it| it.attempts);
    let from = template_source(cluster, template, me, failed)?;
    Some(HostAction::Fetch { template: template.id, from })
}

/// Returns whether a node needs a template now: for a grain that it owns, is about to own, or keeps a copy of.
#[must_use]
pub fn needs_template(me: NodeId, cluster: &Cluster, template: TemplateId) -> bool {
    let mut grains = cluster.grains.values().filter(|grain| grain.template == Some(template));
    grains.any(|grain| grain.owner == Some(me) || grain.receives(me))
}

/// Returns whether the storage accepts templates. Full storage does not.
fn has_room(host: &HostFacts) -> bool {
    host.pool.as_ref().is_none_or(|pool| pool.state.takes_writes() && !pool.is_full())
}
