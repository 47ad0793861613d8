//! Reads the size, the load, the batteries and the routes of this machine from `/proc` and `/sys`.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};

use nix::sys::socket::LinkAddr;
use scrap_schema::unit::Bytes;

use crate::sys::{Route, Ticks};

pub(crate) fn total_memory() -> io::Result<Bytes> {
    read_meminfo("MemTotal:")
}

/// Includes the cache of ZFS, which the kernel counts as used although ZFS releases it on demand.
pub(crate) fn available_memory() -> io::Result<Bytes> {
    // The file exists only with the module of OpenZFS.
    let arcstats = fs::read_to_string("/proc/spl/kstat/zfs/arcstats").unwrap_or_default();
    Ok(Bytes(read_meminfo("MemAvailable:")?.0.saturating_add(releasable_cache(&arcstats))))
}

/// Returns by how many bytes the cache of ZFS can shrink. Each line has a name, a type and a value.
fn releasable_cache(arcstats: &str) -> u64 {
    let value = |name: &str| {
        let mut lines = arcstats.lines().map(str::split_ascii_whitespace);
        lines.find_map(|mut words| {
            (words.next()? == name).then(|| words.nth(1)?.parse::<u64>().ok())?
        })
    };
    value("size").zip(value("c_min")).map_or(0, |(size, min)| size.saturating_sub(min))
}

pub(crate) fn ticks() -> io::Result<Ticks> {
    parse_ticks(&read("/proc/stat")?).ok_or_else(|| unreadable_file("/proc/stat"))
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

pub(crate) fn battery() -> Option<String> {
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

pub(crate) fn routes() -> io::Result<Vec<Route>> {
    Ok(parse_routes(&read("/proc/net/route")?))
}

/// Reads lines with `interface destination gateway flags references use metric mask …` after a heading.
fn parse_routes(table: &str) -> Vec<Route> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [interface, _, _, _, _, _, metric, mask, ..] = fields[..] else { return None };
        let (metric, interface) = (metric.parse().ok()?, interface.to_owned());
        Some(Route { is_specific: mask != "00000000", metric, interface })
    });
    routes.filter(|route| route.interface != "*").collect()
}

pub(crate) fn is_ethernet(link: &LinkAddr) -> bool {
    link.hatype() == libc::ARPHRD_ETHER
}

/// Returns the destination of a broadcast from an address. The source address selects the interface.
pub fn broadcast_address(_: Ipv4Addr) -> io::Result<Ipv4Addr> {
    Ok(Ipv4Addr::BROADCAST)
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
    fn busy_time_excludes_idle_and_waiting_time() {
        let stat = "cpu  100 0 100 700 100 0 0 0 50 0\ncpu0 1 2 3\nintr 5\n";
        assert_eq!(parse_ticks(stat), Some(Ticks { busy: 200, all: 1000 }));
        assert_eq!(parse_ticks("cpu  1 2\n"), None);
    }

    #[test]
    fn routes_without_an_interface_are_omitted() {
        let table = "Iface\neth0 0 0 1 0 0 5 00FFFFFF 0\n* 0 0 1 0 0 0 00000000 0\nwlan0 0 0 1 0 0 6 00000000 0\n";
        let route =
            |is_specific, metric, name: &str| Route { is_specific, metric, interface: name.into() };
        assert_eq!(parse_routes(table), [route(true, 5, "eth0"), route(false, 6, "wlan0")]);
    }

    #[test]
    fn memory_is_read_by_its_name() {
        let text = "MemTotal:       16 kB\nMemFree: 3 kB\nMemAvailable:   8 kB\n";
        assert_eq!(parse_meminfo_field(text, "MemTotal:"), Some(Bytes(16 << 10)));
        assert_eq!(parse_meminfo_field(text, "MemAvailable:"), Some(Bytes(8 << 10)));
        assert_eq!(parse_meminfo_field(text, "Swap:"), None);
    }

    #[test]
    fn cache_of_zfs_is_available_above_its_minimum() {
        let head =
            "9 1 0x01 147 39984 5 6\nname type data\nsize_x 4 7\nc 4 900\nc_min      4    100\n";
        for (rest, expected) in [("size  4  800\nhdr_size 4 9\n", 700), ("size 4 60\n", 0), ("", 0)]
        {
            assert_eq!(releasable_cache(&format!("{head}{rest}")), expected, "{rest}");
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
}
