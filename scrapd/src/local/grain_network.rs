//! Configures the network of this node's grains: translates the replicated state for the host backend, and checks the
//! result regularly. Also checks that the addresses of grains are free, and announces them.
//!
//! **Invariant:** the firewall rules of a grain are set before its interface exists.
//!
//! **Never:** decide which step is due. `scrap-decide` does that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use scrap_decide::node::network::{GrainInterface, grain_interface, grain_interfaces};
use scrap_decide::node::{gated_grains, release_limit};
use scrap_decide::state::cluster::Grain;
use scrap_decide::state::rules::reserved_addresses;
use scrap_host::net::{
    AllowRule, AnyNet, Attachment, ClusterAddresses, Exceptions, FirewallPeers, FirewallProtocol,
    Interface, LinkOptions, NetError, NetSeverity, Prefix, SecondAddresses,
};
use scrap_host::os::clock;
use scrap_schema::id::GrainId;
use scrap_schema::spec;
use scrap_schema::unit::Span;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::LocalNode;
use super::agent_state::update::Update;
use super::host_alerts::report_problem;
use crate::logging::{BoxError, chain};

/// Interval of the checks when nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Time between a notification of the kernel and the check. Programs usually make several changes at once.
const SETTLE: Duration = Duration::from_millis(100);
/// The next check follows only after this multiple of the duration of the last one. So a machine that is slow, or whose
/// network changes all the time, is not busy with checks.
const REST_FACTOR: u32 = 5;
const REST_MAX: Duration = Duration::from_secs(30);
/// Pauses before the repeated announcements of a grain's address. Some devices ignore the first one.
const ANNOUNCE_AGAIN_AFTER: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// How long the result that an address is free remains valid.
const FREE_FOR: Span = Span::from_secs(60);

/// Keeps the network in the required state until `shutdown` is cancelled. Does nothing if grains have no network of
/// their own on this node.
pub(crate) async fn maintain_network(local: Arc<LocalNode>, shutdown: CancellationToken) {
    if matches!(local.host.net, AnyNet::Off) {
        return;
    }
    let mut changes = local.consensus.changes();
    let notifications = local.host.net.changes();
    let (mut applied, mut applied_held) = (None, <_>::default());
    let (mut check_at, mut rested_at) = (Instant::now(), Instant::now());
    let mut is_notified = false;
    let mut lasting_problems = Vec::new();
    while !shutdown.is_cancelled() {
        changes.mark_unchanged();
        let (attachments, held) = (required_attachments(&local, None), set_held(&local));
        let is_new = applied.as_ref() != Some(&attachments) || held != applied_held;
        let began = Instant::now();
        if is_new || began >= check_at {
            // A new configuration is not applied yet, so a check would only report it as missing.
            if !is_new {
                lasting_problems = check_network(&local, &attachments, &lasting_problems).await;
            }
            let result = apply_network(&local).await;
            let problems = lasting_problems.iter().chain(result.as_ref().err()).cloned().collect();
            if let (Some(before), Ok(after)) = (&applied, &result) {
                announce_changed(&local, before, after).await;
            }
            applied = result.ok();
            if std::mem::replace(&mut applied_held, held.clone()) != held {
                local.agent.wake();
            }
            let grains: Vec<GrainId> = attachments.into_keys().collect();
            let drops = local.host.net.egress_drops(&grains).await;
            local.agent.with(|state| state.apply_update(Update::Network(problems, drops)));
            rested_at = Instant::now() + (began.elapsed() * REST_FACTOR).min(REST_MAX);
            (check_at, is_notified) = (rested_at.max(began + CHECK_INTERVAL), false);
        }
        tokio::select! {
            () = clock::sleep_aligned(CHECK_INTERVAL / 10) => (),
            // After an error, the next round follows within a second anyway.
            () = notifications.next(), if !is_notified && applied.is_some() => {
                check_at = check_at.min(rested_at.max(Instant::now() + SETTLE));
                is_notified = true;
            }
            () = tokio::time::sleep_until(check_at), if is_notified => (),
            changed = changes.changed() => if changed.is_err() { return },
            () = shutdown.cancelled() => (),
        }
    }
}

/// Removes everything that SCRAP has added to the network of this machine. All grains must have stopped.
pub(crate) async fn restore_host(local: &LocalNode) {
    if let Err(error) = local.host.net.restore_host().await {
        warn!(error = chain(&error), "the network settings for grains stay until the next reboot");
    }
}

/// Logs and reports all problems of the network. Returns the messages of those that `scrapd` cannot solve. Does not log
/// the messages in `known` again.
async fn check_network(
    local: &LocalNode,
    attachments: &BTreeMap<GrainId, Attachment>,
    known: &[String],
) -> Vec<String> {
    let mut problems = local.host.net.find_problems(attachments).await;
    // A grain that has started or stopped during the check causes differences, too.
    if required_attachments(local, None) != *attachments {
        problems.retain(|problem| problem.severity() != NetSeverity::Passing);
    }
    for problem in &problems {
        if !known.contains(&chain(problem)) {
            warn!(%problem, "the network configuration of grains was changed or has a problem");
        }
    }
    if let Some(change) = problems.iter().find(|it| it.severity() == NetSeverity::Tampered) {
        report_problem(local, "network", format!("{change}; scrapd restores it")).await;
    }
    let lasting = problems.iter().filter(|problem| problem.severity() == NetSeverity::Lasting);
    lasting.map(|problem| chain(problem)).collect()
}

/// Applies the configuration and returns it. Returns the error as text if this fails.
async fn apply_network(local: &LocalNode) -> Result<BTreeMap<GrainId, Attachment>, String> {
    let net = &local.host.net;
    net.set_cluster_addresses(cluster_addresses(local)).await;
    // Not earlier, because this must not undo the preparations for a grain that has begun to start meanwhile.
    let attachments = required_attachments(local, None);
    let result = net.apply(&attachments).await;
    result.map(|()| attachments).map_err(|error| {
        let why = chain(&error);
        warn!(error = why, "cannot configure the network of grains");
        why
    })
}

/// Sets the grains whose packets are held from the next change of the network on. Returns them, and whether the
/// replicated state is newer than everything that an earlier daemon has acted on.
fn set_held(local: &LocalNode) -> (BTreeSet<GrainId>, bool) {
    local.with_states(|cluster, state| {
        // A node without a queue would drop the packets that may leave.
        let passes = |grain: &Grain| {
            state.gate_problem.is_some()
                && release_limit(cluster, &state.facts, grain.id, clock::now()) == u64::MAX
        };
        let held = gated_grains(local.me, cluster).filter(|it| !it.is_volume() && !passes(it));
        let held = held.map(|grain| grain.id).collect();
        let is_current = state.is_current(cluster);
        local.host.net.set_held(&held, is_current);
        (held, is_current)
    })
}

/// Returns the network attachments of all grains that have an interface here, and of one that is about to start.
fn required_attachments(
    local: &LocalNode,
    starting: Option<GrainId>,
) -> BTreeMap<GrainId, Attachment> {
    let reaches = local.consensus.read(|cluster| {
        let now = clock::boot_time();
        let mut here =
            local.agent.with(|state| grain_interfaces(local.me, cluster, &state.facts, now));
        let grain = starting.and_then(|grain| cluster.grains.get(&grain));
        here.extend(grain.and_then(|grain| Some((grain.id, grain_interface(cluster, grain)?))));
        here
    });
    reaches.into_iter().map(|(grain, reach)| (grain, attachment(local, grain, reach))).collect()
}

/// Checks that no other machine in the network uses the addresses of a grain. This takes some time, because an address
/// is considered free only after no machine has answered.
async fn is_free(local: &LocalNode, attachment: &Attachment) -> Result<(), BoxError> {
    let probe = async |address| Ok((address, local.host.net.in_use(attachment, address).await?));
    let probes = futures_util::future::try_join_all(attachment.addresses().map(probe));
    let results: Vec<(IpAddr, bool)> =
        probes.await.map_err(|error: NetError| BoxError::from(error))?;
    match results.into_iter().find(|(_, in_use)| *in_use) {
        Some((address, _)) => {
            let hint =
                "give the grain another address, or add this one to `exclude` in its network";
            let message = "another machine in the network already uses the address";
            Err(format!("{message} {address}; {hint}").into())
        }
        None => Ok(()),
    }
}

/// Checks the address of a new grain while its dataset is created. Nothing uses the address yet. Ignores errors,
/// because the start of the grain repeats the check.
pub(crate) async fn check_address_early(local: &LocalNode, grain: GrainId) {
    let is_new = local.grain_is(grain, Grain::is_new);
    let Some(attachment) = grain_attachment(local, grain).filter(|_| is_new) else { return };
    if is_free(local, &attachment).await.is_ok() {
        let free = (attachment.addresses().collect(), clock::boot_time());
        local.agent.with(|state| state.free.insert(grain, free));
    }
}

/// Returns whether a recent early check found all addresses free. Each check is used once only.
fn is_known_free(local: &LocalNode, grain: GrainId, attachment: &Attachment) -> bool {
    let free = local.agent.with(|state| state.free.remove(&grain));
    free.is_some_and(|(addresses, checked_at)| {
        addresses.iter().copied().eq(attachment.addresses())
            && clock::boot_time().since(checked_at) < FREE_FOR
    })
}

/// Prepares the network for a grain that is about to start. The firewall rules are set before the interface exists.
///
/// # Errors
/// Returns an error if the rules cannot be set, or if another machine uses the address of a grain that has never run.
/// The grain must not start then.
pub(crate) async fn before_start(
    local: &LocalNode,
    grain: GrainId,
) -> Result<Option<Interface>, BoxError> {
    let found = local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain)?;
        Some((grain_interface(cluster, grain)?, grain.is_new()))
    });
    let Some((grain_interface, is_new)) = found else { return Ok(None) };
    let attachment = attachment(local, grain, grain_interface);
    if is_new && !is_known_free(local, grain, &attachment) {
        is_free(local, &attachment).await?;
    }
    set_held(local);
    let attachments = required_attachments(local, Some(grain));
    if !local.host.net.was_just_applied(&attachments).await {
        local.host.net.apply_for(grain, &attachments).await?;
    }
    Ok(Some(local.host.net.interface(&attachment, &cluster_addresses(local))))
}

/// Announces the address of a grain that was started, and opens its network.
///
/// # Errors
/// Returns an error if the configuration cannot be applied.
pub(crate) async fn after_start(local: &Arc<LocalNode>, grain: GrainId) -> Result<(), BoxError> {
    let Some(attachment) = grain_attachment(local, grain) else { return Ok(()) };
    // This comes first, because other machines may still send to the previous node. The firewall rules already exist.
    announce(local, grain, &attachment).await;
    local.host.net.apply_for(grain, &required_attachments(local, Some(grain))).await?;
    let local = local.clone();
    tokio::spawn(async move {
        for pause in ANNOUNCE_AGAIN_AFTER {
            tokio::time::sleep(pause).await;
            // The grain may have moved meanwhile. Then its new node announces it.
            if !required_attachments(&local, None).contains_key(&grain) {
                return;
            }
            announce(&local, grain, &attachment).await;
        }
    });
    Ok(())
}

/// Announces the grains that may have got another MAC address while they run.
async fn announce_changed(
    local: &LocalNode,
    before: &BTreeMap<GrainId, Attachment>,
    after: &BTreeMap<GrainId, Attachment>,
) {
    for (grain, attachment) in after {
        if before.get(grain).is_some_and(|it| it.links != attachment.links) {
            announce(local, *grain, attachment).await;
        }
    }
}

async fn announce(local: &LocalNode, grain: GrainId, attachment: &Attachment) {
    if let Err(error) = local.host.net.announce(attachment).await {
        let (grain, error) = (local.grain_name(grain), chain(&error));
        warn!(grain, error, "cannot announce the address of the grain");
    }
}

/// Returns the addresses of all nodes, and the address pools of grains.
fn cluster_addresses(local: &LocalNode) -> ClusterAddresses {
    let around = local.consensus.read(reserved_addresses);
    let pools = around.pools.iter().filter_map(|pool| Prefix::new(pool.address(), pool.prefix()));
    ClusterAddresses { nodes: around.nodes, pools: pools.collect() }
}

/// Returns the network attachment of a grain, if it has one.
fn grain_attachment(local: &LocalNode, grain: GrainId) -> Option<Attachment> {
    let interface =
        local.consensus.read(|cluster| grain_interface(cluster, cluster.grains.get(&grain)?))?;
    Some(attachment(local, grain, interface))
}

fn attachment(local: &LocalNode, grain: GrainId, reach: GrainInterface) -> Attachment {
    let ingress =
        reach.ingress.iter().filter_map(|it| Some(allow_rules(it.protocol, it.range(), it.from?)));
    let egress = reach.egress.iter().map(|rule| allow_rules(rule.protocol, rule.range(), rule.to));
    Attachment {
        grain,
        mac: reach.mac,
        v4: reach.v4,
        v6: reach.v6,
        second: reach.second.map(|(network, addresses)| SecondAddresses {
            network,
            v4: addresses.v4,
            v6: addresses.v6,
        }),
        ingress: ingress.flatten().collect(),
        egress: egress.flatten().collect(),
        links: reach.links.map(|(keeps_mac, discovery)| LinkOptions { keeps_mac, discovery }),
        exceptions: Exceptions {
            tunnelled: reach.tunnelled.iter().map(|it| (it.first, it.last)).collect(),
            node_api: local.host.offer.api.filter(|_| reach.serves_dashboard),
        },
    }
}

/// Converts a rule for the host backend. A rule with ports and any protocol becomes one rule for each protocol that has
/// ports.
fn allow_rules(
    protocol: spec::Protocol,
    ports: Option<(u16, u16)>,
    peers: spec::Peers,
) -> Vec<AllowRule> {
    let peers = match peers {
        spec::Peers::Any => FirewallPeers::Anywhere,
        spec::Peers::Internet => FirewallPeers::Internet,
        spec::Peers::Block(block) => FirewallPeers::Net(block.address(), block.prefix()),
    };
    let each = protocol.each(ports.is_some()).iter();
    each.map(|protocol| AllowRule { protocol: to_protocol(*protocol), ports, peers }).collect()
}

fn to_protocol(protocol: spec::Protocol) -> FirewallProtocol {
    match protocol {
        spec::Protocol::Tcp => FirewallProtocol::Tcp,
        spec::Protocol::Udp => FirewallProtocol::Udp,
        spec::Protocol::Icmp => FirewallProtocol::Icmp,
        spec::Protocol::Any => FirewallProtocol::Any,
    }
}
