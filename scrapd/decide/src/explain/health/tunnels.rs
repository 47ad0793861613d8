//! The state of tunnels, and why a grain cannot be reached on its node.

use scrap_schema::codes::{Finding, FindingCode};
use scrap_schema::command::{ApplyItem, GrainDefinition};
use scrap_schema::id::{Name, NodeId};
use scrap_schema::node::GrainReport;
use scrap_schema::spec::app::{App, PublishedPort};
use scrap_schema::spec::{Protocol, Tunnel, TunnelPort};
use scrap_schema::tunnel::{TunnelReport, TunnelState, TunnelView};
use scrap_schema::unit::Span;

use super::input::ViewInput;
use super::text::about_grain;
use crate::placement::Anchors;
use crate::state::cluster::{Cluster, Grain};
use crate::state::routes::addresses;
use crate::state::rules::is_trial;
use crate::state::tunnels::tunnels;

/// A smaller difference between clocks has passed before a tunnel counts as silent.
const CLOCK_BEHIND_MIN: Span = Span::from_secs(15);

/// Returns the tunnel of a grain.
#[must_use]
pub fn tunnel_view(input: &ViewInput<'_>, grain: &Grain) -> Option<TunnelView> {
    let tunnel = grain.program().tunnel.as_ref()?;
    if is_trial(input.cluster) {
        let problem = "the original of this cluster may use it; switch that off, and repeat `scrapd recover --from`";
        return Some(TunnelView { state: TunnelState::Off, problem: Some(problem.to_owned()) });
    }
    let owner = grain.owner.filter(|owner| input.is_online(*owner));
    let view = || {
        let of_grain = input.owner_report(grain)?;
        let report = of_grain.tunnel.as_ref()?;
        Some(TunnelView {
            state: report.state,
            problem: problem(input, owner?, tunnel, of_grain, report),
        })
    };
    Some(view().unwrap_or(TunnelView { state: TunnelState::Off, problem: None }))
}

fn problem(
    input: &ViewInput<'_>,
    owner: NodeId,
    tunnel: &Tunnel,
    of_grain: &GrainReport,
    report: &TunnelReport,
) -> Option<String> {
    let (node, port) = (input.node_label(owner), tunnel.endpoint.port());
    let error = report.error.as_deref().unwrap_or_default();
    let mut dropped = of_grain.egress_drops.iter().flat_map(|it| &it.destinations);
    let blocked = report.address.filter(|to| {
        dropped.any(|it| it.protocol == "udp" && (it.address, it.port) == (to.ip(), Some(port)))
    });
    let is_resolved =
        |grain: &&Grain| report.address.is_some_and(|to| addresses(grain).any(|it| it == to.ip()));
    // The local DNS server points all names in the domains of the proxy to it.
    if report.state == TunnelState::Silent
        && let Some(grain) = input.cluster.live_grains().find(is_resolved)
    {
        return Some(format!(
            "on node {node}, {} leads to grain {} instead of the VPS; use the IP address of the VPS as `endpoint`",
            tunnel.endpoint.host(),
            grain.name
        ));
    }
    match (report.state, blocked, clock_behind(input, owner)) {
        (
            TunnelState::Off | TunnelState::Connecting | TunnelState::Connected | TunnelState::Open,
            ..,
        ) => None,
        (TunnelState::Failed, ..) => Some(format!("node {node} cannot create it: {error}")),
        (TunnelState::NotForwarded, ..) => Some(format!(
            "the VPS responds, but does not forward port {error}: its file is outdated, its rules were flushed, or a firewall blocks the port"
        )),
        (TunnelState::Silent, Some(to), _) => Some(format!(
            "the `egress` of the grain blocks it; add {{protocol: udp, port: {port}, to: \"{}\"}}",
            to.ip()
        )),
        (TunnelState::Silent, None, Some(behind)) => Some(format!(
            "the clock of node {node} is {} behind that of another node, so the VPS rejects its handshakes; set the clocks, and restart WireGuard on the VPS",
            behind.rounded()
        )),
        (TunnelState::Silent, None, None) => Some(format!(
            "the VPS does not respond: its file is missing or has another key, WireGuard does not run, or UDP port {port} is blocked"
        )),
    }
}

/// Returns how far the clock of a node is behind the fastest one. WireGuard rejects a handshake with an earlier time
/// than that of the previous owner.
fn clock_behind(input: &ViewInput<'_>, node: NodeId) -> Option<Span> {
    let clock = |node: NodeId| input.observed.latest_wall_clock(node, input.now);
    let own = input.observed.nodes.get(&node)?;
    let own = own.wall + input.now.wall.since(own.received);
    let fastest = input.observed.nodes.keys().copied().map(clock).max()?;
    Some(fastest.since(own)).filter(|behind| *behind >= CLOCK_BEHIND_MIN)
}

/// Returns a reason for each tunnel that is down, and for each grain that stays on a node where it cannot be reached.
pub(super) fn reasons(input: &ViewInput<'_>) -> Vec<Finding> {
    let down = tunnels(input.cluster).filter_map(|(grain, tunnel)| {
        let (name, problem) = (&grain.name, tunnel_view(input, grain)?.problem?);
        let text = format!("the tunnel of grain {name} to {} is down: {problem}", tunnel.endpoint);
        Some(about_grain(FindingCode::TunnelDown, grain, text))
    });
    let anchors = Anchors::of(input.cluster);
    let resting =
        input.cluster.live_grains().filter(|it| it.should_run() && it.operation.is_none());
    let unreachable = resting.filter_map(|grain| {
        let (why, node) =
            (anchors.misplaced(input.cluster, grain)?, input.cluster.owner_name(grain));
        let text = format!("grain {} is unreachable, because its node {node} {why}", grain.name);
        Some(about_grain(FindingCode::GrainUnreachable, grain, text))
    });
    down.chain(unreachable).collect()
}

/// Returns the notes of `apply` about a new or changed tunnel. The file on the VPS contains the ports and the addresses
/// of the grain.
pub(super) fn apply_notes(
    before: &Cluster,
    items: &[ApplyItem],
    GrainDefinition { name, spec, .. }: &GrainDefinition,
) -> Vec<String> {
    let (old, new) = (before.grain_named(name).map(Grain::program), spec.program());
    let is_same = old.is_some_and(|old| old.tunnel == new.tunnel && old.network == new.network);
    let Some(tunnel) = new.tunnel.as_ref().filter(|_| !is_same) else { return Vec::new() };
    let host = tunnel.endpoint.host();
    let is_applied = |name: &Name| {
        items
            .iter()
            .any(|it| matches!(it, ApplyItem::Grain { definition, .. } if definition.name == *name))
    };
    let replaced = tunnels(before).find(|(other, its)| {
        its.endpoint.host() == host && its.endpoint != tunnel.endpoint && !is_applied(&other.name)
    });
    let unpublished =
        spec.app().and_then(|app| tunnel.ports.iter().find(|it| !is_published(app, **it)));
    let notes = [
        Some(format!("the VPS {host} needs a new file: scrapctl network tunnel {name}")),
        replaced.map(|(other, its)| {
            format!(
                "this file lacks grain {}, whose endpoint is {}; give both grains the same `endpoint`",
                other.name, its.endpoint
            )
        }),
        unpublished.map(|port| {
            format!("no service of grain {name} publishes port {port} of its tunnel; add it to the `ports` of a service")
        }),
    ];
    notes.into_iter().flatten().collect()
}

fn is_published(app: &App, TunnelPort { range, is_udp }: TunnelPort) -> bool {
    app.services.values().any(|service| {
        let is_it = |it: &PublishedPort| {
            (range.first..=range.last).contains(&it.port)
                && is_udp == (it.protocol == Protocol::Udp)
        };
        service.network.mode.as_deref() == Some("grain") || service.ports.iter().any(is_it)
    })
}
