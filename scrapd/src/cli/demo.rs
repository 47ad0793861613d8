//! Runs `scrap-demo` for `scrapd demo`. The demo is a program of its own.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use super::args::Demo;
use super::setup::refusal;

/// The program that contains the demo.
const PROGRAM: &str = "scrap-demo";

/// Replaces this process by `scrap-demo` with the same arguments. Searches it in the folder of `scrapd`, then in `PATH`.
///
/// # Errors
/// Always returns an error, because this process ends if `scrap-demo` can be started.
#[expect(clippy::disallowed_methods, reason = "the program replaces this process")]
pub(crate) fn main(args: Demo) -> anyhow::Result<()> {
    let scrapd = std::env::current_exe().ok();
    let sibling = scrapd.map(|scrapd| scrapd.with_file_name(PROGRAM)).filter(|path| path.is_file());
    let error = Command::new(sibling.unwrap_or_else(|| PROGRAM.into())).args(args.args).exec();
    if error.kind() != ErrorKind::NotFound {
        return Err(anyhow::Error::new(error).context(format!("cannot start `{PROGRAM}`")));
    }
    let what = format!("cannot find `{PROGRAM}`, neither in the folder of `scrapd` nor in `PATH`");
    Err(refusal(what, "run `make demo` in the source of SCRAP: it builds the program and runs it"))
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, OnShutdown};

    /// `scrap-demo` checks that it writes this file.
    #[test]
    fn configuration_of_a_demo_is_valid() {
        let config = Config::parse(include_str!("../../demo/src/ada.toml")).unwrap();
        assert_eq!(config.on_shutdown, OnShutdown::Stop);
    }
}
