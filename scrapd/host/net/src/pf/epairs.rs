//! Creates, configures and destroys the epairs of grains.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use scrap_schema::id::GrainId;

use super::machine::{Details, Machine};
use super::system::{Command, System, run, run_all};
use super::{CLOSED_FIB, GROUP};
use crate::error::NetError;
use crate::jail::{inner_name, second_gateway};
use crate::policy::Policy;
use crate::second_networks::second_addresses;
use crate::{Attachment, GATEWAY4, GATEWAY6, NetSettings, interface};

const IFCONFIG: &str = "ifconfig";

/// The changes of one epair.
#[derive(Debug)]
pub(super) struct Step {
    /// Name of the host end.
    pub(super) host: String,
    /// The grain for which the epair is created before the commands run.
    pub(super) create: Option<GrainId>,
    commands: Vec<Command>,
}

/// Returns the steps after which exactly the grains of the policy have a usable epair.
pub(super) fn plan(settings: &NetSettings, machine: &Machine, policy: &Policy) -> Vec<Step> {
    let grains = policy.grains.values().map(|grain| (interface(grain).host, grain));
    let grains: BTreeMap<String, &Attachment> = grains.collect();
    let connected = machine.connected_jails();
    let mut steps = Vec::new();
    let mut usable = BTreeMap::new();
    for (host, details) in machine.details.iter().filter(|(name, it)| it.is_host_end(name)) {
        let is_connected = connected.contains_key(host);
        let commands = if grains.contains_key(host) && (is_connected || machine.has_inner_end(host))
        {
            usable.insert(host, details);
            continue;
        } else if !is_connected {
            // This also takes the inner end from a dying jail.
            vec![Command::new(IFCONFIG, &[host, "destroy"])]
        } else if details.link.up {
            // The grain can be required again, for example after a restart of the daemon.
            vec![Command::new(IFCONFIG, &[host, "down"])]
        } else {
            continue;
        };
        steps.push(Step { host: host.clone(), create: None, commands });
    }
    let new = Details { fib: CLOSED_FIB, groups: [GROUP.to_owned()].into(), ..Details::default() };
    for (host, grain) in &grains {
        let present = usable.get(host).copied();
        let gateways = gateways4(settings, machine, grain);
        let has_v6 = machine.has_v6().then(|| grain.addresses6().next().is_some());
        let commands = configure(host, present.unwrap_or(&new), &gateways, has_v6);
        let create = present.is_none().then_some(grain.grain);
        if !commands.is_empty() {
            steps.push(Step { host: host.clone(), create, commands });
        }
    }
    steps
}

/// Returns the IPv4 addresses of a host end. The kernel answers ARP requests only for these.
fn gateways4(settings: &NetSettings, machine: &Machine, grain: &Attachment) -> BTreeSet<IpAddr> {
    let second = second_addresses(settings, &machine.interfaces, grain).into_iter();
    let second = second.filter_map(|(address, length)| second_gateway(address, length));
    grain.addresses4().next().map(|_| IpAddr::V4(GATEWAY4)).into_iter().chain(second).collect()
}

/// Returns the commands for the properties of a host end that differ. `has_v6` is `None` for a kernel without IPv6.
fn configure(
    host: &str,
    present: &Details,
    gateways4: &BTreeSet<IpAddr>,
    has_v6: Option<bool>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut push =
        |arguments: &[&str]| commands.push(Command::new(IFCONFIG, &[host]).with(arguments));
    if !present.groups.contains(GROUP) {
        push(&["group", GROUP]);
    }
    if present.fib != CLOSED_FIB {
        push(&["fib", &CLOSED_FIB.to_string()]);
    }
    let addresses = &present.link.addresses;
    let has_gateway6 = addresses.contains_key(&IpAddr::V6(GATEWAY6));
    if has_v6 == Some(false) && !present.v6_disabled {
        push(&["inet6", "ifdisabled"]);
    }
    if has_v6 == Some(true) && (present.v6_disabled || !has_gateway6) {
        push(&["inet6", "-auto_linklocal", "-accept_rtadv", "no_dad", "-ifdisabled"]);
        if !has_gateway6 {
            push(&["inet6", &format!("{GATEWAY6}/64"), "alias"]);
        }
    }
    for address in addresses.keys().filter(|it| it.is_ipv4() && !gateways4.contains(it)) {
        push(&["inet", &address.to_string(), "-alias"]);
    }
    for address in gateways4.iter().filter(|address| !addresses.contains_key(address)) {
        push(&["inet", &format!("{address}/32"), "alias"]);
    }
    if !present.link.up {
        push(&["up"]);
    }
    commands
}

impl Step {
    pub(super) async fn run(&self, system: &impl System) -> Result<(), NetError> {
        if self.create.is_some() {
            create(system, &self.host).await?;
        }
        run_all(system, &self.commands).await
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.create, self.commands.first()) {
            (None, Some(command)) => command.fmt(f),
            (Some(_), _) | (None, None) => write!(f, "{IFCONFIG} epair create"),
        }
    }
}

/// Creates an epair. After an interruption, its group shows that it belongs to SCRAP.
async fn create(system: &impl System, host: &str) -> Result<(), NetError> {
    let arguments = ["epair", "create", "group", GROUP, "fib", &CLOSED_FIB.to_string()];
    let output = run(system, IFCONFIG, &arguments).await.map_err(|error| match error {
        NetError::Refused { message, .. } if message.contains("SIOCIFCREATE") => NetError::Host {
            problem: format!("cannot create the interface `{host}`: {message}"),
            hint: "run `kldload if_epair` and `sysrc kld_list+=if_epair`".to_owned(),
        },
        error => error,
    })?;
    let first = output.trim();
    let Some(pair) = first.strip_suffix('a').filter(|pair| pair.starts_with("epair")) else {
        let message = format!("it printed `{first}` instead of the name of a new epair");
        return Err(NetError::Refused { program: IFCONFIG, message });
    };
    run(system, IFCONFIG, &[&format!("{pair}b"), "name", &inner_name(host)]).await?;
    run(system, IFCONFIG, &[first, "name", host]).await.map(drop)
}
