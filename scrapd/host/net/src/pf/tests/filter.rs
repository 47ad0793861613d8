//! A model of pf: parses the part of its grammar that SCRAP uses, rejects everything else, and evaluates packets.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use super::packets::{ICMP, ICMP6, Packet, TCP, UDP};
use crate::Prefix;
use crate::pf::machine::parse_mac;

/// A rule. An empty list and `None` match everything.
#[derive(Debug, Clone, Default)]
pub(super) struct Rule {
    pub(super) text: String,
    pub(super) is_ether: bool,
    action: String,
    inbound: Option<bool>,
    quick: bool,
    /// Whether the condition is negated, and the name of an interface or a group.
    on: Option<(bool, String)>,
    v4: Option<bool>,
    protocol: Option<u16>,
    mac: Option<[u8; 6]>,
    from: Vec<Prefix>,
    to: Vec<Prefix>,
    ports: Option<(u16, u16)>,
    types: Vec<u16>,
    keeps_state: bool,
    is_bound: bool,
    tag: Option<String>,
    not_tagged: Option<String>,
    rtable: Option<u32>,
    label: Option<String>,
}

struct Words<'a>(VecDeque<&'a str>);

impl<'a> Words<'a> {
    fn skip(&mut self, word: &str) -> bool {
        self.0.pop_front_if(|next| *next == word).is_some()
    }

    fn next(&mut self) -> Option<&'a str> {
        self.0.pop_front()
    }

    /// Parses one item, or a list with at least one.
    fn list<T>(&mut self, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
        if !self.skip("{") {
            return Some(vec![parse(self.next()?)?]);
        }
        let mut items = vec![parse(self.next()?)?];
        while !self.skip("}") {
            items.push(parse(self.next()?)?);
        }
        Some(items)
    }

    fn hosts(&mut self) -> Option<Vec<Prefix>> {
        if self.skip("any") { Some(Vec::new()) } else { self.list(parse_prefix) }
    }
}

pub(super) fn parse_prefix(text: &str) -> Option<Prefix> {
    match text.split_once('/') {
        Some((address, length)) => Prefix::new(address.parse().ok()?, length.parse().ok()?),
        None => text.parse().ok().map(Prefix::of),
    }
}

/// Parses the input of `pfctl -f`. `fibs` is the number of routing tables.
pub(super) fn parse_rules(text: &str, fibs: u32) -> Result<Vec<Rule>, String> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse = |line| {
        let rule = Rule::parse(line).filter(|rule| rule.is_consistent(fibs));
        rule.ok_or_else(|| format!("stdin: syntax error: {line}"))
    };
    let rules: Vec<Rule> = lines.map(parse).collect::<Result<_, _>>()?;
    match rules.is_sorted_by_key(|rule| !rule.is_ether) {
        true => Ok(rules),
        false => Err("Rules must be in order".to_owned()),
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Self> {
        let words = line.split([' ', ',', '(', ')']).filter(|word| !word.is_empty());
        let words = &mut Words(words.collect());
        let mut rule =
            Self { text: line.to_owned(), is_ether: words.skip("ether"), ..Self::default() };
        rule.action = words.next()?.to_owned();
        if rule.action == "anchor" {
            return Some(rule);
        }
        rule.keeps_state = rule.action == "pass" && !rule.is_ether;
        rule.inbound =
            if words.skip("in") { Some(true) } else { words.skip("out").then_some(false) };
        rule.quick = words.skip("quick");
        if words.skip("on") {
            rule.on = Some((words.skip("!"), words.next()?.to_owned()));
        }
        if rule.is_ether {
            rule.parse_frame(words)?;
        } else {
            rule.parse_packet(words)?;
        }
        words.0.is_empty().then_some(rule)
    }

    fn parse_frame(&mut self, words: &mut Words<'_>) -> Option<()> {
        if words.skip("proto") {
            self.protocol = Some(u16::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok()?);
        }
        if words.skip("from") {
            self.mac = Some(parse_mac(words.next()?)?);
        }
        if words.skip("l3") { self.parse_hosts(words) } else { Some(()) }
    }

    fn parse_hosts(&mut self, words: &mut Words<'_>) -> Option<()> {
        if !words.skip("all") {
            self.from = words.skip("from").then(|| words.hosts())??;
            self.to = words.skip("to").then(|| words.hosts())??;
        }
        Some(())
    }

    fn parse_packet(&mut self, words: &mut Words<'_>) -> Option<()> {
        self.v4 =
            if words.skip("inet") { Some(true) } else { words.skip("inet6").then_some(false) };
        if words.skip("proto") {
            let name = words.next()?;
            let known = [("tcp", TCP), ("udp", UDP), ("icmp", ICMP), ("icmp6", ICMP6)];
            self.protocol = Some(known.into_iter().find(|(known, _)| *known == name)?.1);
        }
        self.parse_hosts(words)?;
        if words.skip("port") {
            let ports = words.next()?;
            let (first, last) = ports.split_once(':').unwrap_or((ports, ports));
            self.ports = Some((first.parse().ok()?, last.parse().ok()?));
        }
        while let Some(option) = words.next() {
            match (option, self.protocol) {
                ("icmp-type", Some(ICMP)) | ("icmp6-type", Some(ICMP6)) => {
                    self.types = words.list(|word| word.parse().ok())?;
                }
                ("no", _) if words.skip("state") => self.keeps_state = false,
                ("keep", _) if words.skip("state") && self.action == "pass" => {
                    self.is_bound = !words.skip("floating") && words.skip("if-bound");
                    if words.skip("max") {
                        words.next()?.parse::<u32>().ok()?;
                    }
                }
                ("tag", _) => self.tag = Some(words.next()?.to_owned()),
                ("!", _) if words.skip("tagged") => {
                    self.not_tagged = Some(words.next()?.to_owned())
                }
                ("rtable", _) => self.rtable = Some(words.next()?.parse().ok()?),
                ("label", _) => self.label = Some(words.next()?.trim_matches('"').to_owned()),
                _ => return None,
            }
        }
        Some(())
    }

    fn is_consistent(&self, fibs: u32) -> bool {
        let has_family = |v4: bool| {
            let has = |list: &[Prefix]| list.is_empty() || list.iter().any(|it| it.is_v4() == v4);
            let foreign = if v4 { ICMP6 } else { ICMP };
            self.v4 != Some(!v4)
                && has(&self.from)
                && has(&self.to)
                && self.protocol != Some(foreign)
        };
        ["pass", "block", "match", "anchor"].contains(&self.action.as_str())
            && (has_family(true) || has_family(false))
            && (self.ports.is_none() || matches!(self.protocol, Some(TCP | UDP)))
            && (self.types.is_empty() || self.v4.is_some())
            && self.rtable.is_none_or(|fib| fib < fibs)
            && self.on.as_ref().is_none_or(|(_, name)| name.len() < 16)
            && self.label.as_ref().is_none_or(|label| label.len() < 64)
    }

    fn matches(&self, at: &Hook<'_>, packet: &Packet, tag: Option<&String>) -> bool {
        let contains = |list: &[Prefix], address| {
            list.is_empty() || list.iter().any(|network| network.contains(address))
        };
        let v4 = packet.from.is_ipv4();
        let frame_type = if v4 { 0x0800 } else { 0x86dd };
        let protocol = if self.is_ether { frame_type } else { packet.protocol };
        self.inbound.is_none_or(|inbound| inbound == at.inbound)
            && self.on.as_ref().is_none_or(|(not, name)| at.is_on(name) != *not)
            && self.v4.is_none_or(|family| family == v4)
            && self.protocol.is_none_or(|required| required == protocol)
            && self.mac.is_none_or(|mac| Some(mac) == packet.mac)
            && contains(&self.from, packet.from)
            && contains(&self.to, packet.to)
            && self.ports.is_none_or(|(first, last)| (first..=last).contains(&packet.ports.1))
            && (self.types.is_empty() || self.types.contains(&packet.icmp_type))
            && self.not_tagged.as_ref().is_none_or(|name| Some(name) != tag)
            // A rule that keeps state has `flags S/SA`.
            && !(self.keeps_state && packet.protocol == TCP && !packet.is_first)
    }
}

/// The place at which pf checks a packet.
pub(super) struct Hook<'a> {
    pub(super) interface: &'a str,
    pub(super) groups: &'a BTreeSet<String>,
    pub(super) inbound: bool,
}

impl Hook<'_> {
    fn is_on(&self, name: &str) -> bool {
        self.interface == name || self.groups.contains(name)
    }
}

/// The data that the kernel keeps with a packet.
#[derive(Debug, Default)]
pub(super) struct Marks {
    pub(super) fib: u32,
    pub(super) tag: Option<String>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) first: Packet,
    pub(super) label: Option<String>,
    interface: Option<String>,
    inbound: bool,
    rtable: Option<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Pf {
    pub(super) is_enabled: bool,
    pub(super) main: Vec<Rule>,
    /// `None` until the anchor is loaded for the first time.
    pub(super) anchor: Option<Vec<Rule>>,
    pub(super) skipped: BTreeSet<String>,
    pub(super) states: Vec<State>,
}

impl Pf {
    /// Returns whether a packet passes. Rules for frames come first, then states, then the rules for packets.
    pub(super) fn test(&mut self, at: &Hook<'_>, packet: &Packet, marks: &mut Marks) -> bool {
        if !self.is_enabled || self.skipped.iter().any(|name| at.is_on(name)) {
            return true;
        }
        if self.evaluate(true, at, packet, marks).0.is_some_and(|rule| rule.action == "block") {
            return false;
        }
        let state = self.states.iter().find(|state| {
            let expected =
                if state.inbound == at.inbound { state.first } else { state.first.reply() };
            expected.key() == packet.key()
                && state.interface.as_ref().is_none_or(|name| name == at.interface)
        });
        if let Some(state) = state {
            // The routing table of a state applies to both directions.
            marks.fib = state.rtable.unwrap_or(marks.fib);
            return true;
        }
        let (rule, rtable) = self.evaluate(false, at, packet, marks);
        let Some(rule) = rule else { return true };
        let rtable = rule.rtable.or(rtable);
        marks.fib = rtable.unwrap_or(marks.fib);
        marks.tag = rule.tag.or(marks.tag.take());
        if rule.keeps_state {
            let interface = rule.is_bound.then(|| at.interface.to_owned());
            let (first, label, inbound) = (*packet, rule.label, at.inbound);
            self.states.push(State { first, label, interface, inbound, rtable });
        }
        rule.action == "pass"
    }

    /// Returns the first matching rule with `quick` or else the last one, and the routing table of the `match` rules.
    fn evaluate(
        &self,
        is_ether: bool,
        at: &Hook<'_>,
        packet: &Packet,
        marks: &Marks,
    ) -> (Option<Rule>, Option<u32>) {
        let main = self.main.iter().filter(|rule| rule.is_ether == is_ether);
        let rules = main.flat_map(|rule| match rule.action.as_str() {
            "anchor" => self.anchor.as_deref().unwrap_or_default(),
            _ => std::slice::from_ref(rule),
        });
        let (mut last, mut rtable) = (None, None);
        for rule in rules.filter(|rule| rule.is_ether == is_ether) {
            if !rule.matches(at, packet, marks.tag.as_ref()) {
                continue;
            }
            if rule.action == "match" {
                rtable = rule.rtable.or(rtable);
                continue;
            }
            last = Some(rule.clone());
            if rule.quick {
                break;
            }
        }
        (last, rtable)
    }

    /// Removes the states that were opened from one network to another.
    pub(super) fn kill(&mut self, from: Prefix, to: Option<Prefix>) {
        let is_to = |address: IpAddr| to.is_none_or(|to| to.contains(address));
        self.states.retain(|state| !(from.contains(state.first.from) && is_to(state.first.to)));
    }
}
