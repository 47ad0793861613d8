//! Commands about networks.

use scrap_schema::codes::EventCode;
use scrap_schema::id::Name;
use scrap_schema::spec::NetworkSpec;

use super::allocations::Allocation;
use super::change::{EventSubject, StateChange, unchanged_since};
use crate::state::cluster::{Cluster, Grain, Key, NetworkState, Outcome};
use crate::state::refusal::Refusal;

pub(super) fn put(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
    network: &NetworkSpec,
) -> Result<Outcome, Refusal> {
    let before = change.cluster.networks.get(name);
    if let Some(before) = before {
        unchanged_since("network", name, before.modified, if_index)?;
        if before.network == *network {
            return Ok(Outcome::Unchanged);
        }
    }
    check_no_overlap(change.cluster, name, network)?;
    for grain in users(change.cluster, name) {
        check_address_kept(grain, name, network)?;
    }
    let word = if before.is_some() { "changed" } else { "created" };
    // Grains of this network may get addresses of a new family, and one of them may be refused.
    change.atomically(|change| {
        let state = NetworkState { network: network.clone(), modified: change.index };
        change.cluster.networks.insert(name.clone(), state);
        change.touch(Key::Network(name.clone()));
        for id in users(change.cluster, name).map(|grain| grain.id).collect::<Vec<_>>() {
            let grain = change.grain(id)?;
            let allocation = Allocation::of(change.cluster, id, Some(grain), &grain.spec)?;
            allocation.write_to(change.grain_mut(id)?);
        }
        Ok(Outcome::Done)
    })?;
    let message = format!("network {name} was {word}");
    change.emit_info(EventCode::NetworkPut, EventSubject::object("networks", name), message);
    Ok(Outcome::Done)
}

/// Returns the grains that use a network, including those in the trash.
fn users<'a>(cluster: &'a Cluster, name: &'a Name) -> impl Iterator<Item = &'a Grain> {
    let uses = |grain: &&Grain| grain.spec.networks().any(|network| network.name == *name);
    cluster.grains.values().filter(uses)
}

/// Refuses a network that shares addresses with another one, because two grains could get the same address.
fn check_no_overlap(cluster: &Cluster, name: &Name, network: &NetworkSpec) -> Result<(), Refusal> {
    let pools = |network: &NetworkSpec| network.v4.into_iter().chain(network.v6);
    for (other, state) in cluster.networks.iter().filter(|(other, _)| *other != name) {
        let shared = pools(&state.network).find(|it| pools(network).any(|pool| pool.overlaps(it)));
        if let Some(range) = shared {
            let (network, other, range) = (name.clone(), other.clone(), range.to_string());
            return Err(Refusal::NetworksOverlap { network, other, range });
        }
    }
    Ok(())
}

/// Refuses a change that takes an address from a grain.
fn check_address_kept(grain: &Grain, name: &Name, network: &NetworkSpec) -> Result<(), Refusal> {
    let still_contains = |address: std::net::IpAddr| {
        let pool = if address.is_ipv4() { network.v4 } else { network.v6 };
        pool.is_some_and(|pool| pool.contains(address))
            && network.end_of_excluded_range(address).is_none()
    };
    let mut addresses = grain.addresses_in(name).addresses();
    let Some(address) = addresses.find(|it| !still_contains(*it)) else { return Ok(()) };
    Err(Refusal::in_use("network", name, format!("{} with {address}", grain.display_name())))
}

pub(super) fn delete(
    change: &mut StateChange<'_>,
    name: &Name,
    if_index: Option<u64>,
) -> Result<Outcome, Refusal> {
    let missing = || Refusal::not_found("network", name);
    let state = change.cluster.networks.get(name).ok_or_else(missing)?;
    unchanged_since("network", name, state.modified, if_index)?;
    let users: Vec<String> = users(change.cluster, name).map(Grain::display_name).collect();
    if !users.is_empty() {
        return Err(Refusal::in_use("network", name, super::templates::several(&users)));
    }
    change.cluster.networks.remove(name);
    change.touch(Key::Network(name.clone()));
    let message = format!("network {name} was removed");
    change.emit_info(EventCode::NetworkRemoved, EventSubject::object("networks", name), message);
    Ok(Outcome::Done)
}
