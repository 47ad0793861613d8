//! Serves the proxy while it is on this node: writes its routes from the replicated state, checks each name through it,
//! and times the orders of missing certificates (`docs/decisions/0050-traefik-as-a-grain.md`).
//!
//! **Invariant:** the routes exist before the proxy starts, and need neither a leader nor a token.

mod checks;
mod probe;
mod stores;
pub(crate) mod traefik;

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use scrap_decide::state::routes::{self, local_clients};
use scrap_decide::state::tunnels::active_tunnel;
use scrap_host::app::{self, Plan};
use scrap_host::net::{GATEWAY4, LocalNetwork};
use scrap_host::os::clock;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::sync::lock;
use scrap_host::runtime::secrets;
use scrap_host::storage::datasets::Datasets as _;
use scrap_host::storage::file_tree::FileTree;
use scrap_schema::id::GrainId;
use scrap_schema::spec::{Cidr, HostName, PROXY_SERVICE};
use scrap_schema::tunnel::TunnelState;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::checks::{Checks, Targets};
use crate::local::LocalNode;
use crate::local::app_files::replace_file;
use crate::local::host_alerts::report_problem;

/// The folder with the routes, beside the roots of the proxy.
const FOLDER: &str = "routes";
/// Longest time until the routes follow a new IPv6 prefix of the network.
const REFRESH: Duration = Duration::from_secs(30);

/// Completes the plan of the proxy, and writes its routes. Does nothing for other grains.
pub(super) fn prepare(local: &LocalNode, grain: GrainId, plan: &mut Plan) -> io::Result<()> {
    let spec =
        local.consensus.read(|cluster| cluster.grains.get(&grain)?.spec.program().proxy.clone());
    let Some((spec, service)) = spec.zip(plan.app.services.get_mut(PROXY_SERVICE)) else {
        return Ok(());
    };
    let inside = format!("{}/{FOLDER}", app::INSIDE);
    // It has no files before its first start.
    let tree = FileTree::open(&local.host.datasets.path(grain), true).ok();
    let image = plan.images.get(PROXY_SERVICE).map(|it| it.config.clone()).unwrap_or_default();
    let read = |file: &str| stores::read(tree.as_ref()?, file);
    plan.guarded = traefik::configure(service, &image, &spec, &inside, read);
    plan.secret_variables = traefik::secret_variables(&spec);
    plan.stateless = Some(PROXY_SERVICE.to_owned());
    plan.shared = vec![inside];
    if !std::mem::take(&mut plan.secrets).is_empty() {
        plan.shared.push(secrets::INSIDE.to_owned());
    }
    fs::create_dir_all(folder(local, grain))?;
    fs::set_permissions(folder(local, grain), Permissions::from_mode(0o755))?;
    write_routes(local, grain, &names_awaiting_vps(local))
}

fn folder(local: &LocalNode, grain: GrainId) -> PathBuf {
    local.host.apps.folder(grain).join(FOLDER)
}

/// Returns the addresses that count as local for a proxy in the network of this node.
pub(crate) fn local_addresses(local: &LocalNode) -> Vec<Cidr> {
    let LocalNetwork { networks, routers } = local.host.net.local_network();
    local.consensus.read(|cluster| local_clients(cluster, &networks, &routers))
}

/// Returns the names whose orders would fail, because HTTP-01 needs a VPS that does not respond.
fn names_awaiting_vps(local: &LocalNode) -> BTreeSet<HostName> {
    let through_vps = local.consensus.read(|cluster| {
        let (proxy, spec) = routes::proxy(cluster)?;
        active_tunnel(cluster, proxy)?;
        let has_dns = spec.acme.as_ref().is_some_and(|it| it.dns.is_some());
        let hosts = routes::routes(cluster).map(|it| it.host.clone());
        Some((proxy.id, hosts.filter(|it| !(has_dns && spec.has_domain_of(it))).collect()))
    });
    let Some((proxy, names)) = through_vps else { return BTreeSet::new() };
    match local.agent.with(|state| Some(state.tunnels.get(&proxy)?.as_ref()?.state)) {
        Some(TunnelState::Connected | TunnelState::Open | TunnelState::NotForwarded) => {
            BTreeSet::new()
        }
        _ => names,
    }
}

/// Writes the routes of the present state. No certificate is ordered for the names in `paused`.
fn write_routes(local: &LocalNode, grain: GrainId, paused: &BTreeSet<HostName>) -> io::Result<()> {
    // Otherwise a start could replace the routes by older ones.
    static WRITER: Mutex<()> = Mutex::new(());
    let _writer = lock(&WRITER);
    let mut clients = local_addresses(local);
    // The checks of the node can have this source.
    clients.push(std::net::IpAddr::V4(GATEWAY4).into());
    let document = local.consensus.read(|cluster| {
        let (_, spec) = routes::proxy(cluster).filter(|(proxy, _)| proxy.id == grain)?;
        Some(traefik::document(
            cluster,
            &clients,
            local.host.offer.api,
            traefik::Certificates::Own(spec, paused),
        ))
    });
    let Some(document) = document else { return Ok(()) };
    let path = folder(local, grain).join("scrap.yml");
    // The folder is missing if the proxy has not started here yet.
    ignore_not_found(replace_file(&path, &format!("{document:#}\n")))
}

/// Keeps the routes and their checks up to date, until `shutdown` is cancelled.
pub(crate) async fn maintain(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let mut changes = local.consensus.changes();
    let (mut checks, mut probes) = (Checks::default(), JoinSet::new());
    while !shutdown.is_cancelled() {
        changes.mark_unchanged();
        let (owned, targets) = local.consensus.read(|cluster| {
            let owned = routes::proxy(cluster).filter(|(proxy, _)| proxy.owner == Some(local.me));
            (owned.map(|it| it.0.id), owned.and_then(|it| Targets::of(cluster, it)))
        });
        let now = clock::now();
        checks.awaiting_vps = names_awaiting_vps(&local);
        checks.follow(targets, now);
        for request in checks.take_due(now) {
            probes.spawn(async move { (probe::send(&request).await, request) });
        }
        local.agent.with(|state| state.routes = checks.results(now));
        if let Some(grain) = owned
            && let Err(error) = write_routes(&local, grain, &checks.paused_orders(now))
        {
            let message =
                format!("it cannot write the routes, so the proxy keeps the old ones: {error}");
            report_problem(&local, "routes", message).await;
        }
        let pause = checks.time_until_due(now).map_or(REFRESH, |it| it.min(REFRESH));
        tokio::select! {
            () = tokio::time::sleep(pause), if owned.is_some() => (),
            Some(ended) = probes.join_next() => {
                let others = std::iter::from_fn(|| probes.try_join_next());
                for (answer, request) in [ended].into_iter().chain(others).flatten() {
                    checks.record(&request, answer, clock::now());
                }
            }
            changed = changes.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => (),
        }
    }
}
