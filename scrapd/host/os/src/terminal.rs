//! Determines whether a person has typed the command that started this process, and reads passphrases.
//!
//! **Invariant:** a command in a script is not typed, even if the script runs in a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

/// Returns whether this process is a command of an interactive shell, also behind `sudo`. A script that runs in a
/// terminal passes the terminal on, too, but only an interactive shell gives each command a process group of its own.
#[must_use]
pub fn is_typed() -> bool {
    let has_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    let own = rustix::process::getpid();
    let Some(mut command) = Process::read(own.as_raw_nonzero().get()) else {
        return has_terminal && rustix::process::getpgrp() == own;
    };
    // sudo creates a terminal and a process group in any case.
    while let Some(sudo) = Process::read(command.parent).filter(|parent| parent.name == "sudo") {
        command = sudo;
    }
    // ssh makes the command of `ssh -t HOST COMMAND` the leader of a session.
    has_terminal && command.group == command.id && command.session != command.id
}

/// Asks for a line on a terminal without showing what is typed. Returns it with its line break.
///
/// # Errors
/// If the file is not a terminal, or cannot be read.
pub fn read_hidden(mut terminal: &std::fs::File, prompt: &str) -> io::Result<String> {
    let before = tcgetattr(terminal)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(terminal, OptionalActions::Now, &hidden)?;
    let mut line = String::new();
    let read = write!(terminal, "{prompt}: ")
        .and_then(|()| io::BufRead::read_line(&mut io::BufReader::new(terminal), &mut line));
    tcsetattr(terminal, OptionalActions::Now, &before)?;
    read.map(|_| line)
}

struct Process {
    id: i32,
    name: String,
    parent: i32,
    group: i32,
    session: i32,
}

impl Process {
    fn read(id: i32) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
        let mut numbers = rest.split_whitespace().skip(1).map(|field| field.parse().ok());
        let (parent, group, session) = (numbers.next()??, numbers.next()??, numbers.next()??);
        Some(Self { id, name: name.to_owned(), parent, group, session })
    }
}
