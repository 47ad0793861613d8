//! Sets up the network of the grains on Linux. [`NetworkPlan`] is the state that the kernel should have. This
//! module changes what differs from it, and `problems` reports the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use scrap_schema::id::GrainId;
use tokio::sync::Mutex;

use self::arp_ndp::NeighbourProbe;
use self::kernel::Kernel;
use self::netlink::NetlinkMonitor;
use self::plan::{NetworkPlan, grain_interfaces};
use super::error::NetError;
use super::interfaces::Interfaces;
use super::program::NetProgram;
use super::routing::{self, RouteEntry, RoutingRequirements};
use super::second_networks::{announcing_interface, second_addresses};
use super::{Attachment, ClusterAddresses, Interface, NetSettings, check, interface, name_servers};

mod arp_ndp;
mod filter;
mod kernel;
mod links;
mod netlink;
mod other_firewalls;
mod plan;
mod problems;

/// Program for nftables.
const NFT: NetProgram = NetProgram { name: "nft", package: "nftables" };
/// Program for routes, rules and neighbours.
const IP: NetProgram = NetProgram { name: "ip", package: "iproute2" };
/// Program for the filter of an interface.
const TC: NetProgram = NetProgram { name: "tc", package: "iproute2" };

/// Number of comparisons after which everything is checked again. The monitor does not report changes of proxy entries
/// and kernel settings.
const MAX_SKIPPED_CHECKS: u32 = 5;
/// Time after a complete check in which the start of a grain does not wait for another one.
const CHECK_VALID_FOR: Duration = Duration::from_secs(2);

/// Network of the grains on a Linux machine.
#[derive(Debug)]
pub struct HostNet {
    settings: NetSettings,
    kernel: Kernel,
    state: Box<Mutex<HostNetState>>,
}

#[derive(Debug, Default)]
struct HostNetState {
    cluster_addresses: ClusterAddresses,
    /// The table as it was loaded, and the listing that the kernel returned afterwards.
    loaded: Option<(String, String)>,
    /// Interfaces with a filter, and their index at the time when it was installed.
    filtered: BTreeMap<String, usize>,
    /// The last plan that was applied without an error, and how often it was only compared since then.
    applied: Option<(NetworkPlan, u32)>,
    /// When that plan was applied.
    applied_at: Option<Instant>,
    monitor: Option<NetlinkMonitor>,
}

impl HostNet {
    /// Checks the settings. Does not change the machine.
    ///
    /// # Errors
    /// If a name is invalid, because other programs would misread it.
    pub fn open(settings: NetSettings) -> Result<Self, NetError> {
        check::check_settings(&settings)?;
        let kernel = Kernel::new(&settings.memory);
        Ok(Self { settings, kernel, state: Box::default() })
    }

    /// Sets the addresses of the cluster's nodes and the address pools of its grains. They take effect at the next
    /// [`Self::apply`].
    pub async fn set_cluster_addresses(&self, cluster_addresses: ClusterAddresses) {
        self.state.lock().await.cluster_addresses = cluster_addresses;
    }

    /// Creates the network that these grains need, and removes everything else that belongs to SCRAP. Changes only what
    /// differs, so it does not interrupt running grains. Call it before a grain starts, immediately after the start,
    /// after every change, and every ten seconds. The interface of a grain need not exist yet.
    ///
    /// # Errors
    /// The first error. All other steps are completed as far as possible. A grain with an invalid configuration has no
    /// network, and the others are not affected. After an error, no further grain may be started. A missing second
    /// network is no error here, because a repetition cannot help. [`Self::find_problems`] reports it.
    pub async fn apply(&self, attachments: &BTreeMap<GrainId, Attachment>) -> Result<(), NetError> {
        let mut errors = self.apply_all(attachments).await.into_iter();
        let is_relevant = |error: &NetError| !matches!(error, NetError::SecondNetwork { .. });
        errors.find(is_relevant).map_or(Ok(()), Err)
    }

    /// Like [`Self::apply`], for a grain that is about to start or was just started. Ignores errors that concern only
    /// other grains.
    ///
    /// # Errors
    /// The first error that affects the network of this grain.
    pub async fn apply_for(
        &self,
        grain: GrainId,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Result<(), NetError> {
        let mut errors = self.apply_all(attachments).await.into_iter();
        errors.find(|error| error.affects(grain)).map_or(Ok(()), Err)
    }

    /// Returns whether exactly this configuration was applied without an error a moment ago. A grain can then start
    /// without [`Self::apply_for`], which would take the changes of this daemon for those of others and check
    /// everything again. The call after the start remains necessary.
    pub async fn was_just_applied(&self, attachments: &BTreeMap<GrainId, Attachment>) -> bool {
        let state = self.state.lock().await;
        let Some(((applied, _), at)) = state.applied.as_ref().zip(state.applied_at) else {
            return false;
        };
        let planned = self.plan(attachments, &state.cluster_addresses);
        at.elapsed() < CHECK_VALID_FOR
            && planned.is_ok_and(|(plan, errors)| errors.is_empty() && plan == *applied)
    }

    /// Announces to the LAN that the addresses of a grain are on this node. There is no confirmation, so the caller
    /// should repeat this after one and five seconds.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn announce(&self, grain: &Attachment) -> Result<(), NetError> {
        let interfaces = Interfaces::read()?;
        let announce = |address| self.probe(&interfaces, grain, address)?.announce(address);
        // An error in one network does not affect the other one.
        let results: Vec<Result<(), NetError>> = grain.addresses().map(announce).collect();
        results.into_iter().collect()
    }

    /// Returns access to the network in which a grain has this address.
    fn probe(
        &self,
        interfaces: &Interfaces,
        grain: &Attachment,
        address: IpAddr,
    ) -> Result<NeighbourProbe, NetError> {
        let name = announcing_interface(&self.settings, interfaces, grain, address)?;
        NeighbourProbe::new(name, interfaces)
    }

    /// Returns the settings for the runtime to create the interface of a grain, with the name servers that it can use.
    #[must_use]
    pub fn interface(
        &self,
        attachment: &Attachment,
        cluster_addresses: &ClusterAddresses,
    ) -> Interface {
        let interface = interface(attachment);
        let Ok(interfaces) = Interfaces::read() else { return interface };
        Interface {
            second: second_addresses(&self.settings, &interfaces, attachment),
            name_servers: name_servers::usable_servers(
                &name_servers::read_lists(),
                &self.settings.uplink,
                &interfaces,
                attachment,
                cluster_addresses,
            ),
            ..interface
        }
    }

    /// Returns whether this machine or another one uses an address, in the network in which the grain has it. If none
    /// does, this takes 220 ms. Call it before the address is passed to [`Self::apply`], and while no other
    /// node answers for it.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn in_use(&self, grain: &Attachment, address: IpAddr) -> Result<bool, NetError> {
        let interfaces = Interfaces::read()?;
        if interfaces.own_addresses().contains(&address) {
            return Ok(true);
        }
        let probe = self.probe(&interfaces, grain, address)?;
        let failed = |error: tokio::task::JoinError| NetError::Interfaces(error.into());
        tokio::task::spawn_blocking(move || probe.in_use(address)).await.map_err(failed)?
    }

    /// Restores the machine to its original state: removes the tables, rules, routes and other entries, and restores
    /// the settings of the kernel.
    ///
    /// # Errors
    /// If there are still interfaces of grains, in which case nothing is changed, or if something cannot be removed.
    pub async fn restore_host(&self) -> Result<(), NetError> {
        let mut state = self.state.lock().await;
        let interfaces = grain_interfaces(&Interfaces::read()?);
        if !interfaces.is_empty() {
            return Err(NetError::Attached { interfaces: interfaces.into_iter().collect() });
        }
        state.loaded = None;
        state.filtered.clear();
        state.applied = None;
        let families: &[bool] = if self.kernel.has_v6() { &[true, false] } else { &[true] };
        for v4 in families.iter().copied() {
            let present = present_entries(v4).await?;
            run_ip_commands(v4, &routing::change_commands(&routing::original_entries(), &present))
                .await?;
        }
        let table = &self.settings.table;
        let text: String = ["inet", "arp"]
            .map(|family| format!("table {family} {table}\ndelete table {family} {table}\n"))
            .concat();
        NFT.run(&["-f", "-"], &text).await?;
        self.kernel.restore()
    }

    /// Applies the required state. Returns all errors: first one for each grain with an invalid configuration.
    async fn apply_all(&self, attachments: &BTreeMap<GrainId, Attachment>) -> Vec<NetError> {
        let mut state = self.state.lock().await;
        let (plan, mut errors) = match self.plan(attachments, &state.cluster_addresses) {
            Ok(planned) => planned,
            Err(error) => return vec![error],
        };
        let is_uplink_set = self.kernel.find_problems(&plan.uplink_settings).is_empty()
            && self.kernel.keeps_learned_routes();
        if state.is_applied(&plan) && is_uplink_set {
            return errors;
        }
        let apply_errors = self.apply_plan(&mut state, &plan).await;
        // After a failure the next call checks everything again.
        state.applied = apply_errors.is_empty().then_some((plan, 0));
        state.applied_at = Some(Instant::now());
        errors.extend(apply_errors);
        errors
    }

    /// Changes everything that differs from the plan. Returns the errors of all steps.
    async fn apply_plan(&self, state: &mut HostNetState, plan: &NetworkPlan) -> Vec<NetError> {
        // Set up the routing first: it blocks packets, and the table allows them. Both families and all queries run
        // concurrently.
        let new = &plan.grain_interfaces - &state.known_interfaces(plan);
        let (routing4, routing6, is_loaded, unfiltered, ()) = tokio::join!(
            apply_routing(plan.routing.first()),
            apply_routing(plan.routing.get(1)),
            self.is_loaded(state, &plan.table),
            filter::find_unfiltered(&plan.grain_interfaces),
            flush_unresolved_neighbours(&new)
        );
        let mut errors: Vec<NetError> = routing4.err().into_iter().chain(routing6.err()).collect();
        if !is_loaded {
            errors.extend(self.load(state, &plan.table).await.err());
        }
        errors.extend(self.kernel.apply(&plan.uplink_settings).err());
        errors.extend(self.kernel.apply(&plan.settings_of(&plan.grain_interfaces)).err());
        let filters = match unfiltered {
            Ok(unfiltered) => apply_filters(&mut state.filtered, plan, unfiltered).await,
            Err(error) => Err(error),
        };
        errors.extend(filters.err());
        if !plan.interfaces.all.contains_key(&self.settings.uplink) {
            errors.push(NetError::NoUplink { uplink: self.settings.uplink.clone() });
        }
        errors
    }

    /// Computes the required state. Also returns an error for each grain with an invalid configuration.
    fn plan(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
        cluster_addresses: &ClusterAddresses,
    ) -> Result<(NetworkPlan, Vec<NetError>), NetError> {
        NetworkPlan::compute(&self.settings, &self.kernel, attachments, cluster_addresses)
    }

    /// Returns whether the required table was loaded and the kernel still has it unchanged.
    async fn is_loaded(&self, state: &HostNetState, table: &str) -> bool {
        match &state.loaded {
            Some((loaded, listing)) if loaded == table => {
                self.list_tables().await.is_ok_and(|tables| tables == *listing)
            }
            Some(_) | None => false,
        }
    }

    async fn load(&self, state: &mut HostNetState, table: &str) -> Result<(), NetError> {
        state.loaded = None;
        NFT.run(&["-f", "-"], table).await?;
        state.loaded = Some((table.to_owned(), self.list_tables().await?));
        Ok(())
    }

    /// Returns both tables as the kernel lists them, without counters.
    async fn list_tables(&self) -> Result<String, NetError> {
        // A single query for both tables would return only the second one.
        let inet = ["-s", "list", "table", "inet", &self.settings.table];
        let arp = ["-s", "list", "table", "arp", &self.settings.table];
        let (inet, arp) = tokio::join!(NFT.run(&inet, ""), NFT.run(&arp, ""));
        Ok(inet? + &arp?)
    }
}

impl HostNetState {
    /// Returns the interfaces of grains that were not created since the last [`HostNet::apply`].
    fn known_interfaces(&self, plan: &NetworkPlan) -> BTreeSet<String> {
        let is_known = |name: &&String| self.filtered.get(*name).copied() == plan.index_of(name);
        plan.grain_interfaces.iter().filter(is_known).cloned().collect()
    }

    /// Returns whether the same plan was applied before and the kernel has reported no change since. The monitor also
    /// reports the changes of this daemon, so after each of them everything is checked once more.
    fn is_applied(&mut self, plan: &NetworkPlan) -> bool {
        let has_changed = match &self.monitor {
            Some(monitor) => monitor.has_changed(),
            None => {
                // Without a monitor everything is checked every time.
                self.monitor = NetlinkMonitor::new().ok();
                true
            }
        };
        match &mut self.applied {
            Some((applied, skipped_checks))
                if !has_changed && applied == plan && *skipped_checks < MAX_SKIPPED_CHECKS =>
            {
                *skipped_checks += 1;
                true
            }
            Some(_) | None => {
                self.applied = None;
                false
            }
        }
    }
}

/// Changes the routing entries of one family that differ from the requirements.
async fn apply_routing(requirements: Option<&RoutingRequirements>) -> Result<(), NetError> {
    let Some(requirements) = requirements else { return Ok(()) };
    let present = present_entries(requirements.v4).await?;
    let required = routing::required_entries(requirements);
    run_ip_commands(requirements.v4, &routing::change_commands(&required, &present)).await
}

/// Returns the routing entries of SCRAP that the kernel has.
async fn present_entries(v4: bool) -> Result<BTreeSet<RouteEntry>, NetError> {
    let output = IP.run(&[family(v4), "-j", "-batch", "-"], routing::QUESTIONS).await?;
    routing::parse_entries(&output).map_err(|source| NetError::Answer { program: IP.name, source })
}

/// Runs `ip` commands in one batch.
async fn run_ip_commands(v4: bool, commands: &[String]) -> Result<(), NetError> {
    if commands.is_empty() {
        return Ok(());
    }
    let mut lines = commands.join("\n");
    lines.push('\n');
    IP.run(&[family(v4), "-batch", "-"], &lines).await.map(drop)
}

/// Removes the unanswered ARP and NDP queries at new interfaces. A packet for a container can arrive before LXC has given
/// it its addresses. The kernel would then repeat its query only after a second, and hold all packets until then.
async fn flush_unresolved_neighbours(interfaces: &BTreeSet<String>) {
    let flush = |name| format!("neigh flush dev {name} nud incomplete\n");
    let lines: String = interfaces.iter().map(flush).collect();
    if !lines.is_empty()
        && let Err(error) = IP.run(&["-force", "-batch", "-"], &lines).await
    {
        // An interface can have disappeared meanwhile.
        tracing::debug!(%error, "cannot flush the neighbours of a new interface");
    }
}

fn family(v4: bool) -> &'static str {
    if v4 { "-4" } else { "-6" }
}

/// Installs the filter at the interfaces in `missing`, which have none, and at those that were created again.
async fn apply_filters(
    filtered: &mut BTreeMap<String, usize>,
    plan: &NetworkPlan,
    missing: BTreeSet<String>,
) -> Result<(), NetError> {
    let is_new = |name: &&String| filtered.get(*name).copied() != plan.index_of(name);
    let mut unfiltered = missing.clone();
    unfiltered.extend(plan.grain_interfaces.iter().filter(is_new).cloned());
    filter::install(&missing, &unfiltered).await?;
    let indexes =
        plan.grain_interfaces.iter().filter_map(|name| Some((name.clone(), plan.index_of(name)?)));
    *filtered = indexes.collect();
    Ok(())
}
