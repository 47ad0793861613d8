//! Sets up the network of the grains on FreeBSD. Changes the machine only through [`System`], so this module compiles
//! and is tested on every platform.
//!
//! pf cannot mark a packet for the routing, but it can select its routing table (FIB). Without the rules of SCRAP, no
//! packet is in a table that has a route from or to a grain:
//!
//! | FIB | contains the packets | route to a grain | other routes |
//! |---|---|---|---|
//! | 0 | of the node and its LAN, and those that may leave a grain | back to the LAN | those of the node |
//! | 6 | that pf directs to a grain, and their answers to the node | its epair | to the addresses of the node |
//! | 7 | of grains, until pf allows them | drops the packet | none |
//!
//! The kernel delivers packets for its own addresses without a route. So without pf, a grain can send to its node,
//! although the answers of its services are lost. If pf cannot be repaired, [`PfNet::apply`] therefore takes the
//! interfaces of all grains down.

use std::collections::BTreeMap;
use std::net::IpAddr;

use scrap_host_os::sync::lock;
use scrap_schema::id::GrainId;
use tokio::sync::Mutex;

use self::anchor::Anchor;
use self::machine::Machine;
use self::probe::LanProbe;
use self::record::Record;
use self::routes::Routes;
pub use self::system::{Command, FrameDevice, System};
use super::error::{NetError, NetProblem};
use super::interfaces::Interfaces;
use super::jail::inner_name;
use super::policy::{NodeNetwork, Policy, interface_on_node};
use super::second_networks::announcing_interface;
use super::{
    Attachment, ClusterAddresses, Interface, NetSettings, check, interface, jail_connect_commands,
};

mod anchor;
mod epairs;
mod machine;
mod probe;
mod record;
mod routes;
mod rules;
mod system;

/// Routing table with the routes to the grains.
const GRAIN_FIB: u32 = 6;
/// Routing table of the host ends. It forwards no packet.
const CLOSED_FIB: u32 = 7;
/// Interface group of the host ends.
const GROUP: &str = "scrap";

/// Network of the grains on a FreeBSD machine.
#[derive(Debug)]
pub struct PfNet<S> {
    system: S,
    settings: NetSettings,
    /// The lock also lets only one task at a time check or change the machine.
    cluster_addresses: Box<Mutex<ClusterAddresses>>,
    /// The interfaces at the last check.
    interfaces: std::sync::Mutex<Interfaces>,
}

/// The present state of the machine, and the required one.
struct Survey {
    machine: Machine,
    routes: Routes,
    anchor: Anchor,
    policy: Policy,
    /// Input for `pfctl`.
    rules: String,
    /// One error for each grain with an invalid configuration.
    grain_errors: Vec<NetError>,
    /// Settings of the machine that the operator has to correct.
    host_errors: Vec<NetError>,
    /// Whether pf and the routing tables can enforce the rules. Otherwise all grains are disconnected.
    is_enforced: bool,
}

impl Survey {
    /// Returns the policy for interfaces and routes. It has no grains while the rules are not enforced.
    fn connected(&self) -> Policy {
        if self.is_enforced { self.policy.clone() } else { Policy::default() }
    }
}

impl<S: System + Default> PfNet<S> {
    /// Checks the settings. Does not change the machine.
    ///
    /// # Errors
    /// If a name is invalid, because other programs would misread it.
    pub fn open(settings: NetSettings) -> Result<Self, NetError> {
        Self::with_system(S::default(), settings)
    }
}

impl<S: System> PfNet<S> {
    /// Like [`Self::open`], with this access to the machine.
    ///
    /// # Errors
    /// If a name is invalid.
    pub fn with_system(system: S, settings: NetSettings) -> Result<Self, NetError> {
        check::check_settings(&settings)?;
        let (cluster_addresses, interfaces) = Default::default();
        Ok(Self { system, settings, cluster_addresses, interfaces })
    }

    /// Sets the addresses of the nodes and the address pools of grains for the next [`Self::apply`].
    pub async fn set_cluster_addresses(&self, cluster_addresses: ClusterAddresses) {
        *self.cluster_addresses.lock().await = cluster_addresses;
    }

    /// Creates the rules, epairs and routes that these grains need, and removes all others of SCRAP. Changes only what
    /// differs. An epair whose inner end is in a running jail is never destroyed, only taken down.
    ///
    /// # Errors
    /// The first error. All other steps are completed as far as possible. A missing second network is no error here.
    pub async fn apply(&self, attachments: &BTreeMap<GrainId, Attachment>) -> Result<(), NetError> {
        let mut errors = self.apply_all(attachments).await?.into_iter();
        errors.find(|error| !matches!(error, NetError::SecondNetwork { .. })).map_or(Ok(()), Err)
    }

    /// Like [`Self::apply`], but ignores errors that concern only other grains. Afterwards the inner end of the grain's
    /// epair is on the host or in its running jail.
    ///
    /// # Errors
    /// The first error that affects the network of this grain.
    pub async fn apply_for(
        &self,
        grain: GrainId,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Result<(), NetError> {
        let mut errors = self.apply_all(attachments).await?.into_iter();
        errors.find(|error| error.affects(grain)).map_or(Ok(()), Err)
    }

    /// Returns `false`. Every start needs [`Self::apply_for`], because a dying jail can still have the inner end.
    pub async fn was_just_applied(&self, _: &BTreeMap<GrainId, Attachment>) -> bool {
        false
    }

    /// Announces to the LAN that the addresses of a grain are on this node.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn announce(&self, grain: &Attachment) -> Result<(), NetError> {
        let interfaces = machine::read_interfaces(&self.system).await?;
        let announce = |address| self.probe(&interfaces, grain, address)?.announce(address);
        // An error in one network does not affect the other one.
        let results: Vec<Result<(), NetError>> = grain.addresses().map(announce).collect();
        results.into_iter().collect()
    }

    /// Returns whether this machine or another one uses an address, in the network in which the grain has it.
    ///
    /// # Errors
    /// If the uplink does not exist, or if sending fails.
    pub async fn in_use(&self, grain: &Attachment, address: IpAddr) -> Result<bool, NetError> {
        let interfaces = machine::read_interfaces(&self.system).await?;
        if interfaces.own_addresses().contains(&address) {
            return Ok(true);
        }
        let mut probe = self.probe(&interfaces, grain, address)?;
        let failed = |error: tokio::task::JoinError| NetError::Interfaces(error.into());
        tokio::task::spawn_blocking(move || probe.in_use(address)).await.map_err(failed)?
    }

    fn probe(
        &self,
        interfaces: &Interfaces,
        grain: &Attachment,
        address: IpAddr,
    ) -> Result<LanProbe<S::Device>, NetError> {
        let name = announcing_interface(&self.settings, interfaces, grain, address)?;
        LanProbe::open(&self.system, name, interfaces)
    }

    /// Returns the settings for [`jail_connect_commands`], with the name servers that the grain can use. Uses the
    /// networks that the machine had at the last [`Self::apply`].
    #[must_use]
    pub fn interface(
        &self,
        attachment: &Attachment,
        cluster_addresses: &ClusterAddresses,
    ) -> Interface {
        let interfaces = lock(&self.interfaces).clone();
        let lists = self.system.resolver_lists();
        Interface {
            guest: inner_name(&interface(attachment).host),
            ..interface_on_node(&self.settings, &interfaces, &lists, attachment, cluster_addresses)
        }
    }

    /// Returns all differences from the required state, and changes nothing.
    pub async fn find_problems(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Vec<NetProblem> {
        let cluster_addresses = self.cluster_addresses.lock().await;
        let survey = self.survey(attachments, &cluster_addresses).await;
        let (survey, record) = match survey.and_then(|it| Ok((it, self.record()?))) {
            Ok(found) => found,
            Err(error @ NetError::Host { .. }) => return vec![NetProblem::Host(error)],
            Err(error) => return vec![NetProblem::Unclear(error)],
        };
        let mut problems = Vec::new();
        let uplink = &self.settings.uplink;
        if survey.machine.interfaces.all.get(uplink).is_some_and(|link| !link.up) {
            problems.push(NetProblem::UplinkDown(uplink.clone()));
        }
        if survey.is_enforced {
            problems.extend(survey.anchor.problems(&survey.rules, &record));
            let steps = epairs::plan(&self.settings, &survey.machine, &survey.policy);
            let mut commands: Vec<String> = steps.iter().map(ToString::to_string).collect();
            let changes = survey.routes.changes(&self.settings, &survey.machine, &survey.policy);
            commands.extend(changes.iter().flat_map(|it| &it.commands).map(Command::to_string));
            problems.extend(commands.into_iter().map(NetProblem::Pending));
        }
        problems.extend(survey.host_errors.into_iter().map(NetProblem::Host));
        problems.extend(survey.grain_errors.into_iter().map(NetProblem::Refused));
        problems
    }

    /// Removes the epairs, routes, published addresses and rules of SCRAP.
    ///
    /// # Errors
    /// If a running jail still uses an epair, in which case nothing is changed, or if something cannot be removed.
    pub async fn restore_host(&self) -> Result<(), NetError> {
        let cluster_addresses = self.cluster_addresses.lock().await;
        let survey = self.survey(&BTreeMap::new(), &cluster_addresses).await?;
        let interfaces: Vec<String> = survey.machine.connected_jails().into_keys().collect();
        if !interfaces.is_empty() {
            return Err(NetError::Attached { interfaces });
        }
        let errors = self.connect(&survey, &mut Record::default(), &cluster_addresses).await?;
        errors.into_iter().next().map_or(Ok(()), Err)?;
        survey.anchor.clear(&self.system).await?;
        Record::remove(&self.settings.memory)
    }

    fn record(&self) -> Result<Record, NetError> {
        Record::read(&self.settings.memory)
    }

    async fn survey(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
        cluster_addresses: &ClusterAddresses,
    ) -> Result<Survey, NetError> {
        let Self { system, settings, .. } = self;
        let machine = Machine::read(system).await?;
        let interfaces = &machine.interfaces;
        interfaces.clone_into(&mut lock(&self.interfaces));
        let (routes, anchor) = tokio::join!(
            Routes::read(system, machine.has_v6()),
            Anchor::read(system, &settings.table)
        );
        let (routes, anchor) = (routes?, anchor?);
        let (resolver_lists, has_v6) = (&system.resolver_lists(), machine.has_v6());
        let node = NodeNetwork { settings, interfaces, cluster_addresses, resolver_lists, has_v6 };
        let (policy, mut grain_errors) = Policy::compute(node, attachments);
        let mut host_errors: Vec<NetError> =
            anchor.check(&policy.network).err().into_iter().collect();
        host_errors.extend(routes.check(&machine).err());
        let is_enforced = host_errors.is_empty();
        host_errors.extend(machine.check(&settings.uplink).err());
        grain_errors.extend(policy.grains.values().filter_map(|it| machine.check_v6(it).err()));
        let rules = rules::anchor_text(&policy, &interfaces.own_addresses());
        Ok(Survey {
            machine,
            routes,
            anchor,
            policy,
            rules,
            grain_errors,
            host_errors,
            is_enforced,
        })
    }

    /// Applies the required state. Returns the errors of all steps, or an error if the present state is unknown.
    async fn apply_all(
        &self,
        attachments: &BTreeMap<GrainId, Attachment>,
    ) -> Result<Vec<NetError>, NetError> {
        let cluster_addresses = self.cluster_addresses.lock().await;
        let mut survey = self.survey(attachments, &cluster_addresses).await?;
        let before = self.record()?;
        let mut record = before.clone();
        let mut errors = std::mem::take(&mut survey.host_errors);
        if survey.is_enforced {
            let Survey { anchor, rules, policy, .. } = &survey;
            errors.extend(anchor.load(&self.system, rules, policy, &mut record).await.err());
            // After a failure the previous rules still apply, unless another program has changed them.
            survey.is_enforced = record.has_rules();
        } else {
            record.forget_rules();
        }
        match self.connect(&survey, &mut record, &cluster_addresses).await {
            Ok(more) => errors.extend(more),
            Err(error) => errors.push(error),
        }
        if record != before {
            errors.extend(record.write(&self.settings.memory).err());
        }
        errors.append(&mut survey.grain_errors);
        Ok(errors)
    }

    /// Changes the epairs and the routes that differ. Returns the errors of all steps.
    async fn connect(
        &self,
        survey: &Survey,
        record: &mut Record,
        cluster_addresses: &ClusterAddresses,
    ) -> Result<Vec<NetError>, NetError> {
        let Self { system, settings, .. } = self;
        let policy = survey.connected();
        let steps = epairs::plan(settings, &survey.machine, &policy);
        record.jails.retain(|_, jail| survey.machine.jails.contains(jail));
        record.jails.extend(survey.machine.connected_jails());
        let mut errors = Vec::new();
        for step in &steps {
            let mut result = step.run(system).await;
            // The epair of a running jail was destroyed. The runtime connects a jail only when it starts it.
            let grain = step.create.and_then(|grain| policy.grains.get(&grain));
            if let Some((grain, jail)) = grain.zip(record.jails.get(&step.host))
                && result.is_ok()
            {
                let commands =
                    jail_connect_commands(&self.interface(grain, cluster_addresses), jail);
                result = system::run_lists(system, &commands).await;
            }
            errors.extend(result.err());
        }
        let changes = match steps.is_empty() {
            true => survey.routes.changes(settings, &survey.machine, &policy),
            // The kernel removes routes together with their interface.
            false => {
                let machine = Machine::read(system).await?;
                Routes::read(system, machine.has_v6()).await?.changes(settings, &machine, &policy)
            }
        };
        for change in changes {
            // States contain the routing table for their peer, which depends on whether it is on this node.
            if change.moves && survey.anchor.is_available() {
                errors.extend(anchor::end_connections(system, change.address).await.err());
            }
            errors.extend(system::run_all(system, &change.commands).await.err());
        }
        Ok(errors)
    }
}

#[cfg(test)]
mod tests;
