//! Implements `completion` and `man`, which describe the command line itself.

use std::path::Path;

use anyhow::Context as _;
use clap::CommandFactory as _;
use clap_complete::Shell;

use super::args::Cli;
use super::stdout::print_line;

/// Prints the completion script for a shell.
pub(super) fn completion(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "scrapd", &mut script);
    print_line(String::from_utf8(script)?.trim_end());
    Ok(())
}

/// Writes the manual pages.
pub(super) fn man(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| format!("cannot write the manual pages to `{}`", dir.display()))
}
