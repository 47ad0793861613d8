//! `scrap-keeper` as a helper that enters a jail for one task. It reads the files of the jail only after it has entered
//! it, so their links cannot lead to the host.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use scrap_host_os::jail_kernel;
use serde::{Deserialize, Serialize};

use super::spec::{self, CommandLine, JailSpec, SPEC};
use crate::file_copy::{self, FileCopy};
use crate::keepers::exec::{Account, login_env};

/// First argument of `scrap-keeper` as this helper.
pub(super) const MODE: &str = "in-jail";
/// Exit status if the jail cannot be entered. Lower ones are error numbers.
const NO_JAIL: u8 = 255;
/// Exit status of a shell that cannot start a program.
const NOT_STARTED: u8 = 127;
const PATH: &str = "/sbin:/bin:/usr/sbin:/usr/bin:/usr/local/sbin:/usr/local/bin";
/// The command of `scrapctl shell`. The shell of FreeBSD 14 rejects `-l`, and is a login shell if its name begins with
/// a dash.
const LOGIN_SHELL: [&str; 2] = ["/bin/sh", "-l"];
/// Time limit for a connection to one address.
const CONNECT: Duration = Duration::from_secs(5);

/// What the helper does in the jail.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Task {
    /// Executes a program. `env` is added to the environment of the grain.
    Run { command: CommandLine, env: BTreeMap<String, String>, user: Option<Account> },
    /// Copies files.
    Copy(FileCopy),
    /// Checks that a program can be executed.
    Find(String),
    /// Connects to the first of these addresses that accepts, and sends the socket through standard input.
    Connect(Vec<SocketAddr>),
}

impl Task {
    /// Returns the task to execute a program as root.
    pub(super) fn run(command: CommandLine) -> Self {
        Self::Run { command, env: BTreeMap::new(), user: None }
    }

    /// Returns the arguments of `scrap-keeper`. The variables of a grain are not in its environment, because it begins
    /// as root on the host.
    pub(super) fn arguments(&self, folder: &Path) -> io::Result<CommandLine> {
        let folder = folder.to_str().ok_or(io::ErrorKind::InvalidFilename)?;
        Ok(vec![MODE.to_owned(), folder.to_owned(), serde_json::to_string(self)?])
    }
}

/// Converts the exit status of [`Task::Find`] or [`Task::Connect`]. The kind `NotConnected` means that the jail does
/// not run.
pub(super) fn result(status: ExitStatus) -> io::Result<()> {
    match status.code() {
        Some(0) => Ok(()),
        Some(code) if code != i32::from(NO_JAIL) => Err(io::Error::from_raw_os_error(code)),
        Some(_) | None => Err(io::Error::new(io::ErrorKind::NotConnected, "the jail does not run")),
    }
}

pub(super) fn main(folder: &Path, task: &str) -> ExitCode {
    let enter = || {
        let (spec, task): (JailSpec, Task) =
            (spec::read(folder, SPEC)?, serde_json::from_str(task)?);
        jail_kernel::attach(&spec.name).map(|()| (spec.env, task))
    };
    let complain = |what: &str, error: io::Error, code: u8| {
        let _ = writeln!(io::stderr(), "cannot {what}: {error}");
        ExitCode::from(code)
    };
    let (mut grain_env, task) = match enter() {
        Ok(entered) => entered,
        Err(error) => return complain("enter the jail", error, NO_JAIL),
    };
    let path = grain_env.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned()).clone();
    let done = match task {
        Task::Run { command, env, user } => {
            let users = std::fs::read("/etc/passwd").unwrap_or_default();
            let mut login = login_env(&String::from_utf8_lossy(&users), user.as_ref());
            // The variables of the grain are those of its default user.
            login.retain(|name, _| user.is_some() || !grain_env.contains_key(name));
            grain_env.extend(login.into_iter().chain(env));
            return complain("start the program", execute(&command, grain_env, user), NOT_STARTED);
        }
        Task::Copy(copy) => {
            return file_copy::exit_code(copy.run_in_system(Path::new("/"), || Ok(())));
        }
        Task::Find(program) => find(&program, &path),
        Task::Connect(addresses) => connect(&addresses),
    };
    let number = |error: io::Error| match (error.raw_os_error(), error.kind()) {
        (Some(number), _) => number,
        (None, io::ErrorKind::TimedOut) => Errno::TIMEDOUT.raw_os_error(),
        (None, _) => Errno::INVAL.raw_os_error(),
    };
    ExitCode::from(u8::try_from(done.map_or_else(number, |()| 0)).unwrap_or(NO_JAIL))
}

#[expect(clippy::disallowed_methods, reason = "executes a program of the grain")]
fn execute(command: &[String], env: BTreeMap<String, String>, user: Option<Account>) -> io::Error {
    let Some((program, arguments)) = command.split_first() else { return Errno::INVAL.into() };
    let mut process = Command::new(program);
    match command == LOGIN_SHELL {
        true => process.arg0("-sh"),
        false => process.args(arguments),
    };
    process.env_clear();
    if let Some(Account { user, group, groups, .. }) = user {
        // FreeBSD before version 15 takes the first entry for the effective group.
        let groups = [group].into_iter().chain(groups.into_iter().filter(|other| *other != group));
        let changed = setgroups(&groups.map(Gid::from_raw).collect::<Vec<_>>())
            .and_then(|()| setgid(Gid::from_raw(group)))
            .and_then(|()| setuid(Uid::from_raw(user)));
        if let Err(error) = changed {
            return error.into();
        }
    }
    process.envs(env).exec()
}

fn find(program: &str, path: &str) -> io::Result<()> {
    let candidates: Vec<PathBuf> = match program.contains('/') {
        true => vec![program.into()],
        false => path.split(':').map(|folder| Path::new(folder).join(program)).collect(),
    };
    let mut error = Errno::NOENT;
    for file in candidates.iter().filter_map(|candidate| candidate.metadata().ok()) {
        if file.is_file() && file.permissions().mode() & 0o111 != 0 {
            return Ok(());
        }
        error = Errno::ACCESS;
    }
    Err(error.into())
}

fn connect(addresses: &[SocketAddr]) -> io::Result<()> {
    let mut connected = Err(Errno::ADDRNOTAVAIL.into());
    for address in addresses {
        connected = connected.or_else(|_| TcpStream::connect_timeout(address, CONNECT));
    }
    let stream = connected?;
    let sockets = [stream.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    sendmsg(io::stdin(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Returns the socket that a successful [`Task::Connect`] has sent.
pub(super) fn receive_socket(from: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
    recvmsg(from, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?;
    let socket = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    socket.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
