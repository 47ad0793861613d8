//! Ends the daemon in the order that is safe for its grains.
//!
//! **Invariant:** a clean shutdown is committed only if all grains are verified to be stopped, and the lease is renewed
//! until then.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use scrap_decide::state::cluster::Cluster;
use scrap_host::os::files::ignore_not_found;
use scrap_host::os::{clock, shutdown};
use scrap_schema::command::{Command, Proposal};
use scrap_schema::node::NodeRole;
use scrap_schema::time::Timestamp;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::last_run::LastRun;
use super::{identity, systemd_notify};
use crate::agent;
use crate::config::{Config, OnShutdown};
use crate::local::{LocalNode, grain_network};

/// Limit for the commit of a clean shutdown, and for closing the API listeners.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// Limit for answers to other nodes that are still in progress at the end.
const PEER_DRAIN_LIMIT: Duration = Duration::from_millis(100);

/// Tokens that end the parts of a daemon.
#[derive(Default)]
pub(crate) struct ShutdownTokens {
    /// Ends the leader's loop, the agent and the reports of audit entries.
    pub(crate) tasks: CancellationToken,
    /// Ends the renewals of the lease and of the keepers' deadlines.
    pub(crate) lease: CancellationToken,
    /// Ends the API listeners.
    pub(crate) listeners: CancellationToken,
    /// Ends the listeners for other nodes and their guards, and records the clean end of the daemon.
    pub(crate) peers: CancellationToken,
}

/// The tasks that the daemon waits for when it ends.
pub(crate) struct Tasks {
    pub(crate) agent: JoinHandle<bool>,
    pub(crate) leader: JoinHandle<()>,
    pub(crate) renewals: JoinHandle<()>,
    pub(crate) peers: JoinHandle<()>,
    pub(crate) start: JoinHandle<()>,
    pub(crate) listeners: [(&'static str, JoinHandle<()>); 2],
}

impl Tasks {
    /// Shuts the daemon down in the order that is safe for its grains.
    ///
    /// The node renews its lease as long as anything runs. Grains that continue to run then have a full lease until the
    /// next daemon starts, and grains that are stopped have the time that they need. A renewal counts only if this node
    /// receives the log. So the listener for other nodes is closed last, and nothing is awaited after the last renewal.
    pub(crate) async fn shut_down(
        mut self,
        config: &Config,
        local: &Arc<LocalNode>,
        stop: &ShutdownTokens,
    ) -> anyhow::Result<()> {
        let consensus = &local.consensus;
        info!(node = %local.name, "shutting down");
        // This comes first, so that the next leader can act while this node stops its grains.
        consensus.may_lead(false);
        consensus.transfer_leadership(None).await;
        stop.tasks.cancel();
        let holding = tokio::spawn(agent::renew_deadlines_only(local.clone(), stop.lease.clone()));
        let (at_rest, leaves) = tokio::join!(self.agent, stops_grains_on_exit(config));
        let at_rest = at_rest.context("the agent task failed")?;
        if leaves {
            systemd_notify::extend_timeout(agent::shutdown_time(local));
        }
        let stopped = leaves && agent::stop_everything(local).await;
        let last_write = clock::wall();
        if stopped && at_rest {
            agent::send_last_states(local).await;
        }
        self.leader.await.context("the leader task failed")?;
        if !leaves {
            close_api_listeners(&stop.listeners, &mut self.listeners).await;
        }
        stop.lease.cancel();
        holding.await.context("the task that extends the deadlines of grains failed")?;
        self.renewals.await.context("the lease renewal task failed")?;
        if leaves {
            // A renewal after the clean shutdown is committed would revoke it. A task in progress could still start a
            // grain here.
            if stopped && at_rest {
                commit_clean_shutdown(local, last_write).await;
                grain_network::restore_host(local).await;
            } else {
                warn!(
                    "no clean shutdown: some grains may still be running; the lease has to expire"
                );
            }
            close_api_listeners(&stop.listeners, &mut self.listeners).await;
        }
        stop.peers.cancel();
        // Incoming streams are interrupted, because the next daemon has to renew the lease soon.
        let _ = tokio::time::timeout(PEER_DRAIN_LIMIT, self.peers).await;
        consensus.close().await;
        self.start.await.context("the task that reports the start of the daemon failed")?;
        let generation = consensus.read(Cluster::generation);
        let confirmed = local.agent.with(|state| state.confirmed.clone());
        LastRun { ended: Some(clock::wall()), generation, confirmed }.store(&config.data_dir);
        // Otherwise a task in progress could still start a grain.
        if at_rest {
            agent::close_guard(local).await;
        }
        info!(node = %local.name, "stopped");
        Ok(())
    }
}

/// Returns whether the grains of this node end with the daemon: if the configuration requires it, or if the machine
/// shuts down.
async fn stops_grains_on_exit(config: &Config) -> bool {
    if config.role != NodeRole::Data || config.on_shutdown == OnShutdown::Stop {
        return config.role == NodeRole::Data;
    }
    let why = shutdown::detect(&config.run_dir).await;
    if let Some(why) = &why {
        info!(why, "this machine is shutting down: stopping its grains");
    }
    why.is_some()
}

/// Removes the mark that an earlier shutdown of this machine has left.
pub(crate) fn remove_shutdown_mark(config: &Config) -> anyhow::Result<()> {
    let mark = config.run_dir.join(shutdown::MARK);
    let removed = ignore_not_found(std::fs::remove_file(&mark));
    removed.with_context(|| format!("cannot remove `{}`", mark.display()))
}

/// Closes the API listeners. Interrupts connections that are still open after [`SHUTDOWN_LIMIT`].
async fn close_api_listeners(stop: &CancellationToken, listeners: &mut [(&str, JoinHandle<()>)]) {
    stop.cancel();
    for (door, task) in listeners {
        if tokio::time::timeout(SHUTDOWN_LIMIT, task).await.is_err() {
            warn!(door, "closed connections that were still open");
        }
    }
}

/// Ends a node that a recovery of the cluster has left behind. It stops all grains, and writes a mark so that the next
/// start is refused.
pub(crate) async fn stop_outdated_node(
    config: &Config,
    local: &LocalNode,
    newer: u64,
) -> anyhow::Result<()> {
    let stopped = agent::stop_everything(local).await;
    local.consensus.close().await;
    let mark = config.data_dir.join(identity::STALE_GENERATION);
    std::fs::write(&mark, format!("{newer}\n"))
        .with_context(|| format!("cannot write `{}`", mark.display()))?;
    if !stopped {
        error!("some grains of this node may still be running: check with `ps`");
    }
    Err(identity::IdentityError::LeftBehind { name: local.name.clone() }.into())
}

/// Commits the clean shutdown of this node: nothing runs here, and nothing was written since `last_write`.
async fn commit_clean_shutdown(local: &LocalNode, last_write: Timestamp) {
    let Some(boot) = local.agent.with(|state| state.boot) else { return };
    let command = Command::LeaveNode { node: local.me, boot };
    let proposal = Proposal::own(last_write, command);
    match tokio::time::timeout(SHUTDOWN_LIMIT, local.consensus.propose(proposal)).await {
        Ok(Ok(committed)) => match committed.outcome {
            Ok(_) => info!("clean shutdown committed"),
            Err(refusal) => {
                warn!(%refusal, "the clean shutdown was rejected; the lease has to expire")
            }
        },
        Ok(Err(error)) => {
            warn!(%error, "cannot commit the clean shutdown; the lease has to expire")
        }
        Err(_) => warn!("cannot commit the clean shutdown in time; the lease has to expire"),
    }
}
