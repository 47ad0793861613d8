//! Ends the daemon when a network interface in its configuration has a new address. The service manager starts it
//! again. Then it listens on the new address and registers it, so that the other nodes learn it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use scrap_host::os::clock;
use scrap_host::os::machine::ipv4_addresses;
use tracing::error;

use super::FAILED;

/// Interval of the checks. Together with the restart, it must be shorter than the lease.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Ends the process as soon as one of these interfaces has another address than this one.
pub(super) async fn exit_after_change(interfaces: BTreeMap<String, Ipv4Addr>) {
    loop {
        clock::sleep_aligned(CHECK_INTERVAL).await;
        for (interface, previous) in &interfaces {
            let present = ipv4_addresses(interface).ok().flatten().unwrap_or_default();
            if let Some(address) = new_address(&present, *previous) {
                error!(
                    interface,
                    %previous,
                    %address,
                    "the address of this node has changed: the daemon ends, and has to be started again"
                );
                // A clean end would wait for clients and nodes that cannot reach this node any more.
                std::process::exit(i32::from(FAILED));
            }
        }
    }
}

/// Returns the new address of an interface that has lost the previous one. An interface without an address can get the
/// previous one again.
fn new_address(present: &[Ipv4Addr], previous: Ipv4Addr) -> Option<Ipv4Addr> {
    present.first().copied().filter(|_| !present.contains(&previous))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_ends_only_for_another_address() {
        let [old, new] = [[192, 168, 1, 11], [192, 168, 2, 11]].map(Ipv4Addr::from);
        for (present, expected) in
            [(vec![], None), (vec![old], None), (vec![new, old], None), (vec![new], Some(new))]
        {
            assert_eq!(new_address(&present, old), expected, "{present:?}");
        }
    }
}
