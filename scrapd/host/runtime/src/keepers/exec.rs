//! Starts programs in addition to a grain's own, with pipes or a terminal. The caller provides the command line and is
//! responsible for what it does.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use scrap_host_os::run;
use scrap_schema::id::GrainId;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::{Keepers, io_cause};
use crate::file_copy::FileCopy;
use crate::keeper::TERMINAL;
use crate::terminal::Terminal;
use crate::{CauseResult, Exec, ExecChild, RuntimeCause, Window};

/// Timeout for the start of a program.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for the output of a program that is run to query a grain.
pub(crate) const ANSWER: Duration = Duration::from_secs(10);
/// Maximum number of bytes of that output.
const ANSWER_MAX: u64 = 4 << 20;

/// Returns the ends of a pipe for reading and writing. The users of a grain can open it again, as `/dev/stdout` for
/// example, although it belongs to root of the host. Only a process that has one of its ends can name it.
fn open_pipe() -> std::io::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = std::io::pipe()?;
    // The pipes of FreeBSD have no permissions.
    if cfg!(target_os = "linux") {
        rustix::fs::fchmod(&read, rustix::fs::Mode::from_raw_mode(0o666))?;
    }
    Ok((read.into(), write.into()))
}

/// Starts a command line with pipes, or as the owner of a new terminal. `set_up` adds environment and working
/// directory.
///
/// # Errors
/// If the command is empty or cannot be started.
pub(crate) async fn spawn(
    keepers: &Keepers,
    command: &[String],
    tty: Option<Window>,
    set_up: impl FnOnce(&mut Command),
) -> std::io::Result<ExecChild> {
    let (program, arguments) = run::split(command)?;
    let Some(window) = tty else {
        let mut command = run::command(program, arguments);
        set_up(&mut command);
        command.process_group(0);
        let (input, output, messages) = (open_pipe()?, open_pipe()?, open_pipe()?);
        let mut child = command.stdin(input.0).stdout(output.1).stderr(messages.1).spawn()?;
        child.stdin = Some(ChildStdin::from_std(input.1.into())?);
        child.stdout = Some(ChildStdout::from_std(output.0.into())?);
        child.stderr = Some(ChildStderr::from_std(messages.0.into())?);
        return Ok(ExecChild { child, terminal: None });
    };
    let (terminal, end) = Terminal::open(window)?;
    let (daemon_socket, child_socket) = std::os::unix::net::UnixStream::pair()?;
    daemon_socket.set_nonblocking(true)?;
    let mut through = vec![TERMINAL.to_owned()];
    through.extend_from_slice(command);
    let mut command = run::command(&OsString::from(&keepers.keeper), &through);
    set_up(&mut command);
    command.stdout(end.try_clone()?).stdin(end).stderr(OwnedFd::from(child_socket));
    let child = command.spawn()?;
    // Closes the daemon's copies of the other ends.
    drop(command);
    let mut errno = [0; 4];
    let mut daemon_socket = UnixStream::from_std(daemon_socket)?;
    match timeout(START_TIMEOUT, daemon_socket.read_exact(&mut errno)).await? {
        Ok(_) => Err(std::io::Error::from_raw_os_error(i32::from_be_bytes(errno))),
        // Closed without data: the process has executed the program.
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            Ok(ExecChild { child, terminal: Some(terminal) })
        }
        Err(error) => Err(error),
    }
}

/// Returns the program of a command, or an error if there is none.
pub(crate) fn program_of(command: &[String]) -> CauseResult<&str> {
    let program = command.first().filter(|program| !program.is_empty());
    let empty = || std::io::Error::new(std::io::ErrorKind::InvalidInput, "the command is empty");
    program.map(String::as_str).ok_or_else(|| program_failed(command, empty()))
}

/// Returns an error if a variable cannot be passed to a program.
pub(crate) fn check_env(env: &BTreeMap<String, String>) -> CauseResult<()> {
    for (name, value) in env {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return Err(RuntimeCause::NotReady {
                what: format!("the environment variable {name:?} is invalid"),
                hint: "remove empty names, `=` in names, and NUL characters".to_owned(),
            });
        }
    }
    Ok(())
}

/// Returns the order for a program that is run to query a grain.
pub(crate) fn query(grain: GrainId, command: &[&str]) -> Exec {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    Exec { grain, command, env: [].into(), tty: None, user: None }
}

/// Waits for the end of a program. Returns whether it succeeded, and its output.
pub(crate) async fn read_output(
    ExecChild { mut child, .. }: ExecChild,
    command: &[String],
    limit: Duration,
) -> CauseResult<(bool, String)> {
    drop(child.stdin.take());
    let answer = async {
        let mut text = Vec::new();
        if let Some(output) = child.stdout.take() {
            output.take(ANSWER_MAX).read_to_end(&mut text).await?;
        }
        std::io::Result::Ok((child.wait().await?, text))
    };
    let answer = timeout(limit, answer).await.map_err(std::io::Error::from).flatten();
    let (status, text) = answer.map_err(|source| program_failed(command, source))?;
    Ok((status.success(), String::from_utf8_lossy(&text).into_owned()))
}

/// A user of a grain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) user: u32,
    pub(crate) group: u32,
    /// The supplementary groups.
    pub(crate) groups: Vec<u32>,
    pub(crate) name: Option<String>,
}

/// Returns `HOME`, `USER` and `LOGNAME` of a user in `/etc/passwd`. Without an account, it is root.
pub(crate) fn login_env(passwd: &str, account: Option<&Account>) -> BTreeMap<String, String> {
    let (id, name) = account.map_or((0, None), |account| (account.user, account.name.as_deref()));
    let entry = passwd_entry(passwd, id, name).or((id == 0).then_some(("root", "/root")));
    let variables = entry.map(|(name, home)| [("HOME", home), ("USER", name), ("LOGNAME", name)]);
    variables.into_iter().flatten().map(|(key, value)| (key.into(), value.into())).collect()
}

/// Returns the name and the home of the first user with this id, and with this name if it is known.
pub(crate) fn passwd_entry<'a>(
    passwd: &'a str,
    id: u32,
    name: Option<&str>,
) -> Option<(&'a str, &'a str)> {
    passwd.lines().filter(|line| line.len() < 4096 && !line.contains('\0')).find_map(|line| {
        let [user, _, number, _, _, home, ..] = *line.split(':').collect::<Vec<_>>() else {
            return None;
        };
        (number.parse() == Ok(id) && name.is_none_or(|name| name == user)).then_some((user, home))
    })
}

/// Looks up a user of a grain. `run_id` runs `id` there.
pub(crate) async fn resolve_user<F: Future<Output = CauseResult<(bool, String)>>>(
    user: Option<&str>,
    run_id: impl FnOnce(String) -> F,
) -> CauseResult<Option<Account>> {
    let Some(user) = user else { return Ok(None) };
    let refused = |why| RuntimeCause::NoUser { user: user.to_owned(), why };
    if let Some((id, group)) = parse_ids(user) {
        // A number needs no entry, and an explicit group replaces the groups of the entry.
        let listed = if user.contains(':') { None } else { run_id(id.to_string()).await.ok() };
        let listed = listed.and_then(|(_, text)| parse_id_output(&text)).filter(|it| it.user == id);
        return Ok(listed.or(Some(Account { user: id, group, groups: Vec::new(), name: None })));
    }
    if user.starts_with('-') || user.is_empty() || user.chars().any(char::is_control) {
        return Err(refused("the name is invalid"));
    }
    let (succeeded, text) = run_id(user.to_owned()).await?;
    if !succeeded {
        return Err(refused("`id` in the grain failed"));
    }
    let ids = parse_id_output(&text).map(Some);
    ids.ok_or_else(|| refused("the output of `id` in the grain is invalid"))
}

/// Parses `uid` or `uid:gid`.
fn parse_ids(user: &str) -> Option<(u32, u32)> {
    let (user, group) = user.split_once(':').unwrap_or((user, user));
    Some((user.parse().ok()?, group.parse().ok()?))
}

/// Parses the output of `id <name>`: `uid=33(www-data) gid=33(www-data) groups=33(www-data)`.
fn parse_id_output(text: &str) -> Option<Account> {
    let field = |key: &str| text.split_once(key).map(|(_, rest)| rest);
    let number = |text: &str| text.split(['(', ' ', '\n']).next()?.parse().ok();
    let user = field("uid=")?;
    let name = user.split(" gid=").next()?.split_once('(').and_then(|(_, it)| it.strip_suffix(')'));
    let groups = field(" groups=").into_iter().flat_map(|list| list.split(',')).filter_map(number);
    let (name, groups) = (name.map(str::to_owned), groups.collect());
    Some(Account { user: number(user)?, group: number(field(" gid=")?)?, groups, name })
}

/// Returns the error for a command that cannot be started.
pub(crate) fn program_failed(command: &[String], source: std::io::Error) -> RuntimeCause {
    RuntimeCause::Program { program: command.first().cloned().unwrap_or_default(), source }
}

/// Starts a copy in the data of a grain without processes. `mode` is the last argument of its program.
pub(crate) async fn copy_at_rest(
    keepers: &Keepers,
    grain: GrainId,
    data: &Path,
    copy: &FileCopy,
    mode: Option<&str>,
) -> CauseResult<ExecChild> {
    if !keepers.has_ended(grain).await? {
        return Err(RuntimeCause::NotPossible {
            what: "its processes have not ended",
            hint: "repeat the copy in a moment",
        });
    }
    let mut command = copy.command(&keepers.keeper, None);
    command.extend(mode.map(str::to_owned));
    let spawned = spawn(keepers, &command, None, |command| {
        command.current_dir(data);
    });
    spawned.await.map_err(|source| io_cause("cannot start scrap-keeper", source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_parsed_from_numbers_or_id_output() {
        assert_eq!(parse_ids("33"), Some((33, 33)));
        assert_eq!(parse_ids("33:4"), Some((33, 4)));
        assert_eq!(parse_ids("www-data"), None);
        assert_eq!(parse_ids("-1:4"), None);
        let text = "uid=33(www-data) gid=34(www) groups=34(www),4(adm)\n";
        let account =
            Account { user: 33, group: 34, groups: vec![34, 4], name: Some("www-data".into()) };
        assert_eq!(parse_id_output(text), Some(account));
        assert_eq!(parse_id_output("uid=0 gid=7\n").map(|it| (it.user, it.group)), Some((0, 7)));
        assert_eq!(parse_id_output("uid=99999999999 gid=0"), None);
        assert_eq!(parse_id_output("id: no such user"), None);
    }
}
