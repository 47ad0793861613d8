//! Joins a running cluster. Requests can be repeated safely: the cluster returns the same node id for the same machine
//! until its daemon has started once.

use std::time::Duration;

use anyhow::Context as _;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder};
use scrap_schema::api::{HEADER_IDEMPOTENCY_KEY, InvitationView, JoinBody, Joined};
use scrap_schema::command::NewNode;
use scrap_schema::node::NodeRole;
use scrap_schema::problem::{Code, Exit, Problem};
use scrap_wire::{ConnectionString, node_url};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::encryption::NewDiskKey;
use super::new_node::{fresh_data_dir, new_node, remove_setup_mark};
use super::refusal::{CommandRefusal, refusal, usage};
use super::rejoin;
use crate::config::{Config, DatasetsBackend};
use crate::consensus::{Consensus, RaftSettings};
use crate::startup::identity::{NodeIdentity, UNFINISHED};
use crate::startup::unlock;
use crate::trust::{NodeKey, tls_error};

/// Limit for one request to one server.
const ASK: Duration = Duration::from_secs(10);
/// Pause between two rounds over all servers.
const PAUSE: Duration = Duration::from_millis(500);

/// The answer of one server.
enum JoinAttempt<T> {
    /// The cluster accepted the request.
    Accepted(T),
    /// The server cannot accept it at present. The next attempt may succeed.
    NotYet(String),
    /// The cluster rejected the request for good.
    No(Box<Problem>),
    /// The address does not belong to a node of this cluster.
    OtherCluster(String),
}

/// Joins the cluster that has invited this machine, through any of its nodes. Retries until `limit` has passed. With
/// `again`, the machine was a node earlier: its old identity and databases are moved aside, and the data of its grains
/// stays.
///
/// # Errors
/// Returns an error if the data folder is in use or not empty, if the cluster rejects the request, or if no node
/// answers in time.
pub async fn join(
    config: &Config,
    invitation: &ConnectionString,
    limit: Duration,
    again: bool,
    disk_key: Option<NewDiskKey>,
) -> anyhow::Result<()> {
    let data_dir = if again { rejoin::used_data_dir(config)? } else { fresh_data_dir(config)? };
    if again {
        // The invitation must not be used up by a node that cannot store its new key.
        unlock::open_files(config).await?;
    }
    let (new, key) = (new_node(config)?, NodeKey::generate()?);
    let NewNode { name, role, labels, addresses, facts } = new;
    let body = JoinBody { name, role, labels, addresses, facts, request: key.request()? };
    let joined = request_join(invitation, &body, limit).await?;
    if again {
        // Only after the cluster has accepted the machine. Until then it keeps its old identity.
        rejoin::move_old_identity(&data_dir, joined.node)?;
    }
    let identity = NodeIdentity {
        cluster: joined.cluster,
        cluster_id: joined
            .cluster_id
            .parse()
            .context("the server's answer contains an invalid cluster id")?,
        node: joined.node,
        name: config.name.clone(),
        generation: joined.generation,
    };
    if !again {
        // The next attempt empties a folder with this mark, so a folder with data of grains never gets one.
        data_dir.write(
            UNFINISHED,
            "`scrapd join` has not finished in this folder. It can be repeated.\n",
        )?;
    }
    disk_key.map(|it| it.store(config)).transpose()?;
    let files = unlock::open_files(config).await?;
    let trust = files.create(&key, &joined.certificate, &joined.authority)?;
    if again {
        rejoin::forget_authority(&data_dir, &files, &joined.authority)?;
    }
    // Creates the empty log now, so that a missing log always indicates an error later.
    let settings = RaftSettings::of(config, identity.node, identity.cluster_id, trust);
    let settings = settings.of_generation(identity.generation);
    Consensus::open(settings).await?.close().await;
    identity.write(&data_dir)?;
    if !again {
        remove_setup_mark(&data_dir)?;
    }
    tracing::debug!(cluster = %identity.cluster, node = %identity.name, id = %identity.node, "joined the cluster");
    if let Some(warning) = storage_warning(config, joined.storage.as_deref()) {
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// Returns a warning if this node cannot exchange data with the leader, which has another storage backend.
pub(super) fn storage_warning(config: &Config, of_leader: Option<&str>) -> Option<String> {
    let own = match config.host.datasets {
        DatasetsBackend::Dir => "dir",
        DatasetsBackend::Zfs => "zfs",
    };
    let other = of_leader.filter(|other| *other != own && config.role != NodeRole::Witness)?;
    Some(format!(
        "this node has `datasets = \"{own}\"` and the leader of the cluster `datasets = \"{other}\"`: they can neither keep copies for each other nor exchange grains; to use the same backend, change `datasets` under `[host]` before you start this node"
    ))
}

/// Requests from the cluster what the invited machine needs in its configuration.
///
/// # Errors
/// Returns an error if the cluster rejects the invitation, or if no node answers before `limit` has passed.
pub async fn read_invitation(
    invitation: &ConnectionString,
    limit: Duration,
) -> anyhow::Result<InvitationView> {
    let request = |client: &Client, url: &str| client.get(format!("{url}/v1/invitation"));
    let rejected = |server: &str, problem: &Problem| {
        refusal(
            format!("the cluster at {server} rejected the invitation: {}", problem.detail),
            "create a new one with `scrapctl node add NAME` on a node of the cluster",
        )
    };
    ask_cluster(invitation, limit, request, rejected).await
}

async fn request_join(
    invitation: &ConnectionString,
    body: &JoinBody,
    limit: Duration,
) -> anyhow::Result<Joined> {
    // All attempts have the same idempotency key, because answers can be lost and an invitation is valid for one node
    // only.
    let (text, key) = (serde_json::to_string(body)?, Uuid::now_v7().to_string());
    let request = |client: &Client, url: &str| {
        let request = client.post(format!("{url}/v1/nodes")).body(text.clone());
        request.header(CONTENT_TYPE, "application/json").header(HEADER_IDEMPOTENCY_KEY, &key)
    };
    let rejected = |server: &str, problem: &Problem| rejection_error(server, problem, body);
    ask_cluster(invitation, limit, request, rejected).await
}

/// Sends a request to the servers of an invitation, until one accepts or rejects it.
async fn ask_cluster<T: DeserializeOwned>(
    invitation: &ConnectionString,
    limit: Duration,
    request: impl Fn(&Client, &str) -> RequestBuilder,
    rejected: impl Fn(&str, &Problem) -> anyhow::Error,
) -> anyhow::Result<T> {
    let client = invitation
        .client()
        .context("the certificate authority in the invitation cannot be used")?;
    let client = client.timeout(ASK).build()?;
    let servers = &invitation.servers;
    let end = Instant::now() + limit;
    let mut last = "the invitation contains no server".to_owned();
    loop {
        let mut foreign_servers = 0;
        for server in servers {
            // A server that hangs must not delay the others beyond the limit.
            match timeout_at(end, ask_server(server, |url| request(&client, url))).await {
                Ok(JoinAttempt::Accepted(answer)) => return Ok(answer),
                Ok(JoinAttempt::No(problem)) => return Err(rejected(server, &problem)),
                Ok(JoinAttempt::NotYet(why)) => {
                    let failure = format!("{server}: {why}");
                    // Logs each new reason once, because there are two attempts per second.
                    if failure != last {
                        tracing::info!(%server, why, "cannot join yet; retrying");
                    }
                    last = failure;
                }
                Ok(JoinAttempt::OtherCluster(why)) => {
                    foreign_servers += 1;
                    last = format!("{server}: {why}");
                }
                Err(_) => last = format!("{server}: no answer"),
            }
        }
        if foreign_servers > 0 && foreign_servers == servers.len() {
            let what = format!(
                "no node of the cluster answers at the addresses of the invitation; last: {last}"
            );
            let hint = "another program or another cluster uses that address: create a new invitation with `scrapctl node add NAME`";
            return Err(usage(what, hint));
        }
        if Instant::now() + PAUSE >= end {
            let what =
                format!("no server accepted this node within {} s; last: {last}", limit.as_secs());
            let hint = "check that a node of the cluster is running there, and that this machine can reach it; `scrapctl status` shows the state of the cluster";
            return Err(
                CommandRefusal { what, hint: hint.to_owned(), exit: Exit::Unreachable }.into()
            );
        }
        sleep(PAUSE).await;
    }
}

async fn ask_server<T: DeserializeOwned>(
    server: &str,
    request: impl Fn(&str) -> RequestBuilder,
) -> JoinAttempt<T> {
    let Some(url) = node_url(None, server) else {
        return JoinAttempt::OtherCluster("the address is invalid".to_owned());
    };
    let response = match request(&url).send().await {
        Ok(response) => response,
        Err(error) if is_of_other_cluster(&error) => {
            let why = "its certificate was not signed by the cluster of the invitation";
            return JoinAttempt::OtherCluster(why.to_owned());
        }
        Err(error) => return JoinAttempt::NotYet(connection_error(&error)),
    };
    let status = response.status();
    let bytes = match response.bytes().await {
        Ok(bytes) => bytes,
        Err(error) => return JoinAttempt::NotYet(connection_error(&error)),
    };
    if status.is_success() {
        return match serde_json::from_slice(&bytes) {
            Ok(answer) => JoinAttempt::Accepted(answer),
            Err(error) => JoinAttempt::NotYet(format!("it sent an invalid answer: {error}")),
        };
    }
    match serde_json::from_slice::<Problem>(&bytes) {
        Ok(problem) if status.is_client_error() => JoinAttempt::No(Box::new(problem)),
        Ok(problem) => JoinAttempt::NotYet(problem.detail),
        Err(_) if status.is_client_error() => {
            JoinAttempt::OtherCluster(format!("it answered {status}, so it is not a node of SCRAP"))
        }
        Err(_) => JoinAttempt::NotYet(format!("it answered {status} without a reason")),
    }
}

/// Returns whether the TLS error means that the server does not belong to the cluster of the invitation.
fn is_of_other_cluster(error: &(dyn std::error::Error + 'static)) -> bool {
    use rustls::CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        tls_error(error),
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature))
    )
}

/// Returns why there is no answer. Uses the innermost cause only, because the outer ones repeat that the request
/// failed.
fn connection_error(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    match error.is_connect() {
        true => format!("it cannot be reached: {cause}"),
        false => format!("the request failed: {cause}"),
    }
}

fn rejection_error(server: &str, problem: &Problem, body: &JoinBody) -> anyhow::Error {
    let what = format!("the cluster at {server} rejected node `{}`: {}", body.name, problem.detail);
    let taken = format!(
        "node names are unique: set another `name`, or remove the old node first with `scrapctl node rm {}`",
        body.name
    );
    let hint = match (&problem.hint, problem.code == Code::Conflict) {
        // The hint of the API is meant for users who choose a name, not for a machine that joins again.
        (_, true) => taken,
        (Some(hint), false) => hint.clone(),
        (None, false) => "check the log of that server".to_owned(),
    };
    refusal(what, hint)
}
