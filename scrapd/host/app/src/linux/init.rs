//! The init of a service with `init`. It is this program, mounted into the service, so it has no right and no file that
//! the service lacks.

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use nix::libc;
use nix::sys::signal::SigSet;
use nix::sys::signalfd::SignalFd;
use rustix::process::{Pid, WaitOptions};

use super::{Context as _, NOT_EXECUTABLE, NOT_FOUND, Result};
use crate::PROGRAM;

/// The directory of the init in the service. `/dev` is writable even if the root is not.
const FOLDER: &str = "/dev/.init";

/// The files that the init needs, each with its path in the service, and the words that precede the command.
pub(super) struct Init {
    pub(super) files: Vec<(PathBuf, String)>,
    pub(super) words: Vec<String>,
}

impl Init {
    /// A program that is not static brings its libraries, because the image can have others, or none.
    pub(super) fn find() -> Result<Self> {
        let program = format!("{FOLDER}/init");
        let mut init = Self { files: vec![(PROGRAM.into(), program.clone())], words: Vec::new() };
        let maps =
            fs::read_to_string("/proc/self/maps").cannot("list the libraries of the init")?;
        for path in maps.lines().filter_map(|line| line.split_whitespace().nth(5)) {
            let name = path.rsplit('/').next().unwrap_or_default();
            let Some((stem, version)) = name.split_once(".so.") else { continue };
            let target =
                format!("{FOLDER}/{stem}.so.{}", version.split('.').next().unwrap_or_default());
            if stem.starts_with("ld-") {
                init.words = vec![target.clone(), "--library-path".to_owned(), FOLDER.to_owned()];
            }
            init.files.push((path.into(), target));
        }
        init.files.dedup();
        init.words.extend([&program, "service", "init"].map(str::to_owned));
        Ok(init)
    }
}

/// Runs the command of the service, passes signals on to it, and reaps orphans. Returns its exit status.
#[expect(clippy::disallowed_methods, reason = "the program of the service, with its environment")]
pub(super) fn run(program: &str, args: &[&str]) -> Result<ExitCode> {
    let child = match std::process::Command::new(program).args(args).spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            let _ = writeln!(io::stderr(), "cannot run `{program}`: {error}");
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            return Ok(ExitCode::from(if is_missing { NOT_FOUND } else { NOT_EXECUTABLE }));
        }
    };
    // Only now, because the child would inherit the mask.
    let signals = SigSet::all();
    signals.thread_block().cannot("block signals")?;
    let signals = SignalFd::new(&signals).cannot("receive signals")?;
    loop {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if pid == child {
                let code = status.exit_status().or(status.terminating_signal().map(|it| 128 + it));
                return Ok(ExitCode::from(code.and_then(|it| u8::try_from(it).ok()).unwrap_or(1)));
            }
        }
        match signals.read_signal().ok().flatten().map(|it| it.ssi_signo.cast_signed()) {
            Some(libc::SIGCHLD) | None => (),
            Some(signal) => send(child, signal),
        }
    }
}

#[expect(unsafe_code, reason = "the safe wrappers have no real-time signals")]
fn send(to: Pid, signal: i32) {
    // SAFETY: the call takes no pointer, and affects only another process.
    unsafe { libc::kill(to.as_raw_pid(), signal) };
}
