//! Finds the chains of other firewalls that drop packets of grains. If one table of nftables accepts a packet, a chain
//! of another table can still drop it, whatever its mark is.
//!
//! Reads the output of `nft -j`, and evaluates the rules for new connections between a grain and other machines. It
//! reports a chain only if no rule can accept them. So a condition that it cannot evaluate, such as a named set, counts
//! as met for a rule that accepts, and as not met for a rule that drops.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::rules::MARK;
use crate::{INTERFACE_PREFIX, Prefix};

/// Number of nested jumps that the kernel allows.
const JUMPS_MAX: usize = 16;

#[derive(Deserialize)]
struct NftListing {
    nftables: Vec<NftObject>,
}

/// An object of a ruleset. Objects of other kinds have neither field.
#[derive(Deserialize)]
struct NftObject {
    chain: Option<Chain>,
    rule: Option<NftRule>,
}

#[derive(Deserialize)]
struct Chain {
    family: String,
    table: String,
    name: String,
    hook: Option<String>,
    policy: Option<String>,
}

#[derive(Deserialize)]
struct NftRule {
    chain: String,
    #[serde(default)]
    expr: Vec<Value>,
}

impl Chain {
    /// Returns whether the kernel passes forwarded IP packets to this chain.
    fn is_for_forwarded_packets(&self) -> bool {
        self.hook.as_deref() == Some("forward")
            && ["ip", "ip6", "inet"].contains(&self.family.as_str())
    }

    fn is_for(&self, packet: Packet<'_>) -> bool {
        self.family == "inet" || (self.family == "ip") == packet.is_v4
    }
}

/// Returns family and name of all tables with chains for forwarded packets, except for the table `own` of SCRAP.
/// `chains` is the output of `nft -j list chains`.
pub(super) fn forwarding_tables(
    chains: &str,
    own: &str,
) -> Result<BTreeSet<(String, String)>, serde_json::Error> {
    let listing: NftListing = serde_json::from_str(chains)?;
    let chains = listing.nftables.into_iter().filter_map(|object| object.chain);
    let others = chains.filter(|chain| chain.is_for_forwarded_packets() && chain.table != own);
    Ok(others.map(|chain| (chain.family, chain.table)).collect())
}

/// Returns the chains of a table that drop all new connections to grains, or all from them. `table` is the output of
/// `nft -j list table`, and `grains` contains the networks and addresses of grains.
pub(super) fn dropping_chains(
    table: &str,
    uplink: &str,
    grains: &BTreeSet<Prefix>,
) -> Result<Vec<String>, serde_json::Error> {
    let listing: NftListing = serde_json::from_str(table)?;
    let mut rules: BTreeMap<&str, Vec<&[Value]>> = BTreeMap::new();
    for rule in listing.nftables.iter().filter_map(|object| object.rule.as_ref()) {
        rules.entry(&rule.chain).or_default().push(&rule.expr);
    }
    let families = [true, false].into_iter();
    let families = families.filter(|is_v4| grains.iter().any(|prefix| prefix.is_v4() == *is_v4));
    let packets: Vec<Packet<'_>> = families
        .flat_map(|is_v4| {
            [true, false].map(|is_incoming| Packet { is_incoming, is_v4, uplink, grains })
        })
        .collect();
    let chains = listing.nftables.iter().filter_map(|object| object.chain.as_ref());
    let dropping = chains.filter(|chain| chain.is_for_forwarded_packets()).filter(|chain| {
        let mut packets = packets.iter().filter(|packet| chain.is_for(**packet));
        packets.any(|packet| {
            match (Ruleset { rules: &rules, packet: *packet }).chain(&chain.name, 0) {
                Verdict::Accept => false,
                Verdict::Drop => true,
                Verdict::Return | Verdict::MayReturn => chain.policy.as_deref() == Some("drop"),
            }
        })
    });
    Ok(dropping.map(|chain| format!("{} {} {}", chain.family, chain.table, chain.name)).collect())
}

/// Whether a condition is met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Met {
    No,
    Unknown,
    Yes,
}

impl From<bool> for Met {
    fn from(is_met: bool) -> Self {
        if is_met { Self::Yes } else { Self::No }
    }
}

impl std::ops::Not for Met {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Unknown => Self::Unknown,
            Self::Yes => Self::No,
        }
    }
}

/// The first packet of a TCP or UDP connection between a grain and another machine. It has the mark of SCRAP.
#[derive(Debug, Clone, Copy)]
struct Packet<'a> {
    /// Whether the grain receives it. Otherwise the grain sends it.
    is_incoming: bool,
    is_v4: bool,
    uplink: &'a str,
    grains: &'a BTreeSet<Prefix>,
}

impl Packet<'_> {
    /// Evaluates a `match` statement.
    fn matches(self, statement: &Value) -> Met {
        let (Some(left), Some(right)) = (statement.get("left"), statement.get("right")) else {
            return Met::Unknown;
        };
        // A condition about a header is not met by packets without it, even if it is negated.
        if !self.has_header(left) {
            return Met::No;
        }
        let sets = ["set", "|"].iter().find_map(|key| right.get(key)?.as_array());
        let values = sets.or(right.as_array()).map_or(std::slice::from_ref(right), Vec::as_slice);
        let equal = values.iter().map(|value| self.equals(left, value)).max().unwrap_or(Met::No);
        match statement.get("op").and_then(Value::as_str) {
            Some("==" | "in") => equal,
            Some("!=") => !equal,
            Some(_) | None => Met::Unknown,
        }
    }

    fn has_header(self, field: &Value) -> bool {
        match text(field, "/payload/protocol") {
            Some("ip") => self.is_v4,
            Some("ip6") => !self.is_v4,
            Some("icmp" | "icmpv6" | "igmp") => false,
            Some(_) | None => true,
        }
    }

    /// Compares a field of the packet with one value.
    fn equals(self, field: &Value, value: &Value) -> Met {
        // A word that begins with `@` is the name of a set.
        let Some(word) = value.as_str().filter(|word| !word.starts_with('@')) else {
            return if text(field, "/payload/field").is_some() {
                self.has_address(field, value)
            } else {
                has_mark(field, value)
            };
        };
        match (text(field, "/meta/key"), text(field, "/ct/key"), text(field, "/payload/field")) {
            (Some("iif" | "iifname"), ..) => self.has_interface(word, !self.is_incoming),
            (Some("oif" | "oifname"), ..) => self.has_interface(word, self.is_incoming),
            (Some("nfproto"), ..) => (self.is_v4 == (word == "ipv4")).into(),
            (Some("l4proto"), ..) | (_, _, Some("protocol" | "nexthdr")) => match word {
                "tcp" | "udp" => Met::Unknown,
                _ => Met::No,
            },
            (_, Some("state"), _) => (word == "new").into(),
            // Other programs do not translate the addresses of grains.
            (_, Some("status"), _) => Met::No,
            (_, _, Some("saddr" | "daddr")) => self.has_address(field, value),
            _ => Met::Unknown,
        }
    }

    /// Compares the name of the grain's interface, or of the uplink, with a name that can end with `*`.
    fn has_interface(self, name: &str, is_of_grain: bool) -> Met {
        let (start, is_pattern) =
            name.strip_suffix('*').map_or((name, false), |start| (start, true));
        if is_of_grain {
            return match is_pattern && INTERFACE_PREFIX.starts_with(start) {
                true => Met::Yes,
                // This is the interface of one grain.
                false if start.starts_with(INTERFACE_PREFIX) => Met::Unknown,
                false => Met::No,
            };
        }
        (self.uplink == start || (is_pattern && self.uplink.starts_with(start))).into()
    }

    /// Compares the address of the grain with an address or a network. The address of the other machine is unknown.
    fn has_address(self, field: &Value, value: &Value) -> Met {
        let of_grain = if self.is_incoming { "daddr" } else { "saddr" };
        let address = value.as_str().or_else(|| text(value, "/prefix/addr"));
        let address = address.and_then(|address| address.parse().ok());
        let network = address.and_then(|address| match value.pointer("/prefix/len") {
            Some(length) => Prefix::new(address, u8::try_from(length.as_u64()?).ok()?),
            None => Some(Prefix::of(address)),
        });
        let Some(network) = network.filter(|_| text(field, "/payload/field") == Some(of_grain))
        else {
            return Met::Unknown;
        };
        let mut grains = self.grains.iter().filter(|grains| grains.is_v4() == self.is_v4);
        if grains.clone().all(|grains| network.covers(*grains)) {
            Met::Yes
        } else if grains.any(|grains| network.overlaps(*grains)) {
            Met::Unknown
        } else {
            Met::No
        }
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

/// Compares the mark of SCRAP with a number. The field can be the mark or a part of it.
fn has_mark(field: &Value, value: &Value) -> Met {
    let mark = u64::from(MARK);
    let mark = match (text(field, "/meta/key"), text(field, "/&/0/meta/key")) {
        (Some("mark"), _) => Some(mark),
        (_, Some("mark")) => field.pointer("/&/1").and_then(Value::as_u64).map(|mask| mark & mask),
        _ => None,
    };
    mark.zip(value.as_u64()).map_or(Met::Unknown, |(mark, value)| (mark == value).into())
}

/// Evaluates an extension of iptables that nftables does not support itself. Its arguments are unknown.
fn has_extension(extension: &Value) -> Met {
    match (text(extension, "/type"), text(extension, "/name")) {
        // Nearly all rules with this condition are for connections that exist already.
        (Some("match"), Some("conntrack" | "state" | "icmp" | "icmp6")) => Met::No,
        (Some("match"), Some("comment")) | (Some("target"), _) => Met::Yes,
        _ => Met::Unknown,
    }
}

/// What a rule or a chain does with a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Some of these packets can pass.
    Accept,
    /// All of them are dropped.
    Drop,
    /// The calling chain continues, or the policy of the chain applies.
    Return,
    /// This applies to some of these packets, and the next rule to the others.
    MayReturn,
}

/// The rules of a table by chain, and the packet for which they are evaluated.
#[derive(Clone, Copy)]
struct Ruleset<'a> {
    rules: &'a BTreeMap<&'a str, Vec<&'a [Value]>>,
    packet: Packet<'a>,
}

impl Ruleset<'_> {
    fn chain(self, name: &str, jumps: usize) -> Verdict {
        if jumps > JUMPS_MAX {
            return Verdict::Accept;
        }
        let mut may_return = false;
        for rule in self.rules.get(name).into_iter().flatten() {
            match self.rule(rule, jumps) {
                None => (),
                Some(Verdict::MayReturn) => may_return = true,
                Some(Verdict::Drop) if may_return => return Verdict::Return,
                Some(verdict) => return verdict,
            }
        }
        Verdict::Return
    }

    /// Returns the verdict of a rule, or `None` if the next rule follows.
    fn rule(self, statements: &[Value], jumps: usize) -> Option<Verdict> {
        let mut is_met = Met::Yes;
        for (kind, value) in statements.iter().filter_map(Value::as_object).flatten() {
            is_met = is_met.min(match kind.as_str() {
                "match" => self.packet.matches(value),
                "xt" => has_extension(value),
                "limit" | "quota" => Met::Unknown,
                "vmap" => return self.verdict_map(value, is_met, jumps),
                _ => Met::Yes,
            });
            if let Some(verdict) = self.verdict(kind, value, is_met, jumps) {
                return Some(verdict);
            }
        }
        None
    }

    /// Returns the verdict of the first entry that the packet matches.
    fn verdict_map(self, map: &Value, is_met: Met, jumps: usize) -> Option<Verdict> {
        let field = map.get("key").filter(|field| self.packet.has_header(field))?;
        let Some(entries) = map.pointer("/data/set").and_then(Value::as_array) else {
            // The entries of a named map are unknown.
            return (is_met != Met::No).then_some(Verdict::Accept);
        };
        entries.iter().find_map(|entry| {
            let is_met = is_met.min(self.packet.equals(field, entry.get(0)?));
            let mut verdicts = entry.get(1)?.as_object()?.iter();
            verdicts.find_map(|(kind, value)| self.verdict(kind, value, is_met, jumps))
        })
    }

    /// Returns the verdict of a statement. Other statements than verdicts have none.
    fn verdict(self, kind: &str, value: &Value, is_met: Met, jumps: usize) -> Option<Verdict> {
        if is_met == Met::No {
            return None;
        }
        let target = || self.chain(text(value, "/target").unwrap_or_default(), jumps + 1);
        let verdict = match kind {
            "accept" | "queue" => Verdict::Accept,
            "drop" | "reject" => Verdict::Drop,
            "xt" if text(value, "/name") == Some("REJECT") => Verdict::Drop,
            "return" => Verdict::Return,
            "goto" => target(),
            "jump" => Some(target()).filter(|verdict| *verdict != Verdict::Return)?,
            _ => return None,
        };
        match verdict {
            verdict if is_met == Met::Yes => Some(verdict),
            Verdict::Accept => Some(verdict),
            Verdict::Return | Verdict::MayReturn => Some(Verdict::MayReturn),
            Verdict::Drop => None,
        }
    }
}

#[cfg(test)]
mod tests;
