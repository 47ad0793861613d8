//! Selects how to ask the init of a container to halt. Every init has its own way, and the kernel drops signals to an
//! init that does not handle them. This module only selects the request. The keeper kills the container if the request
//! has no effect in time.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use scrap_host_os::processes::{POWER_FAILURE, Process};

/// `SIGRTMIN+3`, as numbered by the C library of systemd.
const SYSTEMD_HALTS: i32 = 37;

/// How to ask an init to halt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HaltMethod {
    /// Send this signal.
    Signal(Signal),
    /// Run the halt command of LXC, which sends the real-time signal of systemd. The keeper cannot send it itself.
    Program,
    /// Run this command inside the container.
    Inside(&'static [&'static str]),
    /// The init handles no suitable signal, or not yet. Outside a container such a signal would have ended it, so there
    /// is no reason to wait.
    Unsupported,
}

/// Returns the signal mask in a line of `/proc/<pid>/status`.
fn signal_mask(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or(0)
}

/// Selects the way for an init from the name of its executable, its own name, and the contents of its
/// `/proc/<pid>/status`.
fn select_halt_method(file: &str, name: &str, status: &str) -> HaltMethod {
    // A program can also block a signal and take it from the queue. A shell only blocks signals while it starts a
    // program, and the request would be lost.
    let is_busybox_init = file == "busybox" && ["init", "linuxrc"].contains(&name);
    let is_shell = ["busybox", "sh", "dash", "bash"].contains(&file) && !is_busybox_init;
    let blocked = if is_shell { 0 } else { signal_mask(status, "SigBlk") };
    let handled = signal_mask(status, "SigCgt") | blocked;
    let handles = |signal: i32| {
        let bit = u32::try_from(signal.saturating_sub(1)).ok();
        bit.and_then(|bit| handled.checked_shr(bit)).is_some_and(|bits| bits & 1 == 1)
    };
    match file {
        "systemd" if handles(SYSTEMD_HALTS) => HaltMethod::Program,
        "systemd" => HaltMethod::Unsupported,
        "busybox" if is_busybox_init => {
            // While busybox waits for USR2 with `sigtimedwait`, no mask shows it. But it installs its handler for TSTP
            // when it begins to wait.
            let waits = handles(Signal::USR2.as_raw()) || handles(Signal::TSTP.as_raw());
            if waits { HaltMethod::Signal(Signal::USR2) } else { HaltMethod::Unsupported }
        }
        // LXC blocks all signals until it executes the init. A signal would be lost.
        "lxc-start" => HaltMethod::Unsupported,
        // SysV init does not halt on a signal.
        "init" => HaltMethod::Inside(&["/sbin/telinit", "0"]),
        _ => {
            let all = [Some(Signal::TERM), POWER_FAILURE, Some(Signal::INT)];
            let signal = all.into_iter().flatten().find(|one| handles(one.as_raw()));
            signal.map_or(HaltMethod::Unsupported, HaltMethod::Signal)
        }
    }
}

/// Returns the way to ask this init to halt. Returns [`HaltMethod::Unsupported`] if the process is gone.
pub(super) fn halt_method(init: Process) -> HaltMethod {
    let read = |name: &str| fs::read(format!("/proc/{}/{name}", init.pid)).unwrap_or_default();
    let file = fs::read_link(format!("/proc/{}/exe", init.pid)).unwrap_or_default();
    let file = file.file_name().unwrap_or_default().to_string_lossy();
    let arguments = read("cmdline");
    let first = arguments.split(|byte| *byte == 0).next().unwrap_or_default();
    let first = String::from_utf8_lossy(first);
    let name = Path::new(&*first).file_name().unwrap_or_default().to_string_lossy();
    let status = read("status");
    let status = String::from_utf8_lossy(&status);
    select_halt_method(file.trim_end_matches(" (deleted)"), &name, &status)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn halt_method_depends_on_the_init() {
        let nothing = "SigBlk:\t0000000000000000\nSigCgt:\t0000000000000000\n";
        let caught = |signal: Signal| format!("SigCgt:\t{:016x}\n", 1_u64 << (signal.as_raw() - 1));
        let blocked =
            |signal: Signal| format!("SigBlk:\t{:016x}\n", 1_u64 << (signal.as_raw() - 1));
        for (file, name, status, way) in [
            ("systemd", "init", "SigBlk:\t7be3c0fe28014a03\n".to_owned(), HaltMethod::Program),
            ("systemd", "init", nothing.to_owned(), HaltMethod::Unsupported),
            ("busybox", "init", blocked(Signal::USR2), HaltMethod::Signal(Signal::USR2)),
            ("busybox", "init", caught(Signal::USR2), HaltMethod::Signal(Signal::USR2)),
            ("busybox", "init", caught(Signal::TSTP), HaltMethod::Signal(Signal::USR2)),
            ("busybox", "init", caught(Signal::TERM), HaltMethod::Unsupported),
            ("busybox", "sh", nothing.to_owned(), HaltMethod::Unsupported),
            ("busybox", "sh", caught(Signal::TERM), HaltMethod::Signal(Signal::TERM)),
            ("busybox", "sh", blocked(Signal::TERM), HaltMethod::Unsupported),
            ("init", "init", nothing.to_owned(), HaltMethod::Inside(&["/sbin/telinit", "0"])),
            ("lxc-start", "lxc-start", blocked(Signal::TERM), HaltMethod::Unsupported),
            ("tini", "tini", blocked(Signal::POWER), HaltMethod::Signal(Signal::POWER)),
            ("python3", "python3", caught(Signal::INT), HaltMethod::Signal(Signal::INT)),
            ("", "", String::new(), HaltMethod::Unsupported),
        ] {
            assert_eq!(select_halt_method(file, name, &status), way, "{file} {name} {status}");
        }
    }
}
