//! The commands of `scrap-keeper service`. They are processes of their own, so the supervisor neither waits for crun
//! nor expands the values of the secret.

use std::fs::File;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal};
use rustix::fs::{Mode, OFlags};
use rustix::termios::{tcgetwinsize, tcsetwinsize};
use scrap_host_os::sys::Mounts;
use scrap_host_os::sys::files::open_in_root;
use serde_json::{Value, json};

use super::bundle::Bundle;
use super::terminal::{ConsoleSocket, open_input};
use super::{
    Context as _, NOT_EXECUTABLE, NOT_FOUND, OWN_ERROR, RUN, Result, SOCKET, command, conversion,
    crun, folder_of, guarded, limits, network, read_pid, remove, volumes, write,
};
use crate::{DEVICES, PROGRAM, Plan};

pub(super) const USAGE: &str = "usage: service exec|rescue [--user USER] [--env K=V]... NAME -- COMMAND... | service start|stop|restart NAME";
/// The response of the supervisor to a start, a stop or a restart that has succeeded.
pub(super) const DONE: &str = "done";
/// Its response to a rescue of a service that needs none.
pub(super) const RUNS: &str = "runs";

/// Returns the file with the description (`json`) or the pid (`pid`) of the process that `client` runs in a service.
pub(super) fn exec_file(client: u32, extension: &str) -> PathBuf {
    Path::new(RUN).join(format!("exec-{client}.{extension}"))
}

/// Starts a service in the background. Its first process becomes a child of the supervisor.
pub(super) fn run(name: &str) -> Result<ExitCode> {
    let plan = Plan::load()?;
    for file in &plan.guarded {
        if guarded::restore(&volumes::path_of(file)?).cannot(format_args!("check {file}"))? {
            let _ = writeln!(
                io::stderr(),
                "{file} was incomplete, and is replaced by its last complete version"
            );
        }
    }
    if conversion::is_needed(&plan, name) {
        let ended = command(PROGRAM).args(["service", "convert", name]).status();
        if !ended.cannot("start the conversion")?.success() {
            // Its message has to stay the last line.
            return Ok(ExitCode::from(OWN_ERROR));
        }
    }
    let ((service, _), mut crun) = (plan.service(name)?, prepare(&plan, name, None)?);
    crun.args(["--detach", "--pid-file"]).arg(folder_of(name).join("pid"));
    if service.process.tty {
        crun.arg("--console-socket").arg(ConsoleSocket::path(name));
    } else if service.process.stdin_open {
        crun.stdin(open_input().cannot("create a pipe")?);
    }
    enter(name)?;
    Err(crun.arg(name).exec()).cannot("run `crun`")
}

/// Writes the bundle of a service, and connects its network. Returns the result of [`crun_run`].
fn prepare(plan: &Plan, name: &str, process: Option<&Value>) -> Result<Command> {
    Bundle::new(plan, name)?.write(process)?;
    limits::reset(name);
    if network::namespace_owner(name, plan.service(name)?.0) == Some(name) {
        network::connect(&plan.app, name)?;
    }
    crun_run(name)
}

/// Returns the command that runs the bundle of a service, without its last argument, the name.
pub(super) fn crun_run(name: &str) -> Result<Command> {
    remove(&Path::new(RUN).join("crun").join(name))?;
    let mut crun = crun();
    crun.args(["run", "--no-new-keyring", "--bundle"]).arg(folder_of(name));
    Ok(crun)
}

/// Runs the health check of a service once.
pub(super) fn check(name: &str) -> Result<ExitCode> {
    let plan = Plan::load()?;
    let bundle = Bundle::new(&plan, name)?;
    run_inside(name, &bundle.process(&bundle.check_command()?, None, &[], false)?)
}

pub(super) fn exec(verb: &str, mut words: &[&str]) -> Result<ExitCode> {
    let (mut user, mut env) = (None, Vec::new());
    let (name, command) = loop {
        match words {
            ["--user", name, ..] => user = Some(*name),
            ["--env", variable, ..] if variable.contains('=') => env.push((*variable).to_owned()),
            ["--env", name, ..] => {
                env.push(format!("{name}={}", std::env::var(name).unwrap_or_default()))
            }
            [name, "--", command @ ..] if !command.is_empty() => break (*name, command),
            _ => return Err(USAGE.to_owned()),
        }
        words = words.get(2..).unwrap_or_default();
    };
    let plan = Plan::load()?;
    let name = select(&plan, name)?;
    let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
    let env: Vec<&str> = env.iter().map(String::as_str).collect();
    let terminal = io::stdin().is_terminal();
    let mut process = Bundle::new(&plan, name)?.process(&command, user, &env, terminal)?;
    if let (Ok(size), Some(process)) = (tcgetwinsize(io::stdin()), process.as_object_mut()) {
        process
            .insert("consoleSize".to_owned(), json!({"height": size.ws_row, "width": size.ws_col}));
    }
    if verb == "rescue" {
        return rescue(&plan, name, &process);
    }
    if !folder_of(name).join("pid").exists() {
        let grain = std::env::var("SCRAP_GRAIN").unwrap_or_else(|_| "GRAIN".to_owned());
        return Err(format!(
            "service `{name}` does not run\nhint: run the program with its image and volumes: \
             scrapctl compose run {grain} --service {name} -- COMMAND"
        ));
    }
    run_inside(name, &process)
}

fn rescue(plan: &Plan, name: &str, process: &Value) -> Result<ExitCode> {
    let (connection, mut answer) =
        (request(&format!("rescue {} {name}", std::process::id()))?, String::new());
    io::BufReader::new(&connection).read_line(&mut answer).cannot("read the answer")?;
    match answer.trim_end() {
        RUNS => run_inside(name, process),
        DONE => attend(prepare(plan, name, Some(process))?, name, process),
        why => Err(format!("cannot run the program: {why}\nhint: repeat the command later")),
    }
}

/// Returns the service with this name. An empty name stands for the only service.
fn select<'a>(plan: &'a Plan, name: &str) -> Result<&'a str> {
    let all: Vec<&str> = plan.app.services.keys().map(String::as_str).collect();
    let is_only = name.is_empty() && all.len() == 1;
    let problem = match all.iter().find(|it| **it == name || is_only) {
        Some(name) => return Ok(name),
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

fn run_inside(name: &str, process: &Value) -> Result<ExitCode> {
    // The program would outlive this process. When the connection ends, the supervisor kills it and removes the files.
    let client = std::process::id();
    let _connection = request(&format!("exec {client}"))?;
    let (description, mut crun) = (exec_file(client, "json"), crun());
    write(&description, process.to_string())?;
    crun.args(["exec", "--process"]).arg(description);
    attend(crun, name, process)
}

/// Completes a command of crun, runs it in the foreground, and returns the exit status of its process.
fn attend(mut crun: Command, name: &str, process: &Value) -> Result<ExitCode> {
    let pid_file = exec_file(std::process::id(), "pid");
    enter(name)?;
    crun.arg("--pid-file").arg(&pid_file).arg(name);
    write(&pid_file, "")?;
    let mut child = crun.stdin(Stdio::inherit()).spawn().cannot("run `crun`")?;
    let signals: SigSet = [Signal::SIGCHLD, Signal::SIGWINCH].into_iter().collect();
    signals.thread_block().cannot("block signals")?;
    loop {
        if let Some(status) = child.try_wait().cannot("wait for `crun`")? {
            // crun fills the file only if it has started the program.
            if !status.success() && read_pid(&pid_file).is_none() {
                remove(&pid_file)?;
                let is_missing = lacks_program(name, process).unwrap_or(false);
                return Ok(ExitCode::from(if is_missing { NOT_FOUND } else { NOT_EXECUTABLE }));
            }
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            return Ok(ExitCode::from(code.unwrap_or(OWN_ERROR)));
        }
        if signals.wait() == Ok(Signal::SIGWINCH) {
            copy_window_size(&pid_file);
        }
    }
}

/// Returns whether a running service has no file with the name of the program of a process.
fn lacks_program(name: &str, process: &Value) -> Option<bool> {
    let root =
        File::open(format!("/proc/{}/root", read_pid(&folder_of(name).join("pid"))?)).ok()?;
    let program = process.pointer("/args/0")?.as_str()?;
    let start = Path::new(process.get("cwd")?.as_str()?);
    let mut env = process.get("env")?.as_array()?.iter();
    let path = env.find_map(|it| it.as_str()?.strip_prefix("PATH="))?;
    let mut folders = if program.contains('/') { "" } else { path }.split(':');
    Some(folders.all(|folder| {
        let (file, flags) = (start.join(folder).join(program), OFlags::PATH | OFlags::CLOEXEC);
        open_in_root(&root, file, flags, Mode::empty(), Mounts::Cross).is_err()
    }))
}

/// Passes a new size to the terminal of a program, which older versions of crun omit.
fn copy_window_size(pid_file: &Path) -> Option<()> {
    let path = format!("/proc/{}/fd/0", read_pid(pid_file)?);
    let terminal = rustix::fs::open(path, OFlags::NOCTTY | OFlags::NONBLOCK, Mode::empty()).ok()?;
    tcsetwinsize(terminal, tcgetwinsize(io::stdin()).ok()?).ok()
}

/// Prepares this process to start crun.
pub(super) fn enter(name: &str) -> Result<()> {
    limits::enter(name)?;
    // The supervisor blocks signals, which its children inherit.
    SigSet::all().thread_unblock().cannot("unblock signals")
}

/// Lets the supervisor start, stop or restart a service, and waits for the result.
pub(super) fn change(verb: &str, name: &str) -> Result<ExitCode> {
    let mut answer = String::new();
    request(&format!("{verb} {name}"))?.read_to_string(&mut answer).cannot("read the answer")?;
    if answer == DONE {
        return Ok(ExitCode::SUCCESS);
    }
    // The runtime of the node reads only stdout.
    let _ =
        writeln!(io::stdout(), "{}", if answer.is_empty() { "the grain stops" } else { &answer });
    Err(format!("cannot {verb} the service"))
}

/// Creates the links in `/dev` of a service that lead to its devices. crun runs this as a hook.
pub(super) fn link_devices(dev: &str, names: &[&str]) -> Result<ExitCode> {
    // crun fails if a hook ends before it has read the state of the container.
    io::copy(&mut io::stdin(), &mut io::sink()).cannot("read the state of the service")?;
    for name in names {
        let linked =
            std::os::unix::fs::symlink(format!("{DEVICES}/{name}"), Path::new(dev).join(name));
        linked.cannot(format_args!("create /dev/{name}"))?;
    }
    Ok(ExitCode::SUCCESS)
}
