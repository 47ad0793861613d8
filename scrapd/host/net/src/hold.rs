//! The rules that lead the packets of a grain through the queue of the daemon, which holds them until the synchronous
//! copy has the writes of the grain.
//!
//! The table of SCRAP sets [`HELD`] on a packet that it allows, and drops a packet that still has this mark later.
//! Between the two, a rule of iptables queues the packet, and the verdict of the daemon clears the mark. Not all kernels
//! have the statement `queue` of nftables.
//!
//! **Invariant:** without the rule or without the daemon, the packets are dropped.

use std::collections::BTreeSet;

use crate::rules::quoted_set;
use crate::{INTERFACE_PREFIX, is_grain_interface};

/// Bit in the mark of a packet that the daemon has not released.
pub(crate) const HELD: u32 = 0x0400_0000;
/// Number of the queue.
pub(crate) const QUEUE: u16 = 23_666;

/// Returns the chains that hold the packets from these interfaces. Neighbour discovery passes.
pub(crate) fn chains(table: &str, interfaces: &BTreeSet<String>) -> String {
    if interfaces.is_empty() {
        return String::new();
    }
    let held = quoted_set(interfaces.iter());
    let drops = ["forward", "input"].map(|hook| {
        format!(
            "\tchain unreleased_{hook} {{
\t\ttype filter hook {hook} priority filter; policy accept;
\t\tiifname {held} meta mark & {HELD:#x} != 0 drop
\t}}\n"
        )
    });
    format!(
        "table inet {table} {{
\tchain hold {{
\t\ttype filter hook prerouting priority dstnat + 11; policy accept;
\t\ticmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
\t\tiifname {held} meta mark set meta mark | {HELD:#x}
\t}}
{}}}\n",
        drops.concat()
    )
}

/// Returns the interfaces in a listing of the chain `hold`.
pub(crate) fn listed_interfaces(listing: &str) -> impl Iterator<Item = String> {
    listing.split('"').filter(|word| is_grain_interface(word)).map(str::to_owned)
}

/// Returns the arguments of iptables that check (`-C`), append (`-A`) or delete (`-D`) the rule in both chains.
pub(crate) fn queue_rules(verb: &str) -> [String; 2] {
    ["FORWARD", "INPUT"].map(|chain| {
        format!(
            "-w 5 -t mangle {verb} {chain} -i {INTERFACE_PREFIX}+ -m mark --mark {HELD:#x}/{HELD:#x} -j NFQUEUE --queue-num {QUEUE}"
        )
    })
}
