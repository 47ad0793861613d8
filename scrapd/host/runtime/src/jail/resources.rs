//! Creates and removes what a jail needs on the host: device rules, mounts, limits, and the jail itself. All functions
//! block.

use std::path::Path;
use std::{fs, io};

use scrap_host_os::jail_kernel::{self, run};
use scrap_host_os::processes;

use super::commands::{self, DEV, DEVICES, RULESET};
use super::spec::{CommandLine, JailSpec};
use crate::mounts::create_mountpoint;

/// The sysctls that must be 1, each with the problem and the hint if it is not.
const FEATURES: [(&str, &str); 2] = [
    (
        "kern.racct.enable",
        "the kernel does not account resources, so it cannot limit them: add `kern.racct.enable=1` to /boot/loader.conf and reboot",
    ),
    (
        "kern.features.vimage",
        "the kernel has no virtual network stacks: boot the GENERIC kernel, or one with `options VIMAGE`",
    ),
];

/// Returns what the kernel lacks for jails, with a hint.
pub(super) fn missing_feature() -> Option<&'static str> {
    let is_on =
        |name| run(&commands::words(&["sysctl", "-n", name])).is_ok_and(|it| it.trim() == "1");
    FEATURES.iter().find(|(name, _)| !is_on(name)).map(|(_, problem)| *problem)
}

pub(super) fn run_all(commands: &[CommandLine]) -> io::Result<()> {
    commands.iter().try_for_each(|command| run(command).map(drop))
}

/// Creates the jail without processes. The limits exist before the jail does.
pub(super) fn set_up(spec: &JailSpec) -> io::Result<()> {
    tear_down(spec)?;
    ensure_ruleset()?;
    for (inside, mount) in spec.mounts() {
        create_mountpoint(Path::new(&spec.root), inside, 0)?;
        run(&mount)?;
    }
    check_devices(Path::new(&spec.path(DEV)))?;
    run_all(&spec.unhide_devices())?;
    run_all(&spec.set_limits())?;
    run_all(&spec.create())
}

/// Removes the jail, its mounts and its limits, as far as they exist.
///
/// # Errors
/// If the jail has processes, or if something remains.
pub(super) fn tear_down(spec: &JailSpec) -> io::Result<()> {
    jail_kernel::remove(&spec.name)?;
    let left = processes::jail_members(&spec.name)?.len();
    if left != 0 {
        return Err(io::Error::other(format!("the jail still has {left} processes")));
    }
    let mounted = run(&commands::list_mounts())?;
    for path in spec.mounts().iter().rev().map(|(inside, _)| spec.path(inside)) {
        let mounts =
            mounted.lines().filter(|it| it.split_ascii_whitespace().skip(1).any(|it| it == path));
        for _ in mounts {
            run(&commands::unmount(&path))?;
        }
    }
    // `rctl -r` fails if no rule matches, and both commands fail without resource accounting.
    if run(&spec.list_limits()).is_ok_and(|rules| !rules.trim().is_empty()) {
        run(&spec.remove_limits())?;
    }
    Ok(())
}

/// Adds the missing rules to the ruleset. Never deletes one, because an empty ruleset shows all devices.
fn ensure_ruleset() -> io::Result<()> {
    let wanted = commands::device_rules();
    let present = run(&commands::show_device_rules())?;
    let missing = wanted.iter().filter(|rule| !present.lines().any(|line| line == *rule));
    if present.lines().all(|line| wanted.iter().any(|rule| rule == line)) {
        for rule in missing {
            // Another launcher can add it at the same time. The result is checked below.
            let _ = run(&commands::add_device_rule(rule));
        }
    }
    if run(&commands::show_device_rules())?.lines().eq(&wanted) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the devfs ruleset {RULESET} has other rules than SCRAP needs; give yours another number, and run `devfs rule -s {RULESET} delset`"
    )))
}

/// Returns an error if the mounted devfs shows a device that a jail must not get.
fn check_devices(dev: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dev)? {
        let name = entry?.file_name();
        if !DEVICES.iter().any(|allowed| name == *allowed) {
            let name = name.display();
            return Err(io::Error::other(format!(
                "the jail would get the device `{name}` of the host"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_of_the_host_are_detected() {
        let dev = tempfile::tempdir().unwrap();
        fs::write(dev.path().join("null"), "").unwrap();
        check_devices(dev.path()).unwrap();
        fs::write(dev.path().join("zfs"), "").unwrap();
        assert!(check_devices(dev.path()).unwrap_err().to_string().contains("`zfs`"));
    }
}
