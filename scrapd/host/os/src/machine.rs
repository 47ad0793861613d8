//! Reads the size and the load of this machine, its batteries, and its network interfaces.
//!
//! **Never:** change anything on the machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use scrap_schema::node::MacAddress;
use scrap_schema::unit::{Bytes, MilliCpu};

use crate::processes;
use crate::sys::{self, Route, Ticks};

/// Properties of a machine. They do not change while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// Number of processors that the daemon may use.
    pub cores: u32,
    /// Total memory.
    pub memory: Bytes,
    /// Architecture as Rust names it, such as `x86_64` or `aarch64`.
    pub architecture: &'static str,
    /// Operating system as Rust names it, such as `linux` or `freebsd`.
    pub os: &'static str,
}

/// Load of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MachineLoad {
    /// Average processor time in use since the last measurement. The first measurement covers the time since the
    /// machine started.
    pub cpu: MilliCpu,
    /// Memory that a new program can use without swapping.
    pub memory_available: Bytes,
}

/// Returns a text that changes with every boot of this machine.
///
/// # Errors
/// If the operating system does not report the id of its boot.
pub fn boot_identity() -> io::Result<String> {
    // A machine that is a container can boot while the kernel runs on. On FreeBSD, the start time of a process changes
    // when the clock is set.
    let init = processes::stat(1).ok().flatten().filter(|_| cfg!(target_os = "linux"));
    Ok(format!("{}/{}", processes::boot_id()?, init.map_or(0, |init| init.process.started)))
}

/// Returns the properties of this machine.
///
/// # Errors
/// If the operating system does not report them.
pub fn facts() -> io::Result<Machine> {
    let cores = std::thread::available_parallelism()?;
    Ok(Machine {
        cores: u32::try_from(cores.get()).unwrap_or(u32::MAX),
        memory: sys::machine::total_memory()?,
        architecture: std::env::consts::ARCH,
        os: std::env::consts::OS,
    })
}

/// Returns the memory that a new program can use without swapping.
///
/// # Errors
/// If the operating system does not report it.
pub fn available_memory() -> io::Result<Bytes> {
    sys::machine::available_memory()
}

/// Measures the load between two calls.
#[derive(Debug, Default)]
pub struct Meter {
    last: Ticks,
}

impl Meter {
    /// Returns the load since the last call.
    ///
    /// # Errors
    /// If the operating system does not report it.
    pub fn measure(&mut self) -> io::Result<MachineLoad> {
        let ticks = sys::machine::ticks()?;
        let cores = std::thread::available_parallelism()?.get() as u64;
        let cpu = MilliCpu(cpu_share(self.last, ticks, cores));
        self.last = ticks;
        Ok(MachineLoad { cpu, memory_available: sys::machine::available_memory()? })
    }
}

/// Returns the processor time between two readings in thousandths of a core.
fn cpu_share(before: Ticks, after: Ticks, cores: u64) -> u64 {
    let busy = after.busy.saturating_sub(before.busy);
    let all = after.all.saturating_sub(before.all).max(1);
    let thousandths = u128::from(busy) * 1000 * u128::from(cores) / u128::from(all);
    u64::try_from(thousandths).unwrap_or(u64::MAX).min(cores.saturating_mul(1000))
}

/// Returns the name of a battery or UPS that powers this machine, or `None`. Batteries of devices such as a keyboard do
/// not count.
#[must_use]
pub fn battery() -> Option<String> {
    sys::machine::battery()
}

/// Returns the interface of the IPv4 default route. Without such a route, returns the only interface that has routes.
///
/// # Errors
/// If the operating system does not report its routes.
pub fn main_interface() -> io::Result<Option<String>> {
    Ok(select_main_interface(&sys::machine::routes()?).map(str::to_owned))
}

fn select_main_interface(routes: &[Route]) -> Option<&str> {
    let best = routes.iter().min()?;
    let is_only = routes.iter().all(|route| route.interface == best.interface);
    (!best.is_specific || is_only).then_some(&best.interface)
}

/// Returns the IPv4 addresses of a network interface, the primary one first, or `None` if there is no such interface.
/// Omits link-local addresses, which a machine gives itself while it has none from DHCP.
///
/// # Errors
/// If the operating system does not report them.
pub fn ipv4_addresses(interface: &str) -> io::Result<Option<Vec<Ipv4Addr>>> {
    let (mut exists, mut addresses) = (false, Vec::new());
    for found in nix::ifaddrs::getifaddrs()?.filter(|found| found.interface_name == interface) {
        exists = true;
        let address = found.address.as_ref().and_then(|address| address.as_sockaddr_in());
        addresses.extend(address.map(|v4| v4.ip()).filter(|address| !address.is_link_local()));
    }
    Ok(exists.then_some(addresses))
}

/// Returns the network interface that has this address.
pub(crate) fn interface_with(wanted: IpAddr) -> Option<String> {
    let found = nix::ifaddrs::getifaddrs().ok()?.find(|found| {
        let address = found.address.as_ref();
        let v4 = address.and_then(|it| it.as_sockaddr_in()).map(|it| IpAddr::V4(it.ip()));
        let v6 = address.and_then(|it| it.as_sockaddr_in6()).map(|it| IpAddr::V6(it.ip()));
        // The loopback interface has a whole network.
        v4.or(v6).is_some_and(|it| it == wanted || it.is_loopback() && wanted.is_loopback())
    });
    found.map(|found| found.interface_name)
}

/// Returns the hardware address of an Ethernet interface.
pub(crate) fn mac_address(interface: &str) -> Option<MacAddress> {
    let links = nix::ifaddrs::getifaddrs().ok()?.filter(|found| found.interface_name == interface);
    let mut links = links.filter_map(|found| found.address?.as_link_addr().copied());
    links.find(sys::machine::is_ethernet)?.addr().map(MacAddress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_load_is_non_idle_time() {
        let (before, after) = (Ticks { busy: 200, all: 1000 }, Ticks { busy: 290, all: 1200 });
        assert_eq!(cpu_share(before, after, 4), 90 * 4000 / 200);
        assert_eq!(cpu_share(after, after, 4), 0);
        assert_eq!(cpu_share(after, before, 4), 0, "counters that decreased count as no load");
    }

    #[test]
    fn main_interface_has_the_best_default_route() {
        let route = |(name, metric, is_specific): (&str, u32, bool)| Route {
            is_specific,
            metric,
            interface: name.to_owned(),
        };
        let (all, net) = (false, true);
        for (routes, expected) in [
            (vec![("wlan0", 600, all), ("eth0", 100, all), ("docker0", 0, net)], Some("eth0")),
            (vec![("eth0", 0, net), ("eth0", 5, net)], Some("eth0")),
            (vec![("eth0", 0, net), ("eth1", 0, net)], None),
            (vec![], None),
        ] {
            let table: Vec<Route> = routes.into_iter().map(route).collect();
            assert_eq!(select_main_interface(&table), expected, "{table:?}");
        }
    }

    #[test]
    fn interface_has_its_addresses() {
        let loopback = interface_with(Ipv4Addr::LOCALHOST.into()).unwrap();
        let loopback = ipv4_addresses(&loopback).unwrap().unwrap();
        assert!(loopback.contains(&Ipv4Addr::LOCALHOST), "{loopback:?}");
        assert_eq!(ipv4_addresses("no-such-link").unwrap(), None);
    }

    #[test]
    fn this_machine_is_measured() {
        let machine = facts().unwrap();
        assert!(machine.cores >= 1 && machine.memory.0 > 1 << 20, "{machine:?}");
        main_interface().unwrap();
        let mut meter = Meter::default();
        for _ in 0..2 {
            let load = meter.measure().unwrap();
            assert!(load.cpu.0 <= u64::from(machine.cores) * 1000, "{load:?}");
            assert!(load.memory_available.0 > 0 && load.memory_available < machine.memory);
        }
    }
}
