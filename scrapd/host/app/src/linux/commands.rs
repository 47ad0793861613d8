//! The commands of `scrap-keeper service`. Most of them become crun, so the supervisor neither waits for crun nor keeps
//! the secret in its memory.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{SigSet, Signal, kill};
use rustix::process::WaitOptions;
use serde_json::{Value, json};

use super::bundle::Bundle;
use super::{Context as _, RUN, Result, SOCKET, crun, folder_of, limits, remove, write};
use crate::Plan;

pub(super) const USAGE: &str =
    "usage: service exec [--user USER] [--env K=V]... NAME -- COMMAND... | service restart NAME";
/// The answer of the supervisor to a restart that has succeeded.
pub(super) const STARTED: &str = "started";

/// Returns the file with the description (`json`) or the pid (`pid`) of the process that `client` runs in a service.
pub(super) fn exec_file(client: u32, extension: &str) -> PathBuf {
    Path::new(RUN).join(format!("exec-{client}.{extension}"))
}

/// Starts a service in the background. Its first process becomes a child of the supervisor.
pub(super) fn run(name: &str) -> Result<()> {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o22));
    Bundle::new(&Plan::load()?, name)?.write()?;
    remove(&Path::new(RUN).join("crun").join(name))?;
    let (mut crun, folder) = (crun(), folder_of(name));
    crun.args(["run", "--detach", "--no-new-keyring", "--pid-file"]).arg(folder.join("pid"));
    become_crun(name, crun.arg("--bundle").arg(folder))
}

/// Runs the health check of a service once.
pub(super) fn check(name: &str) -> Result<()> {
    let plan = Plan::load()?;
    let bundle = Bundle::new(&plan, name)?;
    run_inside(name, &bundle.process(&bundle.check_command()?, None, &[], false)?)
}

pub(super) fn exec(mut words: &[&str]) -> Result<()> {
    let (mut user, mut env) = (None, Vec::new());
    let (name, command) = loop {
        match words {
            ["--user", name, ..] => user = Some(*name),
            ["--env", variable, ..] if variable.contains('=') => env.push(*variable),
            [name, "--", command @ ..] if !command.is_empty() => break (*name, command),
            _ => return Err(USAGE.to_owned()),
        }
        words = words.get(2..).unwrap_or_default();
    };
    let plan = Plan::load()?;
    let name = select(&plan, name)?;
    let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
    let terminal = io::stdin().is_terminal();
    let mut process = Bundle::new(&plan, name)?.process(&command, user, &env, terminal)?;
    if let (Ok(size), Some(process)) =
        (rustix::termios::tcgetwinsize(io::stdin()), process.as_object_mut())
    {
        process
            .insert("consoleSize".to_owned(), json!({"height": size.ws_row, "width": size.ws_col}));
    }
    run_inside(name, &process)
}

/// Returns the running service with this name. An empty name stands for the only service.
fn select<'a>(plan: &'a Plan, name: &str) -> Result<&'a str> {
    let all: Vec<&str> = plan.app.services.keys().map(String::as_str).collect();
    let is_only = name.is_empty() && all.len() == 1;
    let problem = match all.iter().find(|it| **it == name || is_only) {
        Some(name) if folder_of(name).join("pid").exists() => return Ok(name),
        Some(name) => format!("service `{name}` does not run"),
        None if name.is_empty() => {
            "the grain has several services: choose one with `--service`".to_owned()
        }
        None => format!("there is no service `{name}`"),
    };
    Err(format!("{problem}\nhint: the services are: {}", all.join(", ")))
}

fn request(line: &str) -> Result<UnixStream> {
    let mut socket = UnixStream::connect(SOCKET).cannot("reach the supervisor")?;
    socket.write_all(format!("{line}\n").as_bytes()).cannot("reach the supervisor")?;
    Ok(socket)
}

fn run_inside(name: &str, process: &Value) -> Result<()> {
    // The process would outlive a crun that is killed. So crun inherits a connection, at whose end the supervisor kills
    // the process and removes the files.
    let client = std::process::id();
    let socket = request(&format!("exec {client}"))?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::empty()).cannot("keep a socket open")?;
    write(&exec_file(client, "json"), process.to_string())?;
    let mut crun = crun();
    crun.args(["exec", "--process"]).arg(exec_file(client, "json")).stdin(Stdio::inherit());
    become_crun(name, crun.arg("--pid-file").arg(exec_file(client, "pid")))
}

fn become_crun(name: &str, crun: &mut Command) -> Result<()> {
    limits::enter(name)?;
    // The supervisor blocks signals, which its children inherit.
    SigSet::all().thread_unblock().cannot("unblock signals")?;
    Err(crun.arg(name).exec()).cannot("run `crun`")
}

pub(super) fn restart(name: &str) -> Result<()> {
    let mut answer = String::new();
    request(&format!("restart {name}"))?.read_to_string(&mut answer).cannot("read the answer")?;
    if answer == STARTED {
        return Ok(());
    }
    // The runtime of the node reads only stdout.
    let _ =
        writeln!(io::stdout(), "{}", if answer.is_empty() { "the grain stops" } else { &answer });
    Err("the service was not restarted".to_owned())
}

/// Runs as the first process in the namespace of a service with `init`. It has the files of the grain, because the
/// image may lack the libraries of this program.
pub(super) fn init() -> Result<()> {
    let signals = SigSet::all();
    signals.thread_block().cannot("block signals")?;
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => {
                while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
            }
            // The program of the service is the second process.
            Ok(signal) => _ = kill(nix::unistd::Pid::from_raw(2), signal),
            Err(_) => (),
        }
    }
}
