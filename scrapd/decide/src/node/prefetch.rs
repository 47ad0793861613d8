//! Chooses the template that a node fetches before one of its grains needs it, so that the first grain there does not
//! wait for the transfer.

use scrap_schema::id::NodeId;
use scrap_schema::node::{NodeRole, PoolState};

use super::templates::needs_template;
use crate::facts::host::{ActionLock, HostFacts};
use crate::state::cluster::{Cluster, Node, TemplateState};
use crate::state::rules::template_source;

/// Templates that no grain of the node needs may together use at most this fraction of the free space.
const SPACE_FRACTION: u64 = 50;
/// Number of failed transfers after which the node fetches a template only when a grain needs it. Each of them can write
/// the whole template to the disk.
const ATTEMPTS_MAX: u32 = 10;

/// Returns the next template to fetch, or `None` if there is none or the node has other work. A template whose transfer
/// has failed comes after the others.
pub(super) fn next_template<'a>(
    me: NodeId,
    cluster: &'a Cluster,
    host: &HostFacts,
) -> Option<&'a TemplateState> {
    let is_missing = |template: &TemplateState| {
        !template.holders.contains(&me) && !host.templates.contains_key(&template.id)
    };
    if !cluster.templates.values().any(is_missing) {
        return None;
    }
    let node = cluster.nodes.get(&me)?;
    let pool = host.pool.as_ref().filter(|pool| pool.state == PoolState::Online)?;
    // A template can contain private files, and other people can access a worker. So it gets only what it needs.
    if node.worker || !takes_new_grains(node) || pool.is_full() || is_transferring(host) {
        return None;
    }
    let is_unneeded = |template: &&TemplateState| {
        host.templates.contains_key(&template.id) && !needs_template(me, cluster, template.id)
    };
    let sizes = cluster.templates.values().filter(is_unneeded).map(|template| template.size.0);
    let stored = sizes.fold(0, u64::saturating_add);
    let fits = |template: &TemplateState| {
        let size = stored.saturating_add(template.size.0);
        size.saturating_mul(SPACE_FRACTION) <= pool.free.0
    };
    let failures = |template: &TemplateState| {
        host.failed.get(&ActionLock::Template(template.id)).map_or(0, |failure| failure.attempts)
    };
    let candidates = cluster.templates.values().filter(|template| {
        is_missing(template)
            && fits(template)
            && failures(template) < ATTEMPTS_MAX
            && runs_template(node, template)
            && template_source(cluster, template, me, 0).is_some()
    });
    candidates.min_by_key(|template| (failures(template), template.id))
}

/// Returns whether the leader may place new grains on a node.
fn takes_new_grains(node: &Node) -> bool {
    node.role == NodeRole::Data && node.drain.is_none() && !node.spec.cordoned
}

fn runs_template(node: &Node, template: &TemplateState) -> bool {
    let mut systems = node.facts.runtimes.iter().filter_map(|kind| kind.runs_systems_of());
    node.facts.arch == template.arch && systems.any(|os| os == template.os)
}

/// Returns whether the node works on a template, on the data of a grain or on a copy. Templates that no grain needs yet
/// must not delay this.
fn is_transferring(host: &HostFacts) -> bool {
    host.busy.iter().any(|lock| {
        matches!(lock, ActionLock::Template(_) | ActionLock::Dataset(_) | ActionLock::Copy(..))
    })
}
