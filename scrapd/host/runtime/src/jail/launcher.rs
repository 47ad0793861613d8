//! The launcher of a jail: the program that its keeper supervises. It runs on the host, creates the jail, and starts
//! the rc scripts or the program of the grain. `SIGTERM` asks it to shut the jail down. If it hangs or dies, the keeper
//! ends the jail.

use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, ExitStatus};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};
use scrap_host_os::{clock, jail_kernel, processes, sys};
use scrap_schema::unit::Span;

use super::inside::{self, Task};
use super::spec::{self, JailSpec, SPEC, START_RESULT};
use super::{commands, resources};
use crate::keeper::protocol::StartReply;
use crate::keeper::sigterm;

/// First argument of `scrap-keeper` as a launcher.
pub(super) const MODE: &str = "jail";
const BOOT: [&str; 2] = ["/bin/sh", "/etc/rc"];
/// The argument is the kind of shutdown, which scripts can read in `rc_shutdown`.
const SHUTDOWN: [&str; 3] = ["/bin/sh", "/etc/rc.shutdown", "jail"];
/// Time for the processes that the rc scripts have not stopped. jail(8) uses the same.
const STRAGGLERS: Span = Span::from_secs(10);

struct Launcher<'a> {
    folder: &'a Path,
    spec: JailSpec,
}

pub(super) fn main(folder: &Path) -> ExitCode {
    sigterm::install_handler();
    let launched = spec::read(folder, SPEC).and_then(|spec| Launcher { folder, spec }.run());
    let status = match launched {
        Ok(status) => status,
        Err(error) => {
            log(&error.to_string());
            return ExitCode::FAILURE;
        }
    };
    // A shell reports a signal in the same way.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Writes a line to the log of the grain.
fn log(text: &str) {
    let _ = writeln!(io::stderr(), "jail: {text}");
}

impl Launcher<'_> {
    fn run(&self) -> io::Result<ExitStatus> {
        let first = match self.start() {
            Ok(first) => first,
            Err(reply) => {
                spec::write(self.folder, START_RESULT, &reply)?;
                return Err(io::Error::other(reply.to_string()));
            }
        };
        // Without the result, the daemon gives up the start. A restart does not need it.
        let _ = spec::write(self.folder, START_RESULT, &StartReply::Started);
        let ended = match self.spec.command.is_empty() {
            true => self.supervise_system(first),
            false => supervise_program(first),
        };
        // A dying jail can keep its interface for minutes. The network backend replaces it if this fails.
        let _ = resources::run_all(&self.spec.disconnect);
        jail_kernel::remove(&self.spec.name)?;
        ended
    }

    fn start(&self) -> Result<Child, StartReply> {
        resources::set_up(&self.spec).map_err(StartReply::failed("cannot create its jail"))?;
        let command = match self.spec.command.is_empty() {
            true => commands::words(&BOOT),
            false => self.spec.command.clone(),
        };
        let program = command.first().cloned().unwrap_or_default();
        let found = self.spawn(&Task::Find(program.clone())).and_then(|mut it| it.wait());
        let started = found.and_then(inside::result).and_then(|()| self.spawn(&Task::run(command)));
        started.map_err(|error| StartReply::program(program, &error))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the one place where a launcher starts a program"
    )]
    fn spawn(&self, task: &Task) -> io::Result<Child> {
        Command::new(processes::own_program()?).args(task.arguments(self.folder)?).spawn()
    }

    /// `/etc/rc` ends after it has started the services. From then on, the jail runs as long as it has a process.
    fn supervise_system(&self, mut rc: Child) -> io::Result<ExitStatus> {
        let booted = wait_for_child(&mut rc)?;
        if let Some(status) = booted {
            if self.wait_until_empty(sigterm::take_received)? {
                log(
                    "no process is left; enable a service in /etc/rc.conf. To edit this file, run the jail with `command: [/bin/sleep, '3600']` in its manifest",
                );
                return Ok(status);
            }
        } else {
            kill_process(Pid::from_child(&rc), Signal::TERM)?;
        }
        let status = self.spawn(&Task::run(commands::words(&SHUTDOWN)))?.wait()?;
        for process in processes::jail_members(&self.spec.name)? {
            process.signal(Signal::TERM);
        }
        let limit = clock::boot_time() + STRAGGLERS;
        if !self.wait_until_empty(|| clock::boot_time() >= limit)? {
            log(&format!(
                "killing the processes that still run {STRAGGLERS} after /etc/rc.shutdown"
            ));
        }
        Ok(status)
    }

    /// Returns whether the jail has become empty before the wait was given up.
    fn wait_until_empty(&self, give_up: impl Fn() -> bool) -> io::Result<bool> {
        let mut searches_without_result = 0;
        // A search can miss a daemon that forks and exits at this moment.
        while searches_without_result < 2 {
            let members = processes::jail_members(&self.spec.name)?;
            let Some(oldest) = members.into_iter().min_by_key(|process| process.started) else {
                searches_without_result += 1;
                continue;
            };
            searches_without_result = 0;
            while oldest.is_alive() {
                if give_up() {
                    return Ok(false);
                }
                pause_for_exit(Pid::from_raw(oldest.pid));
            }
        }
        Ok(true)
    }
}

/// Waits for the program of the grain, and passes the request to end on to it.
fn supervise_program(mut program: Child) -> io::Result<ExitStatus> {
    if let Some(status) = wait_for_child(&mut program)? {
        return Ok(status);
    }
    kill_process(Pid::from_child(&program), Signal::TERM)?;
    program.wait()
}

/// Returns how a child has ended, or `None` if the launcher was asked to end before that.
fn wait_for_child(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    loop {
        let status = child.try_wait()?;
        if status.is_some() || sigterm::take_received() {
            return Ok(status);
        }
        pause_for_exit(Some(Pid::from_child(child)));
    }
}

/// Pauses until a process ends or a signal arrives, at most for a second.
fn pause_for_exit(pid: Option<Pid>) {
    // An interrupted pause is only shorter.
    let _ = match pid.and_then(|pid| sys::process::watch(pid).ok()) {
        Some(exit) => poll(
            &mut [PollFd::new(&exit, PollFlags::IN)],
            Some(&Timespec { tv_sec: 1, tv_nsec: 0 }),
        ),
        None => poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 20_000_000 })),
    };
}
