//! Part of `agent`: keeps `scrap-guard` running on this node and sends it the end of the lease. Also receives the
//! datagrams in which the guards of other nodes confirm that no grain runs under an expired lease any more.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::leader::lease;
use scrap_host::os::clock;
use scrap_host::os::sys::advice::LIST_PORTS;
use scrap_host::runtime::guard::{AnyGuard, Attestation, LENGTH};
use scrap_schema::command::Command;
use scrap_schema::time::BootTime;
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::config::Config;
use crate::local::LocalNode;
use crate::logging::chain;

/// Pause after an error of the socket.
const PAUSE: Duration = Duration::from_millis(100);

/// Sends the end of the lease to the guard if it has changed, and the addresses of the nodes that the guard notifies
/// after the lease has expired.
pub(super) fn send_deadline(local: &LocalNode, sent_deadline: &mut Option<BootTime>) {
    let lease = local.agent.with(|state| state.facts.lease);
    let (until, peers) = local.consensus.read(|cluster| {
        let others = cluster.nodes.values().filter(|node| node.id != local.me);
        let peers: Vec<SocketAddr> =
            others.filter_map(|node| node.addresses.peer.parse().ok()).collect();
        (lease.deadline(cluster.timing()), peers)
    });
    if let Some(until) = until.filter(|until| *sent_deadline != Some(*until)) {
        local.host.guard.extend_lease(until, &peers);
        *sent_deadline = Some(until);
    }
}

/// Starts the guard again whenever it does not run, until `shutdown` is cancelled. Logs problems with its watchdog, and
/// how many grains it has killed.
pub(super) async fn supervise_guard(local: Arc<LocalNode>, shutdown: CancellationToken) {
    let guard = &local.host.guard;
    if !guard.is_on() {
        return;
    }
    log_privileges(guard);
    let (mut kills, mut start_failed, mut last_watchdog_error) = (guard.kills(), false, None);
    while !shutdown.is_cancelled() {
        // The timeout is part of the replicated state. A node that has just joined receives it after it has started its
        // guard.
        guard.set_kill_timeout(local.consensus.read(|cluster| cluster.target_timing().kill));
        match guard.ensure().await {
            Ok(true) => {
                warn!("scrap-guard was missing, unresponsive or outdated: started it again");
                log_privileges(guard);
            }
            Ok(false) => start_failed = false,
            Err(error) if !start_failed => {
                error!(error = chain(&error), "cannot start scrap-guard; retrying");
                start_failed = true;
            }
            Err(_) => (),
        }
        let watchdog_error = guard.watchdog_error();
        if let Some(error) =
            watchdog_error.as_ref().filter(|_| watchdog_error != last_watchdog_error)
        {
            warn!("{error}");
        }
        last_watchdog_error = watchdog_error;
        let total_kills = guard.kills();
        if total_kills > kills {
            warn!(
                grains = total_kills - kills,
                "scrap-guard killed grains that their keepers had not stopped in time"
            );
            kills = total_kills;
            local.agent.wake();
        }
        shutdown.run_until_cancelled(clock::sleep_aligned(guard.check_interval())).await;
    }
}

/// Ends the guard when the daemon ends, and removes the files that this node has in memory. Does nothing if a grain
/// continues to run.
pub async fn close_guard(local: &LocalNode) {
    match local.host.guard.close_if_unused().await {
        Ok(true) => (),
        Ok(false) => return,
        Err(error) => {
            warn!(error = chain(&error), "cannot end scrap-guard");
            return;
        }
    }
    if let Err(error) = local.host.secrets.remove_all() {
        warn!(%error, "cannot remove the folder for secrets from memory");
    }
}

/// Logs the privileges of a guard that was started, with a warning if it has no real-time priority.
fn log_privileges(guard: &AnyGuard) {
    let privileges = guard.privileges();
    info!(?privileges, "scrap-guard is running");
    if !privileges.real_time {
        warn!(
            "scrap-guard has no real-time priority: on an overloaded machine, it can be late, and a watchdog can reset the machine; run the daemon as root, without `RestrictRealtime=yes` in its unit"
        );
    }
}

/// Opens the socket that receives the datagrams of other nodes' guards. It has the address of the listener for nodes.
/// If the node listens on all addresses, the socket has only the advertised one, because the search for nodes needs the
/// same port at the broadcast address. Returns `None` if the port cannot be used.
pub async fn bind_socket(config: &Config) -> Option<UdpSocket> {
    let address = config.listen.peer;
    if address.ip().is_unspecified()
        && let Ok(advertised) = config.advertise.peer.parse::<SocketAddr>()
        && advertised.port() == address.port()
        && let Ok(socket) = UdpSocket::bind(advertised).await
    {
        return Some(socket);
    }
    match UdpSocket::bind(address).await {
        Ok(socket) => Some(socket),
        Err(error) => {
            warn!(
                %address,
                %error,
                "cannot receive messages of other nodes' guards (UDP): if `scrapd` fails on another node, its grains can start elsewhere later than necessary; if another program uses the port, `{LIST_PORTS}` shows it"
            );
            None
        }
    }
}

/// Receives the confirmations of other nodes' guards until `shutdown` is cancelled, and commits the valid ones.
pub async fn receive_confirmations(
    local: Arc<LocalNode>,
    socket: UdpSocket,
    shutdown: CancellationToken,
) {
    let mut datagram = [0; LENGTH + 1];
    loop {
        let received = tokio::select! {
            received = socket.recv(&mut datagram) => received,
            () = shutdown.cancelled() => return,
        };
        let attestation = match received {
            Ok(length) => datagram.get(..length).and_then(Attestation::parse),
            Err(error) => {
                debug!(%error, "cannot receive messages of guards");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        if let Some(attestation) = attestation {
            commit_if_valid(&local, attestation).await;
        }
    }
}

/// Commits that no grain with a lease runs on a node any more. Does nothing if the proof is invalid, or if the node is
/// not in its fencing countdown.
async fn commit_if_valid(local: &LocalNode, attestation: Attestation) {
    let Attestation { node, boot, token } = attestation;
    let seal = token.hash();
    let command: Option<Command> =
        local.consensus.read(|cluster| lease::attested(cluster, node, boot, &seal));
    let Some(command) = command else { return };
    let name = local.consensus.read(|cluster| cluster.node_name(node));
    info!(node = name, "the guard of the node confirms that no grain runs there any more");
    // The guard repeats its datagram, so a lost proposal does not matter.
    if let Err(error) = local.consensus.propose_own(command).await {
        debug!(%error, "cannot commit the confirmation of a guard");
    }
}
