//! Starts the grain's program. The keeper runs its own binary a second time. This process asks the kernel to kill it
//! when the keeper dies, and then executes the program. No shell is used, and the program inherits nothing.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, getpid, getppid};
use scrap_host_os::cgroups::programs;
use scrap_host_os::priority;
use scrap_host_os::processes::{self, TAG};

use super::protocol::KeeperOrder;

/// First argument of the second run.
pub(super) const EXEC_MODE: &str = "become";

/// First argument of a run that executes a program with a terminal.
pub(crate) const TERMINAL: &str = "terminal";

/// Starts the program. Its first process leads a process group of its own.
#[expect(clippy::disallowed_methods, reason = "the one place where a keeper starts its program")]
pub(super) fn start(order: &KeeperOrder, log: &PipeWriter, errors: &PipeWriter) -> io::Result<Pid> {
    let (mut keeper_socket, program_socket) = UnixStream::pair()?;
    let mut command = Command::new(processes::own_program()?);
    command.arg(EXEC_MODE).arg(getpid().to_string()).args(&order.command);
    command.env_clear();
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(&order.env).env(TAG, &order.tag).current_dir(&order.data).process_group(0);
    command.stdin(Stdio::from(OwnedFd::from(program_socket)));
    command.stdout(log.try_clone()?).stderr(errors.try_clone()?);
    let pid = Pid::from_child(&command.spawn()?);
    // Closes the keeper's copy of the other end.
    drop(command);
    // The process is ready when it has ordinary priority, because a cgroup can reject real-time scheduling. Then it waits
    // until it is in its cgroups.
    if keeper_socket.read_exact(&mut [0]).is_ok() {
        // If this fails, the program runs without limits. After the first start, the daemon tries again and reports it.
        let _ = programs::enter(&order.groups, pid.as_raw_nonzero().get());
        let _ = keeper_socket.write_all(&[0]);
    }
    let mut errno = [0; 4];
    match keeper_socket.read_exact(&mut errno) {
        Ok(()) => Err(io::Error::from_raw_os_error(i32::from_be_bytes(errno))),
        // Closed without data: the process has executed the program.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(pid),
        Err(error) => Err(error),
    }
}

/// Starts a program without waiting for it. It has the tag of the grain, so it ends with the grain at the latest.
#[expect(clippy::disallowed_methods, reason = "asks the init of a container to halt")]
pub(super) fn spawn_detached(command: &[String], tag: &str) -> io::Result<()> {
    let (program, arguments) = scrap_host_os::run::split(command)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env(TAG, tag).process_group(0);
    command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    priority::reset();
    let begun = command.spawn().map(|_| ());
    let _ = priority::raise();
    begun
}

/// Entry point of the second run. Writes a byte to its standard input, which is a socket, and waits for the answer. Then
/// executes the program, or writes the error number.
pub(super) fn exec_program(
    mut arguments: impl Iterator<Item = OsString>,
) -> io::Result<Infallible> {
    let keeper = arguments.next().and_then(|pid| pid.to_str()?.parse().ok());
    priority::reset();
    let mut pair = UnixStream::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stdin(), 3)?);
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    if getppid().map(|pid| pid.as_raw_nonzero().get()) != keeper {
        // The keeper has died before the kernel was asked to kill this process with it.
        return Err(io::ErrorKind::BrokenPipe.into());
    }
    pair.write_all(&[0])?;
    pair.read_exact(&mut [0])?;
    Err(exec(arguments, pair))
}

/// Executes a program whose terminal is standard input. If this fails, writes the error number to standard error, which
/// is a socket.
pub(super) fn exec_in_terminal(
    arguments: impl Iterator<Item = OsString>,
) -> io::Result<Infallible> {
    let pair = UnixStream::from(rustix::io::fcntl_dupfd_cloexec(rustix::stdio::stderr(), 3)?);
    rustix::stdio::dup2_stderr(rustix::stdio::stdin())?;
    rustix::process::setsid()?;
    rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
    Err(exec(arguments, pair))
}

/// Executes a command. If this fails, writes the error number to the socket.
#[expect(clippy::disallowed_methods, reason = "executes a program of the grain")]
fn exec(mut command: impl Iterator<Item = OsString>, mut pair: UnixStream) -> io::Error {
    let program = command.next().unwrap_or_default();
    let error = Command::new(program).args(command).exec();
    let errno = error.raw_os_error().unwrap_or(rustix::io::Errno::INVAL.raw_os_error());
    let _ = pair.write_all(&errno.to_be_bytes());
    error
}
