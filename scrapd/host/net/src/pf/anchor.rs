//! Checks that pf evaluates the anchor of SCRAP, loads its rules, and ends the connections that they do not allow.
//! Never changes the main rules, and never enables pf.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::GROUP;
use super::record::Record;
use super::rules::{hash, labels};
use super::system::{Command, System, run};
use crate::error::{NetError, NetProblem};
use crate::policy::{HostNetwork, Policy};
use crate::{Attachment, INTERFACE_PREFIX, Prefix};

const PFCTL: &str = "pfctl";

/// The present state of pf.
#[derive(Debug, Default)]
pub(super) struct Anchor {
    name: String,
    /// `None` if the module is not loaded.
    is_enabled: Option<bool>,
    /// Listings of the main rules for frames and for packets.
    main_ether: String,
    main_rules: String,
    /// Interfaces and groups that pf does not filter.
    skipped: BTreeSet<String>,
    /// Listing of the anchor.
    listing: String,
}

impl Anchor {
    pub(super) async fn read(system: &impl System, name: &str) -> Result<Self, NetError> {
        let name = name.to_owned();
        let info = match run(system, PFCTL, &["-s", "info"]).await {
            Err(NetError::Refused { message, .. }) if message.contains("/dev/pf: No such file") => {
                return Ok(Self { name, ..Self::default() });
            }
            result => result?,
        };
        let (main_ether, main_rules, interfaces, listing) = tokio::join!(
            run(system, PFCTL, &["-s", "ether"]),
            run(system, PFCTL, &["-s", "rules"]),
            run(system, PFCTL, &["-v", "-s", "Interfaces"]),
            list(system, &name)
        );
        let interfaces = interfaces?;
        let skipped = interfaces.lines().filter_map(|line| line.strip_suffix(" (skip)"));
        Ok(Self {
            is_enabled: Some(info.contains("Status: Enabled")),
            main_ether: main_ether?,
            main_rules: main_rules?,
            skipped: skipped.map(str::to_owned).collect(),
            listing: listing?,
            name,
        })
    }

    /// Returns whether `pfctl` can be used.
    pub(super) fn is_available(&self) -> bool {
        self.is_enabled.is_some()
    }

    /// Returns an error if pf does not evaluate the anchor for every packet of a grain.
    pub(super) fn check(&self, network: &HostNetwork) -> Result<(), NetError> {
        let fail = |reason: &str, hint: &str| {
            let problem = format!("grains have no network: {reason}");
            Err(NetError::Host { problem, hint: hint.to_owned() })
        };
        let start = "write /etc/pf.conf as docs/networking.md shows, then run `sysrc pf_enable=YES` \
            and `service pf start`";
        match self.is_enabled {
            None => return fail("the kernel module `pf` is not loaded", start),
            Some(false) => return fail("pf is disabled", start),
            Some(true) => (),
        }
        let (ether, call) = (format!("ether {}", self.call()), self.call());
        for (listing, line, end) in
            [(&self.main_ether, &ether, " l3 all"), (&self.main_rules, &call, " all")]
        {
            if !listing.lines().any(|found| found.strip_prefix(line.as_str()) == Some(end)) {
                let hint = format!(
                    "make sure that /etc/pf.conf has the lines `{ether}` and `{call}` as docs/networking.md shows, \
                     then run `service pf reload`"
                );
                return fail(&format!("the rules of pf do not contain `{line}`"), &hint);
            }
        }
        let is_needed = |name: &&String| {
            ["all", "epair", GROUP].contains(&name.as_str())
                || name.starts_with(INTERFACE_PREFIX)
                || network.uplinks().any(|uplink| uplink == name.as_str())
        };
        match self.skipped.iter().find(is_needed) {
            None => Ok(()),
            Some(name) => fail(
                &format!("pf does not filter `{name}`"),
                "remove it from `set skip` in /etc/pf.conf, then run `service pf reload`",
            ),
        }
    }

    fn call(&self) -> String {
        format!("anchor \"{}\"", self.name)
    }

    /// Returns how the anchor differs from these rules, and main rules that take precedence over it.
    pub(super) fn problems(&self, rules: &str, record: &Record) -> Vec<NetProblem> {
        let mut problems = Vec::new();
        let name = self.name.clone();
        if record.has_rules() && !self.is_intact(record) {
            problems.push(NetProblem::AnchorChanged(name));
        } else if record.rules != Some(hash(rules)) {
            problems.push(NetProblem::Pending(format!("{PFCTL} -a {name} -f -")));
        }
        let call = self.call();
        let mut earlier = self.main_rules.lines().take_while(|line| !line.starts_with(&call));
        let takes_precedence = |line: &&str| {
            line.starts_with("pass ") && line.contains(" quick ") && !line.contains(" on lo0 ")
        };
        problems.extend(earlier.find(takes_precedence).map(|rule| {
            NetProblem::Host(NetError::Host {
                problem: format!("the pf rule `{rule}` takes precedence over the rules of grains"),
                hint: format!(
                    "move `{call}` above it in /etc/pf.conf, then run `service pf reload`"
                ),
            })
        }));
        problems
    }

    fn is_intact(&self, record: &Record) -> bool {
        record.listing == Some(hash(&self.listing))
    }

    /// Loads the rules if the anchor has others, and ends the connections that only the previous ones allowed. Updates
    /// the record after each step, so that the next call continues after a failure.
    pub(super) async fn load(
        &self,
        system: &impl System,
        rules: &str,
        policy: &Policy,
        record: &mut Record,
    ) -> Result<(), NetError> {
        if !self.is_intact(record) {
            record.forget_rules();
        }
        if record.rules == Some(hash(rules)) {
            return Ok(());
        }
        // The optimizer would move addresses to tables, which the listing does not show.
        let load = Command::new(PFCTL, &["-a", &self.name, "-o", "none", "-f", "-"]);
        system.run(&Command { input: rules.to_owned(), ..load }).await?;
        let required = labels(rules);
        record.rules = None;
        record.labels.extend(required.iter().cloned());
        record.listing = Some(hash(&list(system, &self.name).await?));
        // pf passes a packet that has a state without a look at the rules.
        for label in record.labels.difference(&required) {
            run(system, PFCTL, &["-k", "label", "-k", label]).await?;
        }
        record.labels = required;
        let never = &policy.network.never;
        let is_new = |network: &&Prefix| !record.unreachable.contains(&network.to_string());
        let blocked: Vec<&Prefix> = never.iter().filter(is_new).collect();
        let addresses: Vec<IpAddr> =
            policy.grains.values().flat_map(Attachment::addresses).collect();
        for address in addresses {
            if record.has_foreign_states {
                end_connections(system, address).await?;
                continue;
            }
            for network in &blocked {
                if network.is_v4() == address.is_ipv4() {
                    let (from, to) = (address.to_string(), network.to_string());
                    run(system, PFCTL, &["-k", &from, "-k", &to]).await?;
                }
            }
        }
        record.unreachable = never.iter().map(Prefix::to_string).collect();
        (record.rules, record.has_foreign_states) = (Some(hash(rules)), false);
        Ok(())
    }

    /// Removes all rules from the anchor.
    pub(super) async fn clear(&self, system: &impl System) -> Result<(), NetError> {
        if self.listing.is_empty() {
            return Ok(());
        }
        // The input is empty. `-F all` would also remove the states of the node.
        run(system, PFCTL, &["-a", &self.name, "-o", "none", "-f", "-"]).await.map(drop)
    }
}

/// Returns the rules of an anchor for frames and for packets. For one that does not exist, `pfctl` prints a warning and
/// ends with success.
async fn list(system: &impl System, name: &str) -> Result<String, NetError> {
    let ether = run(system, PFCTL, &["-a", name, "-s", "ether"]).await?;
    Ok(ether + &run(system, PFCTL, &["-a", name, "-s", "rules"]).await?)
}

/// Removes the states of all connections from and to an address.
pub(super) async fn end_connections(system: &impl System, address: IpAddr) -> Result<(), NetError> {
    let any = if address.is_ipv4() { "0.0.0.0/0" } else { "::/0" };
    let address = address.to_string();
    run(system, PFCTL, &["-k", &address]).await?;
    run(system, PFCTL, &["-k", any, "-k", &address]).await.map(drop)
}
