//! Opens the host backends that the configuration names, and reads once what is on this host, however long this takes.
//! A witness has no storage and no runtime, and never gets a grain.
//!
//! If the storage is missing, exported or hangs, or if programs are missing, the daemon continues. To the cluster the
//! node is unresponsive, and its grains start elsewhere when its lease has expired.
//!
//! **Invariant:** while the backends cannot be opened, the node votes, avoids leadership, answers requests with the
//! reason, and reports it to the leader. It registers, and acts on its grains, only when it has read what is on its
//! host.
//!
//! **Never:** end the daemon because storage is missing or hangs. It retries, and ends only if an operator has to
//! change the configuration or the installation.

use std::net::TcpListener as StdListener;
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use scrap_host::backup::BackupDirs;
use scrap_host::net::{AnyNet, NetSettings};
use scrap_host::os::disks::pool_file;
use scrap_host::runtime::any::AnyRuntime;
use scrap_host::runtime::guard::{AnyGuard, Guard, GuardError, Settings};
use scrap_host::runtime::jail::JailRuntime;
use scrap_host::runtime::off::NoRuntime;
use scrap_host::runtime::process::{OpenError, ProcessRuntime};
use scrap_host::runtime::secrets::SecretsDir;
use scrap_host::storage::any::AnyDatasets;
use scrap_host::storage::datasets::{Cause, DatasetError, Datasets as _};
use scrap_host::storage::dir::DirDatasets;
use scrap_host::storage::off::NoDatasets;
use scrap_host::storage::zfs::{EncryptedRoot, ZfsPools, ZfsSettings, imported_pools};
use scrap_schema::node::NodeRole;
use scrap_schema::timing::Timing;
use scrap_schema::unit::Bytes;
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, error, info, warn};

use crate::api::access::audit_buffer::AuditBuffer;
use crate::api::{self, ApiLimits, ApiListener};
use crate::config::{Config, DatasetsBackend, RuntimeBackend};
use crate::consensus::Consensus;
use crate::local::Host;
use crate::local::agent_state::handle::Handle;
use crate::local::app_files::AppFiles;
use crate::local::offer::Offer;
use crate::logging::chain;
use crate::peer::certificates::CertificateManager;
use crate::trust::DiskKey;
use crate::{agent, peer_api};

/// Pause between two attempts.
const RETRY: Duration = Duration::from_secs(2);
/// Time after which the daemon logs that opening the backends takes long, and answers requests with this reason.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// Interval in which the daemon reports to the leader why it is not ready.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The open backends, and what they found.
pub(crate) struct Backends {
    /// The backends.
    pub(crate) host: Arc<Host>,
    /// The facts about this host.
    pub(crate) agent: Handle,
    /// Size of the storage that contains the datasets.
    pub(crate) space: Bytes,
}

/// Why the backends are not open.
enum OpenFailure {
    /// The next start would fail, too. An operator has to change the configuration or the installation.
    Permanent(anyhow::Error),
    /// The error may disappear without a change, so the daemon retries.
    Transient(anyhow::Error),
}

/// The sockets on which the node answers while its backends are not open yet.
pub(crate) struct Listeners {
    /// The API.
    pub(crate) api: StdListener,
    /// The API for users of this machine.
    pub(crate) local: StdUnixListener,
    /// Calls of other nodes.
    pub(crate) peer: StdListener,
    /// Limits for the number of connections.
    pub(crate) connection_limits: ApiLimits,
    /// The audit entries of rejected clients.
    pub(crate) audit_buffer: AuditBuffer,
    /// The runtime of the API.
    pub(crate) front: tokio::runtime::Handle,
    /// The runtime that accepts connections at the port for other nodes.
    pub(crate) accept: tokio::runtime::Handle,
    /// The runtime of the consensus and the leases.
    pub(crate) core: tokio::runtime::Handle,
}

impl Listeners {
    /// Returns the listeners for the API: TCP and the local socket.
    pub(crate) fn api(&self, consensus: &Consensus) -> anyhow::Result<[ApiListener; 2]> {
        // A socket belongs to the runtime in which it is created.
        let _there = self.front.enter();
        let local = self.local.try_clone().and_then(UnixListener::from_std);
        let local = local.context("the socket for users of this machine cannot be shared")?;
        let tls = self.tls(&self.api, consensus, self.connection_limits)?;
        Ok([tls, ApiListener::Local(local, self.connection_limits)])
    }

    /// Returns a TLS listener with another handle of a listening socket.
    fn tls(
        &self,
        socket: &StdListener,
        consensus: &Consensus,
        limits: ApiLimits,
    ) -> anyhow::Result<ApiListener> {
        let clone = socket.try_clone().context("a listening socket cannot be shared")?;
        let socket = TcpListener::from_std(clone).context("a listening socket cannot be used")?;
        let notes = self.audit_buffer.clone();
        let acceptor = consensus.acceptor()?.on_distrust(move |from, why| {
            let client = format!("unauthenticated client at {}", api::client_prefix(from));
            notes.record_rate_limited(&client, "connect", why);
        });
        Ok(ApiListener::Tls(socket, acceptor, limits))
    }

    /// Serves the calls of other nodes on `core`, until `stop` is cancelled.
    pub(crate) fn serve_peers(
        &self,
        consensus: &Consensus,
        routes: axum::Router,
        stop: CancellationToken,
    ) -> anyhow::Result<JoinHandle<()>> {
        let _there = self.accept.enter();
        let listener = self.tls(&self.peer, consensus, ApiLimits::default())?;
        Ok(tokio::spawn(api::serve_with(listener, routes, stop, Some(self.core.clone()))))
    }
}

/// Opens the backends, and retries until it succeeds. Cancels `failed` after a failed attempt. Returns `None` if
/// `shutdown` is cancelled first.
///
/// # Errors
/// Returns an error if only an operator can remove the cause, or if the consensus of this node has failed.
pub(crate) async fn open(
    config: &Config,
    certificates: &CertificateManager,
    listeners: &Listeners,
    failed: &CancellationToken,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Backends>> {
    let consensus = &certificates.consensus;
    let opened = tokio::select! {
        opened = open_with_retries(config, certificates, listeners, failed, shutdown) => opened,
        // A leader without backends cannot renew leases, and prevents nodes that can from leading.
        never = consensus.avoid_leadership() => match never {},
    };
    if matches!(opened, Ok(Some(_))) {
        consensus.may_lead(true);
    }
    opened
}

async fn open_with_retries(
    config: &Config,
    certificates: &CertificateManager,
    listeners: &Listeners,
    failed: &CancellationToken,
    shutdown: &CancellationToken,
) -> anyhow::Result<Option<Backends>> {
    let consensus = &certificates.consensus;
    let mut waiting: Option<DropGuard> = None;
    let mut last = String::new();
    loop {
        let opened = async {
            let opening = try_open(config, certificates);
            tokio::pin!(opening);
            if let Ok(opened) = tokio::time::timeout(REPORT_AFTER, &mut opening).await {
                return Ok(opened);
            }
            if waiting.is_none() {
                let why = "its storage and its runtime are still being opened";
                warn!(
                    "{why}; if this takes minutes, a disk may hang (for ZFS, check `zpool status`)"
                );
                waiting = Some(serve_not_ready(listeners, certificates, why)?);
            }
            anyhow::Ok(opening.await)
        };
        let opened = tokio::select! {
            opened = opened => opened?,
            why = consensus.failed() => anyhow::bail!("the consensus of this node has failed: {why}"),
            () = shutdown.cancelled() => return Ok(None),
        };
        let why = match opened {
            Ok(hands) => {
                if waiting.is_some() {
                    info!("the storage and the runtime of this node are open");
                }
                return Ok(Some(hands));
            }
            Err(OpenFailure::Permanent(error)) => return Err(error),
            Err(OpenFailure::Transient(error)) => format!("{error:#}"),
        };
        failed.cancel();
        if why != last {
            error!(
                why,
                "cannot open the storage and the runtime of this node; retrying every {} s",
                RETRY.as_secs()
            );
            waiting = Some(serve_not_ready(listeners, certificates, &why)?);
            last = why;
        }
        tokio::select! {
            () = async {
                // This node may still be the leader from before its restart.
                consensus.transfer_leadership(None).await;
                tokio::time::sleep(RETRY).await;
            } => (),
            () = shutdown.cancelled() => return Ok(None),
        }
    }
}

/// Starts the listeners of a node whose backends are not open yet. They answer with the reason, and close when the
/// result is dropped.
fn serve_not_ready(
    listeners: &Listeners,
    certificates: &CertificateManager,
    why: &str,
) -> anyhow::Result<DropGuard> {
    let stop = CancellationToken::new();
    let routes =
        peer_api::trust::routes(certificates.clone()).merge(certificates.consensus.routes());
    listeners.serve_peers(&certificates.consensus, routes, stop.clone())?;
    listeners.core.spawn(report_reason(certificates.clone(), why.to_owned(), stop.clone()));
    for api_listener in listeners.api(&certificates.consensus)? {
        let routes = api::not_ready(&certificates.consensus, why);
        listeners.front.spawn(api::serve(api_listener, routes, stop.clone()));
    }
    Ok(stop.drop_guard())
}

/// Reports to the leader why this node is not ready, until `stop` is cancelled.
async fn report_reason(certificates: CertificateManager, why: String, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let leader =
            certificates.consensus.live_leader().filter(|leader| *leader != certificates.me);
        let report = async {
            if let Some(leader) = leader
                && let Err(error) = certificates.peers.report_not_ready(leader, &why).await
            {
                debug!(error = chain(&error), "cannot report why this node is not ready");
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        };
        stop.run_until_cancelled(report).await;
    }
}

async fn try_open(
    config: &Config,
    CertificateManager { consensus, files, .. }: &CertificateManager,
) -> Result<Backends, OpenFailure> {
    let timing = consensus.read(|cluster| cluster.target_timing());
    if let Some(root) = config.root_dataset() {
        import_pool_file(root).await.map_err(OpenFailure::Transient)?;
    }
    unlock_datasets(config, files.disk_key()).await.map_err(classify_error)?;
    let host = Arc::new(backends(config, timing, files.disk_key()).await.map_err(classify_error)?);
    let space = host.datasets.space().await.map_err(|error| classify_error(error.into()))?.total;
    let agent = Handle::default();
    agent::scan_host(&host, &agent).await.map_err(|error| {
        let error = anyhow::anyhow!(chain(error.as_ref()));
        OpenFailure::Transient(
            error.context("cannot list the datasets and the running grains of this node"),
        )
    })?;
    Ok(Backends { host, agent, space })
}

/// Classifies an error of the backends as permanent or transient.
fn classify_error(error: anyhow::Error) -> OpenFailure {
    let passes = match error.downcast_ref::<OpenError>() {
        Some(OpenError::NoTool { .. } | OpenError::Io { .. }) => true,
        Some(
            OpenError::PathTooLong { .. }
            | OpenError::NoKeeper { .. }
            | OpenError::NotRoot
            | OpenError::NotLinux,
        ) => false,
        None => error.is::<Cause>() || error.is::<DatasetError>() || error.is::<GuardError>(),
    };
    if passes { OpenFailure::Transient(error) } else { OpenFailure::Permanent(error) }
}

/// Imports the pool of a dataset if it is in a file of SCRAP, and is not imported yet.
pub(crate) async fn import_pool_file(dataset: &str) -> anyhow::Result<()> {
    let pool = dataset.split('/').next().unwrap_or(dataset);
    let path = pool_file::path(pool);
    if !path.exists() || imported_pools().await?.iter().any(|it| it == pool) {
        return Ok(());
    }
    let imported = pool_file::import(pool).await;
    imported.with_context(|| format!("cannot import pool `{pool}` from `{}`", path.display()))
}

/// Must precede all other backends, because it mounts the folder for images.
async fn unlock_datasets(config: &Config, key: Option<&DiskKey>) -> anyhow::Result<()> {
    let Some((root, key)) = config.root_dataset().zip(key) else { return Ok(()) };
    let opened =
        EncryptedRoot::new(root).open(&key.for_datasets(), &AppFiles::folder_of(config)).await;
    opened.with_context(|| format!("the datasets below `{root}` cannot be unlocked"))
}

/// Opens the backends that the configuration names.
async fn backends(config: &Config, timing: Timing, key: Option<&DiskKey>) -> anyhow::Result<Host> {
    let backups = BackupDirs::of(&config.run_dir, &config.data_dir);
    let images = AppFiles::folder_of(config);
    // A node without a keeper runs no applications, but it can pull their images.
    let apps =
        AppFiles::open(&images, keeper(config).unwrap_or_default(), config.registries.clone());
    let apps =
        apps.with_context(|| format!("cannot open the folder for images {}", images.display()))?;
    let secrets = SecretsDir::of(&config.run_dir);
    if config.role == NodeRole::Witness {
        // A witness only votes. It needs no storage, no containers and no keeper, regardless of `[host]`.
        let datasets = AnyDatasets::Off(NoDatasets);
        let (runtime, offer) = (AnyRuntime::Off(NoRuntime), Offer::default());
        let (net, guard) = (AnyNet::Off, AnyGuard::Off);
        return Ok(Host { secrets, offer, datasets, runtime, net, guard, backups, apps });
    }
    // In parallel, because the lease of the previous daemon expires meanwhile.
    let (datasets, runtime) = tokio::join!(datasets(config, key), runtime(config));
    let (datasets, runtime) = (datasets?, runtime?);
    let backups = backups.beside_containers(config.host.runtime == RuntimeBackend::Lxc);
    let backups = backups.beside_datasets(config.root_datasets().map(str::to_owned).collect());
    let (net, guard) = (net(config)?, guard(config, timing).await?);
    let offer = Offer::new(config, &datasets);
    Ok(Host { secrets, offer, datasets, runtime, net, guard, backups, apps })
}

async fn datasets(config: &Config, key: Option<&DiskKey>) -> anyhow::Result<AnyDatasets> {
    Ok(match config.host.datasets {
        DatasetsBackend::Dir => {
            let root = config.data_dir.join("pool");
            AnyDatasets::Dir(DirDatasets::open(&root).await?)
        }
        DatasetsBackend::Zfs => {
            let zfs = config.host.zfs.as_ref().context("`dataset` is missing under `[host]`")?;
            let settings = ZfsSettings::new(&zfs.dataset, &zfs.mount);
            let message = || format!("the datasets below `{}` cannot be opened", zfs.dataset);
            let opened = ZfsPools::open(settings, &zfs.pools, key.map(DiskKey::for_datasets)).await;
            AnyDatasets::Zfs(opened.with_context(message)?)
        }
    })
}

async fn runtime(config: &Config) -> anyhow::Result<AnyRuntime> {
    let (run, logs) = (&config.run_dir, AppFiles::logs_of(config));
    Ok(match config.host.runtime {
        RuntimeBackend::Process => {
            if rustix::process::geteuid().is_root() {
                warn!(
                    "grains of this node run as root without isolation: a user who can create, change or enter a grain controls this machine; use `runtime = \"lxc\"` or `\"jail\"` for everything that other users can reach"
                );
            }
            AnyRuntime::Process(ProcessRuntime::open(run, logs, keeper(config)?).await?)
        }
        RuntimeBackend::Lxc => AnyRuntime::open_lxc(run, logs, keeper(config)?).await?,
        RuntimeBackend::Jail => {
            AnyRuntime::Jail(JailRuntime::open(run, logs, keeper(config)?).await?)
        }
    })
}

fn keeper(config: &Config) -> anyhow::Result<PathBuf> {
    program(config.host.keeper.as_ref(), "keeper")
}

/// Opens the guard, which supervises everything that the runtime starts.
async fn guard(config: &Config, timing: Timing) -> anyhow::Result<AnyGuard> {
    let program = program(config.host.guard.as_ref(), "guard")?;
    let watchdog = config.host.watchdog.clone().map(|device| (device, timing.kill));
    let settings = Settings { run_dir: config.run_dir.clone(), program, watchdog };
    Ok(AnyGuard::On(Guard::open(settings).await?))
}

/// Opens the network of the grains, if the configuration names an uplink.
fn net(config: &Config) -> anyhow::Result<AnyNet> {
    let Some(uplink) = config.network.uplink.clone() else { return Ok(AnyNet::Off) };
    let memory = config.run_dir.join("network.json");
    let others = config.network.others.clone();
    let settings = NetSettings { uplink, others, table: "scrap".to_owned(), memory };
    Ok(AnyNet::open(settings)?)
}

/// Returns the path of the program `scrap-KEY`. By default it is in the same folder as this one.
fn program(configured: Option<&PathBuf>, key: &str) -> anyhow::Result<PathBuf> {
    if let Some(path) = configured {
        return Ok(path.clone());
    }
    let me = std::env::current_exe().context("cannot determine the path of this program")?;
    let program = me.with_file_name(format!("scrap-{key}"));
    if program.exists() {
        return Ok(program);
    }
    let hint = format!("install it there, or set its path with `{key}` under `[host]`");
    anyhow::bail!("`{}` is missing\n  hint: {hint}", program.display())
}
