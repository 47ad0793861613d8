//! Policies of the kernel's XFRM framework that block packets of grains without [`MARK`]. This module computes the
//! required policies, parses the present ones, and returns the commands for the difference. It runs no programs.
//!
//! The kernel checks these policies when it delivers or forwards a packet. They do not depend on nftables or on routing
//! rules. They match only packets without the mark, so an IPsec VPN applies its own policies to all allowed packets.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use crate::Prefix;
use crate::rules::MARK;

/// Arguments with which `ip` prints the input of [`parse_blocks`].
pub(super) const QUESTION: [&str; 6] = ["-o", "xfrm", "policy", "list", "action", "block"];

/// Priority of the policies that are about to be removed.
const OBSOLETE: u32 = 4_294_907_272;

/// A policy that blocks packets without the mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Block {
    source: Prefix,
    destination: Prefix,
    /// `in` for packets to this machine, `fwd` for forwarded ones.
    direction: &'static str,
}

impl Block {
    /// Returns the words by which the kernel identifies the policy.
    fn key(self) -> String {
        let Self { source, destination, direction } = self;
        format!("src {source} dst {destination} dir {direction} mark 0 mask {MARK:#x}")
    }
}

impl fmt::Display for Block {
    /// Writes the `ip` command that adds the policy.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The policy for all addresses comes after those of other programs.
        let priority = if self.source == self.destination { u32::MAX } else { 0 };
        write!(f, "xfrm policy add {} priority {priority} action block", self.key())
    }
}

/// Returns the policies for one address of a grain.
pub(super) fn grain_blocks(address: IpAddr) -> Vec<Block> {
    let (grain, any) = (Prefix::of(address), Prefix::all(address.is_ipv4()));
    let mut all = vec![Block { source: grain, destination: any, direction: "in" }];
    // The kernel forwards no packet with a link-local address.
    if !grain.is_link_local() {
        all.push(Block { source: grain, destination: any, direction: "fwd" });
        all.push(Block { source: any, destination: grain, direction: "fwd" });
    }
    all
}

/// Returns the policy for a machine that is no router. It keeps the machine from forwarding anything but the packets of
/// grains, although SCRAP has turned on forwarding.
pub(super) fn forwarding_block(v4: bool) -> Block {
    Block { source: Prefix::all(v4), destination: Prefix::all(v4), direction: "fwd" }
}

/// Returns the commands that add the missing policies, and then remove those that are not required.
pub(super) fn change_commands(
    required: &BTreeSet<Block>,
    present: &BTreeSet<Block>,
) -> Vec<String> {
    let mut commands: Vec<String> = required.difference(present).map(Block::to_string).collect();
    // `delete` omits a mark with the value 0, so it would select a policy of another program. `deleteall` ends the
    // batch.
    if !present.is_subset(required) {
        let obsolete = format!("action block priority {OBSOLETE}");
        let update = |block: &Block| format!("xfrm policy update {} {obsolete}", block.key());
        commands.extend(present.difference(required).map(update));
        commands.push(format!("xfrm policy deleteall {obsolete}"));
    }
    commands
}

/// Parses the answer to [`QUESTION`], and returns the policies of SCRAP.
pub(super) fn parse_blocks(answer: &str) -> BTreeSet<Block> {
    answer.lines().filter_map(parse_block).collect()
}

fn parse_block(line: &str) -> Option<Block> {
    let words: Vec<&str> = line.split([' ', '\t', '\\']).filter(|word| !word.is_empty()).collect();
    let ["src", source, "dst", destination, "dir", direction, "action", "block", rest @ ..] =
        words.as_slice()
    else {
        return None;
    };
    let (source, destination) = (Prefix::parse(source)?, Prefix::parse(destination)?);
    let mark = format!("0/{MARK:#x}");
    let direction = ["in", "fwd"].into_iter().find(|known| known == direction)?;
    let block = Block { source, destination, direction };
    rest.windows(2).any(|pair| pair == ["mark", mark.as_str()]).then_some(block)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_remove_only_policies_with_the_mark_of_scrap() {
        // Output of iproute2 6.1.
        let answer = "\
            src ::/0 dst ::/0 \\\tdir fwd action block priority 4294967295 ptype main \\\tmark 0/0x2000000 \\\n\
            src 10.0.0.4/32 dst 0.0.0.0/0 \\\tdir in action block priority 0 ptype main \\\tmark 0/0x2000000 \\\n\
            src 10.0.0.5/32 dst 0.0.0.0/0 \\\tdir in action block priority 0 ptype main \\\n\
            src 10.0.0.6/32 dst 0.0.0.0/0 \\\tdir in action block priority 0 ptype main \\\tmark 0x7/0xff \\\n";
        let required = [forwarding_block(true), forwarding_block(false)].into();
        assert_eq!(
            change_commands(&required, &parse_blocks(answer)),
            [
                "xfrm policy add src 0.0.0.0/0 dst 0.0.0.0/0 dir fwd mark 0 mask 0x2000000 \
                 priority 4294967295 action block",
                "xfrm policy update src 10.0.0.4/32 dst 0.0.0.0/0 dir in mark 0 mask 0x2000000 \
                 action block priority 4294907272",
                "xfrm policy deleteall action block priority 4294907272",
            ]
        );
    }
}
