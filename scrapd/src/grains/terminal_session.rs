//! Opens terminals inside grains: for a program, or for the console of a container.
//!
//! **Invariant:** no shell of the machine is involved. A terminal session ends with its connection, and the program
//! ends when its session is dropped.

use std::collections::BTreeMap;

use scrap_host::runtime::{self, Exec, ExecChild, Runtime, RuntimeCause, RuntimeError};
use scrap_schema::api::Window;
use scrap_schema::id::GrainId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::process::Child;

use crate::local::Host;

/// The program or console to open in a grain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attach {
    /// A program.
    Exec {
        /// The program and its arguments.
        command: Vec<String>,
        /// Environment variables in addition to those of the grain.
        env: BTreeMap<String, String>,
        /// The user inside the grain. Default: root.
        user: Option<String>,
        /// Size of the terminal. `None`: the program gets pipes instead.
        window: Option<Window>,
    },
    /// The console of the container.
    Console {
        /// Size of the terminal.
        window: Window,
    },
}

/// The outer side of a terminal whose program runs inside a grain.
pub trait TerminalStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Sends the new size of the window to the program.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    fn resize(&self, window: Window) -> std::io::Result<()>;
}

/// A program inside a grain, with its terminal.
pub struct Session {
    /// The program. It has no pipes of its own if there is a terminal.
    pub child: Child,
    /// Its terminal. `None`: the program has pipes.
    pub terminal: Option<Box<dyn TerminalStream>>,
}

/// Why a session cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// This node does not support it.
    #[error("grain `{name}` {why}")]
    Unsupported {
        /// The name of the grain.
        name: String,
        /// The missing feature, as the end of a sentence.
        why: String,
        /// An alternative.
        hint: String,
    },
    /// The grain does not run.
    #[error("grain `{name}` is not running")]
    NotRunning {
        /// The name of the grain.
        name: String,
    },
    /// The program does not exist or cannot be executed.
    #[error("the program `{program}` of grain `{name}` cannot be run")]
    Program {
        /// The name of the grain.
        name: String,
        /// The program.
        program: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The grain has no such user.
    #[error("grain `{name}` has no user {user:?}: {why}")]
    NoUser {
        /// The name of the grain.
        name: String,
        /// The user.
        user: String,
        /// Why the user was not found.
        why: &'static str,
    },
    /// Any other error.
    #[error("cannot open a session in grain `{name}`")]
    Failed {
        /// The name of the grain.
        name: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// A terminal of the host backend.
impl TerminalStream for runtime::Terminal {
    fn resize(&self, window: Window) -> std::io::Result<()> {
        Self::resize(self, window)
    }
}

/// Opens a session in a grain that runs on this node.
///
/// # Errors
/// Returns an error if the session cannot be opened.
pub async fn attach(
    host: &Host,
    (grain, name): (GrainId, &str),
    attach: Attach,
) -> Result<Session, SessionError> {
    let runtime = &host.runtime;
    let begun = match attach {
        Attach::Exec { command, env, user, window } => {
            let tty = window;
            runtime.exec(Exec { grain, command, env, tty, user }).await
        }
        Attach::Console { window } => runtime.console(grain, window).await,
    };
    let ExecChild { child, terminal } = begun.map_err(|error| session_error(error, name))?;
    let terminal = terminal.map(|terminal| Box::new(terminal) as Box<dyn TerminalStream>);
    Ok(Session { child, terminal })
}

fn session_error(error: RuntimeError, name: &str) -> SessionError {
    let name = name.to_owned();
    match error.cause {
        RuntimeCause::NotRunning => SessionError::NotRunning { name },
        RuntimeCause::Program { program, source } => {
            SessionError::Program { name, program, source }
        }
        RuntimeCause::NoUser { user, why } => SessionError::NoUser { name, user, why },
        RuntimeCause::NotPossible { what, hint } => SessionError::Unsupported {
            why: format!("does not support this: {what}"),
            hint: hint.replace("GRAIN", &name),
            name,
        },
        RuntimeCause::NotReady { .. }
        | RuntimeCause::Stale { .. }
        | RuntimeCause::StillAlive { .. }
        | RuntimeCause::Io { .. } => SessionError::Failed { name, source: error.into() },
    }
}
