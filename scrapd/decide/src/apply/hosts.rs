//! Ensures that each host name belongs to one grain, and that the cluster has one proxy. A grain in the trash has
//! neither.

use scrap_schema::id::GrainId;
use scrap_schema::spec::{GrainSpec, HostName};

use crate::state::cluster::{Cluster, Grain};
use crate::state::refusal::{HOST, Refusal};
use crate::state::routes::{proxy, routes};

fn other_holder<'a>(cluster: &'a Cluster, id: GrainId, host: &HostName) -> Option<&'a Grain> {
    routes(cluster).find(|it| it.host == host && it.grain.id != id).map(|it| it.grain)
}

/// Refuses a spec with a name or the role that another grain has.
pub(super) fn require_free(
    cluster: &Cluster,
    id: GrainId,
    spec: &GrainSpec,
) -> Result<(), Refusal> {
    for host in spec.hosts() {
        if let Some(other) = other_holder(cluster, id, host) {
            return Err(Refusal::in_use(HOST, host, other.display_name()));
        }
    }
    match spec.proxy.as_ref().and_then(|_| proxy(cluster)).filter(|(other, _)| other.id != id) {
        Some((other, _)) => Err(Refusal::Impossible {
            why: format!("a cluster has one proxy, and grain {} is this one", other.name),
            hint: format!("change that one, or remove it first: scrapctl rm {}", other.name),
        }),
        None => Ok(()),
    }
}

/// Returns an earlier spec without what other grains have taken since.
pub(super) fn without_taken(cluster: &Cluster, id: GrainId, mut spec: GrainSpec) -> GrainSpec {
    spec.remove_hosts(|host| other_holder(cluster, id, host).is_some());
    spec.proxy.take_if(|_| proxy(cluster).is_some_and(|(other, _)| other.id != id));
    spec
}
