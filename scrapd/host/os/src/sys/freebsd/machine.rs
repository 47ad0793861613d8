//! Reads the size, the load, the batteries and the routes of this machine with sysctl(3).

use std::ffi::CStr;
use std::io;
use std::net::Ipv4Addr;

use nix::ifaddrs::InterfaceAddress;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;
use scrap_schema::unit::Bytes;

use super::sysctl;
use crate::sys::portable::tables;
use crate::sys::{Route, Ticks};

const _: () = assert!(size_of::<libc::rt_msghdr>() == tables::ROUTE_HEADER);

pub(crate) fn total_memory() -> io::Result<Bytes> {
    Ok(Bytes(u64::from_ne_bytes(sysctl::read_named(c"hw.physmem")?)))
}

/// Returns the size of the free and the inactive pages, and of the cache that ZFS releases on demand.
pub(crate) fn available_memory() -> io::Result<Bytes> {
    let count = |name: &CStr| sysctl::read_named(name).map(|it| u64::from(u32::from_ne_bytes(it)));
    let pages = count(c"vm.stats.vm.v_free_count")? + count(c"vm.stats.vm.v_inactive_count")?;
    // These values exist only with the module of ZFS.
    let arc = |name: &CStr| sysctl::read_named(name).map(u64::from_ne_bytes).ok();
    let cache = arc(c"kstat.zfs.misc.arcstats.size").zip(arc(c"kstat.zfs.misc.arcstats.c_min"));
    let cache = cache.map_or(0, |(size, min)| size.saturating_sub(min));
    Ok(Bytes(pages.saturating_mul(rustix::param::page_size() as u64).saturating_add(cache)))
}

pub(crate) fn ticks() -> io::Result<Ticks> {
    // Five numbers of the type `long`: user, nice, system, interrupt, idle.
    let states = sysctl::read_named::<40>(c"kern.cp_time")?;
    let states = states.as_chunks().0.iter().map(|state| u64::from_ne_bytes(*state));
    let busy = states.clone().take(4).fold(0, u64::saturating_add);
    Ok(Ticks { busy, all: states.fold(0, u64::saturating_add) })
}

/// Returns the name of the first ACPI battery. The sysctl exists only on machines that have one.
pub(crate) fn battery() -> Option<String> {
    let units = i32::from_ne_bytes(sysctl::read_named(c"hw.acpi.battery.units").ok()?);
    (units > 0).then(|| "battery0".to_owned())
}

pub(crate) fn routes() -> io::Result<Vec<Route>> {
    let dump =
        sysctl::read(&[libc::CTL_NET, libc::PF_ROUTE, 0, libc::AF_INET, libc::NET_RT_DUMP, 0])?;
    let routes = tables::routes(&dump)
        .ok_or_else(|| io::Error::other("the routing table has an unexpected format"))?;
    let mut links: Vec<InterfaceAddress> = nix::ifaddrs::getifaddrs()?.collect();
    links.retain(|link| !link.flags.contains(InterfaceFlags::IFF_LOOPBACK));
    let route = |(index, is_default): (u16, bool)| {
        let index_of = |link: &InterfaceAddress| Some(link.address?.as_link_addr()?.ifindex());
        let link = links.iter().find(|link| index_of(link) == Some(index.into()))?;
        Some(Route { is_specific: !is_default, metric: 0, interface: link.interface_name.clone() })
    };
    Ok(routes.into_iter().filter_map(route).collect())
}

pub(crate) fn is_ethernet(link: &LinkAddr) -> bool {
    // `IFT_ETHER`, `IFT_L2VLAN` and `IFT_BRIDGE` of `net/if_types.h`.
    [0x06, 0x87, 0xd1].contains(&link.datalink_type())
}

/// Returns the destination of a broadcast from an address. For 255.255.255.255, the kernel would not select the
/// interface by the source address.
pub fn broadcast_address(source: Ipv4Addr) -> io::Result<Ipv4Addr> {
    let found = nix::ifaddrs::getifaddrs()?.find_map(|found| {
        let is_source = found.address?.as_sockaddr_in()?.ip() == source;
        Some(found.broadcast.filter(|_| is_source)?.as_sockaddr_in()?.ip())
    });
    found.ok_or_else(|| io::Error::other(format!("{source} has no broadcast address")))
}
