//! Entry point of `scrap-guard`. Opens, locks and allocates everything that the guard needs before it begins to watch.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use scrap_host_os::clock;
use scrap_host_os::priority::{self, Priority};
use scrap_host_os::processes::{self, Process};
use scrap_schema::unit::Span;

use super::Privileges;
use super::shared_state::SharedState;
use super::signals::ShutdownSignals;
use super::sweep::Sweep;
use super::watch::Watch;
use super::watchdog::Watchdog;

/// Entry point of the binary `scrap-guard BOARD [WATCHDOG WITHIN_MS]`. If the guard cannot watch, it writes the reason
/// to standard error.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let watchdog = match arguments.as_slice() {
        [_] => None,
        [_, device, timeout] => {
            let timeout = timeout.to_str().and_then(|timeout| timeout.parse().ok());
            let Some(timeout) = timeout else { return ExitCode::from(2) };
            Some((PathBuf::from(device), Span::from_ms(timeout)))
        }
        _ => return ExitCode::from(2),
    };
    let Some(shared_state) = arguments.first() else { return ExitCode::from(2) };
    match prepare(Path::new(shared_state), watchdog) {
        Ok(Some(watch)) => {
            watch.run();
            ExitCode::SUCCESS
        }
        // There is another guard.
        Ok(None) => ExitCode::SUCCESS,
        Err(why) => {
            use std::io::Write as _;
            let _ = writeln!(std::io::stderr(), "{why}");
            ExitCode::FAILURE
        }
    }
}

fn prepare(path: &Path, watchdog: Option<(PathBuf, Span)>) -> Result<Option<Watch>, String> {
    let with_message = |message: &str| {
        let message = message.to_owned();
        move |error: std::io::Error| format!("{message}: {error}")
    };
    let shared_state =
        SharedState::open(path).map_err(with_message("cannot open the shared state"))?;
    if !shared_state.lock().map_err(with_message("cannot lock the shared state"))? {
        return Ok(None);
    }
    let _ = rustix::process::setsid();
    // Block the signals before the watchdog is opened, so that a clean end disarms it.
    let signals = ShutdownSignals::new();
    // Do not prevent a file system from being unmounted.
    let _ = rustix::process::chdir("/");
    let sweep = Sweep::new().map_err(with_message("cannot list the processes of this machine"))?;
    let watchdog = watchdog.map(|(device, timeout)| {
        let message = format!("cannot use the watchdog {}", device.display());
        Watchdog::open(&device, timeout).map_err(with_message(&message))
    });
    let watchdog = watchdog.transpose()?;
    let privileges = Privileges {
        locked: rustix::mm::mlockall(
            rustix::mm::MlockAllFlags::CURRENT | rustix::mm::MlockAllFlags::FUTURE,
        )
        .is_ok(),
        real_time: set_realtime_priority().is_ok()
            || matches!(priority::raise(), Ok(Priority::RealTime)),
        watchdog: watchdog.is_some(),
    };
    let _ = processes::protect_from_oom_kill();
    // Write the heartbeat first, so that a process that reads the pid does not take this guard for a hung one.
    shared_state.record_heartbeat(clock::boot_time(), 0);
    let has = watchdog
        .as_ref()
        .map_or((0, Span::ZERO), |watchdog| (watchdog.device_id(), watchdog.timeout()));
    shared_state.set_watchdog(has.0, has.1);
    shared_state.set_guard(Process::current(), privileges);
    Ok(Some(Watch::new(shared_state, sweep, watchdog, signals)))
}

/// Gives the guard priority over all other processes. It needs little processor time, but it needs it promptly.
fn set_realtime_priority() -> std::io::Result<()> {
    // Higher than the priority of consensus and keepers, which is 1.
    scrap_host_os::priority::set_scheduler(None, libc::SCHED_FIFO, 2)
}
