//! Translates the networks of a project to those inside its grain.
//!
//! **Invariant:** two services share a network if and only if they do in the compose file.

use std::net::{IpAddr, Ipv4Addr};

use scrap_schema::spec::Cidr;
use scrap_schema::spec::app::{
    App, AppNetwork, NetworkAttachment, ServiceNetwork, is_service_name,
};

use crate::Reader;
use crate::project::Services;
use crate::yaml::{Node, Value};

impl Reader<'_> {
    pub(crate) fn network(
        &mut self,
        root: &Node,
        node: &Node,
        services: &Services,
    ) -> ServiceNetwork {
        let mut network = ServiceNetwork {
            mode: self.network_mode(node, services),
            hostname: node.get("hostname").and_then(|name| self.host_name(name)),
            ..ServiceNetwork::default()
        };
        network.aliases.extend(node.get("container_name").and_then(|name| self.host_name(name)));
        network.aliases.extend(network.hostname.clone());
        let joined = self.entries(node, "networks");
        if joined.is_empty() && network.mode.is_none() {
            network
                .networks
                .insert(self.use_network(root, "default"), NetworkAttachment::default());
        }
        for (name, entry) in joined {
            self.join_network(root, name, entry, &mut network);
        }
        network.aliases.extend(self.imported_name());
        network.aliases.retain(|alias| *alias != self.state.service && alias != "localhost");
        network.aliases.sort();
        network.aliases.dedup();
        for (name, entry) in self.entries(node, "extra_hosts") {
            let first = if let Value::List(items) = &entry.value { items.first() } else { None };
            if first.is_some() {
                self.note(entry, "a name in `extra_hosts` gets only its first address", "");
            }
            let example = ("an address", "name:192.0.2.1");
            let address = self.parsed(first.or(Some(entry)), example, |it| {
                let it = it.trim().trim_matches(['[', ']']);
                (it == "host-gateway" || it.parse::<IpAddr>().is_ok()).then(|| it.to_owned())
            });
            if address.as_deref() == Some("host-gateway") {
                self.note(entry, "`host-gateway` is the grain, and not the node", "");
            }
            network.hosts.extend(address.map(|address| (name.to_owned(), address)));
        }
        for item in self.items(node, "dns") {
            let server = self.parsed(Some(item), ("an address", "192.0.2.1"), |it| it.parse().ok());
            // The DNS server at this address asks the others.
            if server != Some(IpAddr::from([127, 0, 0, 11])) {
                network.dns.extend(server.filter(|server| !network.dns.contains(server)));
            }
        }
        for (name, entry) in self.entries(node, "sysctls") {
            network.sysctls.extend(self.scalar(entry).map(|value| (name.to_owned(), value)));
        }
        network
    }

    /// Returns the definitions of the networks that a service joins, as far as they have one.
    pub(crate) fn networks_of<'n>(&mut self, root: &'n Node, node: &Node) -> Vec<Option<&'n Node>> {
        let mut names = Vec::from_iter(self.entries(node, "networks").into_iter().map(|it| it.0));
        names.extend(names.is_empty().then_some("default"));
        names.into_iter().map(|name| root.get("networks")?.get(name)).collect()
    }

    /// Records `enable_ipv6` of the networks of the present service, if it differs from the default of the spec. Call
    /// it after all services are translated.
    pub(crate) fn choose_ipv6(&mut self, root: &Node, node: &Node) {
        let networks = self.networks_of(root, node).into_iter();
        let flags: Vec<_> = networks.map(|it| self.flag(it?, "enable_ipv6")).collect();
        let chosen = flags.into_iter().flatten().max();
        let default = self.state.app.routes_ipv6(&self.state.service);
        let network = &mut self.own().network;
        network.ipv6 = chosen.filter(|it| *it != default && network.mode.is_none());
    }

    /// Returns the name that the container of the present service had before its import under another name.
    fn imported_name(&self) -> Option<String> {
        let name = &self.state.service;
        let mut aliases = self.present?.services.get(name)?.network.aliases.iter();
        aliases.find(|alias| is_container_name(alias, name)).cloned()
    }

    fn host_name(&mut self, node: &Node) -> Option<String> {
        let name = self.scalar(node)?;
        if !is_service_name(&name) {
            self.note_item(node, "these names are no host names, and are left out", &name, "");
            return None;
        }
        Some(name)
    }

    fn network_mode(&mut self, node: &Node, services: &Services) -> Option<String> {
        let (mode, at) = (self.string(node, "network_mode")?, node.get("network_mode")?);
        if let Some(container) = mode.strip_prefix("container:") {
            let is_named = |node: &Node| {
                let name = node.get("container_name").map(|name| &name.value);
                matches!(name, Some(Value::Scalar(name)) if name.plain() == container)
            };
            let other = services.iter().find(|(_, node)| is_named(node));
            if other.is_none() {
                let message = format!("the container `{container}` is not part of the project");
                self.invalid(at, &message, "add it as a service, and write `service:NAME`");
            }
            return other.map(|(name, _)| format!("service:{name}"));
        }
        if mode == "host" {
            let message = "the host network is that of the grain: it has an address of its own, with all ports open";
            let hint = "`ingress` in `x-scrap` restricts the ports, and `discovery` in its `network` lets broadcasts arrive";
            self.note(at, message, hint);
            return Some("grain".to_owned());
        }
        if mode != "none" && !mode.starts_with("service:") {
            self.note_item(at, "these networks become the network of the project", &mode, "");
            return None;
        }
        Some(mode)
    }

    fn join_network(
        &mut self,
        root: &Node,
        name: &str,
        entry: &Node,
        network: &mut ServiceNetwork,
    ) {
        let unused = "driver_opts gw_priority interface_name ipv6_address link_local_ips mac_address priority \
            use_service_name_alias";
        self.check_keys(entry, &format!("aliases ipv4_address {unused}"));
        self.unused(entry, "networks.", unused);
        if name != "default" && self.declared(root, "networks", name, entry).is_none() {
            return;
        }
        let key = self.use_network(root, name);
        let aliases = self.items(entry, "aliases").iter();
        let aliases = aliases.filter_map(|alias| self.host_name(alias)).collect();
        let address =
            entry.get("ipv4_address").and_then(|at| self.fixed_address(root, (name, &key), at));
        network.networks.insert(key, NetworkAttachment { aliases, address });
    }

    /// Adds a network to the application. Returns its name there.
    fn use_network(&mut self, root: &Node, name: &str) -> String {
        let number = self.state.networks.len();
        let new = if is_service_name(name) { name.to_owned() } else { format!("network-{number}") };
        let key = self.state.networks.entry(name.to_owned()).or_insert(new).clone();
        let definition = root.get("networks").and_then(|all| all.get(name));
        let internal = definition.is_some_and(|it| self.is_on(it, "internal"));
        self.state.app.networks.entry(key.clone()).or_insert(AppNetwork { internal, subnet: None });
        key
    }

    fn fixed_address(
        &mut self,
        root: &Node,
        (name, key): (&str, &str),
        at: &Node,
    ) -> Option<Ipv4Addr> {
        let address =
            self.parsed(Some(at), ("an address", "172.20.0.5"), |it| it.parse::<Ipv4Addr>().ok())?;
        let definition = root.get("networks").and_then(|all| all.get(name));
        let subnets = definition.map(|it| self.subnets(it)).unwrap_or_default();
        let subnet = subnets.into_iter().find(|subnet| subnet.contains(address.into()));
        let network = self.state.app.networks.get_mut(key)?;
        network.subnet = network.subnet.or(subnet);
        let is_usable = subnet.is_some() && subnet == network.subnet;
        let mut others =
            self.state.app.services.values().flat_map(|it| it.network.networks.values());
        if others.any(|it| it.address == Some(address)) {
            self.refuse(at, &format!("{address} is used twice"), "choose another address");
        } else if !is_usable {
            let message = "these addresses are outside of the one `subnet` of their network, and are not used";
            self.note_item(at, message, &address.to_string(), "use the names of the services");
        }
        is_usable.then_some(address)
    }

    /// Returns whether a service has only internal networks.
    pub(crate) fn is_internal(&self, network: &ServiceNetwork) -> bool {
        let mut joined = network.networks.keys().filter_map(|it| self.state.app.networks.get(it));
        !network.networks.is_empty() && joined.all(|it| it.internal)
    }

    /// Returns the IPv4 subnets of a network.
    fn subnets(&mut self, definition: &Node) -> Vec<Cidr> {
        let Some(ipam) = self.block(definition, "ipam", "config", "driver options") else {
            return Vec::new();
        };
        let mut subnets = Vec::new();
        for pool in self.items(ipam, "config") {
            self.check_keys(pool, "subnet aux_addresses gateway ip_range");
            self.unused(pool, "ipam.config.", "aux_addresses gateway ip_range");
            match self.parsed(pool.get("subnet"), ("a subnet", "172.20.0.0/24"), |it| {
                it.parse::<Cidr>().ok()
            }) {
                Some(subnet) if subnet.address().is_ipv4() => subnets.push(subnet),
                Some(_) => self.note(pool, "services get no addresses of this IPv6 subnet", ""),
                None => (),
            }
        }
        subnets
    }

    /// Checks the definitions of the networks that services use.
    pub(crate) fn check_networks(&mut self, root: &Node) {
        let used = std::mem::take(&mut self.state.networks);
        let definitions = self.entries(root, "networks").into_iter();
        for (name, definition) in definitions {
            let Some(key) = used.get(name) else { continue };
            self.unused(definition, "networks.", "attachable driver_opts enable_ipv4 labels");
            self.check_bridge_options(definition, key);
            let first = self.subnets(definition).first().copied();
            if let Some(network) = self.state.app.networks.get_mut(key) {
                network.subnet = network.subnet.or(first);
            }
            let is_external = self.is_external(definition);
            let given = self.string(definition, "name").filter(|it| *it != self.default_name(name));
            if let Some(domain) = given.as_deref().or(is_external.then_some(name)) {
                add_domain(&mut self.state.app, key, domain);
            }
            if is_external {
                let message = "these external networks connect only the services of this project";
                let hint = "publish the ports that another grain needs on 127.0.0.1, and allow only this grain: docs/networking.md#allow-connections";
                self.note_item(definition, message, name, hint);
            }
            if self.string(definition, "driver").is_some_and(|it| it != "bridge" && it != "overlay")
            {
                let hint =
                    "remove the network, and give the grain an address with `network` in `x-scrap`";
                self.refuse_keys(
                    definition,
                    "driver",
                    "the network of the services is a bridge",
                    hint,
                );
            }
        }
        let networks = &self.state.app.networks;
        if networks.len() == 1 && networks.values().all(|it| !it.internal) {
            merge_networks(&mut self.state.app);
        }
    }

    /// Refuses the options with which Docker blocks connections that SCRAP would allow.
    fn check_bridge_options(&mut self, definition: &Node, key: &str) {
        let services = self.state.app.services.values();
        let members = services.filter(|it| it.network.networks.contains_key(key)).count();
        let is_internal = self.is_on(definition, "internal");
        for (name, has_effect, hint) in [
            ("enable_icc", members > 1, "give each service a network of its own instead"),
            ("enable_ip_masquerade", !is_internal, "write `internal: true` instead"),
        ] {
            let name = format!("com.docker.network.bridge.{name}");
            if let Some(at) = definition.get("driver_opts").and_then(|it| it.get(&name))
                && self.scalar(at).is_some_and(|it| it.to_lowercase().starts_with(['f', '0']))
                && has_effect
            {
                self.refuse(at, &format!("`{name}` cannot be switched off"), hint);
            }
        }
    }

    /// Returns whether a definition refers to something outside of the project.
    pub(crate) fn is_external(&mut self, definition: &Node) -> bool {
        definition.get("external").is_some_and(Node::is_map) || self.is_on(definition, "external")
    }
}

/// Returns whether Compose gives this name to the container of a service in some project.
pub(crate) fn is_container_name(name: &str, service: &str) -> bool {
    let endings = [format!("-{service}-1"), format!("_{service}_1")];
    is_service_name(name) && endings.iter().any(|it| name.ends_with(it))
}

/// Gives the services of a network their names in a domain. The supervisor only adds the domain `GRAIN_NETWORK`.
fn add_domain(app: &mut App, network: &str, domain: &str) {
    for (name, service) in &mut app.services {
        let Some(joined) = service.network.networks.get_mut(network) else { continue };
        let hosts = [name].into_iter().chain(&service.network.aliases).chain(&joined.aliases);
        let qualified: Vec<_> = hosts.map(|host| format!("{host}.{domain}")).collect();
        joined.aliases.extend(qualified.into_iter().filter(|it| is_service_name(it)));
    }
}

/// Puts all services into the one network that an application without `networks` has.
fn merge_networks(app: &mut App) {
    let subnet = std::mem::take(&mut app.networks).into_values().find_map(|it| it.subnet);
    app.subnet = app.subnet.or(subnet);
    for (name, service) in &mut app.services {
        let network = &mut service.network;
        for NetworkAttachment { aliases, address } in
            std::mem::take(&mut network.networks).into_values()
        {
            let address =
                address.filter(|it| app.subnet.is_some_and(|subnet| subnet.contains((*it).into())));
            network.address = network.address.or(address);
            network
                .aliases
                .extend(aliases.into_iter().filter(|it| it != name && it != "localhost"));
        }
        network.aliases.sort();
        network.aliases.dedup();
    }
}
