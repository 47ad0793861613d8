//! Starts the daemon and ends it. [`run`] opens the listeners, the databases and the host backends, and then starts all
//! tasks.
//!
//! **Invariant:** consensus and leases run on threads that the API and the host backends do not use.

pub(crate) mod backends;
pub mod identity;
pub(crate) mod last_run;
mod open_files;
mod shutdown;
mod systemd_notify;
pub(crate) mod unlock;

use std::num::NonZeroUsize;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::machine;
use scrap_host::os::priority::{self, Priority};
use scrap_schema::node::{NodeFacts, NodeRole};
use tokio::net::TcpListener;
use tokio::runtime::{Handle, Runtime};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::api::access::audit_buffer::AuditBuffer;
use crate::api::{self, ClientLimits, Daemon};
use crate::config::Config;
use crate::consensus::{Consensus, RaftSettings};
use crate::local::restarts::Restarts;
use crate::local::{LocalNode, facts};
use crate::peer::certificates::CertificateManager;
use crate::peer::client::PeerClient;
use crate::trust::Files;
use crate::{agent, leader, peer_api};
use backends::Listeners;
use identity::NodeIdentity;
use last_run::LastRun;
use shutdown::{ShutdownTokens, Tasks, remove_shutdown_mark, stop_outdated_node};
use systemd_notify::StartProgress;

/// Interval in which a daemon that starts checks whether it is ready.
const READY_CHECK: Duration = Duration::from_millis(100);

/// Runs a node until `shutdown` is cancelled.
///
/// # Errors
/// Returns an error if the node cannot start, or if its consensus fails.
pub async fn run(
    config: Config,
    identity: NodeIdentity,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    protect_lease_clock();
    let modest = priority::PriorityThreads::start().context("a thread cannot be started")?;
    let shared = modest.clone();
    let core = priority_thread("core", move || raise_priority(&shared))?;
    // A flood of connections takes the priority from this thread only. If it is refused, `core` reports that.
    let accept = priority_thread("accept", move || drop(modest.register()))?;
    // API requests can keep threads busy, so they do not run on the threads of the agent and the host backends.
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let front = threads("api", processors, || ())?;
    let runtimes = [front, accept, core];
    let result =
        run_node(config, identity, runtimes.each_ref().map(Runtime::handle), shutdown).await;
    runtimes.into_iter().for_each(Runtime::shutdown_background);
    result
}

/// Starts a runtime with one worker, which calls `raise` first.
fn priority_thread(
    name: &str,
    raise: impl Fn() + Send + Sync + 'static,
) -> anyhow::Result<Runtime> {
    let has_worker = AtomicBool::new(false);
    threads(name, 1, move || match has_worker.swap(true, Ordering::Relaxed) {
        false => raise(),
        // The other threads of this runtime do blocking work. They would inherit the priority of the worker.
        true => priority::reset(),
    })
}

/// Gives the worker thread of the consensus and the leases priority over grains. The threads that write its databases
/// inherit this.
fn raise_priority(modest: &priority::PriorityThreads) {
    match modest.register() {
        Ok(Priority::RealTime) => (),
        Ok(Priority::Nice) => {
            warn!(
                "real-time priority was refused for consensus and leases: under load, the leader can change and grains can be stopped; if the unit of the daemon contains `RestrictRealtime=yes`, remove this line"
            );
        }
        Err(error) => {
            warn!(
                %error,
                "cannot raise the priority of consensus and leases: under load, the leader can change and grains can be stopped; run the daemon as root or with CAP_SYS_NICE"
            );
        }
    }
}

fn threads(
    name: &str,
    number: usize,
    begin: impl Fn() + Send + Sync + 'static,
) -> anyhow::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(number).thread_name(name).on_thread_start(begin).enable_all();
    builder.build().with_context(|| format!("the threads `{name}` cannot be started"))
}

async fn bind_listeners(
    config: &Config,
    [front, accept, core]: [&Handle; 3],
) -> anyhow::Result<Listeners> {
    Ok(Listeners {
        api: listen(config.listen.api, "the API").await?,
        peer: listen(config.listen.peer, "other nodes").await?,
        local: bind_local_socket(config)?,
        connection_limits: config.limits,
        audit_buffer: AuditBuffer::default(),
        front: front.clone(),
        accept: accept.clone(),
        core: core.clone(),
    })
}

async fn run_node(
    config: Config,
    identity: NodeIdentity,
    [front, accept, core]: [&Handle; 3],
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    open_files::raise_limit(config.limits);
    remove_shutdown_mark(&config)?;
    let listeners = bind_listeners(&config, [front, accept, core]).await?;
    let guards = agent::bind_guard_socket(&config).await;
    let progress = StartProgress::default();
    let unlocked = unlock::wait_for_key(&config, &listeners, &progress, &shutdown);
    let Some(files) = unlocked.await? else { return Ok(()) };
    let assembled = assemble(&config, &identity, files, &listeners, &progress, shutdown.clone());
    let Some((daemon, facts)) = assembled.await? else { return Ok(()) };
    let (consensus, local) = (daemon.consensus.clone(), daemon.local_node());

    let stop = ShutdownTokens::default();
    let routes = peer_api::trust::routes(daemon.certificates.clone()).merge(consensus.routes());
    let routes = routes.merge(peer_api::routes(daemon.local_node(), daemon.leader.clone()));
    let peers = listeners.serve_peers(&consensus, routes, stop.peers.clone())?;
    if let Some(guards) = guards {
        core.spawn(agent::receive_guard_confirmations(local.clone(), guards, stop.peers.clone()));
    }
    let notes = daemon.audit_buffer.clone();
    core.spawn(notes.report_entries(daemon.me, consensus.clone(), stop.tasks.clone()));
    let agent = local.agent.clone();
    let leader = core.spawn(leader::run(
        daemon.leader.clone(),
        daemon.fence.clone(),
        daemon.certificates.clone(),
        move || agent.with(|state| state.contact.last),
        stop.tasks.clone(),
    ));
    let renewals = core.spawn(agent::renewals(daemon.renewer(facts), stop.lease.clone()));
    let scrub_every = config.host.zfs.as_ref().map(|zfs| zfs.scrub_every).unwrap_or_default();
    let agent = tokio::spawn(agent::run(local.clone(), scrub_every, stop.tasks.clone()));
    let updates = crate::grains::apps::update_regularly(local.clone(), daemon.leader.clone());
    tokio::spawn(stop.tasks.clone().run_until_cancelled_owned(updates));
    let start = spawn_records(&local, &config, &stop.peers);
    spawn_reports(front, &daemon, &stop.tasks);
    let routes = api::routes(daemon.clone());
    let [api, socket] = listeners.api(&consensus)?.map(|api_listener| {
        front.spawn(api::serve(api_listener, routes.clone(), stop.listeners.clone()))
    });
    drop((listeners, routes));
    progress.waits_for_others.cancel();
    tokio::spawn(report_when_ready(local.clone(), progress.ready));
    info!(node = %identity.name, api = %config.listen.api, peer = %config.listen.peer, "running");

    let failed = tokio::select! {
        () = shutdown.cancelled() => None,
        why = consensus_failure(&consensus, core) => Some(why),
        newer = consensus.wait_for_newer_generation() => {
            stop.tasks.cancel();
            stop.lease.cancel();
            agent.await.context("the agent task failed")?;
            return stop_outdated_node(&config, &local, newer).await;
        }
    };
    if let Some(why) = failed {
        // The state in memory may be newer than the one on disk, so the node must not answer anything more.
        error!(why, "the consensus of this node has failed");
        anyhow::bail!("the consensus of this node has failed: {why}");
    }
    let listeners = [("API", api), ("local", socket)];
    Tasks { agent, leader, renewals, peers, start, listeners }
        .shut_down(&config, &local, &stop)
        .await
}

/// Starts the task that stores and reports the start of this daemon and the outages of its grains.
fn spawn_records(
    local: &Arc<LocalNode>,
    config: &Config,
    ends: &CancellationToken,
) -> tokio::task::JoinHandle<()> {
    let outages = agent::record_outages(local.clone(), config.data_dir.clone(), ends.clone());
    let start = agent::report_start(local.clone(), config.data_dir.clone(), ends.clone());
    let usage = agent::record_usage(local.clone(), config.data_dir.clone(), ends.clone());
    tokio::spawn(async { tokio::join!(start, outages, usage).0 })
}

/// Cancels `ready` when the leader has granted the first lease. Then this node is online and up to date, and the cluster
/// accepts changes.
async fn report_when_ready(local: Arc<LocalNode>, ready: CancellationToken) {
    while local.agent.with(|state| state.facts.lease.granted.is_none()) {
        tokio::time::sleep(READY_CHECK).await;
    }
    info!(node = %local.name, "ready");
    ready.cancel();
}

/// Returns the reason when the consensus has failed. Waits on its runtime, because every message of another node wakes
/// this task, and would otherwise wake a further thread.
async fn consensus_failure(consensus: &Consensus, core: &Handle) -> String {
    let consensus = consensus.clone();
    let failure = core.spawn(async move { consensus.failed().await });
    failure.await.unwrap_or_else(|error| error.to_string())
}

/// Continues after a failure, because a daemon without root cannot forbid a suspend.
fn protect_lease_clock() {
    if let Err(error) = scrap_host::os::clock::keep_boot_time_running() {
        tracing::warn!(%error, "grains can outlive their lease if this machine is suspended");
    }
}

/// Opens the databases and the host backends, and reads the state of this host. Returns `None` if `shutdown` is
/// cancelled before the backends are open.
async fn assemble(
    config: &Config,
    identity: &NodeIdentity,
    files: Files,
    listeners: &Listeners,
    progress: &StartProgress,
    shutdown: CancellationToken,
) -> anyhow::Result<Option<(Arc<Daemon>, NodeFacts)>> {
    let core = &listeners.core;
    let mut facts = facts::measure(config)?;
    let last_run = LastRun::read_and_remove(&config.data_dir, identity.generation)?;
    let settings = RaftSettings::of(config, identity.node, identity.cluster_id, files.open()?);
    let settings = settings.of_generation(identity.generation);
    let consensus = core.spawn(Consensus::open(settings)).await??;
    // This begins before the storage is open, because opening it can take any time.
    progress.begin_reports(core, &shutdown);
    let (listen, peers) = (config.listen.peer, config.peers.values().copied().collect());
    core.spawn(consensus.clone().search_for_nodes(listen, peers, shutdown.clone()));
    let certificates = CertificateManager {
        me: identity.node,
        cluster: identity.cluster_id,
        files,
        consensus: consensus.clone(),
        peers: PeerClient::new(consensus.clone())?,
    };
    tokio::spawn(certificates.clone().run(shutdown.clone()));
    let waits = &progress.waits_for_others;
    let opened = backends::open(config, &certificates, listeners, waits, &shutdown);
    let Some(opened) = opened.await? else {
        consensus.close().await;
        return Ok(None);
    };
    if config.reserve.disk.is_none() && config.role != NodeRole::Witness {
        // The datasets can be on another disk than the databases.
        facts.disk = opened.space;
    }
    let restarts = Restarts::read(&config.data_dir, machine::boot_identity().ok());
    opened.agent.with(|state| {
        (state.node_restarts, state.disk) = (restarts, facts.disk);
        (state.previous_run_end, state.confirmed) = (last_run.ended, last_run.confirmed);
    });
    if let Some(dashboard) = config.dashboard.clone() {
        consensus.trust().add_browser_certificate(crate::trust::BrowserCertificate::new(dashboard));
    }
    let daemon = Arc::new(Daemon {
        me: identity.node,
        name: identity.name.clone(),
        peers: certificates.peers.clone(),
        host_needs: config.host_needs(certificates.files.disk_key().is_some()),
        certificates,
        consensus,
        leader: leader::LeaderState::default(),
        agent: opened.agent,
        host: opened.host,
        runtime: config.host.runtime,
        fence: config.fence.clone(),
        audit_buffer: listeners.audit_buffer.clone(),
        limits: ClientLimits::new(config.limits),
        login: config.login.clone().map(api::access::oidc::Login::new),
        catalogue: config.catalogue.clone(),
        dashboard_name: config.dashboard.as_ref().map(|it| it.name.clone()),
        log_dir: config.log_dir(),
        addresses: config.advertise.clone(),
        shutdown,
    });
    agent::resume_outages(&daemon.local_node(), &config.data_dir);
    Ok(Some((daemon, facts)))
}

/// Starts the loops that inform people: the notifiers, and the forecasts for grains that are down.
fn spawn_reports(front: &Handle, daemon: &Daemon, ends: &CancellationToken) {
    front.spawn(crate::notify::run(daemon.notifier(), ends.clone()));
    let outlooks = leader::outlooks::maintain(daemon.consensus.clone(), daemon.leader.clone());
    front.spawn(ends.clone().run_until_cancelled_owned(outlooks));
}

async fn listen(
    address: std::net::SocketAddr,
    service: &str,
) -> anyhow::Result<std::net::TcpListener> {
    let taken = || format!("cannot listen for {service} on {address}");
    TcpListener::bind(address).await.and_then(TcpListener::into_std).with_context(taken)
}

/// Opens the Unix socket for users of this machine. Every user can connect; the API rejects those without a role.
fn bind_local_socket(config: &Config) -> anyhow::Result<std::os::unix::net::UnixListener> {
    let path = config.socket_path();
    let failed = || format!("cannot listen for users of this machine on `{}`", path.display());
    std::fs::create_dir_all(&config.run_dir).with_context(failed)?;
    // The daemon has locked the data directory, so no other daemon uses a socket that was left there.
    ignore_not_found(std::fs::remove_file(&path)).with_context(failed)?;
    let listener = std::os::unix::net::UnixListener::bind(&path).with_context(failed)?;
    let for_all_users = std::fs::Permissions::from_mode(0o666);
    std::fs::set_permissions(&path, for_all_users).with_context(failed)?;
    listener.set_nonblocking(true).with_context(failed)?;
    Ok(listener)
}
