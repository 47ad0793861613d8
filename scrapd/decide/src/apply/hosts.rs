//! Ensures that each host name and each port of a VPS belongs to one grain, and that the cluster has one proxy. A grain
//! in the trash has none of them.

use scrap_schema::id::GrainId;
use scrap_schema::spec::{GrainSpec, HostName, Tunnel, TunnelPort};

use crate::state::cluster::{Cluster, Grain};
use crate::state::refusal::{HOST, Refusal};
use crate::state::routes::{proxy, routes};
use crate::state::tunnels::tunnels;

fn other_holder<'a>(cluster: &'a Cluster, id: GrainId, host: &HostName) -> Option<&'a Grain> {
    routes(cluster).find(|it| it.host == host && it.grain.id != id).map(|it| it.grain)
}

fn taken_port<'a>(
    cluster: &'a Cluster,
    id: GrainId,
    tunnel: &Tunnel,
) -> Option<(TunnelPort, &'a Grain)> {
    let mut others = tunnels(cluster).filter(|(other, _)| other.id != id);
    others.find_map(|(other, its)| Some((tunnel.shared_port(its)?, other)))
}

/// Refuses a spec with a name, a port of a VPS or the role that another grain has.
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
    if let Some(tunnel) = &spec.program().tunnel
        && let Some((port, other)) = taken_port(cluster, id, tunnel)
    {
        return Err(Refusal::Impossible {
            why: format!(
                "the tunnel of grain {} uses port {port} of {}",
                other.name,
                tunnel.endpoint.host()
            ),
            hint: "use another port; for HTTP and HTTPS, give the grain a `host` at the proxy"
                .to_owned(),
        });
    }
    match spec
        .program()
        .proxy
        .as_ref()
        .and_then(|_| proxy(cluster))
        .filter(|(other, _)| other.id != id)
    {
        Some((other, _)) => Err(Refusal::Impossible {
            why: format!("a cluster has one proxy, and grain {} is this one", other.name),
            hint: format!("change that one, or remove it first: scrapctl rm {}", other.name),
        }),
        None => Ok(()),
    }
}

/// Returns an earlier spec without what other grains have taken since.
pub(super) fn without_taken(cluster: &Cluster, id: GrainId, mut spec: GrainSpec) -> GrainSpec {
    let Some(program) = spec.program_mut() else { return spec };
    program.tunnel.take_if(|tunnel| taken_port(cluster, id, tunnel).is_some());
    let is_taken = proxy(cluster).is_some_and(|(other, _)| other.id != id);
    let loses_role = program.proxy.take_if(|_| is_taken).is_some();
    spec.remove_hosts(|host| loses_role || other_holder(cluster, id, host).is_some());
    spec
}
