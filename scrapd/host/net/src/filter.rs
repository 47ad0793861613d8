//! Generates the `tc` filter at the interface of a grain. It lets only ARP pass, and IP packets that have an address of
//! the grain as their source. It also drops frames with a VLAN tag, and IPv4 broadcasts and multicasts except those
//! for discovery. It runs before the nftables tables, and `nft flush ruleset` does not remove it.

use std::net::{IpAddr, Ipv4Addr};

/// Instruction of classic BPF: code, instructions to skip if true, instructions to skip if false, operand.
type Instruction = (u16, u8, u8, u32);

const LOAD_WORD: u16 = 32;
const LOAD_HALF: u16 = 40;
const IF_EQUAL: u16 = 21;
const IF_AT_LEAST: u16 = 53;
const PASS: Instruction = (6, 0, 0, u32::MAX);
const DROP: Instruction = (6, 0, 0, 2);
/// An offset that the kernel answers from the metadata of a frame.
const HAS_VLAN_TAG: u32 = 0xffff_f030;

/// The checks that are the same for all grains.
const START: [Instruction; 10] = [
    (LOAD_WORD, 0, 0, HAS_VLAN_TAG),  // whether the frame has a VLAN tag
    (IF_EQUAL, 0, 7, 0),              // yes: drop
    (LOAD_HALF, 0, 0, 12),            // type of the frame
    (IF_EQUAL, 0, 1, 0x0806),         // ARP: pass
    PASS,                             //
    (IF_EQUAL, 4, 0, 0x86dd),         // IPv6: check the source
    (IF_EQUAL, 0, 2, 0x0800),         // not IPv4: drop
    (LOAD_WORD, 0, 0, 30),            // destination
    (IF_AT_LEAST, 0, 1, 0xe000_0000), // below 224.0.0.0: check the source
    DROP,
];

/// Returns the instructions that pass a packet with this source, and with `more` values: each with the instruction that
/// loads it and its offset. They continue with the next ones for other packets.
fn pass_source(address: IpAddr, more: &[(u16, u32, u32)]) -> Vec<Instruction> {
    let (kind, offset, octets) = match address {
        IpAddr::V4(v4) => (0x0800, 26, v4.octets().to_vec()),
        IpAddr::V6(v6) => (0x86dd, 22, v6.octets().to_vec()),
    };
    let words = octets.as_chunks().0.iter().zip((offset..).step_by(4));
    let words = words.map(|(word, offset)| (LOAD_WORD, offset, u32::from_be_bytes(*word)));
    let comparisons: Vec<_> =
        [(LOAD_HALF, 12, kind)].iter().chain(more).copied().chain(words).collect();
    // Backwards, because each comparison skips all that follows it.
    let mut program = vec![PASS];
    for ((load, offset, value), skipped) in comparisons.into_iter().rev().zip((1..).step_by(2)) {
        program.extend([(IF_EQUAL, 0, skipped, value), (load, 0, 0, offset)]);
    }
    program.reverse();
    program
}

/// Returns the arguments of the two `tc` commands that install or replace the filter. `multicasts` are the sources and
/// destinations of those that pass.
pub(super) fn commands(
    interface: &str,
    sources: impl Iterator<Item = IpAddr>,
    multicasts: &[(IpAddr, Ipv4Addr)],
) -> [String; 2] {
    let multicasts = multicasts.iter().flat_map(|(source, to)| {
        pass_source(*source, &[(LOAD_WORD, HAS_VLAN_TAG, 0), (LOAD_WORD, 30, to.to_bits())])
    });
    let sources = sources.flat_map(|source| pass_source(source, &[]));
    let program = multicasts.chain(START).chain(sources).chain([DROP]);
    let program: Vec<_> =
        program.map(|(code, yes, no, k)| format!("{code} {yes} {no} {k}")).collect();
    let bytecode = format!("{},{}", program.len(), program.join(","));
    let place = format!("dev {interface} ingress prio 1 handle 1 protocol all");
    [
        format!("qdisc replace dev {interface} clsact"),
        format!("filter replace {place} bpf da bytecode \"{bytecode}\""),
    ]
}
