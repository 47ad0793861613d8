//! Emulates the programs of FreeBSD that the runtime runs on the host. Rejects every other command line.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::{STATE, create, is_alive, namespace_option, output};

/// The devices of the emulated host, with their minor numbers. `zfs` stands for those that a jail must not get.
const DEVICES: [(&str, u32); 5] =
    [("null", 3), ("zero", 5), ("random", 8), ("urandom", 9), ("zfs", 3)];
/// A file system that contains this file cannot be unmounted.
const BUSY: &str = ".busy";

pub fn run(command: &[String]) -> io::Result<String> {
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    let silent = |result: io::Result<()>| result.map(|()| String::new());
    match words.as_slice() {
        ["sysctl", "-n", "kern.racct.enable" | "kern.features.vimage"] => Ok("1\n".to_owned()),
        ["jail", "-q", "-c", parameters @ ..] => {
            let get = |key: &str| {
                let mut pairs = parameters.iter().filter_map(|it| it.split_once('='));
                pairs.find(|pair| pair.0 == key).map(|pair| pair.1).ok_or_else(|| unknown(&words))
            };
            silent(create(get("name")?, get("path")?, get("host.hostname")?))
        }
        ["ifconfig", "-j", name, "lo0", ..] if is_alive(name) => {
            output(&["nsenter", &namespace_option(name, "net"), "ip", "link", "set", "lo", "up"])
        }
        ["timeout", "-s", "KILL", _, "sockstat", .., "-j", name] if is_alive(name) => {
            list_sockets(name)
        }
        ["mount", "-p"] => fs::read_to_string("/proc/self/mounts"),
        ["mount", "-t", "devfs", "-o", option, "devfs", path] => {
            let ruleset = option.strip_prefix("ruleset=").ok_or_else(|| unknown(&words))?;
            silent(mount_devices(ruleset, path))
        }
        ["mount", "-t", "fdescfs", "fdescfs", path] => {
            output(&["mount", "-t", "tmpfs", "fd", path])
        }
        ["mount", "-t", "nullfs", "-o", options @ ("ro,nosuid" | "nosuid"), from, path] => {
            output(&["mount", "-o", &format!("bind,{options}"), from, path])
        }
        ["umount", "-f", path] if Path::new(path).join(BUSY).exists() => {
            Err(io::Error::other(format!("umount: unmount of {path} failed: Device busy")))
        }
        ["umount", "-f", path] => output(&["umount", "-l", path]),
        ["devfs", "-m", dev, "rule", "apply", "path", name, "unhide"] => {
            let (from, to) = (format!("/dev/{name}"), format!("{dev}/{name}"));
            match Path::new(&from).is_dir() {
                true => silent(fs::create_dir_all(to)),
                false => output(&["cp", "-a", &from, &to]),
            }
        }
        ["devfs", "rule", "-s", set, "show"] => list(&ruleset(set)),
        ["devfs", "rule", "-s", set, "add", rule @ ..] => {
            let number = rule.first().ok_or_else(|| unknown(&words))?;
            silent(store(&ruleset(set), &format!("{number:0>5}"), &rule.join(" ")))
        }
        ["rctl", "-a", rule] => match rule.split(':').collect::<Vec<_>>().as_slice() {
            ["jail", name, resource, _] => silent(store(&limits(name), resource, rule)),
            _ => Err(unknown(&words)),
        },
        ["rctl", "-r", filter] => {
            let name = filter.strip_prefix("jail:").ok_or_else(|| unknown(&words))?;
            silent(fs::remove_dir_all(limits(name)))
        }
        ["rctl", filter] => {
            list(&limits(filter.strip_prefix("jail:").ok_or_else(|| unknown(&words))?))
        }
        _ => Err(unknown(&words)),
    }
}

fn unknown(words: &[&str]) -> io::Error {
    io::Error::other(format!("the emulation of jails cannot run `{}`", words.join(" ")))
}

fn ruleset(number: &str) -> PathBuf {
    Path::new(STATE).join("rulesets").join(number)
}

fn limits(jail: &str) -> PathBuf {
    Path::new(STATE).join("limits").join(jail)
}

/// Stores or replaces a rule atomically.
fn store(folder: &Path, key: &str, rule: &str) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let new = Path::new(STATE).join(format!("new.{}", rustix::thread::gettid().as_raw_nonzero()));
    writeln!(fs::File::create(&new)?, "{rule}")?;
    fs::rename(new, folder.join(key))
}

/// Returns the rules in a folder in the order of their keys.
fn list(folder: &Path) -> io::Result<String> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    files.iter().map(fs::read_to_string).collect()
}

/// Mounts the devices that a ruleset shows. A ruleset that does not exist shows all.
fn mount_devices(number: &str, path: &str) -> io::Result<()> {
    let rules = list(&ruleset(number))?;
    output(&["mount", "-t", "tmpfs", "-o", "mode=555", "devfs", path])?;
    fs::create_dir(Path::new(path).join("fd"))?;
    for (name, minor) in DEVICES {
        if !rules.contains(" hide\n") || rules.contains(&format!(" path {name} unhide\n")) {
            let (device, mode) = (Path::new(path).join(name), Mode::from_raw_mode(0o666));
            mknodat(CWD, &device, FileType::CharacterDevice, mode, makedev(1, minor))?;
            rustix::fs::chmod(&device, mode)?;
        }
    }
    Ok(())
}

fn list_sockets(jail: &str) -> io::Result<String> {
    let sockets = output(&["nsenter", &namespace_option(jail, "net"), "ss", "-Hltn"])?;
    let addresses = sockets.lines().filter_map(|line| line.split_ascii_whitespace().nth(3));
    Ok(addresses.map(|address| format!("? ? ? ? tcp46 {address} *:*\n")).collect())
}
