//! Reads the interfaces in the network namespace of the daemon.

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use scrap_schema::spec::number;

use crate::Prefix;
use crate::error::NetError;
use crate::interfaces::Interfaces;
use crate::lan::ip;

impl Interfaces {
    /// Reads all interfaces.
    pub(crate) fn read() -> Result<Self, NetError> {
        let all = getifaddrs().map_err(|errno| NetError::Interfaces(errno.into()))?;
        let mut interfaces = Self::default();
        for address in all {
            interfaces.add(&address);
        }
        Ok(interfaces)
    }

    fn add(&mut self, found: &InterfaceAddress) {
        let link = self.all.entry(found.interface_name.clone()).or_default();
        link.up = found.flags.contains(InterfaceFlags::IFF_UP);
        let Some(address) = &found.address else { return };
        if let Some(hardware) = address.as_link_addr() {
            (link.index, link.mac) = (hardware.ifindex(), hardware.addr());
            link.address = Some(*hardware);
            return;
        }
        let Some(ip_address) = ip(address) else { return };
        let length = found.netmask.as_ref().and_then(ip).map(|mask| number(mask).count_ones());
        let prefix = length.and_then(|length| Prefix::new(ip_address, length.try_into().ok()?));
        link.addresses.insert(ip_address, prefix.unwrap_or(Prefix::of(ip_address)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_a_loopback() {
        let interfaces = Interfaces::read().unwrap();
        let lo = &interfaces.all["lo"];
        assert!(lo.up && lo.index > 0, "{lo:?}");
        let network = lo.addresses.get(&"127.0.0.1".parse().unwrap()).unwrap();
        assert_eq!(network.to_string(), "127.0.0.0/8");
        assert!(interfaces.own_addresses().contains(&"127.0.0.1".parse().unwrap()));
        assert!(interfaces.other_networks(&["lo"]).iter().all(|other| !other.overlaps(*network)));
    }
}
