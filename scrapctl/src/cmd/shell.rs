//! Implements `completion` and `man`, which print information about the command line itself. Never sends requests.

use std::path::Path;

use clap_complete::env::{Bash, EnvCompleter, Fish, Zsh};

use crate::cli::{DescribeCommand, Shell};
use crate::failure::{CommandFailure, Result};
use crate::print::Print;

/// The environment variable with which a shell requests completion candidates.
const VARIABLE: &str = "COMPLETE";

/// Runs one of the two commands.
pub(super) fn run(print: &Print, command: DescribeCommand) -> Result<()> {
    match command {
        DescribeCommand::Completion(args) => completion(print, args.shell),
        DescribeCommand::Man { dir } => man(&dir),
    }
}

/// Prints the completion script for a shell.
pub(crate) fn completion(print: &Print, shell: Shell) -> Result<()> {
    let completer: &dyn EnvCompleter = match shell {
        Shell::Bash => &Bash,
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
    };
    let name = "scrapctl";
    let program = std::env::current_exe().ok();
    let program = program.as_deref().and_then(Path::to_str).unwrap_or(name);
    let mut script = Vec::new();
    completer
        .write_registration(VARIABLE, name, name, program, &mut script)
        .map_err(|error| CommandFailure::local(format!("cannot write the script: {error}")))?;
    print.out_bytes(&script)
}

/// Writes the manual pages.
pub(crate) fn man(dir: &Path) -> Result<()> {
    let failed = |source| CommandFailure::unwritable(dir, source);
    std::fs::create_dir_all(dir).map_err(failed)?;
    clap_mangen::generate_to(crate::cli::command(), dir).map_err(failed)
}
