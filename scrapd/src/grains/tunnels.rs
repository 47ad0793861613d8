//! Keeps the tunnels of the grains on this node connected, and checks that their VPSs forward the ports.
//!
//! **Invariant:** a running tunnel needs neither the daemon nor a leader. Its ports are closed before an update resumes.

mod progress;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scrap_decide::state::cluster::Grain;
use scrap_decide::state::routes::addresses;
use scrap_decide::state::rules::reserved_addresses;
use scrap_decide::state::tunnels::{active_tunnel, open_ports};
use scrap_host::net::tunnel::{TunnelRules, TunnelSite};
use scrap_host::os::clock;
use scrap_schema::id::GrainId;
use scrap_schema::spec::{Cidr, Endpoint, Tunnel};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::progress::Progress;
use crate::local::LocalNode;
use crate::logging::{BoxError, chain};
use crate::peer::messages::TunnelKeys;
use crate::peer::tunnel_keys;

/// Time limit for the resolution of an endpoint.
const RESOLVE_WITHIN: Duration = Duration::from_secs(5);
/// Time for which a check waits for its connection. Only its arrival in the grain counts.
const PROBE_FOR: Duration = Duration::from_secs(1);
/// Most providers block connections from a home to this port, so the node cannot check it.
const SMTP: u16 = 25;

/// What a tunnel has to be.
#[derive(Clone, PartialEq)]
struct Wanted {
    endpoint: Endpoint,
    rules: TunnelRules,
    /// The public networks from which no packet may come through it, because the grain can trust them.
    local: Vec<Cidr>,
    /// The encrypted recovery key, with which its keys change.
    root: Option<String>,
}

/// Returns the addresses and all ports of a tunnel.
pub(crate) fn rules_of(grain: &Grain, tunnel: &Tunnel) -> TunnelRules {
    TunnelRules {
        addresses: addresses(grain).collect(),
        ports: tunnel.ports.clone(),
        outbound: tunnel.outbound.clone(),
    }
}

/// Returns `None` unless this node owns the grain, and it has a tunnel.
fn wanted(local: &LocalNode, grain: GrainId) -> Option<Wanted> {
    let mut wanted = local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain).filter(|it| it.owner == Some(local.me))?;
        let tunnel = active_tunnel(cluster, grain)?;
        let of_proxy = grain.program().proxy.iter().flat_map(|it| it.local.iter().copied());
        Some(Wanted {
            endpoint: tunnel.endpoint.clone(),
            rules: TunnelRules { ports: open_ports(grain).to_vec(), ..rules_of(grain, tunnel) },
            local: of_proxy.chain(reserved_addresses(cluster).pools).collect(),
            root: cluster.identity.as_ref().and_then(|it| it.recovery_key.clone()),
        })
    })?;
    wanted.local.extend(local.host.net.local_network().networks);
    Some(wanted)
}

/// Loads the filter for the present state, and returns what it was made for. `None`: the grain has no tunnel here.
async fn load_filter(local: &LocalNode, site: &TunnelSite) -> Result<Option<Wanted>, BoxError> {
    // Otherwise an older filter could replace a newer one.
    static LOADER: Mutex<()> = Mutex::const_new(());
    let _loader = LOADER.lock().await;
    let Some(wanted) = wanted(local, site.grain) else { return Ok(None) };
    site.load_filter(&wanted.rules, &wanted.local).await?;
    Ok(Some(wanted))
}

/// Closes the ports of a tunnel if the grain's new version is on trial. Fails if the container has to be restarted.
pub(crate) async fn before_resume(local: &LocalNode, grain: GrainId) -> Result<(), BoxError> {
    let site = local.host.runtime.tunnel_site(grain).await.ok_or("its container has ended")?;
    match load_filter(local, &site).await? {
        None if site.received_bytes().await.is_ok() => Err("its tunnel was removed".into()),
        Some(_) | None => Ok(()),
    }
}

/// Runs one task for each tunnel, until `shutdown` is cancelled.
pub(crate) async fn maintain(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut changes = local.consensus.changes();
    let (mut tasks, mut kept) = (JoinSet::new(), BTreeSet::new());
    loop {
        changes.mark_unchanged();
        let required: Vec<GrainId> = local.consensus.read(|cluster| {
            let owned = cluster.grains.values().filter(|it| it.owner == Some(local.me));
            owned.filter(|it| active_tunnel(cluster, it).is_some()).map(|it| it.id).collect()
        });
        for grain in required.into_iter().filter(|it| kept.insert(*it)) {
            tasks.spawn(keep(local.clone(), grain));
        }
        tokio::select! {
            Some(Ok(grain)) = tasks.join_next() => drop(kept.remove(&grain)),
            changed = changes.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => return,
        }
    }
}

/// Keeps one tunnel for as long as this node has to. Returns its grain.
async fn keep(local: Arc<LocalNode>, grain: GrainId) -> GrainId {
    let (mut changes, mut link) = (local.consensus.changes(), None::<Link>);
    while let Some(before) = wanted(&local, grain) {
        let started = local.agent.grain_started.notified();
        let site = local.host.runtime.tunnel_site(grain).await;
        // The keeper restarts a container by itself, with a new network.
        link = site.map(|site| {
            link.take().filter(|it| it.site == site).unwrap_or_else(|| Link::new(site))
        });
        if let Some(link) = &mut link {
            let error = link.check(&local, &before).await.err().map(|error| chain(error.as_ref()));
            link.progress.record_error(error, clock::boot_time());
        }
        let report = link.as_ref().map(|it| it.progress.report(it.address, clock::boot_time()));
        let previous =
            local.agent.with(|state| state.tunnels.insert(grain, report.clone())).flatten();
        if let Some(report) = report.filter(|it| previous.as_ref() != Some(it)) {
            tracing::info!(grain = local.grain_name(grain), state = %report.state, why = report.error, "tunnel");
        }
        let pause =
            link.as_ref().map_or(progress::CHECK_EVERY, |it| it.progress.pause(clock::boot_time()));
        let changed = async {
            while changes.changed().await.is_ok() && wanted(&local, grain).as_ref() == Some(&before)
            {
            }
        };
        tokio::select! {
            () = sleep(Duration::from_millis(pause.ms())) => (),
            // The response to an earlier handshake can have gone to the previous owner.
            () = started => drop(link.take_if(|it| !it.progress.has_response())),
            () = changed => (),
        }
    }
    local.agent.with(|state| state.tunnels.remove(&grain));
    grain
}

/// The tunnel in one container.
struct Link {
    site: TunnelSite,
    /// What its filter was made for.
    loaded: Option<Wanted>,
    /// The last results. They remain in use while the voters or the DNS server are unreachable.
    keys: Option<TunnelKeys>,
    address: Option<SocketAddr>,
    progress: Progress,
}

impl Link {
    fn new(site: TunnelSite) -> Self {
        Self {
            site,
            loaded: None,
            keys: None,
            address: None,
            progress: Progress::new(clock::boot_time()),
        }
    }

    /// Repairs the tunnel, and records how far it works.
    async fn check(&mut self, local: &LocalNode, wanted: &Wanted) -> Result<(), BoxError> {
        let is_loaded = self.loaded.as_ref() == Some(wanted);
        let reached = if is_loaded { self.site.reached_ports().await.ok() } else { None };
        if reached.is_none() {
            let Some(new) = load_filter(local, &self.site).await? else { return Ok(()) };
            let ends = |it: &Wanted| (it.endpoint.clone(), it.root.clone());
            if self.loaded.as_ref().map(ends) != Some(ends(&new)) {
                *self = Self::new(self.site.clone());
            }
            self.loaded = Some(new);
            self.progress.record_new_filter();
        }
        if self.progress.needs_handshake(clock::boot_time()) {
            return self.connect(local, wanted).await;
        }
        let received = self.site.received_bytes().await?;
        let missing = wanted
            .rules
            .recorded_ports()
            .filter(|it| !reached.as_ref().is_some_and(|all| all.contains(it)));
        let missing = missing.filter(|port| *port != SMTP).collect();
        self.progress.record(
            received,
            reached.is_some_and(|it| !it.is_empty()),
            missing,
            clock::boot_time(),
        );
        self.site.send_heartbeat(&wanted.rules).await?;
        let ports = self
            .address
            .into_iter()
            .flat_map(|it| self.progress.unreached().map(move |port| (it.ip(), port)));
        join_all(ports.map(|to| timeout(PROBE_FOR, TcpStream::connect(to)))).await;
        Ok(())
    }

    async fn connect(
        &mut self,
        local: &LocalNode,
        Wanted { endpoint, rules, .. }: &Wanted,
    ) -> Result<(), BoxError> {
        let keys = match self.keys.take() {
            Some(keys) => keys,
            None => tunnel_keys::fetch(&local.certificates, self.site.grain).await?,
        };
        let keys = self.keys.insert(keys);
        let resolved = resolve(endpoint, &rules.addresses, self.address).await;
        let address = *self.address.insert(resolved.or_else(|error| self.address.ok_or(error))?);
        self.site.connect(rules, address, (&keys.private, &keys.vps)).await?;
        self.progress.record_handshake(clock::boot_time());
        Ok(())
    }
}

/// Returns an address of the VPS in a family that the grain has: the one after `previous`, which has not responded.
async fn resolve(
    endpoint: &Endpoint,
    own: &[IpAddr],
    previous: Option<SocketAddr>,
) -> Result<SocketAddr, BoxError> {
    let host = endpoint.host();
    let found = timeout(RESOLVE_WITHIN, lookup_host((host, endpoint.port())))
        .await
        .map_err(Into::into)
        .flatten();
    let found =
        found.map_err(|error: std::io::Error| format!("`{host}` does not resolve: {error}"))?;
    // IPv4 comes first.
    let usable: BTreeSet<_> =
        found.filter(|to| own.iter().any(|it| it.is_ipv4() == to.is_ipv4())).collect();
    let next = usable.iter().find(|it| Some(**it) > previous).or(usable.first());
    Ok(*next.ok_or_else(|| {
        format!("`{host}` and the grain have no address of the same family (IPv4 or IPv6)")
    })?)
}
