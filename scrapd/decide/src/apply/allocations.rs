//! Assigns resources that only one grain may have, such as its addresses and its user ids, and its template.
//!
//! The result is always the lowest free value, so that every node calculates the same one. A grain keeps its values
//! until it is purged. A node that is cut off may still run it, and meanwhile no other grain may have the same address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use scrap_schema::id::{GrainId, Name, TemplateId};
use scrap_schema::spec::{GrainNetwork, GrainSpec, IDS_DEFAULT, NetworkSpec, number};

use crate::state::cluster::{AddressPair, Cluster, Grain, IDS_FIRST};
use crate::state::refusal::{HAS_FIXED_IDS, Refusal};
use crate::state::rules::{keeps_mac, reserved_addresses};

/// Higher ids are left to other programs.
const IDS_LAST: u32 = 4_000_000_000;

/// The values that are assigned to a grain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Allocation {
    pub(super) template: Option<TemplateId>,
    pub(super) first: AddressPair,
    pub(super) second: AddressPair,
    pub(super) mac: Option<[u8; 6]>,
    pub(super) ids: Option<u32>,
}

impl Allocation {
    /// Returns the values for a spec. `held` is the present grain, if it exists. It keeps its values where that is
    /// possible.
    pub(super) fn of(
        cluster: &Cluster,
        id: GrainId,
        held: Option<&Grain>,
        spec: &GrainSpec,
    ) -> Result<Self, Refusal> {
        let mut allocation = held.map(Self::held).unwrap_or_default();
        allocation.template = template(cluster, held, spec)?;
        let has_options = |it: &GrainNetwork| it.keep_mac == Some(true) || !it.discovery.is_empty();
        if super::shared::is_jail(cluster, allocation.template) && spec.networks().any(has_options)
        {
            return Err(Refusal::Impossible {
                why: "`keepMac` and `discovery` work only for containers on Linux".to_owned(),
                hint: "remove them, or use a template for Linux".to_owned(),
            });
        }
        super::shared::require_available(cluster, allocation.template, spec)?;
        if spec.is_isolated() {
            allocation.ids = Some(ids(cluster, id, held, spec.ids())?);
        }
        if let Some(requested) = &spec.program().network {
            allocation.first = addresses(cluster, id, requested, allocation.first)?;
            let lasting = || lasting_mac(cluster, requested, allocation.first);
            allocation.mac = allocation.mac.or_else(lasting).or_else(|| Some(mac(cluster, id)));
        }
        if let Some(requested) = &spec.program().second_network {
            allocation.second = addresses(cluster, id, requested, allocation.second)?;
        }
        if let Some(grain) = held {
            keeps_while_running(grain, &allocation)?;
        }
        Ok(allocation)
    }

    fn held(grain: &Grain) -> Self {
        Self {
            template: grain.template,
            first: grain.first_addresses(),
            second: grain.second_addresses,
            mac: grain.mac,
            ids: grain.ids,
        }
    }

    /// Writes the values to the grain.
    pub(super) fn write_to(self, grain: &mut Grain) {
        let Self { template, first, second, mac, ids } = self;
        grain.template = template;
        (grain.address, grain.address6) = (first.v4, first.v6);
        grain.second_addresses = second;
        grain.mac = mac;
        grain.ids = ids;
    }
}

/// Returns the addresses in a network. The grain keeps those in `held` where that is possible.
fn addresses(
    cluster: &Cluster,
    id: GrainId,
    requested: &GrainNetwork,
    held: AddressPair,
) -> Result<AddressPair, Refusal> {
    let missing = || Refusal::not_found("network", &requested.name);
    let network = &cluster.networks.get(&requested.name).ok_or_else(missing)?.network;
    let pools = AddressPools { cluster, id, name: &requested.name, network };
    let v4 = pools.choose(true, requested.address.map(IpAddr::V4), held.v4.map(IpAddr::V4))?;
    let v6 = pools.choose(false, requested.address6.map(IpAddr::V6), held.v6.map(IpAddr::V6))?;
    Ok(AddressPair {
        v4: v4.and_then(|address| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }),
        v6: v6.and_then(|address| match address {
            IpAddr::V6(address) => Some(address),
            IpAddr::V4(_) => None,
        }),
    })
}

/// Refuses a change that takes an address from a running grain. Another grain could get this address while the running
/// one still answers on it.
fn keeps_while_running(grain: &Grain, allocation: &Allocation) -> Result<(), Refusal> {
    let changes = |before: AddressPair, after: AddressPair| {
        before.v4.is_some() && before.v4 != after.v4 || before.v6.is_some() && before.v6 != after.v6
    };
    let gives_up = changes(grain.first_addresses(), allocation.first)
        || changes(grain.second_addresses, allocation.second);
    let at_rest = grain.started.is_none() && (!grain.should_run() || grain.owner.is_none());
    match gives_up && !at_rest {
        true => Err(Refusal::wrong_state(
            &grain.name,
            "running: an address can be changed only while the grain is stopped",
        )),
        false => Ok(()),
    }
}

/// Keeps the first architecture of an application, from which `otherArchitectures` counts.
fn require_architecture(held: Option<&Grain>, spec: &GrainSpec) -> Result<(), Refusal> {
    let Some(app) = spec.app() else { return Ok(()) };
    let before = held.filter(|grain| grain.has_dataset).and_then(|grain| grain.spec.architecture());
    let why = match (before, &app.architecture) {
        (_, None) => {
            "`app.architecture` is missing: apply the manifest with `scrapctl`, which adds it"
                .to_owned()
        }
        (Some(before), Some(new)) if before != new => {
            format!(
                "the data were written on {before}, so `app.architecture` cannot be changed: set `app.otherArchitectures`, and move the grain"
            )
        }
        (_, Some(_)) => return Ok(()),
    };
    Err(Refusal::Invalid { why })
}

fn template(
    cluster: &Cluster,
    held: Option<&Grain>,
    spec: &GrainSpec,
) -> Result<Option<TemplateId>, Refusal> {
    require_architecture(held, spec)?;
    let template = spec.template();
    if let Some(grain) = held {
        if grain.spec.template() == template {
            return Ok(grain.template);
        }
        if grain.has_dataset || grain.owner.is_some() {
            let why = format!(
                "grain {} was created from `{}`, and its template cannot be changed: create another grain and copy the data into it",
                grain.name,
                grain.spec.template()
            );
            return Err(Refusal::Invalid { why });
        }
    }
    let Some(name) = template.name() else { return Ok(None) };
    Ok(Some(cluster.template_named(name).ok_or_else(|| Refusal::not_found("template", name))?.id))
}

/// Returns the first id of a grain that needs this many. The grain keeps its range, because its files have these ids.
/// Before it has data, it can get another one.
fn ids(cluster: &Cluster, id: GrainId, held: Option<&Grain>, count: u32) -> Result<u32, Refusal> {
    if let Some((grain, first)) = held.and_then(|grain| Some((grain, grain.ids?))) {
        if grain.spec.ids() == count {
            return Ok(first);
        }
        if grain.has_dataset || grain.owner.is_some() {
            let is = format!(
                "{HAS_FIXED_IDS} {} user ids, because its files use them",
                grain.spec.ids()
            );
            return Err(Refusal::wrong_state(&grain.name, is));
        }
    }
    lowest_free_ids(cluster, id, count)
}

/// Returns the first id of the lowest free range. Every range begins a multiple of [`IDS_DEFAULT`] after the first id
/// of the cluster.
fn lowest_free_ids(cluster: &Cluster, id: GrainId, count: u32) -> Result<u32, Refusal> {
    let others = cluster.grains.values().filter(|grain| grain.id != id);
    let taken = others.filter_map(|grain| Some((grain.ids?, grain.spec.ids())));
    let mut base = cluster.identity.as_ref().and_then(|it| it.first_id).unwrap_or(IDS_FIRST);
    for (first, held) in taken.collect::<BTreeMap<_, _>>() {
        if base.saturating_add(count) <= first {
            break;
        }
        let reserved = held.div_ceil(IDS_DEFAULT).saturating_mul(IDS_DEFAULT);
        base = base.max(first.saturating_add(reserved));
    }
    match base <= IDS_LAST {
        true => Ok(base),
        false => {
            Err(Refusal::Exhausted { what: "range of user ids".to_owned(), of: String::new() })
        }
    }
}

/// The address pools of a network, for one grain.
struct AddressPools<'a> {
    cluster: &'a Cluster,
    id: GrainId,
    name: &'a Name,
    network: &'a NetworkSpec,
}

impl AddressPools<'_> {
    /// Returns the requested address, the present one, or the lowest free one.
    fn choose(
        &self,
        v4: bool,
        requested: Option<IpAddr>,
        held: Option<IpAddr>,
    ) -> Result<Option<IpAddr>, Refusal> {
        if let Some(requested) = requested {
            return self.requested_address(requested).map(Some);
        }
        let Some(pool) = (if v4 { self.network.v4 } else { self.network.v6 }) else {
            return Ok(None);
        };
        let fits = |held: &IpAddr| {
            pool.contains(*held) && self.network.end_of_excluded_range(*held).is_none()
        };
        if let Some(held) = held.filter(fits) {
            return Ok(Some(held));
        }
        let taken = self.taken();
        let free = pool.lowest(|address| {
            let barred = self.network.end_of_excluded_range(address);
            barred.or_else(|| taken.contains(&address).then_some(address))
        });
        let kind = if v4 { "IPv4 address" } else { "IPv6 address" }.to_owned();
        let of = format!(" in {pool} of network `{}`", self.name);
        free.map(Some).ok_or(Refusal::Exhausted { what: kind, of })
    }

    fn taken(&self) -> BTreeSet<IpAddr> {
        let others = self.cluster.grains.values().filter(|grain| grain.id != self.id);
        others.flat_map(Grain::addresses).chain(reserved_addresses(self.cluster).nodes).collect()
    }

    fn requested_address(&self, address: IpAddr) -> Result<IpAddr, Refusal> {
        let unfit = |why: String| {
            let (network, address) = (self.name.clone(), address.to_string());
            Err(Refusal::AddressUnfit { network, address, why })
        };
        let pool = if address.is_ipv4() { self.network.v4 } else { self.network.v6 };
        let Some(pool) = pool else {
            return unfit("it has no pool of this address family".to_owned());
        };
        if !pool.contains(address) {
            return unfit(format!("its pool is {pool}"));
        }
        if self.network.end_of_excluded_range(address).is_some() {
            return unfit("it is excluded, or it is the network or broadcast address".to_owned());
        }
        if reserved_addresses(self.cluster).nodes.contains(&address) {
            return unfit("a node uses it".to_owned());
        }
        let mut others = self.cluster.grains.values().filter(|grain| grain.id != self.id);
        match others.find(|grain| grain.addresses().any(|taken| taken == address)) {
            Some(other) => {
                let holder = other.display_name();
                Err(Refusal::AddressTaken { address: address.to_string(), by: holder })
            }
            None => Ok(address),
        }
    }
}

/// Returns a MAC address that follows from the IP address, if the network sees it. So a grain that is restored from a
/// backup is the same device for the router.
fn lasting_mac(cluster: &Cluster, network: &GrainNetwork, held: AddressPair) -> Option<[u8; 6]> {
    let [.., a, b, c, d] = number(held.addresses().next()?).to_be_bytes();
    let mac = [0x02, 0x5c, a, b, c, d];
    let is_free = cluster.grains.values().all(|grain| grain.mac != Some(mac));
    (keeps_mac(cluster, network) && is_free).then_some(mac)
}

/// Returns `02:` and a hash of cluster and grain (FNV-1a). So the address never changes and is not that of any
/// hardware. If another grain has the same address, which is unlikely, the hash is incremented.
fn mac(cluster: &Cluster, id: GrainId) -> [u8; 6] {
    let home = cluster.identity.as_ref().map_or(0, |identity| identity.id.0);
    let bytes = home.to_be_bytes().into_iter().chain(id.0.to_be_bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    // The upper bits of this hash are distributed better.
    let mut hash = hash >> 16;
    loop {
        let [_, _, _, a, b, c, d, e] = hash.to_be_bytes();
        let mac = [0x02, a, b, c, d, e];
        let mut others = cluster.grains.values().filter(|grain| grain.id != id);
        if !others.any(|grain| grain.mac == Some(mac)) {
            return mac;
        }
        hash = hash.wrapping_add(1);
    }
}
