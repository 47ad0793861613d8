//! Sets up the network of the grains on Linux. [`NetworkPlan`] is the state that the kernel should have. This
//! module changes what differs from it, and `problems` reports the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use scrap_host_os::sync::lock;
use scrap_schema::egress::EgressDrops;
use scrap_schema::id::GrainId;
use tokio::sync::Mutex;

use self::arp_ndp::NeighbourProbe;
use self::drops::DropCounters;
use self::held::HeldInterfaces;
use self::kernel::Kernel;
use self::link_layer::LinkState;
use self::netlink::NetlinkMonitor;
pub(super) use self::netlink::NetlinkWatcher;
use self::plan::{NetworkPlan, grain_interfaces};
use self::xfrm::Block;
use super::error::NetError;
use super::interfaces::Interfaces;
use super::policy::interface_on_node;
use super::program::NetProgram;
use super::routing::{self, RouteEntry, RoutingRequirements};
use super::second_networks::announcing_interface;
use super::{
    Attachment, ClusterAddresses, Interface, LocalNetwork, NetChanges, NetSettings, check,
    host_name, interface, name_servers,
};

mod arp_ndp;
mod docker;
mod drops;
mod filter;
mod held;
mod kernel;
mod link_layer;
mod links;
mod netlink;
mod other_firewalls;
mod plan;
mod problems;
mod xfrm;

/// Program for nftables.
const NFT: NetProgram = NetProgram { name: "nft", package: "nftables" };
/// Program for routes, policies and neighbours.
const IP: NetProgram = NetProgram { name: "ip", package: "iproute2" };
/// Program for the filter of an interface.
const TC: NetProgram = NetProgram { name: "tc", package: "iproute2" };

/// Number of attempts to apply a plan while interfaces appear and disappear.
const ATTEMPTS: u32 = 3;
/// Time after a complete check in which the start of a grain does not wait for another one.
const CHECK_VALID_FOR: Duration = Duration::from_secs(2);

/// Network of the grains on a Linux machine.
#[derive(Debug)]
pub struct HostNet {
    settings: NetSettings,
    kernel: Kernel,
    state: Box<Mutex<HostNetState>>,
    held: Box<std::sync::Mutex<HeldInterfaces>>,
}

#[derive(Debug, Default)]
struct HostNetState {
    cluster_addresses: ClusterAddresses,
    /// The table as it was loaded, and the listing that the kernel returned afterwards.
    loaded: Option<(String, String)>,
    /// Interfaces with a filter: their index at the time when it was installed, and its commands.
    filtered: BTreeMap<String, (usize, [String; 2])>,
    drops: DropCounters,
    links: LinkState,
    /// The last plan that was applied without an error, and when, unless a check has found a difference since.
    applied: Option<(NetworkPlan, Instant)>,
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
        Ok(Self { settings, kernel, state: Box::default(), held: Box::default() })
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
        let Some((applied, at)) = &state.applied else { return false };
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
        let Ok(interfaces) = Interfaces::read() else { return interface(attachment) };
        let lists = name_servers::read_lists();
        interface_on_node(&self.settings, &interfaces, &lists, attachment, cluster_addresses)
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

    /// Returns the networks and the routers of the uplink.
    #[must_use]
    pub fn local_network(&self) -> LocalNetwork {
        LocalNetwork::read(&self.settings.uplink)
    }

    /// Subscribes to the changes that can damage the network. Call it inside a runtime of tokio.
    #[must_use]
    pub fn changes(&self) -> NetChanges {
        let watcher =
            NetlinkMonitor::new(&self.settings.table).and_then(NetlinkMonitor::into_watcher);
        let failed = |error: &std::io::Error| tracing::warn!(%error, "cannot subscribe to changes of the network");
        NetChanges { watcher: watcher.inspect_err(failed).ok() }
    }

    /// Returns the packets that the `egress` of each grain has dropped until the last [`Self::find_problems`].
    pub async fn egress_drops(&self, grains: &[GrainId]) -> BTreeMap<GrainId, EgressDrops> {
        let state = self.state.lock().await;
        grains
            .iter()
            .filter_map(|grain| Some((*grain, state.drops.of(&host_name(*grain))?)))
            .collect()
    }

    /// Restores the machine to its original state: removes the tables, routes and other entries, and restores
    /// the settings of the kernel.
    ///
    /// # Errors
    /// If there are still interfaces of grains, in which case nothing is changed, or if something cannot be removed.
    pub async fn restore_host(&self) -> Result<(), NetError> {
        let mut state = self.state.lock().await;
        let present = Interfaces::read()?;
        let interfaces = grain_interfaces(&present);
        if !interfaces.is_empty() {
            return Err(NetError::Attached { interfaces: interfaces.into_iter().collect() });
        }
        state.loaded = None;
        state.filtered.clear();
        state.applied = None;
        state.links.remove(&self.settings.table, &present).await;
        // First, because the machine must not forward packets when the policies are gone.
        self.kernel.restore()?;
        let families: &[bool] = if self.kernel.has_v6() { &[true, false] } else { &[true] };
        for v4 in families.iter().copied() {
            let commands = routing::change_commands(&BTreeSet::new(), &present_routing(v4).await?);
            run_batch(IP, &[family(v4)], &commands).await?;
        }
        apply_blocks(&BTreeSet::new()).await?;
        self.set_queue_rules(false).await?;
        let table = &self.settings.table;
        let text: String = ["inet", "arp"]
            .map(|family| format!("table {family} {table}\ndelete table {family} {table}\n"))
            .concat();
        NFT.run(&["-f", "-"], &text).await.map(drop)
    }

    /// Applies the required state. Returns all errors: first one for each grain with an invalid configuration.
    async fn apply_all(&self, attachments: &BTreeMap<GrainId, Attachment>) -> Vec<NetError> {
        let mut state = self.state.lock().await;
        self.inherit_held().await;
        let mut attempt = 1;
        loop {
            let (plan, mut errors) = match self.plan(attachments, &state.cluster_addresses) {
                Ok(planned) => planned,
                Err(error) => return vec![error],
            };
            let is_uplink_set = self.kernel.find_problems(&plan.uplink_settings).is_empty()
                && self.kernel.keeps_learned_routes();
            if state.is_applied(&plan, &self.settings.table) && is_uplink_set {
                return errors;
            }
            let apply_errors = self.apply_plan(&mut state, &plan).await;
            // Commands fail for the interface of a grain that has just ended.
            let repeats = !apply_errors.is_empty() && attempt < ATTEMPTS && plan.is_outdated();
            // After a failure the next call checks everything again.
            state.applied = apply_errors.is_empty().then_some((plan, Instant::now()));
            if !repeats {
                errors.extend(apply_errors);
                return errors;
            }
            attempt += 1;
        }
    }

    /// Changes everything that differs from the plan. Returns the errors of all steps.
    async fn apply_plan(&self, state: &mut HostNetState, plan: &NetworkPlan) -> Vec<NetError> {
        let new = &plan.grain_interfaces - &state.known_interfaces(plan);
        let HostNetState { loaded, filtered, drops, links, .. } = state;
        let (link_errors, blocks, filters, table, routing4, routing6, (), ()) = tokio::join!(
            links.apply(&self.settings.table, &plan.links, &plan.interfaces),
            apply_blocks(&plan.blocks),
            apply_filters(filtered, plan),
            self.apply_table(loaded, drops, plan),
            apply_routing(plan.routing.first()),
            apply_routing(plan.routing.get(1)),
            flush_unresolved_neighbours(&new),
            docker::accept_grains(plan)
        );
        let has_blocks = blocks.is_ok();
        let results = [blocks, filters, table, routing4, routing6];
        let mut errors: Vec<NetError> = results.into_iter().filter_map(Result::err).collect();
        // Without the policies, these settings would make the machine a router.
        if has_blocks {
            errors.extend(self.kernel.apply(&plan.uplink_settings).err());
        }
        errors.extend(self.kernel.apply(&plan.settings_of(&plan.grain_interfaces)).err());
        errors.extend(link_errors);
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
        let held = lock(&self.held).required();
        NetworkPlan::compute(&self.settings, &self.kernel, attachments, cluster_addresses, held)
    }

    /// Loads the tables, unless they were loaded before and the kernel still has them unchanged.
    async fn apply_table(
        &self,
        loaded: &mut Option<(String, String)>,
        drops: &mut DropCounters,
        plan: &NetworkPlan,
    ) -> Result<(), NetError> {
        // Also if the plan is new, because the counters are lost with the table.
        let listing = self.list_tables(drops).await.ok();
        let is_current = |(table, as_loaded): &(String, String)| {
            *table == plan.table && Some(as_loaded) == listing.as_ref()
        };
        if loaded.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        *loaded = None;
        lock(&self.held).loaded.retain(|name| plan.held.contains(name));
        NFT.run(&["-f", "-"], &plan.table).await?;
        lock(&self.held).loaded.clone_from(&plan.held);
        drops.restart(|interface| plan.sources.contains_key(interface));
        *loaded = Some((plan.table.clone(), self.list_tables(drops).await?));
        Ok(())
    }

    /// Returns both tables as the kernel lists them, without their counters, which it adds to `drops`.
    async fn list_tables(&self, drops: &mut DropCounters) -> Result<String, NetError> {
        // A single query for both tables would return only the second one.
        let inet = ["-n", "list", "table", "inet", &self.settings.table];
        let arp = ["-n", "list", "table", "arp", &self.settings.table];
        let (inet, arp) = tokio::join!(NFT.run(&inet, ""), NFT.run(&arp, ""));
        Ok(drops.record(&inet?) + &arp?)
    }
}

impl HostNetState {
    /// Returns the interfaces of grains that were not created since the last [`HostNet::apply`].
    fn known_interfaces(&self, plan: &NetworkPlan) -> BTreeSet<String> {
        let is_known = |name: &&String| {
            self.filtered.get(*name).map(|(index, _)| *index) == plan.index_of(name)
        };
        plan.grain_interfaces.iter().filter(is_known).cloned().collect()
    }

    /// Returns whether the same plan was applied before and the kernel has reported no change since. The monitor also
    /// reports the changes of this daemon, so after each of them everything is checked once more.
    fn is_applied(&mut self, plan: &NetworkPlan, table: &str) -> bool {
        let has_changed = match &self.monitor {
            Some(monitor) => monitor.has_changed(),
            None => {
                // Without a monitor everything is checked every time.
                self.monitor = NetlinkMonitor::new(table).ok();
                true
            }
        };
        !has_changed && self.applied.as_ref().is_some_and(|(applied, _)| applied == plan)
    }
}

/// Changes the policies of SCRAP that differ from the required ones.
async fn apply_blocks(required: &BTreeSet<Block>) -> Result<(), NetError> {
    run_batch(IP, &[], &xfrm::change_commands(required, &present_blocks().await?)).await
}

/// Returns the policies of SCRAP that the kernel has.
async fn present_blocks() -> Result<BTreeSet<Block>, NetError> {
    match IP.run(&xfrm::QUESTION, "").await {
        Ok(answer) => Ok(xfrm::parse_blocks(&answer)),
        Err(NetError::Refused { message, .. }) => Err(NetError::Host {
            problem: format!("cannot list the XFRM policies, which isolate grains: {message}"),
            hint: "run `modprobe xfrm_user`, or use a kernel with CONFIG_XFRM_USER".to_owned(),
        }),
        Err(error) => Err(error),
    }
}

/// Changes the routing entries of one family that differ from the requirements.
async fn apply_routing(requirements: Option<&RoutingRequirements>) -> Result<(), NetError> {
    let Some(requirements) = requirements else { return Ok(()) };
    let present = present_routing(requirements.v4).await?;
    let commands = routing::change_commands(&routing::required_entries(requirements), &present);
    run_batch(IP, &[family(requirements.v4)], &commands).await
}

/// Returns the routing entries of SCRAP that the kernel has.
async fn present_routing(v4: bool) -> Result<BTreeSet<RouteEntry>, NetError> {
    let output = IP.run(&[family(v4), "-d", "-j", "-batch", "-"], routing::QUESTIONS).await?;
    routing::parse_entries(&output).map_err(|source| NetError::Answer { program: IP.name, source })
}

/// Runs commands of `ip` or `tc` in one batch.
async fn run_batch(
    program: NetProgram,
    options: &[&str],
    commands: &[String],
) -> Result<(), NetError> {
    if commands.is_empty() {
        return Ok(());
    }
    let lines = commands.join("\n") + "\n";
    program.run(&[options, &["-batch", "-"]].concat(), &lines).await.map(drop)
}

/// Removes the unanswered ARP and NDP queries at new interfaces. A packet for a container can arrive before LXC has given
/// it its addresses. The kernel would then repeat its query only after a second, and hold all packets until then.
async fn flush_unresolved_neighbours(interfaces: &BTreeSet<String>) {
    let flush = |name| format!("neigh flush dev {name} nud incomplete");
    let commands: Vec<String> = interfaces.iter().map(flush).collect();
    if let Err(error) = run_batch(IP, &["-force"], &commands).await {
        // An interface can have disappeared meanwhile.
        tracing::debug!(%error, "cannot flush the neighbours of a new interface");
    }
}

fn family(v4: bool) -> &'static str {
    if v4 { "-4" } else { "-6" }
}

/// Installs the filter at the interfaces that have none or another one, and at those that were created again.
async fn apply_filters(
    filtered: &mut BTreeMap<String, (usize, [String; 2])>,
    plan: &NetworkPlan,
) -> Result<(), NetError> {
    let missing = filter::find_unfiltered(&plan.grain_interfaces).await?;
    let filter_of =
        |name: &String| Some((name.clone(), (plan.index_of(name)?, plan.filter_of(name))));
    let required: BTreeMap<_, _> = plan.grain_interfaces.iter().filter_map(filter_of).collect();
    let mut commands = Vec::new();
    for (name, filter) in &required {
        if missing.contains(name) || filtered.get(name) != Some(filter) {
            commands.extend(filter.1.clone());
        }
    }
    // An interface that has just disappeared must not keep the others from getting their filters.
    run_batch(TC, &["-force"], &commands).await?;
    *filtered = required;
    Ok(())
}
