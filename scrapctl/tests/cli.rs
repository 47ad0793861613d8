//! Tests the program `scrapctl` against fake nodes that respond, reject and fail: exit status, stdout and stderr.
#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]

#[path = "cli/catalogue.rs"]
mod catalogue;
#[path = "cli/docker.rs"]
mod docker;
#[path = "cli/fake.rs"]
mod fake;
#[path = "cli/files.rs"]
mod files;
#[path = "cli/forecast.rs"]
mod forecast;
#[path = "cli/health.rs"]
mod health;
#[path = "cli/hints.rs"]
mod hints;
#[path = "cli/inventory.rs"]
mod inventory;
#[path = "cli/manifests.rs"]
mod manifests;
#[path = "cli/many_operations.rs"]
mod many_operations;
#[path = "cli/names.rs"]
mod names;
#[path = "cli/notifiers.rs"]
mod notifiers;
#[path = "cli/operations.rs"]
mod operations;
#[path = "cli/output.rs"]
mod output;
#[path = "cli/repository.rs"]
mod repository;
#[path = "cli/snapshots.rs"]
mod snapshots;
#[path = "cli/streams.rs"]
mod streams;
#[path = "cli/tls_proxy.rs"]
mod tls_proxy;
#[path = "cli/unreachable_nodes.rs"]
mod unreachable_nodes;
#[path = "cli/until_interrupted.rs"]
mod until_interrupted;
#[path = "values/mod.rs"]
mod values;

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};

use scrap_schema::problem::{Code, Problem};
use serde::Serialize;
use serde_json::Value;

use crate::fake::Reaction;

/// The exit status and the output of a run.
#[derive(Debug)]
struct CommandOutput {
    status: i32,
    stdout: String,
    stderr: String,
}

impl CommandOutput {
    /// Returns the whole output, with node addresses replaced, because they differ between runs.
    fn all(&self, nodes: &[&str]) -> String {
        let mut text = format!("exit {}\n{}", self.status, self.stdout);
        if !self.stderr.is_empty() {
            text.push_str(&format!("-- stderr\n{}", self.stderr));
        }
        for (at, node) in nodes.iter().enumerate() {
            text = text.replace(node, &format!("[node {at}]"));
        }
        text
    }
}

/// Returns a command with its own home directory and an empty environment.
fn command(home: &Path, servers: &[&str], args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_scrapctl"));
    command.env_clear().env("HOME", home).env("LC_ALL", "C.UTF-8").env("TZ", "UTC");
    if !servers.is_empty() {
        command
            .env("SCRAP_SERVER", servers.join(","))
            .env("SCRAP_PASS", tls_proxy::connection_string(servers));
    }
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run_in(home: &Path, servers: &[&str], args: &[&str]) -> CommandOutput {
    command_output(command(home, servers, args).output().unwrap())
}

fn run(servers: &[&str], args: &[&str]) -> CommandOutput {
    run_in(tempfile::tempdir().unwrap().path(), servers, args)
}

fn run_with_stdin(servers: &[&str], args: &[&str], stdin: &[u8]) -> CommandOutput {
    let home = tempfile::tempdir().unwrap();
    let mut command = command(home.path(), servers, args);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(stdin).unwrap();
    command_output(child.wait_with_output().unwrap())
}

/// Opens a terminal. Returns the side of the user and that of the program.
fn open_terminal() -> (OwnedFd, OwnedFd) {
    use rustix::fs::{Mode, OFlags};
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let user = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&user).unwrap();
    unlockpt(&user).unwrap();
    let path = ptsname(&user, Vec::<u8>::new()).unwrap();
    let program = rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY, Mode::empty()).unwrap();
    (user, program)
}

/// Runs a command whose stdin is a terminal on which the user types a line.
fn run_on_terminal(servers: &[&str], args: &[&str], typed: &str) -> CommandOutput {
    let (keyboard, terminal) = open_terminal();
    // The terminal keeps the line until the command reads it.
    rustix::io::write(&keyboard, format!("{typed}\n").as_bytes()).unwrap();
    let home = tempfile::tempdir().unwrap();
    let mut command = command(home.path(), servers, args);
    command_output(command.stdin(Stdio::from(terminal)).output().unwrap())
}

fn command_output(output: std::process::Output) -> CommandOutput {
    CommandOutput {
        status: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap()
}

fn ok(value: &impl Serialize) -> Reaction {
    Reaction::Json(200, json(value))
}

fn accepted(value: &impl Serialize) -> Reaction {
    Reaction::Json(202, json(value))
}

fn problem(code: Code, status: u16, detail: &str) -> Reaction {
    Reaction::Json(status, json(&Problem::new(code, status, detail)))
}

/// Returns the response of a node without any other nodes.
fn empty_list() -> Reaction {
    Reaction::Json(200, Value::Array(Vec::new()))
}
