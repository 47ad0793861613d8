//! The interface between the backend for pf and its machine: programs, files of the resolver, and frames.

use std::time::Duration;
use std::{fmt, io};

use crate::error::NetError;

/// Access to a FreeBSD machine.
pub trait System: fmt::Debug + Send + Sync {
    /// Type of an opened interface.
    type Device: FrameDevice;

    /// Runs a program and returns its standard output. If the program fails, the error is [`NetError::Refused`].
    fn run(&self, command: &Command) -> impl Future<Output = Result<String, NetError>> + Send;

    /// Opens an interface for ARP and neighbour discovery.
    ///
    /// # Errors
    /// If the interface does not exist, or without the permission.
    fn open_device(&self, interface: &str) -> io::Result<Self::Device>;

    /// Returns the contents of the files that list the name servers.
    fn resolver_lists(&self) -> Vec<String>;
}

/// Sends and receives Ethernet frames on one interface.
pub trait FrameDevice: Send + 'static {
    /// Sends a frame.
    ///
    /// # Errors
    /// If the interface is down.
    fn send(&mut self, frame: &[u8]) -> io::Result<()>;

    /// Waits for frames. Returns none if the time ends, or if a signal interrupts the call.
    ///
    /// # Errors
    /// If the interface has disappeared.
    fn receive(&mut self, timeout: Duration) -> io::Result<Vec<Vec<u8>>>;
}

/// A call of a program of the base system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// Name of the program.
    pub program: &'static str,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its standard input.
    pub input: String,
}

impl Command {
    pub(super) fn new(program: &'static str, arguments: &[&str]) -> Self {
        Self { program, arguments: Vec::new(), input: String::new() }.with(arguments)
    }

    /// Appends arguments.
    pub(super) fn with(mut self, arguments: &[&str]) -> Self {
        self.arguments.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.program, self.arguments.join(" "))
    }
}

/// Runs a program and returns its standard output.
pub(super) async fn run(
    system: &impl System,
    program: &'static str,
    arguments: &[&str],
) -> Result<String, NetError> {
    system.run(&Command::new(program, arguments)).await
}

/// Runs commands until one fails.
pub(super) async fn run_all(system: &impl System, commands: &[Command]) -> Result<(), NetError> {
    for command in commands {
        system.run(command).await?;
    }
    Ok(())
}

/// Runs the result of [`crate::jail_connect_commands`], which calls `ifconfig` and `route`.
pub(super) async fn run_lists(system: &impl System, lists: &[Vec<String>]) -> Result<(), NetError> {
    for (program, arguments) in lists.iter().filter_map(|list| list.split_first()) {
        let program = if program == "route" { "route" } else { "ifconfig" };
        let arguments = arguments.to_vec();
        system.run(&Command { program, arguments, input: String::new() }).await?;
    }
    Ok(())
}
