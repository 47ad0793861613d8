//! Finds and starts the programs of SCRAP, and writes command lines for the user. A program in the directory of
//! `scrap-demo` comes before those in `PATH`.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context as _;
use scrap_schema::text::shell_word;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::failure::{error_with_hint, scrapd_error};

/// The directory of a demo if the command line names none.
pub(crate) const DEFAULT_DIR: &str = ".demo";

/// Returns the path of a program in the directory of this one, or its name if it can only be in `PATH`.
fn find(name: &str) -> PathBuf {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name(name));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}

/// Returns a command that runs in its own process group, so that Ctrl-C reaches only the supervisor. `PATH` begins with
/// the directory of this program, so that the guestbook is found.
#[expect(clippy::disallowed_methods, reason = "the demo starts daemons, not grains")]
pub(crate) fn command(name: &str) -> anyhow::Result<Command> {
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let mut path = program.parent().map(|folder| folder.as_os_str().to_owned()).unwrap_or_default();
    if let Some(rest) = std::env::var_os("PATH") {
        path.push(OsString::from(":"));
        path.push(rest);
    }
    let mut command = Command::new(find(name));
    command.env("PATH", path).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

/// Starts a command. If its program is missing, the error contains a hint.
pub(crate) fn start(command: &mut Command) -> anyhow::Result<Child> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    command.spawn().map_err(|error| match error.kind() {
        ErrorKind::NotFound => error_with_hint(
            format!("cannot find the program `{name}`"),
            "`make build` in the source of SCRAP builds all programs: keep them in one folder",
        ),
        _ => anyhow::Error::new(error).context(format!("cannot start `{name}`")),
    })
}

/// Runs a command of `scrapd` that makes a node, and writes `input` to its stdin. The process is killed if its result
/// is no longer awaited. The command can be repeated then.
pub(crate) async fn set_up(
    command: &str,
    config: &Path,
    arguments: &[&str],
    input: &str,
) -> anyhow::Result<()> {
    let mut scrapd = self::command("scrapd")?;
    scrapd.arg(command).arg("--config").arg(config).args(arguments).kill_on_drop(true);
    scrapd.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = start(&mut scrapd)?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the process has ended before it read this, its own error gives the reason.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let output = child.wait_with_output().await?;
    if output.status.success() { Ok(()) } else { Err(scrapd_error(&output).into()) }
}

/// Returns a path as the user can type it: relative if it is below the current directory, and quoted if necessary.
pub(crate) fn display_path(path: &Path) -> String {
    let here = std::env::current_dir().ok();
    let below = here.and_then(|here| path.strip_prefix(here).ok());
    let path = below.map_or_else(|| path.to_owned(), |below| Path::new(".").join(below));
    shell_word(path.display())
}

/// Returns a program of SCRAP as the user can type it.
pub(crate) fn typed_program(name: &str) -> String {
    let program = find(name);
    if program.is_absolute() { display_path(&program) } else { name.to_owned() }
}

/// Returns whether an absolute path is that of the default directory.
fn is_default(dir: &Path) -> bool {
    crate::paths::resolve(Path::new(DEFAULT_DIR)).is_ok_and(|default| default == dir)
}

/// Returns the beginning of a command line for the demo in a directory. It names the directory if it is not the default
/// one.
pub(crate) fn demo(dir: &Path) -> String {
    let program = typed_program("scrap-demo");
    if is_default(dir) { program } else { format!("{program} --dir {}", display_path(dir)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_names_the_directory_unless_it_is_the_default_one() {
        let line = |dir: &str| demo(&std::path::absolute(dir).unwrap());
        assert!(!line(DEFAULT_DIR).contains("--dir"), "{}", line(DEFAULT_DIR));
        for (dir, end) in [
            ("other", " --dir ./other"),
            ("/srv/demo", " --dir /srv/demo"),
            ("/srv/my demo", " --dir '/srv/my demo'"),
            ("/srv/it's", r" --dir '/srv/it'\''s'"),
        ] {
            assert!(line(dir).ends_with(end), "{}", line(dir));
        }
    }
}
