//! Reads the size and the load of this machine, its batteries, and its network interfaces.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use scrap_schema::node::MacAddress;
use scrap_schema::unit::{Bytes, MilliCpu};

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

/// Returns the properties of this machine.
///
/// # Errors
/// If the operating system does not report them or is not supported.
pub fn facts() -> io::Result<Machine> {
    let cores = std::thread::available_parallelism()?;
    Ok(Machine {
        cores: u32::try_from(cores.get()).unwrap_or(u32::MAX),
        memory: read_meminfo("MemTotal:")?,
        architecture: std::env::consts::ARCH,
        os: std::env::consts::OS,
    })
}

/// Measures the load between two calls.
#[derive(Debug, Default)]
pub struct Meter {
    last: Ticks,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Ticks {
    busy: u64,
    all: u64,
}

impl Meter {
    /// Returns the load since the last call.
    ///
    /// # Errors
    /// If the operating system does not report it or is not supported.
    pub fn measure(&mut self) -> io::Result<MachineLoad> {
        let ticks =
            parse_ticks(&read("/proc/stat")?).ok_or_else(|| unreadable_file("/proc/stat"))?;
        let cores = std::thread::available_parallelism()?.get() as u64;
        let cpu = MilliCpu(cpu_share(self.last, ticks, cores));
        self.last = ticks;
        Ok(MachineLoad { cpu, memory_available: read_meminfo("MemAvailable:")? })
    }
}

/// Returns the processor time between two readings in thousandths of a core.
fn cpu_share(before: Ticks, after: Ticks, cores: u64) -> u64 {
    let busy = after.busy.saturating_sub(before.busy);
    let all = after.all.saturating_sub(before.all).max(1);
    let thousandths = u128::from(busy) * 1000 * u128::from(cores) / u128::from(all);
    u64::try_from(thousandths).unwrap_or(u64::MAX).min(cores.saturating_mul(1000))
}

/// Sums up all processors: `cpu user nice system idle iowait irq softirq steal …`. The time of guests is part of
/// `user`.
fn parse_ticks(stat: &str) -> Option<Ticks> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let fields = line.split_ascii_whitespace().take(8).map(|field| field.parse::<u64>().ok());
    let fields = fields.collect::<Option<Vec<u64>>>()?;
    let all = fields.iter().fold(0, |sum: u64, field| sum.saturating_add(*field));
    let idle = fields.get(3)?.saturating_add(*fields.get(4)?);
    Some(Ticks { busy: all.saturating_sub(idle), all })
}

/// Returns the name of a battery or UPS that powers this machine, or `None`. Batteries of devices such as a keyboard do
/// not count.
#[must_use]
pub fn battery() -> Option<String> {
    find_battery(Path::new("/sys/class/power_supply"))
}

fn find_battery(folder: &Path) -> Option<String> {
    let entries = fs::read_dir(folder).ok()?;
    let mut names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.find(|name| {
        let read = |file| fs::read_to_string(folder.join(name).join(file)).unwrap_or_default();
        matches!(read("type").trim(), "Battery" | "UPS") && read("scope").trim() != "Device"
    })
}

/// Returns the interface of the IPv4 default route. Without such a route, returns the only interface that has routes.
///
/// # Errors
/// If the operating system does not report its routes.
pub fn main_interface() -> io::Result<Option<String>> {
    Ok(parse_main_interface(&read("/proc/net/route")?).map(str::to_owned))
}

/// Reads lines with `interface destination gateway flags references use metric mask …` after a heading.
fn parse_main_interface(routes: &str) -> Option<&str> {
    let routes = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [interface, _, _, _, _, _, metric, mask, ..] = fields[..] else { return None };
        Some((mask != "00000000", metric.parse::<u32>().ok()?, interface))
    });
    let routes: Vec<_> = routes.filter(|(.., interface)| *interface != "*").collect();
    let (is_specific, _, best) = *routes.iter().min()?;
    (!is_specific || routes.iter().all(|(.., interface)| *interface == best)).then_some(best)
}

/// Returns the IPv4 addresses of a network interface, the primary one first, or `None` if there is no such interface.
/// Omits link-local addresses, which a machine gives itself while it has none from DHCP.
///
/// # Errors
/// If the operating system does not report them.
#[cfg(target_os = "linux")]
pub fn ipv4_addresses(interface: &str) -> io::Result<Option<Vec<Ipv4Addr>>> {
    let (mut exists, mut addresses) = (false, Vec::new());
    for found in nix::ifaddrs::getifaddrs()?.filter(|found| found.interface_name == interface) {
        exists = true;
        let address = found.address.as_ref().and_then(|address| address.as_sockaddr_in());
        addresses.extend(address.map(|v4| v4.ip()).filter(|address| !address.is_link_local()));
    }
    Ok(exists.then_some(addresses))
}

/// Not supported on this operating system.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub fn ipv4_addresses(_: &str) -> io::Result<Option<Vec<Ipv4Addr>>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the network interface that has this address.
#[cfg(target_os = "linux")]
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
#[cfg(target_os = "linux")]
pub(crate) fn mac_address(interface: &str) -> Option<MacAddress> {
    let links = nix::ifaddrs::getifaddrs().ok()?.filter(|found| found.interface_name == interface);
    let mut links = links.filter_map(|found| found.address?.as_link_addr().copied());
    links.find(|link| link.hatype() == nix::libc::ARPHRD_ETHER)?.addr().map(MacAddress)
}

/// Not supported on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn interface_with(_: IpAddr) -> Option<String> {
    None
}

/// Not supported on this operating system.
#[cfg(not(target_os = "linux"))]
pub(crate) fn mac_address(_: &str) -> Option<MacAddress> {
    None
}

fn read_meminfo(name: &str) -> io::Result<Bytes> {
    let path = "/proc/meminfo";
    parse_meminfo_field(&read(path)?, name).ok_or_else(|| unreadable_file(path))
}

fn parse_meminfo_field(meminfo: &str, name: &str) -> Option<Bytes> {
    let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = rest.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(Bytes(kib.saturating_mul(1024)))
}

fn read(path: &str) -> io::Result<String> {
    if cfg!(not(target_os = "linux")) {
        let os = std::env::consts::OS;
        let why = format!("measuring the machine is not supported on {os}");
        return Err(io::Error::new(io::ErrorKind::Unsupported, why));
    }
    fs::read_to_string(path)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {path}: {error}")))
}

fn unreadable_file(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{path} has an unexpected format"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_load_is_non_idle_time() {
        let stat = |line: &str| parse_ticks(&format!("{line}\ncpu0 1 2 3\nintr 5\n")).unwrap();
        let before = stat("cpu  100 0 100 700 100 0 0 0 50 0");
        let after = stat("cpu  150 10 120 800 110 5 5 0 90 0");
        assert_eq!(before, Ticks { busy: 200, all: 1000 });
        assert_eq!(cpu_share(before, after, 4), 90 * 4000 / 200);
        assert_eq!(cpu_share(after, after, 4), 0);
        assert_eq!(cpu_share(after, before, 4), 0, "counters that decreased count as no load");
        assert_eq!(parse_ticks("cpu  1 2\n"), None);
    }

    #[test]
    fn memory_is_read_by_its_name() {
        let text = "MemTotal:       16 kB\nMemFree: 3 kB\nMemAvailable:   8 kB\n";
        assert_eq!(parse_meminfo_field(text, "MemTotal:"), Some(Bytes(16 << 10)));
        assert_eq!(parse_meminfo_field(text, "MemAvailable:"), Some(Bytes(8 << 10)));
        assert_eq!(parse_meminfo_field(text, "Swap:"), None);
    }

    #[test]
    fn main_interface_has_the_best_default_route() {
        let route = |(name, metric, mask)| format!("{name}\t0\t0\t1\t0\t0\t{metric}\t{mask}\t0\n");
        let (all, net) = ("00000000", "00FFFFFF");
        for (routes, expected) in [
            (vec![("wlan0", 600, all), ("eth0", 100, all), ("docker0", 0, net)], Some("eth0")),
            (vec![("eth0", 0, net), ("eth0", 5, net), ("*", 0, all)], Some("eth0")),
            (vec![("eth0", 0, net), ("eth1", 0, net)], None),
            (vec![], None),
        ] {
            let table: String = routes.into_iter().map(route).collect();
            assert_eq!(parse_main_interface(&format!("Iface\n{table}")), expected, "{table}");
        }
    }

    #[test]
    fn only_a_battery_of_the_machine_counts() {
        for (kind, scope, expected) in [
            ("Battery\n", None, Some("BAT0")),
            ("Battery\n", Some("System\n"), Some("BAT0")),
            ("UPS\n", None, Some("BAT0")),
            ("Battery\n", Some("Device\n"), None),
            ("Mains\n", None, None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let supply = folder.path().join("BAT0");
            fs::create_dir(&supply).unwrap();
            fs::write(supply.join("type"), kind).unwrap();
            if let Some(scope) = scope {
                fs::write(supply.join("scope"), scope).unwrap();
            }
            let found = find_battery(folder.path());
            assert_eq!(found.as_deref(), expected, "{kind:?} {scope:?}");
        }
        assert_eq!(find_battery(Path::new("/no/such/folder")), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn interface_has_its_addresses() {
        let loopback = ipv4_addresses("lo").unwrap().unwrap();
        assert!(loopback.contains(&Ipv4Addr::LOCALHOST), "{loopback:?}");
        assert_eq!(ipv4_addresses("no-such-link").unwrap(), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_machine_is_measured() {
        let machine = facts().unwrap();
        assert!(machine.cores >= 1 && machine.memory.0 > 1 << 20, "{machine:?}");
        let mut meter = Meter::default();
        for _ in 0..2 {
            let load = meter.measure().unwrap();
            assert!(load.cpu.0 <= u64::from(machine.cores) * 1000, "{load:?}");
            assert!(load.memory_available.0 > 0 && load.memory_available < machine.memory);
        }
    }
}
